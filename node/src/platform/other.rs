//! What macOS and Windows have in place of `linux.rs`.

use std::io;

use socket2::Socket;

use super::ProcessNumbers;

const NEEDS_KEEPALIVED: &str =
    "a floating address needs keepalived, which runs only on Linux; leave this setting out";

pub(crate) const NO_FLOATING_ADDRESS: Option<&str> = Some(NEEDS_KEEPALIVED);

pub(crate) fn allow_absent_address(_: &Socket) -> io::Result<()> {
    Err(io::Error::other(NEEDS_KEEPALIVED))
}

pub(crate) fn machine_id() -> String {
    machine_uid::get().unwrap_or_default()
}

pub(crate) fn process_numbers() -> Option<ProcessNumbers> {
    None
}
