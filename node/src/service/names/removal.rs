//! Removals by prefix and by pattern.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use hearth_admin::access::Ask;
use hearth_raft::COMMAND_LEN_MAX;
use hearth_storage::pattern::STEP_COUNT_MAX;
use hearth_storage::removal::covering;
use hearth_storage::{
    Bounds, Command, Name, NameSet, Pattern, Refusal, Reply, Revision, Selection, Steps,
};

use crate::service::access::permission::Reach;
use crate::service::audit::audited::Audited;
use crate::service::names::changes::Then;
use crate::service::names::preparation::SMALL_COUNT_MAX;
use crate::service::{Caller, Changed, Presence, Service, ServiceError};

/// Maximum number of bytes of the names that are looked up for one removal.
const REMOVAL_LEN_MAX: usize = 32 << 20;

/// Besides the names, the command holds the literal prefix of the pattern, which is short.
const _: () = assert!(REMOVAL_LEN_MAX + (1 << 20) <= COMMAND_LEN_MAX);

/// Pauses before a removal by pattern is proposed again because names were registered meanwhile: the first and
/// the longest. The pause doubles each time.
const CHANGED_PAUSE_MIN: Duration = Duration::from_millis(1);
const CHANGED_PAUSE_MAX: Duration = Duration::from_millis(100);

/// Approximate maximum number of bytes of the entries that are examined for their owner at once.
const PAGE_LEN_MAX: usize = 4 << 20;

/// The names of one client, by the text that each has as its owner.
type OwnNames = BTreeMap<String, BTreeSet<Name>>;

/// The names that a pattern was found to match.
pub(super) struct Found {
    /// Sorted. Those of a packed removal are only the ones that were found later.
    pub(super) names: Vec<Name>,
    /// Prefixes under which all names match.
    prefixes: Vec<String>,
    /// The other names of a packed removal.
    sets: Option<Vec<NameSet>>,
    /// The revision up to which the names are complete.
    pub(super) as_of: Revision,
}

impl Found {
    /// Packs the names. Takes a while.
    fn packed(mut self) -> Self {
        self.sets = Some(self.unpacked_as_sets());
        self.names = Vec::new();
        self
    }

    fn unpacked_as_sets(&self) -> Vec<NameSet> {
        let is_packed = |name: &str| {
            covering(&self.prefixes, name.as_bytes()).is_some()
                || self.sets.iter().flatten().any(|set| set.contains(name))
        };
        NameSet::pack(
            self.names
                .iter()
                .map(String::as_str)
                .filter(|name| !is_packed(name)),
        )
    }

    fn command(&self, pattern: &Pattern) -> Command {
        let (prefix, as_of) = (pattern.literal_prefix().to_owned(), self.as_of);
        match &self.sets {
            Some(sets) => Command::RemovePacked {
                prefixes: self.prefixes.clone(),
                sets: [sets.clone(), self.unpacked_as_sets()].concat(),
                prefix,
                as_of,
            },
            None => Command::RemoveListed {
                names: self.names.clone(),
                prefix,
                as_of,
            },
        }
    }
}

impl Service {
    pub(in crate::service) async fn remove_prefixes(
        &self,
        caller: &Caller,
        prefixes: Vec<String>,
        audited: &mut Audited,
    ) -> Result<Changed, ServiceError> {
        self.check_item_count("prefixes", prefixes.len())?;
        if prefixes.is_empty() {
            return Ok(Changed::Removed(0));
        }
        let mut is_for_own = false;
        for prefix in &prefixes {
            is_for_own |= self.permit(caller, Ask::WriteAll(prefix))?.is_some();
        }
        if is_for_own {
            let selections = prefixes.into_iter().map(|prefix| Selection {
                prefix,
                ..Selection::default()
            });
            let names = self.own_names(caller, selections.collect()).await?;
            return self.remove_own(caller, names, audited).await;
        }
        let is_small = self.applied_count()? <= SMALL_COUNT_MAX as u64
            || self.count_if_small(caller, &prefixes).await?.is_some();
        let _prepared = match is_small {
            true => None,
            false => Some(self.prepare_removal(&prefixes, &[]).await),
        };
        let command = Command::RemovePrefix { prefixes };
        let reply = self.write(command, self.deadline(), audited).await?;
        self.finish(caller, Then::Removed, reply)
    }

    /// Removes names with one command for each text of their owner. These go into one log entry.
    async fn remove_own(
        &self,
        caller: &Caller,
        names: OwnNames,
        audited: &mut Audited,
    ) -> Result<Changed, ServiceError> {
        let commands = names.into_iter().map(|(owner, names)| {
            let names = names.into_iter().collect();
            Command::RemoveOwn { names, owner }
        });
        let mut count = 0;
        if commands.len() > 0 {
            let (replies, failure) = self
                .replica
                .write_all_placed(commands.collect(), self.deadline())
                .await;
            failure.map_or(Ok(()), Err)?;
            for (reply, place) in replies {
                audited.applied(&reply, place);
                if let Changed::Removed(more) = self.finish(caller, Then::Removed, reply)? {
                    count += more;
                }
            }
        }
        Ok(Changed::Removed(count))
    }

    /// Returns the caller's own names among those of `selections`. Those that it registers afterwards are not removed.
    async fn own_names(
        &self,
        caller: &Caller,
        selections: Vec<Selection>,
    ) -> Result<OwnNames, ServiceError> {
        self.read_point().await?;
        let (replica, owner) = (self.replica.clone(), self.owner(caller));
        let look = move |presence: &Presence| {
            let (mut own, mut count, mut len) = (OwnNames::new(), 0, 0);
            for selection in &selections {
                let mut after = None;
                loop {
                    let bounds = Bounds {
                        len_max: PAGE_LEN_MAX,
                        steps: Steps::default(),
                        is_given_up: &|| presence.is_gone(),
                        owner: (!owner.is_local()).then_some(&owner.text),
                    };
                    let page = replica.find(selection, after.as_deref(), usize::MAX, bounds)??;
                    for (name, entry) in page.entries {
                        let name_len = encoded_len(&name);
                        if let Some(text) = entry.owner.filter(|text| owner.is(text))
                            && own.entry(text).or_default().insert(name)
                        {
                            (count, len) = (count + 1, len + name_len);
                        }
                    }
                    if len > REMOVAL_LEN_MAX {
                        return Err(too_many_to_remove(count));
                    }
                    after = page.next;
                    if after.is_none() {
                        break;
                    }
                }
            }
            Ok(own)
        };
        self.patterns.run(caller.presence(), look).await
    }

    /// Removes those of the caller's own names that a pattern matches. Unless `may_change_all` of them, a rule may forbid
    /// one, and with it the whole removal.
    async fn remove_own_matching(
        &self,
        caller: &Caller,
        pattern: Pattern,
        may_change_all: bool,
        audited: &mut Audited,
    ) -> Result<Changed, ServiceError> {
        let selection = Selection {
            pattern: Some(pattern),
            ..Selection::default()
        };
        let names = self.own_names(caller, vec![selection]).await?;
        for name in names.values().flatten().filter(|_| !may_change_all) {
            self.check_change(caller, name)?;
        }
        self.remove_own(caller, names, audited).await
    }

    /// Removes all names that a pattern matches, atomically. This node matches the pattern against its own
    /// copy, off the reactor threads, and proposes a removal of the names that it found. If names were created
    /// meanwhile, the removal is refused; the new names are matched as well, and the removal is proposed again.
    pub(in crate::service) async fn remove_matching(
        &self,
        caller: &Caller,
        pattern: String,
        audited: &mut Audited,
    ) -> Result<Changed, ServiceError> {
        let pattern = self.parse_pattern(caller, pattern).await?;
        if let Some(prefix) = pattern.as_prefix() {
            return self
                .remove_prefixes(caller, vec![prefix.to_owned()], audited)
                .await;
        }
        let prefix = pattern.literal_prefix().to_owned();
        // There may be a million names, and one question for all of them is usually enough.
        let may_change_all = match self.reach(caller, Ask::WriteAll(&prefix)) {
            Reach::All => true,
            Reach::Own(_) => {
                return self
                    .remove_own_matching(caller, pattern, true, audited)
                    .await;
            }
            Reach::Nothing => {
                self.permit_some(caller, &prefix, pattern.source())?;
                // The answer tells about names that the caller may not change.
                self.permit(caller, Ask::Read)?;
                false
            }
        };
        let (mut known, mut uses_prefixes) = (None::<Found>, true);
        let (mut deadline, mut pause, mut prepared) = (self.deadline(), CHANGED_PAUSE_MIN, None);
        loop {
            let mut found = self.matching(caller, &pattern, known.as_ref()).await?;
            if !may_change_all && self.permit_each(caller, &found.names)?.is_some() {
                return self
                    .remove_own_matching(caller, pattern, false, audited)
                    .await;
            }
            match known.take() {
                // A new name that does not match has one of the prefixes.
                Some(known) if known.sets.is_some() && known.prefixes != found.prefixes => {
                    uses_prefixes = false;
                    drop(prepared.take());
                    continue;
                }
                Some(known) => {
                    found.sets = known.sets;
                    // A name that was removed and created again is in the list twice.
                    found.names.extend(known.names);
                    found.names.sort_unstable();
                    found.names.dedup();
                    check_removal_len(&found.names)?;
                }
                None if found.names.len() > SMALL_COUNT_MAX && self.use_latest_rules().await => {
                    found.prefixes.retain(|_| uses_prefixes);
                    found = self
                        .patterns
                        .run(caller.presence(), |_| found.packed())
                        .await;
                    let sets = found.sets.as_deref().unwrap_or_default();
                    prepared = Some(self.prepare_removal(&found.prefixes, sets).await);
                    // Names may have been created meanwhile, and a refusal would cost a large log entry.
                    (known, deadline) = (Some(found), self.deadline());
                    continue;
                }
                None => {}
            }
            match self
                .write(found.command(&pattern), deadline, audited)
                .await?
            {
                Reply::Refused(Refusal::Changed) => known = Some(found),
                reply => return self.finish(caller, Then::Removed, reply),
            }
            if Instant::now() + pause >= deadline {
                return Err(ServiceError::NothingChanged(format!(
                    "names beginning with \"{}\" were registered continuously, so that the removal by \
                     pattern found no opportunity within {:?}",
                    hearth_text::escaped(&prefix.chars().take(40).collect::<String>()),
                    self.config.clients.call_timeout
                )));
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(CHANGED_PAUSE_MAX);
        }
    }

    pub(super) async fn parse_pattern(
        &self,
        caller: &Caller,
        pattern: String,
    ) -> Result<Pattern, ServiceError> {
        let parsing = move |_: &Presence| Pattern::parse(&pattern);
        Ok(self.patterns.run(caller.presence(), parsing).await?)
    }

    /// Checks that `caller` may change each of these names. Returns an owner instead if it may change one of them only as
    /// its own: its removal then leaves all names of others alone.
    fn permit_each(&self, caller: &Caller, names: &[Name]) -> Result<Option<String>, ServiceError> {
        let mut forbidden = None;
        for name in names {
            match self.reach(caller, Ask::Write(name)) {
                Reach::All => {}
                Reach::Own(owner) => return Ok(Some(owner)),
                Reach::Nothing => forbidden = forbidden.or(Some(name)),
            }
        }
        forbidden.map_or(Ok(None), |name| self.check_change(caller, name))
    }

    /// Returns the names that a pattern matches. If some are `known`, only those that were created since are matched.
    pub(super) async fn matching(
        &self,
        caller: &Caller,
        pattern: &Pattern,
        known: Option<&Found>,
    ) -> Result<Found, ServiceError> {
        let since = known.map(|known| known.as_of);
        let mut prefixes = known.map(|it| it.prefixes.clone()).unwrap_or_default();
        let (replica, pattern) = (self.replica.clone(), pattern.clone());
        let steps = match since {
            None => Steps::default(),
            Some(_) => Steps::new(STEP_COUNT_MAX / 16),
        };
        let look = move |presence: &Presence| {
            let bounds = Bounds {
                len_max: REMOVAL_LEN_MAX,
                steps,
                is_given_up: &|| presence.is_gone(),
                owner: None,
            };
            let found = replica.matching(&pattern, since, &mut prefixes, bounds)?;
            let (names, as_of) = found.map_err(|refusal| of_removal(refusal.into()))?;
            Ok(Found {
                names,
                prefixes,
                sets: None,
                as_of,
            })
        };
        self.patterns.run(caller.presence(), look).await
    }
}

/// Turns the error of a list into that of the removal which needs it.
fn of_removal(error: ServiceError) -> ServiceError {
    match error {
        ServiceError::ListTooLong { count, .. } => too_many_to_remove(count),
        other => other,
    }
}

/// Refuses a removal of more than [`REMOVAL_LEN_MAX`] bytes of names, which would be too large for a log entry.
fn check_removal_len(names: &[Name]) -> Result<(), ServiceError> {
    let len: usize = names.iter().map(|name| encoded_len(name)).sum();
    if len <= REMOVAL_LEN_MAX {
        return Ok(());
    }
    Err(too_many_to_remove(names.len()))
}

/// Returns the bytes of a name in a command, where its length takes one to five.
const fn encoded_len(name: &str) -> usize {
    name.len() + 5
}

fn too_many_to_remove(count: usize) -> ServiceError {
    ServiceError::NothingChanged(format!(
        "{count} names or more match, of more than {REMOVAL_LEN_MAX} bytes, which is too much for one removal; \
         remove them in parts, by prefix for example"
    ))
}
