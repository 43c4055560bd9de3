//! Asks each voter how it sees the cluster. Their answers differ while a change has reached only some of them.

use std::path::Path;
use std::time::Duration;

use hearth_admin::findings::{Finding, Kind};
use hearth_cli::{
    Address, ClientError, Cluster, ClusterStatus, ConnectOptions, Health, MemberStatus, NameServer,
};
use tokio::task::JoinSet;

use crate::nsctl::failure::{Failure, failed};
use crate::nsctl::health_status::{PROBE_TIMEOUT, is_pending, poll};
use crate::nsctl::members::label;
use crate::nsctl::session::{ENDPOINT_TIMEOUT, Place, Session};
use crate::nsctl::setup::spec::files::{ADMIN, NSCTL_TOML, OLD_NSCTL_TOML};
use crate::nsctl::setup::spec::host::Host;

/// The longest wait for one answer. A voter takes some seconds to give up on a member that is silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The versions that the releases without peer protocol 8 report. Those before 0.4.0 all call themselves 0.1.0.
const VERSIONS_TOO_OLD: [&str; 4] = ["0.1.0", "0.4.0", "0.5.0", "0.6.0"];

/// The cluster as one voter sees it.
pub(crate) struct View {
    pub(crate) status: ClusterStatus,
    pub(crate) health: Health,
}

impl View {
    /// Returns the member that runs on `host`.
    pub(crate) fn member_on(&self, host: &Host) -> Option<&MemberStatus> {
        let mut members = self.status.members.iter().collect();
        take_member_on(&mut members, host)
    }

    /// Returns the members with exactly this peer address.
    pub(crate) fn members_at(&self, peer_addr: &str) -> impl Iterator<Item = &MemberStatus> {
        let members = self.status.members.iter();
        members.filter(move |member| has_peer_addr(member, peer_addr))
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.status.members.iter().filter(|member| member.voter)
    }

    /// Returns true if `member` is the voter that has given this view.
    pub(crate) fn is_from(&self, member: &MemberStatus) -> bool {
        self.status.answered_by == Some(member.id)
    }

    /// Returns how many more voters are ready than a majority needs, or `None` without a majority. Probes do not count.
    pub(crate) fn spare_voters(&self) -> Option<usize> {
        self.health.leader?;
        let ready_count = self.voters().filter(|voter| voter.ready).count();
        let majority = self.voters().count() / 2 + 1;
        ready_count.checked_sub(majority)
    }

    pub(crate) fn has_majority(&self) -> bool {
        self.spare_voters().is_some()
    }

    /// Returns the number of spare voters that the nodes' probes of connections and disks confirm.
    ///
    /// The cluster's own `may_fail` is used only while such a probe is failing or pending. Otherwise it may be lower because of
    /// free disk space or keepalived, which a restart does not change.
    pub(crate) fn confirmed_spare_voters(&self) -> usize {
        let is_relevant = |finding: &Finding| {
            finding.kind == Kind::Connection || finding.kind == Kind::Disk && finding.is_pending()
        };
        if self.health.findings.iter().any(is_relevant) {
            return self.health.may_fail;
        }
        self.spare_voters().unwrap_or_default()
    }
}

/// The answers to one round of requests to all voters.
#[derive(Default)]
pub(crate) struct Views {
    pub(crate) all: Vec<View>,
    /// Why the other voters have not answered.
    errors: Vec<String>,
    has_timed_out: bool,
    /// Why this release cannot join the cluster node by node.
    pub(crate) too_old: Option<String>,
    /// The number of voters that only `nsctl.toml.old` has reached.
    old_config_count: usize,
}

impl Views {
    /// Returns true if voters answer, but only to the settings in `nsctl.toml.old`.
    pub(crate) const fn need_old_config(&self) -> bool {
        self.old_config_count > 0 && self.old_config_count == self.all.len()
    }

    pub(crate) fn statuses(&self) -> impl Iterator<Item = &ClusterStatus> {
        self.all.iter().map(|view| &view.status)
    }

    /// Returns the members of all views, so most of them more than once.
    pub(crate) fn members(&self) -> impl Iterator<Item = &MemberStatus> {
        self.all.iter().flat_map(|view| &view.status.members)
    }

    /// Returns the view in which the most voters are ready.
    pub(crate) fn best(&self) -> Option<&View> {
        self.all
            .iter()
            .max_by_key(|view| (view.spare_voters(), view.confirmed_spare_voters()))
    }

    /// Returns the errors of the voters that have not answered, on one line.
    pub(crate) fn error_text(&self) -> String {
        self.errors.join("; ")
    }

    /// Returns true if the voters may only be slow, or if a pending probe keeps the number of spare voters down.
    fn may_improve(&self) -> bool {
        let Some(view) = self.best() else {
            return self.has_timed_out;
        };
        let is_unconfirmed = Some(view.confirmed_spare_voters()) < view.spare_voters();
        is_unconfirmed && is_pending(&view.health)
    }
}

/// Reaches the voters as the administrator, also those that have not got the latest change of TLS, ports or the HMAC key.
pub(crate) struct AdminClient {
    /// From `nsctl.toml`.
    current: Session,
    /// From `nsctl.toml.old`, if that exists.
    old: Option<Session>,
}

/// One voter's answer.
struct Answer {
    endpoint: Address,
    view: Result<View, ClientError>,
}

impl AdminClient {
    pub(crate) fn new(root: &Path) -> Result<Self, Failure> {
        Ok(Self {
            current: admin_session(root)?,
            old: Session::of_file(&root.join(ADMIN).join(OLD_NSCTL_TOML)).ok(),
        })
    }

    /// Asks each voter, and repeats that for a while as long as the answers may improve by themselves.
    pub(crate) async fn ask_until_settled(&self) -> Views {
        let request = async |_| {
            let views = self.ask().await;
            let timeout = if views.may_improve() {
                PROBE_TIMEOUT
            } else {
                Duration::ZERO
            };
            (views, timeout)
        };
        poll(request).await
    }

    /// Asks each voter once.
    pub(crate) async fn ask(&self) -> Views {
        let mut views = Views::default();
        let mut answered = Vec::new();
        for Answer { endpoint, view } in ask_endpoints(&self.current, &[]).await {
            match view {
                Ok(view) => {
                    views.all.push(view);
                    answered.push(endpoint);
                }
                Err(error) => {
                    if matches!(error, ClientError::Unsupported { .. }) {
                        views.too_old = Some(error.to_string());
                    }
                    views.has_timed_out |= error.is_timeout();
                    views.errors.push(format!("{endpoint}: {error}"));
                }
            }
        }
        views.errors.sort();
        let is_too_old = |member: &&MemberStatus| {
            member
                .version
                .as_deref()
                .is_some_and(|it| VERSIONS_TOO_OLD.contains(&it))
        };
        let old_member = views.members().find(is_too_old).map(label);
        if let Some(member) = old_member {
            views.too_old = Some(format!("{member} runs a release before 0.7.0"));
        }
        if let Some(old) = &self.old {
            for answer in ask_endpoints(old, &answered).await {
                if let Ok(view) = answer.view {
                    views.all.push(view);
                    views.old_config_count += 1;
                }
            }
        }
        views
    }
}

/// Returns a session with what `nsctl.toml` and the key in the administrator's directory have now.
pub(crate) fn admin_session(root: &Path) -> Result<Session, Failure> {
    Session::of_file(&root.join(ADMIN).join(NSCTL_TOML))
        .map_err(|mistakes| failed(mistakes.join("; "), "correct that, and try again"))
}

/// Asks all endpoints of a session at once, except the `skipped` ones.
async fn ask_endpoints(session: &Session, skipped: &[Address]) -> Vec<Answer> {
    let Place::Endpoints(endpoints) = &session.place else {
        return Vec::new();
    };
    let mut requests = JoinSet::new();
    for endpoint in endpoints {
        if skipped.contains(endpoint) {
            continue;
        }
        let options = session.options_for(endpoint);
        let endpoint = endpoint.clone();
        requests.spawn(async move {
            let view = ask_voter(&endpoint, options).await;
            Answer { endpoint, view }
        });
    }
    requests.join_all().await
}

async fn ask_voter(endpoint: &Address, mut options: ConnectOptions) -> Result<View, ClientError> {
    options.timeout = Some(ANSWER_TIMEOUT);
    let connecting = NameServer::connect(endpoint, &options);
    let Ok(connected) = tokio::time::timeout(ENDPOINT_TIMEOUT, connecting).await else {
        return Err(ClientError::TimedOut {
            address: endpoint.clone(),
            waited: ENDPOINT_TIMEOUT,
        });
    };
    let mut server = connected?;
    let mut cluster = Cluster::on(server.connection().await?);
    // Prove the cluster key, so that a node of another cluster at this address gives an error and not a view.
    cluster.prove(&options.cluster_keys).await?;
    let health = cluster.health().await?;
    let status = cluster.status().await?;
    Ok(View { status, health })
}

/// Removes the member that runs on `host` from `members`, and returns it.
pub(super) fn take_member_on<'a>(
    members: &mut Vec<&'a MemberStatus>,
    host: &Host,
) -> Option<&'a MemberStatus> {
    let peer_addr = host.peer_addr();
    let has_addr = |member: &&MemberStatus| has_peer_addr(member, &peer_addr);
    // Prefer a member that answers: a learner without a disk joins under a new id at each start, and may leave its old one behind.
    let mut index = members
        .iter()
        .position(|member| has_addr(member) && member.reachable)
        .or_else(|| members.iter().position(has_addr));
    // After a change of its ports, the only node of a machine keeps the old peer address until it is restarted.
    if index.is_none() && !host.may_share_machine() {
        index = members.iter().position(|member| {
            let addr = member.peer_addr.as_deref().unwrap_or_default();
            hearth_net::host_of(addr).eq_ignore_ascii_case(&host.hostname)
        });
    }
    Some(members.remove(index?))
}

fn has_peer_addr(member: &MemberStatus, peer_addr: &str) -> bool {
    let own = member.peer_addr.as_deref();
    own.is_some_and(|own| own.eq_ignore_ascii_case(peer_addr))
}
