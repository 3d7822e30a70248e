//! Consensus: the nodes agree on one value per key. The protocol is CASPaxos.
//!
//! # What a round is
//!
//! The state of the cluster is kept in registers: one for each lock, key and queue item. Each node
//! stores its own copy of a register, and a value is agreed on when a majority (a quorum) of the
//! nodes has accepted it. A daemon changes a register in a round. A new round has a higher number,
//! its ballot, than all rounds that the daemon has seen.
//!
//! 1. **Prepare.** The daemon asks all nodes to promise that they refuse lower ballots. Each node
//!    answers with its copy. With a quorum of promises, the copy with the highest ballot is the
//!    current value.
//! 2. **Apply.** The daemon applies the change, a pure function, to that value.
//! 3. **Accept.** The daemon sends the new value to all nodes. When a quorum has accepted it, the
//!    change is done.
//!
//! If another daemon has used a higher ballot meanwhile, nodes report a conflict, and the round
//! starts over. An accept also asks for the promise for the daemon's next ballot. So the next
//! change of the same register needs no prepare, as long as no other daemon has touched the
//! register:
//!
//! ```text
//!  cold: two round trips                      warm: one round trip
//!
//!  daemon                       nodes         daemon                       nodes
//!    ├─ prepare(7) ────────────────►            │  apply the change
//!    ◄─ promise, current value ─────┤           ├─ accept(8, new value) ─────►
//!    │  apply the change                        ◄─ accepted, 9 is promised ──┤
//!    ├─ accept(7, new value) ──────►            ▼  done, with a quorum
//!    ◄─ accepted, 8 is promised ────┤
//!    ▼  done, with a quorum
//! ```
//!
//! # Where to find it
//!
//! * [`register`]: changes and reads of registers. `register::proposer` is the round above.
//! * [`machine`], [`driver`]: protocol state machines are pure, and the driver does their I/O.
//! * [`cluster`], [`connections`]: the nodes as this daemon reaches them.
//! * [`members`]: the member list, which says whose answers count.
//! * [`durability`]: whether enough nodes sync their writes for new data.
//! * [`maintenance`]: background tasks that keep the nodes consistent. [`duty`]: which daemons run them.
//! * [`status`], [`observer`], [`readiness`], `inventory`: the state of the cluster, for operators.
//!
//! This module imports [`node`](crate::node) and the modules below it. It has none of the rules
//! of locks, items or keys, and only maintenance tells their kinds apart. `docs/internals/protocol.md`
//! explains the whole protocol.

mod ages;
mod backoff;
pub mod cluster;
mod comparison;
pub mod connections;
pub mod crowding;
mod dealer;
pub mod driver;
pub mod durability;
pub mod duty;
mod inventory;
pub mod machine;
pub mod maintenance;
pub mod members;
pub mod observer;
pub mod readiness;
pub mod register;
mod scan;
pub mod status;
mod subscription;
mod turn;
pub mod warm_cache;

pub use cluster::Cluster;
pub use inventory::{ClusterInventory, KnownDaemon};
pub use maintenance::bootstrap::BootstrapError;
pub use maintenance::recovery::command::{RecoveryError, RecoveryPlan, RecoveryState};
pub use maintenance::resize::{ResizeError, ResizeStart};
pub use maintenance::ttl_max::LowerError;
pub use maintenance::upgrade::UpgradeError;
pub use members::{
    ClusterEvent, ClusterNote, EventKind, JoinProgress, LevelStatus, MemberState, RecoveryLoss,
};
pub use observer::Observer;
pub use readiness::{Readiness, ReadinessCheck};
pub use status::{
    ClusterStatus, DaemonFacts, Figures, NodeChange, NodeConnection, NodeStatus, Serving, Tolerance,
};

pub use crate::node::stalls::Pace;
