//! Leaves the holder out on Windows, where `lock` refuses to run before it gets here.

#[cfg(unix)]
#[path = "holder/mod.rs"]
mod holder;

#[cfg(unix)]
pub(crate) use self::holder::{run, run_helper};

#[cfg(windows)]
pub(crate) async fn run(
    _: &super::options::Lock,
    _: &crate::nsctl::session::Session,
) -> Result<u8, crate::nsctl::failure::Failure> {
    Err(std::io::Error::from(std::io::ErrorKind::Unsupported).into())
}

#[cfg(windows)]
pub(crate) fn run_helper(_: &[std::ffi::OsString]) -> Option<std::process::ExitCode> {
    None
}
