//! The `hearthd` binary: arguments, logging and exit codes. The library does everything else.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use hearth_node::config::{self, ConfigError, Request};
use hearth_node::logging::Log;
use hearth_node::{NodeError, legacy, offline, prepare_process, start_ns_loop};
use hearth_originals::ProgramName;

/// The global allocator. The workspace's `Cargo.toml` gives the reason.
#[global_allocator]
static ALLOCATOR: hearth_allocator::Allocator = hearth_allocator::Allocator;

/// Exit code for an invalid configuration.
const EXIT_CONFIG: u8 = 2;
/// Exit code for any other error that keeps the server from running.
const EXIT_FAILURE: u8 = 1;
/// Exit code of a node that the cluster has removed: a restart does not help.
const EXIT_REMOVED: u8 = 3;

/// Exits without running the destructors of C++ libraries. After a second signal, or on a disk that hangs, a thread
/// may still be inside RocksDB, which aborts the process if its global objects are gone.
///
/// Standard output is not flushed, because a thread that waits for its reader may hold the lock. Whole lines are never
/// left in its buffer.
fn main() {
    let code = run();
    // `ExitCode` does not tell its number.
    let number = (0..=u8::MAX).find(|&it| ExitCode::from(it) == code);
    signal_hook::low_level::exit(number.unwrap_or(EXIT_FAILURE).into())
}

fn run() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    if let Some(name) = words.first().and_then(|it| ProgramName::of(it, "ns")) {
        name.name_process();
    }
    let only_prints = |word: &OsString| {
        ["-h", "--help", "-V", "--version"]
            .iter()
            .any(|it| word == it)
    };
    if !words.iter().any(only_prints)
        && let Err(error) = prepare_process()
    {
        return cannot_start(&error);
    }
    if let Some(ended) = legacy::run(&words).or_else(|| offline::run(&words)) {
        return ended;
    }
    let mut log = match Log::open() {
        Ok(log) => log,
        Err(error) => return cannot_start(&error),
    };
    let (mut config, notices) = match config::load(words, std::env::vars_os()) {
        Ok(Request::Run { config, notices }) => (*config, notices),
        Ok(Request::Print(text)) => {
            // A failure means that the reader of standard output is gone.
            let _ = std::io::stdout().write_all(text.as_bytes());
            return ExitCode::SUCCESS;
        }
        Err(ConfigError { mistakes }) => {
            for mistake in mistakes {
                log.say(&mistake);
            }
            log.say("see hearthd --help");
            return ExitCode::from(EXIT_CONFIG);
        }
    };
    if let Err(error) = log.start(&config.logging) {
        let file = config.logging.file.as_deref();
        let place = file.map_or("standard error".into(), Path::to_string_lossy);
        log.say(&format!("cannot log to {place}: {error}"));
        return ExitCode::from(EXIT_FAILURE);
    }
    let is_log_seen = !log.is_in_file() && tracing::enabled!(tracing::Level::WARN);
    for notice in notices {
        tracing::warn!("{notice}");
        if !is_log_seen {
            log.say(&format!("warning: {notice}"));
        }
    }
    config.has_own_banner = true;
    match start_ns_loop(config) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            log.say(&with_hint(error.to_string()));
            ExitCode::from(match error {
                NodeError::Removed(_) => EXIT_REMOVED,
                _ => EXIT_FAILURE,
            })
        }
    }
}

/// Adds the usual cause to an error about a read-only file system, if systemd has started this process. RocksDB and sqlite
/// give no more than a text.
fn with_hint(error: String) -> String {
    let text = error.to_ascii_lowercase();
    let is_read_only = text.contains("read-only") || text.contains("able to write");
    if !is_read_only || std::env::var_os("INVOCATION_ID").is_none() {
        return error;
    }
    format!(
        "{error}; if the service's unit forbids writing there, name the directory in ReadWritePaths= (systemctl edit hearthd)"
    )
}

fn cannot_start(error: &std::io::Error) -> ExitCode {
    let _ = writeln!(std::io::stderr(), "hearthd: cannot start: {error}");
    ExitCode::from(EXIT_FAILURE)
}
