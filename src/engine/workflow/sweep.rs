//! What maintenance does for the registers of queues: it removes what has expired, and finishes what a
//! daemon left behind that neither a reminder nor a chore finds.

use futures::FutureExt;
use futures::future::{self, BoxFuture};

use super::Workflows;
use super::chore::Chore;
use crate::consensus::register::Sweep;
use crate::queue::QueueError;
use crate::queue::heads::GroupNews;
use crate::queue::item::split;
use crate::types::ids::{GroupName, ItemId, QueueName, ScheduleName};
use crate::types::kind::{KIND_GROUP, KIND_ITEM, KIND_KEY, KIND_LIMITER, KIND_QUEUE, KIND_SCHEDULE};

impl Sweep for Workflows {
    fn letters(&self) -> &'static [char] {
        &[KIND_ITEM, KIND_GROUP, KIND_KEY, KIND_LIMITER, KIND_QUEUE, KIND_SCHEDULE]
    }

    fn sweep<'a>(&'a self, letter: char, name: &'a str) -> BoxFuture<'a, bool> {
        let Some(register) = Swept::parse(letter, name) else { return future::ready(false).boxed() };
        self.sweep_one(register).map(|is_changed| is_changed.unwrap_or(false)).boxed()
    }
}

/// A register that maintenance has found.
enum Swept<'a> {
    Item(QueueName, ItemId),
    Group(QueueName, GroupName),
    Key(&'a str),
    Limiter(QueueName),
    /// A queue that can expire, or a schedule. Its chore may be missing.
    Chore(Chore),
}

impl<'a> Swept<'a> {
    fn parse(letter: char, name: &'a str) -> Option<Self> {
        let (first, second) = split(name).unwrap_or((name, ""));
        let queue = QueueName::parse(first).ok();
        Some(match letter {
            KIND_ITEM => Self::Item(queue?, ItemId::parse(second).ok()?),
            KIND_GROUP => Self::Group(queue?, GroupName::parse(second).ok()?),
            KIND_KEY => Self::Key(name),
            KIND_LIMITER => Self::Limiter(queue?),
            KIND_QUEUE => Self::Chore(Chore::Expiry(queue?)),
            KIND_SCHEDULE => Self::Chore(Chore::Schedule(ScheduleName::parse(name).ok()?)),
            _ => return None,
        })
    }
}

impl Workflows {
    /// Returns whether an item was removed.
    async fn sweep_one(&self, register: Swept<'_>) -> Result<bool, QueueError> {
        let queues = &self.queues;
        let keys = &self.effects.keys;
        let deadline = self.queues.items.deadline();
        match register {
            Swept::Item(queue, id) => {
                let value = queues.items.inspect(&queue, &id, deadline).await?;
                for ticket in self.effects.orphans(value.tickets, deadline).await? {
                    queues.discard(&queue, &id, ticket, deadline).await?;
                }
                return Ok(queues.tidy(&queue, &id, deadline).await?);
            }
            Swept::Group(queue, group) => {
                // Its item may have been lost with a majority's data, or never stored.
                queues.heads.advance(&queue, &group, GroupNews::Overdue, deadline).await?;
            }
            Swept::Key(key) => {
                for ticket in self.effects.orphans(keys.tickets(key, deadline).await?, deadline).await? {
                    keys.discard(key, ticket, deadline).await?;
                }
            }
            Swept::Limiter(queue) => {
                let options = queues.options.current(&queue, deadline).await?.unwrap_or_default();
                queues.limiter.sweep(&queue, options, deadline).await?;
            }
            Swept::Chore(chore) => self.chores.add(&chore, deadline).await?,
        }
        Ok(false)
    }
}
