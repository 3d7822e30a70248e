//! What the socket of a watchdog carries: orders down, and the status of the command up.

use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::io::retry_on_intr;
use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer, SendAncillaryMessage,
    SendFlags,
};
use rustix::process::Pid;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::launch::Start;

const STREAMS_BYTES: usize = rustix::cmsg_space!(ScmRights(3));

/// A message to the watchdog.
#[derive(Serialize, Deserialize)]
pub enum Order {
    /// Comes with the command's three standard streams.
    Start(Start),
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

/// What the watchdog knows of its command. Each status replaces the last, so the watchdog never waits for a reader.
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
    /// What is left of the command.
    pub remains: Remains,
    /// The watchdog has sent SIGKILL to all descendants, and does so until none is left.
    pub is_killing: bool,
    /// The last signal with which the watchdog has ended descendants.
    pub cut_short_by: Option<i32>,
    /// It follows [`Order::SpareNewSessions`].
    pub is_sparing: bool,
    /// Names the descendants that it may not signal. Empty if it has met none.
    pub denied: String,
}

/// What is left of a command.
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

impl Status {
    /// The id of the command, and of its group.
    ///
    /// # Errors
    /// Why it has not started. `ETIME` if the time to kill it came first.
    pub fn started(&self) -> io::Result<Pid> {
        let error = || {
            self.start_error.map_or(io::Error::other("its parent was killed"), io::Error::from_raw_os_error)
        };
        Pid::from_raw(self.command).ok_or_else(error)
    }
}

/// Sends a message after its length. The kernel does not divide one that is as short as a status.
pub(super) fn send(
    socket: impl AsFd,
    message: &impl Serialize,
    streams: &[BorrowedFd<'_>],
    may_wait: bool,
) -> io::Result<()> {
    let body = rmp_serde::to_vec(message).map_err(io::Error::other)?;
    let bytes = [&body.len().to_ne_bytes()[..], &body].concat();
    let mut space = [MaybeUninit::uninit(); STREAMS_BYTES];
    let mut control = SendAncillaryBuffer::new(&mut space);
    if !streams.is_empty() {
        control.push(SendAncillaryMessage::ScmRights(streams));
    }
    let flags = if may_wait { SendFlags::empty() } else { SendFlags::DONTWAIT };
    let mut sent =
        retry_on_intr(|| rustix::net::sendmsg(&socket, &[IoSlice::new(&bytes)], &mut control, flags))?;
    while sent < bytes.len() {
        sent += retry_on_intr(|| rustix::io::write(&socket, &bytes[sent..]))?;
    }
    Ok(())
}

pub(super) fn receive<T: DeserializeOwned>(
    socket: impl AsFd,
    flags: RecvFlags,
) -> io::Result<(T, Vec<OwnedFd>)> {
    let mut length = [0; size_of::<usize>()];
    let mut space = [MaybeUninit::uninit(); STREAMS_BYTES];
    let mut control = RecvAncillaryBuffer::new(&mut space);
    let head = retry_on_intr(|| {
        rustix::net::recvmsg(&socket, &mut [IoSliceMut::new(&mut length)], &mut control, flags)
    })?;
    if head.bytes < length.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let mut body = vec![0; usize::from_ne_bytes(length)];
    let mut read = 0;
    while read < body.len() {
        match retry_on_intr(|| rustix::io::read(&socket, &mut body[read..]))? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            count => read += count,
        }
    }
    let streams = match control.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(streams)) => streams.collect(),
        _ => Vec::new(),
    };
    Ok((rmp_serde::from_slice(&body).map_err(io::Error::other)?, streams))
}
