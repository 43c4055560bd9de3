//! What differs between Linux, macOS and Windows. See also `hearth_platform` for files.

#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;
use super::failure::{Failure, invalid};

/// A locale with UTF-8 that every installation has.
pub(crate) const UTF8_LOCALE: &str = match cfg!(target_os = "linux") {
    true => "C.UTF-8",
    false => "en_US.UTF-8",
};

/// Refuses `nsctl lock` on a `system`, as Rust names it, that cannot make a process the parent of its orphaned descendants.
pub(crate) fn check_lock(system: &str) -> Result<(), Failure> {
    match system {
        "linux" => Ok(()),
        _ => Err(invalid(
            "nsctl lock needs Linux: this system cannot follow the processes that a command leaves behind, so they \
             could run on beside the next holder",
            "run it on Linux, or use hearth.elect in the Python program",
        )),
    }
}

/// Refuses `nsctl cluster apply` on a `system` on which Ansible does not run.
pub(crate) fn check_apply(system: &str) -> Result<(), Failure> {
    match system {
        "windows" => Err(invalid(
            "nsctl cluster apply needs Ansible, which does not run on Windows; nothing was changed",
            "copy the directory to Linux or into WSL 2, and run it there",
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_linux_may_lock() {
        assert!(check_lock("linux").is_ok());
        let Err(Failure::Explained {
            reason,
            hint,
            exit_code,
        }) = check_lock("macos")
        else {
            panic!("not refused");
        };
        assert!(reason.contains("needs Linux") && hint.contains("hearth.elect"));
        assert_eq!(exit_code, 2);
    }
}
