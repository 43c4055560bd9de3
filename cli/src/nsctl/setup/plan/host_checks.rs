//! The reasons for which `apply` changes no host. Each text has the cause, and the next step.

use std::path::Path;

use crate::nsctl::setup::execute::host_commands::{cluster_command, word};
use crate::nsctl::setup::observe::facts::{Facts, Wanted};
use crate::nsctl::setup::render::keepalived::KEEPALIVED;
use crate::nsctl::setup::render::settings::unwritable_log;
use crate::nsctl::setup::spec::cluster_file::{PACKAGE_DATA_DIR, PLAN, SETTINGS};

/// Returns why a node cannot be the service of its host.
pub(crate) fn obstacle(out: &Path, wanted: &Wanted, facts: &Facts) -> Option<String> {
    if let Some(error) = &facts.systemd_error {
        return Some(format!(
            "systemd does not run there ({error}). Follow the steps that `nsctl cluster update` prints"
        ));
    }
    by_hand(out, wanted, facts)
        .or_else(|| stranger(wanted, facts))
        .or_else(|| unfit_service(wanted, facts))
        .or_else(|| unfit_program(facts))
        .or_else(|| unfit_interface(wanted, facts))
        .or_else(|| {
            let is_in_the_way = facts.keepalived.is_foreign() && !facts.keepalived.may_be_merged;
            (wanted.keepalived.is_some() && is_in_the_way).then(|| {
                format!(
                    "/etc/keepalived/{KEEPALIVED} is not Hearth's. Move it away if nothing needs it. Otherwise run `{}`, and merge \
                     {}/{KEEPALIVED} into it",
                    cluster_command("update", out),
                    wanted.target.node.name
                )
            })
        })
}

/// Finds a node that runs, or has run, outside the service. The service would start without its names.
fn by_hand(out: &Path, wanted: &Wanted, facts: &Facts) -> Option<String> {
    let name = &wanted.target.node.name;
    let here = Some(out.join(name).join("names")).filter(|it| it.is_dir());
    let there = facts.data_by_hand.iter().find(|it| wanted.shares_key(it.1));
    let lacks_data = !facts.has_data && wanted.data_dir().is_some();
    let here = here.map(|it| it.display().to_string());
    let data = there.map(|it| it.0.clone()).or(here).filter(|_| lacks_data);
    let (what, stop) = match facts.listeners.first() {
        Some(it) if it.name != "hearthd" => {
            let cure = match it.pid {
                1 => {
                    "`systemctl list-sockets` names the unit, such as cockpit.socket. Disable that"
                }
                _ => "Stop that program",
            };
            return Some(format!(
                "{} (process {}) listens at port {}. {cure}, or give the node other ports in {PLAN}",
                it.name, it.pid, it.port
            ));
        }
        Some(it) => (format!("process {}", it.pid), "stop it, and "),
        None => (format!("its data is in {}", data.as_ref()?), ""),
    };
    let home = data.as_deref().and_then(|it| it.strip_suffix("/names"));
    let home = word(home.unwrap_or("ITS-DIRECTORY").to_owned());
    let place = word(wanted.data_dir().unwrap_or_default().to_owned());
    // The unit gives the files to the service's user if their top directory has another owner.
    let moving = lacks_data.then(|| {
        format!("sudo mkdir -p {PACKAGE_DATA_DIR} && sudo mv -T {home}/names {place} && ")
    });
    let moving =
        moving.unwrap_or_default() + &format!("sudo chown -R root: {PACKAGE_DATA_DIR}/ && ");
    let moving = Some(moving).filter(|_| wanted.data_dir().is_some());
    Some(format!(
        "its node was started by hand, or by another unit than hearthd.service ({what}). To move it, {stop}run on that host:\n    \
         {}sudo install -D -m 600 {home}/cluster.key /etc/hearth/cluster.key\n  Then run `{} -- --limit {name}`. Move one node at a time, and never without its data",
        moving.unwrap_or_default(),
        cluster_command("apply", out)
    ))
}

/// Finds a server that is not of this cluster.
fn stranger(wanted: &Wanted, facts: &Facts) -> Option<String> {
    // A single server becomes the sole founder.
    let may_adopt = !wanted.target.node.is_learner
        && wanted.settings.get("join").is_none()
        && wanted.settings.founders().len() <= 1;
    let text = match wanted.is_installed(facts) {
        true if facts.service.is_active && !wanted.has_fitting_keys(facts) => {
            "its node has another cluster.key. If the key was rotated from another copy of this directory, use that copy. If you \
             have replaced the key here, put the earlier one back, and use `nsctl cluster rotate-key`"
        }
        false if !facts.keys.is_empty() => {
            "it has a node of another cluster, with another key in /etc/hearth. Check its name in cluster.toml. If you have lost \
             that cluster's directory, see \"Rebuild a lost directory\" in docs/guides/cluster-directory.md"
        }
        false if (facts.has_data || facts.service.pid > 0) && !may_adopt => {
            "it has a name server, or names, of its own. If that is this cluster's data, copy cluster.key into /etc/hearth. \
             Otherwise see \"From one node to three\" in docs/guides/set-up-a-cluster.md"
        }
        _ => return None,
    };
    Some(text.to_owned())
}

fn unfit_service(wanted: &Wanted, facts: &Facts) -> Option<String> {
    let service = &facts.service;
    if service.is_masked {
        return Some("hearthd.service is masked. Run `sudo systemctl unmask hearthd` there".into());
    }
    if service.is_loaded && !service.command.contains(&format!("/etc/hearth/{SETTINGS}")) {
        return Some(format!(
            "hearthd.service does not run hearthd with /etc/hearth/{SETTINGS}. Remove that unit, or correct its ExecStart"
        ));
    }
    if let (Some(dir), 1.., false) = (wanted.data_dir(), service.pid, facts.has_data) {
        return Some(format!(
            "its server runs, but has no data in {dir}, so a restart would leave it without names. Name its data directory as storage in its {SETTINGS}. If it has none, save its names with `nsctl export`, and stop it"
        ));
    }
    let places = service.writable.iter().map(String::as_str);
    let mut places = places.chain([PACKAGE_DATA_DIR]);
    let is_outside = |dir: &&str| !places.any(|it| Path::new(dir).starts_with(it));
    let Some(dir) = wanted.data_dir().filter(is_outside) else {
        return unwritable_log(&wanted.settings, &service.writable);
    };
    Some(format!(
        "the service may write only in {PACKAGE_DATA_DIR}, and the node's storage is {dir}. Change storage, snapshot-dir and audit-log in \
         {}/{SETTINGS}, or allow that place with ReadWritePaths in a drop-in of hearthd.service",
        wanted.target.node.name
    ))
}

/// keepalived would wait for that interface, or put the address where no client looks for it.
fn unfit_interface(wanted: &Wanted, facts: &Facts) -> Option<String> {
    let address = wanted.floating_address()?;
    let name = wanted.settings.string("floating-interface")?;
    let fitting = match facts.subnet_interfaces.is_empty() {
        true => &facts.interfaces,
        false => &facts.subnet_interfaces,
    };
    (!fitting.iter().any(|it| it == name)).then(|| {
        format!(
            "the floating address {address} cannot be on {name} there. Set floating-interface in {PLAN}, or interface in this host's \
             entry, to one of these: {}",
            fitting.join(", ")
        )
    })
}

fn unfit_program(facts: &Facts) -> Option<String> {
    const HINT: &str = "In Hearth's sources, `make dist` builds one that runs on older systems too, and `make dist ARCH=aarch64` one for \
                        64-bit Arm. Name the .deb in target/dist, or bin/hearthd of the archive there, with --program FILE";
    match (&facts.offered, &facts.installed) {
        (Some(offered), _) => Some(format!(
            "the program does not run there: {}. {HINT}; for hosts of different kinds, add -- --limit HOST",
            offered.error.as_ref()?
        )),
        (None, None) => Some(format!(
            "it has no hearthd, and there is none beside nsctl. {HINT}"
        )),
        (None, Some(_)) => None,
    }
}
