//! [`Load`]: the resources that a call uses, of those that all callers of a daemon share.

use crate::types::limits::{PAGE_SIZE_DEFAULT, PAGE_SIZE_MAX};

/// The resources that a call uses while it runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Places in the queues of the nodes.
    pub operations: usize,
    /// Places among the waiters for locks.
    pub waiters: usize,
    /// Whether its bytes count as values that are being written.
    pub stores: bool,
}

/// A call about this many records.
pub fn records(count: usize) -> Load {
    Load { operations: count, ..Load::default() }
}

/// A call that writes this many values or payloads.
pub fn values(count: usize) -> Load {
    Load { stores: true, ..records(count) }
}

/// A call that reads a page of a list.
pub fn page(size: i32) -> Load {
    records(
        usize::try_from(size)
            .ok()
            .filter(|size| *size > 0)
            .map_or(PAGE_SIZE_DEFAULT, |size| size.min(PAGE_SIZE_MAX)),
    )
}

/// A call for this many locks. It waits for one at a time.
pub fn locks(count: usize, wait: Option<prost_types::Duration>) -> Load {
    if wait.is_some_and(|wait| wait != prost_types::Duration::default()) {
        Load { waiters: 1, ..Load::default() }
    } else {
        records(count)
    }
}
