//! One node of the cluster: a Redis server, or an embedded stand-in.
//!
//! * [`operation`]: what a node can do, as typed operations and answers. [`wire`] encodes them.
//! * [`script`]: the Lua scripts that run them on the node.
//! * [`batch`]: sends the operations of all callers together. [`tracker`] learns from the replies.
//! * [`topic`]: the channels on which a node announces changes.
//! * [`handshake`]: checks which server is behind a new connection. [`format4`] recognises data
//!   that must be migrated.
//! * [`connector`]: reaches servers that are not in the configuration.
//! * [`persistence`], [`key_loss`]: when a server syncs, and why it may have deleted keys.
//! * [`plain_read`]: reads records without the script.
//! * [`stopwatch`]: follows a node's clock, and measures ages by this daemon's.
//! * [`embedded`] runs the Lua scripts inside this process. The daemon's module `redis` connects to a
//!   Redis server.

pub mod admission;
pub mod batch;
pub mod clocks;
pub mod connector;
mod constants;
pub mod data_size;
pub mod embedded;
pub mod format4;
pub mod garbage_notes;
pub mod handshake;
pub mod key_loss;
pub mod keyspace;
mod misses;
pub mod operation;
pub mod persistence;
pub mod plain_read;
pub mod proxy;
pub mod script;
pub mod stalls;
pub mod stopwatch;
pub mod storage;
pub mod topic;
pub mod tracker;
pub mod wire;
mod write_counts;

use std::fmt;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, BoxFuture};

use self::topic::Channel;
use crate::types::ids::{ClusterId, Incarnation, NodeIndex, ProposerId};
pub use persistence::{Persistence, SyncPolicy};

/// The connection to one node.
pub trait Node: Send + Sync + 'static {
    /// Position in the member list.
    fn index(&self) -> NodeIndex;

    /// The address without secrets, for messages.
    fn address(&self) -> &str;

    /// Runs the batch script once. Never sends a batch twice, even if the connection breaks. Dropping
    /// the future does not cancel the call.
    fn call(&self, batch: wire::Batch) -> BoxFuture<'static, Result<Bytes, CallError>>;

    /// Reads stored values without the script, and therefore without its gate;
    /// [`plain_read::PlainRead::judge`] checks the result instead. Dropping the future does not
    /// cancel the read.
    fn read_plain(
        &self,
        question: plain_read::PlainRead,
    ) -> BoxFuture<'static, Result<plain_read::PlainReadReply, CallError>>;

    /// The identity of the daemon and its cluster.
    fn identity(&self) -> &DaemonIdentity;

    /// Closes the connection and opens a new one, with a new handshake. Calls in progress end with
    /// [`CallError::Lost`].
    fn reset(&self, reason: &str);

    /// The current state of the connection.
    fn state(&self) -> NodeState;

    /// Whether the network says that the server does not run. No other daemon reaches it either then.
    fn is_down(&self) -> bool {
        false
    }

    /// How well the latest writes are protected against a power cut. `None` if the node does not
    /// answer.
    fn persistence(&self) -> BoxFuture<'static, Option<Persistence>> {
        future::ready(Some(Persistence::idle(SyncPolicy::Never))).boxed()
    }

    /// Memory use of the server at the last inspection; `None` if unknown.
    fn memory_use(&self) -> Option<storage::MemoryUse> {
        None
    }

    /// The state of the server's files at the last inspection; `None` if unknown.
    fn disk_state(&self) -> Option<storage::DiskState> {
        None
    }

    /// Whether the server answers inspections. If not, [`Node::memory_use`] and [`Node::disk_state`] are old.
    fn is_inspected(&self) -> bool {
        matches!(self.state(), NodeState::Ready(_))
    }

    /// How many connections have passed the handshake.
    fn connects(&self) -> u64 {
        0
    }

    /// Starts or stops receiving the changes on these channels ([`Hint::Changed`]). Reconnects keep the
    /// subscriptions.
    fn subscribe(&self, channels: &[Channel], on: bool);
}

/// Why a batch has no reply. The two cases must never be confused: only the first one is certain.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The batch was not sent, or the server refused all of it. Nothing was done.
    #[error("not sent: {0}")]
    Unsent(Arc<str>),
    /// The batch was sent, but there was no reply. It is unknown whether it was done.
    #[error("no reply: {0}")]
    Lost(Arc<str>),
}

/// The reason for a refused batch if the server does not have the script. Redis's own message
/// advises clients to use EVAL, which would confuse the daemon's clients.
pub const SCRIPT_MISSING: &str =
    "it has lost this daemon's script (a restart, or SCRIPT FLUSH), which is being loaded again";

/// Begins the reason for a connection that was given up because the server took too long.
pub const TOO_SLOW: &str = "it is slow, frozen or cut off";

/// The state of the connection to a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeState {
    /// Not connected, with the reason.
    Unreachable(Arc<str>),
    /// Connected to a server that must not be used, with advice.
    Refused(handshake::ServerRefusal),
    /// The handshake succeeded.
    Ready(handshake::Welcome),
}

impl fmt::Display for NodeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            NodeState::Unreachable(reason) if reason.starts_with(TOO_SLOW) => f.write_str(reason),
            NodeState::Unreachable(reason) => write!(f, "unreachable: {reason}"),
            NodeState::Refused(refusal) => write!(f, "refused: {refusal}"),
            NodeState::Ready(_) => f.write_str("ready"),
        }
    }
}

/// A notification from a node. Hints may get lost, arrive late or repeatedly. They only save time;
/// correctness never depends on them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hint {
    /// This daemon should check a register (kind and name, as in [`operation::RegisterKey`]).
    Wake(Bytes),
    /// The value of a register has changed.
    Changed(Bytes),
    /// The node has begun to send the changes on a channel. Earlier ones were not sent.
    Subscribed(Channel),
    /// The state of the connection has changed.
    State,
}

/// Receives hints. Called from the node's own task, so it must not block.
pub type HintSink = Arc<dyn Fn(NodeIndex, Hint) + Send + Sync>;

/// What a node needs to know about its daemon and cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DaemonIdentity {
    /// Configured name of the cluster. Part of the script's text.
    pub cluster: Arc<str>,
    /// Configured number of nodes, or [`DaemonIdentity::ANY_SIZE`].
    pub nodes: usize,
    /// The daemon's id. The node subscribes to its channel.
    pub daemon: ProposerId,
    /// Id of the cluster that this daemon serves. Servers of other clusters are refused.
    pub known: KnownCluster,
}

impl DaemonIdentity {
    /// The daemon has the node from the member list, so the number of nodes in its record is of no
    /// interest.
    pub const ANY_SIZE: usize = 0;
}

/// The id of the cluster, once the daemon has learned it from a quorum. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct KnownCluster(Arc<AtomicU64>);

impl KnownCluster {
    /// Returns the id if it is known.
    pub fn get(&self) -> Option<ClusterId> {
        NonZeroU64::new(self.0.load(Ordering::Relaxed)).map(ClusterId)
    }

    /// Sets or clears the id.
    pub fn set(&self, id: Option<ClusterId>) {
        self.0.store(id.map_or(0, |id| id.0.get()), Ordering::Relaxed);
    }
}

impl PartialEq for KnownCluster {
    fn eq(&self, other: &Self) -> bool {
        self.get() == other.get()
    }
}

impl Eq for KnownCluster {}

/// Decodes an incarnation id. Zero means none.
pub fn incarnation_from_wire(value: u64) -> Option<Incarnation> {
    (value != 0).then_some(Incarnation(value))
}
