//! Mechanisms that can be switched off, one at a time. A model that finds no violation proves
//! little until it is shown that it finds these.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    /// A node accepts batches under any member list.
    NoGate,
    /// A daemon uses a list that only one node has.
    GoesByUncommittedList,
    /// Incarnation ids are not compared, and a restarted node keeps its own.
    IncarnationNotChecked,
    /// `joining → member` without a complete copy.
    PromotedEarly,
    /// A copy from one source counts as complete.
    CopiedFromOne,
    /// The copy starts before the list with `joining` was read as committed.
    CopiedTooSoon,
    /// `begin_join` keeps the old data.
    KeepsOldData,
    /// A merge is accepted after `end_join`.
    MergedAfterEnd,
    /// `begin_join` arrives again and takes effect again.
    BegunTwice,
    /// `begin_join` arrives again and takes effect if the node does not have that incarnation id.
    BegunAfterRestart,
    /// A copied record counts like an accepted one.
    CopiedCounts,
    /// A repeated accept succeeds on a copied record, too.
    CopiedAnswersAgain,
    /// A join leaves out the flag `copied` if its sources have equal ballots, even as copies.
    EqualBallotsSuffice,
    /// A join leaves out that flag if the node's files had accepted the same ballot.
    FlagFromFiles,
    /// A merge does not raise the promise.
    MergeForgetsPromise,
    /// A joining node accepts prepares and accepts.
    LiveWhileJoining,
    /// The floor refuses nothing.
    NoFloor,
    /// A merge does not include the floor.
    MergeForgetsFloor,
    /// The promise of a merged record ignores the floor of a source without the record.
    PromiseIgnoresFloor,
    /// q equal members are enough to remove a record.
    ForgottenByQuorum,
    /// Records are removed while a node is joining.
    ForgottenWhileJoining,
    /// The retry of a change to an absent record does not check the floor.
    RetryIgnoresFloor,
}
