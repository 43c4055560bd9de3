//! The reasons for which `apply` changes no host. Each text has the cause, and the next step.

use std::path::Path;

use super::super::keepalived::KEEPALIVED;
use super::super::node::Node;
use super::super::plan::{PACKAGE_DATA_DIR, PLAN, SETTINGS};
use super::super::settings::unwritable_log;
use super::super::target::{cluster_command, word};
use super::facts::{Facts, Program, Visit, Wanted};

/// What ssh says if the machine is switched off.
const SILENCES: [&str; 5] = [
    "timed out",
    "No route to host",
    "Connection refused",
    "is unreachable",
    "Could not resolve",
];

/// Why the state of a host is not known.
pub(super) enum Unseen {
    /// With the words of ssh.
    Silent(String),
    Refused(String),
}

/// Returns what the inspection has found.
pub(super) fn facts(node: &Node, visit: &Visit) -> Result<Facts, Unseen> {
    let (
        Visit {
            login,
            inspection,
            trial,
        },
        host,
    ) = (visit, &node.host);
    let text = if login.unreachable || login.rc.is_none() {
        match login.error() {
            error if SILENCES.iter().any(|it| error.contains(it)) => {
                return Err(Unseen::Silent(error));
            }
            error if error.contains("Host key verification failed") => format!(
                "ssh does not know its host key, or the key has changed. Run `ssh {host}` once, and compare the fingerprint"
            ),
            error => format!(
                "ssh cannot log in ({error}). `ssh {host}` must work without a question: use ssh-copy-id and ssh-agent, or name \
                 the user after the directory, as in -- -u USER"
            ),
        }
    } else if login.rc != Some(0) {
        "it has no python3, which Ansible needs. Install it there".to_owned()
    } else {
        match (serde_json::from_str(&inspection.stdout), inspection.error()) {
            (Ok(facts), _) => {
                let failed = |_| Program {
                    error: Some(trial.error()),
                    ..Program::default()
                };
                let offered = (!trial.skipped)
                    .then(|| serde_json::from_str(&trial.stdout).unwrap_or_else(failed));
                return Ok(Facts { offered, ..facts });
            }
            (_, error)
                if ["sudo", "password", "escalation"]
                    .iter()
                    .any(|it| error.contains(it)) =>
            {
                format!(
                    "sudo does not make the user root ({error}). If sudo needs a password, add -- -K. Otherwise give the user the \
                 right to use sudo there, or log in as root with -- -u root"
                )
            }
            (_, error) => {
                format!("Ansible cannot run Python there ({error}). With -- -vvv it tells more")
            }
        }
    };
    Err(Unseen::Refused(text))
}

/// Returns the text for a voter that is silent.
pub(super) fn silent_voter(node: &Node, error: &str) -> String {
    format!(
        "it cannot be reached ({error}). Switch it on, or replace it in {PLAN} if it is lost. To change only the other hosts, \
         add -- --limit '!{}'",
        node.name
    )
}

/// Returns why a node cannot be the service of its host. With `may_adopt`, a single server there becomes this node.
pub(super) fn obstacle(
    out: &Path,
    wanted: &Wanted,
    facts: &Facts,
    may_adopt: bool,
) -> Option<String> {
    if let Some(error) = &facts.systemd_error {
        return Some(format!(
            "systemd does not run there ({error}). Follow the steps that `nsctl cluster update` prints"
        ));
    }
    by_hand(out, wanted, facts)
        .or_else(|| stranger(wanted, facts, may_adopt))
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
    let there = facts
        .data_by_hand
        .iter()
        .find(|(_, keys)| wanted.shares_key(keys));
    let lacks_data = !facts.has_data && wanted.data_dir().is_some();
    let data = there
        .map(|it| it.0.clone())
        .or(here.map(|it| it.display().to_string()));
    let data = data.filter(|_| lacks_data);
    let (what, stop) = match facts.listeners.first() {
        Some(it) if it.name != "hearthd" => {
            return Some(format!(
                "{} (process {}) listens at port {}. Stop that program, or give the node other ports in {PLAN}",
                it.name, it.pid, it.port
            ));
        }
        Some(it) => (format!("process {}", it.pid), "stop it, and "),
        None => (format!("its data is in {}", data.as_ref()?), ""),
    };
    let home = data.as_deref().and_then(|it| it.strip_suffix("/names"));
    let (home, place) = (
        word(home.unwrap_or("ITS-DIRECTORY").to_owned()),
        word(wanted.data_dir().unwrap_or_default().to_owned()),
    );
    // systemd gives the files to the service's user if their top directory has another owner.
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
fn stranger(wanted: &Wanted, facts: &Facts, may_adopt: bool) -> Option<String> {
    if wanted.is_installed(facts) {
        return (facts.service.is_active && !wanted.has_fitting_keys(facts)).then(|| {
            "its node could not talk to nodes with the new cluster.key. Put the earlier key back, and use `nsctl cluster rotate-key`; \
             or stop the nodes first"
                .to_owned()
        });
    }
    if !facts.keys.is_empty() {
        return Some(format!(
            "it has a node of another cluster, with another key in /etc/hearth. Check its name in {PLAN}. To use the host all the \
             same, stop that node, and move /etc/hearth and its data away"
        ));
    }
    ((facts.has_data || facts.service.pid > 0) && !may_adopt).then(|| {
        "it has a name server, or names, of its own. Stop that server, and move its data away. If that is this cluster's data, \
         copy cluster.key into /etc/hearth too"
            .to_owned()
    })
}

fn unfit_service(wanted: &Wanted, facts: &Facts) -> Option<String> {
    let service = &facts.service;
    if service.is_masked {
        return Some(
            "hearthd.service is masked. Run `sudo systemctl unmask hearthd` there".to_owned(),
        );
    }
    if service.is_loaded && !service.command.contains(&format!("/etc/hearth/{SETTINGS}")) {
        return Some(format!(
            "hearthd.service does not run hearthd with /etc/hearth/{SETTINGS}. Remove that unit, or correct its ExecStart"
        ));
    }
    if let Some(dir) = wanted
        .data_dir()
        .filter(|_| service.pid > 0 && !facts.has_data)
    {
        return Some(format!(
            "its server runs, but has no data in {dir}, so a restart would leave it without names. Stop it, and move its data there"
        ));
    }
    let mut places = service
        .writable
        .iter()
        .map(String::as_str)
        .chain([PACKAGE_DATA_DIR]);
    let dir = wanted
        .data_dir()
        .filter(|dir| !places.any(|it| Path::new(dir).starts_with(it)));
    let Some(dir) = dir else {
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
    let (address, name) = (
        wanted.floating_address()?,
        wanted.settings.string("floating-interface")?,
    );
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
    const HINT: &str = "Name a hearthd or a Debian package for that host with --program FILE";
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
