//! The addresses to which a client may turn. Each new client asks, so the cost must not grow with the learners.

use std::time::Duration;

use futures::future::join_all;
use hearth_raft::{MemberInfo, NodeReport};
use serde::{Deserialize, Serialize};

use super::messages::Request;
use crate::service::{Reader, Service};

/// Number of members that a client keeps.
const COUNT_MAX: usize = 16;

/// The time that a member has for its address, and that the leader has for all.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);
const LEADER_TIMEOUT: Duration = Duration::from_millis(2500);

/// A member, and its address for clients if it has answered.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Contact {
    id: u64,
    voter: bool,
    ns_addr: Option<String>,
}

impl Reader<'_> {
    /// Returns the first members, voters first.
    pub(crate) async fn contacts(self) -> Vec<Contact> {
        let service = self.service;
        // A learner asks the leader, because it keeps no connections to the other learners.
        if !service.votes()
            && let Some(leader) = service.replica.known_leader()
            && let Ok(Some(contacts)) = service
                .ask(leader, &Request::Contacts, LEADER_TIMEOUT)
                .await
        {
            return contacts;
        }
        service.own_contacts().await
    }
}

impl Service {
    /// Asks the first members itself.
    pub(crate) async fn own_contacts(&self) -> Vec<Contact> {
        let mut members = self.replica.members().unwrap_or_default();
        members.sort_by_key(|member| !member.voter);
        let ask = async |member: MemberInfo| {
            let report = self.replica.member_report(member.id, MEMBER_TIMEOUT).await;
            Contact {
                id: member.id,
                voter: member.voter,
                ns_addr: report.map(|report| ns_addr(&member, &report)),
            }
        };
        join_all(members.into_iter().take(COUNT_MAX).map(ask)).await
    }
}

/// Returns a member's address for clients. A node on all interfaces reports only its port if it took its peer address
/// from its data directory.
pub(super) fn ns_addr(member: &MemberInfo, report: &NodeReport) -> String {
    match member.peer_addr.rsplit_once(':') {
        Some((host, _)) if report.ns_addr.starts_with(':') => format!("{host}{}", report.ns_addr),
        _ => report.ns_addr.clone(),
    }
}
