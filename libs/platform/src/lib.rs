//! What differs between the files and the limits of Unix and those of Windows. For sockets, see `hearth_net::platform`.
//!
//! Both systems have the same functions here, so their callers have no conditions. Windows has no modes: there, a mode that
//! keeps other users out becomes an access control list. The crate serves only Hearth's own, and its items may change in any
//! release.

mod extend;
#[cfg(any(windows, test))]
pub mod powershell;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

use std::fs::{self, File, Metadata};
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// These avoid Windows' form `\\?\C:\…`, which neither RocksDB nor a person reads.
pub use dunce::{canonicalize, simplified};

pub use self::extend::{extend, open_to_extend};
#[cfg(unix)]
pub use self::unix::*;
#[cfg(windows)]
pub use self::windows::*;

/// True if paths begin with a drive, have backslashes, and have no colons in their names.
pub const HAS_DRIVES: bool = cfg!(windows);

/// The number of further attempts on a file that another program holds, and the pause before each.
const RETRY_COUNT: usize = 50;
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What tells a file from others, and from its earlier states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stamp {
    /// Equal for all names of one file.
    pub identity: (u64, u64),
    /// The length in bytes.
    pub len: u64,
    /// The time of the last write. See [`HAS_PROMPT_WRITE_TIMES`].
    pub modified: Option<SystemTime>,
    /// On Unix, the time of the last change of the content or of the rights.
    pub changed: (i64, i64),
}

impl Stamp {
    /// Looks at the file that `path` leads to. That releases none of this process's locks on it.
    ///
    /// # Errors
    /// The system's own.
    pub fn of(path: &Path) -> io::Result<Self> {
        stamp_at(path)
    }

    /// Looks at an open file, whatever name it has by now.
    ///
    /// # Errors
    /// The system's own.
    pub fn of_open(file: &File) -> io::Result<Self> {
        stamp_of(file)
    }

    fn new(file: &Metadata, identity: (u64, u64), changed: (i64, i64)) -> Self {
        Self {
            identity,
            len: file.len(),
            modified: file.modified().ok(),
            changed,
        }
    }
}

/// Repeats an operation for up to a second while another program holds its file. On Windows, virus scanners and indexers do.
///
/// # Errors
/// That of the last attempt.
pub fn patiently<T>(operation: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry(is_held, operation)
}

fn retry<T>(
    is_passing: fn(&io::Error) -> bool,
    mut operation: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    for _ in 0..RETRY_COUNT {
        match operation() {
            Err(error) if is_passing(&error) => std::thread::sleep(RETRY_PAUSE),
            done => return done,
        }
    }
    operation()
}

/// Runs [`fs::rename`] [`patiently`].
///
/// # Errors
/// The system's own.
pub fn rename(from: impl AsRef<Path>, to: impl AsRef<Path>) -> io::Result<()> {
    patiently(|| fs::rename(&from, &to))
}

/// Runs [`fs::remove_file`] [`patiently`].
///
/// # Errors
/// The system's own.
pub fn remove_file(path: impl AsRef<Path>) -> io::Result<()> {
    patiently(|| fs::remove_file(&path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_held_file_gets_further_attempts_and_not_for_ever() {
        use io::ErrorKind::{NotFound, ResourceBusy};
        let attempts = |failure_count, kind: io::ErrorKind| {
            let mut count = 0;
            let operation = || {
                count += 1;
                (count > failure_count).then_some(()).ok_or(kind.into())
            };
            (
                retry(|it| it.kind() == ResourceBusy, operation).is_ok(),
                count,
            )
        };
        assert_eq!(attempts(3, ResourceBusy), (true, 4));
        assert_eq!(attempts(3, NotFound), (false, 1));
        assert_eq!(attempts(1000, ResourceBusy), (false, 51));
    }

    #[test]
    fn a_file_keeps_its_identity_under_another_name() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second] = ["first", "second"].map(|it| folder.path().join(it));
        let file = File::create(&first).unwrap();
        rename(&first, &second).unwrap();
        File::create(&first).unwrap();
        let identity = Stamp::of_open(&file).unwrap().identity;
        assert_eq!(Stamp::of(&second).unwrap().identity, identity);
        assert_ne!(Stamp::of(&first).unwrap().identity, identity);
    }
}
