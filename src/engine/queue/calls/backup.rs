//! Export and import of the settings of queues, and of items.

use std::time::Duration;

use futures::future;

use crate::consensus::register::backup::Restored;
use crate::consensus::register::{Observed, RegisterError, StampKind};
use crate::queue::heads::{GroupNews, Reminder};
use crate::queue::item::{GroupWork, Item, ItemAnswer, ItemChange, ItemValue, name_of};
use crate::queue::{EffectSet, Ending, ItemBackup, ItemState, ItemView, QueueOptions, Queues};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, QueueName};
use crate::types::ticket::Ticket;

/// How many queues are read at a time.
const PAGE: usize = 64;

impl Queues {
    /// The next queues with a prefix, and the name after which there may be more.
    pub(crate) async fn export_settings(
        &self,
        prefix: &str,
        after: &str,
        deadline: Moment,
    ) -> Result<(Vec<(QueueName, QueueOptions)>, Option<String>), RegisterError> {
        let options = &self.options;
        let page = options.names(prefix, after, PAGE, deadline).await?;
        let queues: Vec<_> = page.names.iter().filter_map(|name| QueueName::parse(name).ok()).collect();
        let settings =
            future::try_join_all(queues.iter().map(|queue| options.current(queue, deadline))).await?;
        let existing =
            queues.into_iter().zip(settings).filter_map(|(queue, settings)| Some((queue, settings?)));
        Ok((existing.collect(), page.next))
    }

    pub(crate) async fn import_item(
        &self,
        queue: &QueueName,
        backup: ItemBackup,
        deadline: Moment,
    ) -> Result<Restored, RegisterError> {
        if has_expired(&backup.view) {
            return Ok(Restored::Expired);
        }
        let id = backup.view.id.clone();
        let order = backup.order;
        self.options.of_created(queue, deadline).await?;
        let name = name_of(queue, &backup.view.id);
        let token = backup.order.max(backup.view.token);
        let changed = self
            .items
            .registers
            .change_above(&name, ItemChange::Restore(Box::new(backup)), token, deadline)
            .await;
        self.wait_queues.note_change(queue);
        let (answer, work) = GroupWork::split(&id, changed?.answer);
        if let Some(GroupWork { group, id, token, .. }) = work {
            let reminders = vec![Reminder { queue: queue.clone(), group: Some(group.clone()), id, token }];
            // No reminder makes a later item give up the turn, but a repeat of the import does.
            let advance = self.heads.clone().advance_and_clear(
                queue.clone(),
                group,
                GroupNews::Imported(order),
                reminders,
            );
            if self.items.detached(advance, deadline).await != Some(true) {
                return Err(RegisterError::OutcomeUnknown);
            }
        }
        Ok(match answer {
            ItemAnswer::Put => Restored::Stored,
            ItemAnswer::Known(_) => Restored::Existing,
            ItemAnswer::Settled(_) => Restored::Done,
            other => unreachable!("a restore does not answer {other:?}"),
        })
    }
}

impl ItemBackup {
    /// `None` if there is nothing to remember. An item that was kept for this `export` is as it was before its ack.
    pub(crate) fn of(id: ItemId, read: Observed<ItemValue>, export: Option<Ticket>) -> Option<Self> {
        let mut item = read.value.item?;
        if let Some(content) =
            item.kept.take().filter(|_| export.is_some_and(|own| read.value.tickets.contains(&own)))
        {
            let before = Item {
                content: *content,
                // That attempt has not failed, so the job must not die of it after a restore.
                attempts: item.attempts.saturating_sub(1),
                result: None,
                ending: Ending::Unknown,
                left_out: EffectSet::default(),
                ..item
            };
            let view = ItemView { state: ItemState::Leased, ..before.view(id, &read.ages) };
            return Some(Self { view, order: before.order });
        }
        let view = item.view(id, &read.ages);
        let timer = item
            .state
            .timer()
            .filter(|_| matches!(view.state, ItemState::Delayed | ItemState::Done | ItemState::Blocked));
        let kind = if view.state == ItemState::Done { StampKind::DoneId } else { StampKind::Delay };
        let view = ItemView { remaining: timer.map(|timer| timer.remaining(kind, &read.ages)), ..view };
        (!has_expired(&view)).then_some(Self { view, order: item.order })
    }
}

fn has_expired(view: &ItemView) -> bool {
    match view.state {
        ItemState::Ready | ItemState::Delayed | ItemState::Leased | ItemState::Blocked => {
            view.expires_in == Some(Duration::ZERO)
        }
        ItemState::Dead => false,
        ItemState::Done => view.remaining.unwrap_or_default().is_zero(),
    }
}
