//! What the socket of a watchdog carries: orders down, and the status of the command up.

use std::io::{self, IoSlice, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::retry_on_intr;
use rustix::net::{self, RecvAncillaryMessage, RecvFlags, SendAncillaryMessage, SendFlags};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use socket2::SockRef;

const STREAMS_BYTES: usize = rustix::cmsg_space!(ScmRights(3));

/// A message to the watchdog.
#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Comes with the command's three standard streams.
    Start(super::launch::Start),
    /// Kill all descendants at this [`SharedMoment`](majorityd_runtime::system::SharedMoment).
    KillAt([u64; 2]),
    /// Signal the command's own group. SIGKILL reaches all descendants.
    Signal(i32),
    /// Send SIGTERM to all other groups, for a lease that can't wait.
    TerminateOthers,
    /// After the end of the command's group, send SIGTERM to each other group once no parent can pass it on.
    WindDown,
    /// From now on, leave processes alone if their session has no descendant yet.
    SpareNewSessions,
}

/// The state of a command. Each status replaces the last, so the watchdog never waits for a reader.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The id of the command, and of its group. Zero if it has not started.
    pub(super) command: i32,
    pub(super) start_error: Option<i32>,
    /// The command's own end, as from wait(2).
    pub exit: Option<i32>,
    /// Each stop is reported once.
    pub(super) stopped_by: Option<i32>,
    /// A process of the command's own group has not ended.
    pub group_runs: bool,
    /// Whether the command still needs its lease.
    pub remains: Remains,
    /// The watchdog has sent SIGKILL to all descendants, and does so until none is left.
    pub is_killing: bool,
    /// The last signal with which the watchdog has ended descendants.
    pub cut_short_by: Option<i32>,
    /// It follows [`Order::SpareNewSessions`].
    pub is_sparing: bool,
    /// Why it can't end some descendants, such as `no permission to signal process 81 ("sudo")`. Usually empty.
    pub obstacle: String,
}

/// The processes that a command still has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remains {
    /// Processes that need the lease.
    Work,
    /// Only processes that are left alone.
    Strangers,
    /// The watchdog can take another command.
    #[default]
    Nothing,
}

/// Sends a message after its length. The kernel does not divide one that is as short as a status.
pub(super) fn send(
    socket: impl AsFd,
    message: &impl Serialize,
    streams: &[BorrowedFd<'_>],
    flags: SendFlags,
) -> io::Result<()> {
    let body = rmp_serde::to_vec(message).map_err(io::Error::other)?;
    let bytes = [&body.len().to_ne_bytes()[..], &body].concat();
    let mut space = [MaybeUninit::uninit(); STREAMS_BYTES];
    let mut control = net::SendAncillaryBuffer::new(&mut space);
    if !streams.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(streams));
    }
    let sent = retry_on_intr(|| net::sendmsg(&socket, &[IoSlice::new(&bytes)], &mut control, flags))?;
    (&*SockRef::from(&socket)).write_all(&bytes[sent..])
}

pub(super) fn receive<T: DeserializeOwned>(
    from: impl AsFd,
    flags: RecvFlags,
) -> io::Result<(T, Vec<OwnedFd>)> {
    // After the end of the stream, the length stays zero, and no message can be decoded.
    let mut length = [0; size_of::<usize>()];
    let mut space = [MaybeUninit::uninit(); STREAMS_BYTES];
    let mut control = net::RecvAncillaryBuffer::new(&mut space);
    retry_on_intr(|| net::recvmsg(&from, &mut [IoSliceMut::new(&mut length)], &mut control, flags))?;
    let mut body = vec![0; usize::from_ne_bytes(length)];
    (&*SockRef::from(&from)).read_exact(&mut body)?;
    let streams = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(streams)) => streams.collect(),
        _ => Vec::new(),
    };
    Ok((rmp_serde::from_slice(&body).map_err(io::Error::other)?, streams))
}
