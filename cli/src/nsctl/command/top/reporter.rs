//! Asks the nodes: their status, the changes of names, and the names that a search finds. Goes to the next endpoint
//! when a node does not answer, and never gives up.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use hearth_cli::{
    Address, Change, ClientError, Cluster, ClusterStatus, ConnectOptions, FoundName, Health,
    MemberStatus, NameQuery, NameServer, Registry,
};
use serde::Serialize;
use tokio::sync::{mpsc, watch};

use super::search::Search;
use crate::nsctl::session::{Place, Session};

/// Longest time for connecting and for each call. A node that hangs must not hide the others for long.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time for a search while there is no majority: a node may then wait for one before it answers.
const DOUBTFUL_SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Number of names by which a search grows when one scrolls.
pub(super) const NAME_PAGE_LEN: usize = 200;

/// Maximum number of names that a search shows, and that a node returns at once.
pub(super) const NAME_COUNT_MAX: usize = 1000;

/// Time after which a search asks for no further names. In a large registry, a node answers a search for few names in
/// many steps.
const SEARCH_DURATION_MAX: Duration = Duration::from_secs(2);

/// Number of changes in one call.
const CHANGE_COUNT: u32 = 1000;

/// Maximum number of calls for the changes of one report. If there are more, the rest is left out.
const CHANGE_CALL_COUNT_MAX: usize = 5;

/// Numbers of log entries before the start whose changes are shown at the start. A node that has kept changes for a
/// short time only has the fewer ones.
const HISTORY_LENS: [u64; 3] = [200, 20, 2];

/// The state of the cluster and its names, as one node sees it.
#[derive(Debug, Clone)]
pub(super) struct Survey {
    /// The time of the answer.
    pub(super) at: Instant,
    /// The address of the node.
    pub(super) address: String,
    pub(super) status: ClusterStatus,
    pub(super) health: Health,
    pub(super) news: News,
}

impl Survey {
    /// Returns the index of the last log entry that the node has applied.
    pub(super) fn applied(&self) -> Option<u64> {
        let members = self.status.members.iter();
        let mut own = members.filter(|member| Some(member.id) == self.status.answered_by);
        own.next()?.last_applied
    }

    /// Returns the address of a node for clients. A node that is no part of a cluster tells none; it is the one that
    /// answered.
    pub(super) fn client_address<'s>(&'s self, node: &'s MemberStatus) -> Option<&'s str> {
        let told = node.ns_addr.as_deref().filter(|it| !it.is_empty());
        let has_answered = self.status.answered_by == Some(node.id);
        told.or(has_answered.then_some(self.address.as_str()))
    }
}

/// The changes of names since the last survey.
#[derive(Debug, Clone, Default)]
pub(super) struct News {
    /// The revision up to which changes are known; `None` if the node tells none.
    pub(super) revision: Option<String>,
    /// The changes in their order.
    pub(super) changes: Vec<Change>,
    /// True if there were more changes than these.
    pub(super) has_gap: bool,
    /// True if they happened before the first survey, or nobody followed them.
    pub(super) is_history: bool,
}

/// The names that a search finds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Names {
    /// The first names, at most [`NAME_COUNT_MAX`].
    pub(super) names: Vec<FoundName>,
    pub(super) total: u64,
    pub(super) total_is_exact: bool,
    pub(super) registered: u64,
}

/// No endpoint answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Loss {
    /// The reason for each endpoint that was tried, with its address.
    pub(super) reasons: Vec<String>,
    /// The endpoint that is tried next.
    pub(super) next: String,
}

/// A message to the view.
#[derive(Debug)]
pub(super) enum Report {
    Survey(Box<Survey>),
    /// The result of a search, or the reason why it failed.
    Names(Result<Names, String>),
    Loss(Loss),
}

/// What the view asks for.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Wishes {
    pub(super) search: Search,
    /// Maximum number of names.
    pub(super) name_count: usize,
    /// While the view is paused, only new searches are carried out.
    pub(super) is_paused: bool,
}

/// A client of the cluster that survives the loss of any node.
#[derive(Debug)]
pub(super) struct Reporter {
    options: ConnectOptions,
    /// The endpoint in use.
    address: Address,
    /// The other endpoints, in the order in which they are tried.
    others: VecDeque<Address>,
    server: Option<NameServer>,
    trail: Trail,
    has_majority: bool,
    /// Index of the last log entry that the node had applied at the last survey.
    applied: Option<u64>,
}

impl Reporter {
    /// Creates a reporter that continues at `found`, the endpoint of the session that answered the `first` survey, with
    /// a connection of its own.
    pub(super) fn new(session: &Session, found: &Address, first: &Survey, trail: Trail) -> Self {
        let mut others = VecDeque::new();
        if let Place::Endpoints(endpoints) = &session.place {
            let at = endpoints.iter().position(|address| address == found);
            let (before, after) = endpoints.split_at(at.unwrap_or(0));
            others.extend(after.iter().skip(1).chain(before).cloned());
        }
        let mut options = session.config.connect.clone();
        let timeout = options.timeout.unwrap_or(CALL_TIMEOUT);
        options.timeout = Some(timeout.min(CALL_TIMEOUT));
        Self {
            options,
            address: found.clone(),
            others,
            server: None,
            trail,
            has_majority: first.health.ready.unwrap_or(true),
            applied: first.applied(),
        }
    }

    /// Sends a survey in each interval, and the names that match the current search after each survey and each change
    /// of the search. Returns when nobody receives the reports any more.
    pub(super) async fn run(
        mut self,
        interval: Duration,
        mut wishes: watch::Receiver<Wishes>,
        reports: mpsc::Sender<Report>,
    ) {
        let mut next_survey = Instant::now();
        // The search that the view has the names of, and the log entry. A search may cost the node a long scan, and
        // finds the same until something is applied.
        let mut shown: Option<(Search, usize, Option<u64>)> = None;
        loop {
            let Wishes {
                search,
                name_count,
                is_paused,
            } = wishes.borrow_and_update().clone();
            let is_due = !is_paused && Instant::now() >= next_survey;
            let mut is_lost = false;
            if is_due {
                let report = match self.survey().await {
                    Ok(survey) => Report::Survey(Box::new(survey)),
                    Err(loss) => {
                        is_lost = true;
                        Report::Loss(loss)
                    }
                };
                next_survey = Instant::now() + interval;
                if reports.send(report).await.is_err() {
                    return;
                }
            }
            let wanted = (search, name_count, self.applied);
            let is_known = wanted.2.is_some() && shown.as_ref() == Some(&wanted);
            if !is_lost && !is_known {
                let names = self.names(&wanted.0, name_count).await;
                shown = names.is_ok().then_some(wanted);
                if reports.send(Report::Names(names)).await.is_err() {
                    return;
                }
            }
            let pause = async {
                match is_paused {
                    true => std::future::pending().await,
                    false => tokio::time::sleep_until(next_survey.into()).await,
                }
            };
            tokio::select! {
                changed = wishes.changed() => if changed.is_err() { return },
                () = pause => {}
            }
        }
    }

    /// Asks the endpoints in turn, beginning with the one that answered last.
    ///
    /// # Errors
    /// [`Loss`] if none answers.
    pub(super) async fn survey(&mut self) -> Result<Survey, Loss> {
        let mut reasons = Vec::new();
        for _ in 0..=self.others.len() {
            match self.survey_current().await {
                Ok(survey) => {
                    self.has_majority = survey.health.ready.unwrap_or(true);
                    self.applied = survey.applied();
                    return Ok(survey);
                }
                Err(error) => {
                    reasons.push(format!("{}: {error}", self.address));
                    self.server = None;
                    if let Some(next) = self.others.pop_front() {
                        self.others
                            .push_back(std::mem::replace(&mut self.address, next));
                    }
                }
            }
        }
        Err(Loss {
            reasons,
            next: self.address.to_string(),
        })
    }

    async fn survey_current(&mut self) -> Result<Survey, ClientError> {
        // The place in the changes is the same on every node.
        let mut trail = self.trail.clone();
        let survey = survey(self.server().await?, &mut trail).await?;
        self.trail = trail;
        Ok(survey)
    }

    /// Returns the server in use, with a new connection if the last one cannot be used any more.
    async fn server(&mut self) -> Result<&mut NameServer, ClientError> {
        let new = || NameServer::new(self.address.clone(), self.options.clone());
        let server = self.server.get_or_insert_with(new);
        if server.connection().await?.has_ended() {
            server.reconnect().await?;
        }
        Ok(server)
    }

    /// Returns the first names that a search finds, at most `count_max`.
    ///
    /// # Errors
    /// The reason, for the user.
    pub(super) async fn names(
        &mut self,
        search: &Search,
        count_max: usize,
    ) -> Result<Names, String> {
        if let Some(fault) = &search.fault {
            return Err(fault.clone());
        }
        let patience = match self.has_majority {
            true => CALL_TIMEOUT,
            false => DOUBTFUL_SEARCH_TIMEOUT,
        };
        let find = async {
            let server = self.server().await?;
            let mut registry = Registry::on(server.connection().await?);
            find(&mut registry, search, count_max).await
        };
        // A search that is given up leaves its connection unusable, and the next call opens another one.
        match tokio::time::timeout(patience, find).await {
            Ok(Ok(names)) => Ok(names),
            Ok(Err(ClientError::NotHearth { .. })) => {
                Err("the version of this node cannot search; other nodes may".to_owned())
            }
            Ok(Err(error)) => Err(error.to_string()),
            Err(_) => Err(format!("no answer within {} s", patience.as_secs())),
        }
    }
}

/// The revision up to which the changes of names are known, if any are.
#[derive(Debug, Clone, Default)]
pub(super) struct Trail(Option<String>);

/// Asks one node for everything but names.
///
/// # Errors
/// Those of [`Cluster::status`].
pub(super) async fn survey(
    server: &mut NameServer,
    trail: &mut Trail,
) -> Result<Survey, ClientError> {
    let address = server.address().to_string();
    let connection = server.connection().await?;
    let status = Cluster::on(connection).status().await?;
    let health = Cluster::on(connection).health().await?;
    let news = match follow(&mut Registry::on(connection), trail).await {
        // An earlier version, which tells no changes.
        Err(ClientError::NotHearth { .. }) => News::default(),
        news => news?,
    };
    Ok(Survey {
        at: Instant::now(),
        address,
        status,
        health,
        news,
    })
}

/// Returns the changes after `trail`, and moves it behind them. At the start these are some earlier changes.
async fn follow(registry: &mut Registry<'_>, trail: &mut Trail) -> Result<News, ClientError> {
    let mut news = News {
        is_history: trail.0.is_none(),
        ..News::default()
    };
    let mut since = match &trail.0 {
        Some(revision) => revision.clone(),
        None => {
            let now = registry.events(None, 1).await?;
            if now.reset {
                return Ok(news);
            }
            history_start(registry, &now.revision).await?
        }
    };
    for _ in 0..CHANGE_CALL_COUNT_MAX {
        let page = registry.events(Some(&since), CHANGE_COUNT).await?;
        if page.reset {
            break;
        }
        let is_last = page.events.len() < CHANGE_COUNT as usize;
        since = page.revision;
        news.changes.extend(page.events);
        if is_last {
            news.revision = Some(since);
            trail.0.clone_from(&news.revision);
            return Ok(news);
        }
    }
    // The node no longer keeps the changes after this place, or there are too many to read them all.
    let now = registry.events(None, 1).await?;
    news.has_gap = true;
    if news.is_history {
        // The latest of them are missing.
        news.changes.clear();
    }
    news.revision = (!now.reset).then_some(now.revision);
    trail.0.clone_from(&news.revision);
    Ok(news)
}

/// Returns a revision before `now` after which the node keeps all changes, so that the view does not begin empty.
async fn history_start(registry: &mut Registry<'_>, now: &str) -> Result<String, ClientError> {
    // A node does not say where its changes begin.
    for len in HISTORY_LENS {
        let since = earlier(now, len);
        if !registry.events(Some(&since), 1).await?.reset {
            return Ok(since);
        }
    }
    Ok(now.to_owned())
}

/// Returns a revision `len` log entries before this one.
fn earlier(revision: &str, len: u64) -> String {
    let index = revision.split('.').next();
    let index: Option<u64> = index.and_then(|index| index.parse().ok());
    format!("{}.0", index.unwrap_or(0).saturating_sub(len))
}

async fn find(
    registry: &mut Registry<'_>,
    search: &Search,
    count_max: usize,
) -> Result<Names, ClientError> {
    let mut found = Names::default();
    let mut before: Option<NameQuery> = None;
    let deadline = Instant::now() + SEARCH_DURATION_MAX;
    for query in search.queries() {
        let mut after: Option<String> = None;
        let mut seen_count = 0;
        loop {
            let page = registry
                .find(&query, after.as_deref(), count_max as u32)
                .await?;
            if after.is_none() {
                found.total = page.total;
                found.total_is_exact = page.total_is_exact;
            }
            found.registered = page.registered;
            seen_count += page.names.len() as u64;
            // Names with the prefix were found before.
            let is_new = |name: &FoundName| match &before {
                Some(query) => !name.name.starts_with(&query.prefix),
                None => true,
            };
            found.names.extend(page.names.into_iter().filter(is_new));
            after = page.next;
            let is_full = found.names.len() >= count_max;
            if after.is_none() || is_full || Instant::now() >= deadline {
                break;
            }
        }
        // A node counts only as far as one call may take it.
        if !found.total_is_exact {
            found.total = found.total.max(seen_count);
            found.total_is_exact = after.is_none();
        }
        before = Some(query);
    }
    found.names.truncate(count_max);
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_history_begins_some_entries_ago() {
        assert_eq!(earlier("81552.3", 200), "81352.0");
        assert_eq!(earlier("7.0:1", 20), "0.0");
        assert_eq!(earlier("?", 20), "0.0");
    }
}
