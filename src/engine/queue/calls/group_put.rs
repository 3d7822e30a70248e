//! [`GroupPut`]: stores the items that one call has for one group, in a number of round trips that does not
//! depend on their number. See `docs/internals/design/groups.md#puts-of-several-items`.

use futures::{FutureExt, future};

use super::group_follow_up::{DrawnTurn, FirstItem, FollowUp, follow_up};
use super::putting::Putting;
use crate::consensus::register::RegisterError;
use crate::consensus::register::registers::ChangeOptions;
use crate::queue::group::{Group, GroupTurn};
use crate::queue::heads::Reminder;
use crate::queue::item::{GroupStep, ItemAnswer, ItemChange, ItemValue, Link, PutItem, Standing, name_of};
use crate::queue::{NewItem, Put, QueueError};
use crate::runtime::mutant;
use crate::types::ids::{GroupName, ItemId};
use crate::types::token::Token;

/// For how many milliseconds after its draw a put may take the turn that it got in advance. Until then, other
/// daemons wait for its item.
const ADVANCE_MS: u64 = 250;

pub struct GroupPut<'a> {
    putting: &'a Putting<'a>,
    group: Group<'a>,
    /// Below the ballots of all its attempts.
    began: Token,
}

/// An item of the call.
#[derive(Clone)]
struct Member {
    id: ItemId,
    /// The daemon has drawn the id, and has not used it yet.
    is_fresh: bool,
    put: PutItem,
}

/// The result of a step.
struct Entered {
    /// The item or its draft is from this call.
    is_own: bool,
    value: ItemValue,
    reminder: Reminder,
}

/// The last item so far that has its place among those of this call.
#[derive(Default)]
struct Tail {
    link: Option<Link>,
    order: Token,
}

impl Tail {
    /// Notes an item that is in the queue, or done. One that an earlier call has put keeps its earlier place.
    fn note(&mut self, id: &ItemId, value: &ItemValue, group: &GroupName) {
        let item = value.item.as_ref().filter(|item| item.content.group.as_ref() == Some(group));
        if let Some(item) = item.filter(|item| item.order > self.order) {
            let entry = if let Standing::Blocked { entry } = item.standing { Some(entry) } else { None };
            *self = Self { link: Some(Link { id: id.clone(), entry }), order: item.order };
        }
    }
}

impl<'a> GroupPut<'a> {
    pub fn new(putting: &'a Putting<'a>, name: &'a GroupName) -> Self {
        let group = putting.queues.heads.groups.get(putting.queue, name, putting.deadline);
        Self { putting, group, began: putting.queues.items.cluster().next_ballot().token }
    }

    /// Returns one result for each item, in order. After an error the rest fails, too, so that a retry keeps
    /// the order.
    pub async fn put(&self, items: Vec<NewItem>) -> Vec<Result<Put, QueueError>> {
        let count = items.len();
        let mut results = Vec::with_capacity(items.len());
        let members: Vec<_> = items.into_iter().map(|item| self.member(item)).collect();
        if let Err(error) = self.put_members(members, &mut results).await {
            results.resize(count, Err(error));
        }
        results
    }

    fn member(&self, NewItem { id, content, delay }: NewItem) -> Member {
        let items = &self.putting.queues.items;
        let put_by = items.cluster().proposer;
        let now_unix_ms = items.runtime().clock.wall_unix_ms();
        Member {
            is_fresh: id.is_none(),
            id: id.unwrap_or_else(|| ItemId::unique(items.runtime().entropy.next_u128())),
            put: PutItem { content, order: Token::ZERO, put_by, now_unix_ms, delay, lease: None },
        }
    }

    /// Adds the results of the items that have succeeded, up to the first error.
    async fn put_members(
        &self,
        mut members: Vec<Member>,
        results: &mut Vec<Result<Put, QueueError>>,
    ) -> Result<(), QueueError> {
        let queues = self.putting.queues;
        let queue = self.putting.queue;
        self.admit(&members[0]).await?;
        let (turn, last_order, is_empty) = self.draw(&members[0].id).await?;
        // The first item may take a turn that it got in advance, but not past blocked items.
        let takes_turn = match &turn {
            DrawnTurn::Ours(turn) if is_empty => Some(turn.entry),
            DrawnTurn::Ours(_) | DrawnTurn::Other(_) | DrawnTurn::None => None,
        };
        let mut steps = vec![GroupStep::First { turn: takes_turn, has_more: members.len() > 1 }];
        steps.extend(members.iter().map(|member| GroupStep::Draft(member.id.clone())));
        members.iter_mut().zip(0..).for_each(|(member, at)| member.put.order = last_order.plus(at));
        let guard = takes_turn.map(|_| queues.wait_queues.wake_guard(queue));
        let stored =
            future::join_all(members.iter().zip(steps).map(|(member, step)| self.store(member, step))).await;

        let first = stored[0].as_ref().ok().map(|first| FirstItem::of(&first.value));
        let FollowUp { ready_at, news, is_urgent } = follow_up(turn, first);
        if let Some(place) = ready_at {
            let Member { id, put, .. } = &members[0];
            guard.into_iter().for_each(|guard| guard.disarm());
            queues.wait_queues.note_ready(queue, id, &put.content, place, put.delay);
        }
        let mut reminders = Vec::new();
        let confirmed = self.confirm(&members, stored, results, &mut reminders).await;
        if is_urgent || !reminders.is_empty() {
            // The item with the turn may have finished meanwhile. That is rare, so the call does not wait for it.
            let advance = queues.heads.clone().advance_and_clear(
                queue.clone(),
                self.group.group.clone(),
                news,
                reminders,
            );
            if is_urgent {
                _ = queues.items.detached(advance, self.putting.deadline).await;
            } else {
                queues.items.runtime().spawner.spawn(advance.map(drop).boxed())
            }
        }
        confirmed
    }

    /// The draw stores the group, so a refusal must come before it. The repeat of an earlier put is admitted.
    async fn admit(&self, first: &Member) -> Result<(), RegisterError> {
        let Putting { queues, queue, deadline, .. } = *self.putting;
        let Err(refusal) = queues.items.registers.admit_addition() else { return Ok(()) };
        if first.is_fresh {
            return Err(refusal);
        }
        let value = Box::pin(queues.items.inspect(queue, &first.id, deadline)).await?;
        if value.item.is_some() || value.draft.is_some() { Ok(()) } else { Err(refusal) }
    }

    /// Draws the order of the put, and asks for the turn in advance if the group seems idle. Also returns
    /// whether the group is known to have no blocked item.
    async fn draw(&self, first: &ItemId) -> Result<(DrawnTurn, Token, bool), RegisterError> {
        let entry = self.putting.queues.items.cluster().next_ballot().token.later_by_ms(ADVANCE_MS);
        let wanted = (!self.group.seems_busy()).then(|| GroupTurn { id: first.clone(), entry });
        let is_empty = async { wanted.is_some() && self.group.is_empty().await == Ok(true) };
        let (drawn, is_empty) = future::join(self.group.draw(wanted.clone()), is_empty).await;
        mutant!(TurnPastBlocked, let is_empty = wanted.is_some());
        let drawn = drawn?;
        let turn = match drawn.turn {
            Some(turn) if Some(&turn) == wanted.as_ref() => DrawnTurn::Ours(turn),
            Some(turn) => DrawnTurn::Other(turn),
            None => DrawnTurn::None,
        };
        Ok((turn, drawn.last, is_empty))
    }

    /// Puts the drafts that come before the first error. Calls that repeat each other see the same drafts, and
    /// so choose the same orders.
    async fn confirm(
        &self,
        members: &[Member],
        stored: Vec<Result<Entered, QueueError>>,
        results: &mut Vec<Result<Put, QueueError>>,
        reminders: &mut Vec<Reminder>,
    ) -> Result<(), QueueError> {
        let mut tail = Tail::default();
        let mut steps = Vec::new();
        let mut failure = Ok(());
        for (member, stored) in members.iter().zip(stored) {
            let stored = match stored {
                Ok(stored) => stored,
                Err(error) => {
                    failure = Err(error);
                    mutant!(GapsConfirmed, continue);
                    break;
                }
            };
            let Some(draft) = stored.value.draft.as_ref().filter(|_| stored.is_own) else {
                tail.note(&member.id, &stored.value, self.group.group);
                steps.push(future::ready(Ok(stored)).left_future());
                continue;
            };
            let entry = draft.entry;
            let order = draft.put.order.max(tail.order.plus(1));
            let link = Some(Link { id: member.id.clone(), entry: Some(entry) });
            let after = std::mem::replace(&mut tail, Tail { link, order }).link;
            steps.push(self.confirm_one(member, order, entry, after).right_future());
        }
        let raise = async {
            if tail.order > members[0].put.order { self.group.raise_order(tail.order).await } else { Ok(()) }
        };
        let (entered, raised) = future::join(future::join_all(steps), raise).await;
        let is_blocked = |entered: &&Entered| entered.value.group_to_advance().is_some();
        reminders.extend(entered.iter().flatten().filter(is_blocked).map(|entered| entered.reminder.clone()));
        for (member, entered) in members.iter().zip(entered) {
            // A later item may have been confirmed, and then any daemon confirms this one.
            let Ok(entered) = entered else { return Err(RegisterError::OutcomeUnknown.into()) };
            let known = (!entered.is_own).then(|| entered.value.ending());
            // Unless the order of the group was raised, a later put could come before the item.
            if raised.is_err() && entered.value.item.is_some_and(|item| item.order > members[0].put.order) {
                return Err(RegisterError::OutcomeUnknown.into());
            }
            results.push(Ok(self.putting.counted(member.id.clone(), known)));
        }
        failure
    }

    async fn confirm_one(
        &self,
        member: &Member,
        order: Token,
        entry: Token,
        after: Option<Link>,
    ) -> Result<Entered, QueueError> {
        let member =
            Member { id: member.id.clone(), is_fresh: false, put: PutItem { order, ..member.put.clone() } };
        let mut entered =
            self.send(&member, GroupStep::Confirm { entry, after }, ChangeOptions::default()).await?;
        let is_alive = entered.value.alive().is_some();
        let group = &member.put.content.group;
        let item = entered.value.item.as_ref().filter(|_| entered.value.draft.is_none());
        mutant!(EarlierItemConfirms, let is_alive = true);
        // If a draft was removed, a done item from an earlier use of its id may be left. That is no duplicate.
        match item.filter(|item| is_alive || (item.content.group == *group && item.order >= order)) {
            // Another daemon may have confirmed the draft of this call.
            Some(item) => {
                entered.is_own |=
                    (item.put_by, item.put_unix_ms) == (member.put.put_by, member.put.now_unix_ms)
            }
            None => return Err(RegisterError::OutcomeUnknown.into()),
        }
        Ok(entered)
    }

    async fn store(&self, member: &Member, step: GroupStep) -> Result<Entered, QueueError> {
        let options = if member.is_fresh {
            ChangeOptions::fresh(self.putting.queues.items.cluster().next_ballot())
        } else {
            ChangeOptions::default()
        };
        self.send(member, step, options.with_budget(self.putting.take_budget(&member.put.content)?)).await
    }

    async fn send(
        &self,
        member: &Member,
        step: GroupStep,
        options: ChangeOptions,
    ) -> Result<Entered, QueueError> {
        let Putting { queues, queue, deadline, .. } = *self.putting;
        let registers = &queues.items.registers;
        let change = ItemChange::Enter(Box::new((member.put.clone(), step)));
        let pending =
            registers.enqueue_with(&name_of(queue, &member.id), change.clone(), options, deadline)?;
        let committed = match registers.wait(pending, deadline).await {
            Err(RegisterError::OutcomeUnknown) => self.putting.repeat(&member.id, self.began, change).await?,
            result => result?,
        };
        let ItemAnswer::Entered(is_own, value) = committed.answer else {
            unreachable!("a put into a group answers with Entered")
        };
        let group = Some(self.group.group.clone());
        let token = committed.ballot.token;
        Ok(Entered {
            is_own,
            value: *value,
            reminder: Reminder { queue: queue.clone(), group, id: member.id.clone(), token },
        })
    }
}
