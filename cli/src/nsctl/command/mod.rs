//! The command line of `nsctl`, with one file per command. Each command turns its arguments into calls and the
//! replies into an [`Outcome`]. Only those that run until they are interrupted print. The doc comments are the help texts.

mod access;
mod bench;
mod certs;
mod cluster;
mod completions;
mod count;
mod doctor;
mod export;
mod get;
pub(crate) mod help;
mod history;
mod import;
mod lease;
mod list;
pub(crate) mod lock;
mod lookup;
mod man;
mod ping;
mod register;
mod remove;
mod resolve;
mod set_metadata;
mod snapshot;
mod status;
pub(crate) mod tips;
mod top;
mod undo;
mod uri_hint;
mod wait;
mod watch;
mod yplookup;

use std::io::ErrorKind;
use std::process::ExitCode;

use clap::{ArgMatches, CommandFactory, Parser, Subcommand};
use hearth_cli::NameServer;

pub(crate) use count::Count;
pub(crate) use list::{List, ListMatching};
pub(crate) use lookup::Lookup;
pub(crate) use ping::Ping;
pub(crate) use register::Register;
pub(crate) use remove::{Remove, RemoveMatching};
pub(crate) use resolve::Resolve;
pub(crate) use set_metadata::SetMetadata;
pub(crate) use yplookup::{YplookupAll, YplookupAny};

use crate::nsctl::args::Global;
use crate::nsctl::exit_code::{EXIT_DENIED, EXIT_USAGE};
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output;
use crate::nsctl::session::{Effect, Session};

/// The end of the help text. Its lines have at most 80 columns, because clap would break longer ones in the
/// middle of an example.
const AFTER_HELP: &str = "\
Exit codes:
  0 done   1 failed   2 wrong usage   3 not found   4 conflict, or refused
  5 no name server reached, or no quorum   6 denied   124 timed out

Environment:
  PYRO_NS_HOST, PYRO_NS_PORT, PYRO_NS_BCPORT, PYRO_BROADCAST_ADDRS,
  PYRO_NS_LOOKUP_DELAY, PYRO_COMMTIMEOUT, PYRO_SERIALIZER, PYRO_HMAC_KEY,
  PYRO_COMPRESSION, PYRO_MAX_MESSAGE_SIZE, PYRO_PREFER_IP_VERSION, PYRO_SSL,
  PYRO_SSL_CACERTS, PYRO_SSL_CLIENTCERT, PYRO_SSL_CLIENTKEY and
  PYRO_SSL_CLIENTKEYPASSWD have the same meaning as in Pyro. Options override
  the environment.

Examples:
  nsctl list                         all names of the server Pyro would find
  nsctl -n neptune lookup sensor.1   one name, from the server on host neptune
  nsctl --endpoints a,b,c -o json list sens
                                     as JSON, from the first that answers
  nsctl help register                details of one command";

/// Queries and manages Pyro name servers.
///
/// Works with every Pyro4 and Pyro5 name server, and finds it at PYRO_NS_HOST. Without that
/// variable, it looks on this machine and then by broadcast.
#[derive(Debug, Parser)]
#[command(name = "nsctl", version, after_help = AFTER_HELP)]
pub(crate) struct Cli {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: Command,
}

/// The commands, in the order of their groups in the [`help`].
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    List(List),
    #[command(name = "listmatching")]
    ListMatching(ListMatching),
    #[command(name = "yplookup_all", visible_alias = "listmeta_all")]
    YplookupAll(YplookupAll),
    #[command(name = "yplookup_any", visible_alias = "listmeta_any")]
    YplookupAny(YplookupAny),
    Count(Count),
    Lookup(Lookup),
    Get(get::Get),
    Resolve(Resolve),
    Register(Register),
    #[command(name = "setmeta")]
    SetMetadata(SetMetadata),
    Remove(Remove),
    #[command(name = "removematching")]
    RemoveMatching(RemoveMatching),
    History(history::History),
    Undo(undo::Undo),
    Wait(wait::Wait),
    Watch(watch::Watch),
    Lease(lease::LeaseCommand),
    Lock(lock::Lock),
    Ping(Ping),
    Status(status::Status),
    Doctor(doctor::Doctor),
    Top(top::Top),
    Bench(bench::Bench),
    Import(import::Import),
    Export(export::Export),
    Snapshot(snapshot::SnapshotCommand),
    Cluster(cluster::ClusterCommand),
    Access(access::AccessCommand),
    Certs(certs::CertsCommand),
    Completions(completions::Completions),
    Man(man::Man),
}

impl Cli {
    /// Runs the command and reports its result.
    pub(crate) async fn run(self, matches: &ArgMatches) -> ExitCode {
        // The doctor reports invalid variables as findings, and certificates are made before variables name them.
        let ignores_bad_variables = matches!(self.command, Command::Doctor(_) | Command::Certs(_));
        let mut session = match Session::new(&self.global, matches, ignores_bad_variables) {
            Ok(session) => session,
            Err(mistakes) => {
                for mistake in mistakes {
                    output::error_line(&format!("error: {mistake}"));
                }
                return ExitCode::from(EXIT_USAGE);
            }
        };
        session.is_output_taken = match &self.command {
            Command::Export(command) => command.prints_names(),
            Command::Snapshot(command) => command.prints_snapshot(),
            Command::Watch(_) => true,
            _ => false,
        };
        let withheld = session.confine_file_keys().await;
        let result = self.command.run(&session).await;
        match result.and_then(|outcome| session.print(&outcome)) {
            Ok(exit_code) => ExitCode::from(exit_code),
            // The reader of the output has seen enough.
            Err(Failure::Io(error)) if error.kind() == ErrorKind::BrokenPipe => ExitCode::SUCCESS,
            Err(failure) => {
                output::error_line(&failure.line());
                if !failure.names_its_remedy() {
                    output::error_line(&format!("hint: {}", failure.hint()));
                }
                if let Some(note) = withheld
                    && failure.exit_code() == EXIT_DENIED
                {
                    output::error_line(&note);
                }
                ExitCode::from(failure.exit_code())
            }
        }
    }
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<Outcome, Failure> {
        macro_rules! on_name_server {
            ($effect:ident, $command:expr) => {{
                let work = async |server: &mut NameServer| $command.run(server).await;
                session
                    .on_name_server(Effect::$effect, work)
                    .await
                    .map(|(_, done)| done)
            }};
        }
        macro_rules! listing {
            ($command:expr) => {{
                let work = async |server: &mut NameServer| {
                    let list = async |server: &mut NameServer| $command.run(server).await;
                    list::with_records(session.format, $command.query(), server, list).await
                };
                let done = session.on_name_server(Effect::Reads, work).await;
                done.map(|(_, done)| done)
            }};
        }
        match self {
            Self::Ping(Ping { name: Some(name) }) => Ping::object(&name, session).await,
            Self::Ping(command) => on_name_server!(Reads, command),
            Self::Status(command) => command.run(session).await,
            Self::Count(command) => on_name_server!(Reads, command),
            Self::List(command) => {
                let work =
                    async |server: &mut NameServer| command.run_in(session.format, server).await;
                let done = session.on_name_server(Effect::Reads, work).await;
                done.map(|(_, done)| done)
            }
            Self::ListMatching(command) => listing!(command),
            Self::Lookup(command) => on_name_server!(Reads, command),
            Self::Get(command) => on_name_server!(Reads, command),
            Self::Register(command) => on_name_server!(Writes, command),
            Self::Remove(command) => on_name_server!(Writes, command),
            Self::RemoveMatching(command) => command.run(session).await,
            Self::SetMetadata(command) => on_name_server!(Writes, command),
            Self::YplookupAll(command) => listing!(command),
            Self::YplookupAny(command) => listing!(command),
            Self::Resolve(command) => command.run(session).await,
            Self::Wait(command) => command.run(session).await,
            Self::Watch(command) => command.run(session).await,
            Self::History(command) => command.run(session).await,
            Self::Undo(command) => command.run(session).await,
            Self::Lock(command) => command.run(session).await,
            Self::Lease(command) => command.run(session).await,
            Self::Doctor(command) => Ok(command.run(session).await),
            Self::Cluster(command) => command.run(session).await,
            Self::Top(command) => command.run(session).await,
            Self::Import(command) => command.run(session).await,
            Self::Export(command) => command.run(session).await,
            Self::Snapshot(command) => command.run(session).await,
            Self::Access(command) => command.run(),
            Self::Certs(command) => command.run(),
            Self::Bench(command) => command.run(session).await,
            Self::Completions(command) => command.run(Cli::command()),
            Self::Man(command) => command.run(Cli::command()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_definitions_are_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn paragraphs_of_the_help_are_wrapped_by_the_terminal_only() {
        fn check(command: &clap::Command) {
            let help = command.get_after_help().map(ToString::to_string);
            let lines: Vec<&str> = help.iter().flat_map(|help| help.lines()).collect();
            let is_text = |line: &str| !line.is_empty() && !line.starts_with(' ');
            for pair in lines.windows(2) {
                let is_broken = is_text(pair[0]) && is_text(pair[1]) && !pair[0].ends_with(':');
                assert!(!is_broken, "{}: {pair:?}", command.get_name());
            }
            // Without a terminal, clap breaks longer lines, even those of a table.
            let is_wide = |line: &&&str| !is_text(line) && line.chars().count() > 100;
            assert_eq!(lines.iter().find(is_wide), None, "{}", command.get_name());
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }

    #[test]
    fn the_reference_has_every_command_and_shared_option() {
        fn commands(command: &clap::Command, path: &str, found: &mut Vec<String>) {
            for inner in command.get_subcommands().filter(|it| !it.is_hide_set()) {
                for name in inner.get_name_and_visible_aliases() {
                    match inner.has_subcommands() {
                        true => commands(inner, &format!("{path}{name} "), found),
                        false => found.push(format!("{path}{name}")),
                    }
                }
            }
        }
        let nsctl = Cli::command();
        let mut words = Vec::new();
        commands(&nsctl, "", &mut words);
        for option in nsctl.get_arguments() {
            words.extend(option.get_short().map(|short| format!("-{short}")));
            words.extend(option.get_long().map(|long| format!("--{long}")));
            words.extend(option.get_env().map(|name| name.display().to_string()));
        }
        let page = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/nsctl.md");
        let page = std::fs::read_to_string(page).expect("the page");
        // The cells of the tables, without the descriptions.
        let cells = page
            .lines()
            .filter_map(|line| line.strip_prefix("| `")?.rsplit_once(" | "));
        let cells: String = cells.map(|(cells, _)| format!("`{cells}\n")).collect();
        words.retain(|word| {
            ![" ", "`"]
                .iter()
                .any(|end| cells.contains(&format!("`{word}{end}")))
        });
        assert!(
            words.is_empty(),
            "missing in docs/reference/nsctl.md: {words:?}"
        );
    }

    #[test]
    fn options_may_stand_after_the_command() {
        let cli = Cli::try_parse_from(["nsctl", "lookup", "-n", "h", "x", "-p", "1"])
            .expect("valid arguments");
        assert_eq!(cli.global.host.as_deref(), Some("h"));
        assert_eq!(cli.global.port, Some(1));
    }
}
