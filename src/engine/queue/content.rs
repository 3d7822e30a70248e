//! [`ItemContent`]: the part of an item that its producer chooses.

use std::time::Duration;

use bytes::Bytes;

use crate::types::ids::{Attributes, GroupName};

/// The part of an item that its producer chooses. Consumers and operators get it unchanged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ItemContent {
    /// The work to do. Empty once the item is done.
    pub payload: Bytes,
    /// Labels for consumers and operators. Empty once the item is done.
    pub attributes: Attributes,
    /// Items with a lower priority come first.
    pub priority: i32,
    /// The item is removed if no consumer gets it within this time after it became ready; `None` for
    /// never. The nodes store whole milliseconds.
    pub expires_after: Option<Duration>,
    /// The items of a group are delivered in the order of their puts, one at a time.
    pub group: Option<GroupName>,
}
