//! The gates around a restart: whether a node may stop, whether it is back, and what to do with a new node that has failed.
//!
//! Each judges by the other voters' views. A node's own readiness shows neither that they reach it, nor that they can do without it.

use std::path::Path;

use hearth_admin::findings::{Kind, Severity};
use hearth_cli::MemberStatus;

use crate::nsctl::health_status::line;
use crate::nsctl::members::label;
use crate::nsctl::setup::observe::comparison::Comparison;
use crate::nsctl::setup::observe::founder::withholds_votes;
use crate::nsctl::setup::observe::views::{View, Views};
use crate::nsctl::setup::spec::document::Document;
use crate::nsctl::setup::spec::host::Host;

/// What one voter's view says about a gate.
enum Opinion {
    Open,
    /// With the reason.
    Closed(String),
    /// This view cannot tell.
    Unknown,
}

/// Returns a view by which the cluster can do without the node of `host`, or else the reason why it cannot.
///
/// `listed_voter_count` is the number of voters in `cluster.toml`, which includes those that have no vote yet.
pub(crate) fn may_stop<'a>(
    views: &'a Views,
    host: &Host,
    listed_voter_count: usize,
) -> Result<&'a View, String> {
    // A voter that is cut off knows less than one with a majority.
    let has_majority = views.all.iter().any(View::has_majority);
    first_open(views, |view| {
        if has_majority && !view.has_majority() {
            Opinion::Unknown
        } else if can_do_without(view, host, listed_voter_count) {
            Opinion::Open
        } else {
            Opinion::Closed(why_none_may_fail(view))
        }
    })
}

fn can_do_without(view: &View, host: &Host, listed_voter_count: usize) -> bool {
    let Some(member) = view.member_on(host) else {
        // A voter that is not found may still vote under an earlier host name, so any voter must be able to fail.
        return host.is_learner || view.health.may_fail > 0;
    };
    // No order of restarts keeps one or two voters serving, so do not make such a cluster wait for that.
    let is_too_small = listed_voter_count.max(view.voters().count()) < 3;
    // The listed voters get their votes only through this restart.
    let cannot_grow = withholds_votes(&view.status, member);
    !member.voter
        || (is_too_small || cannot_grow) && view.has_majority()
        || view.health.may_stop.contains(&member.id)
}

/// Returns another voter's view in which the node of `host` serves, or else the reason why it is not back.
///
/// For a voter, the probes must also confirm the cluster's spare voters, but no more than `could_fail`, which it had before.
pub(crate) fn is_back<'a>(
    views: &'a Views,
    host: &Host,
    could_fail: Option<usize>,
) -> Result<&'a View, String> {
    first_open(views, |view| {
        let Some(member) = view.member_on(host) else {
            return Opinion::Closed("it is not a member".to_owned());
        };
        if view.is_from(member) && view.voters().count() > 1 {
            return Opinion::Unknown;
        }
        if !member.reachable
            && let Some(error) = &member.error
        {
            return Opinion::Closed(format!("the other voters get no answer from it: {error}"));
        }
        if !member.ready {
            return Opinion::Closed("it does not serve yet".to_owned());
        }
        let is_confirmed = view.spare_voters().is_some_and(|spare| {
            let required = spare.min(could_fail.unwrap_or(spare));
            view.confirmed_spare_voters() >= required
        });
        if member.voter && !is_confirmed {
            return Opinion::Closed(why_none_may_fail(view));
        }
        Opinion::Open
    })
}

/// Returns why a node that is back in `view` does not yet run its directory in `root`, which has these `settings`.
pub(crate) fn unapplied_change(
    root: &Path,
    host: &Host,
    settings: &Document,
    views: &Views,
    view: &View,
) -> Option<String> {
    let member = view.member_on(host)?;
    // Each voter must answer the administrator itself. Otherwise a change could lock the administrator out host by host, and the
    // last gate would have nobody left to ask.
    let answers = views.all.iter().any(|other| other.is_from(member));
    if !host.is_learner && !answers {
        let errors = views.error_text();
        return Some(format!("it does not answer the administrator: {errors}"));
    }
    let comparison = Comparison::with_directory(root, host, settings, member, &view.status);
    let needs_restart = !comparison.pending_settings.is_empty() && member.settings.is_some();
    if comparison.outdated_files.is_empty() && !needs_restart {
        return None;
    }
    Some(format!("it still {}", comparison.differences().join("; ")))
}

/// What must happen before a new node that has failed its check is stopped.
pub(crate) enum Withdrawal {
    /// Nothing, because it never became a member.
    NotMember,
    /// Nothing. It stays a member, and can return with its data.
    StaysMember,
    /// It must be removed, because the others would have no majority while it counts as a voter.
    RemoveFirst,
}

/// Decides that for the new node at `peer_addr`. `failed_addrs` are those of all new nodes that have failed, and will be stopped.
pub(crate) fn withdrawal(view: &View, peer_addr: &str, failed_addrs: &[String]) -> Withdrawal {
    let Some(member) = view.members_at(peer_addr).next() else {
        return Withdrawal::NotMember;
    };
    let mut voters = view.voters();
    if voters.any(|voter| withholds_votes(&view.status, voter)) {
        return Withdrawal::StaysMember;
    }
    // A node that has caught up may get its vote at any moment.
    let counts_as_voter =
        |other: &MemberStatus| other.voter || other.promotes_itself && other.ready;
    let has_failed = |other: &MemberStatus| {
        let addr = other.peer_addr.as_ref();
        addr.is_some_and(|addr| failed_addrs.contains(addr))
    };
    let members = view.status.members.iter();
    let voter_count = members.filter(|other| counts_as_voter(other)).count();
    let remaining = view.voters().filter(|voter| !has_failed(voter));
    let ready_count = remaining.filter(|voter| voter.ready).count();
    let keeps_majority = ready_count * 2 > voter_count;
    if keeps_majority || !counts_as_voter(member) {
        Withdrawal::StaysMember
    } else {
        Withdrawal::RemoveFirst
    }
}

/// Returns the first view in which a gate is open. Otherwise it returns why it is closed, preferably in the best view.
fn first_open(views: &Views, opinion: impl Fn(&View) -> Opinion) -> Result<&View, String> {
    for view in &views.all {
        if matches!(opinion(view), Opinion::Open) {
            return Ok(view);
        }
    }
    for view in views.best().into_iter().chain(&views.all) {
        if let Opinion::Closed(reason) = opinion(view) {
            return Err(reason);
        }
    }
    Err(format!(
        "no other voter answers the administrator, by nsctl.toml or as before its last change: {}",
        views.error_text()
    ))
}

/// Lists what keeps the cluster from tolerating the loss of a voter.
fn why_none_may_fail(view: &View) -> String {
    let mut reasons = Vec::new();
    for finding in &view.health.findings {
        if finding.severity != Severity::Warning || finding.kind == Kind::FloatingAddress {
            reasons.push(line(finding, ""));
        }
    }
    for member in &view.status.members {
        if member.promotes_itself && !member.voter {
            reasons.push(format!("{} has no vote yet", label(member)));
        }
    }
    if reasons.is_empty() {
        return format!("the cluster has {} voters", view.voters().count());
    }
    reasons.join("; ")
}
