//! What Windows has in place of `unix.rs` and `file_mode.rs`, which describe these items.

use std::ffi::OsStr;
use std::fs::{File, FileType, OpenOptions};
use std::io::{self, Read};
use std::path::Path;
use std::time::Duration;

use hearth_net::platform::{NO_UNIX_SOCKETS, UnixListener};
use rustix::io::Errno;
use tokio::signal::windows::{self, CtrlBreak, CtrlC, CtrlClose};

use super::Limits;

pub(crate) use std::os::windows::io::AsHandle as AsStream;

pub(crate) const EAI_NONAME: i32 = 11001;
pub(crate) const EAI_AGAIN: i32 = 11002;
pub(crate) const EAI_NODATA: i32 = 11004;

pub(crate) const NO_FILE: &[Errno] = &[Errno::MFILE];
pub(crate) const NO_MEMORY: &[Errno] = &[Errno::NOBUFS];

/// A signal of Unix, by its number.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SignalKind(i32);

impl SignalKind {
    pub(crate) fn hangup() -> Self {
        Self(1)
    }

    pub(crate) fn interrupt() -> Self {
        Self(2)
    }

    pub(crate) fn terminate() -> Self {
        Self(15)
    }

    pub(crate) fn as_raw_value(self) -> i32 {
        self.0
    }
}

/// The events of a console that stand for a signal. None stands for SIGHUP.
#[derive(Debug)]
pub(crate) enum Signal {
    Interrupt(CtrlC),
    Terminate(CtrlBreak, CtrlClose),
    Never,
}

pub(crate) fn signal(kind: SignalKind) -> io::Result<Signal> {
    Ok(if kind == SignalKind::interrupt() {
        Signal::Interrupt(windows::ctrl_c()?)
    } else if kind == SignalKind::terminate() {
        Signal::Terminate(windows::ctrl_break()?, windows::ctrl_close()?)
    } else {
        Signal::Never
    })
}

impl Signal {
    pub(crate) async fn recv(&mut self) -> Option<()> {
        match self {
            Self::Interrupt(pressed) => pressed.recv().await,
            Self::Terminate(pressed, closed) => tokio::select! {
                it = pressed.recv() => it,
                it = closed.recv() => it,
            },
            Self::Never => std::future::pending().await,
        }
    }
}

pub(crate) fn ignored_signals() -> u64 {
    0
}

pub(crate) fn has_pending_stop(_: u32) -> bool {
    false
}

pub(crate) fn enable_colours() -> bool {
    nu_ansi_term::enable_ansi_support().is_ok()
}

pub(crate) fn survive_long_files() -> io::Result<()> {
    Ok(())
}

pub(crate) fn limits() -> Limits {
    Limits::default()
}

pub(crate) fn is_in_background(_: impl AsStream) -> bool {
    false
}

pub(crate) use self::is_in_background as stops_at_write;

pub(crate) fn discard(mut input: impl Read) -> io::Result<()> {
    io::copy(&mut input, &mut io::sink()).map(drop)
}

pub(crate) fn open_log(
    options: &mut OpenOptions,
    path: &Path,
    mode: u32,
) -> io::Result<(File, bool)> {
    Ok((hearth_platform::open_with_mode(options, path, mode)?, false))
}

fn no_unix_sockets<T>() -> io::Result<T> {
    Err(io::Error::other(NO_UNIX_SOCKETS.unwrap_or_default()))
}

pub(crate) fn listen_unix(_: &Path, _: Option<u32>, _: i32) -> io::Result<UnixListener> {
    no_unix_sockets()
}

pub(crate) fn knock_unix(_: impl AsRef<Path>) -> io::Result<()> {
    no_unix_sockets()
}

pub(crate) fn is_socket(_: FileType) -> bool {
    false
}

pub(crate) fn notify(_: &OsStr, _: &[u8]) -> io::Result<usize> {
    Err(io::Error::other("hearthd is no service of Windows"))
}

pub(crate) fn time_for_manager() -> Option<String> {
    None
}

pub(crate) fn watchdog_enabled() -> Option<Duration> {
    None
}

/// A file that is open to others gets a warning and no refusal, because most inherit their rights from a directory.
pub(crate) mod file_mode {
    use std::fs::Metadata;
    use std::path::Path;

    use hearth_platform::{RIGHTS_TO_CHANGE, RIGHTS_TO_USE, command_to_revoke};

    pub(crate) fn check_secret(file: &str, _: &Metadata) -> Result<Option<String>, String> {
        Ok(key_warning(file.as_ref()))
    }

    pub(crate) fn check_rules(file: &str, _: &Metadata) -> Result<Option<String>, String> {
        Ok(warning(file.as_ref(), RIGHTS_TO_CHANGE, "change the rules"))
    }

    pub(crate) fn key_warning(file: &Path) -> Option<String> {
        warning(file, RIGHTS_TO_USE, "use the key")
    }

    fn warning(file: &Path, rights: u32, deed: &str) -> Option<String> {
        let command = command_to_revoke(file, rights).filter(|_| file.is_file())?;
        Some(format!(
            "{}: other users of this machine can {deed}; run {command}",
            file.display()
        ))
    }
}
