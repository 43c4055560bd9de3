//! The leases and the health of many names, which Pyro's lists do not have.

use std::collections::BTreeMap;

use hearth_cli::{
    ClientError, Listing, NAME_SERVER, NameQuery, NameServer, Record, Registration, Registry,
};
use hearth_wire::NamingErrorKind;

use crate::nsctl::patience::{Patience, in_turn};

/// Number of records in one call.
const PAGE_LEN: u32 = 1000;

/// Records by name.
pub(crate) type Records = BTreeMap<String, Record>;

/// Returns all records that `query` selects. Their pages are of different moments.
pub(crate) async fn find(
    server: &mut NameServer,
    query: &NameQuery,
) -> Result<Records, ClientError> {
    let mut records = Records::new();
    let keep = |record: Record| records.insert(record.name.clone(), record).and(None);
    walk(server, query, PAGE_LEN, keep).await?;
    Ok(records)
}

/// Returns the first record that `query` selects and that `is_wanted`.
pub(crate) async fn first(
    server: &mut NameServer,
    query: &NameQuery,
    is_wanted: impl Fn(&Record) -> bool,
) -> Result<Option<Record>, ClientError> {
    walk(server, query, 1, |record| Some(record).filter(&is_wanted)).await
}

/// Passes the selected records to `visit` until it returns one. The first page has `page_len` records, and the next ones more.
async fn walk(
    server: &mut NameServer,
    query: &NameQuery,
    mut page_len: u32,
    mut visit: impl FnMut(Record) -> Option<Record>,
) -> Result<Option<Record>, ClientError> {
    let query = NameQuery {
        skips_total: true,
        ..query.clone()
    };
    let mut registry = Registry::on(server.connection().await?);
    let (mut after, mut patience) = (None::<String>, Patience::new());
    loop {
        let page = match registry.find(&query, after.as_deref(), page_len).await {
            Err(error) if patience.wait_if_busy(&error).await => continue,
            page => page?,
        };
        let found = page.names.into_iter().find_map(&mut visit);
        if found.is_some() || page.next.is_none() {
            return Ok(found);
        }
        (after, patience) = (page.next, Patience::new());
        page_len = PAGE_LEN.min(10 * page_len);
    }
}

/// Like [`find`]; `None` for a name server of Pyro. Returns no records for a query that only
/// a list can answer; [`complete`] then fetches them.
pub(crate) async fn find_if_any(
    server: &mut NameServer,
    query: &NameQuery,
) -> Result<Option<Records>, ClientError> {
    match find(server, query).await {
        Err(ClientError::NotHearth { .. }) => Ok(None),
        Err(error) if exceeds_a_page(&error) => Ok(Some(Records::new())),
        found => found.map(Some),
    }
}

/// A page allows fewer tags than a list, and fewer steps of a regular expression.
fn exceeds_a_page(error: &ClientError) -> bool {
    let exception = error.exception();
    error.naming_kind() == Some(NamingErrorKind::InvalidRegex)
        || exception.is_some_and(|it| it.class.name() == "ValueError")
}

/// Adds to `records` the names that were registered between their pages and the later `listing`. Such a name that is gone
/// again is taken out of the listing, because it may have had a lease.
pub(crate) async fn complete(
    server: &mut NameServer,
    records: &mut Records,
    listing: &mut Listing,
) -> Result<(), ClientError> {
    let is_new = |(name, entry): &(&String, &Registration)| {
        *name != NAME_SERVER && records.get(*name).is_none_or(|it| it.uri != entry.uri)
    };
    let names = listing.iter().filter(is_new).map(|(name, _)| name.clone());
    for name in names.collect::<Vec<_>>() {
        match get(server, &name).await? {
            Some(record) => {
                listing.insert(name.clone(), registration(&record));
                records.insert(name, record);
            }
            None => drop(listing.remove(&name)),
        }
    }
    Ok(())
}

/// Returns all entries in two parts: those without a lease, and those with one.
pub(crate) async fn list_all(server: &mut NameServer) -> Result<(Listing, Listing), ClientError> {
    let records = find_if_any(server, &NameQuery::default()).await?;
    // Unlike the pages, a list is of one moment.
    let mut listing = server.list_all().await?;
    let Some(mut records) = records else {
        return Ok((listing, Listing::new()));
    };
    complete(server, &mut records, &mut listing).await?;
    let is_lasting = |name: &String| records.get(name).is_none_or(|it| it.lease.is_none());
    Ok(listing.into_iter().partition(|(name, _)| is_lasting(name)))
}

/// Returns the part of a record that Pyro's lists have.
pub(crate) fn registration(record: &Record) -> Registration {
    Registration {
        uri: record.uri.clone(),
        metadata: record.metadata.iter().cloned().collect(),
    }
}

async fn get(server: &mut NameServer, name: &str) -> Result<Option<Record>, ClientError> {
    let mut registry = Registry::on(server.connection().await?);
    match in_turn(async || registry.get(name).await).await {
        Err(error) if error.naming_kind() == Some(NamingErrorKind::UnknownName) => Ok(None),
        found => found.map(Some),
    }
}
