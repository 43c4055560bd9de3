//! Asks the nodes: their status, the changes of names, and the names that a search finds. Goes to another endpoint
//! or member when a node does not answer, and never gives up.

use std::time::{Duration, Instant};

use hearth_cli::{
    Address, Attempt, Change, ClientError, Cluster, ClusterStatus, Health, MemberStatus,
    NameServer, Nodes, Registry,
};
use tokio::sync::{mpsc, watch};

use super::finder::{Finder, Names};
use crate::nsctl::members;
use crate::nsctl::session::{Place, Session};

/// Longest time for connecting and for each call. A node that hangs must not hide the others for long.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Longest time for a search while there is no majority: a node may then wait for one before it answers.
const DOUBTFUL_SEARCH_TIMEOUT: Duration = Duration::from_secs(1);

/// Time after which a new search shows what it has found so far.
const PATIENCE: Duration = Duration::from_millis(300);

/// The same search is repeated after four times its duration, or after this time if that is shorter.
const REST_DURATION_MAX: Duration = Duration::from_secs(15);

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
    /// Creates the survey of a name server of Pyro, which tells nothing but names.
    fn of_pyro(address: String) -> Self {
        Self {
            at: Instant::now(),
            address,
            status: ClusterStatus::default(),
            health: Health {
                healthy: true,
                ready: true,
                ..Health::default()
            },
            news: News::default(),
        }
    }

    /// Returns true if the server is not Hearth. Status and health mean nothing then.
    pub(super) fn is_of_pyro(&self) -> bool {
        self.status.members.is_empty()
    }

    /// Returns the index of the last log entry that the node has applied.
    pub(super) fn applied(&self) -> Option<u64> {
        let members = self.status.members.iter();
        let mut own = members.filter(|member| Some(member.id) == self.status.answered_by);
        own.next()?.last_applied
    }

    /// Returns the number of daemons that fail their health checks.
    pub(super) fn unhealthy_count(&self) -> u64 {
        self.status.name_health.unhealthy_daemons
    }

    /// Returns a text that changes with the names and with their health.
    fn version(&self) -> Option<String> {
        let changed = &self.status.name_health.changed;
        Some(format!("{} {changed}", self.applied()?))
    }

    /// Returns the address of a node for clients.
    pub(super) fn client_address<'s>(&'s self, node: &'s MemberStatus) -> Option<&'s str> {
        members::client_address(node, &self.status, &self.address)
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

/// No node answers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Loss {
    /// The reason for each endpoint that was tried, with its address.
    pub(super) reasons: Vec<String>,
    /// The node that is tried next.
    pub(super) next: String,
    /// False with `--no-learn`, where only the given endpoints are tried.
    pub(super) tries_members: bool,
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
    /// The text of the search box.
    pub(super) search: String,
    /// Maximum number of names.
    pub(super) name_count: usize,
    /// While the view is paused, only new searches are carried out.
    pub(super) is_paused: bool,
}

/// The search that the view has asked for last.
#[derive(Debug)]
struct Job {
    search: String,
    name_count: usize,
    /// The [`Survey::version`] at its start. It finds the same until that changes.
    version: Option<String>,
    /// `None` once it is complete.
    finder: Option<Finder>,
    began: Instant,
    /// True if the view has the names of another search, and so prefers a part of the result.
    is_new: bool,
    /// It is not repeated before this time, because it may cost the node a long scan.
    rests_until: Instant,
}

/// A client of the cluster that survives the loss of any node.
#[derive(Debug)]
pub(super) struct Reporter {
    nodes: Nodes,
    /// False with `--no-learn`.
    tries_members: bool,
    /// The connection to the node in use.
    server: Option<NameServer>,
    trail: Trail,
    has_majority: bool,
    /// The [`Survey::version`] of the last survey.
    version: Option<String>,
}

impl Reporter {
    /// Creates a reporter that continues at `found`, the endpoint of the session that answered the `first` survey, with
    /// a connection of its own.
    pub(super) fn new(session: &Session, found: &Address, first: &Survey, trail: Trail) -> Self {
        Self {
            nodes: nodes_from(session, found),
            tries_members: session.learns,
            server: None,
            trail,
            has_majority: first.health.ready,
            version: first.version(),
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
        let mut job: Option<Job> = None;
        loop {
            let wished = wishes.borrow_and_update().clone();
            let is_paused = wished.is_paused;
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
            if !is_lost {
                if let Some(names) = self.work(&mut job, wished, is_due).await
                    && reports.send(Report::Names(names)).await.is_err()
                {
                    return;
                }
                if job.as_ref().is_some_and(|job| job.finder.is_some()) {
                    continue;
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

    /// Makes the next call of a search, if one is in progress or needed. Returns what the view is to show.
    async fn work(
        &mut self,
        slot: &mut Option<Job>,
        wished: Wishes,
        is_due: bool,
    ) -> Option<Result<Names, String>> {
        let now = Instant::now();
        let is_new = slot.as_ref().is_none_or(|job| job.search != wished.search);
        slot.take_if(|job| {
            let is_outdated = job.version.is_none() || job.version != self.version;
            let may_repeat = is_due && job.finder.is_none() && now >= job.rests_until;
            is_new || job.name_count != wished.name_count || is_outdated && may_repeat
        });
        let job = match slot {
            Some(job) => job,
            None => match Finder::new(&wished.search, wished.name_count) {
                Ok(finder) => slot.insert(Job {
                    search: wished.search,
                    name_count: wished.name_count,
                    version: self.version.clone(),
                    finder: Some(finder),
                    began: now,
                    is_new,
                    rests_until: now,
                }),
                Err(error) => return Some(Err(error.to_string())),
            },
        };
        let mut finder = job.finder.take()?;
        if let Err(reason) = self.advance(&mut finder).await {
            job.version = None;
            return Some(Err(reason));
        }
        let took = job.began.elapsed();
        if finder.found.is_searching {
            let part = (job.is_new && took >= PATIENCE).then(|| Ok(finder.found.clone()));
            job.finder = Some(finder);
            return part;
        }
        job.rests_until = Instant::now() + (4 * took).min(REST_DURATION_MAX);
        Some(Ok(finder.found))
    }

    /// Asks the nodes in turn, beginning with the one that answered last.
    ///
    /// # Errors
    /// [`Loss`] if none answers.
    pub(super) async fn survey(&mut self) -> Result<Survey, Loss> {
        let mut reasons = Vec::new();
        loop {
            let was_connected = self.server.is_some();
            let error = match self.survey_current().await {
                Ok(survey) => {
                    self.nodes.served();
                    self.has_majority = survey.health.ready;
                    self.version = survey.version();
                    return Ok(survey);
                }
                Err(error) => error,
            };
            self.server = None;
            if let ClientError::NotLocated { attempts } = error {
                // No node has accepted a connection.
                reasons.extend(attempts.iter().map(reason_of));
                break;
            }
            let address = self.nodes.address();
            self.nodes.leave().await;
            if was_connected {
                // Only a new connection takes up the members that were learned since the last one.
                continue;
            }
            reasons.push(format!("{address}: {error}"));
            if self.nodes.outage().is_some() {
                break;
            }
        }
        Err(Loss {
            reasons,
            next: self.nodes.address().to_string(),
            tries_members: self.tries_members,
        })
    }

    async fn survey_current(&mut self) -> Result<Survey, ClientError> {
        // The place in the changes is the same on every node.
        let mut trail = self.trail.clone();
        let survey = survey(self.server().await?, &mut trail).await?;
        self.trail = trail;
        Ok(survey)
    }

    /// Returns the server in use. If its connection cannot be used any more, connects to the first node that answers.
    async fn server(&mut self) -> Result<&mut NameServer, ClientError> {
        if let Some(mut server) = self.server.take()
            && !server.connection().await?.has_ended()
        {
            return Ok(self.server.insert(server));
        }
        let server = self.nodes.connect().await?;
        Ok(self.server.insert(server))
    }

    /// Returns the first names that a search finds, at most `count_max`.
    ///
    /// # Errors
    /// The reason, for the user.
    pub(super) async fn names(&mut self, search: &str, count_max: usize) -> Result<Names, String> {
        let mut finder = Finder::new(search, count_max).map_err(|error| error.to_string())?;
        while finder.found.is_searching {
            self.advance(&mut finder).await?;
        }
        Ok(finder.found)
    }

    async fn advance(&mut self, finder: &mut Finder) -> Result<(), String> {
        let patience = match self.has_majority {
            true => CALL_TIMEOUT,
            false => DOUBTFUL_SEARCH_TIMEOUT,
        };
        let find = async { finder.advance(self.server().await?).await };
        // A search that is given up leaves its connection unusable, and the next call opens another one.
        match tokio::time::timeout(patience, find).await {
            Ok(done) => done.map_err(|error| error.to_string()),
            Err(_) => Err(format!("no answer within {} s", patience.as_secs())),
        }
    }
}

/// Returns the nodes of the name server, beginning with `found`.
///
/// It does not locate the name server again, because another one might answer the broadcast. If the user has not named
/// `found`, neither it nor its members get a proof of the cluster key.
fn nodes_from(session: &Session, found: &Address) -> Nodes {
    let mut endpoints = match &session.place {
        Place::Endpoints(endpoints) => endpoints.clone(),
        Place::Pyro { .. } => vec![found.clone()],
    };
    let found_index = endpoints.iter().position(|address| address == found);
    endpoints.rotate_left(found_index.unwrap_or(0));
    let mut config = session.config.clone();
    config.connect = session.options_for(found);
    let timeout = config.connect.timeout.unwrap_or(CALL_TIMEOUT);
    config.connect.timeout = Some(timeout.min(CALL_TIMEOUT));
    Nodes::new(endpoints, &config).learn(session.learns)
}

/// Returns an entry of [`Loss::reasons`].
fn reason_of(attempt: &Attempt) -> String {
    match attempt {
        Attempt::Connect { address, error } => format!("{address}: {error}"),
        other => other.to_string(),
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
    let status = match Cluster::on(connection).status().await {
        Err(ClientError::NotHearth { .. }) => return Ok(Survey::of_pyro(address)),
        status => status?,
    };
    let health = Cluster::on(connection).health().await?;
    let news = follow(&mut Registry::on(connection), trail).await?;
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
