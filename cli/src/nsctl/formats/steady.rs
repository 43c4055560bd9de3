//! Reads files as of one moment, without a lock that their server would meet.

use std::path::PathBuf;
use std::time::Duration;

use hearth_platform::Stamp;

use super::sink::Stop;

const ATTEMPT_COUNT: u32 = 5;

/// Longer than a step of the clock by which files are stamped, so that a write after this pause changes the stamp.
const TICK: Duration = Duration::from_millis(20);

/// Calls `read` until none of the files, which need not exist, has changed meanwhile.
pub(super) fn steady<T>(
    files: &[PathBuf],
    mut read: impl FnMut() -> Result<T, Stop>,
) -> Result<T, Stop> {
    let stamps = || {
        let stamp = |file: &PathBuf| {
            Stamp::of(file)
                .ok()
                .map(|it| (it.identity, it.len, it.modified))
        };
        files.iter().map(stamp).collect::<Vec<_>>()
    };
    for _ in 0..ATTEMPT_COUNT {
        let before = stamps();
        std::thread::sleep(TICK);
        let result = read();
        if stamps() == before {
            return result;
        }
    }
    Err(Stop::fault(
        format!("this file changed during each of {ATTEMPT_COUNT} attempts to read it"),
        "stop its server, or use pyro4://HOST:PORT of that server as the source",
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_file_that_changes_is_read_again() {
        let folder = tempfile::tempdir().unwrap();
        let files = [folder.path().join("names")];
        let read_with_changes = |change_count| {
            let mut count = 0;
            steady(&files, || {
                count += 1;
                if count <= change_count {
                    fs::write(&files[0], "x".repeat(count))?;
                }
                Ok(count)
            })
        };
        assert_eq!(read_with_changes(2).unwrap(), 3);
        assert!(matches!(read_with_changes(99), Err(Stop::Fault { .. })));
    }
}
