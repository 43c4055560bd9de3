//! `pyro4-nsc` and `pyro5-nsc`: the behaviour of this program if it is started under one of these names.
//!
//! Options, streams and exit codes are those of the originals, down to the exceptions that they report on
//! standard output with exit code 0. Only tracebacks are shortened to their first and last line, because the
//! frames between belong to another program.

mod command_lines;
mod environment;

use std::io;
use std::process::ExitCode;

use hearth_cli::{ClientError, Config, NameServer, Protocol, hmac_key, locate_ns_as_pyro};
use hearth_originals::{KEY_WARNING, Parsed, ProgramName, Stop, TWO_KEYS};
use hearth_wire::Family;

use crate::nsctl::args::Format;
use crate::nsctl::command::{
    List, ListMatching, Lookup, Ping, Register, Remove, RemoveMatching, SetMetadata, YplookupAll,
    YplookupAny,
};
use crate::nsctl::confirm::Confirm;
use crate::nsctl::failure::Failure;
use crate::nsctl::outcome::Outcome;
use crate::nsctl::output;

/// The options of both tools.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Options {
    host: Option<String>,
    /// Port as Python's `int` reads it.
    port: Option<i64>,
    unixsocket: Option<String>,
    key: Option<String>,
    verbose: bool,
    /// The command and its arguments.
    words: Vec<String>,
}

impl From<Parsed> for Options {
    fn from(parsed: Parsed) -> Self {
        let text = |long| parsed.text(long).map(str::to_owned);
        Self {
            host: text("--host"),
            port: parsed.int("--port"),
            unixsocket: text("--unixsocket"),
            key: text("--key"),
            verbose: parsed.has("--verbose"),
            words: parsed.words,
        }
    }
}

/// Runs the tool of this name with these arguments.
pub(crate) async fn run(tool: ProgramName, arguments: &[std::ffi::OsString]) -> ExitCode {
    let arguments: Vec<String> = arguments
        .iter()
        .map(|argument| argument.to_string_lossy().into_owned())
        .collect();
    match run_tool(&tool, &arguments).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(stop) => stop.end(),
    }
}

async fn run_tool(tool: &ProgramName, arguments: &[String]) -> Result<(), Stop> {
    let (mut config, complaint) = environment::configure(tool.family)?;
    let options = match tool.family {
        Family::Pyro4 => {
            let parsed = command_lines::PYRO4.parse(&tool.text, arguments)?;
            with_key(tool, parsed.into())?
        }
        Family::Pyro5 => {
            let parsed = command_lines::PYRO5.parse(&tool.text, arguments)?;
            let mut options = Options::from(parsed);
            // An empty host means none, because that is the option's default.
            options.host = options.host.filter(|host| !host.is_empty());
            options
        }
    };
    config.connect.protocol = Protocol::Only(tool.family);
    config.connect.hmac_key = options.key.as_deref().and_then(hmac_key);
    let say = |line: &str| output::line(line, &mut io::stdout().lock());
    if options.verbose {
        say("Locating name server...")?;
    }
    if let Some(complaint) = complaint {
        return Ok(say(&complaint)?);
    }
    let mut name_server = match locate(&options, &config).await {
        Ok(name_server) => name_server,
        Err(error) => return Ok(say(&Failure::Locate(error).line())?),
    };
    if options.verbose {
        say(&format!("Name server found: {}", name_server.uri()))?;
    }
    match run_command(tool.family, &options.words, &mut name_server).await? {
        Ok(outcome) => output::show(&outcome, Format::Text)?,
        Err(failure) => {
            say(&failure.line())?;
            if tool.family == Family::Pyro5 {
                return Err(Stop::Traceback(failure.traceback_end()));
            }
        }
    }
    if options.verbose {
        say("Done.")?;
    }
    Ok(())
}

/// Applies Pyro4's rules for the key, and then those for the command, which Pyro4 checks last.
fn with_key(tool: &ProgramName, mut options: Options) -> Result<Options, Stop> {
    let has_key = options.key.as_ref().is_some_and(|key| !key.is_empty());
    if has_key {
        output::error_line(&format!("{}: {KEY_WARNING}", tool.text));
    }
    if let Some(key) = std::env::var_os("PYRO_HMAC_KEY") {
        if has_key {
            return Err(Stop::Exit(TWO_KEYS.to_owned()));
        }
        options.key = Some(key.to_string_lossy().into_owned());
    }
    match options.words.first() {
        Some(command) if command_lines::PYRO4.commands.contains(&command.as_str()) => Ok(options),
        _ => Err(command_lines::PYRO4.mistake(&tool.text, "invalid or missing command")),
    }
}

async fn locate(options: &Options, config: &Config) -> Result<NameServer, ClientError> {
    let port = match options.port {
        None => None,
        Some(port) => {
            let port = u16::try_from(port);
            Some(port.map_err(|_| ClientError::NotLocated { attempts: vec![] })?)
        }
    };
    let socket = options.unixsocket.as_ref().filter(|path| !path.is_empty());
    let socket = socket.map(|path| format!("./u:{path}"));
    let host = socket.as_ref().or(options.host.as_ref());
    locate_ns_as_pyro(host.map(String::as_str), port, config).await
}

/// Runs the command at the start of `words`. The inner error is one that the tool reports.
async fn run_command(
    family: Family,
    words: &[String],
    name_server: &mut NameServer,
) -> Result<Result<Outcome, Failure>, Stop> {
    let Some((command, arguments)) = words.split_first() else {
        return Err(Stop::Exit("no command".into()));
    };
    Ok(match command.as_str() {
        "ping" => Ping { name: None }.run(name_server).await,
        "list" => {
            let prefix = arguments.first().cloned();
            let (meta, health) = (vec![], None);
            List {
                prefix,
                meta,
                health,
            }
            .run(name_server)
            .await
        }
        "listmatching" => {
            let pattern = one(arguments, "pattern")?;
            ListMatching { pattern }.run(name_server).await
        }
        "lookup" => {
            let name = one(arguments, "name")?;
            let is_original = true;
            Lookup { name, is_original }.run(name_server).await
        }
        "register" => {
            let [name, uri] = arguments else {
                return Err(Stop::Exit("requires two arguments: name uri".into()));
            };
            let command = Register {
                name: name.clone(),
                uri: uri.clone(),
                ..Register::default()
            };
            command.run(name_server).await
        }
        "remove" => {
            let name = one(arguments, "name")?;
            let if_revision = None;
            Remove { name, if_revision }.run(name_server).await
        }
        "removematching" => {
            let pattern = one(arguments, "pattern")?;
            RemoveMatching::remove(&pattern, name_server, &mut Confirm::AskOnStdout).await
        }
        "setmeta" => {
            let Some((name, tags)) = arguments.split_first() else {
                return Err(Stop::Exit(match family {
                    Family::Pyro4 => {
                        "requires at least 2 arguments: uri and zero or more meta tags".into()
                    }
                    Family::Pyro5 => "requires arguments: uri and zero or more meta tags".into(),
                }));
            };
            let command = SetMetadata {
                name: name.clone(),
                tags: tags.to_vec(),
            };
            command.run(name_server).await
        }
        "listmeta_all" | "yplookup_all" => {
            let tags = some_tags(arguments)?;
            YplookupAll { tags }.run(name_server).await
        }
        "listmeta_any" | "yplookup_any" => {
            let tags = some_tags(arguments)?;
            YplookupAny { tags }.run(name_server).await
        }
        other => return Err(Stop::Exit(format!("unknown command: {other}"))),
    })
}

fn one(arguments: &[String], what: &str) -> Result<String, Stop> {
    match arguments {
        [argument] => Ok(argument.clone()),
        _ => Err(Stop::Exit(format!("requires one argument: {what}"))),
    }
}

fn some_tags(arguments: &[String]) -> Result<Vec<String>, Stop> {
    match arguments {
        [] => Err(Stop::Exit(
            "requires at least one metadata tag argument".into(),
        )),
        tags => Ok(tags.to_vec()),
    }
}
