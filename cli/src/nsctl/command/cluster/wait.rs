//! The `cluster wait` command: the gates before and after the restart of a node, for the printed steps and for the playbook.
//!
//! Each asks the other voters. A node's own readiness shows neither that they reach it, nor that they can do without it.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use hearth_admin::findings::{Kind, Severity};
use serde_json::json;

use crate::nsctl::failure::Failure;
use crate::nsctl::health_status::{PROBE_TIMEOUT, findings, is_pending, is_ready, key, line, poll};
use crate::nsctl::members::label;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::Session;
use crate::nsctl::setup::observe::comparison::{
    Comparison, has_outside_key, hmac_problem, running,
};
use crate::nsctl::setup::observe::record::{Record, last_run};
use crate::nsctl::setup::observe::views::{AdminClient, View, Views};
use crate::nsctl::setup::spec::cluster_file::Plan;
use crate::nsctl::setup::spec::host::{ADMIN, Node, invalid, refused};
use crate::nsctl::setup::spec::hosts::{Hosts, Member};

/// The longest wait, unless `--timeout` gives another.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The time after which the voters repeat a probe that has passed, while somebody asks.
const PROBE_INTERVAL: Duration = Duration::from_secs(6);

const EXAMPLES: &str = r#"Examples:
  nsctl cluster wait lab beta --may-stop && ssh beta 'sudo systemctl stop hearthd && sudo reboot'
  nsctl cluster wait lab beta    before you stop the next node

A node is back when another voter sees it serve, and the voters can open new connections to each other. A voter may stop when the cluster works as well without it, so a broken voter may, and the only one that can hold the floating address may not. With one or two voters, that is when all serve. Unlike `cluster health`, this passes while members differ in their settings. It reaches the cluster through DIR/admin/nsctl.toml, and waits up to 60 s, or for --timeout.

Exit codes: 0 it is so, 4 not in time (the reason is printed).

JSON: {"host": "beta"}"#;

/// Wait until a node is back in the cluster, or until it may be stopped
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Wait {
    /// The directory that `cluster init` wrote
    dir: PathBuf,

    /// The name of the node's directory in DIR
    #[arg(id = "node", value_name = "HOST")]
    name: String,

    /// Wait until the cluster can do without the node
    #[arg(long)]
    may_stop: bool,

    /// For the playbook: the node must also run the files of its directory, and answer the administrator
    #[arg(long, hide = true)]
    changed: bool,

    /// For the playbook: the node has got another certificate or CA, so trials from before do not count
    #[arg(long, hide = true)]
    anew: bool,

    /// For the playbook: no more voters than this could fail before the change, so no more need to afterwards
    #[arg(long, hide = true)]
    could_fail: Option<usize>,

    /// For the playbook: a warning of the plan, which is the likely cause of a failure
    #[arg(long, hide = true)]
    suspect: Option<String>,

    /// For the playbook: the node is new, so it must have the HMAC key of the others
    #[arg(long, hide = true)]
    joins: bool,

    /// For the playbook: how far the plan was behind. A later run may be stopping a voter that `--limit` has left out here
    #[arg(long, hide = true)]
    behind: Option<String>,
}

impl Wait {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let out = self.dir.as_path();
        let hosts = Hosts::read(out, &Plan::read(&out.join(ADMIN))?)?.complete()?;
        let is_meant = |it: &&Member| it.node.name.eq_ignore_ascii_case(&self.name);
        let Some(member) = hosts.members.iter().find(is_meant) else {
            let names = Vec::from_iter(hosts.nodes().map(|it| it.name.as_str())).join(", ");
            let reason = format!("{} has no node {:?}", out.display(), self.name);
            return Err(invalid(reason, &format!("name one of these: {names}")));
        };
        let (client, node, name) = (AdminClient::new(out)?, &member.node, &member.node.name);
        let needs_key = self.joins && member.settings.iter().all(|it| it.get("key").is_none());
        let (timeout, mut passed_since) = (node_timeout(session), None);
        let record = Record::read(out)?;
        let request = async |waited: Duration| {
            let views = client.ask().await;
            let later = record.unknown(views.members().filter_map(last_run));
            if self.behind.is_some() && later > self.behind {
                return (Err("another run of apply has begun".into()), Duration::ZERO);
            }
            let mut found = match self.may_stop {
                true => may_stop(&views, node, hosts.voters().count()),
                false => self.is_back(&views, node),
            };
            if let (Ok(view), true) = (&found, self.changed) {
                let may_lack_key = hosts.differ_in_key() || views.members().any(has_outside_key);
                let own = view.member(node).filter(|_| needs_key && may_lack_key);
                // No wait mends this, and the node serves meanwhile.
                if let Some(problem) = own.and_then(|it| hmac_problem(&view.status, it)) {
                    return (Err(format!("it {problem}")), Duration::ZERO);
                }
                found = unchanged(&views, view, member, out).map_or(found, Err);
            }
            passed_since = passed_since.or(Some(waited)).filter(|_| found.is_ok());
            let since = passed_since.unwrap_or(waited);
            let timeout = match &found {
                Err(_) => timeout,
                // It may still be open whether the floating address can move to the node that was restarted last.
                Ok(view) if self.may_stop && is_pending(&view.health) => {
                    timeout.min(since + PROBE_TIMEOUT)
                }
                Ok(_) if self.anew && waited < since + PROBE_INTERVAL => Duration::MAX,
                Ok(_) => Duration::ZERO,
            };
            (found.map(drop), timeout)
        };
        let text = match (poll(request).await, self.may_stop) {
            (Ok(()), true) => format!("{name} may stop"),
            (Ok(()), false) => format!("{name} is back in the cluster"),
            (Err(why), true) => {
                let reason = format!("{name} must not be stopped: {why}");
                return Err(refused(reason, MEND_FIRST));
            }
            (Err(why), false) => {
                let suspect = String::from_iter(self.suspect.iter().map(|it| format!("{it}.\n  ")));
                let reason = format!("{name} is not back in the cluster: {suspect}{why}");
                let hint = format!("{READ_LOG}. {}", node.network_needs());
                return Err(refused(reason, &hint));
            }
        };
        Ok(Outcome::done(text, json!({"host": name})))
    }

    fn is_back<'a>(&self, views: &'a Views, node: &Node) -> Result<&'a View, String> {
        first_to_agree(views, |view| {
            let own = view
                .member(node)
                .ok_or(Some("it is not a member".to_owned()))?;
            if view.is_of(own) && view.voters().count() > 1 {
                return Err(None);
            }
            let is_tried =
                |it: usize| view.probed_surplus() >= it.min(self.could_fail.unwrap_or(it));
            match (&own.error, own.reachable, is_ready(own)) {
                (Some(error), false, _) => Err(Some(format!(
                    "the other voters get no answer from it: {error}"
                ))),
                (_, _, false) => Err(Some("it does not serve yet".to_owned())),
                _ if own.voter && !view.surplus().is_some_and(is_tried) => Err(Some(trouble(view))),
                _ => Ok(()),
            }
        })
    }
}

/// Says why a node that is back does not count as changed.
fn unchanged(views: &Views, view: &View, member: &Member, out: &Path) -> Option<String> {
    let (node, settings) = (&member.node, member.settings.as_ref()?);
    let (own, errors) = (view.member(node)?, views.errors.join("; "));
    // Otherwise the last host could shut the administrator out, with nobody left to tell of it.
    if !node.is_learner && !views.all.iter().any(|it| it.is_of(own)) {
        return Some(format!("it does not answer the administrator: {errors}"));
    }
    let dir = out.join(&node.name);
    let found = Comparison::with_directory(own, node, &dir, settings, &view.status);
    let differs = !found.uncopied.is_empty() || !found.pending.is_empty() && running(own).is_some();
    differs.then(|| format!("it still {}", found.texts().join("; ")))
}

const READ_LOG: &str = "stop no other node, and read this one's log. If it only needs more time, use --timeout SECONDS";
const MEND_FIRST: &str = "first mend what `nsctl cluster health` reports, or replace a voter that is lost. If the cluster has no \
                          majority and the change would mend that, stop all nodes, and start them together";

/// Returns the longest wait for a node.
pub(crate) fn node_timeout(session: &Session) -> Duration {
    match session.is_timeout_typed {
        true => session.wait_limit.unwrap_or(Duration::MAX),
        false => TIMEOUT,
    }
}

/// `planned` is the number of voters in the plan, which counts those that have no vote yet.
fn may_stop<'a>(views: &'a Views, node: &Node, planned: usize) -> Result<&'a View, String> {
    // During an upgrade, the voters that know of more faults decide.
    let decides = |it: &View| it.health.more.contains_key("may_stop") && it.surplus().is_some();
    first_to_agree(views, |view| {
        let has_majority = view.surplus().is_some();
        let may = match view.member(node) {
            _ if !decides(view) && views.all.iter().any(decides) => return Err(None),
            None if node.is_learner => true,
            // It may be a voter under its earlier name.
            None => key(&view.health, "may_fail").or(view.surplus()) > Some(0),
            Some(own) if !own.voter => true,
            // No order keeps such a cluster serving.
            _ if has_majority && planned.max(view.voters().count()) < 3 => true,
            Some(own) => view.may_stop(own),
        };
        may.then_some(()).ok_or_else(|| Some(trouble(view)))
    })
}

/// Returns a view that `judge` accepts, or else its objection to the best one. `judge` fails with `None` to skip a view.
fn first_to_agree(
    views: &Views,
    judge: impl Fn(&View) -> Result<(), Option<String>>,
) -> Result<&View, String> {
    let agreeing = views.all.iter().find(|it| judge(it).is_ok());
    agreeing.ok_or_else(|| {
        let mut all = views.best().into_iter().chain(&views.all);
        let (objection, errors) = (all.find_map(|it| judge(it).err()?), views.errors.join("; "));
        objection.unwrap_or(format!("no other voter answers the administrator, by nsctl.toml or as before its last change: {errors}"))
    })
}

/// Says why no more voters may fail.
fn trouble(view: &View) -> String {
    let mut found = findings(&view.health);
    found.retain(|it| it.severity != Severity::Warning || it.kind == Kind::FloatingAddress);
    let mut reasons = Vec::from_iter(found.iter().map(|it| line(it, "")));
    let members = view.status.members.iter();
    let late = members.filter(|it| it.promotes_itself && !it.voter);
    reasons.extend(late.map(|it| format!("{} has no vote yet", label(it))));
    match reasons.is_empty() {
        true => format!("the cluster has {} voters", view.voters().count()),
        false => reasons.join("; "),
    }
}
