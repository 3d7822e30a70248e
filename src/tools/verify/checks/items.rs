//! [`ItemsCheck`]: follows each item of a queue from its put to its ack.

use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

use majorityd_client::proto::v1::LeaseOutcome;

use super::leases::LeasesCheck;
use crate::verify::call::{Outcome, SeenCall, Time};
use crate::verify::judge::{Guarantee, Judge};

/// How long the queue remembers the ids of done items.
pub const DONE_RETENTION: Duration = Duration::from_secs(120);
/// How many finished items are kept, to notice if one comes again.
const FINISHED_MAX: usize = 5_000;

struct Item {
    group: Option<usize>,
    /// Whether its ack increments the counter.
    has_effect: bool,
    /// The put that was acknowledged.
    put: Option<Rc<SeenCall>>,
    /// A put had an unknown outcome. It may arrive when the id is forgotten, and put the item again.
    is_unsure: bool,
    /// The only put, if it was refused.
    refusal: Option<Rc<SeenCall>>,
    leases: LeasesCheck,
    /// Acks that were sent and not refused.
    acks: u32,
    /// An ack that was refused.
    refused_ack: Option<Rc<SeenCall>>,
    /// The answer that says that the item is done, and the token of the lease if this very ack did it.
    done: Option<(Rc<SeenCall>, Option<u64>)>,
}

#[derive(Default)]
pub struct ItemsCheck {
    /// By their numbers, which are also their ids.
    items: BTreeMap<u64, Item>,
    open: BTreeMap<u64, Time>,
    finished: VecDeque<u64>,
    next: u64,
    /// The number of effects that have certainly happened, and the latest ack that says so.
    effects_min: (u64, Option<Rc<SeenCall>>),
    /// The number of items whose effect may have happened.
    effects_max: u64,
    /// The latest read of the counter. Reads do not overlap.
    counted: Option<(u64, Rc<SeenCall>)>,
}

impl ItemsCheck {
    /// Call this before the first put of an item. Returns its number.
    pub fn begin_put(&mut self, group: Option<usize>, has_effect: bool, now: Time) -> u64 {
        self.next += 1;
        let leases = LeasesCheck::new(format!("item \"{}\"", self.next), 1);
        let is_unsure = false;
        let item = Item {
            group,
            has_effect,
            put: None,
            is_unsure,
            refusal: None,
            leases,
            acks: 0,
            refused_ack: None,
            done: None,
        };
        self.items.insert(self.next, item);
        self.open.insert(self.next, now);
        self.next
    }

    /// Returns whether the put has to be repeated, because the item may or may not exist.
    pub fn put<A>(&mut self, judge: &Judge, number: u64, outcome: &Outcome<A>, call: &Rc<SeenCall>) -> bool {
        let Some(item) = self.items.get_mut(&number) else { return false };
        match outcome {
            Outcome::Done(_) => item.put = Some(call.clone()),
            Outcome::Unknown => item.is_unsure = true,
            Outcome::Refused(_) if item.is_unsure => {}
            Outcome::Refused(_) => {
                item.refusal = Some(call.clone());
                match item.leases.latest() {
                    Some((_, delivery)) => {
                        judge.fail(Guarantee::NotApplied, refused_is_delivered(number), [call, delivery])
                    }
                    None => self.finish(number),
                }
                return false;
            }
        }
        item.put.is_none() && item.leases.latest().is_none()
    }

    /// A consumer has got the item. Returns whether its ack has to have the effect.
    pub fn delivered(
        &mut self,
        judge: &Judge,
        number: u64,
        token: u64,
        until: Time,
        call: &Rc<SeenCall>,
    ) -> bool {
        self.check_order(judge, number, call);
        let Some(item) = self.items.get_mut(&number) else { return false };
        if let Some(refusal) = &item.refusal {
            judge.fail(Guarantee::NotApplied, refused_is_delivered(number), [refusal, call]);
            return false;
        }
        if let Some((ack, acked_token)) = &item.done {
            let is_later = call.sent > ack.answered || acked_token.is_some_and(|acked| token > acked);
            let may_be_put_again = item.is_unsure && call.answered > ack.sent + DONE_RETENTION / 2;
            if is_later && !may_be_put_again {
                judge.fail(Guarantee::AckIsFinal, came_again(number), [ack, call]);
            }
            return false;
        }
        item.leases.granted(judge, &item.leases.floor_at(call.sent), token, until, call);
        item.has_effect
    }

    /// An item of a group is delivered only when those before it are done. Their puts had ended before its own
    /// began.
    fn check_order(&self, judge: &Judge, number: u64, call: &Rc<SeenCall>) {
        let Some(group) = self.items.get(&number).and_then(|item| item.group) else { return };
        let mut before =
            self.open.range(..number).filter_map(|(number, _)| Some((number, self.items.get(number)?)));
        match before.find(|(_, item)| item.group == Some(group) && item.acks == 0) {
            Some((earlier, item)) => {
                let text = format!(
                    "item \"{number}\" was delivered before item \"{earlier}\" of its group was acked"
                );
                let own = self.items.get(&number).and_then(|item| item.put.as_ref());
                judge.fail(Guarantee::GroupOrder, text, item.put.iter().chain(own).chain([call]));
            }
            None => judge.pass(Guarantee::GroupOrder),
        }
    }

    /// Call this before a nack is sent.
    pub fn begin_nack(&mut self, number: u64, token: u64) {
        self.items.entry(number).and_modify(|item| item.leases.given_up(token));
    }

    /// Call this before each attempt of an ack is sent.
    pub fn begin_ack(&mut self, number: u64, token: u64) {
        let Some(item) = self.items.get_mut(&number) else { return };
        item.leases.given_up(token);
        self.effects_max += u64::from(item.has_effect && item.acks == 0);
        item.acks += 1;
    }

    pub fn acked(
        &mut self,
        judge: &Judge,
        number: u64,
        token: u64,
        outcome: &Outcome<LeaseOutcome>,
        call: &Rc<SeenCall>,
    ) {
        let Some(item) = self.items.get_mut(&number) else { return };
        match outcome {
            Outcome::Unknown => return,
            Outcome::Done(LeaseOutcome::Ok) => {
                match item.leases.latest().filter(|(latest, _)| *latest > token) {
                    Some((_, delivery)) => {
                        judge.fail(Guarantee::AckIsFinal, came_again(number), [call, delivery])
                    }
                    None => judge.pass(Guarantee::AckIsFinal),
                }
                return self.is_done(judge, number, Some(token), true, call);
            }
            Outcome::Refused(_) => item.refused_ack = Some(call.clone()),
            Outcome::Done(_) => {}
        }
        item.acks -= 1;
        self.effects_max -= u64::from(item.has_effect && item.acks == 0);
        // A repeated ack waits for the effects, unless the item is forgotten.
        match outcome {
            Outcome::Done(LeaseOutcome::AlreadyDone) => self.is_done(judge, number, None, true, call),
            Outcome::Done(LeaseOutcome::NoSuchItem) => self.is_done(judge, number, None, false, call),
            Outcome::Done(_) | Outcome::Refused(_) | Outcome::Unknown => {}
        }
    }

    /// An answer says that the item is done or gone. That needs an ack.
    pub fn is_done(
        &mut self,
        judge: &Judge,
        number: u64,
        token: Option<u64>,
        has_had_effect: bool,
        call: &Rc<SeenCall>,
    ) {
        let Some(item) =
            self.items.get_mut(&number).filter(|item| item.done.is_none() && item.refusal.is_none())
        else {
            return;
        };
        let delivery = item.leases.latest().map(|(_, delivery)| delivery);
        match (item.acks, &item.refused_ack) {
            (0, Some(refusal)) => {
                let text = format!("item \"{number}\" is done, but its ack was reported as not applied");
                judge.fail(Guarantee::NotApplied, text, [refusal, call]);
            }
            (0, None) => {
                let text = format!("item \"{number}\" is gone, but no client has acked it");
                judge.fail(Guarantee::NoItemLost, text, item.put.iter().chain(delivery).chain([call]));
            }
            _ => judge.pass(Guarantee::NoItemLost),
        }
        if item.has_effect && has_had_effect && item.acks > 0 {
            self.effects_min = (self.effects_min.0 + 1, Some(call.clone()));
        }
        item.done = Some((call.clone(), token));
        self.finish(number);
    }

    fn finish(&mut self, number: u64) {
        self.open.remove(&number);
        self.finished.push_back(number);
        if self.finished.len() > FINISHED_MAX
            && let Some(oldest) = self.finished.pop_front()
        {
            self.items.remove(&oldest);
        }
    }

    /// Whether a consumer has sent an ack that may succeed. It repeats that until it has an answer.
    pub fn is_being_acked(&self, number: u64) -> bool {
        self.items.get(&number).is_some_and(|item| item.acks > 0)
    }

    /// The put that was acknowledged.
    pub fn put_of(&self, number: u64) -> Option<&Rc<SeenCall>> {
        self.items.get(&number)?.put.as_ref()
    }

    /// The number of items that are not known to be done.
    pub fn backlog(&self) -> usize {
        self.open.len()
    }

    /// The items that certainly were put and are not known to be done, of those that began before then.
    pub fn overdue(&self, before: Time) -> Vec<u64> {
        let exists = |number: &u64| {
            self.items.get(number).is_some_and(|item| item.put.is_some() || item.leases.latest().is_some())
        };
        self.open
            .iter()
            .filter(|(number, since)| **since <= before && exists(number))
            .map(|(number, _)| *number)
            .collect()
    }

    /// Call this before the counter of effects is read.
    pub fn effects_floor(&self) -> (u64, Option<Rc<SeenCall>>) {
        self.effects_min.clone()
    }

    pub fn counted(
        &mut self,
        judge: &Judge,
        (min, ack): &(u64, Option<Rc<SeenCall>>),
        count: u64,
        call: &Rc<SeenCall>,
    ) {
        if let Some((before, earlier)) = self.counted.replace((count, call.clone()))
            && count < before
        {
            let text = format!("the counter of effects went back from {before} to {count}");
            return judge.fail(Guarantee::EffectsOnce, text, [&earlier, call]);
        }
        let text = match count {
            count if count < *min => {
                format!("{min} acks with an increment were confirmed, but the counter is {count}")
            }
            count if count > self.effects_max => {
                format!(
                    "at most {} items were acked with an increment, but the counter is {count}",
                    self.effects_max
                )
            }
            0 => return,
            _ => return judge.pass(Guarantee::EffectsOnce),
        };
        judge.fail(Guarantee::EffectsOnce, text, ack.iter().chain([call]));
    }
}

fn refused_is_delivered(number: u64) -> String {
    format!("item \"{number}\" was delivered, but its put was reported as not applied")
}

fn came_again(number: u64) -> String {
    format!("item \"{number}\" was delivered after its ack")
}

#[cfg(test)]
mod tests {
    use tonic::Status;

    use super::*;

    /// Each call takes a second, and each lease ends with the next call.
    struct Scene(ItemsCheck, Judge, u64);

    impl Scene {
        fn call(&mut self) -> Rc<SeenCall> {
            self.2 += 2;
            Rc::new(SeenCall {
                sent: Time::from_secs(self.2),
                answered: Time::from_secs(self.2 + 1),
                ..Default::default()
            })
        }

        fn put(&mut self, group: Option<usize>, outcomes: &[Outcome<()>]) -> &mut Self {
            let number = self.0.begin_put(group, true, Time::ZERO);
            for outcome in outcomes {
                let call = self.call();
                self.0.put(&self.1, number, outcome, &call);
            }
            self
        }

        fn take(&mut self, number: u64, token: u64) -> &mut Self {
            let call = self.call();
            self.0.delivered(&self.1, number, token, call.answered + Time::from_secs(1), &call);
            self
        }

        fn ack(&mut self, token: u64, outcome: Outcome<LeaseOutcome>) -> &mut Self {
            let call = self.call();
            self.0.begin_ack(1, token);
            self.0.acked(&self.1, 1, token, &outcome, &call);
            self
        }

        fn count(&mut self, count: u64) -> &mut Self {
            let call = self.call();
            self.0.counted(&self.1, &self.0.effects_floor(), count, &call);
            self
        }

        fn wait(&mut self, length: Duration) -> &mut Self {
            self.2 += length.as_secs();
            self
        }
    }

    #[test]
    fn unknown_outcomes_excuse_what_refusals_do_not() {
        use Guarantee::*;
        use Outcome::{Done, Unknown};
        fn refused<A>() -> Outcome<A> {
            Outcome::Refused(Status::unavailable(""))
        }
        const OK: Outcome<LeaseOutcome> = Done(LeaseOutcome::Ok);
        const DONE: Outcome<LeaseOutcome> = Done(LeaseOutcome::AlreadyDone);
        type Steps = fn(&mut Scene) -> &mut Scene;
        let cases: [(Steps, Option<Guarantee>); 14] = [
            (|s| s.put(None, &[refused()]).take(1, 1), Some(NotApplied)),
            (|s| s.put(None, &[Unknown, refused()]).take(1, 1), None),
            (|s| s.put(None, &[Done(())]).take(1, 1).ack(1, refused()).ack(1, DONE), Some(NotApplied)),
            (|s| s.put(None, &[Done(())]).take(1, 1).ack(1, DONE), Some(NoItemLost)),
            (
                |s| {
                    s.put(None, &[Done(())])
                        .take(1, 1)
                        .ack(1, Unknown)
                        .count(0)
                        .count(1)
                        .ack(1, DONE)
                        .count(1)
                },
                None,
            ),
            (|s| s.put(None, &[Done(())]).take(1, 1).ack(1, OK).count(0), Some(EffectsOnce)),
            (|s| s.put(None, &[Done(())]).take(1, 1).ack(1, Unknown).ack(1, OK).count(2), Some(EffectsOnce)),
            (
                |s| s.put(None, &[Done(())]).take(1, 1).ack(1, OK).wait(DONE_RETENTION).take(1, 2),
                Some(AckIsFinal),
            ),
            (|s| s.put(None, &[Unknown, Done(())]).take(1, 1).ack(1, OK).take(1, 2), Some(AckIsFinal)),
            (
                |s| s.put(None, &[Unknown, Done(())]).take(1, 1).ack(1, OK).wait(DONE_RETENTION).take(1, 2),
                None,
            ),
            (|s| s.put(None, &[Done(())]).take(1, 1).take(1, 2).ack(1, OK), Some(AckIsFinal)),
            (
                |s| s.put(Some(0), &[Done(())]).put(Some(0), &[Done(())]).take(1, 1).take(2, 2),
                Some(GroupOrder),
            ),
            (
                |s| {
                    s.put(Some(0), &[Done(())])
                        .put(Some(0), &[Done(())])
                        .take(1, 1)
                        .ack(1, Unknown)
                        .take(2, 2)
                },
                None,
            ),
            (|s| s.put(Some(0), &[refused()]).put(Some(0), &[Done(())]).take(2, 2), None),
        ];
        for (number, (steps, expected)) in cases.into_iter().enumerate() {
            let mut scene = Scene(ItemsCheck::default(), Judge::new(|_, _| {}), 0);
            let found: Vec<_> =
                steps(&mut scene).1.violated().into_iter().map(|(guarantee, _)| guarantee).collect();
            assert_eq!(found, Vec::from_iter(expected), "case {number}");
        }
    }
}
