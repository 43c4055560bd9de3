//! The undo of a removal. It consists of ordinary registrations of free names, so it needs no new rules, and another
//! registration that races with it wins.

use hearth_admin::access::Ask;
use hearth_storage::removed::{REMOVED_COUNT_MAX, REMOVED_LEN_MAX, Removed, RemovedName};
use hearth_storage::{Action, Command, Edit, Name, Reply, Revision, Tags, Term};
use serde::Serialize;

use crate::logging::excerpt;
use crate::service::names::conditions;
use crate::service::{AuditRecord, Caller, Service, ServiceError};

/// Number of names that are proposed together, within one call's timeout.
const GROUP_COUNT_MAX: usize = 512;

/// The way out where the history has no exact answer.
const SNAPSHOT: &str = "import the names from a snapshot (nsctl import --prefix PREFIX FILE)";

/// The reasons why a name is skipped.
const LEASED: &str = "leased";
const REGISTERED_SINCE: &str = "registered_since";

/// The result of an undo, or of its dry run.
#[derive(Debug, Default, Serialize)]
pub(crate) struct Undone {
    restored: Vec<Restored>,
    skipped: Vec<Skipped>,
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
    /// Registers again the names that the removal at `revision` took. After an error of the cluster some may be back, and
    /// a repetition brings the rest.
    pub(crate) async fn undo(
        &self,
        caller: &Caller,
        revision: &str,
        is_dry_run: bool,
    ) -> Result<Undone, ServiceError> {
        let deed = || AuditRecord::new("undo").removal(revision);
        let audited = (!is_dry_run).then(|| self.audited(caller, deed));
        let result = async {
            // The answer tells names and URIs.
            self.permit(caller, Ask::Read)?;
            self.permit_any_change(caller, "undoing the removal", Some(revision))?;
            let _turn = self.undos.take_soon().await?;
            let plan = self.plan_undo(caller, revision).await?;
            match is_dry_run {
                true => Ok(plan),
                false => self.restore(caller, plan).await,
            }
        }
        .await;
        audited.into_iter().for_each(|it| it.end(&result));
        result
    }

    async fn plan_undo(&self, caller: &Caller, revision: &str) -> Result<Undone, ServiceError> {
        let (mut plan, client) = (Undone::default(), self.owner(caller));
        for removed in self.removed(caller, revision).await? {
            let (name, owner) = (removed.name, removed.owner);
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

    /// Returns all names of the removal at the revision `text`, which may be that of any of its events.
    async fn removed(&self, caller: &Caller, text: &str) -> Result<Vec<RemovedName>, ServiceError> {
        const FIND: &str = "`nsctl history NAME` shows the revision at which a name was removed";
        let (id, text) = (self.revisions().parse(text), excerpt(text));
        let id = id.map_err(|_| {
            ServiceError::Invalid(format!(
                "invalid revision '{text}': expected one such as 81552.3; {FIND}"
            ))
        })?;
        self.catch_up().await?;
        if id.revision > Revision::end_of(*self.replica.applied_index().borrow()) {
            return Err(ServiceError::refused(format_args!(
                "the revision {text} belongs to another registry, or lies in the future; if this registry was restored or \
                 begun anew since the removal, {SNAPSHOT}"
            )));
        }
        let replica = self.replica.clone();
        let read = move |_: &_| replica.removed_at(id.revision);
        let reason = match self.pages.run_soon(caller.presence(), read).await?? {
            Removed::Names(names) => return Ok(names),
            Removed::Nothing => format!("the revision {text} is not a removal; {FIND}"),
            Removed::BeyondHistory => format!(
                "the revision {text} is older than the history of this node; try another node, or {SNAPSHOT}"
            ),
            Removed::NotRecorded => format!(
                "the history has no full record of the removal {text}, because it took more than {REMOVED_COUNT_MAX} names \
                 or {} MiB, or this node ran a release before 0.6.0 at that time, in which case another node may have it; otherwise \
                 {SNAPSHOT}",
                REMOVED_LEN_MAX >> 20
            ),
        };
        Err(ServiceError::Refused(reason))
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
