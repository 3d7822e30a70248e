//! Keeps a write's check valid however many other writes pass it (`docs/internals/design/keys.md#bookmarks`). Pure.

use super::Fence;
use super::value::{Bookmark, KeyValue};
use crate::runtime::mutant;
use crate::runtime::tiny_limits::capacity;
use crate::types::ids::RequestId;
use crate::types::limits;

/// A hash of a request id or a lock. If two have the same, a write under either removes the bookmark, which is safe.
#[derive(Clone, Copy)]
pub struct Subject(u64);

impl From<RequestId> for Subject {
    fn from(RequestId(high, low): RequestId) -> Self {
        Self(u64::from(crc32fast::hash([high, low].map(u64::to_be_bytes).as_flattened())) << 1)
    }
}

impl From<&Fence> for Subject {
    fn from(fence: &Fence) -> Self {
        Self(u64::from(crc32fast::hash(fence.lock.as_str().as_bytes())) << 1 | 1)
    }
}

impl Subject {
    /// An earlier bookmark stays, because it says more. If there are too many, the oldest goes.
    pub fn mark(self, value: &mut KeyValue, since: u64) {
        if !self.is_unwritten_since(value, u64::MAX) {
            value.bookmarks.push(Bookmark { subject: self.0, since });
            value.bookmarks.drain(..value.bookmarks.len().saturating_sub(capacity(limits::REQUESTS_MAX)));
        }
    }

    pub fn is_unwritten_since(self, value: &KeyValue, since: u64) -> bool {
        value.bookmarks.iter().any(|bookmark| bookmark.subject == self.0 && bookmark.since <= since)
    }

    pub fn unmark(self, value: &mut KeyValue) {
        mutant!(BookmarksOutlastWrites, return);
        value.bookmarks.retain(|bookmark| bookmark.subject != self.0);
    }
}
