//! What a daemon does when a node tells it of a ready item or a free permit
//! (`docs/internals/design/hints.md#the-idle-list`).

use std::time::Duration;

use super::dispatchers::Dispatchers;
use crate::node::keyspace::{DEPUTY_LETTER, WAKE_LETTER};
use crate::node::operation::IdlePlace;
use crate::queue::item::split;
use crate::queue::waiting::{ItemWaitQueue, WakeUp};
use crate::runtime::mutant;
use crate::types::ids::{NodeIndex, QueueName};
use crate::types::kind::{KIND_ITEM, KIND_LIMITER};
use crate::types::token::Token;

/// After the first node's hint, a daemon waits for a quorum of them for this time and a round trip.
const QUORUM_WAIT: Duration = Duration::from_millis(2);
/// The deputy claims after this time and [`DEPUTY_ROUND_TRIPS`].
const DEPUTY_WAIT: Duration = Duration::from_millis(20);
/// By then the woken daemon has read the settings, and has claimed and leased the item.
const DEPUTY_ROUND_TRIPS: u32 = 4;

/// What a node says about a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueHint<'a> {
    /// It has chosen this daemon from the idle list. The token of the cause is the same at all nodes.
    WakeUp(WakeUp, Token),
    /// An item may be ready. The text is the id of the daemon that has changed it.
    Ready(&'a str),
    /// A queue with `max_in_flight` has room again.
    Room,
    /// A quorum has begun to announce the items to this daemon.
    Subscribed,
}

impl<'a> QueueHint<'a> {
    /// Reads a message of the script, after its letter. `None` if it is about something else.
    pub fn parse(letter: char, message: &'a str) -> Option<(QueueName, Self)> {
        let wake_up = |wake_up| {
            let (cause, queue) = message.split_once(':')?;
            Some((queue, Self::WakeUp(wake_up, Token::new(cause.parse().ok()?)?)))
        };
        let (queue, hint) = match letter {
            WAKE_LETTER => wake_up(WakeUp::Chosen)?,
            DEPUTY_LETTER => wake_up(WakeUp::Deputy)?,
            KIND_ITEM => split(message).map(|(queue, author)| (queue, Self::Ready(author)))?,
            KIND_LIMITER => (message, Self::Room),
            _ => return None,
        };
        Some((QueueName::parse(queue).ok()?, hint))
    }
}

impl Dispatchers {
    /// Acts on the hint of a node.
    pub fn on_hint(&self, node: NodeIndex, queue: &QueueName, hint: QueueHint<'_>) {
        match hint {
            QueueHint::WakeUp(wake_up, cause) => self.on_wake_up(node, queue, wake_up, cause),
            QueueHint::Ready(author) => self.on_ready(node, queue, author),
            QueueHint::Room => {
                self.wait_queues.with(queue, |waiting| self.react_to_announcement(waiting, node));
            }
            QueueHint::Subscribed => {
                self.wait_queues.with(queue, ItemWaitQueue::give_up_own);
                self.wait_queues.wake_for_waiters(queue);
            }
        }
    }

    fn on_wake_up(&self, node: NodeIndex, queue: &QueueName, wake_up: WakeUp, cause: Token) {
        let is_taken =
            self.wait_queues.with(queue, |waiting| self.take_wake_up(waiting, node, wake_up, cause));
        if is_taken != Some(true) {
            mutant!(WakeUpsNotPassedOn, return);
            self.idle_queues.pass_on(queue, node, cause);
        }
    }

    /// Returns `false` if no call waits.
    fn take_wake_up(
        &self,
        waiting: &mut ItemWaitQueue,
        node: NodeIndex,
        wake_up: WakeUp,
        cause: Token,
    ) -> bool {
        let cluster = self.items.cluster();
        if waiting.alarm.has_handled(wake_up, cause) {
            return true;
        }
        // Otherwise the claim would be outbid by the promise that the put has left.
        cluster.tokens.observe(cause);
        waiting.own.note_token(cluster.next_ballot().token);
        waiting.give_up_own();
        if waiting.waiters.is_empty() || wake_up == WakeUp::Chosen {
            waiting.set_place(IdlePlace::Absent, self.items.now());
        }
        if waiting.waiters.is_empty() {
            return false;
        }
        match wake_up {
            WakeUp::Chosen => {
                if self.count_hint(waiting, node) {
                    waiting.alarm.note_handled(wake_up, cause);
                }
            }
            WakeUp::Deputy => {
                mutant!(NoDeputy, return true);
                waiting.set_place(IdlePlace::Front, self.items.now());
                waiting.alarm.note_handled(wake_up, cause);
                waiting.set_alarm(self.items.now() + DEPUTY_WAIT + cluster.round_trip() * DEPUTY_ROUND_TRIPS);
            }
        }
        true
    }

    /// This daemon has resumed the queue. It wakes a daemon from the idle list, whose claims wake further ones.
    pub(crate) fn on_resumed(&self, queue: &QueueName) {
        self.wait_queues.with(queue, |waiting| {
            waiting.set_place(IdlePlace::Absent, self.items.now());
            waiting.give_up_own();
            waiting.wake.notify(1);
        });
        self.idle_queues.leave(queue, false);
    }

    fn on_ready(&self, node: NodeIndex, queue: &QueueName, author: &str) {
        let cluster = self.items.cluster();
        self.wait_queues.with(queue, |waiting| {
            let is_own = author == cluster.proposer.to_string();
            if is_own && self.items.now() >= waiting.sharing.hears_itself_until {
                return;
            }
            if !is_own {
                waiting.own.note_token(cluster.next_ballot().token);
            }
            waiting.note_news(self.items.now());
            self.react_to_announcement(waiting, node);
        });
    }

    fn react_to_announcement(&self, waiting: &mut ItemWaitQueue, node: NodeIndex) {
        if !waiting.waiters.is_empty() {
            self.count_hint(waiting, node);
        }
    }

    /// Sets the alarm. Returns whether a quorum has passed the hint on.
    fn count_hint(&self, waiting: &mut ItemWaitQueue, node: NodeIndex) -> bool {
        let cluster = self.items.cluster();
        let has_quorum = waiting.alarm.count(node, cluster.size().quorum());
        let pause = if has_quorum { Duration::ZERO } else { QUORUM_WAIT + cluster.round_trip() };
        waiting.set_alarm(self.items.now() + pause);
        has_quorum
    }
}
