//! The connection between `nsctl` and the guard of its command.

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
pub(super) enum Order {
    /// A renewal that was sent at this time has succeeded.
    Renewed(Duration),
    /// `nsctl` got this signal at this time, alone or with its process group.
    Signal {
        number: i32,
        time: Duration,
        is_for_group: bool,
    },
    /// The answer to [`Report::Question`]: no more.
    Answer,
}

/// A message from the guard.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// Has `nsctl` got signals that it has not told of? They could explain an exit, or a signal to the guard.
    Question,
    /// The guard exits.
    Ended(End),
}

/// The end of a job.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct End {
    /// The exit code of the command, or the reason why the job was stopped.
    pub(super) code: Result<u8, String>,
    /// The processes that could not be killed.
    pub(super) survivors: Option<String>,
}

pub(super) struct Sender<T>(UnixStream, PhantomData<T>);

pub(super) struct Receiver<T>(Lines<BufReader<tokio::net::UnixStream>>, PhantomData<T>);

impl<T: Serialize> Sender<T> {
    /// Returns false if the other side has exited, or has long stopped reading.
    pub(super) fn send(&self, message: &T) -> bool {
        let line = serde_json::to_string(message).unwrap_or_default() + "\n";
        (&self.0).write_all(line.as_bytes()).is_ok()
    }

    pub(super) fn close(&self) {
        // It fails if the other side has exited.
        let _ = self.0.shutdown(Shutdown::Write);
    }
}

impl<T: DeserializeOwned> Receiver<T> {
    /// Returns `None` once the other side has closed the connection.
    pub(super) async fn next(&mut self) -> Option<T> {
        serde_json::from_str(&self.0.next_line().await.ok()??).ok()
    }
}

fn split<S, R>(socket: UnixStream) -> io::Result<(Sender<S>, Receiver<R>)> {
    socket.set_nonblocking(true)?;
    let reader = BufReader::new(tokio::net::UnixStream::from_std(socket.try_clone()?)?);
    Ok((
        Sender(socket, PhantomData),
        Receiver(reader.lines(), PhantomData),
    ))
}

/// Returns the side of `nsctl`, and the standard input for the guard. The real one travels as the first message.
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

/// Sends the command to a guard that runs: a length, and the words with zero bytes between them. As its arguments, they would
/// let `pkill -9 -f SCRIPT` kill the guard together with `nsctl`.
pub(super) fn begin(
    mut own: UnixStream,
    command: &[OsString],
) -> io::Result<(Sender<Order>, Receiver<Report>)> {
    let words = command.join(OsStr::new("\0"));
    // It fails if the guard has died, which the receiver then shows.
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

/// The side of the guard, the standard input for the command, and the command.
type Accepted = (Sender<Report>, Receiver<Order>, OwnedFd, Vec<OsString>);

/// Takes what [`open`] and [`begin`] have sent.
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
    // Unlike the received descriptor, a copy is closed when another program starts.
    let stdin = stdin.ok_or(io::ErrorKind::InvalidInput)?.try_clone()?;
    let command = read_command(&own)?;
    let (reports, orders) = split(own)?;
    Ok((reports, orders, stdin, command))
}
