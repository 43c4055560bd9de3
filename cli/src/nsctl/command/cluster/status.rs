//! The `cluster status` command.

use std::collections::BTreeMap;

use clap::Args;
use hearth_admin::findings::{Finding, Kind};
use hearth_cli::{Cluster, ClusterStatus, Health, MemberStatus, NameServer};

use super::cells::{or_absent, yes_or_no};
use crate::nsctl::failure::Failure;
use crate::nsctl::health_status::{headline, line};
use crate::nsctl::members::{MemberState, address_cell, label};
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Effect, Session};

/// Number of digits of a state hash that are shown. They suffice to tell states apart at a glance.
const HASH_LEN_SHOWN: usize = 12;

const COLUMNS: [&str; 11] = [
    "ID", "ADDRESS", "ROLE", "VOTER", "STATE", "APPLIED", "LAG", "NAMES", "HASH", "VERSION",
    "PEERS",
];

const EXAMPLES: &str = "\
Examples:
  nsctl cluster status
  nsctl -o json cluster status | jq '.members[] | select(.reachable | not) | .id'

The node that answers asks all others; this needs no quorum. LAG is the number of log entries that a node is \
behind the leader. HASH identifies the registry's contents: it is equal on all nodes that have APPLIED the \
same entry. The last line is the health status, as in `cluster health`.

JSON: {\"leader\": 1, \"term\": 7, \"members\": [{\"id\": 1, \"peer_addr\": \"a:9092\", \
\"ns_addr\": \"a:9090\", \"role\": \"leader\", \"voter\": true, \"last_applied\": 42, ...}], \"health\": {...}, ...}";

/// Show the role and state of every node
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Status {}

impl Status {
    pub(crate) async fn run(&self, session: &Session) -> Result<Outcome, Failure> {
        let work = async |server: &mut NameServer| {
            let mut cluster = Cluster::on(server.connection().await?);
            Ok((cluster.status().await?, cluster.health().await.ok()))
        };
        let (server, (status, health)) = session.on_name_server(Effect::Reads, work).await?;
        let asked = server.address().to_string();
        Ok(outcome(&status, health.as_ref(), &asked))
    }
}

/// `asked` is the address of the node that has answered.
fn outcome(status: &ClusterStatus, health: Option<&Health>, asked: &str) -> Outcome {
    let mut notes = notes(status);
    let mut json = serde_json::to_value(status).unwrap_or_default();
    if let Some(health) = health {
        notes.extend(health_notes(health));
        json["health"] = serde_json::to_value(health).unwrap_or_default();
    }
    let rows = status
        .members
        .iter()
        .map(|it| row(it, status, asked).to_vec());
    Outcome::Table {
        heading: Some(heading(status)),
        columns: COLUMNS.to_vec(),
        rows: rows.collect(),
        notes,
        json,
    }
}

/// Names the cluster, its leader, and the node whose view this is.
fn heading(status: &ClusterStatus) -> String {
    let node = |id: u64| {
        let member = status.members.iter().find(|member| member.id == id);
        member.map_or_else(|| format!("node {id}"), label)
    };
    let leader = match status.leader {
        Some(id) => format!("leader {}", node(id)),
        None => "no leader".to_owned(),
    };
    let seen_by = match status.answered_by {
        Some(id) => format!(", as {} sees it", node(id)),
        None => String::new(),
    };
    format!(
        "cluster {}, {leader}, term {}{seen_by}",
        status.cluster, status.term
    )
}

fn row(member: &MemberStatus, status: &ClusterStatus, asked: &str) -> [String; COLUMNS.len()] {
    let hash = member.state_hash.as_ref();
    [
        member.id.to_string(),
        or_absent(address_cell(member, status, asked)),
        or_absent(member.role),
        yes_or_no(member.voter),
        MemberState::of(member).to_string(),
        or_absent(member.last_applied),
        or_absent(member.lag),
        or_absent(member.name_count),
        or_absent(hash.map(|hash| hash.chars().take(HASH_LEN_SHOWN).collect::<String>())),
        or_absent(member.version.as_ref()),
        or_absent(member.peer_addr.as_ref()),
    ]
}

/// Information that does not fit the columns: the holder of the floating address, the expiry of certificates, errors, alarms, pending promotions and differing
/// states.
fn notes(status: &ClusterStatus) -> Vec<String> {
    let mut notes = Vec::new();
    let voters = status.members.iter().filter(|it| it.voter);
    let (there, all) = (
        voters.clone().filter(|it| it.reachable).count(),
        voters.count(),
    );
    if there <= all / 2 && status.leader.is_none() {
        notes.push(format!("no majority: {there} of {all} voters answer"));
    }
    notes.extend(expiry(status));
    let mut holders = BTreeMap::<_, Vec<_>>::new();
    for member in &status.members {
        let Some(floating) = &member.floating else {
            continue;
        };
        let holder = floating.held.then(|| label(member));
        holders.entry(floating.address).or_default().extend(holder);
    }
    notes.extend(
        holders
            .iter()
            .map(|(address, holders)| match holders.is_empty() {
                true => format!("the floating address {address} has no holder"),
                false => format!(
                    "the floating address {address} is held by {}",
                    holders.join(" and ")
                ),
            }),
    );
    for member in &status.members {
        if MemberState::of(member) == MemberState::Unreachable {
            let reason = member.error.as_deref().unwrap_or("no reason given");
            notes.push(format!("{} does not answer: {reason}", label(member)));
        }
        for alarm in &member.alarms {
            notes.push(format!("{}: {alarm}", label(member)));
        }
        if member.promotes_itself && !member.voter {
            notes.push(format!(
                "{} becomes a voter when it has caught up",
                label(member)
            ));
        }
    }
    for (index, member) in status.members.iter().enumerate() {
        for other in status.members.iter().skip(index + 1) {
            if let Some(entry) = differ(member, other) {
                notes.push(format!(
                    "nodes {} and {} differ after log entry {entry}: one of them is damaged; \
                     keep both data directories and report this",
                    member.id, other.id
                ));
            }
        }
    }
    notes
}

/// Returns the health status, without what the other notes say about single members.
fn health_notes(health: &Health) -> Vec<String> {
    let is_told = |it: &Finding| {
        matches!(
            it.kind,
            Kind::NoMajority | Kind::NotServing | Kind::Unreachable | Kind::Alarm
        )
    };
    let untold = health.findings.iter().filter(|it| !is_told(it));
    Vec::from_iter(untold.map(|it| line(it, "")).chain([headline(health)]))
}

/// Says when the first certificate expires, and whose it is unless all expire on that day.
fn expiry(status: &ClusterStatus) -> Option<String> {
    let mut days = BTreeMap::<_, Vec<_>>::new();
    for member in &status.members {
        let time = member
            .enforces
            .as_ref()
            .and_then(|it| it.certificate_expires.as_ref());
        if let Some((day, _)) = time.and_then(|it| it.split_once('T')) {
            days.entry(day.to_owned()).or_default().push(label(member));
        }
    }
    let (day, members) = days.pop_first()?;
    Some(match members.len() == status.members.len() {
        true => format!("the certificates are valid until {day}"),
        false => format!(
            "the first certificate is valid until {day}: {}",
            members.join(", ")
        ),
    })
}

/// Returns the last applied log entry of both members if their state hashes differ after it.
fn differ(one: &MemberStatus, other: &MemberStatus) -> Option<u64> {
    let (hash, other_hash) = (one.state_hash.as_ref()?, other.state_hash.as_ref()?);
    let applied = one.last_applied?;
    (other.last_applied == Some(applied) && hash != other_hash).then_some(applied)
}
