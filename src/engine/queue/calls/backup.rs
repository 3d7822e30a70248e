//! Export and import of the settings of queues, and of items. The export of keys is here because of effects.

use std::time::Duration;

use futures::future;

use super::queues::Queues;
use crate::consensus::register::RegisterError;
use crate::consensus::register::backup::Restored;
use crate::kv::KeyBackup;
use crate::queue::group::GroupNews;
use crate::queue::item::change::{ItemAnswer, ItemChange};
use crate::queue::item::value::{ItemBackup, name_of, split};
use crate::queue::settings::value::QueueOptions;
use crate::queue::{ItemState, ItemView};
use crate::runtime::Moment;
use crate::types::ids::{ItemId, Key, QueueName};
use crate::types::ticket::Ticket;
use crate::workflow::effects::kind::EffectStep;
use crate::workflow::effects::pending::StuckPlans;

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
        let options = &self.core.options;
        let mut page = options.names(prefix, after, PAGE, deadline).await?;
        let queues: Vec<_> = page.names.iter().filter_map(|name| QueueName::parse(name).ok()).collect();
        let settings =
            future::try_join_all(queues.iter().map(|queue| options.current(queue, deadline))).await?;
        let existing =
            queues.into_iter().zip(settings).filter_map(|(queue, settings)| Some((queue, settings?)));
        Ok((existing.collect(), page.names.pop().filter(|_| page.more)))
    }

    /// The item in the register with this name; `None` if there is nothing to remember.
    pub(crate) async fn export_item(
        &self,
        name: &str,
        stuck: &StuckPlans,
        deadline: Moment,
    ) -> Result<Option<(QueueName, ItemBackup)>, RegisterError> {
        let parsed =
            split(name).and_then(|(queue, id)| QueueName::parse(queue).ok().zip(ItemId::parse(id).ok()));
        let Some((queue, id)) = parsed else { return Ok(None) };
        let core = &self.core;
        let mut read = core.items.read_timers(name, deadline).await?;
        if !read.value.tickets.iter().all(Ticket::is_commit) {
            let effects = core.catch_up(&read.value.tickets, stuck, deadline).await?;
            read = core.items.read_timers(name, deadline).await?;
            for effect in effects {
                if let EffectStep::Put(_, _, item) = effect.step() {
                    let change = core.redemption(effect.ticket, item, effect.order);
                    read.value = core.items.preview(&change, read.value, &read.ages);
                }
            }
        }
        let Some(item) = read.value.item else { return Ok(None) };
        let view = item.view(id, &read.ages);
        let timer = item
            .state
            .timer()
            .filter(|_| matches!(view.state, ItemState::Delayed | ItemState::Done | ItemState::Blocked));
        let view = ItemView {
            remaining: timer.map(|timer| read.ages.remaining(timer.stamp, timer.length())),
            ..view
        };
        Ok((!has_expired(&view)).then_some((queue, ItemBackup { view, order: item.order })))
    }

    /// A key with the effects of all acks so far; `None` if it has no value.
    pub(crate) async fn export_key(
        &self,
        key: &Key,
        stuck: &StuckPlans,
        deadline: Moment,
    ) -> Result<Option<KeyBackup>, RegisterError> {
        let core = &self.core;
        let (backup, tickets) = core.keys.export(key, Vec::new(), deadline).await?;
        if tickets.is_empty() {
            return Ok(backup);
        }
        let effects = core.catch_up(&tickets, stuck, deadline).await?;
        let writes = effects.iter().filter_map(|effect| match effect.step() {
            EffectStep::Write(_, write) => Some((effect.ticket, write)),
            EffectStep::Put(..) => None,
        });
        Ok(core.keys.export(key, writes.collect(), deadline).await?.0)
    }

    pub(crate) async fn import_settings(
        &self,
        queue: &QueueName,
        options: QueueOptions,
        overwrite: bool,
        deadline: Moment,
    ) -> Result<Restored, RegisterError> {
        let is_stored = self.core.options.restore(queue, options.clone(), overwrite, deadline).await?;
        self.core.watch_expiry(queue, &options, deadline).await;
        Ok(if is_stored { Restored::Stored } else { Restored::Existing })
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
        let core = &self.core;
        let (group, order) = (backup.view.content.group.clone(), backup.order);
        let group = group.filter(|_| !matches!(backup.view.state, ItemState::Dead | ItemState::Done));
        core.options.of_created(queue, deadline).await?;
        let (name, token) = (name_of(queue, &backup.view.id), backup.order.max(backup.view.token));
        let changed =
            core.items.change_above(&name, ItemChange::Restore(Box::new(backup)), token, deadline).await;
        core.wait_queues.note_change(queue);
        if let (Some(group), Ok(_)) = (group, &changed) {
            let advanced = core.group(queue, &group, deadline).advance(&GroupNews::Imported(order)).await;
            advanced.map_err(|_| RegisterError::OutcomeUnknown)?;
        }
        Ok(match changed?.answer {
            ItemAnswer::Put => Restored::Stored,
            ItemAnswer::Known => Restored::Existing,
            ItemAnswer::Settled(_) => Restored::Done,
            other => unreachable!("a restore does not answer {other:?}"),
        })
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
