//! Binds a unix socket, and removes its file at the end.

use super::{BACKLOG, listen_error};
use crate::error::NodeError;
use crate::platform::{is_socket, knock_unix, listen_unix};
use hearth_net::platform::UnixListener;
use hearth_platform::Stamp;
use std::io;
use std::path::{Path, PathBuf};

const UNIX_OPTION: &str = "-u/--unixsocket";

pub(super) fn bind_unix(
    path: &Path,
    mode: Option<u32>,
) -> Result<(UnixListener, SocketFile), NodeError> {
    let in_use = || NodeError::InUse {
        address: format!("unix socket {}", path.display()),
        option: UNIX_OPTION,
    };
    let failed = |source| listen_error(path.display().to_string(), UNIX_OPTION, source);
    let listener = match listen_unix(path, mode, BACKLOG) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let kind = match std::fs::symlink_metadata(path) {
                // Its server is just stopping.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(in_use()),
                found => found.map_err(failed)?.file_type(),
            };
            if !is_socket(kind) {
                return Err(NodeError::NoSocket {
                    path: path.to_owned(),
                });
            }
            // A process that crashed leaves its file behind, and connections to it are refused.
            match knock_unix(path) {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    tracing::info!(path = %path.display(), "replacing the unix socket of a process that has exited");
                    std::fs::remove_file(path).map_err(failed)?;
                    listen_unix(path, mode, BACKLOG)
                }
                _ => return Err(in_use()),
            }
        }
        other => other,
    }
    .map_err(|source| listen_error(path.display().to_string(), UNIX_OPTION, source))?;
    let file = SocketFile::new(path).map_err(failed)?;
    Ok((listener, file))
}

/// The file of a unix socket that this process created. Dropping it removes the file, unless another process
/// has created its own at the same path since.
#[derive(Debug)]
pub(crate) struct SocketFile {
    path: PathBuf,
    identity: (u64, u64),
}

impl SocketFile {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        Ok(Self {
            path: path.to_owned(),
            identity: Stamp::of(path)?.identity,
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_ours = Stamp::of(&self.path).is_ok_and(|it| it.identity == self.identity);
        if is_ours && let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the unix socket");
        }
    }
}
