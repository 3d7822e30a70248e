//! [`IndexSet`]: the parts of a node's index of a queue.

/// The members of a queue's index that are in one state. [`crate::node::keyspace`] has their scores. Records store
/// these numbers, and the scripts know them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum IndexSet {
    /// Ready items that a daemon has claimed a moment ago. Their records say [`IndexSet::Ready`].
    Marked = 0,
    /// In the order of the queue.
    Ready = 1,
    /// By the end of their delays.
    Delayed = 2,
    /// By the end of their leases.
    Leased = 3,
    /// In the order of the queue.
    Dead = 4,
    /// In a record, any done item. In a list, only those whose ids are no longer remembered.
    Done = 5,
    /// By group, and then in the order of their puts.
    Blocked = 6,
    /// Done or absent, but the record has tickets or a draft.
    Hidden = 7,
    /// Done items whose ids are remembered. Their records say [`IndexSet::Done`].
    Kept = 8,
    /// What consumers move, as of one moment: the leased, marked and nearly due items, and then the first ready ones.
    Front = 9,
}

impl IndexSet {
    /// The set that a record names with this number.
    pub fn stored_as(number: u8) -> Option<Self> {
        [Self::Ready, Self::Delayed, Self::Leased, Self::Dead, Self::Done, Self::Blocked, Self::Hidden]
            .into_iter()
            .find(|set| *set as u8 == number)
    }
}
