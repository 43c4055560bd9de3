//! The requests between nodes that the peer protocol carries without a number, and their dispatcher.
//!
//! Responses are in JSON, unless a request says otherwise. Their keys are only ever added. A node that is stopping, or does not
//! know a request, gives an empty response.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use hearth_raft::{AskMemberError, MemberInfo};
use hearth_storage::{Name, RULES};
use serde::de::{DeserializeOwned, value};
use serde::{Deserialize, Serialize};

use crate::config::HealthCheck;
use crate::service::Service;
use crate::service::health::{Address, Plan};
use crate::service::names::preparation::Part;

/// Daemons for a member to check, each with the objects that the leader suspects to be gone.
pub(crate) type Suspects = Vec<(Address, BTreeSet<String>)>;

/// The response that refuses a [`Request::Reserve`].
pub(in crate::service) const NO: &[u8] = b"no";

/// A request in JSON.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Request {
    /// Asks for the notes about loopback URIs, as lines of text.
    #[serde(rename = "loopback 1")]
    LoopbackNotes,
    Enforced,
    Running,
    Floating,
    /// From a learner to its leader, which has a link to each member.
    Contacts,
    Transfers,
    /// Runs the probes that are due, and asks for the results of all.
    #[serde(rename = "Trials")]
    Probes,
    /// Asks for the address at which the member's name service listens.
    #[serde(rename = "ClientPort")]
    ClientPort,
    /// Announces a probe from this source. The response is true if it will be recognised.
    #[serde(rename = "Expect")]
    Expect(SocketAddr),
    /// Reserves a name for a standby's lease, for some time. The response is empty or [`NO`].
    #[serde(rename = "BeginHeadStart")]
    Reserve(Name, u128, Duration),
    /// Tells that the grant of that lease has ended. The response is empty.
    #[serde(rename = "EndGranting")]
    EndGranting(Name, u128, Duration),
    /// Asks for the settings of health checks. Has the sender's check if it leads.
    #[serde(rename = "Settings")]
    CheckSettings(Option<HealthCheck>),
    /// Asks for a second opinion on daemons that have failed the leader's check.
    #[serde(rename = "Check")]
    Check(Plan, Suspects),
    /// Asks how much of the log the member had applied this long ago.
    #[serde(rename = "Cutoff")]
    Cutoff(Duration),
    /// Asks for the latest rules of the registry that the member knows.
    Rules,
    /// Announces a large removal. The response is true, once the member can apply this part of it quickly.
    PrepareRemoval(Part),
}

impl Request {
    pub(in crate::service) fn encode(&self) -> Vec<u8> {
        json(self)
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?;
        if let Ok(request) = serde_json::from_str(text) {
            return Some(request);
        }
        // Release 0.8.0 sends the names in lower case without their quotes.
        let name = value::StrDeserializer::<value::Error>::new(text);
        Self::deserialize(name).ok()
    }
}

/// The checker of daemons, which is built on the service.
pub(crate) trait Checker: Sync {
    fn settings(&self, leaders_check: Option<HealthCheck>) -> Vec<u8>;
    fn check(&self, plan: Plan, suspects: Suspects) -> BoxFuture<'_, Vec<u8>>;
}

pub(crate) fn json(message: impl Serialize) -> Vec<u8> {
    serde_json::to_vec(&message).unwrap_or_default()
}

/// Finds a member's response in the result of [`Service::ask_each`].
pub(super) fn response_of<T>(all: &[(MemberInfo, T)], id: u64) -> Option<&T> {
    let (_, response) = all.iter().find(|(member, _)| member.id == id)?;
    Some(response)
}

impl Service {
    /// Returns the response to a request; `None` stands for the empty one.
    pub(crate) async fn respond(
        &self,
        request: &[u8],
        checker: Option<&dyn Checker>,
    ) -> Option<Vec<u8>> {
        Some(match Request::decode(request)? {
            Request::LoopbackNotes => self.loopback_notes().into(),
            Request::Enforced => json(self.enforced()),
            Request::Running => json(self.running().await),
            Request::Floating => json(self.floating_report()),
            Request::Contacts => json(self.own_contacts().await),
            Request::Transfers => json(self.own_transfers()),
            Request::Probes => json(self.own_probe_results().await),
            Request::ClientPort => json(self.probes.client_port.get()),
            Request::Expect(source) => json(self.expect_probe(source)),
            Request::Reserve(name, lease, length) => {
                match self.reserve(name, lease, length) {
                    Ok(false) => NO.into(),
                    // An empty response grants the reservation.
                    Ok(true) | Err(_) => return None,
                }
            }
            Request::EndGranting(name, lease, length) => {
                self.end_granting(&name, lease, length);
                return None;
            }
            Request::CheckSettings(leaders_check) => checker?.settings(leaders_check),
            Request::Check(plan, suspects) => checker?.check(plan, suspects).await,
            Request::Cutoff(age) => json(self.timeline.cutoff(age)),
            Request::Rules => json(RULES),
            Request::PrepareRemoval(part) => json(self.prepare_part(part).await),
        })
    }

    /// Sends a request to a member, which may be this node. Returns `None` for an empty response.
    pub(crate) async fn ask<T: DeserializeOwned>(
        &self,
        id: u64,
        request: &Request,
        timeout: Duration,
    ) -> Result<Option<T>, AskMemberError> {
        let request = request.encode();
        let response = if id == self.replica.node_id() {
            let own = tokio::time::timeout(timeout, Box::pin(self.respond(&request, None))).await;
            own.map_err(|error| AskMemberError::NoAnswer(error.to_string()))?
        } else {
            Some(self.replica.ask_member(id, request, timeout).await?)
        };
        Ok(response.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Sends a request to the members that `is_asked` selects, and returns the responses that are not empty.
    pub(in crate::service) async fn ask_each<T: DeserializeOwned>(
        &self,
        is_asked: impl Fn(&MemberInfo) -> bool,
        request: &Request,
        timeout: Duration,
    ) -> Vec<(MemberInfo, T)> {
        let mut members = self.replica.members().unwrap_or_default();
        members.retain(is_asked);
        let requests = members
            .iter()
            .map(|member| self.ask(member.id, request, timeout));
        let results = join_all(requests).await;
        let mut responses = Vec::new();
        for (member, result) in members.into_iter().zip(results) {
            if let Ok(Some(response)) = result {
                responses.push((member, response));
            }
        }
        responses
    }
}

#[cfg(test)]
#[path = "messages_test.rs"]
mod tests;
