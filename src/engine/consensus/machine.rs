//! [`Machine`]: the interface of protocol state machines. Pure.
//!
//! A machine gets the nodes' replies and says what to do next, as an [`Action`]. It has no clock,
//! no randomness and no network; the [driver](super::driver) does the I/O. So a test can feed it
//! replies one by one and check the exact actions.

use std::sync::Arc;
use std::time::Duration;

use crate::node::admission::{MemoryNeed, Needs};
use crate::node::operation::{Answer, Operation, RegisterKey};
use crate::runtime::Moment;
use crate::types::ids::NodeIndex;
use crate::types::quorum::ClusterSize;
use crate::types::token::Token;

/// One node's reply to the operation that was sent last.
#[derive(Clone, Debug, PartialEq)]
pub enum NodeReply {
    /// An answer that counts, because the node is a member and has the incarnation that the member list
    /// names.
    Answer(Answer),
    /// The node certainly did not run the operation.
    Refused,
    /// The node may have run the operation, or may still run it.
    Lost,
}

/// The next step that a machine asks the driver for.
///
/// Each operation that is sent begins a new round. Replies to earlier rounds no longer reach the
/// machine.
#[derive(Debug)]
pub enum Action<O> {
    /// Send this operation to all members.
    Send(Operation),
    /// Send an operation that stores more than before. Nodes that are out of memory do not get it.
    Add(Operation),
    /// Read these registers on all members. Each member answers with [`Answer::Records`].
    BatchRead(Arc<[RegisterKey]>),
    /// Wait for more replies. After this time, if one is given, call [`Machine::on_wake`].
    Wait(Option<Duration>),
    /// Ignore all replies for this time, then call [`Machine::on_wake`].
    Pause(Duration),
    /// The machine has finished.
    Done(O),
}

impl<O> Action<O> {
    /// Whether the driver passes the daemon's turn on with this action, if it has one. The next daemon's prepare
    /// arrives a round trip after an accept, so it need not wait for the answers.
    pub fn ends_turn(&self) -> bool {
        match self {
            Self::Send(operation) | Self::Add(operation) => matches!(operation, Operation::Accept(_)),
            Self::Pause(_) | Self::Done(_) => true,
            Self::BatchRead(_) | Self::Wait(_) => false,
        }
    }
}

/// Whether the members have memory left for new data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FreeMemory {
    /// All members have, as far as this daemon knows.
    Everywhere,
    /// Some members are full, but a quorum can store new data.
    Quorum,
    /// A quorum is reachable, but too many of its nodes are full. It still meets these needs.
    Short(Needs),
}

impl FreeMemory {
    /// Whether a quorum has memory for a write.
    pub fn admits(self, need: MemoryNeed) -> bool {
        match self {
            Self::Everywhere | Self::Quorum => true,
            Self::Short(needs) => needs.contains(need),
        }
    }
}

/// The time, random numbers and facts that a machine may use. Every call passes them in.
pub struct Context<'a> {
    /// The current time.
    pub now: Moment,
    /// Returns a new token, above the given one and above all that this daemon has made or seen.
    pub tokens: &'a dyn Fn(Token) -> Token,
    /// Draws a random duration between zero and the given one.
    pub jitter: &'a dyn Fn(Duration) -> Duration,
    /// Returns whether the members have memory left.
    pub free_memory: &'a dyn Fn() -> FreeMemory,
    /// Returns whether enough nodes sync each write for new data.
    pub takes_additions: &'a dyn Fn() -> bool,
}

/// A protocol state machine. The driver calls one method after another and follows the actions.
pub trait Machine: Send {
    /// The result of the machine.
    type Outcome: Send;

    /// Returns the first action.
    fn start(&mut self, context: &Context<'_>) -> Action<Self::Outcome>;

    /// Handles a node's reply to the latest operation. Called at most once per node and round.
    fn on_reply(&mut self, node: NodeIndex, reply: NodeReply, context: &Context<'_>)
    -> Action<Self::Outcome>;

    /// Handles the end of an [`Action::Pause`], or of an [`Action::Wait`] with a time limit.
    fn on_wake(&mut self, context: &Context<'_>) -> Action<Self::Outcome>;

    /// The longest lease that the latest operation begins or extends, or zero if there is none. The
    /// driver sends the operation only if the member list allows leases of this length.
    fn lease(&self) -> Duration {
        Duration::ZERO
    }

    /// The driver sends the latest operation once more, because the member list has changed.
    /// Replies under the old list must not count together with those under the new one.
    fn on_resend(&mut self);

    /// The driver is about to send the latest operation to these nodes. If the cluster had others so far,
    /// the machine counts the replies by the new size.
    fn on_send(&mut self, size: ClusterSize);

    /// Whether the machine should go on after its usual time, if its callers can wait.
    fn needs_more_time(&self) -> bool {
        false
    }

    /// The deadline has passed. Returns what is certain by now.
    fn give_up(&mut self) -> Self::Outcome;
}
