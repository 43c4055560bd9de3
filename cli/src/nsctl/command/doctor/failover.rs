//! Answers the question whether unchanged programs on this machine survive the loss of a node.
//!
//! A Pyro proxy only ever reconnects to its first address. So a program survives if that address is the floating one, or
//! belongs to a proxy or a learner on its own machine.

use std::net::IpAddr;

use hearth_cli::MemberStatus;

use super::finding::{Finding, excerpt};
use super::hosts;
use super::server::Server;
use super::survey::{Place, Source, Survey};

const MANUAL: &str = "docs/guides/client-failover.md compares the ways.";

/// The fewest voters of which one may fail.
const VOTER_COUNT_MIN: usize = 3;

/// Returns the warnings, or else a note that says why programs survive. `first` is the place that they find first.
pub(super) fn findings(survey: &Survey, first: Option<&Place>) -> Vec<Finding> {
    let mut findings = Vec::from_iter(list(survey).or_else(|| bypass(survey)));
    // Any answer to a broadcast may be the first.
    let is_by_broadcast = |it: &Place| it.answerer().is_some() && !it.is_from(Source::Localhost);
    let is_used = |place: &Place| {
        first.is_some_and(|it| {
            it.address == place.address || is_by_broadcast(it) && is_by_broadcast(place)
        })
    };
    let mut used: Vec<_> = survey
        .serving()
        .filter(|(place, _)| is_used(place))
        .collect();
    // A single server beside its programs is the development mode.
    used.retain(|(place, server)| {
        !place.is_here() || server.is_relayed || members(server).len() > 1
    });
    match used
        .iter()
        .find_map(|(place, server)| dependence(place, server))
    {
        Some(warning) => findings.push(warning),
        None if findings.is_empty() => findings.extend(used.first().map(|(place, server)| {
            let way = helper(place, server).unwrap_or("floating address");
            Finding::note(
                "failover",
                format!(
                    "Programs here survive the loss of a node, because they use the {way} at {}.",
                    place.address
                ),
                "No action is needed, unless a program names a node itself, as in locate_ns(HOST).",
            )
        })),
        None => {}
    }
    findings
}

fn list(survey: &Survey) -> Option<Finding> {
    survey.ns_host.contains(',').then(|| {
        Finding::warning(
            "ns_host_list",
            format!(
                "PYRO_NS_HOST is a list ({}), which only nsctl and the package hearth understand. Stock Pyro takes it for \
                 one host name: it does not try localhost, and finds the name server by broadcast or not at all.",
                excerpt(&survey.ns_host)
            ),
            format!("Set PYRO_NS_HOST to the floating address. Or unset it, and give the list to `hearth-ns proxy` on this machine. {MANUAL}"),
        )
    })
}

fn bypass(survey: &Survey) -> Option<Finding> {
    let mut local = survey
        .serving()
        .filter(|(place, _)| place.is_from(Source::Localhost));
    let (place, helper) =
        local.find_map(|(place, server)| Some((place, helper(place, server)?)))?;
    (!hosts::is_local(&survey.ns_host)).then(|| {
        Finding::warning(
            "bypass",
            format!(
                "PYRO_NS_HOST={} makes programs bypass the {helper} at {}, which would hide the loss of a node from them.",
                excerpt(&survey.ns_host),
                place.address
            ),
            "Unset PYRO_NS_HOST on this machine: Pyro then tries localhost first.",
        )
    })
}

/// Returns the kind of a server that this machine has for its own programs.
pub(super) fn helper(place: &Place, server: &Server) -> Option<&'static str> {
    let is_learner = place.is_here() && server.member().is_some_and(|it| !it.voter);
    (server.is_relayed.then_some("proxy")).or(is_learner.then_some("learner"))
}

/// Returns the floating address of a server's cluster, if a node holds it.
pub(super) fn floating_address(server: &Server) -> Option<IpAddr> {
    let mut all = server.status.as_ref()?.floating_addresses();
    all.find_map(|it| it.held.then_some(it.address))
}

fn members(server: &Server) -> &[MemberStatus] {
    server.status.as_ref().map_or(&[], |it| &it.members)
}

/// Returns a warning if the programs that use this place depend on one node.
fn dependence(place: &Place, server: &Server) -> Option<Finding> {
    let (address, floating) = (&place.address, floating_address(server));
    let voter_count = members(server).iter().filter(|it| it.voter).count();
    let candidates = server.status.iter().flat_map(|it| it.floating_addresses());
    let candidates = candidates.filter(|it| Some(it.address) == floating && it.checked && !it.held);
    let is_floating = floating.is_some_and(|it| place.ips.contains(&it));
    let (text, fix) = match floating {
        _ if voter_count < VOTER_COUNT_MIN => (
            format!("the name server at {address} needs all of its machines"),
            "If that matters, run a cluster of three voters (docs/guides/set-up-a-cluster.md)."
                .to_owned(),
        ),
        _ if helper(place, server).is_some() => return None,
        Some(_) if is_floating && candidates.count() > 0 => return None,
        Some(_) if is_floating => (
            format!("no other node can take the floating address {address} now"),
            "`nsctl cluster health` says why.".to_owned(),
        ),
        Some(floating) => (
            format!("a program that has found {address} fails for as long as that node is away"),
            format!(
                "Set PYRO_NS_HOST={floating}, the floating address, if this machine is in its network. If a node there answers \
                 broadcasts with another one, `nsctl cluster health` says why. In another network, run `hearth-ns proxy`. {MANUAL}"
            ),
        ),
        None => (
            format!("a program that has found {address} fails for as long as that node is away"),
            format!(
                "Give the cluster a floating address, and start keepalived. Or run `hearth-ns proxy` or a learner on each \
                 machine without a voter, with PYRO_NS_HOST unset. {MANUAL}"
            ),
        ),
    };
    let text = format!("Programs here do not survive the loss of a node: {text}.");
    Some(Finding::warning("one_node", text, fix))
}
