//! The `bench` command: runs a load on a name server and prints the measurements.

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Args, ValueEnum};
use hearth_cli::bench::{Endpoint, Operation, Plan, Progress, Report};
use hearth_cli::tls::rustls::ClientConfig;
use hearth_cli::{Address, ClientError, Protocol};
use hearth_wire::{Family, Serializer};
use indicatif::{ProgressBar, ProgressStyle};

use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::session::{Place, Session};

const EXAMPLES: &str = "\
Every reply is checked; the exit code is 1 if any is wrong. The benchmark uses names that start with \
`hearth.bench.` and removes them before and after the run. Connections are spread evenly over the endpoints, \
which must be nodes of one cluster.

Examples:
  nsctl bench lookup                                  on the server that Pyro would find
  nsctl -n neptune bench register --connections 64    registrations over 64 connections
  nsctl -o json bench mixed --write-percent 5         as JSON
  nsctl --endpoints a,b,c bench register --reconnect  while one of three nodes is stopped
  nsctl -p 9099 bench echo                            an echo server, as a baseline";

/// Benchmark a name server
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Bench {
    /// The operation to measure
    #[arg(value_enum)]
    operation: OperationArg,

    /// Number of connections, each with one call in flight
    #[arg(long, value_name = "COUNT", default_value_t = 16)]
    connections: usize,

    /// Duration of the measurement
    #[arg(long, visible_alias = "duration", value_name = "SECONDS", default_value = "5", value_parser = crate::nsctl::args::seconds)]
    seconds: Duration,

    /// Duration of the warm-up
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = crate::nsctl::args::seconds)]
    warm_up: Duration,

    /// Number of client threads [default: half of the processors]
    #[arg(long, value_name = "COUNT")]
    threads: Option<usize>,

    /// Number of names that lookups choose from
    #[arg(long, value_name = "COUNT", default_value_t = 1000)]
    names: usize,

    /// Percentage of registrations in a mixed load
    #[arg(long, value_name = "PERCENT", default_value_t = 10, value_parser = clap::value_parser!(u8).range(0..=100))]
    write_percent: u8,

    /// Keep the names for another run
    #[arg(long)]
    keep: bool,

    /// Reuse the names of an earlier run with --keep
    #[arg(long)]
    reuse: bool,

    /// Reconnect to the next endpoint when a connection is lost, instead of failing
    #[arg(long)]
    reconnect: bool,

    /// Log every call to this file: end time (ns since 1970), connection, server, duration (ns), and `ok` or
    /// the kind of error
    #[arg(long, value_name = "FILE")]
    log: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum OperationArg {
    /// Look up a random name
    Lookup,
    /// Register one of the connection's own names
    Register,
    /// Lookups with some registrations
    Mixed,
    /// List 100 names by prefix
    List,
    /// Send the bytes of a lookup to an echo server
    Echo,
}

impl Bench {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        let mut serializer = session.config.connect.serializer;
        let (addresses, family) = match (&self.operation, &session.place) {
            // An echo server does not answer the handshake that `locate` needs.
            (OperationArg::Echo, Place::Endpoints(endpoints)) => {
                (endpoints.clone(), preferred_family(session))
            }
            (OperationArg::Echo, Place::Pyro { host, port }) => {
                let host = host.as_deref().unwrap_or("localhost");
                let port = port.unwrap_or(session.config.ns_port);
                let address = Address::from_host(host, port).map_err(ClientError::from)?;
                (vec![address], preferred_family(session))
            }
            (_, place) => {
                let name_server = session.locate().await?;
                let family = name_server.family();
                serializer = name_server.serializer();
                let addresses = match place {
                    Place::Endpoints(endpoints) => endpoints.clone(),
                    Place::Pyro { .. } => vec![name_server.address().clone()],
                };
                (
                    addresses,
                    family.unwrap_or_else(|| preferred_family(session)),
                )
            }
        };
        let mut endpoints = Vec::with_capacity(addresses.len());
        for address in &addresses {
            endpoints.push(resolve(address, session.config.connect.tls.as_ref()).await?);
        }
        let plan = self.plan(session, family, serializer);
        let progress = Arc::new(Progress::default());
        let bar = ProgressTask::start(Arc::clone(&progress), &plan);
        let is_named = addresses.iter().all(|address| session.names(address));
        let keys = match is_named {
            true => session.config.connect.cluster_keys.as_slice(),
            false => &[],
        };
        let report = hearth_cli::bench::run(&endpoints, &plan, keys, progress).await;
        bar.stop();
        Ok(outcome(&report?))
    }

    fn plan(&self, session: &Session, family: Family, serializer: Serializer) -> Plan {
        let connect = &session.config.connect;
        let half =
            || std::thread::available_parallelism().map_or(1, |count| count.get().div_ceil(2));
        Plan {
            operation: match self.operation {
                OperationArg::Lookup => Operation::Lookup,
                OperationArg::Register => Operation::Register,
                OperationArg::Mixed => Operation::Mixed {
                    write_percent: self.write_percent,
                },
                OperationArg::List => Operation::List,
                OperationArg::Echo => Operation::Echo,
            },
            connection_count: self.connections,
            thread_count: self.threads.unwrap_or_else(half),
            duration: self.seconds,
            warm_up: self.warm_up,
            family,
            serializer,
            hmac_key: connect.hmac_key.as_ref().map(|key| key.to_vec()),
            name_count: self.names,
            reuse_names: self.reuse,
            keep_names: self.keep,
            timeout: connect.timeout.unwrap_or(Duration::MAX),
            reconnect: self.reconnect,
            log: self.log.clone(),
        }
    }
}

fn preferred_family(session: &Session) -> Family {
    match session.config.connect.protocol {
        Protocol::Only(family) => family,
        _ => Family::Pyro5,
    }
}

/// Resolves a host name once, so that the load is on one address.
async fn resolve(address: &Address, tls: Option<&Arc<ClientConfig>>) -> Result<Endpoint, Failure> {
    match address {
        Address::Unix(path) => Ok(Endpoint::Unix(path.clone())),
        Address::Tcp { host, port } => {
            let host = if host.is_empty() { "localhost" } else { host };
            // Name servers bind an IPv4 address by default.
            let mut found = hearth_cli::resolve_host(host, *port).await?;
            found.sort_by_key(|address| !address.is_ipv4());
            let first = found.into_iter().next();
            let none = || io::Error::other(format!("{host} has no address"));
            let address = first.ok_or_else(none)?;
            Ok(match tls {
                Some(config) => Endpoint::Tls {
                    address,
                    host: host.to_owned(),
                    config: config.clone(),
                },
                None => Endpoint::Tcp(address),
            })
        }
    }
}

fn outcome(report: &Report) -> Outcome {
    Outcome::Message {
        text: Some(report.to_string()),
        json: serde_json::to_value(report).unwrap_or_default(),
        exit_code: u8::from(report.errors > 0),
    }
}

/// A progress bar on standard error, if that is a terminal.
struct ProgressTask(Option<(ProgressBar, tokio::task::JoinHandle<()>)>);

impl ProgressTask {
    fn start(progress: Arc<Progress>, plan: &Plan) -> Self {
        if !io::stderr().is_terminal() {
            return Self(None);
        }
        let length = plan.warm_up.saturating_add(plan.duration);
        let bar = ProgressBar::new(u64::try_from(length.as_millis()).unwrap_or(u64::MAX));
        if let Ok(style) = ProgressStyle::with_template("{wide_bar} {msg}") {
            bar.set_style(style);
        }
        let shown = bar.clone();
        let task = tokio::spawn(async move {
            let mut ticks = tokio::time::interval(TICK);
            let mut before = 0;
            loop {
                ticks.tick().await;
                let count = progress.operation_count();
                // The names are registered first, which is not part of the load.
                if count > 0 {
                    shown.inc(TICK_MS);
                    shown.set_message(format!(
                        "{} operations/s",
                        (count - before) * 1_000 / TICK_MS
                    ));
                } else {
                    shown.set_message("preparing");
                }
                before = count;
            }
        });
        Self(Some((bar, task)))
    }

    fn stop(self) {
        if let Some((bar, task)) = self.0 {
            task.abort();
            bar.finish_and_clear();
        }
    }
}

const TICK_MS: u64 = 200;
const TICK: Duration = Duration::from_millis(TICK_MS);
