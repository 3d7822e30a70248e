//! Claims: ask the dealer, or all nodes, which items of a queue come next (`docs/internals/design/queues.md#claims`).
//! The answers are hints. A round on each item decides whether it may be leased.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use futures::future::{self, Either};

use super::error::RegisterError;
use super::kind::Kind;
use super::registers::Registers;
use crate::node::operation::{Answer, ClaimAnswer, ClaimRequest, IdlePlace, ItemOrder, Operation};
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;

/// An item that at least one node suggests.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimedItem {
    /// The item's name in the queue's index.
    pub member: String,
    /// Its place in the order of the queue.
    pub place: ItemOrder,
    /// The length of its record in bytes.
    pub bytes: usize,
    /// The nodes that suggest it.
    pub nodes: Vec<NodeIndex>,
    /// The dealer is not among them.
    pub is_stray: bool,
}

/// The result of a claim.
#[derive(Debug)]
pub struct ClaimResult {
    /// The items, in queue order.
    pub items: Vec<ClaimedItem>,
    /// How long it takes until the next item becomes ready.
    pub next_due: Option<Duration>,
    /// Other daemons are claiming from the same queue.
    pub contended: bool,
    /// A node's search was [cut short](ClaimAnswer::is_cut_short).
    pub is_cut_short: bool,
    /// The daemon's place in the dealer's idle list.
    pub place: IdlePlace,
    /// The dealer has not answered, so it may have marked other items.
    pub lacks_dealer: bool,
}

impl<K: Kind> Registers<K> {
    /// Claims items at the dealer alone. `None` if it does not answer in time.
    pub async fn claim_at_dealer(&self, request: ClaimRequest) -> Option<ClaimResult> {
        let cluster = self.cluster();
        let view = cluster.views.current()?;
        let dealer = cluster.dealer()?;
        let question = std::iter::once((dealer, Operation::Claim(request).encode()));
        let asking = pin!(cluster.ask_under(view.vid, question));
        let timer = cluster.runtime.sleep(cluster.patience_with_dealer());
        let Either::Left((mut answers, _)) = future::select(asking, timer).await else { return None };
        match answers.pop()? {
            (_, incarnation, Answer::Claimed(claimed)) if view.counts(dealer, incarnation) => {
                Some(merge(vec![(dealer, claimed)], Some(dealer), 1))
            }
            _ => None,
        }
    }

    /// Claims items at all nodes, and waits for the dealer and a quorum.
    ///
    /// # Errors
    /// [`RegisterError::NoQuorum`]. Some nodes may have marked items all the same.
    pub async fn claim_at_all(
        &self,
        mut request: ClaimRequest,
        deadline: Moment,
    ) -> Result<ClaimResult, RegisterError> {
        let cluster = self.cluster();
        let pick = |node, answer| if let Answer::Claimed(it) = answer { Some((node, it)) } else { None };
        let wait = |answers: &[(NodeIndex, ClaimAnswer)]| {
            let dealer = cluster.dealer();
            let has_dealer = answers.iter().any(|(node, _)| Some(*node) == dealer);
            if has_dealer { Duration::ZERO } else { cluster.dealer_lag_max() }
        };
        let wanted = request.count;
        loop {
            let answers = self.ask_by_node(&Operation::Claim(request.clone()), pick, wait, deadline).await?;
            let longest = answers.iter().map(|(_, claimed)| claimed.items.len()).max().unwrap_or(0);
            let marked = answers.iter().map(|(_, claimed)| claimed.marked.len()).max().unwrap_or(0);
            let merged = merge(answers, cluster.dealer(), cluster.size().quorum());
            mutant!(MarksFillAudits, return Ok(merged));
            if longest < request.count || merged.items.len() >= wanted {
                return Ok(merged);
            }
            // Items that the dealer has marked have filled an answer. Behind them may be one that it lacks.
            request.count = (wanted + marked).max(request.count + 1);
        }
    }
}

/// Combines one or more answers. If that of the dealer is missing, the first node stands in for it.
fn merge(
    mut answers: Vec<(NodeIndex, ClaimAnswer)>,
    dealer: Option<NodeIndex>,
    quorum: usize,
) -> ClaimResult {
    answers.sort_by_key(|(node, _)| (Some(*node) != dealer, *node));
    let (first, ClaimAnswer { contended, place, .. }) = answers[0];
    let is_cut_short = answers.iter().any(|(_, claimed)| claimed.is_cut_short);
    // The q-th earliest, so that a single fast clock does not decide. If fewer nodes have such an item, the latest.
    let mut due: Vec<Duration> = answers.iter().filter_map(|(_, claimed)| claimed.next_due).collect();
    due.sort();
    let next_due = due.get(quorum - 1).or(due.last()).copied();
    // The other nodes don't know that these are being leased.
    let dealt: BTreeSet<_> = answers[0].1.marked.drain(..).collect();
    mutant!(AuditsIgnoreMarks, let dealt = BTreeSet::new());
    let mut found = BTreeMap::new();
    for (node, claimed) in answers {
        for (member, bytes) in claimed.items {
            let Some(place) = ItemOrder::of_member(&member) else { continue };
            let is_stray = node != first;
            if !(is_stray && dealt.contains(&place)) {
                let item = ClaimedItem { member: member.clone(), place, bytes, nodes: Vec::new(), is_stray };
                found.entry(member).or_insert(item).nodes.push(node);
            }
        }
    }
    let lacks_dealer = Some(first) != dealer;
    ClaimResult {
        items: found.into_values().collect(),
        next_due,
        contended,
        is_cut_short,
        place,
        lacks_dealer,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::token::Token;

    fn place(number: u64) -> ItemOrder {
        ItemOrder::new(0, Token::ZERO.plus(number))
    }

    fn answer(node: u8, items: &[u64], marked: &[u64], due_ms: Option<u64>) -> (NodeIndex, ClaimAnswer) {
        let items = items.iter().map(|number| (place(*number).member("id"), 1)).collect();
        let marked = marked.iter().copied().map(place).collect();
        let next_due = due_ms.map(Duration::from_millis);
        (NodeIndex(node), ClaimAnswer { items, marked, next_due, ..Default::default() })
    }

    #[test]
    fn other_nodes_add_the_items_that_the_dealer_does_not_know() {
        let answers = vec![answer(0, &[1, 2, 3], &[4], Some(9)), answer(1, &[3, 4], &[2], Some(5))];
        let merged = merge(answers, Some(NodeIndex(1)), 2);
        let items: Vec<_> = merged.items.iter().map(|it| (it.place, it.nodes.len(), it.is_stray)).collect();
        assert_eq!(items, [(place(1), 1, true), (place(3), 2, false), (place(4), 1, false)]);
        assert_eq!((merged.next_due, merged.lacks_dealer), (Some(Duration::from_millis(9)), false));
    }

    #[test]
    fn first_node_stands_in_for_a_silent_dealer() {
        let merged =
            merge(vec![answer(2, &[1], &[], None), answer(1, &[], &[1], None)], Some(NodeIndex(0)), 2);
        assert_eq!((merged.items, merged.lacks_dealer), (vec![], true));
    }
}
