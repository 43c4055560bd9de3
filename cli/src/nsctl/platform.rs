//! What differs between Linux and macOS: only Linux can run `nsctl lock`.

use std::io;

use rustix::time::ClockId;

use super::exit_code::EXIT_USAGE;
use super::failure::Failure;

/// A clock that all processes share, and that goes on while the machine sleeps.
#[cfg(target_os = "linux")]
pub(crate) const SLEEPLESS_CLOCK: ClockId = ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
pub(crate) const SLEEPLESS_CLOCK: ClockId = ClockId::Monotonic;

/// A locale with UTF-8 that every installation has.
pub(crate) const UTF8_LOCALE: &str = match cfg!(target_os = "linux") {
    true => "C.UTF-8",
    false => "en_US.UTF-8",
};

/// Makes this process the parent of each descendant whose own parent exits.
pub(crate) fn adopt_orphans() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    return Ok(rustix::process::set_child_subreaper(Some(
        rustix::process::getpid(),
    ))?);
    #[cfg(not(target_os = "linux"))]
    Err(io::ErrorKind::Unsupported.into())
}

/// Refuses `nsctl lock` on a `system`, as Rust names it, that cannot [`adopt_orphans`].
pub(crate) fn check_lock(system: &str) -> Result<(), Failure> {
    match system {
        "linux" => Ok(()),
        _ => Err(Failure::Explained {
            reason: "nsctl lock needs Linux: this system cannot follow the processes that a command leaves behind, so they \
                     could run on beside the next holder"
                .into(),
            hint: "run it on Linux, or use hearth.elect in the Python program".into(),
            exit_code: EXIT_USAGE,
        }),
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
