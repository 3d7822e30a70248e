//! [`Claimer`]: the state machine that prepares the first ready items of a queue, under one ballot.
//! Pure.
//!
//! Each node chooses items by its own index, so nodes may choose differently: they may have seen
//! other changes, or several daemons may be claiming at once. An item that q nodes have promised
//! can be leased without another prepare. See `docs/internals/design/queues.md#claims`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::consensus::machine::{Action, Context, Machine, NodeReply};
use crate::consensus::members::View;
use crate::node::operation::{Answer, ClaimAnswer, ClaimRequest, IdlePlace, Operation, Record};
use crate::runtime::mutant;
use crate::types::ids::NodeIndex;
use crate::types::quorum::{ClusterSize, QuorumStatus, Tally};
use crate::types::token::{Ballot, Token};

/// How long to wait for more answers if the first q nodes have chosen different items.
const MORE_ANSWERS_WAIT: Duration = Duration::from_millis(20);

/// Promises for one register that a claim has got. A round can begin with them.
#[derive(Clone, Debug)]
pub struct Promises {
    /// The ballot that was promised.
    pub ballot: Ballot,
    /// The record of each node that gave the promise.
    pub records: Vec<(NodeIndex, Record)>,
    /// The highest promise that garbage collection has removed from any of the nodes.
    pub floor: Ballot,
    /// The member list under which the promises were given.
    pub view: Arc<View>,
}

/// An item that at least one node has returned for a claim.
#[derive(Clone, Debug)]
pub struct ClaimedItem {
    /// The item's name in the queue's index.
    pub member: String,
    /// The promises for the item. With fewer than q, it must be prepared before it is leased.
    pub promised: Promises,
    /// The length of its value in bytes.
    pub bytes: usize,
    /// A node has given a higher promise. If the claim has fewer than q promises, the item needs a
    /// new ballot.
    pub outbid: bool,
}

/// The result of a claim.
#[derive(Debug)]
pub struct ClaimResult {
    /// The items, in queue order.
    pub items: Vec<ClaimedItem>,
    /// How long it takes until the next item becomes ready, by the clocks of q nodes.
    pub next_due: Option<Duration>,
    /// Other daemons are claiming from the same queue, and may have got promises for the same
    /// items.
    pub contended: bool,
    /// A node's search was [cut short](ClaimAnswer::is_cut_short).
    pub is_cut_short: bool,
    /// The node with the lowest index among those that answered.
    pub first: NodeIndex,
    /// The daemon's best place in the idle lists of the nodes.
    pub place: IdlePlace,
}

/// The answers to a claim, before it is known under which member list they were given.
#[derive(Debug)]
pub struct ClaimAnswers {
    ballot: Ballot,
    size: ClusterSize,
    answers: Vec<(NodeIndex, ClaimAnswer)>,
}

/// The state machine of one claim. Ends with `None` if fewer than q nodes have answered.
#[derive(Debug)]
pub struct Claimer {
    request: ClaimRequest,
    tally: Tally,
    answers: ClaimAnswers,
}

impl Claimer {
    /// A claim. The token of the request's ballot is filled in later.
    pub fn new(request: ClaimRequest, size: ClusterSize) -> Self {
        let answers = ClaimAnswers { ballot: request.ballot, size, answers: Vec::new() };
        Self { request, tally: Tally::new(size), answers }
    }

    fn next_action(&mut self, has_waited: bool) -> Action<Option<ClaimAnswers>> {
        match self.tally.status() {
            QuorumStatus::Pending => Action::Wait(None),
            QuorumStatus::Impossible => Action::Done(None),
            QuorumStatus::Reached => {
                if self.tally.outstanding() > 0 && !has_waited && self.answers.is_uneven() {
                    return Action::Wait(Some(MORE_ANSWERS_WAIT));
                }
                let empty = ClaimAnswers { answers: Vec::new(), ..self.answers };
                Action::Done(Some(std::mem::replace(&mut self.answers, empty)))
            }
        }
    }
}

impl ClaimResult {
    /// Whether another daemon may get some of the items: it is claiming at the same time, and the
    /// nodes have chosen differently.
    pub fn is_contested(&self, size: ClusterSize) -> bool {
        self.contended && self.items.iter().any(|item| item.promised.records.len() < size.quorum())
    }
}

impl Machine for Claimer {
    type Outcome = Option<ClaimAnswers>;

    fn start(&mut self, context: &Context<'_>) -> Action<Self::Outcome> {
        self.request.ballot.token = (context.tokens)(Token::ZERO);
        self.answers.ballot = self.request.ballot;
        Action::Send(Operation::Claim(self.request.clone()))
    }

    fn on_reply(&mut self, node: NodeIndex, reply: NodeReply, _: &Context<'_>) -> Action<Self::Outcome> {
        match reply {
            NodeReply::Answer(Answer::Claimed(claimed)) => {
                if self.tally.count(node, true) {
                    self.answers.answers.push((node, claimed));
                }
            }
            NodeReply::Answer(_) | NodeReply::Refused | NodeReply::Lost => {
                self.tally.count(node, false);
            }
        }
        self.next_action(false)
    }

    fn on_wake(&mut self, _: &Context<'_>) -> Action<Self::Outcome> {
        self.next_action(true)
    }

    fn on_resend(&mut self) {
        self.tally = Tally::new(self.answers.size);
        self.answers.answers.clear();
    }

    fn on_send(&mut self, size: ClusterSize) {
        (self.answers.size, self.tally) = (size, Tally::new(size));
    }

    fn give_up(&mut self) -> Self::Outcome {
        None
    }
}

impl ClaimAnswers {
    /// The answer of a node that was asked alone. That node gives the same items to no other
    /// daemon.
    pub fn of_one(ballot: Ballot, size: ClusterSize, node: NodeIndex, claimed: ClaimAnswer) -> Self {
        let claimed = ClaimAnswer { contended: false, ..claimed };
        Self { ballot, size, answers: vec![(node, claimed)] }
    }

    /// Whether fewer than q nodes have returned some of the items.
    fn is_uneven(&self) -> bool {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        let members = self.answers.iter().flat_map(|(_, claimed)| &claimed.items);
        members.for_each(|(member, _)| *counts.entry(member).or_default() += 1);
        counts.values().any(|count| *count < self.size.quorum())
    }

    /// Combines the answers, which were given under this member list.
    pub fn under(self, view: Arc<View>) -> ClaimResult {
        let Self { ballot, size, answers } = self;
        let contended = answers.iter().any(|(_, claimed)| claimed.contended);
        let is_cut_short = answers.iter().any(|(_, claimed)| claimed.is_cut_short);
        let first = answers.iter().map(|(node, _)| *node).min().unwrap_or(NodeIndex(0));
        let place = answers.iter().map(|(_, claimed)| claimed.place).max().unwrap_or_default();
        let floor = answers.iter().map(|(_, claimed)| claimed.floor).max().unwrap_or(Ballot::ZERO);
        // The q-th earliest, so that a single fast clock does not decide. If fewer nodes have such
        // an item, the latest.
        let mut due: Vec<Duration> = answers.iter().filter_map(|(_, claimed)| claimed.next_due).collect();
        due.sort();
        let next_due = due.get(size.quorum() - 1).or(due.last()).copied();
        let mut found: BTreeMap<String, ClaimedItem> = BTreeMap::new();
        for (node, claimed) in answers {
            for (member, record) in claimed.items {
                mutant!(
                    OutbidLeftOut,
                    if record.promise != ballot {
                        continue;
                    }
                );
                let item = found.entry(member).or_insert_with_key(|member| ClaimedItem {
                    member: member.clone(),
                    promised: Promises { ballot, records: Vec::new(), floor, view: view.clone() },
                    bytes: 0,
                    outbid: false,
                });
                item.bytes = item.bytes.max(record.value.len());
                if record.promise == ballot {
                    item.promised.records.push((node, record));
                } else {
                    item.outbid = true;
                }
            }
        }
        ClaimResult { items: found.into_values().collect(), next_due, contended, is_cut_short, first, place }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::machine::FreeMemory;
    use crate::consensus::members::{MemberList, RecoveryLoss};
    use crate::runtime::Moment;
    use crate::types::ids::ProposerId;

    fn ballot(token: u64) -> Ballot {
        Ballot { token: Token::new(token).unwrap(), proposer: ProposerId(7) }
    }

    /// A node's answer to the claim with ballot 5. It has promised items marked with `!` to a
    /// higher ballot.
    fn claimed(members: &[&str], next_due: Option<u64>, contended: bool) -> Answer {
        let record = Record {
            promise: ballot(5),
            ballot: Ballot::ZERO,
            value: "v".into(),
            vid: Ballot::ZERO,
            recent: vec![],
            ages: vec![],
            measure: Default::default(),
            copied: false,
            listed: true,
            guard: Duration::ZERO,
            place: None,
        };
        let item = |member: &&str| match member.strip_prefix('!') {
            Some(member) => (member.to_owned(), Record { promise: ballot(6), ..record.clone() }),
            None => ((*member).to_owned(), record.clone()),
        };
        let items = members.iter().map(item).collect();
        let next_due = next_due.map(Duration::from_millis);
        Answer::Claimed(ClaimAnswer {
            items,
            floor: Ballot::ZERO,
            next_due,
            contended,
            is_cut_short: false,
            overdue: None,
            place: IdlePlace::Absent,
        })
    }

    fn view() -> Arc<View> {
        let list = MemberList {
            id: crate::types::ids::ClusterId(std::num::NonZeroU64::MIN),
            entries: Vec::new(),
            founding: false,
            ttl_max_ms: 0,
            leases: crate::consensus::members::LeaseLimits::default(),
            recovery: None,
            wait_ms: None,
            loss: RecoveryLoss::None,
            before: Vec::new(),
            level: crate::consensus::members::ClusterLevel::latest(),
            servers: Default::default(),
            absences: Vec::new(),
            weak_disks: Vec::new(),
        };
        Arc::new(View { vid: Ballot::ZERO, list, grants: true })
    }

    fn claimer() -> Claimer {
        let mark = Duration::from_secs(1);
        let used = Duration::ZERO;
        let request = ClaimRequest {
            queue: "q".into(),
            count: 2,
            bytes: 9,
            mark,
            used,
            ballot: ballot(0),
            before: None,
            idle: Default::default(),
        };
        Claimer::new(request, ClusterSize::new(3).unwrap())
    }

    /// Feeds replies to a claim and returns its actions, one letter each: `s`end, `w`ait, `t`imed
    /// wait, `d`one, `n`o quorum.
    fn run(replies: &[(u8, NodeReply)]) -> (String, Option<ClaimAnswers>) {
        let tokens = |_| Token::new(5).unwrap();
        let jitter = |most| most;
        let now = Moment::ZERO;
        let free_memory = || FreeMemory::Everywhere;
        let context = Context {
            now,
            tokens: &tokens,
            jitter: &jitter,
            free_memory: &free_memory,
            takes_additions: &|| true,
        };
        let mut claimer = claimer();
        let mut steps = String::new();
        let mut last = None;
        let mut step = |action: Action<Option<ClaimAnswers>>| match action {
            Action::Send(Operation::Claim(claim)) if claim.ballot.token.get() == 5 => steps.push('s'),
            Action::Send(_) | Action::Add(_) | Action::BatchRead(_) | Action::Pause(_) => steps.push('?'),
            Action::Wait(None) => steps.push('w'),
            Action::Wait(Some(_)) => steps.push('t'),
            Action::Done(None) => steps.push('n'),
            Action::Done(Some(answers)) => {
                steps.push('d');
                last = Some(answers);
            }
        };
        step(claimer.start(&context));
        for (node, reply) in replies {
            step(claimer.on_reply(NodeIndex(*node), reply.clone(), &context));
        }
        (steps, last)
    }

    #[test]
    fn claim_waits_for_more_answers_if_nodes_differ() {
        let answer = |members: &[&str]| NodeReply::Answer(claimed(members, None, false));
        for (replies, steps) in [
            (vec![(0, answer(&["a", "b"])), (1, answer(&["a", "b"]))], "swd"),
            (vec![(0, answer(&[])), (2, answer(&[]))], "swd"),
            (vec![(0, answer(&["a"])), (1, answer(&["a", "b"]))], "swt"),
            (vec![(0, answer(&["a"])), (1, answer(&["a", "b"])), (2, answer(&["b"]))], "swtd"),
            (vec![(0, answer(&["a"])), (1, answer(&["b"])), (2, NodeReply::Lost)], "swtd"),
            (vec![(0, answer(&["a"])), (1, NodeReply::Refused), (2, NodeReply::Lost)], "swwn"),
        ] {
            assert_eq!(run(&replies).0, steps, "{replies:?}");
        }
    }

    #[test]
    fn answers_are_merged_in_queue_order() {
        let replies = [
            (0, NodeReply::Answer(claimed(&["a", "b", "!d"], Some(9), false))),
            (2, NodeReply::Answer(claimed(&["b", "c", "d"], Some(5), true))),
            (1, NodeReply::Answer(claimed(&["b"], None, false))),
        ];
        let answers = run(&replies).1.expect("done");
        let result = answers.under(view());
        let items: Vec<_> = result
            .items
            .iter()
            .map(|item| {
                let nodes: Vec<u8> = item.promised.records.iter().map(|(node, _)| node.0).collect();
                (item.member.as_str(), nodes, item.outbid)
            })
            .collect();
        let expected =
            [("a", vec![0], false), ("b", vec![0, 2, 1], false), ("c", vec![2], false), ("d", vec![2], true)];
        assert_eq!(items, expected);
        assert_eq!((result.next_due, result.contended), (Some(Duration::from_millis(9)), true));
        assert_eq!(result.first, NodeIndex(0));
        assert!(result.is_contested(ClusterSize::new(3).unwrap()));
    }

    #[test]
    fn items_of_a_single_node_are_not_contested() {
        let Answer::Claimed(claimed) = claimed(&["a", "b"], None, true) else { panic!("it is one") };
        let size = ClusterSize::new(3).unwrap();
        let answers = ClaimAnswers::of_one(ballot(5), size, NodeIndex(2), claimed);
        let result = answers.under(view());
        assert_eq!((result.items.len(), result.contended, result.first), (2, false, NodeIndex(2)));
        assert!(!result.is_contested(size));
    }
}
