//! The `cluster update` command: brings the hosts' directories in line with the administrator's.

mod certificates;
mod floating;
mod founder;

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use clap::Args;
use hearth_admin::access::{Access, Ask, Identity};
use hearth_settings::cluster::VOTER_COUNT_MAX;
use hearth_settings::running::is_for_first_start;
use hearth_text::{Secrets, TextFile};
use serde::Deserialize;

use crate::nsctl::certificates::{Authority, Pair};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;
use crate::nsctl::setup::execute::host_commands::Target;
use crate::nsctl::setup::execute::manual_steps::{PAUSE_WARNING, Rollout, Step};
use crate::nsctl::setup::plan::actions::{Keepalived, Observed, Process};
use crate::nsctl::setup::render::contents;
use crate::nsctl::setup::render::contents::{
    ACCESS, CA, CERTIFICATE, CLUSTER_KEY, EARLIER_NSCTL, Shared, read_bytes,
};
use crate::nsctl::setup::render::keepalived;
use crate::nsctl::setup::render::peer_tls::Peers;
use crate::nsctl::setup::render::settings;
use crate::nsctl::setup::render::transaction as directory;
use crate::nsctl::setup::render::transaction::{Directory, Edit, PUBLIC};
use crate::nsctl::setup::render::transaction::{check_free, check_offline};
use crate::nsctl::setup::render::validation::Checked;
use crate::nsctl::setup::spec::cluster_file::{
    ClientTls, INTERFACE, NSCTL, PACKAGE_DATA_DIR, PLAN, Plan, SETTINGS,
};
use crate::nsctl::setup::spec::document::{Document, FILE_LEN_MAX};
use crate::nsctl::setup::spec::host::{ADMIN, Node, failed};
use crate::nsctl::setup::spec::hosts::{Hosts, Member};

const EXAMPLES: &str = r#"Examples:
  nsctl cluster update lab --dry-run    shows what would change
  nsctl cluster update lab              after an edit of lab/admin/access.toml or cluster.toml
  nsctl cluster update lab --rejoin     before a node starts with an empty data directory
  nsctl cluster update lab --renew-certificates

Keeps the lines that you added, and never touches data. Writes all or nothing, and nothing if hearthd would refuse the settings, or the nodes each other's certificates. Then prints the remaining steps, which end with `nsctl cluster verify`. `nsctl cluster apply` makes these steps itself. It contacts the voters only while a sole founder may have been joined by others, to give it settings that join them.

DIR/admin/cluster.toml:
  client-tls = "optional"    "off", "optional" or "required" (also: true)
  reads = "available"        as for hearthd; also in the entry of one host
  health-check = "tcp"       as for hearthd
  data-dir = "/srv/hearth"   for new hosts
  floating-address = "10.1.0.100"
                             keepalived moves it between the voters
  floating-interface = "eth0"
                             their interface in its subnet;
                             in the entry of one host, the key is interface
  vrrp-id = 7                keepalived's virtual_router_id, 1 to 255;
                             by default it follows from the address
  [settings]                 any other lines for each hearthd.toml, such as autoclean = 30
  [[voter]]                  or [[learner]]; [[founder]] is a voter that `cluster init` has listed
  host = "delta"             optionally with port, peer-port and http-port
  vrrp-address = "10.1.0.7"  for each voter, where the network drops multicast:
                             its own address in that subnet
  local = true               for a new learner: no disk, and only the programs of its machine

JSON: {"nodes": [{"host": "alpha", "directory": "lab/alpha", "changes": ["access.toml"], "applied_by": "reload"}, ..], "admin": [], "removed": [], "warnings": [], "dry_run": false}; applied_by is nothing, next-start, reload, restart or start."#;

/// Rewrite the hosts' directories after a change in DIR/admin
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Update {
    /// The directory that `cluster init` wrote
    dir: PathBuf,

    /// Show the changes, and write nothing
    #[arg(long)]
    dry_run: bool,

    #[command(flatten)]
    extras: Extras,
}

/// The changes that no edit of a file asks for.
#[derive(Debug, Default, Clone, Copy, Args, Deserialize)]
pub(crate) struct Extras {
    /// Give the founders settings that join the other voters: after a lost disk, a recovery or a restore
    #[arg(long)]
    pub(crate) rejoin: bool,

    /// Sign each host's certificate again, with the CA of DIR/admin/ca-key.pem. Keys and names stay, and no node needs a restart
    #[arg(long)]
    pub(crate) renew_certificates: bool,
}

/// What a cluster's directory has.
pub(crate) struct Lab {
    plan: Plan,
    pub(crate) hosts: Hosts,
    pub(crate) shared: Shared,
    /// The keys of the plan that its file is to get, each with its value and the reason.
    additions: Vec<(&'static str, String, &'static str)>,
}

/// The changes of the directories, before they are written.
pub(crate) struct Draft {
    edits: Vec<Edit>,
    directories: Vec<Directory>,
    pub(crate) rollout: Rollout,
}

impl Draft {
    pub(crate) fn write(&self, out: &Path) -> Result<(), Failure> {
        directory::change(out, &self.edits, &self.directories)
    }

    /// Leaves the earlier `nsctl.toml` as it is, because the present one never came into force.
    pub(crate) fn keep_earlier_config(&mut self) {
        self.edits.retain(|it| !it.path.ends_with(EARLIER_NSCTL));
    }

    /// Returns what a file in a host's directory will have.
    pub(crate) fn content(&self, out: &Path, node: &Node, file: &str) -> Result<Vec<u8>, Failure> {
        let path = out.join(&node.name).join(file);
        let edited = self.edits.iter().find(|it| it.path == path);
        let new = self.directories.iter().filter(|it| it.name == node.name);
        let new = new.flat_map(|it| &it.files).find(|it| it.0 == file);
        match edited.map(|it| &it.content).or(new.map(|it| &it.2)) {
            Some(content) => Ok(content.clone()),
            None => read_bytes(&path)
                .map_err(|reason| failed(reason, "correct the file; nothing was changed")),
        }
    }
}

impl Lab {
    pub(crate) fn read(out: &Path) -> Result<Self, Failure> {
        let admin = out.join(ADMIN);
        let mut plan = Plan::read(&admin)?;
        let hosts = Hosts::read(out, &plan)?.complete()?;
        plan.edited_vrrp_ids = keepalived::edits::edited_ids(out, &plan, &hosts);
        let shared = Shared::read(&admin)?;
        Ok(Self {
            plan,
            hosts,
            shared,
            additions: Vec::new(),
        })
    }

    /// Gives new nodes, and those for which `moves` is true, the service's place for data in place of their own directory,
    /// where the service may not write.
    pub(crate) fn fit_to_service(&mut self, moves: impl Fn(&Node) -> bool) {
        if self.plan.data_dir.is_none() {
            let dir = PACKAGE_DATA_DIR.to_owned();
            self.plan.data_dir = Some(dir.clone());
            self.additions.push(("data-dir", dir, "for the service"));
        }
        let members = self.hosts.members.iter_mut().filter(|it| moves(&it.node));
        members
            .filter_map(|it| it.settings.as_mut())
            .for_each(settings::fit_to_service);
    }

    /// Replaces the default interface if the voters all have one other in the floating address's subnet.
    pub(crate) fn fit_interface(&mut self, fitting: impl Fn(&Node) -> Vec<String>) {
        let voters = self.hosts.voters().filter(|it| it.interface.is_none());
        let mut found = Vec::from_iter(voters.map(fitting));
        found.dedup();
        if let ([names], INTERFACE) = (&found[..], self.plan.interface())
            && let [name] = &names[..]
            && hearth_net::interface_name(name).is_ok_and(|it| it != INTERFACE)
        {
            self.plan.floating_interface = Some(name.clone());
            (self.additions).push(("floating-interface", name.clone(), "from the hosts"));
        }
    }

    pub(crate) fn draft(&self, out: &Path, extras: Extras) -> Result<Draft, Failure> {
        Work::collect(out, extras, self, false)
    }

    /// Returns what `cluster update` would change.
    pub(crate) fn pending(&self, out: &Path) -> Result<Rollout, Failure> {
        Ok(Work::collect(out, Extras::default(), self, true)?.rollout)
    }
}

impl Update {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        check_offline(session)?;
        let out = self.dir.as_path();
        let _lock = directory::lock(out)?;
        let mut lab = Lab::read(out)?;
        lab.follow_growth(out).await;
        let draft = lab.draft(out, self.extras)?;
        if !self.dry_run {
            draft.write(out)?;
        }
        let dry = self.dry_run.then_some("Dry run, nothing was written.");
        let mut lines = Vec::from_iter(dry.map(str::to_owned));
        lines.extend(draft.rollout.lines(out, Step::verify(out)));
        let mut json = draft.rollout.json(out);
        json["dry_run"] = self.dry_run.into();
        Ok(Outcome::report(lines, json))
    }
}

/// The changes, while they are collected.
struct Work<'a> {
    out: &'a Path,
    plan: &'a Plan,
    hosts: &'a Hosts,
    shared: &'a Shared,
    edits: Vec<Edit>,
    directories: Vec<Directory>,
    rollout: Rollout,
    checked: Checked,
    peers: Peers<'a>,
    /// The end of the certificates that were made again.
    renewed_until: Option<SystemTime>,
    /// True if the files of an earlier release count as up to date.
    is_for_verify: bool,
}

impl<'a> Work<'a> {
    fn collect(
        out: &'a Path,
        extras: Extras,
        lab: &'a Lab,
        is_for_verify: bool,
    ) -> Result<Draft, Failure> {
        let hosts = &lab.hosts;
        let mut work = Self {
            out,
            plan: &lab.plan,
            hosts,
            shared: &lab.shared,
            edits: Vec::new(),
            directories: Vec::new(),
            rollout: Rollout::default(),
            checked: Checked::default(),
            peers: Peers::new(out),
            renewed_until: None,
            is_for_verify,
        };
        work.check()?;
        // First, so that a crash leaves no host marked as listed that is not.
        work.update_admin(&out.join(ADMIN))?;
        work.update_vrrp()?;
        for (key, value, why) in &lab.additions {
            work.add_to_plan(key, value.as_str().into(), why)?;
        }
        for member in &hosts.members {
            match &member.settings {
                Some(old) => work.update_host(member, old, extras)?,
                None => work.add_host(member)?,
            }
        }
        if work.rollout.pauses(hosts.voters().count()) {
            work.warn(PAUSE_WARNING);
        }
        work.check_majority();
        let warnings = std::mem::take(&mut work.checked).finish()?;
        work.rollout.warnings.extend(warnings);
        work.check_certificates()?;
        Ok(Draft {
            edits: work.edits,
            directories: work.directories,
            rollout: work.rollout,
        })
    }

    /// Refuses what no node would accept, and warns of what is probably not meant.
    fn check(&mut self) -> Result<(), Failure> {
        let (plan, hosts) = (self.plan, self.hosts);
        settings::check_tls(plan, hosts)?;
        self.shared.keys()?;
        let count = hosts.voters().count();
        if !(1..=VOTER_COUNT_MAX).contains(&count) {
            let reason = format!("{PLAN}: {count} voters, expected 1 to {VOTER_COUNT_MAX}");
            return Err(failed(
                reason,
                "list three or five hosts as [[voter]], and the others as [[learner]]",
            ));
        }
        keepalived::check(plan, &Vec::from_iter(hosts.nodes()))
            .map_err(|(reason, hint)| failed(format!("{PLAN}: {reason}"), hint))?;
        if plan.floating_address.is_none() && plan.floating_interface.is_some() {
            self.warn(format!(
                "{PLAN}: floating-interface has no effect without floating-address"
            ));
        }
        let is_idle = |it: &&Node| it.interface.is_some() && plan.floating_of(it).is_none();
        for node in hosts.nodes().filter(is_idle) {
            self.warn(format!("{PLAN}: the interface of {} has no effect, because no floating address moves there", node.name));
        }
        let warnings = &mut self.rollout.warnings;
        warnings.extend(contents::open_secrets(self.out, hosts));
        warnings.extend_from_slice(&hosts.warnings);
        let access = read_rules(&self.out.join(ADMIN).join(ACCESS))?;
        for warning in access.warnings(None) {
            self.warn(format!("{ACCESS}: {warning}"));
        }
        let address = Some(Ipv4Addr::UNSPECIFIED.into());
        let holder = Identity {
            address,
            has_key: false,
            has_cluster_key: true,
            certificate_names: [].into(),
        };
        let may = |ask| access.decide(&holder, ask).is_allowed;
        if !may(Ask::Read) || !may(Ask::Admin) {
            self.warn(format!(
                "{ACCESS} does not give read and admin to cluster-key, which may lock you out"
            ));
        }
        let mut stores = hosts.written().filter_map(|it| it.1.string("storage"));
        if let Some(dir) = &plan.data_dir
            && !stores.any(|it| it.contains(dir))
        {
            self.warn(format!(
                "data-dir {dir} applies only to new hosts: data is never moved"
            ));
        }
        let left = |it: &Node| (it.clone(), Observed::default());
        self.rollout.removed.extend(hosts.removed.iter().map(left));
        Ok(())
    }

    /// Warns if the voters that stay cannot admit or remove a node by themselves.
    fn check_majority(&mut self) {
        let hosts = self.hosts;
        let staying = hosts.written().filter(|it| !it.0.is_learner).count();
        let leaving = hosts.removed.iter().filter(|it| !it.is_learner).count();
        if staying > 0 && staying <= leaving {
            self.warn(format!(
                "only {staying} of {} voters stay. Unless the others were removed before, the steps work only while they still run; \
                 if they are gone, see \"A majority is lost\" in docs/guides/lost-nodes.md",
                staying + leaving
            ));
        }
    }

    fn update_admin(&mut self, admin: &Path) -> Result<(), Failure> {
        let (plan, hosts) = (self.plan, self.hosts);
        let mut entries = String::new();
        for Member { node, .. } in hosts.members.iter().filter(|it| !it.is_listed) {
            entries += &node.entry(if node.is_learner { "learner" } else { "voter" });
            self.rollout
                .admin
                .push(format!("{PLAN}: {} added, from its directory", node.name));
        }
        if !entries.is_empty() {
            let listed = Document::parse(&(Document::read(&admin.join(PLAN))?.text() + &entries));
            let listed = listed.map_err(|_| {
                failed(
                    format!("{PLAN}: cannot append a host"),
                    "write each host as a table: [[voter]] or [[learner]]",
                )
            })?;
            self.write(admin.join(PLAN), listed.mode(), listed.text());
        }
        let mut config = Document::read(&admin.join(NSCTL))?;
        let earlier = config.text();
        let endpoints = Vec::from_iter(hosts.voters().map(Node::address));
        config.set("endpoints", endpoints);
        // While TLS is optional, some nodes may still have the mode before it.
        match (plan.client_tls, config.string("tls-ca")) {
            (Some(ClientTls::Required), None) => config.set("tls-ca", CA),
            (Some(ClientTls::Off), Some(_)) => config.remove("tls-ca"),
            _ => {}
        }
        settings::apply_hmac_key(&mut config, plan);
        let keys = config.changed();
        let change = |key: &&str| format!("{NSCTL}: {}", config.change(key));
        self.rollout.admin.extend(keys.iter().map(change));
        if !keys.is_empty() {
            self.write(admin.join(EARLIER_NSCTL), directory::SECRET, earlier);
            self.write(admin.join(NSCTL), config.mode(), config.text());
        }
        Ok(())
    }

    /// Adds a key at the top of the plan's file.
    fn add_to_plan(&mut self, key: &str, value: toml::Value, why: &str) -> Result<(), Failure> {
        let path = self.out.join(ADMIN).join(PLAN);
        let earlier = self.edits.iter().position(|it| it.path == path);
        let mut document = match earlier.map(|index| self.edits.remove(index)) {
            Some(edit) => Document::parse(&String::from_utf8_lossy(&edit.content))?,
            None => Document::read(&path)?,
        };
        let change = format!("{PLAN}: {key} = {value} added, {why}");
        self.rollout.admin.push(change);
        document.set(key, value);
        self.write(path, document.mode(), document.text());
        Ok(())
    }

    fn add_host(&mut self, member: &Member) -> Result<(), Failure> {
        let (node, now) = (member.node.clone(), SystemTime::now());
        let hint = "it lacks the hearthd.toml of this host: put that back, or move the directory away to get a new one";
        check_free(&self.out.join(&node.name), hint)?;
        let ca = Authority::read(&Pair::of_authority(&self.out.join(ADMIN)), now)?;
        let made = ca.issue(&node.subject(self.plan.floating_address)?, now)?;
        let mut new = settings::new(self.plan, &node, "join", Vec::new())?;
        settings::apply(&mut new, self.plan, self.hosts, member, true);
        let rank = self.hosts.rank(&node);
        let (directory, target) =
            contents::of_node(self.plan, &node, rank, &new, self.shared, &made)?;
        self.checked.add_settings(&target, None, &new);
        self.peers.add(&node, None, &new, Some(&made));
        self.directories.push(directory);
        let mut found = Observed::default();
        (found.process, found.keepalived) = (Process::Absent, Keepalived::Off);
        self.rollout.add(target, Vec::new(), found);
        Ok(())
    }

    fn update_host(
        &mut self,
        member: &Member,
        old: &Document,
        extras: Extras,
    ) -> Result<(), Failure> {
        let rejoins = extras.rejoin;
        let (node, mut new) = (member.node.clone(), old.clone());
        let mut found = Observed::default();
        let dir = self.out.join(&node.name);
        for (name, mode, content) in self.shared.files() {
            let before = read_bytes(&dir.join(name)).unwrap_or_default();
            if before != content {
                self.check_replaced(&node, name, before)?;
                self.write(dir.join(name), mode, content);
                found.uncopied.push(name.to_owned());
            }
        }
        settings::apply(&mut new, self.plan, self.hosts, member, rejoins);
        let (mut changes, keys) = (found.uncopied.clone(), new.changed());
        changes.extend(keys.iter().map(|key| new.change(key)));
        let pending = keys.iter().filter(|key| !is_for_first_start(key));
        found.pending.extend(pending.map(ToString::to_string));
        let file = self.update_floating(&node, old, &new, &mut found.keepalived)?;
        let made = self.update_certificate(&node, extras.renew_certificates)?;
        self.peers.add(&node, Some(old), &new, made.as_ref());
        let files = file.into_iter().chain(made.map(|_| CERTIFICATE));
        changes.extend(files.clone().map(str::to_owned));
        let files = files.chain(keys.first().map(|_| SETTINGS));
        found.uncopied.extend(files.map(str::to_owned));
        self.check_settings(member, old, &new);
        if rejoins && node.is_learner && new.get("storage").is_some() {
            self.warn(format!(
                "after a recovery or a restore, {} must start with an empty data directory too",
                node.name
            ));
        }
        if new.text() != old.text() || !old.changed().is_empty() {
            self.write(dir.join(SETTINGS), new.mode(), new.text());
        }
        let has = |file: &str| dir.join(file).is_file() || changes.iter().any(|it| it == file);
        let target = Target::new(&node, &new, has);
        self.checked.add_settings(&target, Some(old), &new);
        self.checked.add_files(self.out, &node, &new);
        self.rollout.add(target, changes, found);
        Ok(())
    }

    /// Warns if replacing a host's file loses an edit, or separates the node from the others.
    fn check_replaced(&mut self, node: &Node, file: &str, before: Vec<u8>) -> Result<(), Failure> {
        let (name, out) = (&node.name, self.out);
        let time = |dir: &str| out.join(dir).join(file).metadata().ok()?.modified().ok();
        if file == CLUSTER_KEY
            && let Ok(Secrets { listed: old, .. }) = Secrets::parse(&before, usize::MAX)
        {
            let new = self.shared.keys()?;
            if !old.contains(&new[0]) || !new.contains(&old[0]) {
                self.warn("nodes with the previous cluster.key cannot talk to nodes with this one. To change the key of a running cluster without an outage, use `nsctl cluster rotate-key`");
                self.warn(format!("the previous key is kept as {ADMIN}/{file}.old"));
                let kept = out.join(ADMIN).join(format!("{file}.old"));
                self.write(kept, directory::SECRET, before);
            }
        } else if file == ACCESS && time(name) > time(ADMIN) {
            self.warn(format!(
                "{name}/{file} was newer than {ADMIN}/{file}, and is kept as {name}/{file}.old"
            ));
            self.write(out.join(name).join(format!("{file}.old")), PUBLIC, before);
        }
        Ok(())
    }

    /// Warns where the new settings do not give what the plan asks for.
    fn check_settings(&mut self, member: &Member, old: &Document, new: &Document) {
        let name = &member.node.name;
        let modes = [old, new].map(settings::client_tls);
        if modes.contains(&ClientTls::Off) && modes.contains(&ClientTls::Required) {
            self.warn(r#"each restarted node refuses the clients that have not switched. To keep them served, first go to client-tls = "optional""#);
        }
        let expected = [
            ("access", Some(ACCESS)),
            ("cluster-key-file", Some(CLUSTER_KEY)),
        ];
        let reads = member
            .reads
            .filter(|_| new.get("reads").is_some())
            .map(|it| it.to_string());
        for (key, value) in expected.into_iter().chain([("reads", reads.as_deref())]) {
            if let Some(value) = value.filter(|it| new.string(key) != Some(it)) {
                self.warn(format!(
                    "{name}/{SETTINGS} keeps your own choice in place of {key} = \"{value}\""
                ));
            }
        }
        let unchosen = [
            ("reads", member.reads.is_none()),
            ("health-check", self.plan.health_check.is_none()),
        ];
        for (key, _) in unchosen.into_iter().filter(|it| it.1) {
            if let Some(value) = new.get(key).filter(|_| !self.is_for_verify) {
                self.warn(format!("{PLAN} has no {key}, so {name} keeps {key} = {value}. To change that, set it at the top of {PLAN}"));
            }
        }
        if new.changed().contains(&"initial-cluster") {
            self.warn("the founders now join a running cluster, and cannot form one. If it has never been started, run `nsctl cluster init` again, into a new directory");
        }
        if new.changed().contains(&"learner") {
            self.warn(match member.node.is_learner {
                true => format!("{name} keeps its vote until you remove it, and start it with an empty data directory"),
                false => format!("{name} gets its vote from `nsctl cluster promote`, unless it was recovered"),
            });
        }
    }

    fn write(&mut self, path: PathBuf, mode: u32, content: impl Into<Vec<u8>>) {
        self.edits.push(Edit::new(path, mode, content));
    }

    fn warn(&mut self, text: impl Into<String>) {
        let text = text.into();
        if !self.rollout.warnings.contains(&text) {
            self.rollout.warnings.push(text);
        }
    }
}

pub(crate) fn read_rules(path: &Path) -> Result<Access, Failure> {
    let invalid = |reason| failed(reason, "correct the access file; nothing was changed");
    let text = TextFile::new(path, FILE_LEN_MAX)
        .read()
        .map_err(|error| invalid(error.to_string()))?;
    Access::parse(&text).map_err(|mistakes| {
        let mistakes: Vec<String> = mistakes.iter().map(ToString::to_string).collect();
        invalid(format!("{}: {}", path.display(), mistakes.join("; ")))
    })
}
