//! What a daemon does when a node tells it of a ready item or a free permit
//! (`docs/internals/design/hints.md#the-idle-list`).

use std::time::Duration;

use super::dispatchers::Dispatchers;
use crate::consensus::register::{DEPUTY_LETTER, WAKE_LETTER};
use crate::node::operation::IdlePlace;
use crate::queue::item::split;
use crate::queue::waiting::{AUDIT_WAIT, ItemWaitQueue};
use crate::runtime::mutant;
use crate::types::ids::{NodeIndex, QueueName};
use crate::types::kind::{KIND_ITEM, KIND_LIMITER};
use crate::types::token::Token;

/// The deputy claims after this time and [`DEPUTY_ROUND_TRIPS`].
const DEPUTY_WAIT: Duration = Duration::from_millis(20);
/// By then the woken daemon has read the settings, and has claimed and leased the item.
const DEPUTY_ROUND_TRIPS: u32 = 4;

/// Why a node has chosen this daemon from an idle list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WakeUp {
    /// It should claim now. The node does not wake it again before that.
    Chosen,
    /// It should claim a little later, in case the chosen daemon is frozen.
    Deputy,
}

/// A hint of a node about a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueHint<'a> {
    /// It has chosen this daemon from the idle list, because of a write or a claim with this token.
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
        let cluster = self.items.cluster();
        let is_dealer = cluster.dealer() == Some(node);
        // Otherwise the lease would be outbid by the promise that the put has left.
        cluster.tokens.observe(cause);
        let has_waiters = self.wait_queues.with(queue, |waiting| {
            waiting.own.note_token(cluster.next_ballot().token);
            waiting.give_up_own();
            if is_dealer {
                self.follow_dealer(waiting, wake_up);
            } else if wake_up == WakeUp::Chosen {
                waiting.request_audit(self.items.now() + AUDIT_WAIT);
            }
            !waiting.waiters.is_empty()
        });
        if is_dealer && has_waiters != Some(true) {
            mutant!(WakeUpsNotPassedOn, return);
            self.idle_queues.pass_on(queue, node, cause);
        }
    }

    fn follow_dealer(&self, waiting: &mut ItemWaitQueue, wake_up: WakeUp) {
        let now = self.items.now();
        match wake_up {
            _ if waiting.waiters.is_empty() => waiting.set_place(IdlePlace::Absent, now),
            WakeUp::Chosen => {
                waiting.set_place(IdlePlace::Absent, now);
                waiting.set_alarm(now);
            }
            WakeUp::Deputy => {
                mutant!(NoDeputy, return);
                waiting.set_place(IdlePlace::Front, now);
                waiting.set_alarm(now + self.deputy_wait());
            }
        }
    }

    fn deputy_wait(&self) -> Duration {
        DEPUTY_WAIT + self.items.cluster().round_trip() * DEPUTY_ROUND_TRIPS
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

    /// Only the dealer's announcement counts at once, because a claim would not find the item earlier.
    fn react_to_announcement(&self, waiting: &mut ItemWaitQueue, node: NodeIndex) {
        if !waiting.waiters.is_empty() {
            let is_dealer = self.items.cluster().dealer() == Some(node);
            waiting.set_alarm(self.items.now() + if is_dealer { Duration::ZERO } else { self.deputy_wait() });
        }
    }
}
