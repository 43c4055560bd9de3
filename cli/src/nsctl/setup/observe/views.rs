//! Asks each voter how it sees the cluster, also while a change has reached only some of them.

use std::path::Path;
use std::time::Duration;

use hearth_admin::findings::{Finding, Kind};
use hearth_cli::{
    Address, ClientError, Cluster, ClusterStatus, ConnectOptions, Health, MemberStatus, NameServer,
};
use tokio::task::JoinSet;

use crate::nsctl::failure::Failure;
use crate::nsctl::health_status::{PROBE_TIMEOUT, findings, is_pending, is_ready, key, poll};
use crate::nsctl::session::{ENDPOINT_TIMEOUT, Place, Session};
use crate::nsctl::setup::render::contents::EARLIER_NSCTL;
use crate::nsctl::setup::spec::cluster_file::NSCTL;
use crate::nsctl::setup::spec::host::{ADMIN, Node, failed};

/// The longest wait for one answer. A voter takes some seconds to give up on a member that is silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// What one voter tells.
pub(crate) struct View {
    pub(crate) status: ClusterStatus,
    pub(crate) health: Health,
}

impl View {
    pub(crate) fn member(&self, node: &Node) -> Option<&MemberStatus> {
        take(&mut Vec::from_iter(&self.status.members), node)
    }

    /// Returns the members with exactly this peer address.
    pub(crate) fn at(&self, addr: &str) -> impl Iterator<Item = &MemberStatus> {
        let is_it = move |other: &String| other.eq_ignore_ascii_case(addr);
        let members = self.status.members.iter();
        members.filter(move |it| it.peer_addr.as_ref().is_some_and(is_it))
    }

    pub(crate) fn voters(&self) -> impl Iterator<Item = &MemberStatus> {
        self.status.members.iter().filter(|it| it.voter)
    }

    /// Returns true if the voter that tells is this member.
    pub(crate) fn is_of(&self, member: &MemberStatus) -> bool {
        self.status.answered_by == Some(member.id)
    }

    /// Returns how many more voters serve than a majority needs, whatever their probes show. `None` without a majority.
    pub(crate) fn surplus(&self) -> Option<usize> {
        let serving = self.voters().filter(|it| is_ready(it)).count();
        let surplus = serving.checked_sub(self.voters().count() / 2 + 1);
        surplus.filter(|_| self.health.leader.is_some())
    }

    /// Returns the surplus as far as the probes confirm it. Free space and keepalived do not count: no restart changes them.
    pub(crate) fn probed_surplus(&self) -> usize {
        let counts =
            |it: &Finding| it.kind == Kind::Connection || it.kind == Kind::Disk && it.is_pending();
        let told =
            key(&self.health, "may_fail").filter(|_| findings(&self.health).iter().any(counts));
        told.or(self.surplus()).unwrap_or_default()
    }

    /// Returns true if the cluster works as well without this voter.
    pub(crate) fn may_stop(&self, voter: &MemberStatus) -> bool {
        if let Some(ids) = key::<Vec<u64>>(&self.health, "may_stop") {
            return ids.contains(&voter.id);
        }
        // A release before 0.7.0 leaves this to `nsctl`, and counts voters whose disks are full or nearly full.
        let is_full = |it: &&MemberStatus| it.alarms.iter().any(|it| it.contains(" full: "));
        let full = self
            .voters()
            .filter(|it| is_ready(it) && is_full(it) && !is_full(&voter));
        self.probed_surplus() > full.count() || self.surplus().is_some() && !is_ready(voter)
    }
}

/// The answers to one round of requests.
#[derive(Default)]
pub(crate) struct Views {
    pub(crate) all: Vec<View>,
    /// Why the other voters gave none.
    pub(crate) errors: Vec<String>,
    has_timed_out: bool,
    /// The number of views that the earlier `nsctl.toml` has got.
    earlier_count: usize,
}

impl Views {
    /// Returns true if only the earlier `nsctl.toml` reaches the cluster.
    pub(crate) const fn are_all_earlier(&self) -> bool {
        self.earlier_count > 0 && self.earlier_count == self.all.len()
    }

    pub(crate) fn members(&self) -> impl Iterator<Item = &MemberStatus> {
        self.all.iter().flat_map(|it| &it.status.members)
    }

    /// Returns the view in which the most voters serve.
    pub(crate) fn best(&self) -> Option<&View> {
        self.all
            .iter()
            .max_by_key(|it| (it.surplus(), it.probed_surplus()))
    }
}

/// The administrator's ways to the voters: by `nsctl.toml`, and by that file as it was before its last change.
pub(crate) struct AdminClient {
    sessions: Vec<Session>,
}

impl AdminClient {
    pub(crate) fn new(out: &Path) -> Result<Self, Failure> {
        let earlier = Session::of_file(&out.join(ADMIN).join(EARLIER_NSCTL));
        let sessions = [admin_session(out)?].into_iter().chain(earlier.ok());
        Ok(Self {
            sessions: sessions.collect(),
        })
    }

    /// Asks again for a while if the voters may only be slow, or their probes have no result yet.
    pub(crate) async fn ask_until_known(&self) -> Views {
        let request = async |_| {
            let views = self.ask().await;
            let waits = views.best().map_or(views.has_timed_out, |it| {
                Some(it.probed_surplus()) < it.surplus() && is_pending(&it.health)
            });
            (views, if waits { PROBE_TIMEOUT } else { Duration::ZERO })
        };
        poll(request).await
    }

    pub(crate) async fn ask(&self) -> Views {
        let (mut views, mut answered) = (Views::default(), Vec::new());
        for (index, session) in self.sessions.iter().enumerate() {
            let Place::Endpoints(endpoints) = &session.place else {
                continue;
            };
            let request = |address: &Address| {
                let (address, options) = (address.clone(), session.options_for(address));
                async move { (view_of(&address, options).await, address) }
            };
            let open = endpoints.iter().filter(|it| !answered.contains(*it));
            for (answer, address) in JoinSet::from_iter(open.map(request)).join_all().await {
                match answer {
                    Ok(view) => {
                        views.all.push(view);
                        views.earlier_count += usize::from(index > 0);
                        answered.push(address);
                    }
                    Err(error) if index == 0 => {
                        views.has_timed_out |= error.is_timeout();
                        views.errors.push(format!("{address}: {error}"));
                    }
                    Err(_) => {}
                }
            }
        }
        views.errors.sort();
        views
    }
}

/// Returns a session with what `nsctl.toml` and the key in the administrator's directory have now.
pub(crate) fn admin_session(out: &Path) -> Result<Session, Failure> {
    Session::of_file(&out.join(ADMIN).join(NSCTL))
        .map_err(|mistakes| failed(mistakes.join("; "), "correct that, and try again"))
}

async fn view_of(address: &Address, mut options: ConnectOptions) -> Result<View, ClientError> {
    options.timeout = Some(ANSWER_TIMEOUT);
    let connecting = NameServer::connect(address, &options);
    let timed_out = |_| ClientError::TimedOut {
        address: address.clone(),
        waited: ENDPOINT_TIMEOUT,
    };
    let in_time = tokio::time::timeout(ENDPOINT_TIMEOUT, connecting).await;
    let mut server = in_time.map_err(timed_out)??;
    let mut cluster = Cluster::on(server.connection().await?);
    // Without the proof, a node of another cluster could answer.
    cluster.prove(&options.cluster_keys).await?;
    let health = cluster.health().await?;
    let status = cluster.status().await?;
    Ok(View { status, health })
}

/// Takes the member that runs as `node`. Until its restart, the only node of a host may have another port.
pub(crate) fn take<'a>(
    members: &mut Vec<&'a MemberStatus>,
    node: &Node,
) -> Option<&'a MemberStatus> {
    let addr = |it: &MemberStatus| it.peer_addr.clone().unwrap_or_default();
    let is_here =
        |it: &&MemberStatus| hearth_net::host_of(&addr(it)).eq_ignore_ascii_case(&node.host);
    let is_it = |it: &&MemberStatus| addr(it).eq_ignore_ascii_case(&node.peer_addr());
    // A learner without a disk may have left an earlier id behind.
    let answering = members.iter().position(|it| is_it(it) && it.reachable);
    let exact = answering.or(members.iter().position(is_it));
    let moved = members.iter().position(is_here);
    let index = exact.or(moved.filter(|_| !node.has_neighbours()))?;
    Some(members.remove(index))
}
