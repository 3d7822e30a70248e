//! The member list: which nodes take part in agreement, so whose answers count.
//!
//! The list is the value of a register of its own, `members`. It is the only register whose
//! operations nodes run whatever list they use, and its own value says whose answers count.
//!
//! * [`list`]: the value, [`MemberList`]. Pure.
//! * [`list_state`]: the state of the list, by the answers of a round. Pure.
//! * [`change`]: how the list changes. Pure.
//! * [`invariants`]: what no change may do. Pure.
//! * [`resize`]: which requests to add or remove a node are allowed. Pure.
//! * [`lease_limits`]: how long leases may be. Pure.
//! * [`witnesses`], [`lineage`], [`past_locations`]: whether a server is a member, or only has its
//!   place. Pure.
//! * [`evidence`]: decides which data a recovery keeps, and how long it waits. Pure.
//! * [`note`]: a daemon's record of its cluster, which outlasts a restart. Pure.
//! * [`view`]: the list that this daemon uses at the moment. "View" is the term for that in the
//!   literature on group membership.
//! * [`history`]: events and problems, for operators.
//!
//! `docs/internals/protocol.md#membership` has the reasons. Reading and changing the list is up to
//! [`maintenance::membership`](super::maintenance::membership).

pub mod change;
pub mod evidence;
pub mod history;
pub mod invariants;
pub mod lease_limits;
pub mod lineage;
pub mod list;
pub mod list_state;
pub mod note;
pub mod past_locations;
pub mod resize;
pub mod view;
pub mod wait_advice;
pub mod witnesses;

pub use history::{ClusterEvent, ClusterHistory, EventKind, JoinProgress, NodeNotes};
pub use lease_limits::LeaseLimits;
pub use list::{
    Absence, ClusterLevel, DrainOrder, LevelStatus, Member, MemberList, MemberState, RecoveryLoss, Resize,
    Servers,
};
pub use note::{ClusterNote, ListLoss};
pub use view::{View, Views};
