//! Values that follow their files while the node runs: keys, tokens and access rules.
//!
//! A file is looked at every second, by its path, so it may be written in place, renamed over, or reached through a link that
//! is swapped, as Kubernetes does it. It is read once it has stayed the same from one look to the next.
//!
//! Files are read on a thread that may block, because clients are served meanwhile, and a network file system may never
//! answer. A pipe is good for one start only, so it is refused here.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hearth_platform::Stamp;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

/// The time between two looks at a file.
pub(super) const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time that a file may take.
const READ_DURATION_MAX: Duration = Duration::from_secs(10);

/// The content of a file that can be used.
#[derive(Debug)]
pub(crate) struct Found<T> {
    pub(crate) value: T,
    /// Texts for operators about what may not do what it seems to.
    pub(crate) warnings: Vec<String>,
}

/// A value in use that comes from a file.
pub(crate) trait Replaceable: Send + Sync + 'static {
    /// The content of the file.
    type Value: Send;

    /// Returns what the log calls the value, in the plural, and the option that names its file.
    fn names(&self) -> (&'static str, &'static str);

    /// Reads the file with the checks of a start. Blocks.
    ///
    /// # Errors
    /// A text for operators that names the file.
    fn read(&self, file: &str) -> Result<Found<Self::Value>, String>;

    /// Puts a value into use. Returns true if it is another one.
    fn replace(&self, value: Self::Value) -> bool;

    /// Returns the warnings about the value in use that depend on other settings.
    fn warnings(&self) -> Vec<String> {
        Vec::new()
    }
}

/// A value and its file.
#[derive(Debug)]
pub(crate) struct Followed<T> {
    file: String,
    value: Arc<T>,
    /// Locked while the file is read, so that the content of an earlier reading cannot replace that of a later one.
    last: Mutex<Reading>,
}

/// How a file was when it was read, and why it was not used.
#[derive(Debug)]
struct Reading {
    state: State,
    failure: Option<String>,
}

/// What changes when the content of a file does, or the right to use it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    File(Stamp),
    Missing,
    /// A pipe, for example.
    Other,
}

impl State {
    /// Blocks.
    pub(super) fn of(file: impl AsRef<Path>) -> Self {
        match fs::metadata(&file) {
            Ok(found) if found.is_file() => {
                Stamp::of(file.as_ref()).map_or(Self::Missing, Self::File)
            }
            Ok(_) => Self::Other,
            Err(_) => Self::Missing,
        }
    }
}

impl<T: Replaceable> Followed<T> {
    /// Takes a value that was read from `file`.
    pub(crate) fn new(file: String, value: T) -> Self {
        Self {
            file,
            value: Arc::new(value),
            // So a file is read once more, since it may have changed already, and a pipe is left alone.
            last: Mutex::new(Reading {
                state: State::Other,
                failure: None,
            }),
        }
    }

    /// Reads the file now, and logs the outcome.
    pub(crate) async fn read_again(&self) {
        let mut last = self.last.lock().await;
        let state = read(&self.file, |file| Ok(State::of(file))).await;
        let value = Arc::clone(&self.value);
        let found = match &state {
            Ok(_) => read(&self.file, move |file| value.read(file)).await,
            Err(reason) => Err(reason.clone()),
        };
        let failure = found.as_ref().err().cloned();
        let state = state.unwrap_or(last.state);
        *last = Reading { state, failure };
        self.take(found, true);
    }

    /// Reads the file whenever it has changed, and logs another value or a mistake.
    pub(crate) async fn follow(&self) -> ! {
        let mut before = None;
        loop {
            sleep(LOOK_INTERVAL).await;
            let Some(state) = self.look().await else {
                continue;
            };
            if before.replace(state) != Some(state) {
                continue;
            }
            let mut last = self.last.lock().await;
            // A failure may pass, as a lack of open files does. A reading that hangs would cost a thread each time.
            let may_pass = |failure: &String| *failure != too_slow(&self.file);
            if last.state == state && !last.failure.as_ref().is_some_and(may_pass) {
                continue;
            }
            let value = Arc::clone(&self.value);
            let reading = move |file: &str| {
                let found = value.read(file);
                // Somebody may have begun to write since the last look.
                (State::of(file) == state).then_some(found).transpose()
            };
            let Some(found) = read(&self.file, reading).await.transpose() else {
                continue;
            };
            let failure = found.as_ref().err().cloned();
            let before = std::mem::replace(&mut *last, Reading { state, failure });
            if found.is_ok() || before.failure != last.failure {
                // After a failure, the log also says that all is well again.
                self.take(found, before.failure.is_some());
            }
        }
    }

    /// Returns the state of the file. A file system that does not answer holds one thread, not one for each look.
    async fn look(&self) -> Option<State> {
        let file = self.file.clone();
        let mut looking = spawn_blocking(move || State::of(&file));
        if let Ok(state) = timeout(READ_DURATION_MAX, &mut looking).await {
            return state.ok();
        }
        self.take(Err(too_slow(&self.file)), false);
        looking.await.ok()
    }

    fn take(&self, found: Result<Found<T::Value>, String>, is_always_logged: bool) {
        let (file, (subject, option)) = (&self.file, self.value.names());
        match found {
            Ok(Found { value, warnings }) => {
                if self.value.replace(value) || is_always_logged {
                    for warning in [warnings, self.value.warnings()].concat() {
                        tracing::warn!("{warning}");
                    }
                    tracing::warn!(file, "{subject} were read again");
                }
            }
            Err(reason) => tracing::error!(option, reason, "{subject} stay as they were"),
        }
    }
}

/// Runs `parse` with the name of a regular file, on a thread that may block.
///
/// # Errors
/// A text for operators, also if the file is of another kind or takes longer than [`READ_DURATION_MAX`].
pub(crate) async fn read<T: Send + 'static>(
    file: &str,
    parse: impl FnOnce(&str) -> Result<T, String> + Send + 'static,
) -> Result<T, String> {
    let path = file.to_owned();
    let reading = spawn_blocking(move || {
        let metadata = fs::metadata(&path);
        let metadata = metadata.map_err(|error| format!("cannot read {path}: {error}"))?;
        if !metadata.is_file() {
            return Err(format!(
                "{path} is not a regular file, and only such a file can be read again; replace it, or restart the node"
            ));
        }
        parse(&path)
    });
    match timeout(READ_DURATION_MAX, reading).await {
        Ok(read) => read.map_err(|error| error.to_string())?,
        Err(_) => Err(too_slow(file)),
    }
}

fn too_slow(file: &str) -> String {
    format!("{file} could not be read within {READ_DURATION_MAX:?}")
}
