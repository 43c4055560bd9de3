//! The plan of `cluster apply`: what each host lacks, found from its files, its service and its running node.

mod refusals;

use std::collections::BTreeMap;
use std::path::Path;

use hearth_cli::MemberStatus;
use hearth_settings::Sources;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};

use super::super::comparison::{pending, running};
use super::super::contents::{ACCESS, CLUSTER_KEY, read_bytes};
use super::super::keepalived::{KEEPALIVED, digest_in};
use super::super::node::{ADMIN, Node, refused};
use super::super::plan::{PLAN, SETTINGS};
use super::super::rollout::{Applied, Changed, PAUSE_WARNING, Rollout};
use super::super::target::cluster_command;
use super::super::update::{Draft, Extras, Lab};
use super::super::views::{AdminClient, View, Views};
use super::ansible::{self, INVENTORY};
use super::checks::{self, Unseen};
use super::facts::{Facts, Visit, Wanted, digest};
use crate::nsctl::failure::Failure;
use crate::nsctl::floating;
use crate::nsctl::health_status::is_ready;

/// What the playbook has found, and its variables.
#[derive(Deserialize)]
pub(super) struct Choices {
    /// Without the hosts that `--limit` leaves out.
    visits: BTreeMap<String, Visit>,
    is_dry: bool,
    has_program: bool,
    /// The peer addresses of the members that may be removed.
    may_remove: Vec<String>,
    #[serde(flatten)]
    extras: Extras,
}

/// What `change.yml` does on one host.
#[derive(Debug, Default, Serialize)]
struct Change {
    files: Vec<String>,
    /// `"file"` or `"package"`.
    installs: Option<&'static str>,
    program: String,
    needs_unit: bool,
    needs_enabling: bool,
    lacks_user: bool,
    lacks_directory: bool,
    lacks_keepalived: bool,
    restarts: bool,
    /// The process of the service before the change.
    pid: u32,
    /// True if keepalived gets its file together with the node.
    reloads_keepalived: bool,
    /// True if the earlier files are kept, and put back after a failure.
    may_go_back: bool,
    /// The options of `cluster wait`, unless nobody could tell whether the node is back.
    gate: Option<Vec<String>>,
}

/// Checks all hosts, and only then does what `cluster update` does. Returns the playbook's groups, and each host's change.
pub(super) async fn plan(out: &Path, choices: &Choices) -> Result<Json, Failure> {
    let views = AdminClient::new(out)?.ask_until_known().await;
    let draft_for = |moves: &dyn Fn(&Node) -> bool| {
        let mut lab = Lab::read(out)?;
        lab.fit_to_service(moves);
        lab.retire_founder(&views);
        lab.draft(out, choices.extras)
    };
    let inventory = read_bytes(&out.join(ADMIN).join(INVENTORY)).unwrap_or_default();
    if !choices.is_dry
        && !inventory.ends_with(ansible::hosts(out, &draft_for(&|_| true)?)?.as_bytes())
    {
        let hint = format!(
            "`{} -- --list-hosts` writes it anew",
            cluster_command("apply", out)
        );
        return Err(refused(format!("{INVENTORY} is older than {PLAN}"), &hint));
    }
    let is_seen = |node: &Node| {
        choices
            .visits
            .get(&node.name)
            .is_some_and(|it| it.inspection.rc == Some(0))
    };
    let mut draft = draft_for(&is_seen)?;
    if views.are_all_earlier() {
        draft.keep_earlier_config();
    }
    let mut work = Work {
        out,
        choices,
        views: &views,
        rollout: Rollout::default(),
        changes: BTreeMap::new(),
        lost: Vec::new(),
        retired: Vec::new(),
        lines: Vec::new(),
        refusals: Vec::new(),
    };
    work.collect(&draft)?;
    if !work.refusals.is_empty() {
        let reason = format!("no host was changed:\n  {}", work.refusals.join("\n  "));
        return Err(refused(reason, "mend that, and run the command again"));
    }
    if !choices.is_dry {
        draft.write(out)?;
    }
    Ok(work.json())
}

/// A host that has answered: what it is to have, what it has, and what has just changed in its directory.
type Seen<'a> = (Wanted, Facts, &'a Vec<String>);

/// The plan, while it is collected.
struct Work<'a> {
    out: &'a Path,
    choices: &'a Choices,
    views: &'a Views,
    /// What the hosts lack, whatever has just changed in their directories.
    rollout: Rollout,
    changes: BTreeMap<String, Change>,
    /// The peer addresses of members whose hosts have lost their data.
    lost: Vec<String>,
    /// The hosts that have left, and still have their services.
    retired: Vec<String>,
    lines: Vec<String>,
    refusals: Vec<String>,
}

impl<'a> Work<'a> {
    fn collect(&mut self, draft: &Draft) -> Result<(), Failure> {
        let mut seen = Vec::new();
        for Changed {
            target, changes, ..
        } in &draft.rollout.hosts
        {
            if let Some(facts) = self.facts(&target.node) {
                seen.push((Wanted::of(self.out, draft, target)?, facts, changes));
            }
        }
        // First the nodes without which the cluster serves anyway, and last the holder, so that the address moves once.
        seen.sort_by_key(|(it, facts, _)| {
            let ready = self.member(&it.target.node).filter(|it| is_ready(it));
            let is_needed = |(it, view): (&MemberStatus, &View)| it.voter && !view.may_stop(it);
            (ready.zip(self.view()).map(is_needed), facts.has_address)
        });
        let is_taken = self.is_address_taken(&seen);
        for (index, (wanted, facts, changes)) in seen.iter().enumerate() {
            let node = &wanted.target.node;
            let twin = seen[..index]
                .iter()
                .find(|it| it.1.machine == facts.machine);
            let may_adopt = !node.is_learner
                && wanted.settings.get("join").is_none()
                && wanted.founders().len() <= 1;
            let obstacle = twin
                .map(|it| {
                    format!(
                        "it is the same machine as {}. List each host once",
                        it.0.target.node.name
                    )
                })
                .or_else(|| checks::obstacle(self.out, wanted, facts, may_adopt))
                .or_else(|| self.other_node(draft, wanted, facts))
                .or_else(|| self.lost_data(wanted, facts))
                .or_else(|| self.second_founding(wanted, &seen));
            match obstacle {
                Some(text) => self.refusals.push(format!("{}: {text}", node.name)),
                None => self.add_host(wanted, facts, changes, is_taken),
            }
        }
        for node in &draft.rollout.removed {
            self.add_removed(node, &seen);
        }
        let voters = Vec::from_iter(seen.iter().filter(|it| !it.0.target.node.is_learner));
        if self.views.all.is_empty() && self.refusals.is_empty() {
            self.check_silence(&voters);
        }
        // The draft knows only the directories. Whether a node is restarted depends on its host.
        let planned = draft
            .rollout
            .hosts
            .iter()
            .filter(|it| !it.target.node.is_learner);
        let warnings = draft
            .rollout
            .warnings
            .iter()
            .map(String::as_str)
            .filter(|it| *it != PAUSE_WARNING)
            .chain(
                self.rollout
                    .pauses(planned.count())
                    .then_some(PAUSE_WARNING),
            )
            .map(|it| format!("warning: {it}"));
        self.lines.extend(
            draft
                .rollout
                .admin
                .iter()
                .map(|it| format!("{ADMIN}: {it}"))
                .chain(warnings),
        );
        if is_taken {
            self.lines.push("warning: another machine answers at the floating address, so keepalived is not started. Take the address from that machine, and run the command again".to_owned());
        }
        Ok(())
    }

    fn view(&self) -> Option<&'a View> {
        self.views.best()
    }

    fn member(&self, node: &Node) -> Option<&'a MemberStatus> {
        self.view()?.member(node)
    }

    /// Returns the state of a host, or notes why it is left out.
    fn facts(&mut self, node: &Node) -> Option<Facts> {
        let name = &node.name;
        let Some(visit) = self.choices.visits.get(name) else {
            self.lines.push(format!("{name}: left out by --limit"));
            return None;
        };
        match checks::facts(node, visit) {
            Ok(facts) => return Some(facts),
            Err(Unseen::Silent(error)) if node.is_learner => self.lines.push(format!(
                "{name}: left out, because it is switched off ({error}); run the command again when it is on"
            )),
            Err(Unseen::Silent(error)) => self.refusals.push(format!("{name}: {}", checks::silent_voter(node, &error))),
            Err(Unseen::Refused(text)) => self.refusals.push(format!("{name}: {text}")),
        }
        None
    }

    fn add_host(&mut self, wanted: &Wanted, facts: &Facts, edits: &[String], is_taken: bool) {
        let (node, service) = (&wanted.target.node, &facts.service);
        let (member, is_installed) = (self.member(node), wanted.is_installed(facts));
        let files = wanted.uncopied(facts);
        let installs = facts.offered.as_ref().filter(|_| facts.needs_program());
        let is_stale =
            facts.runs_other_program && (self.choices.has_program || facts.is_unfinished);
        let reported = member.filter(|it| it.reachable).and_then(running);
        let pending = reported.as_ref().map(|it| {
            pending(
                it,
                &Sources::of_another_host(SETTINGS, &wanted.settings.text()).digests(),
            )
        });
        let needs_restart = installs.is_some()
            || is_stale
            || pending.as_ref().map_or(
                facts.is_unfinished || files.iter().any(|it| it == SETTINGS),
                |it| !it.is_empty(),
            );
        let is_waiting = service.pid > 0 && !service.is_active;
        let applied = match () {
            () if !service.is_active || !is_installed => Applied::Start,
            () if needs_restart => Applied::Restart,
            () if !files.is_empty() || facts.is_unfinished || !service.is_enabled => {
                Applied::Reload
            }
            () => Applied::Nothing,
        };
        let restarts =
            applied >= Applied::Restart && (!is_waiting || needs_restart || !files.is_empty());
        let (reloads_keepalived, keepalived) =
            self.add_keepalived(wanted, facts, restarts, is_taken);
        // A node that is in trouble before the change cannot show that the change is sound, unless it is restarted.
        let is_watched = applied >= Applied::Restart
            || member.is_some_and(|it| {
                is_ready(it) && self.view().is_some_and(|it| it.surplus().is_some())
            });
        let is_for_tls = |it: &String| ![SETTINGS, ACCESS, CLUSTER_KEY].contains(&it.as_str());
        let mut gate = vec![format!(
            "--could-fail={}",
            self.view().map_or(0, View::probed_surplus)
        )];
        gate.extend((!restarts && files.iter().any(is_for_tls)).then(|| "--anew".to_owned()));

        let mut needs = Vec::from_iter(installs.map(|new| match &facts.installed {
            Some(old) => format!("{} in place of {}", new.version, old.version),
            None => new.version.clone(),
        }));
        needs.extend((!files.is_empty()).then(|| format!("a copy of {}", files.join(", "))));
        needs.extend(
            match (applied, restarts, pending.filter(|it| !it.is_empty())) {
                (Applied::Restart, _, Some(keys)) => {
                    Some(format!("a restart for {}", keys.join(", ")))
                }
                (_, true, _) => Some(
                    if service.pid > 0 {
                        "a restart"
                    } else {
                        "a start"
                    }
                    .to_owned(),
                ),
                (Applied::Start, ..) => Some("to find its cluster".to_owned()),
                _ => facts
                    .is_unfinished
                    .then(|| "the check after its last change".to_owned()),
            },
        );
        needs.extend((!service.is_enabled && !restarts).then(|| "its service enabled".to_owned()));
        needs.extend(keepalived.map(str::to_owned));
        self.lines.push(match needs.is_empty() {
            true => format!("{}: needs no change", node.name),
            false => format!("{}: needs {}", node.name, needs.join("; ")),
        });
        let settings = edits.iter().filter(|it| is_installed && it.contains(' '));
        self.lines.extend(settings.map(|it| format!("  {it}")));
        if installs.is_some_and(|it| !it.is_package) && service.is_of_package {
            self.lines.push("  warning: this replaces a file of the Debian package, whose next upgrade replaces it again".to_owned());
        }

        let had_settings = facts.files.contains_key(SETTINGS) && (is_installed || service.pid > 0);
        let change = Change {
            installs: installs.map(|it| if it.is_package { "package" } else { "file" }),
            program: facts.program.clone(),
            needs_unit: !service.is_loaded && !installs.is_some_and(|it| it.is_package),
            needs_enabling: !service.is_enabled,
            lacks_user: !facts.has_user,
            lacks_directory: facts.files.is_empty(),
            lacks_keepalived: !facts.keepalived.service.is_loaded,
            restarts,
            pid: service.pid,
            reloads_keepalived,
            may_go_back: facts.is_unfinished
                || had_settings && (!files.is_empty() || restarts && service.is_active),
            gate: is_watched.then_some(gate),
            files,
        };
        self.changes.insert(node.name.clone(), change);
        self.rollout.hosts.push(Changed {
            target: wanted.target.clone(),
            changes: Vec::new(),
            applied,
            is_copied: false,
        });
    }

    /// Returns true if keepalived gets its file together with the node, whose ports it checks; and what it needs, in words.
    fn add_keepalived(
        &mut self,
        wanted: &Wanted,
        facts: &Facts,
        restarts: bool,
        is_taken: bool,
    ) -> (bool, Option<&'static str>) {
        let (node, found) = (&wanted.target.node, &facts.keepalived);
        let Some(file) = &wanted.keepalived else {
            let is_on = found.is_on();
            self.rollout
                .no_longer_floating
                .extend(is_on.then(|| node.clone()));
            return (false, is_on.then_some("keepalived stopped"));
        };
        if found.is_foreign() && found.digest != Some(digest(file)) {
            self.lines.push(format!(
                "warning: {}: /etc/keepalived/{KEEPALIVED} has more than Hearth's lines, so keepalived is left as it is",
                node.name
            ));
            return (false, None);
        }
        let in_use = self.member(node).and_then(floating::file_digest);
        let is_read = in_use
            .is_none_or(|it| it == digest_in(&String::from_utf8_lossy(file)).unwrap_or_default());
        let is_running = found.service.is_active && found.service.is_enabled;
        if is_running && is_read && found.digest == Some(digest(file)) {
            return (false, None);
        }
        let keeps_address = is_running && found.address.as_deref() == wanted.floating_address();
        match (keeps_address, restarts) {
            (false, _) if is_taken => return (false, None),
            (true, true) => {}
            _ => self.rollout.floating.push(node.clone()),
        }
        (
            keeps_address && restarts,
            Some(if is_running {
                "a new keepalived.conf"
            } else {
                "keepalived"
            }),
        )
    }

    /// Plans the end of a node that has left the plan. Its host is often dead, so that holds nothing up.
    fn add_removed(&mut self, node: &Node, seen: &[Seen<'_>]) {
        let (name, addr) = (&node.name, node.peer_addr());
        let (Some(view), Some(visit)) = (self.view(), self.choices.visits.get(name)) else {
            return;
        };
        if let Some(member) = view.at(&addr).next() {
            if !self
                .choices
                .may_remove
                .iter()
                .any(|it| it.eq_ignore_ascii_case(&addr))
            {
                return self.refusals.push(format!(
                    "{name}: it is not in {PLAN}, but still a member. `nsctl cluster apply` asks before it removes one; \
                     the playbook needs {addr} in hearth_may_remove"
                ));
            }
            self.lines.push(format!(
                "{name}: is removed from the cluster, as node {}",
                member.id
            ));
            self.rollout.removed.push(node.clone());
        }
        let facts = checks::facts(node, visit).ok();
        let is_own = |facts: &&Facts| {
            facts.peer_addr.as_ref() == Some(&addr)
                && seen.iter().any(|it| it.0.is_installed(facts))
                && !seen.iter().any(|it| it.1.machine == facts.machine)
        };
        let dir = self.out.join(name);
        self.lines.push(match facts.as_ref().filter(is_own) {
            Some(own) => {
                self.rollout
                    .no_longer_floating
                    .extend(own.keepalived.is_on().then(|| node.clone()));
                self.retired
                    .extend((own.service.is_enabled || own.service.pid > 0).then(|| name.clone()));
                format!(
                    "{name}: has left; its services end, and its files stay. Then delete {}",
                    dir.display()
                )
            }
            None => format!(
                "{name}: has left. If it returns, disable hearthd and keepalived there. Delete {}",
                dir.display()
            ),
        });
    }

    fn json(&self) -> Json {
        let rollout = &self.rollout;
        let turn = |applied| Vec::from_iter(rollout.targets(applied).map(|it| &it.node.name));
        let names = |nodes: &[Node]| Vec::from_iter(nodes.iter().map(|it| it.name.clone()));
        json!({
            "lines": self.lines,
            "changes": self.changes,
            "lost": self.lost,
            "left": Vec::from_iter(rollout.removed.iter().map(Node::peer_addr)),
            "groups": {
                "hearth_copy": turn(Applied::Reload),
                "hearth_start": turn(Applied::Start),
                "hearth_retire": self.retired,
                "hearth_restart": turn(Applied::Restart),
                "hearth_floating": names(&rollout.floating),
                "hearth_no_longer_floating": names(&rollout.no_longer_floating),
            },
        })
    }
}
