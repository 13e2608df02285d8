//! The channel between a holder and its guard: a pair of Unix sockets, with a line of JSON for each message.
//!
//! ```text
//! holder ── its standard input, Start, Order, Order, … ──▶ guard
//! holder ◀── Report, Report, … ─────────────────────────── guard
//! ```
//!
//! Safe code can take over only the standard files of a process, and the command needs all three. So the guard
//! starts with the socket as its standard input, and receives the real one through it.

use std::ffi::OsString;
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use rustix::stdio::dup2_stdin;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;

use super::job::Identity;

/// The size of a control message with one file.
const CONTROL_BYTES: usize = rustix::cmsg_space!(ScmRights(1));

/// The first message of a holder.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Start {
    /// The program and its arguments.
    pub(super) words: Vec<OsString>,
    /// The time between TERM and KILL if the holder is killed.
    pub(super) grace: Duration,
    /// The time until the deadline, if there is one.
    pub(super) time_left: Option<Duration>,
}

/// A further message of a holder.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Order {
    /// Kill the job after this time, unless a later order moves that.
    Deadline { time_left: Duration },
    /// Pass the signal with this number on to the command.
    PassOn { signal: i32 },
    /// End the job, with this time between TERM and KILL.
    End { grace: Duration },
}

/// A message of a guard.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The command runs.
    Started(Option<Identity>),
    /// The command cannot be started.
    NotStarted { os_error: i32 },
    /// The command has exited before the guard began to end the job.
    Exited { status: u8 },
    /// The guard has ended the job, as far as it could.
    Ended { has_survivors: bool },
}

/// One end of the channel.
#[derive(Debug)]
pub(super) struct Channel(Lines<BufReader<UnixStream>>);

impl Channel {
    /// Returns the holder's end of a new channel, and the standard input for its guard.
    pub(super) fn open() -> io::Result<(Self, OwnedFd)> {
        let (own_end, other_end) = net::UnixStream::pair()?;
        send_input(&own_end)?;
        Ok((Self::new(own_end)?, OwnedFd::from(other_end)))
    }

    /// Returns the guard's end, and makes the standard input of the holder that of this process.
    pub(super) fn accept() -> io::Result<Self> {
        // The command does not inherit this copy.
        let socket = net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        dup2_stdin(receive_input(&socket)?)?;
        Self::new(socket)
    }

    /// Sends a message. If the other process has ended, [`Self::receive`] reports that.
    pub(super) async fn send(&mut self, message: &impl Serialize) {
        let line = serde_json::to_string(message).expect("a message is plain data") + "\n";
        let _sent = self.0.get_mut().get_mut().write_all(line.as_bytes()).await;
    }

    /// Waits for the next message; `None` if the other process has ended. Cancelling this call loses none.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        let Ok(Some(line)) = self.0.next_line().await else { return None };
        serde_json::from_str(&line).ok()
    }

    fn new(socket: net::UnixStream) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self(BufReader::new(UnixStream::from_std(socket)?).lines()))
    }
}

/// Sends the standard input of this process, attached to one byte.
fn send_input(socket: &net::UnixStream) -> io::Result<()> {
    let input = io::stdin();
    let files = [input.as_fd()];
    let mut space = [MaybeUninit::<u8>::uninit(); CONTROL_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    let fits = control.push(SendAncillaryMessage::ScmRights(&files));
    assert!(fits, "{CONTROL_BYTES} bytes have no room for a file");

    sendmsg(socket, &[IoSlice::new(&[0])], &mut control, SendFlags::empty())?;
    Ok(())
}

/// Receives the file that [`send_input`] has sent.
fn receive_input(socket: &net::UnixStream) -> io::Result<OwnedFd> {
    let mut byte = [0_u8];
    let mut space = [MaybeUninit::<u8>::uninit(); CONTROL_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    recvmsg(socket, &mut [IoSliceMut::new(&mut byte)], &mut control, RecvFlags::empty())?;

    let input = control.drain().find_map(|message| match message {
        RecvAncillaryMessage::ScmRights(mut files) => files.next(),
        _ => None,
    });
    input.ok_or_else(|| io::Error::other("the holder has sent no standard input"))
}
