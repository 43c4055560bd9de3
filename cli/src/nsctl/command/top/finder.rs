//! One search for names, call by call. In a large registry, a node answers a search for few names in many calls.
//!
//! A name server of Pyro cannot search. It sends its names, which are searched here.

use hearth_cli::{
    ClientError, Filter, NAME_SERVER, NameHealth, NameQuery, NameServer, Record, RecordPage,
    Registry,
};
use hearth_search::{Search, SearchError};
use serde::Serialize;

/// Maximum number of names that a search shows, and that a node returns at once.
pub(super) const NAME_COUNT_MAX: usize = 1000;

/// The names that a search finds.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub(super) struct Names {
    /// The first names, at most [`NAME_COUNT_MAX`].
    pub(super) names: Vec<Record>,
    pub(super) total: u64,
    pub(super) total_is_exact: bool,
    pub(super) registered: u64,
    /// True until the search is complete.
    #[serde(skip)]
    pub(super) is_searching: bool,
}

/// A search in progress. It first finds the names that begin with its first word, and then the others.
#[derive(Debug)]
pub(super) struct Finder {
    text: String,
    search: Search,
    count_max: usize,
    /// True while it looks at the names that begin with the first word.
    is_at_lead: bool,
    after: Option<String>,
    pub(super) found: Names,
}

impl Finder {
    /// Begins to search for up to `count_max` names.
    ///
    /// # Errors
    /// [`SearchError`]. The server judges a regular expression later.
    pub(super) fn new(text: &str, count_max: usize) -> Result<Self, SearchError> {
        let search = Search::parse(text)?;
        Ok(Self {
            text: text.to_owned(),
            is_at_lead: !search.lead.is_empty(),
            search,
            count_max,
            after: None,
            found: Names {
                is_searching: true,
                ..Names::default()
            },
        })
    }

    /// Adds the next page to [`Self::found`].
    ///
    /// # Errors
    /// Those of the call.
    pub(super) async fn advance(&mut self, server: &mut NameServer) -> Result<(), ClientError> {
        match self.page(server).await {
            Ok(page) => self.take(page),
            Err(ClientError::NotHearth { .. }) => self.list(server).await?,
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn page(&mut self, server: &mut NameServer) -> Result<RecordPage, ClientError> {
        let mut registry = Registry::on(server.connection().await?);
        let mut query = NameQuery {
            search: Some(self.text.clone()),
            ..NameQuery::default()
        };
        if self.is_at_lead {
            query.prefix.clone_from(&self.search.lead);
        }
        registry
            .find(&query, self.after.as_deref(), self.count_max as u32)
            .await
    }

    fn take(&mut self, page: RecordPage) {
        let (found, lead) = (&mut self.found, &self.search.lead);
        let is_new = |it: &Record| self.is_at_lead || lead.is_empty() || !it.name.starts_with(lead);
        found.names.extend(page.names.into_iter().filter(is_new));
        found.registered = page.registered;
        found.total = found.total.max(page.total).max(found.names.len() as u64);
        let is_at_end = page.next.is_none();
        let is_done = is_at_end || found.names.len() >= self.count_max;
        self.after = page.next;
        if is_done && self.is_at_lead {
            // Also if the list is full: the other part counts the names of both.
            (self.is_at_lead, self.after) = (false, None);
        } else if is_done {
            found.is_searching = false;
            let has_all = is_at_end && found.total < self.count_max as u64;
            found.total_is_exact = page.total_is_exact || has_all;
        }
        found.names.truncate(self.count_max);
    }

    /// Completes the search with the one list that Pyro's name servers have.
    async fn list(&mut self, server: &mut NameServer) -> Result<(), ClientError> {
        let search = &self.search;
        let filter = search.regex.as_deref().map_or(Filter::All, Filter::Regex);
        let entries = server.list(filter).await?.into_iter();
        let entries = entries.filter(|(name, entry)| {
            name != NAME_SERVER
                && may_match(search)
                && search.matches(name, &entry.uri, &entry.metadata)
        });
        let mut entries: Vec<_> = entries.collect();
        entries.sort_by_key(|(name, _)| !name.starts_with(&search.lead));
        let total = entries.len() as u64;
        let names = entries.into_iter().take(self.count_max);
        let names = names.map(|(name, entry)| {
            let mut record = Record::default();
            (record.name, record.uri) = (name, entry.uri);
            record.metadata.extend(entry.metadata);
            record
        });
        self.found = Names {
            names: names.collect(),
            total,
            total_is_exact: true,
            registered: server.count().await?.saturating_sub(1),
            is_searching: false,
        };
        Ok(())
    }
}

/// Returns false if a search asks for a result of health checks, which a name server of Pyro does not have.
fn may_match(search: &Search) -> bool {
    let health = search.health.as_deref();
    health.is_none_or(|health| health == NameHealth::Unknown.as_str())
}
