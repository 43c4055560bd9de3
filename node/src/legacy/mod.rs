//! `pyro4-ns`, `pyro5-ns`, `pyro4-check-config` and `pyro5-check-config`: the behaviour of `hearthd` if it is started
//! under one of these names.
//!
//! Options, texts, streams and exit codes are those of the originals. A traceback has the first and the last line of
//! the original's, and between them the reason as `hearthd` gives it. `HEARTH_*` variables are read as by `hearthd`.

mod command_lines;
mod exception;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use hearth_originals::{Configuration, Given, KEY_WARNING, Parsed, ProgramName, Stop, TWO_KEYS};
use hearth_wire::{Family, Value, repr};

use crate::logging::Log;
use crate::node::start_ns_loop;
use crate::settings::{self, config::NodeConfig};

/// Runs the original program under whose name this one was started, and returns its exit code. `words` starts with
/// the program's name. Returns `None` if that is another name.
pub fn run(words: &[OsString]) -> Option<ExitCode> {
    let (name, arguments) = words.split_first()?;
    let text = |text: OsString| text.to_string_lossy().into_owned();
    let environment: Vec<(String, String)> = std::env::vars_os()
        .map(|(name, value)| (text(name), text(value)))
        .collect();
    if let Some(program) = ProgramName::of(name, "check-config") {
        let report = Configuration::read(program.family, &environment).map(|configuration| {
            let version = format!("none (hearthd {})", env!("CARGO_PKG_VERSION"));
            Stop::Text(configuration.report(&version, &place()))
        });
        return Some(report.unwrap_or_else(Stop::Traceback).end());
    }
    let program = ProgramName::of(name, "ns")?;
    let arguments: Vec<String> = arguments.iter().cloned().map(text).collect();
    Some(match load(&program, &arguments, environment) {
        Ok(loaded) => serve(loaded),
        Err(stop) => stop.end(),
    })
}

/// Returns the folder of this program.
fn place() -> String {
    let program = std::env::current_exe().unwrap_or_default();
    let folder = program.parent().unwrap_or(Path::new(""));
    folder.display().to_string()
}

/// What a command line asks for.
#[derive(Debug)]
struct Loaded {
    config: Box<NodeConfig>,
    /// Warnings of the original, for standard error.
    warnings: Vec<String>,
    /// Remarks about settings, for the log.
    notices: Vec<String>,
}

/// Reads environment and command line in the order of the originals: they report the first mistake only.
fn load(
    program: &ProgramName,
    arguments: &[String],
    environment: Vec<(String, String)>,
) -> Result<Loaded, Stop> {
    let family = program.family;
    let configuration = Configuration::read(family, &environment).map_err(Stop::Traceback)?;
    let options = command_lines::of(family).parse(&program.text, arguments)?;
    let mut warnings = Vec::new();
    if options.text("--key").is_some_and(|key| !key.is_empty()) {
        let warning = format!("{}: {KEY_WARNING}", program.text);
        if environment.iter().any(|(name, _)| name == "PYRO_HMAC_KEY") {
            return Err(Stop::Exit(format!("{warning}\n{TWO_KEYS}")));
        }
        warnings.push(warning);
    }
    exception::check(family, &options, &configuration)?;
    let environment = environment_of(family, &configuration, environment);
    let loaded = settings::load_given(given(&options), environment);
    let (mut config, mut notices) = loaded.map_err(|error| {
        let mistakes = error.mistakes.join("\n  ");
        Stop::Traceback(format!("ValueError: {mistakes}"))
    })?;
    if !options.words.is_empty() {
        let words = options.words.join(" ");
        notices.push(format!(
            "these arguments are not options and are ignored: {words}"
        ));
    }
    config.banner = family;
    Ok(Loaded {
        config,
        warnings,
        notices,
    })
}

/// Returns the options as texts of our settings, which have the same names. The last of several with one name comes
/// first, because the first text of a setting counts.
fn given(options: &Parsed) -> Vec<(&'static str, String)> {
    let setting = |(long, value): &(&'static str, Given)| {
        let text = match value {
            Given::Flag => "true".to_owned(),
            Given::Text(text) => text.clone(),
            Given::Int(number) => number.to_string(),
        };
        (long.trim_start_matches('-'), text)
    };
    // An empty key means that the environment has it.
    let counts = |(name, text): &(&str, String)| *name != "key" || !text.is_empty();
    let settings = options.given.iter().rev().map(setting);
    settings.filter(counts).collect()
}

/// Returns our own variables, and those of Pyro that the family reads, with the values that it understands.
fn environment_of(
    family: Family,
    configuration: &Configuration,
    environment: Vec<(String, String)>,
) -> Vec<(OsString, OsString)> {
    let variable = |wanted: &str| environment.iter().find(|(name, _)| name == wanted);
    let has_log = variable("PYRO_LOGLEVEL").is_some_and(|(_, level)| !level.is_empty());
    let needs_log_name = family == Family::Pyro5 && has_log && variable("PYRO_LOGFILE").is_none();
    let log_name = needs_log_name.then(|| ("PYRO_LOGFILE".to_owned(), "pyro5.log".to_owned()));
    let read = |(name, text): (String, String)| {
        let Some(item) = name.strip_prefix("PYRO_") else {
            return Some((name, text));
        };
        let value = match configuration.value(item) {
            Some(Value::List(_) | Value::Set(_)) => text,
            Some(value) => repr::text(value),
            None if item == "HMAC_KEY" => text,
            None => return None,
        };
        Some((name, value))
    };
    environment
        .into_iter()
        .filter_map(read)
        .chain(log_name)
        .map(|(name, value)| (name.into(), value.into()))
        .collect()
}

/// Runs the name server until a signal ends it.
fn serve(loaded: Loaded) -> ExitCode {
    let Loaded {
        config,
        warnings,
        notices,
    } = loaded;
    let started = Log::open().and_then(|mut log| {
        log.start(&config.logging)?;
        Ok(log)
    });
    let log = match started {
        Ok(log) => log,
        Err(error) => return Stop::from(error).end(),
    };
    for warning in warnings {
        log.write(&format!("{warning}\n"));
    }
    for notice in notices {
        tracing::info!("{notice}");
    }
    match start_ns_loop(*config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let (_, text, code) = exception::of(&error).parts();
            log.write(&text);
            ExitCode::from(code)
        }
    }
}

#[cfg(test)]
#[path = "legacy_test.rs"]
mod tests;
