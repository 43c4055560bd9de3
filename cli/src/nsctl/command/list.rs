//! The `list` and `listmatching` commands.

use clap::Args;
use hearth_cli::{Filter, Listing, NameQuery, NameServer};

use super::yplookup::TITLE;
use crate::nsctl::args::{Format, HealthArg, tag_set};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::records::{self, Records, registration};

const LIST_EXAMPLES: &str = "\
Examples:
  nsctl list                          all names
  nsctl list sensor.                  names that start with \"sensor.\"
  nsctl list --meta gpib --meta lab2  names that have both tags
  nsctl -o table list                 in columns, with the health if it is checked
  nsctl list --health unhealthy       names whose daemons do not answer
  nsctl -o json list | jq -r '.[].name'

Unlike yplookup_all, --meta also lists unhealthy names. In JSON, a name with a lease also has \"lease\", and one whose \
health is known has \"health\", \"health_since\" and \"health_reason\".

JSON, ordered by name:
  [{\"name\": \"a\", \"uri\": \"PYRO:obj@host:4000\", \"metadata\": [\"tag\"]}]";

const MATCHING_EXAMPLES: &str = "\
Examples:
  nsctl listmatching 'sensor\\.\\d+$'   sensor.1, not my.sensor.1 or sensor.1a
  nsctl listmatching '.*\\.backup'

The pattern is a Python regular expression and must match at the start of the name.

JSON: as `nsctl list`";

/// List names with their URIs and metadata tags
#[derive(Debug, Args)]
#[command(after_help = LIST_EXAMPLES)]
pub(crate) struct List {
    /// List only names that start with this string
    pub(crate) prefix: Option<String>,
    /// List only names that have this metadata tag; may be repeated
    #[arg(long, value_name = "TAG")]
    pub(crate) meta: Vec<String>,
    /// List only names with this result of the health checks
    #[arg(long, value_enum, value_name = "STATE")]
    pub(crate) health: Option<HealthArg>,
}

impl List {
    /// Lists as the original tools do.
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        let listing = if self.meta.is_empty() {
            let filter = self.prefix.as_deref().map_or(Filter::All, Filter::Prefix);
            name_server.list(filter).await?
        } else {
            // Pyro's `list` takes one filter at a time.
            let mut listing = name_server.yplookup_all(&tag_set(&self.meta)).await?;
            let prefix = self.prefix.as_deref().unwrap_or_default();
            listing.retain(|name, _| name.starts_with(prefix));
            listing
        };
        Ok(Outcome::listing(self.title(), listing, name_server))
    }

    /// Lists with the health of the names, and without hiding any.
    pub(super) async fn run_in(
        &self,
        format: Format,
        name_server: &mut NameServer,
    ) -> Result<Outcome, Failure> {
        let query = NameQuery {
            prefix: self.prefix.clone().unwrap_or_default(),
            tags_all: self.meta.clone(),
            health: self.health.map(Into::into),
            ..NameQuery::default()
        };
        if query.health.is_some() {
            let found = records::find(name_server, &query).await?;
            let outcome = Outcome::listing(self.title(), Listing::new(), name_server);
            return Ok(with_all(outcome, found));
        }
        if self.meta.is_empty() {
            let list = async |server: &mut NameServer| self.run(server).await;
            return with_records(format, query, name_server, list).await;
        }
        // A tag query leaves out unhealthy names. It alone finds the name server's own entry.
        let found = records::find_if_any(name_server, &query).await?;
        let outcome = self.run(name_server).await?;
        Ok(with_all(outcome, found.unwrap_or_default()))
    }

    fn title(&self) -> String {
        let prefix = self
            .prefix
            .as_ref()
            .map(|prefix| format!("- prefix '{prefix}'"));
        prefix.unwrap_or_default() + if self.meta.is_empty() { "" } else { TITLE }
    }
}

/// Adds the names of `found` to a list.
fn with_all(mut outcome: Outcome, found: Records) -> Outcome {
    if let Outcome::Listing {
        listing, records, ..
    } = &mut outcome
    {
        listing.extend(found.values().map(|it| (it.name.clone(), registration(it))));
        *records = found;
    }
    outcome
}

/// Runs `list`, and adds the records of its names, which `query` selects, if the format shows them.
pub(super) async fn with_records(
    format: Format,
    query: NameQuery,
    name_server: &mut NameServer,
    list: impl AsyncFnOnce(&mut NameServer) -> Result<Outcome, Failure>,
) -> Result<Outcome, Failure> {
    let found = match format {
        Format::Text => None,
        Format::Table | Format::Json | Format::Csv => {
            records::find_if_any(name_server, &query).await?
        }
    };
    let mut outcome = list(name_server).await?;
    if let (
        Outcome::Listing {
            listing, records, ..
        },
        Some(found),
    ) = (&mut outcome, found)
    {
        *records = found;
        records::complete(name_server, records, listing).await?;
    }
    Ok(outcome)
}

/// List the names that match a regular expression
#[derive(Debug, Args)]
#[command(after_help = MATCHING_EXAMPLES)]
pub(crate) struct ListMatching {
    /// Python regular expression
    pub(crate) pattern: String,
}

impl ListMatching {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        let listing = name_server.list(Filter::Regex(&self.pattern)).await?;
        let title = format!("- regex '{}'", self.pattern);
        Ok(Outcome::listing(title, listing, name_server))
    }

    pub(super) fn query(&self) -> NameQuery {
        NameQuery {
            regex: Some(self.pattern.clone()),
            ..NameQuery::default()
        }
    }
}
