//! [`Claim`]: asks the nodes for the first ready items of a queue, and for their promises.

use std::collections::VecDeque;
use std::time::Duration;

use crate::consensus::Cluster;
use crate::consensus::register::RegisterError;
use crate::consensus::register::queue_claim::{ClaimResult, ClaimedItem};
use crate::node::operation::{ClaimRequest, IdleTerms, ItemOrder, text_to_member};
use crate::queue::item::Items;
use crate::queue::waiting::ItemWaiter;
use crate::runtime::{Moment, mutant};
use crate::types::ids::QueueName;
use crate::types::limits;

/// The most bytes of records in one node's answer to a claim. The last record may exceed it.
const CLAIM_BYTES: usize = limits::LIST_BYTES_MAX - limits::VALUE_BYTES_MAX;
/// How long a node marks a claimed item for this daemon. Longer than it takes to lease the item.
pub const MARK_TTL: Duration = Duration::from_secs(1);
/// Added to the age of a mark, because nodes measure it in whole milliseconds, by clocks that run
/// at nearly the same speed.
const MARK_ROUNDING: Duration = Duration::from_millis(3);

pub struct Claim {
    pub wanted: usize,
    pub from_single_node: bool,
    /// Before the claim: see `ItemWaitQueue::changes`.
    pub changes: u64,
    /// When the oldest claim was made whose marks are still needed.
    pub oldest_claim: Option<Moment>,
    /// Claim only items that come before this place: those from there on are this daemon's own.
    pub before: Option<ItemOrder>,
    /// The place of the first item that this daemon has put.
    pub first_own: Option<ItemOrder>,
    pub idle: IdleTerms,
}

/// A claimed item that the dispatcher has chosen.
#[derive(Clone)]
pub struct ChosenItem {
    pub item: ClaimedItem,
    /// Another daemon may lease it at the same time.
    pub is_contended: bool,
}

impl Claim {
    /// Claims items. Also returns whether they came from a single node.
    pub async fn send(
        &self,
        items: &Items,
        queue: &QueueName,
        deadline: Moment,
    ) -> Result<(ClaimResult, bool), RegisterError> {
        let request = || {
            let now = items.now();
            let in_use_for = self.oldest_claim.map_or(Duration::ZERO, |made| now.since(made) + MARK_ROUNDING);
            mutant!(MarksOutlastUse, let in_use_for = 2 * MARK_TTL);
            ClaimRequest {
                queue: queue.to_string(),
                count: self.wanted,
                bytes: CLAIM_BYTES,
                mark: MARK_TTL,
                // Older marks of this daemon end, so that no later item overtakes a marked one.
                used: in_use_for,
                ballot: items.cluster().next_ballot(),
                before: self.before,
                idle: self.idle,
            }
        };
        if self.from_single_node
            && let Some(claimed) = items.registers.claim_at_first(request()).await
        {
            return Ok((claimed, true));
        }
        Ok((items.registers.claim(request(), deadline).await?, false))
    }
}

/// Chooses the items that this daemon tries to lease.
///
/// An item that a quorum of nodes has promised to this daemon is always chosen. If fewer nodes
/// have promised it, and other daemons claim at the same time, they have the remaining
/// promises. Exactly one daemon should go on then, or all might leave the item again and again:
/// the one that the first node has given its promise to.
pub fn choose(claimed: ClaimResult, quorum: usize) -> VecDeque<ChosenItem> {
    let ClaimResult { items, contended, first, .. } = claimed;
    let chosen = items.into_iter().filter_map(|item| {
        let is_contended = contended && item.promised.records.len() < quorum;
        let has_first_node = item.promised.records.iter().any(|(node, _)| *node == first);
        (!is_contended || has_first_node).then_some(ChosenItem { item, is_contended })
    });
    chosen.collect()
}

/// The place in the order of the queue, from an item's name in the index.
pub fn place_of(member: &str) -> Option<ItemOrder> {
    text_to_member(member).first_chunk().copied().map(ItemOrder)
}

/// How many of the items the waiter gets: as many as it wants and as fit into one answer, but at
/// least one.
pub fn share_of(waiter: &ItemWaiter, items: &VecDeque<ChosenItem>) -> usize {
    let mut bytes = 0;
    let fits = |chosen: &&ChosenItem| {
        bytes += chosen.item.bytes;
        bytes <= limits::LIST_BYTES_MAX
    };
    items.iter().take(waiter.wanted).take_while(fits).count().max(1)
}

/// The time by which the order of an item shows whether it is new. While tokens are ahead of the time,
/// no item seems new.
pub fn order_time_ms(cluster: &Cluster) -> u64 {
    cluster.token_ahead().map_or_else(|| cluster.token_time_ms(), |token| token.unix_ms() + 60_000)
}
