//! The undo of removals. It consists of ordinary registrations of free names, so it needs no new rules, and another
//! registration that races with it wins.

use std::ops::RangeInclusive;
use std::time::Duration;

use hearth_admin::access::Ask;
use hearth_storage::removed::{
    FOUND_COUNT_MAX, FOUND_LEN_MAX, REMOVED_COUNT_MAX, REMOVED_LEN_MAX, Removed, RemovedName,
};
use hearth_storage::{Action, Command, Edit, Name, Reply, Revision, Tags, Term};
use serde::Serialize;

use crate::logging::excerpt;
use crate::service::cluster::messages::Request;
use crate::service::names::conditions;
use crate::service::watch::timeline::Cutoff;
use crate::service::{AuditRecord, Caller, Service, ServiceError};

/// Number of names that are proposed together, within one call's timeout. Reads wait while they are applied.
const GROUP_COUNT_MAX: usize = 256;

/// The way out where the history has no exact answer.
const SNAPSHOT: &str = "import the names from a snapshot (nsctl import --prefix PREFIX FILE)";

const FIND: &str = "`nsctl history NAME` shows the revision at which a name was removed";

/// Time for the voters to tell their [`Cutoff`].
const CUTOFF_TIMEOUT: Duration = Duration::from_secs(2);

/// The reasons why a name is skipped.
const LEASED: &str = "leased";
const REGISTERED_SINCE: &str = "registered_since";

/// The removals that a client wants to undo, in its own words.
#[derive(Debug)]
pub(crate) enum Removals {
    /// The removal at this revision, which may be that of any of its events.
    At(String),
    /// All removals from a revision on or within a duration, and up to a revision, as far as their names have a prefix.
    Since {
        since: String,
        until: Option<String>,
        prefix: String,
    },
}

/// The result of an undo, or of its dry run.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Undone {
    restored: Vec<Restored>,
    skipped: Vec<Skipped>,
    /// For [`Removals::Since`], the arguments that select the same removals later, and at any node.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<String>,
}

#[derive(Debug, Serialize)]
struct Restored {
    name: Name,
    uri: String,
    metadata: Tags,
    #[serde(skip)]
    owner: Option<String>,
}

#[derive(Debug, Serialize)]
struct Skipped {
    name: Name,
    reason: &'static str,
}

impl Service {
    /// Registers again the names that `removals` took. After an error of the cluster some may be back, and a repetition
    /// brings the rest.
    pub(crate) async fn undo(
        &self,
        caller: &Caller,
        removals: &Removals,
        is_dry_run: bool,
    ) -> Result<Undone, ServiceError> {
        let deed = AuditRecord::new("undo");
        let (deed, subject) = match removals {
            Removals::At(revision) => (deed.removal(revision), revision),
            Removals::Since { since, prefix, .. } => (
                deed.since(since).prefixes(std::slice::from_ref(prefix)),
                since,
            ),
        };
        let audited = (!is_dry_run).then(|| self.audited(caller, || deed));
        let result = async {
            // The answer tells names and URIs.
            self.permit(caller, Ask::Read)?;
            self.permit_any_change(caller, "undoing the removal", Some(subject))?;
            let _turn = self.undos.take_soon().await?;
            let plan = self.plan_undo(caller, removals).await?;
            match is_dry_run {
                true => Ok(plan),
                false => self.restore(caller, plan).await,
            }
        }
        .await;
        audited.into_iter().for_each(|it| it.end(&result));
        result
    }

    async fn plan_undo(
        &self,
        caller: &Caller,
        removals: &Removals,
    ) -> Result<Undone, ServiceError> {
        let (mut plan, client) = (Undone::default(), self.owner(caller));
        let (revisions, prefix) = match removals {
            Removals::At(text) => {
                let revision = self
                    .past_revision(text, "one such as 1798832190425015.0")
                    .await?;
                (revision..=revision, "")
            }
            Removals::Since {
                since,
                until,
                prefix,
            } => {
                let first = self.first_revision(caller, since, prefix).await?;
                let last = match until {
                    Some(text) => self.past_revision(text, "the `until` of a dry run").await?,
                    None => self.replica.latest_event()?.revision,
                };
                [plan.since, plan.until] =
                    [first, last].map(|it| Some(self.revisions().revision(it)));
                (first..=last, prefix.as_str())
            }
        };
        let names = match self.removed(caller, revisions, prefix).await? {
            Removed::Names(names) => names,
            other => return Err(self.refuse_undo(removals, &other)),
        };
        for removed in names {
            let RemovedName { name, owner, .. } = removed;
            let is_own = owner.as_ref().is_some_and(|it| client.is(it));
            if self.check_change(caller, &name)?.is_some() && !is_own {
                return Err(self.refuse_foreign(caller, &name));
            }
            let reason = removed.is_superseded.then_some(REGISTERED_SINCE);
            match reason.or(removed.was_leased.then_some(LEASED)) {
                Some(reason) => plan.skipped.push(Skipped { name, reason }),
                None => plan.restored.push(Restored {
                    name,
                    uri: removed.uri,
                    metadata: removed.tags,
                    owner,
                }),
            }
            tokio::task::consume_budget().await;
        }
        Ok(plan)
    }

    /// Reads a revision, and returns once this node has applied it and all other acknowledged changes.
    async fn past_revision(&self, text: &str, expected: &str) -> Result<Revision, ServiceError> {
        let (id, text) = (self.revisions().parse(text), excerpt(text));
        let id = id.map_err(|_| {
            ServiceError::Invalid(format!(
                "invalid revision '{text}': expected {expected}; {FIND}"
            ))
        })?;
        self.catch_up().await?;
        if id.revision > Revision::end_of(*self.replica.applied_index().borrow()) {
            return Err(ServiceError::refused(format_args!(
                "the revision {text} belongs to another registry, or lies in the future; if this registry was restored or \
                 begun anew since the removal, {SNAPSHOT}"
            )));
        }
        Ok(id.revision)
    }

    /// Returns the revision `since`, or the first one within that duration.
    async fn first_revision(
        &self,
        caller: &Caller,
        since: &str,
        prefix: &str,
    ) -> Result<Revision, ServiceError> {
        // A revision has a dot, so of the bare numbers only whole ones are seconds. Those beyond a year are rather a Unix
        // time, or a revision that was cut.
        let is_seconds = since
            .parse()
            .is_ok_and(|seconds: u32| seconds <= 366 * 86_400);
        let is_revision = since.parse::<f64>().is_ok() && !is_seconds;
        let Some(age) = hearth_text::parse_duration(since).filter(|_| !is_revision) else {
            let expected = "one such as 1798832190425015.0, or a duration such as 90s, 10m or 2h";
            return self.past_revision(since, expected).await;
        };
        let (own, request) = (self.timeline.cutoff(age), Request::Cutoff(age));
        let voters = self.ask_each(|it| it.voter, &request, CUTOFF_TIMEOUT).await;
        let voters = Vec::from_iter(voters.into_iter().map(|it| it.1));
        self.catch_up().await?;
        let Cutoff { older, unknown } = Cutoff::median(&voters).unwrap_or(own);
        // The names with which a registry began, as from a `sql:` file, have the index 0. Their past is not in its history.
        let after = |index: u64| Revision::new(index.saturating_add(u64::from(index > 0)), 0);
        let untimed = after(older)..=Revision::end_of(unknown);
        // Whatever else is wrong, the search for all removals finds it too.
        if let Removed::Names(names) = self.removed(caller, untimed, prefix).await? {
            let [with, without] = [older, unknown].map(|it| self.revisions().revision(after(it)));
            return Err(ServiceError::refused(format_args!(
                "some removals may be older than {}, but their times were lost in a restart, or differ between the nodes; give the \
                 revision {with} instead to include them, or {without} to leave them out. One of them took '{}'",
                excerpt(since),
                excerpt(&names[0].name)
            )));
        }
        Ok(after(older))
    }

    async fn removed(
        &self,
        caller: &Caller,
        revisions: RangeInclusive<Revision>,
        prefix: &str,
    ) -> Result<Removed, ServiceError> {
        let (replica, prefix) = (self.replica.clone(), prefix.to_owned());
        let read = move |_: &_| replica.removed_at(revisions, &prefix);
        Ok(self.pages.run_soon(caller.presence(), read).await??)
    }

    fn refuse_undo(&self, removals: &Removals, found: &Removed) -> ServiceError {
        let shown = |revision| self.revisions().revision(revision);
        ServiceError::Refused(match (found, removals) {
            (Removed::NotRecorded(revision), _) => format!(
                "the history has no full record of the removal {}, because it took more than {REMOVED_COUNT_MAX} names \
                 or {} MiB, or this node ran a release before 0.6.0 at that time, in which case another node may have it; otherwise \
                 {SNAPSHOT}. Later removals can be undone since the revision {}",
                shown(*revision),
                REMOVED_LEN_MAX >> 20,
                shown(Revision::new(
                    revision.index,
                    revision.position.saturating_add(1)
                ))
            ),
            (Removed::TooMany, _) => format!(
                "the removals took more than {FOUND_COUNT_MAX} names or {} MiB; undo them in parts, by prefix",
                FOUND_LEN_MAX >> 20
            ),
            (Removed::BeyondHistory(_), Removals::At(text)) => format!(
                "the revision {} is older than the history of this node; try another node, or {SNAPSHOT}",
                excerpt(text)
            ),
            (Removed::BeyondHistory(begin), Removals::Since { since, .. }) => format!(
                "the history of this node does not reach back to {}; it begins at the revision {}. Give that revision \
                 instead, try another node, or {SNAPSHOT}",
                excerpt(since),
                shown(Revision::new(begin.index.saturating_add(1), 0))
            ),
            (_, Removals::At(text)) => {
                format!("the revision {} is not a removal; {FIND}", excerpt(text))
            }
            (_, Removals::Since { since, prefix, .. }) => format!(
                "the history has no removal since {}{}; {FIND}",
                excerpt(since),
                match prefix.is_empty() {
                    true => String::new(),
                    false => format!(" of a name that begins with '{}'", excerpt(prefix)),
                }
            ),
        })
    }

    async fn restore(&self, caller: &Caller, mut done: Undone) -> Result<Undone, ServiceError> {
        let mut left = std::mem::take(&mut done.restored).into_iter();
        while left.len() > 0 {
            let group = Vec::from_iter(left.by_ref().take(GROUP_COUNT_MAX));
            let commands = group.iter().map(Restored::command).collect();
            // The names that get no reply may come back all the same, and their lines then say "outcome unknown".
            let lines = Vec::from_iter(group.iter().map(|it| self.audited(caller, || it.deed())));
            let (replies, failure) = self
                .replica
                .write_all_placed(commands, self.deadline())
                .await;
            for ((it, mut audited), (reply, place)) in group.into_iter().zip(lines).zip(replies) {
                if reply != Reply::Done {
                    let (name, reason) = (it.name, REGISTERED_SINCE);
                    done.skipped.push(Skipped { name, reason });
                    audited.forget();
                    continue;
                }
                audited.applied(&reply, place);
                audited.end(&Ok::<_, ServiceError>(()));
                done.restored.push(it);
            }
            match (failure, done.restored.len()) {
                (None, _) => {}
                (Some(failure), 0) => return Err(failure.into()),
                (Some(failure), count) => {
                    return Err(ServiceError::OutcomeUnknown(format!(
                        "at least {count} of the names are back, and the next write failed ({failure}); repeat the undo"
                    )));
                }
            }
        }
        Ok(done)
    }
}

impl Restored {
    fn command(&self) -> Command {
        let (uri, tags) = (self.uri.clone(), self.metadata.clone());
        let owner = self.owner.clone().map(Term::Owner);
        conditions::command(Edit {
            name: self.name.clone(),
            action: Action::Register { uri, tags },
            terms: owner.into_iter().chain([Term::Absent]).collect(),
        })
    }

    fn deed(&self) -> AuditRecord {
        let deed = AuditRecord::new("register").name(&self.name);
        deed.uri(&self.uri).tags(Some(&self.metadata))
    }
}
