//! Makes the changes of a batch in order, up to the first that fails, in as few rounds as possible.
//!
//! Consecutive changes are checked one by one, and proposed as one group that ends at its first refusal. Only a change that
//! is no single small command has rounds of its own.

use std::collections::{BTreeSet, VecDeque};

use hearth_admin::access::Ask;
use hearth_raft::{Applied, needs_chain};
use hearth_storage::{Command, LeaseCommand, Name, Refusal, Reply, Steps};

use super::changes::{Plan, Then};
use super::preparation::SMALL_COUNT_MAX;
use crate::service::access::permission::Reach;
use crate::service::audit::audited::Audited;
use crate::service::{
    Caller, Change, Changed, NAME_SERVER, NameRecord, Presence, Service, ServiceError,
};

/// The result of a change, with the record that it wrote if that was asked for.
type Done = Result<(Changed, Option<NameRecord>), ServiceError>;

/// A change whose command waits in the group.
struct Step {
    then: Then,
    audited: Audited,
    /// For a removal by pattern, the pattern. It is carried out alone if other clients have created names meanwhile.
    pattern: Option<String>,
    /// For a registration whose record is asked for, the name.
    name: Option<Name>,
}

/// A batch under way. Its methods return false once a change has failed.
struct Batch<'a> {
    service: &'a Service,
    caller: &'a Caller,
    wants_records: bool,
    results: Vec<Done>,
    /// The group: its commands, and the step of each.
    commands: Vec<Command>,
    steps: VecDeque<Step>,
    /// The number of names that the group removes by prefix, pattern or lease.
    removed_count: usize,
    /// True if the group may remove a name or a lease.
    has_removal: bool,
    /// The names whose fencing tokens the group must tell. A name that changes again in the same entry leaves none.
    leased: BTreeSet<Name>,
}

impl Service {
    /// Makes changes in their order, up to the first one that fails. Returns a result for each of those. Registrations are
    /// like those of [`Self::register`] if `wants_records`.
    pub(crate) async fn change_all(
        &self,
        caller: &Caller,
        changes: Vec<Change>,
        wants_records: bool,
    ) -> Vec<Done> {
        let mut batch = Batch {
            service: self,
            caller,
            wants_records,
            results: Vec::with_capacity(changes.len()),
            commands: Vec::with_capacity(changes.len()),
            steps: VecDeque::with_capacity(changes.len()),
            removed_count: 0,
            has_removal: false,
            leased: BTreeSet::new(),
        };
        for change in changes {
            if !batch.add(change).await {
                return batch.results;
            }
        }
        batch.propose().await;
        batch.results
    }
}

impl Batch<'_> {
    async fn add(&mut self, change: Change) -> bool {
        let (service, caller) = (self.service, self.caller);
        let is_apart = self.may_change_leased(&change) || self.delays_lock_check(&change);
        if is_apart && !self.propose().await {
            return false;
        }
        let audited = service.audited(caller, || change.deed());
        let name = match &change {
            Change::Register(new) if self.wants_records => Some(new.name.clone()),
            _ => None,
        };
        let plan = match service.plan(caller, change).await {
            Ok(Plan::Write(command, then)) => {
                self.has_removal |= command.is_removal();
                self.leased.extend(then.lease().and(name.clone()));
                self.commands.push(command);
                self.steps.push_back(Step {
                    then,
                    audited,
                    pattern: None,
                    name,
                });
                return true;
            }
            Ok(Plan::Known(_)) if name.is_some() => {
                Err(ServiceError::NameTaken(NAME_SERVER.to_owned()))
            }
            other => other,
        };
        if let Ok(plan) = &plan
            && let Some((command, then, count)) = Box::pin(self.as_command(plan)).await
            && self.removed_count + count <= SMALL_COUNT_MAX
        {
            let pattern = match plan {
                Plan::RemoveMatching(pattern) => Some(pattern.clone()),
                _ => None,
            };
            self.removed_count += count;
            self.has_removal = true;
            self.commands.push(command);
            self.steps.push_back(Step {
                then,
                audited,
                pattern,
                name,
            });
            return true;
        }
        if !self.propose().await {
            audited.forget();
            return false;
        }
        self.carry_out(plan, audited).await
    }

    fn may_change_leased(&self, change: &Change) -> bool {
        match change {
            Change::Register(new) => self.leased.contains(&new.name),
            Change::SetMetadata { name, .. } | Change::Remove(name, _) => {
                self.leased.contains(name)
            }
            Change::GrantLease(..) => false,
            _ => !self.leased.is_empty(),
        }
    }

    /// Returns true for a registration whose check for locks must see what the group removes, or may hold the group up.
    /// The checks of the group's own registrations would then be outdated.
    fn delays_lock_check(&self, change: &Change) -> bool {
        matches!(change, Change::Register(new) if new.lease.is_some()
            && new.must_be_free()
            && (self.has_removal || self.service.lock_check_may_wait(&new.name, &new.uri.text())))
    }

    /// Returns the command for a removal of several names, and their number. Returns `None` if it needs more than that, or
    /// has an error to report.
    async fn as_command(&self, plan: &Plan) -> Option<(Command, Then, usize)> {
        let (service, caller) = (self.service, self.caller);
        let may_remove =
            |prefix: &str| matches!(service.reach(caller, Ask::WriteAll(prefix)), Reach::All);
        match plan {
            Plan::RemovePrefixes(prefixes) => {
                service.check_item_count("prefixes", prefixes.len()).ok()?;
                if prefixes.is_empty() || !prefixes.iter().all(|it| may_remove(it)) {
                    return None;
                }
                let count = service.count_if_small(caller, prefixes).await.ok()??;
                let prefixes = prefixes.clone();
                Some((Command::RemovePrefix { prefixes }, Then::Removed, count))
            }
            Plan::RemoveMatching(pattern) => {
                let pattern = service.parse_pattern(caller, pattern.clone()).await.ok()?;
                let prefix =
                    Some(pattern.literal_prefix().to_owned()).filter(|it| may_remove(it))?;
                if !self.commands.is_empty() {
                    // A change of the rules after the search would void it.
                    service.use_latest_rules().await;
                }
                let mut found = service.matching(caller, &pattern, None).await.ok()?;
                let registered = self.commands.iter().filter_map(Command::registration);
                let registered = Vec::from_iter(registered.map(|(name, ..)| name.to_owned()));
                let add_registered = move |_: &Presence| {
                    let mut search = pattern.search(Steps::default());
                    for name in registered {
                        if search.matches(&name).ok()? {
                            found.names.push(name);
                        }
                    }
                    Some(found).filter(|it| it.names.len() <= SMALL_COUNT_MAX)
                };
                let found = service
                    .patterns
                    .run(caller.presence(), add_registered)
                    .await?;
                let (count, names, as_of) = (found.names.len(), found.names, found.as_of);
                Some((
                    Command::RemoveListed {
                        names,
                        prefix,
                        as_of,
                    },
                    Then::Removed,
                    count,
                ))
            }
            Plan::RevokeLease { id, force } => {
                let (id, count) = service.plain_revocation(caller, id, *force)?;
                Some((
                    Command::Lease(LeaseCommand::Revoke { id }),
                    Then::Revoked(id),
                    count as usize,
                ))
            }
            Plan::Known(_) | Plan::Write(..) => None,
        }
    }

    /// Makes a change in rounds of its own.
    async fn carry_out(&mut self, plan: Result<Plan, ServiceError>, mut audited: Audited) -> bool {
        let result = async {
            self.service
                .carry_out(self.caller, plan?, &mut audited)
                .await
        }
        .await;
        audited.end_change(&result);
        self.push(result.map(|changed| (changed, None)))
    }

    fn push(&mut self, result: Done) -> bool {
        self.results.push_mut(result).is_ok()
    }

    /// Applies the group, and takes its results.
    async fn propose(&mut self) -> bool {
        let service = self.service;
        if needs_chain(&self.commands) {
            Box::pin(service.use_latest_rules()).await;
        }
        (self.removed_count, self.has_removal, self.leased) = (0, false, BTreeSet::new());
        while !self.steps.is_empty() {
            // The commands behind a refusal that is no failure are proposed again.
            let may_go_on =
                |it: &Step| it.pattern.is_some() || matches!(it.then, Then::RemovedOnTerms(_));
            let commands = match self.steps.iter().any(may_go_on) {
                true => self.commands.clone(),
                false => std::mem::take(&mut self.commands),
            };
            let writing = service.replica.write_until_refusal(
                commands,
                self.wants_records,
                service.deadline(),
            );
            let (all, failure) = writing.await;
            self.commands.drain(..all.len().min(self.commands.len()));
            let mut goes_on = true;
            for applied in all {
                // A record that cannot be told ends the batch, but the later changes are made, and get their audit lines.
                let count = self.results.len();
                let is_ok = self.take(applied).await;
                if !goes_on {
                    self.results.truncate(count);
                }
                goes_on &= is_ok;
            }
            if let Some(failure) = failure {
                // The failure may stand for the commands after that one as well.
                let failure = Err(ServiceError::from(failure));
                self.steps
                    .drain(..)
                    .for_each(|it| it.audited.end_change(&failure));
                goes_on = goes_on && self.push(failure.map(|changed| (changed, None)));
            }
            if !goes_on {
                self.steps.drain(..).for_each(|it| it.audited.forget());
                return false;
            }
        }
        true
    }

    /// Takes the result of the first step.
    async fn take(
        &mut self,
        Applied {
            reply,
            place,
            entry,
        }: Applied,
    ) -> bool {
        let (service, caller) = (self.service, self.caller);
        let Some(Step {
            then,
            mut audited,
            pattern,
            name,
        }) = self.steps.pop_front()
        else {
            return true;
        };
        if let (Reply::Refused(Refusal::Changed), Some(pattern)) = (&reply, pattern) {
            return Box::pin(self.carry_out(Ok(Plan::RemoveMatching(pattern)), audited)).await;
        }
        audited.applied(&reply, place);
        let lease = then.lease();
        let changed = service.finish(caller, then, reply);
        let record = name
            .zip(entry)
            .map(|it| service.written_record(caller, it, lease))
            .transpose();
        let changed = record.as_ref().map_err(Clone::clone).and(changed);
        audited.end_change(&changed);
        self.push(changed.map(|changed| (changed, record.ok().flatten())))
    }
}
