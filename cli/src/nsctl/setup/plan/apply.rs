//! The plan of `cluster apply`: checks the hosts, and turns the planner's actions into the playbook's groups and variables.

mod consent;
mod refusals;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use serde_json::{Map, Value as Json, json};

use crate::nsctl::failure::Failure;
use crate::nsctl::setup::execute::ansible;
use crate::nsctl::setup::execute::ansible::INVENTORY;
use crate::nsctl::setup::execute::host_commands::cluster_command;
use crate::nsctl::setup::execute::manual_steps::{PAUSE_WARNING, Rollout};
use crate::nsctl::setup::observe::facts::{Facts, Wanted};
use crate::nsctl::setup::observe::inspection::{Host, standing};
use crate::nsctl::setup::observe::lock;
use crate::nsctl::setup::observe::record::{CATCH_UP, Record, last_run};
use crate::nsctl::setup::observe::task_results::Visit;
use crate::nsctl::setup::observe::views::{AdminClient, Views};
use crate::nsctl::setup::plan::actions::{Action, Observed, Process};
use crate::nsctl::setup::render::contents::read_bytes;
use crate::nsctl::setup::render::update::{Draft, Extras, Lab};
use crate::nsctl::setup::spec::cluster_file::PLAN;
use crate::nsctl::setup::spec::host::{ADMIN, Node, refused};

/// What the playbook has found, and its variables.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Choices {
    /// Without the hosts that `--limit` leaves out.
    visits: BTreeMap<String, Visit>,
    is_dry: bool,
    has_program: bool,
    /// The keys of the questions to which the answer is yes, unless it is so for all.
    agreed: Vec<String>,
    yes: bool,
    /// The file for the other questions, if `nsctl cluster apply` will ask them.
    questions: Option<PathBuf>,
    #[serde(flatten)]
    extras: Extras,
}

/// Checks all hosts, and only then does what `cluster update` does. Returns the playbook's groups, and each host's change.
pub(crate) async fn plan(out: &Path, choices: &Choices) -> Result<Json, Failure> {
    let facts = |node: &Node| choices.visits.get(&node.name)?.facts().ok();
    let mut lab = Lab::read(out)?;
    lab.fit_to_service(|_| true);
    let listed = ansible::hosts(out, &lab.draft(out, choices.extras)?)?;
    let inventory = read_bytes(&out.join(ADMIN).join(INVENTORY)).unwrap_or_default();
    if !choices.is_dry && !inventory.ends_with(listed.as_bytes()) {
        let apply = cluster_command("apply", out);
        let hint = format!("`{apply} -- --list-hosts` writes it anew");
        return Err(refused(format!("{INVENTORY} is older than {PLAN}"), &hint));
    }
    let views = AdminClient::new(out)?.ask_until_known().await;
    let (mut lab, record) = (Lab::read(out)?, Record::read(out)?);
    lock::check(lab.hosts.nodes().filter_map(facts), &views)?;
    lab.fit_to_service(|node| facts(node).is_some());
    lab.fit_interface(|node| facts(node).unwrap_or_default().subnet_interfaces);
    lab.retire_founder(&views);
    let mut draft = lab.draft(out, choices.extras)?;
    if views.are_all_earlier() {
        draft.keep_earlier_config();
    }
    // A host whose keys were deleted has nothing left of that run.
    let runs = lab.hosts.nodes().filter_map(facts);
    let runs = runs.filter_map(|it| it.last_run.filter(|_| !it.keys.is_empty()));
    let mut work = Work::default();
    let hosts = work.collect(out, choices, &draft, &views)?;
    work.behind = record.unknown(runs.chain(views.members().filter_map(last_run)));
    if !work.refusals.is_empty() {
        let hint =
            (work.behind.as_ref()).map_or("mend that, and run the command again", |_| CATCH_UP);
        let all = Vec::from_iter(work.behind.into_iter().chain(work.refusals)).join("\n  ");
        return Err(refused(format!("no host was changed:\n  {all}"), hint));
    }
    let mut json = work.describe(&draft, &hosts);
    json["keeps_replaced"] = work.ask_to_replace(out, &hosts).into();
    if !choices.is_dry && work.is_agreed(choices)? {
        draft.write(out)?;
        let is_unprepared = |it: &Host<'_>| it.facts.last_run.is_none() || it.lacks_keepalived();
        let mut voters = hosts.iter().filter(|it| !it.node().is_learner);
        let prepares = work.behind.is_none() && voters.any(is_unprepared);
        if prepares || !work.rollout.actions().is_empty() {
            json["run"] = record.add(out)?.into();
            json["holder"] = lock::this_run().into();
        }
    }
    json["lines"] = work.lines.into();
    Ok(json)
}

/// The plan, while it is collected.
#[derive(Default)]
struct Work {
    rollout: Rollout,
    /// Why this copy of the directory is behind the hosts, if it is.
    behind: Option<String>,
    /// The peer addresses of members whose hosts have lost their data.
    lost: Vec<String>,
    lines: Vec<String>,
    refusals: Vec<String>,
    /// Each with its key. That of a removal is the member's peer address.
    questions: Vec<(String, String)>,
}

impl Work {
    /// Returns the hosts that have answered, in the order of the rollout.
    fn collect<'a>(
        &mut self,
        out: &Path,
        choices: &Choices,
        draft: &Draft,
        views: &'a Views,
    ) -> Result<Vec<Host<'a>>, Failure> {
        let (mut hosts, view) = (Vec::new(), views.best());
        let doubt = match views.members().find_map(last_run) {
            Some(_) => "",
            None => "; no node tells the last change, so this copy may be behind that host",
        };
        for changed in &draft.rollout.hosts {
            let (name, is_learner) = (&changed.target.node.name, changed.target.node.is_learner);
            match choices.visits.get(name).map(|it| (it.facts(), it.is_silent())) {
                None => self.lines.push(format!("{name}: left out by --limit{doubt}")),
                Some((Ok(facts), _)) => {
                    let wanted = Wanted::of(out, draft, &changed.target)?;
                    let host = Host { wanted, facts, views };
                    let found = host.observe(choices.has_program);
                    (self.rollout).add(changed.target.clone(), changed.changes.clone(), found);
                    hosts.push(host);
                }
                Some((Err(text), true)) if is_learner => self.lines.push(format!(
                    "{name}: left out, because it is switched off; run the command again when it is on: {text}"
                )),
                Some((Err(text), true)) => self.refusals.push(format!(
                    "{name}: {text}. If it is lost, replace it in {PLAN}. To change only the other hosts, add -- --limit '!{name}'"
                )),
                Some((Err(text), false)) => self.refusals.push(format!("{name}: {text}")),
            }
        }
        for (node, _) in &draft.rollout.removed {
            if let (Some(view), Some(visit)) = (view, choices.visits.get(&node.name)) {
                let member = view.at(&node.peer_addr()).next();
                member.inspect(|it| self.ask_to_remove(node, it, "is removed from the cluster"));
                let mut found = self.observe_removed(out, node, visit.facts().ok(), &hosts);
                found.standing = standing(view, member);
                self.rollout.removed.push((node.clone(), found));
            }
        }
        self.check(out, draft, &hosts, views, choices.extras.rejoin);
        Ok(hosts)
    }

    /// The host of a node that has left is often dead, so that holds nothing up.
    fn observe_removed(
        &mut self,
        out: &Path,
        node: &Node,
        facts: Option<Facts>,
        hosts: &[Host<'_>],
    ) -> Observed {
        let own = facts.filter(|facts| {
            facts.peer_addr == Some(node.peer_addr())
                && hosts.iter().any(|it| it.wanted.is_installed(facts))
                && !hosts.iter().any(|it| it.facts.machine == facts.machine)
        });
        let rest = match own {
            Some(_) => "; its services end, and its files stay. Then delete",
            None => ". If it returns, disable hearthd and keepalived there. Delete",
        };
        let (name, dir) = (&node.name, out.join(&node.name));
        (self.lines).push(format!("{name}: has left{rest} {}", dir.display()));
        let (own, mut found) = (own.unwrap_or_default(), Observed::default());
        if !own.service.is_enabled && own.service.pid == 0 {
            found.process = Process::Absent;
        }
        found.keepalived = own.keepalived.on_or_off();
        found
    }

    /// Adds the lines for people, and returns the playbook's variables.
    fn describe(&mut self, draft: &Draft, hosts: &[Host<'_>]) -> Json {
        let (rollout, mut changes, mut lines) = (&self.rollout, Map::new(), Vec::new());
        for (index, (host, changed)) in hosts.iter().zip(&rollout.hosts).enumerate() {
            let (name, needs) = (&host.node().name, |action| rollout.needs(changed, action));
            lines.extend(host.lines(&changed.found, needs));
            // These compare with the directory, which the host may not have had.
            if host.is_installed() && self.behind.is_none() {
                let settings = changed.changes.iter().filter(|it| it.contains(' '));
                lines.extend(settings.map(|it| format!("  {it}")));
            }
            // A learner that needs nothing is not even locked, so that its full disk holds nobody up.
            if !host.node().is_learner || rollout.actions().iter().any(|it| it.1 == index) {
                changes.insert(name.clone(), host.change(&changed.found, needs, hosts));
            }
        }
        let (admin, warnings) = (&draft.rollout.admin, &draft.rollout.warnings);
        lines.extend(admin.iter().map(|it| format!("{ADMIN}: {it}")));
        // The draft knows only the directories. Whether a node is restarted depends on its host.
        let voters = (draft.rollout.hosts.iter()).filter(|it| !it.target.node.is_learner);
        let pause = rollout.pauses(voters.count()).then_some(PAUSE_WARNING);
        let warnings = warnings.iter().chain(&rollout.warnings).map(String::as_str);
        let warnings = warnings.filter(|it| *it != PAUSE_WARNING).chain(pause);
        lines.append(&mut self.lines);
        lines.extend(warnings.map(|it| format!("warning: {it}")));
        self.lines = lines;
        let turn = |action| Vec::from_iter(rollout.turn(action).map(|it| &it.name));
        let (mut restarts, mut actions) = (turn(Action::Restart), rollout.actions());
        actions.retain(|it| matches!(it.0, Action::Restart | Action::Remove));
        let repair_count = actions.iter().position(|it| it.0 == Action::Remove);
        let repairs = Vec::from_iter(restarts.drain(..repair_count.unwrap_or(0)));
        let starting = [Action::Start, Action::Await].map(turn).concat();
        json!({
            "groups": {
                "hearth_locked": Vec::from_iter(changes.keys()),
                "hearth_copy": turn(Action::Copy),
                "hearth_start": starting,
                "hearth_repair": repairs,
                "hearth_retire": turn(Action::Retire),
                "hearth_floating": turn(Action::StartKeepalived),
                "hearth_restart": restarts,
                "hearth_no_longer_floating": turn(Action::StopKeepalived),
            },
            "changes": changes,
            "lost": self.lost,
            "left": Vec::from_iter(rollout.turn(Action::Remove).map(Node::peer_addr)),
            "behind": self.behind,
        })
    }
}
