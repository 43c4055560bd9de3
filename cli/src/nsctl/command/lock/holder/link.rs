//! The connection between `nsctl` and the guard of its command.
//!
//! It is a pair of unix sockets. `nsctl` first sends its standard input and the command. After that, each message is a line of
//! JSON. Both sides run the same executable, so the format need not be stable.

use std::ffi::{OsStr, OsString};
use std::io::{self, IoSlice, IoSliceMut, Read, Write};
use std::marker::PhantomData;
use std::mem::MaybeUninit;
use std::net::Shutdown;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt, BufReader, Lines};

/// A message to the guard. Times are values of [`super::processes::now`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ToGuard {
    /// A renewal that was sent at this time has succeeded.
    Renewed(Duration),
    /// `nsctl` got this signal at this time, alone or with its process group.
    Signal {
        number: i32,
        time: Duration,
        is_for_group: bool,
    },
    /// The response to [`FromGuard::FlushSignals`]: all signals so far have been reported.
    SignalsFlushed,
}

/// A message from the guard.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum FromGuard {
    /// Asks `nsctl` to report all signals that it got. The guard needs them to know who else got a signal, when it gets one
    /// itself or the command exits.
    FlushSignals,
    /// The job has ended, and the guard exits.
    Ended(JobOutcome),
}

/// The result of a job.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct JobOutcome {
    /// The exit code of the command, or the reason why the job was stopped.
    pub(super) code: Result<u8, String>,
    /// A description of the processes that could not be killed.
    pub(super) survivors: Option<String>,
}

/// The sending half of the connection. It never blocks.
pub(super) struct Sender<T> {
    socket: UnixStream,
    message_type: PhantomData<T>,
}

/// The receiving half of the connection.
pub(super) struct Receiver<T> {
    lines: Lines<BufReader<tokio::net::UnixStream>>,
    message_type: PhantomData<T>,
}

impl<T: Serialize> Sender<T> {
    /// Returns false if the other side has exited, or has long stopped reading.
    pub(super) fn send(&self, message: &T) -> bool {
        let line = serde_json::to_string(message).unwrap_or_default() + "\n";
        (&self.socket).write_all(line.as_bytes()).is_ok()
    }

    pub(super) fn close(&self) {
        // Ignore the error that occurs if the other side has exited.
        let _ = self.socket.shutdown(Shutdown::Write);
    }
}

impl<T: DeserializeOwned> Receiver<T> {
    /// Returns `None` once the other side has closed the connection.
    pub(super) async fn next(&mut self) -> Option<T> {
        let line = self.lines.next_line().await.ok().flatten()?;
        serde_json::from_str(&line).ok()
    }
}

fn split<S, R>(socket: UnixStream) -> io::Result<(Sender<S>, Receiver<R>)> {
    socket.set_nonblocking(true)?;
    let reader = BufReader::new(tokio::net::UnixStream::from_std(socket.try_clone()?)?);
    let sender = Sender {
        socket,
        message_type: PhantomData,
    };
    let receiver = Receiver {
        lines: reader.lines(),
        message_type: PhantomData,
    };
    Ok((sender, receiver))
}

/// Creates the pair of sockets. Returns that of `nsctl`, and the one that becomes the standard input of the guard. The standard
/// input of `nsctl`, which the command is to get, is sent ahead with `SCM_RIGHTS`.
pub(super) fn open() -> io::Result<(UnixStream, OwnedFd)> {
    let (own, other) = UnixStream::pair()?;
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let stdin = io::stdin();
    let files = [stdin.as_fd()];
    let mut control = SendAncillaryBuffer::new(&mut space);
    control.push(SendAncillaryMessage::ScmRights(&files));
    sendmsg(
        &own,
        &[IoSlice::new(b"0")],
        &mut control,
        SendFlags::empty(),
    )?;
    Ok((own, other.into()))
}

/// Sends the command to a running guard: a length, and the words with zero bytes between them.
///
/// The command is not among the arguments of the guard, because `pkill -9 -f SCRIPT` would then kill the guard with `nsctl`.
pub(super) fn send_command(
    mut own: UnixStream,
    command: &[OsString],
) -> io::Result<(Sender<ToGuard>, Receiver<FromGuard>)> {
    let words = command.join(OsStr::new("\0"));
    // Ignore the error that occurs if the guard has died. The receiver then reports the closed connection.
    let _ = own.write_all(&[&words.len().to_ne_bytes(), words.as_bytes()].concat());
    split(own)
}

fn read_command(mut own: &UnixStream) -> io::Result<Vec<OsString>> {
    let mut len = [0; size_of::<usize>()];
    own.read_exact(&mut len)?;
    let mut bytes = vec![0; usize::from_ne_bytes(len)];
    own.read_exact(&mut bytes)?;
    let words = bytes.split(|it| *it == 0);
    Ok(words.map(|it| OsStr::from_bytes(it).into()).collect())
}

/// The guard's side of the connection, and what it has received first.
pub(super) struct Accepted {
    pub(super) to_nsctl: Sender<FromGuard>,
    pub(super) from_nsctl: Receiver<ToGuard>,
    /// The standard input for the command.
    pub(super) stdin: OwnedFd,
    pub(super) command: Vec<OsString>,
}

/// Receives in the guard what [`open`] and [`send_command`] have sent.
pub(super) fn accept() -> io::Result<Accepted> {
    let own = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(
        &own,
        &mut [IoSliceMut::new(&mut [0])],
        &mut control,
        RecvFlags::empty(),
    )?;
    let stdin = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    // Duplicate the descriptor to set close-on-exec. Otherwise the command would inherit it a second time.
    let stdin = stdin.ok_or(io::ErrorKind::InvalidInput)?.try_clone()?;
    let command = read_command(&own)?;
    let (to_nsctl, from_nsctl) = split(own)?;
    Ok(Accepted {
        to_nsctl,
        from_nsctl,
        stdin,
        command,
    })
}
