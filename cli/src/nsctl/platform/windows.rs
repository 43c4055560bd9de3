//! What Windows has in place of `unix.rs`, which describes these items.

use std::fs::{File, FileType, Metadata};
use std::future::pending;
use std::io::{self, Write};
use std::path::{Component, Path, Prefix};

use hearth_platform::{RIGHTS_TO_USE, command_to_revoke, powershell};
use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close};

pub(crate) const USERS_SETTINGS: (&str, &str) = ("APPDATA", "");

pub(crate) fn interruption() -> io::Result<impl Future<Output = ()>> {
    let (mut one, mut other) = (ctrl_c()?, ctrl_break()?);
    Ok(async move {
        tokio::select! {
            _ = one.recv() => {}
            _ = other.recv() => {}
        }
    })
}

pub(crate) fn end_of_terminal() -> io::Result<impl Future<Output = ()>> {
    let mut closed = ctrl_close()?;
    Ok(async move {
        closed.recv().await;
    })
}

/// A console stops no process.
pub(crate) fn suspend() -> io::Result<()> {
    Ok(())
}

pub(crate) struct Continued;

impl Continued {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self)
    }

    pub(crate) async fn next(&mut self) {
        pending().await
    }
}

/// Only the next write tells.
pub(crate) async fn output_closed() {
    pending().await
}

/// Such are `NUL`, `CON` and named pipes.
pub(crate) fn is_device(path: &Path) -> bool {
    let path = std::path::absolute(path).unwrap_or_default();
    matches!(path.components().next(), Some(Component::Prefix(it)) if matches!(it.kind(), Prefix::DeviceNS(name) if name.len() != 2))
}

pub(crate) fn is_pipe(_: FileType) -> bool {
    false
}

/// Pipes and devices look like files here, and refuse a sync or wait for their reader.
pub(crate) fn is_on_disk(_: &File) -> bool {
    false
}

pub(crate) fn is_standard_output(_: &Metadata) -> bool {
    false
}

pub(crate) fn has_record_lock(_: &File) -> bool {
    false
}

pub(crate) fn word(text: String) -> String {
    powershell::word(&text)
}

pub(crate) fn set_variables(variables: &[(&str, &str)]) -> String {
    let set =
        |(name, value): &(&str, &str)| format!("$env:{name} = {}", powershell::literal(value));
    Vec::from_iter(variables.iter().map(set)).join("; ")
}

/// FAT and some shares keep no access control lists.
pub(crate) fn warn_if_open(secret: &Path) {
    if let Some(command) = command_to_revoke(secret, RIGHTS_TO_USE) {
        let _ = writeln!(
            io::stderr(),
            "warning: other users of this machine can use {}; move it to another disk, or run {command}",
            secret.display()
        );
    }
}

/// Files have no modes here; see [`warn_if_open`].
pub(crate) fn open_mode(_path: &Path) -> Option<u32> {
    None
}

/// Only `cluster apply` needs this and the next function, and it does not run here.
pub(crate) fn process_name(pid: &str) -> String {
    pid.to_owned()
}

pub(crate) fn has_exited(_name: &str) -> bool {
    false
}
