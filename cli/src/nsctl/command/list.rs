//! The `list` and `listmatching` commands.

use clap::Args;
use hearth_cli::{Filter, NameServer};

use super::yplookup::TITLE;
use crate::nsctl::args::tag_set;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::{Outcome, TagStyle};

const LIST_EXAMPLES: &str = "\
Examples:
  nsctl list                          all names
  nsctl list sensor.                  names that start with \"sensor.\"
  nsctl list --meta gpib --meta lab2  names that have both tags
  nsctl -o table list                 in columns
  nsctl -o json list | jq -r '.[].name'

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
}

impl List {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        let (filter, mut title) = match &self.prefix {
            None => (Filter::All, String::new()),
            Some(prefix) => (Filter::Prefix(prefix), format!("- prefix '{prefix}'")),
        };
        let listing = if self.meta.is_empty() {
            name_server.list(filter).await?
        } else {
            // Pyro's `list` takes one filter at a time.
            let mut listing = name_server.yplookup_all(&tag_set(&self.meta)).await?;
            let prefix = self.prefix.as_deref().unwrap_or_default();
            listing.retain(|name, _| name.starts_with(prefix));
            title.push_str(TITLE);
            listing
        };
        Ok(Outcome::Listing {
            title,
            listing,
            tag_style: TagStyle::of(name_server),
        })
    }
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
        Ok(Outcome::Listing {
            title: format!("- regex '{}'", self.pattern),
            listing,
            tag_style: TagStyle::of(name_server),
        })
    }
}
