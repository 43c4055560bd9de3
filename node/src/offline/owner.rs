//! The owner of the files that root makes with `recover` and `restore`: the user who runs the server must open them.

use std::fs;
use std::path::Path;

use hearth_platform::owner_beside_root;
use hearth_raft::offline::{NewCluster, OfflineError};
use hearth_storage::{DataFiles, StoreError};

use super::say;

/// Runs `work` on the data directory `dir`. If root runs it, the files that it leaves, also after a failure, go to
/// the owner of `dir`, or of its parent if `work` creates it.
pub(super) fn keeping(
    dir: &Path,
    work: impl FnOnce() -> Result<NewCluster, OfflineError>,
) -> Result<NewCluster, OfflineError> {
    let existing = fs::metadata(dir).ok();
    let is_new = existing.is_none();
    let owner = existing.or_else(|| fs::metadata(std::path::absolute(dir).ok()?.parent()?).ok());
    let Some((user, group)) = owner.as_ref().and_then(owner_beside_root) else {
        return work();
    };
    let done = work();
    if !dir.is_dir() {
        return done;
    }
    let give = || {
        DataFiles::of(dir).give_to(user, group)?;
        if is_new {
            hearth_platform::give(dir, (user, group)).map_err(|source| StoreError::Io {
                path: dir.to_owned(),
                source,
            })?;
        }
        Ok::<_, StoreError>(())
    };
    match (give(), done) {
        (Ok(()), done) => done,
        (Err(error), done) => {
            let text = format!(
                "cannot give the files to the owner of the directory: {error}; before the server \
                 starts, run chown -R {user}:{group} {}",
                dir.display()
            );
            let Err(failure) = done else {
                return Err(OfflineError::Refused(format!(
                    "the data directory is complete, but hearthd {text}"
                )));
            };
            say(&text);
            Err(failure)
        }
    }
}
