//! [`GroupHeads`]: unblocks the first item of each group, and then the next one. Any daemon may do each step here,
//! at any time and more than once.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::advance::{Advance, AdvanceStep, GroupNews, GroupProgress};
use super::{Reminder, Reminders};
use crate::consensus::register::RegisterError;
use crate::queue::group::{Blocked, Group, GroupTurn, Groups};
use crate::queue::item::{
    Draft, GroupStep, GroupWork, ItemAnswer, ItemChange, ItemValue, Items, Link, PutItem, Standing, TurnStep,
    name_of, persist,
};
use crate::queue::waiting::ItemWaitQueues;
use crate::runtime::{Moment, mutant};
use crate::types::ids::{GroupName, ItemId, QueueName};
use crate::types::token::Token;

pub struct GroupHeads {
    pub groups: Groups,
    pub items: Items,
    pub reminders: Arc<Reminders>,
    pub wait_queues: Arc<ItemWaitQueues>,
}

enum TurnState {
    GoesOn(GroupProgress),
    Ended,
}

impl GroupHeads {
    /// Does the work that a change has left, and waits for it until the deadline.
    pub async fn pass_on(self: &Arc<Self>, queue: &QueueName, work: Option<GroupWork>, deadline: Moment) {
        if let Some(work) = work {
            // Boxed, so that the futures of calls without groups stay small.
            Box::pin(self.pass_to(queue, work, None, deadline)).await;
        }
    }

    /// The same, if the next item may be known.
    pub async fn pass_to(
        self: &Arc<Self>,
        queue: &QueueName,
        work: GroupWork,
        next: Option<Blocked>,
        deadline: Moment,
    ) {
        let GroupWork { group, id, ended, token } = work;
        let news = ended
            .map_or(GroupNews::None, |entry| GroupNews::Ended(GroupTurn { id: id.clone(), entry }, next));
        let reminder = Reminder { queue: queue.clone(), group: Some(group.clone()), id, token };
        self.items
            .detached(self.clone().advance_and_clear(queue.clone(), group, news, vec![reminder]), deadline)
            .await;
    }

    /// Advances a group, and deletes the reminders that this makes needless. If it fails, they come due.
    pub async fn advance_and_clear(
        self: Arc<Self>,
        queue: QueueName,
        group: GroupName,
        news: GroupNews,
        reminders: Vec<Reminder>,
    ) -> bool {
        let is_needed = |reminder: &Reminder, progress: &GroupProgress| match progress {
            GroupProgress::Complete => false,
            GroupProgress::AwaitsEffects(id) => reminder.id == *id,
            GroupProgress::AwaitsItem => true,
        };
        let progress = self.advance(&queue, &group, news, self.items.deadline()).await;
        match &progress {
            Ok(progress) => reminders
                .iter()
                .filter(|one| !is_needed(one, progress))
                .for_each(|one| self.reminders.delete(one)),
            Err(error) => {
                tracing::debug!(%queue, %error, "could not pass on the turn of a group; will retry")
            }
        }
        progress.is_ok()
    }

    /// Gives the turn to the first blocked item, unless another one has it.
    pub async fn advance(
        &self,
        queue: &QueueName,
        group: &GroupName,
        news: GroupNews,
        deadline: Moment,
    ) -> Result<GroupProgress, RegisterError> {
        let group = self.groups.get(queue, group, deadline);
        persist(self.items.runtime(), deadline, || self.advance_once(&group, &news)).await
    }

    async fn advance_once(
        &self,
        group: &Group<'_>,
        news: &GroupNews,
    ) -> Result<GroupProgress, RegisterError> {
        let mut advance = Advance::default();
        let mut step = advance.start(news);
        loop {
            step = match step {
                AdvanceStep::Read => advance.on_turn(group.turn().await?),
                AdvanceStep::Check(turn) => match self.check(group, &turn, news).await? {
                    TurnState::GoesOn(progress) => AdvanceStep::Done(progress),
                    TurnState::Ended => advance.on_end(turn),
                },
                AdvanceStep::Pass(from, next) => {
                    let first = if next.is_some() { next } else { group.next().await? };
                    let to = match first {
                        Some(first) => Some(self.first_of_call(group, first, from.as_ref()).await?),
                        None => None,
                    };
                    advance.on_pass(to.clone(), group.pass(from, to).await?)
                }
                AdvanceStep::Begin(turn) => {
                    if self.begin(group, &turn).await? {
                        AdvanceStep::Done(GroupProgress::Complete)
                    } else {
                        advance.on_turn(Some(turn))
                    }
                }
                AdvanceStep::Done(progress) => return Ok(progress),
            };
        }
    }

    /// Begins the turn if no daemon has yet.
    async fn check(
        &self,
        group: &Group<'_>,
        turn: &GroupTurn,
        news: &GroupNews,
    ) -> Result<TurnState, RegisterError> {
        let is_of_turn = |value: &ItemValue| matches!(value.standing(), Standing::Blocked { entry } | Standing::First { entry, .. } if entry == turn.entry);
        let mut value = self.items.inspect(group.queue, &turn.id, group.deadline).await?;
        // Before a turn whose item is missing is passed on, a write rules out that the item still takes it.
        let is_missing = !is_of_turn(&value);
        mutant!(TurnUnfenced, let is_missing = false);
        if is_missing {
            if turn.entry > self.items.cluster().next_ballot().token && !matches!(news, GroupNews::Overdue) {
                return Ok(TurnState::GoesOn(GroupProgress::AwaitsItem));
            }
            value = self.touch(group.queue, &turn.id, turn.entry, group.deadline).await?.0;
        }
        let awaits_effects = TurnState::GoesOn(GroupProgress::AwaitsEffects(turn.id.clone()));
        let item = match &value.item {
            Some(item) if is_of_turn(&value) => item,
            // The next item waits for the effects of an ack, even if one of them puts the acked id again.
            Some(_) | None => {
                mutant!(NewItemEndsTurn, return Ok(TurnState::Ended));
                return Ok(if value.has_commit() { awaits_effects } else { TurnState::Ended });
            }
        };
        let goes_on =
            if item.is_blocked() { self.begin(group, turn).await? } else { !has_turn_ended(&value) };
        let yields = matches!(news, GroupNews::Imported(order) if *order < item.order);
        Ok(if goes_on && item.is_finished() {
            awaits_effects
        } else if goes_on && (!yields || self.step(group, turn, TurnStep::Yield).await?) {
            TurnState::GoesOn(GroupProgress::Complete)
        } else {
            TurnState::Ended
        })
    }

    /// Writes an item again, under a ballot above this token. No earlier attempt succeeds afterwards.
    pub async fn touch(
        &self,
        queue: &QueueName,
        id: &ItemId,
        above: Token,
        deadline: Moment,
    ) -> Result<(ItemValue, Option<GroupWork>), RegisterError> {
        let touched = self
            .items
            .registers
            .change_above(&name_of(queue, id), ItemChange::Touch, above, deadline)
            .await?;
        match GroupWork::split(id, touched.answer) {
            (ItemAnswer::Value(value), work) => Ok((*value, work)),
            (other, _) => unreachable!("a touch does not answer {other:?}"),
        }
    }

    /// The item that has to come first, among this one and those before it in its call. That is another one
    /// only if the call was interrupted or repeated.
    async fn first_of_call(
        &self,
        group: &Group<'_>,
        item: Blocked,
        last: Option<&GroupTurn>,
    ) -> Result<GroupTurn, RegisterError> {
        let Blocked { turn: mut first, mut order, mut after } = item;
        // Calls with the same ids in different orders can make a circle.
        let mut seen: BTreeSet<_> =
            last.iter().map(|turn| turn.id.clone()).chain([first.id.clone()]).collect();
        mutant!(LinksIgnored, after = None);
        while let Some(link) = after.take().filter(|link| seen.insert(link.id.clone())) {
            let Some(item) = self.linked(group, &link, order).await?.0.item else { break };
            if item.is_finished() && item.standing == Standing::Outside && item.order < order {
                // It was removed before its turn.
                after = item.after.map(|link| *link);
            } else if let Some(earlier) = group.as_blocked(link.id, item)
                && link.entry.is_none_or(|entry| entry == earlier.turn.entry)
            {
                Blocked { turn: first, order, after } = earlier;
            }
        }
        Ok(first)
    }

    /// Puts the drafts that come before this item in its call.
    pub async fn confirm_before(&self, group: &Group<'_>, mut item: Blocked) -> Result<(), RegisterError> {
        mutant!(LinksIgnored, return Ok(()));
        while let Some(link) = item.after.take()
            && let (ItemValue { item: Some(earlier), .. }, true) =
                self.linked(group, &link, item.order).await?
            && let Some(earlier) = group.as_blocked(link.id, earlier)
        {
            item = earlier;
        }
        Ok(())
    }

    /// The value of the item that comes before one with this order, and whether it was a draft. A draft is put
    /// now: the later item shows that its call had stored all items up to there.
    async fn linked(
        &self,
        group: &Group<'_>,
        link: &Link,
        order: Token,
    ) -> Result<(ItemValue, bool), RegisterError> {
        let mut value = self.items.inspect(group.queue, &link.id, group.deadline).await?;
        let is_linked = |draft: &mut Box<Draft>| {
            draft.put.content.group.as_ref() == Some(group.group)
                && link.entry.is_none_or(|entry| entry == draft.entry)
        };
        let Some(draft) = value.draft.take_if(is_linked) else { return Ok((value, false)) };
        let step = GroupStep::Confirm { entry: draft.entry, after: draft.link() };
        let put = PutItem { order: Token::new(order.get().saturating_sub(1)).unwrap_or(order), ..draft.put };
        match self
            .items
            .change(group.queue, &link.id, ItemChange::Enter(Box::new((put, step))), group.deadline)
            .await?
        {
            (ItemAnswer::Entered(_, value), _) => Ok((*value, true)),
            (other, _) => unreachable!("a confirmation does not answer {other:?}"),
        }
    }

    async fn begin(&self, group: &Group<'_>, turn: &GroupTurn) -> Result<bool, RegisterError> {
        self.step(group, turn, TurnStep::Begin(self.items.cluster().next_ballot().token)).await
    }

    /// Returns whether the item has the turn afterwards.
    async fn step(&self, group: &Group<'_>, turn: &GroupTurn, step: TurnStep) -> Result<bool, RegisterError> {
        let guard = self.wait_queues.wake_guard(group.queue);
        let change = ItemChange::Turn(step, turn.entry);
        let (answer, _) = self.items.change(group.queue, &turn.id, change, group.deadline).await?;
        guard.disarm();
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

/// The turn of an item ends when the effects of its ack have happened, so the next one sees them.
fn has_turn_ended(value: &ItemValue) -> bool {
    mutant!(TurnEndsBeforeEffects, return value.is_complete() || value.alive().is_none());
    value.is_complete()
}
