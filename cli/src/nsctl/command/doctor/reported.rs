//! What only the name server knows about its names: the results of its health checks, and the machines that they were
//! registered from.

use std::collections::BTreeSet;
use std::time::Duration;

use hearth_cli::{Address, ConnectOptions, NameHealth, NameQuery, NameServer, Record};
use tokio::time::timeout;

use super::by_host::{self, FailedName};
use super::finding::{Finding, excerpt, some_of};
use super::survey::address_of;
use crate::nsctl::output::counted;
use crate::nsctl::records::{self};

/// The longest time for a list of names.
pub(super) const LIST_TIMEOUT: Duration = Duration::from_secs(6);

/// Number of names that a finding shows.
const SHOWN_COUNT_MAX: usize = 5;

/// The names that a name server reports. Pyro's servers report none.
#[derive(Debug, Default)]
pub(super) struct Reported {
    unhealthy: Vec<FailedName>,
    /// Names that another machine has registered with a loopback address.
    loopback: Vec<String>,
    /// The reason why the server has not answered one of the questions.
    fault: Option<String>,
}

impl Reported {
    pub(super) async fn ask(address: &Address, options: &ConnectOptions) -> Self {
        let (mut unhealthy, mut loopback) = (NameQuery::default(), NameQuery::default());
        unhealthy.health = Some(NameHealth::Unhealthy);
        loopback.is_loopback = true;
        let server = || NameServer::new(address.clone(), options.clone());
        let (unhealthy, loopback) =
            tokio::join!(find(server(), &unhealthy), find(server(), &loopback));
        Self {
            fault: unhealthy.as_ref().and(loopback.as_ref()).err().cloned(),
            unhealthy: unhealthy.iter().flatten().map(failed_name).collect(),
            loopback: loopback.iter().flatten().map(described).collect(),
        }
    }

    /// Returns a sentence about the loopback addresses that other machines have registered, if there are any.
    pub(super) fn loopback(&self, server: &str) -> Option<String> {
        let (count, names) = some(&self.loopback)?;
        Some(format!(
            "Other machines have registered {count} at {server} with a loopback address, which not even the name \
             server's machine can call: {names}"
        ))
    }

    /// Returns true if the health checks have found each of these names unhealthy.
    pub(super) fn are_all_unhealthy(&self, names: &[FailedName]) -> bool {
        let unhealthy: BTreeSet<&str> = self.unhealthy.iter().map(|it| it.name.as_str()).collect();
        names.iter().all(|it| unhealthy.contains(it.name.as_str()))
    }

    /// Returns the other findings.
    pub(super) fn findings(&self, server: &str) -> impl Iterator<Item = Finding> {
        let unhealthy = (!self.unhealthy.is_empty()).then(|| {
            let count = counted(self.unhealthy.len() as u64, "name");
            let problem = Finding::problem(
                "unhealthy_name",
                format!(
                    "The health checks of {server} find {count} unhealthy. PYROMETA and other tag queries leave such \
                     names out, unless all matches are unhealthy:"
                ),
                "Start these programs again, or let the name server's machines reach their ports. If they are gone \
                 permanently, remove the names. `nsctl list --health unhealthy` lists them all.",
            );
            Finding {
                details: by_host::lines(&self.unhealthy),
                ..problem
            }
        });
        let fault = self.fault.as_ref().map(|fault| {
            Finding::note(
                "incomplete",
                format!("{server} has not told which names are unhealthy or have a loopback address: {fault}."),
                "`nsctl list --health unhealthy` waits longer.",
            )
        });
        [unhealthy, fault].into_iter().flatten()
    }
}

/// Returns the number of names and the first of them, if there are any.
pub(super) fn some(names: &[String]) -> Option<(String, String)> {
    let count = counted(names.len() as u64, "name");
    (!names.is_empty()).then(|| (count, some_of(names, SHOWN_COUNT_MAX)))
}

/// Returns the records that `query` selects.
async fn find(mut server: NameServer, query: &NameQuery) -> Result<Vec<Record>, String> {
    match timeout(LIST_TIMEOUT, records::find(&mut server, query)).await {
        Ok(Ok(found)) => Ok(found.into_values().collect()),
        Ok(Err(hearth_cli::ClientError::NotHearth { .. })) => Ok(Vec::new()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!(
            "no result within {} seconds",
            LIST_TIMEOUT.as_secs()
        )),
    }
}

fn failed_name(record: &Record) -> FailedName {
    let address = address_of(&record.uri, 0);
    let host = address.as_ref().map(by_host::host_of);
    FailedName {
        name: record.name.clone(),
        host: host.unwrap_or_else(|| record.uri.clone()),
        port: address.as_ref().and_then(by_host::port_of),
        reason: record.health_reason.clone(),
    }
}

fn described(record: &Record) -> String {
    let (name, uri) = (excerpt(&record.name), excerpt(&record.uri));
    match &record.health_reason {
        Some(reason) => format!("{name} ({uri}: {})", excerpt(reason)),
        None => format!("{name} ({uri})"),
    }
}
