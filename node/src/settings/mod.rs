//! The settings of a node: command line, environment and file in, a checked [`NodeConfig`]
//! out.
//!
//! `hearth_settings` has the table of settings, reads their texts, and checks what needs no host. Here, `command_line` makes
//! the options, `checks`, `cluster`, `floating` and `tls` read what needs this machine, and `config` holds the result. `report`
//! prints it.

pub mod config;

pub(crate) mod checks;
pub(crate) mod cluster;
pub(crate) mod command_line;
pub(crate) mod floating;
pub(crate) mod paths;
pub(crate) mod provenance;
mod report;
mod secrets;
mod tls;

use std::ffi::OsString;

pub use hearth_settings::ConfigError;
use hearth_settings::{Options, Sources, table};
pub(crate) use hearth_settings::{founders, machine, parse};

use self::command_line::Parsed;
use self::config::{Bind, HttpAddress, NodeConfig, StorageLocation};
use crate::credentials::cluster_keys::{self, Purpose};

/// The request of a command line.
#[derive(Debug)]
pub enum Request {
    /// To print this text (help, version, the checked settings) and exit.
    Print(String),
    /// To run a node.
    Run {
        /// The configuration of the node.
        config: Box<NodeConfig>,
        /// Warnings about settings that do not have the effect that one might expect, for the log.
        notices: Vec<String>,
    },
}

/// Reads a command line, the environment, and the file that one of them names. `words` starts with the program's
/// name.
///
/// # Errors
/// [`ConfigError`] with every mistake in all of them.
pub fn load(
    words: impl IntoIterator<Item = OsString>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<Request, ConfigError> {
    let words: Vec<OsString> = words.into_iter().collect();
    let options = match command_line::read(words.clone()) {
        Parsed::Text(text) => return Ok(Request::Print(text)),
        Parsed::Options(options) => options,
    };
    let only_check = options.only_check;
    let (config, sources) = read(options, environment)?;
    if only_check {
        return Ok(Request::Print(report::report(&sources)));
    }
    let notices = sources.notices;
    Ok(Request::Run { config, notices })
}

/// Checks the file of tokens. A node that starts leaves it to its HTTP server, because a pipe can be read only once.
fn check_tokens(config: &NodeConfig, sources: &mut Sources) {
    let (Some(_), Some(file)) = (&config.http.bind, &config.http.token_file) else {
        return;
    };
    match cluster_keys::read(&file.to_string_lossy(), Purpose::Http) {
        Ok(found) => sources.notices.extend(found.warnings),
        Err(reason) => sources.mistake(&table::HTTP_TOKEN_FILE, reason),
    }
}

/// Reads the settings that were given, by name, and those of the environment. Returns the configuration and the
/// notices about it.
///
/// # Errors
/// [`ConfigError`] with every mistake in all of them.
pub(crate) fn load_given(
    given: Vec<(&'static str, String)>,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(Box<NodeConfig>, Vec<String>), ConfigError> {
    let options = Options {
        given,
        ..Options::default()
    };
    let (config, sources) = read(options, environment)?;
    Ok((config, sources.notices))
}

/// The settings of a node that the offline commands use.
#[derive(Debug)]
pub(crate) struct OfflineSettings {
    pub(crate) storage: StorageLocation,
    pub(crate) creates_parents: bool,
    pub(crate) node_id: Option<u64>,
    pub(crate) cluster_name: String,
    pub(crate) bind: Bind,
    pub(crate) http: Option<HttpAddress>,
    /// Warnings about the paths in the file.
    pub(crate) hints: Vec<String>,
}

/// Reads them as a node with `--config file` would. Opens no keys and no certificates, which may be lost.
///
/// # Errors
/// [`ConfigError`] with every setting that is unknown or not valid.
pub(crate) fn load_offline(
    file: &str,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<OfflineSettings, ConfigError> {
    let sources = Sources::read(Options::with_file(file), environment);
    let hints = sources.hints.clone();
    let sources = sources.finish()?;
    Ok(OfflineSettings {
        storage: checks::location(sources.get(&table::STORAGE)),
        creates_parents: sources.get(&table::CREATE_PARENTS),
        node_id: sources.given(&table::NODE_ID),
        cluster_name: sources.get(&table::CLUSTER_NAME),
        bind: sources.bind(),
        http: sources.given(&table::HTTP),
        hints,
    })
}

/// The log filter in a file of settings, for a node that runs.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct FoundFilter {
    /// The filter, or the default if the file has none.
    pub(crate) filter: String,
    /// Mistakes in other settings of the file. A node does not start with them.
    pub(crate) mistakes: Vec<String>,
}

/// Reads the log filter in a file of settings. Mistakes in other settings do not matter if the file has a valid filter.
/// Otherwise one of them may be the filter under a wrong name.
///
/// # Errors
/// Every mistake in the file.
pub(crate) fn log_filter_in(file: &str) -> Result<FoundFilter, String> {
    let sources = Sources::read(Options::with_file(file), std::iter::empty());
    let has_filter = sources.is_given(&table::LOG_LEVEL) && sources.is_valid(&table::LOG_LEVEL);
    if !has_filter && !sources.mistakes.is_empty() {
        return Err(sources.mistakes.join("; "));
    }
    Ok(FoundFilter {
        filter: sources.get(&table::LOG_LEVEL),
        mistakes: sources.mistakes,
    })
}

/// Reads and checks all sources.
fn read(
    options: Options,
    environment: impl IntoIterator<Item = (OsString, OsString)>,
) -> Result<(Box<NodeConfig>, Sources), ConfigError> {
    let only_check = options.only_check;
    let mut sources = Sources::read(options, environment);
    secrets::check_files(&mut sources);
    let config = Box::new(NodeConfig::read(&mut sources));
    if only_check {
        check_tokens(&config, &mut sources);
    }
    tls::check_certificates(&config, only_check, &mut sources);
    floating::check(&config, only_check, &mut sources);
    let admission = config.admission();
    // After another mistake, a key or a CA that was given may be missing from the configuration.
    if sources.mistakes.is_empty() {
        for reason in admission.rules.with(|access| admission.mistakes(access)) {
            sources.mistake(&table::ACCESS, reason);
        }
    }
    let mut sources = sources.finish()?;
    sources.notices.extend(admission.warnings());
    Ok((config, sources))
}

#[cfg(test)]
mod pyro_items_test;
#[cfg(test)]
mod reference_test;
#[cfg(test)]
#[path = "settings_test.rs"]
mod tests;
