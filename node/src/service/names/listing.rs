//! Whole lists, and other large results. Making one may take a while, so it is one piece of work that any thread can do.

use std::sync::Arc;

use hearth_raft::Replica;
use hearth_storage::{Answer, Bounds, Entries, Entry, Filter, ListRefusal, Name, Pattern, Steps};

use crate::service::{Presence, Reader, Service, ServiceError, Turns};

/// Approximate maximum number of bytes of a result that is made on a reactor thread.
pub(crate) const INLINE_LEN_MAX: usize = 64 << 10;

/// Maximum number of entries in the registry with which a list is made on a reactor thread. A larger list, or
/// one with a pattern, would delay the other clients of that thread.
const INLINE_ENTRY_COUNT_MAX: u64 = 100;

/// A result that may be shown, and is still to be made.
#[derive(Debug)]
pub(crate) struct Listing {
    service: Arc<Service>,
    selection: Selection,
    /// The name server's own entry, which is not in the registry.
    own: (Name, Entry),
}

/// The entries that a client asks for.
#[derive(Debug)]
pub(crate) enum Selection {
    Filter(Filter),
    /// A pattern that is not yet compiled.
    Regex(String),
    /// The entry of this name.
    One(Name),
}

/// The entries of a [`Listing`].
#[derive(Debug)]
pub(crate) enum Listed {
    /// The name server's own entry if it is selected, and the others in the order of their creation.
    Many(Option<(Name, Entry)>, Entries),
    One(Entry),
}

impl Reader<'_> {
    /// Returns a listing once this node's copy may be shown. `own` is the entry that this node has for itself.
    pub(crate) async fn list(
        self,
        selection: Selection,
        own: (Name, Entry),
    ) -> Result<Listing, ServiceError> {
        self.service.read_point().await?;
        Ok(Listing {
            service: Arc::clone(self.service),
            selection,
            own,
        })
    }
}

impl Listing {
    /// Returns the turns in which this listing is to be made.
    pub(crate) fn turns(&self) -> Turns {
        match self.has_pattern() {
            true => self.service.patterns.clone(),
            false => self.service.long_work.clone(),
        }
    }

    pub(crate) const fn has_pattern(&self) -> bool {
        matches!(self.selection, Selection::Regex(_))
    }

    /// Returns the approximate maximum number of bytes of names, URIs and tags in a list.
    pub(crate) fn len_max(&self) -> usize {
        self.service.config.list_len_max
    }

    /// Makes the list if it is cheap enough for a reactor thread: no pattern, at most [`INLINE_LEN_MAX`] bytes, and few
    /// steps in the store, including those over removed names. Otherwise returns `None`.
    pub(crate) fn make_if_cheap(&self) -> Result<Option<Listed>, ServiceError> {
        let Selection::Filter(filter) = &self.selection else {
            return Ok(None);
        };
        if self.service.applied_count()? > INLINE_ENTRY_COUNT_MAX {
            return Ok(None);
        }
        let bounds = Bounds {
            len_max: INLINE_LEN_MAX,
            ..Bounds::default()
        };
        match self.service.replica.list_briefly(filter, bounds)? {
            Some(Answer::Entries(entries)) => {
                let own = self.own(filter, &mut Steps::default())?;
                Ok(Some(self.many(filter, own, entries)))
            }
            None | Some(Answer::Refused(_)) => Ok(None),
            Some(other) => Err(ServiceError::unexpected(&other)),
        }
    }

    /// Makes the result. Blocks for a time proportional to the length of the list, or to the names that its pattern is
    /// matched against, and ends early once the client is gone.
    ///
    /// # Errors
    /// [`ServiceError::ListTooLong`] if names, URIs and tags have more than approximately `len_max` bytes.
    pub(crate) fn make_within(
        &self,
        len_max: usize,
        presence: &Presence,
    ) -> Result<Listed, ServiceError> {
        if presence.is_gone() {
            return Err(ListRefusal::GivenUp.into());
        }
        let pattern;
        let filter = match &self.selection {
            Selection::Filter(filter) => filter,
            Selection::Regex(text) => {
                pattern = Filter::Regex(Pattern::parse(text)?);
                &pattern
            }
            Selection::One(name) => {
                let (_, entry) = self.service.applied_entry(name.clone())?;
                if entry_len(&entry) > len_max {
                    return Err(ServiceError::ListTooLong { count: 1, len_max });
                }
                return Ok(Listed::One(entry));
            }
        };
        let mut bounds = Bounds {
            len_max,
            is_given_up: &|| presence.is_gone(),
            ..Bounds::default()
        };
        let own = self.own(filter, &mut bounds.steps)?;
        let entries = entries(&self.service.replica, filter, bounds)?;
        Ok(self.many(filter, own, entries))
    }

    /// Returns the list of these entries. A query for tags asks for any object that can serve, so health matters there.
    fn many(&self, filter: &Filter, own: Option<(Name, Entry)>, mut entries: Entries) -> Listed {
        if matches!(filter, Filter::TagsAll(_) | Filter::TagsAny(_)) {
            entries = self.service.without_unhealthy(entries, own.is_some());
        }
        Listed::Many(own, entries)
    }

    /// Returns the name server's own entry if `filter` selects it. A pattern spends some of the `steps`.
    fn own(
        &self,
        filter: &Filter,
        steps: &mut Steps,
    ) -> Result<Option<(Name, Entry)>, ServiceError> {
        let (name, entry) = &self.own;
        let is_selected = match filter {
            Filter::All => true,
            Filter::Prefix(prefixes) => prefixes.iter().any(|prefix| name.starts_with(prefix)),
            Filter::Regex(pattern) => {
                let mut search = pattern.search(steps.clone());
                let matches = search.matches(name)?;
                *steps = search.into_steps();
                matches
            }
            Filter::TagsAll(tags) => tags.iter().all(|tag| entry.tags.contains(tag)),
            Filter::TagsAny(tags) => tags.iter().any(|tag| entry.tags.contains(tag)),
        };
        Ok(is_selected.then(|| self.own.clone()))
    }
}

/// Returns the entries that `filter` selects in the state that `replica` has applied. Blocks.
pub(in crate::service) fn entries(
    replica: &Replica,
    filter: &Filter,
    bounds: Bounds<'_>,
) -> Result<Entries, ServiceError> {
    match replica.list(filter, bounds)? {
        Answer::Entries(entries) => Ok(entries),
        Answer::Refused(refusal) => Err(refusal.into()),
        other => Err(ServiceError::unexpected(&other)),
    }
}

/// Returns the number of bytes of an entry's URI and tags.
pub(crate) fn entry_len(entry: &Entry) -> usize {
    entry.uri.len() + entry.tags.iter().map(String::len).sum::<usize>()
}
