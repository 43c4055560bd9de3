//! Who else may read or change a file of secrets or rules, and how an operator changes that.

use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use rustix::fs::{StatVfsMountFlags, statvfs};

/// Refuses a file that other users can read or change, as ssh does. Only Windows returns a warning instead.
///
/// # Errors
/// A text for operators.
pub(crate) fn check_secret(file: &str, metadata: &Metadata) -> Result<Option<String>, String> {
    // The mode of a pipe, or of a file that a service manager passes, says nothing.
    if !metadata.is_file() {
        return Ok(None);
    }
    let user = rustix::process::geteuid().as_raw();
    let group = rustix::process::getegid().as_raw();
    let new_group = Some(group).filter(|group| *group != metadata.gid());
    check_mode(
        file,
        metadata.mode() & 0o7777,
        metadata.uid(),
        user,
        new_group,
    )
    .map(|()| None)
}

/// Refuses a file that other users can change. Only Windows returns a warning instead.
///
/// # Errors
/// A text for operators.
pub(crate) fn check_rules(file: &str, metadata: &Metadata) -> Result<Option<String>, String> {
    let mode = metadata.mode() & 0o7777;
    if metadata.is_file() && mode & 0o022 != 0 {
        return Err(format!(
            "{file} has mode {mode:04o}, so other users of this machine can change the rules; {}",
            advice(
                file.as_ref(),
                "chmod go-w",
                "defaultMode: 0444",
                "mode: 0444"
            )
        ));
    }
    Ok(None)
}

/// Returns the warning about a private key that all users can read.
pub(crate) fn key_warning(file: &Path) -> Option<String> {
    let mode = file.metadata().ok()?.mode() & 0o7777;
    (mode & 0o004 != 0).then(|| {
        format!(
            "{} has mode {mode:04o}, so every user of this machine can read the private key; {}",
            file.display(),
            advice(
                file,
                "chmod 600",
                "defaultMode: 0440 and fsGroup",
                "mode: 0400"
            )
        )
    })
}

/// Returns the advice to run `command`, or for a read-only mount, where that fails, what to write in its description.
fn advice(file: &Path, command: &str, kubernetes: &str, compose: &str) -> String {
    if !statvfs(file).is_ok_and(|mount| mount.f_flag.contains(StatVfsMountFlags::RDONLY)) {
        return format!("run {command} {}", file.display());
    }
    format!(
        "it is on a read-only mount, so change it where it comes from: `{kubernetes}` in Kubernetes, `{compose}` for a \
         secret of Compose, or {command} on the file that is mounted"
    )
}

/// Judges the mode and the owner of a file for a process of `user`.
///
/// A file of root may be readable by its group, as PostgreSQL allows it too: this is how Kubernetes passes a secret to a
/// process that is not root. `new_group` is the group of the process, if the file has another.
fn check_mode(
    file: &str,
    mode: u32,
    owner: u32,
    user: u32,
    new_group: Option<u32>,
) -> Result<(), String> {
    let is_passed_by_root = owner == 0 && user != 0;
    let (forbidden, chmod, kubernetes) = if is_passed_by_root {
        (0o037, "chmod 640", "defaultMode: 0440 and fsGroup")
    } else {
        (0o077, "chmod 600", "defaultMode: 0400")
    };
    if mode & forbidden != 0 {
        // Neither advice may lock the server itself out.
        let command = match new_group.filter(|_| is_passed_by_root) {
            Some(group) => format!("chgrp {group} {file} && {chmod}"),
            None => chmod.to_owned(),
        };
        let is_for_a_service = owner == 0 && new_group.is_some() && mode & 0o037 == 0;
        let as_service = match is_for_a_service {
            true => {
                "if the server runs as a user of the file's group, run this command as that user too (sudo -u); otherwise, "
            }
            false => "",
        };
        return Err(format!(
            "{file} has mode {mode:04o}, so other users of this machine can use the key; {as_service}{}",
            advice(file.as_ref(), &command, kubernetes, "mode: 0400")
        ));
    }
    if owner != user && owner != 0 {
        let (chown, run_as) = (format!("chown {user}"), format!("runAsUser: {owner}"));
        return Err(format!(
            "{file} belongs to user {owner}, who can use the key, and this process runs as user {user}; if the server \
             runs as user {owner}, run this command as that user too (sudo -u); otherwise, {}",
            advice(file.as_ref(), &chown, &run_as, &format!("uid: \"{user}\""))
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_advice_leaves_the_file_readable_for_the_service() {
        let as_service = check_mode("key", 0o644, 0, 104, Some(107)).expect_err("open");
        assert!(
            as_service.ends_with("run chgrp 107 key && chmod 640 key"),
            "{as_service}"
        );
        let as_root = check_mode("key", 0o640, 0, 0, Some(0)).expect_err("open");
        assert!(as_root.contains("(sudo -u)"), "{as_root}");
    }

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
            let found = check_mode("key", mode, owner, user, None);
            assert_eq!(
                found.is_ok(),
                is_accepted,
                "{mode:o} {owner} {user}: {found:?}"
            );
        }
    }
}
