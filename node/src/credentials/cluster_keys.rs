//! The file of cluster keys, which is read at the start and on SIGHUP.

use std::fs::{File, Metadata};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;

use hearth_wire::admin;

/// Maximum length of the file in bytes. No file of keys is longer on purpose.
const FILE_LEN_MAX: u64 = 4096;

/// Reads the keys in a file, one per line. The first one is the key that this node proves.
///
/// # Errors
/// A text for operators if the file cannot be read, holds no keys or too many, or is open to other users.
pub(crate) fn read(file: &str) -> Result<Vec<Vec<u8>>, String> {
    let unreadable = |error: io::Error| format!("cannot read {file:?}: {error}");
    let opened = File::open(file).map_err(unreadable)?;
    check_access(file, &opened.metadata().map_err(unreadable)?)?;
    let mut content = Vec::new();
    opened
        .take(FILE_LEN_MAX + 1)
        .read_to_end(&mut content)
        .map_err(unreadable)?;
    if content.len() as u64 > FILE_LEN_MAX {
        return Err(format!(
            "{file} has more than {FILE_LEN_MAX} bytes, so it is probably not a file of keys"
        ));
    }
    let keys = admin::keys_of_file(&content);
    if keys.is_empty() {
        return Err(format!(
            "{file} is empty; create a key (openssl rand -hex 32) and give every node the same one"
        ));
    }
    if keys.len() > admin::KEY_COUNT_MAX {
        return Err(format!(
            "{file} has {} keys, one per line; at most {} can be valid at once",
            keys.len(),
            admin::KEY_COUNT_MAX
        ));
    }
    Ok(keys.into_iter().map(<[u8]>::to_vec).collect())
}

/// Refuses a file that other users can read or change, as ssh does.
fn check_access(file: &str, metadata: &Metadata) -> Result<(), String> {
    // The mode of a pipe, or of a file that a service manager passes, says nothing.
    if !metadata.is_file() {
        return Ok(());
    }
    let user = rustix::process::geteuid().as_raw();
    check_mode(file, metadata.mode() & 0o7777, metadata.uid(), user)
}

/// Judges the mode and the owner of a file for a process of `user`.
///
/// A file of root may be readable by its group, as PostgreSQL allows it too: this is how Kubernetes passes a secret to a
/// process that is not root.
fn check_mode(file: &str, mode: u32, owner: u32, user: u32) -> Result<(), String> {
    let is_passed_by_root = owner == 0 && user != 0;
    let (forbidden, proper) = if is_passed_by_root {
        (0o037, "640")
    } else {
        (0o077, "600")
    };
    if mode & forbidden != 0 {
        return Err(format!(
            "{file} has mode {mode:04o}, so other users of this machine can use the key; run chmod {proper} {file}"
        ));
    }
    if owner != user && owner != 0 {
        return Err(format!(
            "{file} belongs to user {owner}, who can use the key, and this process runs as user {user}; run \
             chown {user} {file}"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_may_read_only_a_file_that_root_passes_to_another_user() {
        for (mode, owner, user, is_accepted) in [
            (0o600, 1000, 1000, true),
            (0o400, 0, 0, true),
            (0o440, 0, 1000, true),
            (0o640, 0, 1000, true),
            (0o660, 0, 1000, false),
            (0o444, 0, 1000, false),
            (0o640, 0, 0, false),
            (0o640, 1000, 1000, false),
            (0o600, 1001, 1000, false),
        ] {
            let found = check_mode("key", mode, owner, user);
            assert_eq!(
                found.is_ok(),
                is_accepted,
                "{mode:o} {owner} {user}: {found:?}"
            );
        }
    }
}
