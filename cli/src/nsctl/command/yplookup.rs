//! The `yplookup_all` and `yplookup_any` commands. Pyro4's tool calls them `listmeta_all` and
//! `listmeta_any`.

use clap::Args;
use hearth_cli::{Filter, NameQuery, NameServer};

use crate::nsctl::args::tag_set;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;

/// Title of the list. The space before the hyphen is that of the original tools.
pub(super) const TITLE: &str = " - searched by metadata";

const ALL_EXAMPLES: &str = "\
Examples:
  nsctl yplookup_all sensor outdoor

As for Pyro programs, Hearth leaves out unhealthy names, unless all matches are unhealthy.

JSON: as `nsctl list`";

const ANY_EXAMPLES: &str = "\
Examples:
  nsctl yplookup_any indoor outdoor

As for Pyro programs, Hearth leaves out unhealthy names, unless all matches are unhealthy.

JSON: as `nsctl list`";

/// List the names that have all the given metadata tags
#[derive(Debug, Args)]
#[command(after_help = ALL_EXAMPLES)]
pub(crate) struct YplookupAll {
    /// Required tags
    #[arg(value_name = "TAG", required = true)]
    pub(crate) tags: Vec<String>,
}

impl YplookupAll {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        search(name_server, Filter::MetaAll(&tag_set(&self.tags))).await
    }

    pub(super) fn query(&self) -> NameQuery {
        NameQuery {
            tags_all: self.tags.clone(),
            ..NameQuery::default()
        }
    }
}

/// List the names that have at least one of the given metadata tags
#[derive(Debug, Args)]
#[command(after_help = ANY_EXAMPLES)]
pub(crate) struct YplookupAny {
    /// Accepted tags
    #[arg(value_name = "TAG", required = true)]
    pub(crate) tags: Vec<String>,
}

impl YplookupAny {
    pub(crate) async fn run(&self, name_server: &mut NameServer) -> Result<Outcome, Failure> {
        search(name_server, Filter::MetaAny(&tag_set(&self.tags))).await
    }

    pub(super) fn query(&self) -> NameQuery {
        NameQuery {
            tags_any: self.tags.clone(),
            ..NameQuery::default()
        }
    }
}

async fn search(name_server: &mut NameServer, filter: Filter<'_>) -> Result<Outcome, Failure> {
    let listing = name_server.list(filter).await?;
    Ok(Outcome::listing(TITLE.into(), listing, name_server))
}
