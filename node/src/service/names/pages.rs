//! Pages of names with their revisions, for programs that show a registry. The name server's own entry is in none.

use std::sync::Arc;

use hearth_raft::Replica;
use hearth_search::Search;
use hearth_storage::pattern::STEP_COUNT_MAX;
use hearth_storage::{Bounds, Entry, LeaseId, Name, Pattern, Selection, Steps, Tags};
use serde::Serialize;
use utoipa::ToSchema;

use crate::service::addresses::Origins;
use crate::service::health::{Health, NameHealth};
use crate::service::names::revisions::Revisions;
use crate::service::watch::timeline::rfc3339;
use crate::service::{Caller, Presence, Reader, Service, ServiceError, names::search};

/// Number of pages that are made at once.
pub(in crate::service) const TURN_COUNT: usize = 2;

/// Number of names or events on a page if the client does not say, and their maximum.
const COUNT_DEFAULT: usize = 100;
pub(in crate::service) const COUNT_MAX: usize = 1000;

/// Number of bytes of names, URIs and tags with which a page is full.
pub(in crate::service) const LEN_MAX: usize = 4 << 20;

/// Maximum number of steps of a pattern for one page, which may examine 30,000 names.
const SEARCH_STEP_COUNT_MAX: u64 = STEP_COUNT_MAX / 16;

/// Maximum number of tags in one condition.
const TAG_COUNT_MAX: usize = 100;

/// The conditions of a page.
#[derive(Debug, Default)]
pub(crate) struct PageRequest {
    pub(crate) selection: Selection,
    /// A pattern that is not yet compiled, which may take a while.
    pub(crate) regex: Option<String>,
    /// The text of a search box.
    pub(crate) search: String,
    /// The state that the names must have.
    pub(crate) health: Option<Health>,
    /// True for only the names with a loopback URI that were registered from another machine.
    pub(crate) loopback: bool,
    /// True to read this node's own copy without asking a majority.
    pub(crate) stale: bool,
    /// True to count no name outside of the page.
    pub(crate) skips_total: bool,
    /// The number of names.
    pub(crate) limit: Option<i64>,
    /// `next` of the page before.
    pub(crate) after: Option<Name>,
}

impl PageRequest {
    /// Reads the search, and moves its regular expression and its state of health into the request.
    fn read_search(&mut self) -> Result<Search, ServiceError> {
        let search = Search::parse(&self.search);
        let mut search = search.map_err(|error| ServiceError::Invalid(error.to_string()))?;
        check_tag_count("the search", &search.tags_all)?;
        check_tag_count("the search", &search.tags_any)?;
        let health = search.health.take().map(|state| state.parse());
        let health = health.transpose().map_err(ServiceError::Invalid)?;
        let twice = if search.regex.is_some() && self.regex.is_some() {
            "an /expression/ cannot be combined with regex"
        } else if !search.tags_any.is_empty() && !self.selection.tags_any.is_empty() {
            "#a|b cannot be combined with metadata_any"
        } else if health
            .zip(self.health)
            .is_some_and(|(one, other)| one != other)
        {
            "health:STATE cannot be combined with another health"
        } else {
            self.health = self.health.or(health);
            self.regex = self.regex.take().or(search.regex.take());
            return Ok(search);
        };
        Err(ServiceError::Invalid(format!("a search with {twice}")))
    }
}

/// A page of names.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NamePage {
    /// The last change that this page includes. Events after it are news.
    revision: String,
    /// The same text on all nodes of a registry, and another one after a restore or with a new store.
    run: String,
    /// The number of names that the conditions select, on all pages together.
    total: u64,
    /// False if there may be more than `total`.
    total_is_exact: bool,
    /// The number of all names.
    registered: u64,
    /// `after` of the next page. `null` on the last one.
    pub(crate) next: Option<String>,
    /// The names, in the order of their code points. There may be none although there is a next page.
    names: Vec<NameRecord>,
}

/// A name.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct NameRecord {
    /// The name: any text.
    name: String,
    /// The URI of the object.
    uri: String,
    /// The metadata tags, sorted.
    #[schema(value_type = Vec<String>)]
    metadata: Tags,
    /// The last change.
    pub(crate) revision: String,
    /// The change that created the name.
    pub(crate) created: String,
    /// The time of the last change. `null` if this node has no record of it.
    changed_at: Option<String>,
    /// The id of the lease with which the name ends. `null` without one.
    lease: Option<String>,
    /// The fencing token, only with a lease: a decimal number below 2^63 that grows from registration to registration.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    token: Option<String>,
    /// The result of the health checks of its object.
    pub(crate) health: Health,
    /// The time since which it has that state. `null` while the state is unknown.
    pub(crate) health_since: Option<String>,
    /// The reason why it is unhealthy, or `null`.
    pub(crate) health_reason: Option<String>,
    /// The IP address of the client that registered it. Only in a list with `loopback=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    registered_from: Option<String>,
}

impl Reader<'_> {
    /// Returns the record of one name.
    pub(crate) async fn get(self, name: Name) -> Result<NameRecord, ServiceError> {
        let found = self.lookup(name).await?;
        let service = self.service;
        Ok(service.record(found, Revisions::of(&service.replica)))
    }

    /// Makes a page, and passes it to `encode` on a thread that may block.
    ///
    /// # Errors
    /// [`ServiceError::Invalid`] and [`ServiceError::Pattern`] for bad conditions, [`ServiceError::Busy`], and those of
    /// the read policy.
    pub(crate) async fn page<T: Send + 'static>(
        self,
        mut request: PageRequest,
        encode: impl FnOnce(NamePage) -> T + Send + 'static,
    ) -> Result<T, ServiceError> {
        let count_max = count_max(request.limit)?;
        check_tag_count("metadata_all", &request.selection.tags_all)?;
        check_tag_count("metadata_any", &request.selection.tags_any)?;
        let search = request.read_search()?;
        if !request.stale {
            self.service.read_point().await?;
        }
        let origins = match request.loopback {
            true => Some(self.service.loopback_origins().await),
            false => None,
        };
        let pattern_turn = match request.regex {
            Some(_) => Some(self.service.page_patterns.take_soon().await?),
            None => None,
        };
        let service = Arc::clone(self.service);
        let make = move |presence: &Presence| {
            let page = service.page(request, search, origins.as_ref(), count_max, presence);
            drop(pattern_turn);
            page.map(encode)
        };
        let turns = &self.service.pages;
        turns.run_soon(self.caller.presence(), make).await?
    }
}

impl Service {
    fn page(
        &self,
        mut request: PageRequest,
        search: Search,
        origins: Option<&Origins>,
        count_max: usize,
        presence: &Presence,
    ) -> Result<NamePage, ServiceError> {
        let pattern = request.regex.as_deref().map(Pattern::parse);
        request.selection.pattern = pattern.transpose()?;
        // First, so that no change is missing from both the page and the events after this revision.
        let revision = self.replica.latest_event()?;
        let find = |selection: &Selection, after: Option<&str>, count_max| {
            let bounds = Bounds {
                len_max: LEN_MAX,
                steps: Steps::new(SEARCH_STEP_COUNT_MAX),
                is_given_up: &|| presence.is_gone(),
                owner: None,
            };
            let find = match request.skips_total {
                true => Replica::find_without_total,
                false => Replica::find,
            };
            Ok(find(&self.replica, selection, after, count_max, bounds)??)
        };
        let after = request.after.as_deref();
        let view = self.health_view();
        let origin = |name: &str, uri: &str| origins.and_then(|origins| origins.of(name, uri));
        let passes = |name: &str, uri: &str| {
            request
                .health
                .is_none_or(|state| view.of(uri).state == state)
                && (origins.is_none() || origin(name, uri).is_some())
        };
        // The web page asks for loopback URIs all the time, and usually there are none.
        let found = if origins.is_some_and(Origins::is_empty) {
            search::nothing(self.applied_count()?)
        } else {
            let has_sieve = request.health.is_some() || origins.is_some();
            let sieve = has_sieve.then_some::<&search::Sieve<'_>>(&passes);
            search::page(
                &find,
                request.selection,
                search,
                sieve,
                after,
                count_max,
                request.skips_total,
            )?
        };
        let (names, revisions) = (found.entries.into_iter(), Revisions::of(&self.replica));
        let record = |(name, entry): (Name, Entry)| {
            let registered_from = origin(&name, &entry.uri).map(|it| it.to_string());
            let (lease, health) = (self.replica.lease_of(&entry), view.of(&entry.uri));
            NameRecord {
                registered_from,
                ..self.record_with((name, entry), revisions, lease, health)
            }
        };
        Ok(NamePage {
            revision: revisions.id(revision),
            run: revisions.run(),
            total: found.total,
            total_is_exact: found.total_is_exact,
            registered: found.registered,
            next: found.next,
            names: names.map(record).collect(),
        })
    }

    pub(in crate::service) fn record(
        &self,
        (name, entry): (Name, Entry),
        revisions: Revisions,
    ) -> NameRecord {
        let lease = self.replica.lease_of(&entry);
        let health = self.health_view().of(&entry.uri);
        self.record_with((name, entry), revisions, lease, health)
    }

    /// Returns the record of an entry that `caller` has written. Health is only for clients that may read.
    pub(in crate::service) fn written_record(
        &self,
        caller: &Caller,
        (name, entry): (Name, Entry),
        lease: Option<LeaseId>,
    ) -> Result<NameRecord, ServiceError> {
        let health = match self.may_read(caller) {
            true => self.health_view().of(&entry.uri),
            false => NameHealth::default(),
        };
        let record = self.record_with((name, entry), self.revisions(), lease, health);
        if lease.is_some() && record.token.is_none() {
            let reason = "the name was registered, but this node no longer has its fencing token";
            return Err(ServiceError::OutcomeUnknown(reason.to_owned()));
        }
        Ok(record)
    }

    fn record_with(
        &self,
        (name, entry): (Name, Entry),
        revisions: Revisions,
        lease: Option<LeaseId>,
        health: NameHealth,
    ) -> NameRecord {
        let token = lease.and_then(|_| self.replica.token_of(&entry));
        NameRecord {
            name,
            token: token.map(|token| token.to_string()),
            uri: entry.uri,
            metadata: entry.tags,
            revision: revisions.revision(entry.revision),
            created: revisions.revision(entry.created),
            changed_at: self.timeline.time_of(entry.revision).map(rfc3339),
            lease: lease.map(|id| id.to_string()),
            health: health.state,
            health_since: health.since.map(rfc3339),
            health_reason: health.reason,
            registered_from: None,
        }
    }
}

/// Returns the number of names or events on a page with this `limit`.
pub(in crate::service) fn count_max(limit: Option<i64>) -> Result<usize, ServiceError> {
    let Some(limit) = limit else {
        return Ok(COUNT_DEFAULT);
    };
    let count = usize::try_from(limit).ok();
    count
        .filter(|count| (1..=COUNT_MAX).contains(count))
        .ok_or_else(|| {
            ServiceError::Invalid(format!("invalid limit {limit}: expected 1 to {COUNT_MAX}"))
        })
}

fn check_tag_count(what: &str, tags: &[String]) -> Result<(), ServiceError> {
    match tags.len() {
        0..=TAG_COUNT_MAX => Ok(()),
        count => Err(ServiceError::Invalid(format!(
            "too many tags in {what} ({count}, max={TAG_COUNT_MAX})"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_and_its_conditions_have_limits() {
        for (limit, count) in [
            (None, Some(100)),
            (Some(0), None),
            (Some(1), Some(1)),
            (Some(1000), Some(1000)),
            (Some(1001), None),
            (Some(-1), None),
        ] {
            assert_eq!(count_max(limit).ok(), count, "{limit:?}");
        }
        let tags = vec![String::new(); TAG_COUNT_MAX + 1];
        assert_eq!(check_tag_count("metadata_any", &tags[1..]), Ok(()));
        let error = check_tag_count("metadata_any", &tags).unwrap_err();
        assert!(error.to_string().contains("metadata_any (101, max=100)"));
    }
}
