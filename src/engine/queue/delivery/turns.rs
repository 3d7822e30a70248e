//! [`Turns`]: begins and ends the turns of items, as their groups say. Any daemon may do each step here, at
//! any time and more than once.

use std::sync::Arc;

use super::ItemWaitQueues;
use crate::consensus::register::RegisterError;
use crate::queue::group::{Group, GroupTurn, Groups, NextTurn};
use crate::queue::item::{GroupWork, ItemAnswer, ItemChange, ItemValue, Items, Standing, TurnStep, persist};
use crate::queue::switches;
use crate::runtime::Moment;
use crate::types::ids::{GroupName, QueueName};
use crate::types::token::Token;

pub struct Turns {
    pub groups: Groups,
    pub items: Items,
    pub wait_queues: Arc<ItemWaitQueues>,
}

/// The reason for a call of [`Turns::advance`].
pub enum GroupNews {
    None,
    Ended(GroupTurn),
    /// An item with this order was imported. Imports come in any order.
    Imported(Token),
}

impl Turns {
    /// Does the work that a change has left. If that fails, a claim or the comparison finds the item.
    pub async fn pass_on(&self, queue: &QueueName, work: Option<GroupWork>, deadline: Moment) {
        let Some(GroupWork { group, ended }) = work else { return };
        // Boxed, so that the futures of calls without groups stay small.
        let steps = Box::pin(async move {
            let deadline = deadline.min(self.items.deadline());
            let Some((id, entry)) = ended else {
                return self.advance(queue, &group, GroupNews::None, deadline).await;
            };
            let news = GroupNews::Ended(GroupTurn { id: id.clone(), entry });
            self.advance(queue, &group, news, deadline).await?;
            self.items.change(queue, &id, ItemChange::Turn(TurnStep::End, entry), deadline).await.map(drop)
        });
        if let Err(error) = steps.await {
            tracing::debug!(%queue, %error, "could not pass on the turn of a group");
        }
    }

    /// Gives the turn to the first blocked item, unless another one has it.
    pub async fn advance(
        &self,
        queue: &QueueName,
        group: &GroupName,
        news: GroupNews,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        let group = self.groups.get(queue, group, deadline);
        persist(self.items.runtime(), deadline, || self.advance_once(&group, &news)).await
    }

    async fn advance_once(&self, group: &Group<'_>, news: &GroupNews) -> Result<(), RegisterError> {
        let mut turn = match news {
            GroupNews::Ended(turn) => Some(turn.clone()),
            GroupNews::None | GroupNews::Imported(_) => group.turn().await?,
        };
        loop {
            if let Some(turn) = &turn
                && self.goes_on(group, turn, news).await?
            {
                return Ok(());
            }
            turn = match group.pass(turn).await? {
                NextTurn::Idle => return Ok(()),
                NextTurn::Begin(next) if self.begin(group, &next).await? => return Ok(()),
                // The item was removed meanwhile.
                NextTurn::Begin(next) => Some(next),
                NextTurn::Check(other) => other,
            };
        }
    }

    /// Whether the turn has not ended. Begins it if no daemon has yet.
    async fn goes_on(
        &self,
        group: &Group<'_>,
        turn: &GroupTurn,
        news: &GroupNews,
    ) -> Result<bool, RegisterError> {
        if matches!(news, GroupNews::Ended(ended) if ended == turn) {
            return Ok(false);
        }
        let value = self.items.inspect(group.queue, &turn.id, group.deadline).await?;
        let goes_on = match value.standing() {
            Standing::Blocked { entry } => entry == turn.entry && self.begin(group, turn).await?,
            Standing::First { entry, .. } => entry == turn.entry && !has_turn_ended(&value),
            Standing::Outside => false,
        };
        match (news, value.item) {
            (GroupNews::Imported(order), Some(item)) if goes_on && *order < item.order => {
                self.step(group, turn, TurnStep::Yield).await
            }
            _ => Ok(goes_on),
        }
    }

    async fn begin(&self, group: &Group<'_>, turn: &GroupTurn) -> Result<bool, RegisterError> {
        self.step(group, turn, TurnStep::Begin(self.items.cluster().next_ballot().token)).await
    }

    /// Returns whether the item has the turn afterwards.
    async fn step(&self, group: &Group<'_>, turn: &GroupTurn, step: TurnStep) -> Result<bool, RegisterError> {
        let (doubt, change) = (self.wait_queues.doubt(group.queue), ItemChange::Turn(step, turn.entry));
        let (answer, _) = self.items.change(group.queue, &turn.id, change, group.deadline).await?;
        doubt.resolve();
        let ItemAnswer::Value(value) = answer else { unreachable!("a step answers with the value") };
        let (Standing::First { entry, place }, Some(item)) = (value.standing(), &value.item) else {
            return Ok(false);
        };
        if step == TurnStep::Begin(place) {
            let delay = item.state.timer().map(|timer| timer.length()).unwrap_or_default();
            self.wait_queues.note_ready(group.queue, &turn.id, &item.content, place, delay);
        }
        Ok(entry == turn.entry && !has_turn_ended(&value))
    }
}

fn has_turn_ended(value: &ItemValue) -> bool {
    switches::has_turn_ended(value.is_complete(), value.alive().is_none())
}
