//! [`Turn`]: a position in the queue of the daemons that compete for one register (`docs/internals/design/turns.md`).
//!
//! One node keeps that queue. A turn only says when a prepare is likely to succeed: ballots still decide everything.

use std::sync::Arc;
use std::time::Duration;

use futures::channel::mpsc;
use futures::future::{self, Either};
use futures::{FutureExt as _, StreamExt as _, select_biased};

use super::cluster::Cluster;
use super::crowding::TurnEvent;
use crate::node::batch::{OperationOutcome, Reply};
use crate::node::operation::{Answer, Operation, RegisterKey, TurnRequest, Urgency};
use crate::runtime::inbox::Inbox;
use crate::runtime::mutant;
use crate::types::ids::{NodeIndex, ProposerId};
use crate::types::token::Ballot;

/// A turn needs two round trips. Others end it after eight, and leave a busy machine at least this long.
const LENGTH_MIN: Duration = Duration::from_millis(50);
/// A waiter asks again after this time at the latest, in case a daemon has died or a wake-up is lost.
const ASK_INTERVAL_MAX: Duration = Duration::from_millis(500);
/// A node that is slower than twice the quorum by more than this would slow down every turn.
const SLOW_MARGIN: Duration = Duration::from_millis(2);
/// After this time an urgent waiter is [pressing](Urgency::Pressing).
pub const URGENT_WAIT_MAX: Duration = Duration::from_secs(1);

/// Dropping it passes the turn on, or ends the wait.
pub struct Turn {
    cluster: Arc<Cluster>,
    key: RegisterKey,
    node: NodeIndex,
    number: u64,
    round_trip: Duration,
    rounds: u32,
    /// Set if the daemon only enters the queue, and waits for no turn.
    limit: Option<u64>,
    has_waited: bool,
    /// The daemon that has outbid this round, until the node has told it.
    rival: Option<ProposerId>,
}

/// The node's answer: see [`Answer::Turn`].
struct Position {
    others: u64,
    was_queued: bool,
}

impl Turn {
    /// Waits for a turn. `None` if no node can give one. Sets `has_met_others` when a node shows daemons ahead.
    pub(super) async fn take(
        cluster: &Arc<Cluster>,
        key: &RegisterKey,
        rival: Option<ProposerId>,
        urgency: impl Fn() -> Urgency,
        has_met_others: &mut bool,
    ) -> Option<Self> {
        // One node may hang. If a second one is silent, too, the fault is probably this daemon's.
        for _ in 0..2 {
            let (mut turn, events) = Self::new(cluster, key, rival)?;
            if turn.wait(events, urgency(), has_met_others).await {
                return Some(turn);
            }
            cluster.crowding.note_silence(turn.node, cluster.runtime.clock.now());
        }
        None
    }

    /// Enters the queue without waiting, for work that takes `rounds` rounds, unless `limit` daemons are in it. Also
    /// returns their number.
    pub(super) async fn enter(
        cluster: &Arc<Cluster>,
        key: &RegisterKey,
        rounds: u32,
        limit: u64,
    ) -> Option<(Self, u64)> {
        let (mut turn, _) = Self::new(cluster, key, None)?;
        (turn.rounds, turn.limit) = (rounds, Some(limit));
        let position = turn.ask(TurnRequest::Enter(Urgency::Normal)).await;
        if position.is_none() {
            cluster.crowding.note_silence(turn.node, cluster.runtime.clock.now());
        }
        Some((turn, position?.others))
    }

    fn new(
        cluster: &Arc<Cluster>,
        key: &RegisterKey,
        rival: Option<ProposerId>,
    ) -> Option<(Self, mpsc::Receiver<TurnEvent>)> {
        let round_trip = cluster.round_trip();
        let node = first_quick_node(cluster, round_trip)?;
        let (number, events) = cluster.crowding.begin_wait(key);
        let cluster = cluster.clone();
        let key = key.clone();
        Some((
            Self { cluster, key, node, number, round_trip, rounds: 1, limit: None, has_waited: false, rival },
            events,
        ))
    }

    /// Returns false if the node does not answer.
    async fn wait(
        &mut self,
        mut events: mpsc::Receiver<TurnEvent>,
        mut urgency: Urgency,
        has_met_others: &mut bool,
    ) -> bool {
        let cluster = self.cluster.clone();
        loop {
            let request = TurnRequest::Enter(urgency);
            mutant!(NoUrgentTurns, let request = TurnRequest::Enter(Urgency::Normal));
            let mut news = events.by_ref().filter(move |event| {
                future::ready(!matches!(event, TurnEvent::Hurry(asked) if *asked <= urgency))
            });
            let is_pressing = async {
                if urgency != Urgency::Urgent {
                    future::pending::<()>().await;
                }
                cluster.runtime.sleep(URGENT_WAIT_MAX).await;
            };
            let event = select_biased! {
                event = news.select_next_some() => event,
                is_first = self.ask_until_first(request, has_met_others).fuse() => return is_first,
                () = is_pressing.fuse() => TurnEvent::Hurry(Urgency::Pressing),
            };
            match event {
                TurnEvent::Hurry(higher) => urgency = higher,
                TurnEvent::Granted(token) => {
                    cluster.tokens.observe(token);
                    self.has_waited = true;
                    return true;
                }
            }
        }
    }

    async fn ask_until_first(&mut self, request: TurnRequest, has_met_others: &mut bool) -> bool {
        while let Some(Position { others, was_queued }) = self.ask(request).await {
            let Cluster { crowding, runtime, .. } = &*self.cluster;
            // A waiter that has missed its turn goes on at once. At the end of the queue, it could miss the next one.
            if others == 0 || (self.has_waited && !was_queued) {
                if self.has_waited {
                    crowding.note_lost_wake_up(runtime.clock.now());
                }
                return true;
            }
            (self.has_waited, *has_met_others) = (true, true);
            crowding.set_crowded(&self.key, true, runtime.clock.now());
            let expected = self.round_trip * 2 * others.min(1_000) as u32;
            runtime.sleep(ASK_INTERVAL_MAX.min(self.length() + expected)).await;
        }
        false
    }

    fn length(&self) -> Duration {
        LENGTH_MIN.max(self.round_trip * 8)
    }

    /// Sends the request at once, so that it can share a batch with an accept.
    fn ask(&mut self, request: TurnRequest) -> impl Future<Output = Option<Position>> + use<> {
        let cluster = &self.cluster;
        let replies = Inbox::with_capacity(1);
        let caller = Ballot { token: cluster.tokens.last(), proposer: cluster.proposer };
        let operation = Operation::Turn {
            key: self.key.clone(),
            caller,
            number: self.number,
            request,
            rival: self.rival.take(),
            limit: self.limit,
            length: self.length() * self.rounds,
        };
        if let Some((view, link)) = cluster.views.current().zip(cluster.batcher(self.node)) {
            link.submit(view.vid, operation.encode().unsaved(), 0, &replies.sender());
        }
        let runtime = cluster.runtime.clone();
        let patience = self.length() * 4;
        async move {
            let timer = runtime.sleep(patience);
            let Either::Left((Some(Reply { delivery, .. }), _)) =
                future::select(replies.next(1), timer).await
            else {
                return None;
            };
            let OperationOutcome::Answered { answer: Answer::Turn { others, was_queued }, .. } = delivery
            else {
                return None;
            };
            Some(Position { others, was_queued })
        }
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.cluster.crowding.end_wait(self.number);
        let cluster = self.cluster.clone();
        let key = self.key.clone();
        let has_waited = self.has_waited;
        let left = self.ask(TurnRequest::Leave);
        self.cluster.runtime.spawner.spawn(Box::pin(async move {
            let is_crowded = left.await.is_some_and(|position| position.others > 0) || has_waited;
            cluster.crowding.set_crowded(&key, is_crowded, cluster.runtime.clock.now());
        }));
    }
}

/// All daemons should choose the same node.
fn first_quick_node(cluster: &Cluster, round_trip: Duration) -> Option<NodeIndex> {
    let view = cluster.views.current()?;
    let now = cluster.runtime.clock.now();
    let slowest = round_trip * 2 + SLOW_MARGIN;
    mutant!(TurnsAtSlowNode, let slowest = Duration::MAX);
    view.members().find(|node| {
        cluster.is_reachable(&view, *node)
            && cluster.crowding.may_ask(*node, now)
            && cluster.batcher(*node).is_some_and(|link| link.usual_round_trip() <= slowest)
    })
}
