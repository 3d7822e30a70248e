//! [`Claim`]: asks the nodes for the first ready items of a queue.

use std::collections::VecDeque;

use crate::consensus::Cluster;
use crate::consensus::register::RegisterError;
use crate::consensus::register::queue_claim::{ClaimResult, ClaimedItem};
use crate::node::operation::{ClaimRequest, IdleTerms, ItemOrder};
use crate::queue::item::Items;
use crate::queue::waiting::{ItemWaiter, MARK_TTL};
use crate::runtime::Moment;
use crate::types::ids::QueueName;
use crate::types::limits;

/// The most bytes of records that one claim finds. The last record may exceed it.
const CLAIM_BYTES: usize = limits::LIST_BYTES_MAX - limits::VALUE_BYTES_MAX;

pub struct Claim {
    pub wanted: usize,
    /// It asks all nodes, and not only the dealer.
    pub is_audit: bool,
    /// Before the claim: see `ItemWaitQueue::changes`.
    pub changes: u64,
    /// The same for `ItemWaitQueue::arrivals`.
    pub arrivals: u64,
    /// See [`ClaimRequest::ends_marks_except`].
    pub ends_marks_except: Option<Vec<ItemOrder>>,
    /// Claim only items that come before this place: those from there on are this daemon's own.
    pub before: Option<ItemOrder>,
    /// The place of the first item that this daemon has put.
    pub first_own: Option<ItemOrder>,
    pub idle: IdleTerms,
}

impl Claim {
    /// Claims items. `None` if it has asked only the dealer, which has not answered.
    pub async fn send(
        &self,
        items: &Items,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<Option<ClaimResult>, RegisterError> {
        let request = ClaimRequest {
            queue: queue.to_string(),
            count: self.wanted,
            bytes: CLAIM_BYTES,
            mark: MARK_TTL,
            ends_marks_except: self.ends_marks_except.clone(),
            caller: items.cluster().next_ballot(),
            before: self.before,
            idle: self.idle,
        };
        if self.is_audit {
            items.registers.claim_at_all(request, deadline).await.map(Some)
        } else {
            Ok(items.registers.claim_at_dealer(request).await)
        }
    }
}

/// How many of the items the waiter gets: as many as it wants and as fit into one answer, but at
/// least one.
pub fn share_of(waiter: &ItemWaiter, items: &VecDeque<ClaimedItem>) -> usize {
    let mut bytes = 0;
    let fits = |item: &&ClaimedItem| {
        bytes += item.bytes;
        bytes <= limits::LIST_BYTES_MAX
    };
    items.iter().take(waiter.wanted).take_while(fits).count().max(1)
}

/// The time by which the order of an item shows whether it is new. While tokens are ahead of the time,
/// no item seems new.
pub fn order_time_ms(cluster: &Cluster) -> u64 {
    cluster.token_ahead().map_or_else(|| cluster.token_time_ms(), |token| token.unix_ms() + 60_000)
}
