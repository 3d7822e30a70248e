//! Groups: only one item of a group has the turn, and the others are blocked. Any daemon may do each step
//! here, at any time and more than once. See "Groups" in `docs/internals/protocol.md`.

mod next;
mod put;
pub mod value;

#[cfg(test)]
mod value_tests;

use self::value::{GroupChange, GroupTurn};
use super::calls::put::Doubt;
use super::core::QueueCore;
use super::item::change::{ItemAnswer, ItemChange, TurnStep};
use super::item::value::{ItemValue, Standing, name_of};
use super::switches;
use crate::consensus::register::RegisterError;
use crate::node::operation::QueuePosition;
use crate::runtime::Moment;
use crate::types::ids::{GroupName, ItemId, QueueName};
use crate::types::token::Token;

/// One group, for the time of one call.
pub(crate) struct Group<'a> {
    core: &'a QueueCore,
    queue: &'a QueueName,
    group: &'a GroupName,
    /// The name of its register.
    name: String,
    deadline: Moment,
}

/// The reason for a call of [`Group::advance`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum GroupNews {
    None,
    Ended(GroupTurn),
    /// An item with this order was imported. Imports come in any order.
    Imported(Token),
}

impl QueueCore {
    pub fn group<'a>(&'a self, queue: &'a QueueName, group: &'a GroupName, deadline: Moment) -> Group<'a> {
        Group {
            core: self,
            queue,
            group,
            name: format!("{queue}{}{group}", QueuePosition::SEPARATOR),
            deadline,
        }
    }

    /// See [`Group::advance`].
    pub async fn advance_group(
        &self,
        queue: &QueueName,
        group: &GroupName,
        deadline: Moment,
    ) -> Result<(), RegisterError> {
        self.group(queue, group, deadline).advance(&GroupNews::None).await
    }

    /// Does what [`ItemAnswer::InGroup`] asks for, and returns the answer inside. If that fails, a claim or
    /// the comparison finds the item.
    pub async fn follow_up(
        &self,
        queue: &QueueName,
        id: &ItemId,
        answer: ItemAnswer,
        deadline: Moment,
    ) -> ItemAnswer {
        let ItemAnswer::InGroup { answer, group, ended } = answer else { return answer };
        // Boxed, so that the futures of calls without groups stay small.
        let steps = Box::pin(async move {
            let group = self.group(queue, &group, deadline.min(self.now() + self.settings.patience));
            let Some(entry) = ended else { return group.advance(&GroupNews::None).await };
            group.advance(&GroupNews::Ended(GroupTurn { id: id.clone(), entry })).await?;
            self.items
                .change(&name_of(queue, id), ItemChange::Turn(TurnStep::End, entry), group.deadline)
                .await
                .map(drop)
        });
        if let Err(error) = steps.await {
            tracing::debug!(%queue, %error, "could not pass on the turn of a group");
        }
        *answer
    }
}

impl Group<'_> {
    /// An order above those of all items that were put so far.
    pub async fn draw(&self) -> Result<Token, RegisterError> {
        let Self { core, name, deadline, .. } = self;
        if !switches::orders_by_group() {
            return Ok(core.items.cluster().next_ballot().token);
        }
        let drawn = core.persist(*deadline, || core.groups.change(name, GroupChange::Draw, *deadline)).await;
        Ok(drawn.map_err(|error| core.harmless(error))?.answer.last)
    }

    /// Gives the turn to the first blocked item, unless another one has it.
    pub async fn advance(&self, news: &GroupNews) -> Result<(), RegisterError> {
        self.core.persist(self.deadline, || self.advance_once(news)).await
    }

    async fn advance_once(&self, news: &GroupNews) -> Result<(), RegisterError> {
        let groups = &self.core.groups;
        let mut turn = match news {
            GroupNews::Ended(turn) => Some(turn.clone()),
            GroupNews::None | GroupNews::Imported(_) => {
                groups.query(&self.name, GroupChange::Get, self.deadline).await?.answer.turn
            }
        };
        loop {
            if let Some(turn) = &turn
                && self.goes_on(turn, news).await?
            {
                return Ok(());
            }
            let next = self.next().await?;
            if next != turn {
                let pass = GroupChange::Pass { from: turn, to: next.clone() };
                turn = groups.change(&self.name, pass, self.deadline).await?.answer.turn;
            }
            match &next {
                None if turn.is_none() => return Ok(()),
                Some(next) if turn.as_ref() == Some(next) && self.begin(next).await? => return Ok(()),
                // Another daemon has chosen another item, or this one was removed.
                Some(_) | None => {}
            }
        }
    }

    /// Whether the turn has not ended. Begins it if no daemon has yet.
    async fn goes_on(&self, turn: &GroupTurn, news: &GroupNews) -> Result<bool, RegisterError> {
        if matches!(news, GroupNews::Ended(ended) if ended == turn) {
            return Ok(false);
        }
        let value = self.core.inspect(self.queue, &turn.id, self.deadline).await?;
        let goes_on = match value.standing() {
            Standing::Blocked { entry } => entry == turn.entry && self.begin(turn).await?,
            Standing::First { entry, .. } => entry == turn.entry && !has_turn_ended(&value),
            Standing::Outside => false,
        };
        match (news, value.item) {
            (GroupNews::Imported(order), Some(item)) if goes_on && *order < item.order => {
                self.step(turn, TurnStep::Yield).await
            }
            _ => Ok(goes_on),
        }
    }

    async fn begin(&self, turn: &GroupTurn) -> Result<bool, RegisterError> {
        self.step(turn, TurnStep::Begin(self.core.items.cluster().next_ballot().token)).await
    }

    /// Returns whether the item has the turn afterwards.
    async fn step(&self, turn: &GroupTurn, step: TurnStep) -> Result<bool, RegisterError> {
        let Self { core, queue, deadline, .. } = *self;
        let doubt = Doubt { core, queue };
        let changed = core
            .items
            .change(&name_of(queue, &turn.id), ItemChange::Turn(step, turn.entry), deadline)
            .await?;
        doubt.resolve();
        let ItemAnswer::Value(value) = changed.answer else { unreachable!("a step answers with the value") };
        let (Standing::First { entry, place }, Some(item)) = (value.standing(), &value.item) else {
            return Ok(false);
        };
        if step == TurnStep::Begin(place) {
            let delay = item.state.timer().map(|timer| timer.length()).unwrap_or_default();
            core.note_ready(queue, &turn.id, &item.content, place, delay);
        }
        Ok(entry == turn.entry && !has_turn_ended(&value))
    }
}

fn has_turn_ended(value: &ItemValue) -> bool {
    switches::has_turn_ended(value.is_complete(), value.alive().is_none())
}
