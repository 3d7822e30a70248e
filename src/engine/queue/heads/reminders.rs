//! [`Reminders`]: the nodes note each item that a daemon has to see to, until one has. See
//! `docs/internals/design/groups.md#reminders`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;

use crate::consensus::register::{RegisterError, reminder_text};
use crate::node::operation::{Answer, Operation, QueuePosition};
use crate::queue::item::{Items, name_of};
use crate::runtime::Moment;
use crate::types::ids::{GroupName, ItemId, QueueName};
use crate::types::token::Token;

/// The most reminders that one request returns or deletes.
pub const REMINDERS_MAX: usize = 256;
/// For how long reminders are collected, to delete them together. They are due after 1.5 s.
const COLLECT_FOR: Duration = Duration::from_millis(200);

pub struct Reminders {
    items: Items,
    /// Those that are to be deleted. A task runs while there are any.
    done: Mutex<Vec<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reminder {
    pub queue: QueueName,
    /// The group that may need a new turn; `None` if a lease of the item has expired.
    pub group: Option<GroupName>,
    pub id: ItemId,
    /// The token of the accept that left it; zero for a lease.
    pub token: Token,
}

impl Reminder {
    fn parse(text: &str) -> Option<Self> {
        let [token, queue, id, group] =
            text.split(QueuePosition::SEPARATOR).collect::<Vec<_>>().try_into().ok()?;
        Some(Self {
            queue: QueueName::parse(queue).ok()?,
            group: GroupName::parse(group).ok(),
            id: ItemId::parse(id).ok()?,
            token: Token::new(token.parse().ok()?)?,
        })
    }
}

impl Reminders {
    pub fn new(items: Items) -> Self {
        Self { items, done: Mutex::default() }
    }

    /// Some of the reminders that are due. Unless they are deleted, they are soon due again. Slow nodes get
    /// `wait` to add theirs.
    pub async fn take(
        self: &Arc<Self>,
        wait: Duration,
        deadline: Moment,
    ) -> Result<BTreeSet<Reminder>, RegisterError> {
        let texts = self.ask(Vec::new(), REMINDERS_MAX, wait, deadline).await?;
        let mut due = BTreeSet::new();
        for text in texts.into_iter().flatten() {
            match Reminder::parse(&text) {
                Some(reminder) => _ = due.insert(reminder),
                None => self.delete_text(text),
            }
        }
        Ok(due)
    }

    /// Deletes a reminder in a moment. If that fails, a daemon checks its item once more.
    pub fn delete(self: &Arc<Self>, Reminder { queue, group, id, token }: &Reminder) {
        self.delete_text(reminder_text(
            *token,
            &name_of(queue, id),
            group.as_ref().map_or("", GroupName::as_str),
        ));
    }

    fn delete_text(self: &Arc<Self>, text: String) {
        let mut done = self.done.lock();
        if done.is_empty() {
            self.items.runtime().spawner.spawn(self.clone().delete_collected().boxed());
        }
        done.push(text);
    }

    async fn delete_collected(self: Arc<Self>) {
        self.items.runtime().sleep(COLLECT_FOR).await;
        let done = std::mem::take(&mut *self.done.lock());
        let deadline = self.items.deadline();
        futures::future::join_all(
            done.chunks(REMINDERS_MAX).map(|done| self.ask(done.to_vec(), 0, COLLECT_FOR, deadline)),
        )
        .await;
    }

    async fn ask(
        &self,
        done: Vec<String>,
        limit: usize,
        wait: Duration,
        deadline: Moment,
    ) -> Result<Vec<Vec<String>>, RegisterError> {
        let pick = |answer| if let Answer::Names(texts) = answer { Some(texts) } else { None };
        self.items.registers.ask(&Operation::Reminders { done, limit }, pick, |_| wait, deadline).await
    }
}
