//! The log of `hearthd`: lines on standard error or in a file, as text or as JSON.
//!
//! A failure of the log neither ends nor delays the service: lines go through a `LineQueue`.

pub(crate) mod drops;
pub(crate) mod line_queue;
pub(crate) mod log_file;

use std::borrow::Cow;
use std::io::{self, IsTerminal};
use std::panic::{self, PanicHookInfo};
use std::sync::OnceLock;
use std::time::Duration;

use tracing_subscriber::filter::ParseError;
use tracing_subscriber::{EnvFilter, reload};

use crate::config::{LogConfig, LogFormat};
use crate::logging::line_queue::LineQueue;
use crate::logging::log_file::{LogFile, NO_READER};
use crate::process::Unstopping;

/// The longest time that the end of the process waits for unwritten lines.
const LAST_LINES_TIMEOUT: Duration = Duration::from_millis(500);

type SetFilter = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// Replaces the filter of the log that [`Log::start`] has made that of the process.
static SET_FILTER: OnceLock<SetFilter> = OnceLock::new();

/// Standard error of a program, and its log. Dropping it waits for unwritten lines, up to 500 ms for each
/// stream.
#[derive(Debug)]
pub struct Log {
    stderr: LineQueue,
    file: Option<LineQueue>,
}

impl Log {
    /// Takes over standard error. Nothing is logged before [`Self::start`].
    ///
    /// # Errors
    /// The error of the operating system if the thread that writes cannot be started.
    pub fn open() -> io::Result<Self> {
        Ok(Self {
            stderr: LineQueue::start("hearth-stderr", Unstopping(io::stderr()), tell_dropped)?,
            file: None,
        })
    }

    /// Writes one line to standard error for the operator, regardless of the log's settings.
    pub fn say(&self, text: &str) {
        self.write(&format!("hearthd: {text}\n"));
    }

    /// Writes `text` to standard error as it is, regardless of the log's settings.
    pub(crate) fn write(&self, text: &str) {
        self.stderr.push(text.as_bytes());
    }

    /// Makes this the log of the process and logs panics. A program calls it once; a library must not call it.
    ///
    /// # Errors
    /// If the file cannot be opened and `may_fall_back` is false, if its thread cannot be started, or if the
    /// process already has a log.
    pub fn start(&mut self, config: &LogConfig) -> io::Result<()> {
        if let Some(path) = &config.file {
            match LogFile::open(path, None) {
                Ok(file) => {
                    if file.had_no_reader() {
                        self.say(&format!("warning: {}: {NO_READER}", path.display()));
                    }
                    self.file = Some(LineQueue::start("hearth-log", file, tell_dropped)?);
                }
                Err(error) if config.may_fall_back => self.say(&format!(
                    "cannot log to {}: {error}; logging to standard error",
                    path.display()
                )),
                Err(error) => return Err(error),
            }
        }
        let filter = env_filter(&config.filter).map_err(io::Error::other)?;
        let is_terminal =
            self.file.is_none() && io::stderr().is_terminal() && crate::platform::enable_colours();
        let builder = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(self.file.as_ref().unwrap_or(&self.stderr).clone())
            // Otherwise the subscriber reports errors on standard error, and panics if that is gone.
            .log_internal_errors(false)
            .with_ansi(is_terminal);
        let set_filter: SetFilter = match config.format {
            LogFormat::Text => {
                let builder = builder.with_filter_reloading();
                let handle = builder.reload_handle();
                builder.try_init().map_err(io::Error::other)?;
                Box::new(move |filter: EnvFilter| handle.reload(filter))
            }
            LogFormat::Json => {
                let builder = builder.json().flatten_event(true).with_filter_reloading();
                let handle = builder.reload_handle();
                builder.try_init().map_err(io::Error::other)?;
                Box::new(move |filter: EnvFilter| handle.reload(filter))
            }
        };
        // It is empty: a process has one log only.
        let _ = SET_FILTER.set(set_filter);
        panic::set_hook(Box::new(log_panic));
        Ok(())
    }

    /// Returns true if the log goes to a file and not to standard error.
    pub fn is_in_file(&self) -> bool {
        self.file.is_some()
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        for queue in self.file.iter().chain([&self.stderr]) {
            queue.flush(LAST_LINES_TIMEOUT);
        }
    }
}

/// Replaces the filter of the log of this process.
///
/// # Errors
/// A text for operators: the filter is not valid, or the log belongs to the program that embeds this library.
pub(crate) fn set_filter(filter: &str) -> Result<(), String> {
    let set = SET_FILTER
        .get()
        .ok_or("this program keeps its log itself")?;
    let filter = env_filter(filter).map_err(|error| error.to_string())?;
    set(filter).map_err(|error| error.to_string())
}

/// The targets of `info` lines that the level `warn` shows too. They report what is normal for a new server, but may be
/// the only sign of a mistake elsewhere: a new store, or a port on more interfaces than the settings name.
const NOTICES: [&str; 3] = [
    "hearth_raft::notice",
    "hearth_node::notice",
    "hearth_net::notice",
];

/// Parses a filter, and adds the [`NOTICES`] for which it has no directive.
fn env_filter(text: &str) -> Result<EnvFilter, ParseError> {
    let directives = || text.split(',').map(str::trim);
    let mut whole = text.to_owned();
    if directives().any(|it| it.eq_ignore_ascii_case("warn")) {
        for notice in NOTICES {
            let mut targets = directives().filter_map(|it| it.split('=').next());
            if !targets.any(|target| !target.is_empty() && notice.starts_with(target)) {
                whole += &format!(",{notice}=info");
            }
        }
    }
    EnvFilter::try_new(whole)
}

/// Maximum length of a client's text in a log line, in bytes.
const EXCERPT_LEN_MAX: usize = 256;

/// Returns a client's text, cut to [`EXCERPT_LEN_MAX`] bytes for a log line. Log it in a field of its own, as a
/// string value and not with `%`: a string value is written with quotes and escapes, so that it cannot pass for
/// another part of the line.
pub(crate) fn excerpt(text: &str) -> Cow<'_, str> {
    hearth_text::excerpt(text, EXCERPT_LEN_MAX)
}

fn tell_dropped(count: u64) {
    tracing::warn!(count, "log lines were dropped");
}

/// Logs a panic. Replaces the default hook, which writes to standard error and waits for its reader.
fn log_panic(info: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    tracing::error!(
        thread = thread.name().unwrap_or("unnamed"),
        reason = &*excerpt(info.payload_as_str().unwrap_or("no text")),
        place = info.location().map(tracing::field::display),
        "panic"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_level_warn_shows_notices_unless_their_crate_has_its_own_level() {
        for (text, count) in [
            ("warn,openraft=error", 3),
            ("warn,hearth_raft::rpc=debug", 3),
            ("warn,hearth_raft=error", 2),
            ("warn,hearth=off", 0),
            ("error", 0),
        ] {
            let filter = env_filter(text).unwrap().to_string();
            assert_eq!(filter.matches("::notice=info").count(), count, "{filter}");
        }
    }
}
