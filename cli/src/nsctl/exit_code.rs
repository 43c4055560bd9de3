//! The exit codes of `nsctl`, apart from 0.

/// A failure that has no code of its own.
pub(crate) const EXIT_FAILED: u8 = 1;
/// Options and arguments that cannot be used like this.
pub(crate) const EXIT_USAGE: u8 = 2;
/// An entry or member that does not exist.
pub(crate) const EXIT_NOT_FOUND: u8 = 3;
/// A name or file that is taken, or a change that is refused.
pub(crate) const EXIT_CONFLICT: u8 = 4;
/// No name server was reached, or it has no quorum.
pub(crate) const EXIT_UNREACHABLE: u8 = 5;
/// The caller lacks a right.
pub(crate) const EXIT_DENIED: u8 = 6;
/// No answer in time; the code of `timeout`.
pub(crate) const EXIT_TIMED_OUT: u8 = 124;
