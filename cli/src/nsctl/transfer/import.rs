//! An import: a thread reads the source, and several connections register its entries.

use std::io::{self, IsTerminal};
use std::ops::ControlFlow;
use std::sync::Arc;

use hearth_cli::{ClientError, Cluster, ConnectOptions, NameServer, Protocol};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::batches::{Batches, Ended, Rules, Shared};
use super::feed::Feed;
use super::same_server;
use super::source::{Content, Source};
use super::tally::{Counts, Tally};
use crate::nsctl::failure::Failure;
use crate::nsctl::formats::sink::{Found, Sink, Stop};
use crate::nsctl::output::error_line;
use crate::nsctl::session::Session;

/// Number of connections to a cluster, which commits concurrent registrations together.
const HEARTH_CONNECTION_COUNT: u64 = 64;

/// Number of connections to an original name server, which has a thread for each and no more than 40 by default.
const PYRO_CONNECTION_COUNT: u64 = 8;

/// Number of entries for which one more connection is worth its handshake.
const ENTRIES_PER_CONNECTION: u64 = 16;

/// Maximum number of entries that keep their order. That takes a single connection, which needs a round trip each time
/// that taken and free names alternate.
const ORDERED_COUNT_MAX: u64 = 10_000;

/// Number of entries that wait for one connection.
const WAITING_COUNT_MAX: usize = 512;

/// Imports the entries of `source` into the name server of the session. The name server's own entry is left out.
///
/// # Errors
/// [`Failure::Interrupted`] if the name server failed during the import, and the errors of the source.
pub(crate) async fn import(
    source: &Source,
    rules: Rules,
    prefix: Option<String>,
    tag_separators: Option<String>,
    session: &Session,
) -> Result<Counts, Failure> {
    let content = source.open(session).await?;
    if tag_separators.is_some() && !matches!(&content, Content::File(file) if file.has_cells()) {
        error_line("warning: --tag-separators has no effect: this source is neither CSV nor JSON");
    }
    let mut target = session.locate().await?;
    if let Content::Server {
        listing, status, ..
    } = &content
    {
        same_server::check(listing, status.as_deref(), &mut target).await?;
    }
    let entry_count = content.count();
    let keeps_order = matches!(&content, Content::File(file) if file.is_ordered())
        && entry_count <= Some(ORDERED_COUNT_MAX);
    let options = session.options_for(target.address());
    let targets = match keeps_order {
        true => vec![target],
        false => connect(target, entry_count, &options).await?,
    };
    // A script from before `--prefix` may take each line on standard error for a refused entry.
    let names_all = rules.is_dry_run && (prefix.is_some() || io::stderr().is_terminal());
    let tally = Arc::new(Tally::new(
        entry_count.filter(|_| prefix.is_none()),
        session.verbose || names_all,
    ));
    let shared = Shared::default();
    let mut connections = JoinSet::new();
    let mut senders = Vec::with_capacity(targets.len());
    for target in targets {
        let (sender, incoming) = mpsc::channel(WAITING_COUNT_MAX);
        senders.push(sender);
        let batches = Batches::new(target, incoming, shared.clone(), rules, tally.clone());
        connections.spawn(batches.run());
    }
    let reading = read(
        content,
        prefix,
        tag_separators,
        Feed::new(senders, rules, tally.clone()),
    );
    let mut first_end = None;
    while let Some(joined) = connections.join_next().await {
        if let Err(ended) = joined.map_err(io::Error::from)? {
            first_end.get_or_insert(ended);
        }
    }
    tally.finish();
    let counts = tally.counts();
    match first_end {
        // The thread may still wait for its input.
        Some(Ended::Conflict) => Ok(counts),
        Some(Ended::Failed(error)) => Err(Failure::Interrupted {
            error,
            counts: counts.to_string(),
        }),
        None => {
            let ended = reading.await.unwrap_or(Err(Stop::Unwanted));
            // The thread may have refused lines after the last connection ended.
            let counts = tally.counts();
            match ended {
                Ok(()) => Ok(counts),
                Err(Stop::Fault { reason, hint }) if counts.total() > 0 => {
                    error_line(&format!(
                        "incomplete: {}: {reason}; {hint}",
                        source.path().display()
                    ));
                    Ok(Counts {
                        incomplete: true,
                        ..counts
                    })
                }
                Err(stop) => Err(source.failure(stop)),
            }
        }
    }
}

/// Opens more connections to the name server of `first`. Those that it refuses are done without.
async fn connect(
    mut first: NameServer,
    entry_count: Option<u64>,
    options: &ConnectOptions,
) -> Result<Vec<NameServer>, ClientError> {
    let connection = first.connection().await?;
    let mut options = options.clone();
    options.protocol = Protocol::Only(connection.family());
    let status = Cluster::on(connection).status().await;
    let count_max = match status {
        Err(ClientError::NotHearth { .. }) => PYRO_CONNECTION_COUNT,
        _ => HEARTH_CONNECTION_COUNT,
    };
    let useful = entry_count.map_or(count_max, |count| count / ENTRIES_PER_CONNECTION);
    let address = first.address().clone();
    let mut all = vec![first];
    for _ in 1..useful.min(count_max) {
        match NameServer::connect(&address, &options).await {
            Ok(next) => all.push(next),
            Err(_) => break,
        }
    }
    Ok(all)
}

/// Reads the source in a thread of its own, because reading may block for any time.
fn read(
    content: Content,
    prefix: Option<String>,
    tag_separators: Option<String>,
    mut feed: Feed,
) -> oneshot::Receiver<Result<(), Stop>> {
    let (done, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let mut take = |found| match (found, &prefix) {
            (Found::Entry(entry), Some(prefix)) if !entry.name.starts_with(prefix) => {
                ControlFlow::Continue(())
            }
            (found, _) => feed.take(found),
        };
        let mut sink = Sink::new(&mut take);
        sink.tag_separators = tag_separators;
        let result = content.read(&mut sink);
        // The import may have ended already.
        let _ = done.send(result);
    });
    receiver
}
