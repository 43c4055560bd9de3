//! Binds a unix socket, and removes its file at the end.

use super::{BACKLOG, listen_error};
use crate::error::NodeError;
use socket2::{Domain, Socket, Type};
use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::fs::{FileTypeExt, MetadataExt};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use tokio::net::UnixListener;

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
    let socket = match listen_unix(path, mode) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            let kind = match std::fs::symlink_metadata(path) {
                // Its server is just stopping.
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(in_use()),
                found => found.map_err(failed)?.file_type(),
            };
            if !kind.is_socket() {
                return Err(NodeError::NoSocket {
                    path: path.to_owned(),
                });
            }
            // A process that crashed leaves its file behind, and connections to it are refused.
            match UnixStream::connect(path) {
                Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
                    tracing::info!(path = %path.display(), "replacing the unix socket of a process that has exited");
                    std::fs::remove_file(path).map_err(failed)?;
                    listen_unix(path, mode)
                }
                _ => return Err(in_use()),
            }
        }
        other => other,
    }
    .map_err(|source| listen_error(path.display().to_string(), UNIX_OPTION, source))?;
    let file = SocketFile::new(path).map_err(failed)?;
    let listener = UnixListener::from_std(socket.into()).map_err(failed)?;
    Ok((listener, file))
}

fn listen_unix(path: &Path, mode: Option<u32>) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&socket2::SockAddr::unix(path)?)?;
    if let Some(mode) = mode {
        // The file exists, but refuses clients until the socket listens.
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// The file of a unix socket that this process created. Dropping it removes the file, unless another process
/// has created its own at the same path since.
#[derive(Debug)]
pub(crate) struct SocketFile {
    path: PathBuf,
    device: u64,
    inode: u64,
}

impl SocketFile {
    pub(super) fn new(path: &Path) -> io::Result<Self> {
        let metadata = std::fs::symlink_metadata(path)?;
        Ok(Self {
            path: path.to_owned(),
            device: metadata.dev(),
            inode: metadata.ino(),
        })
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        let is_ours = std::fs::symlink_metadata(&self.path)
            .is_ok_and(|metadata| metadata.dev() == self.device && metadata.ino() == self.inode);
        if is_ours && let Err(error) = std::fs::remove_file(&self.path) {
            tracing::warn!(path = %self.path.display(), %error, "cannot remove the unix socket");
        }
    }
}
