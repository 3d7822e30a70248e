//! Producers and consumers of one queue, and an auditor that looks for items that are overdue.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use majorityd_client::{from_proto, to_proto};

use crate::verify::call::{Outcome, Time};
use crate::verify::caller::{Caller, is_refused};
use crate::verify::checks::items::ItemsCheck;
use crate::verify::judge::Guarantee;
use crate::verify::space::{ITEMS, Space};

/// Producers pause at this number of unfinished items.
const BACKLOG_MAX: usize = 30;
/// The auditor asks for an item that is not done after this time.
const OVERDUE: Duration = Duration::from_secs(5);
/// How long the last look at all items may take, if the cluster does not answer.
const LAST_AUDIT: Duration = Duration::from_secs(30);
/// How rarely a consumer neither acks nor nacks, as if it had died.
const ABANDON_ONE_IN: u32 = 100;
const PAUSE: Duration = Duration::from_millis(200);

struct Flow<'a> {
    space: &'a Space,
    queue: String,
    /// The key that effects increment.
    counter: String,
    check: RefCell<ItemsCheck>,
    /// Producers and consumers that have not ended.
    working: Cell<usize>,
}

pub async fn flow(
    space: &Space,
    producers: Vec<Caller<'_>>,
    consumers: Vec<Caller<'_>>,
    mut auditors: Vec<Caller<'_>>,
) {
    let [auditor] = &mut auditors[..] else { unreachable!("there is one auditor") };
    let queue = auditor.run.name(ITEMS);
    let counter = auditor.run.name("effects");
    let flow = Flow {
        space,
        queue,
        counter,
        check: RefCell::default(),
        working: (producers.len() + consumers.len()).into(),
    };
    // Each producer but the first has a group.
    let producers = producers.into_iter().enumerate();
    let producers =
        producers.map(|(number, caller)| flow.produce(caller, Some(number).filter(|number| *number > 0)));
    futures::join!(
        future::join_all(producers),
        future::join_all(consumers.into_iter().map(|caller| flow.consume(caller))),
        flow.audit(auditor),
    );
}

fn payload_of(id: &str) -> String {
    format!("item {id} of majorityd verify")
}

impl Flow<'_> {
    async fn produce(&self, mut caller: Caller<'_>, group: Option<usize>) {
        let run = caller.run;
        while !run.is_ending() {
            if self.check.borrow().backlog() >= BACKLOG_MAX {
                caller.end_gap(run.now());
                run.sleep(PAUSE).await;
                continue;
            }
            caller.pace().await;
            let has_effect = caller.random.bool();
            let number = self.check.borrow_mut().begin_put(group, has_effect, run.now());
            let item = v1::NewItem {
                id: Some(number.to_string()),
                content: Some(v1::new_item::Content::Text(payload_of(&number.to_string()))),
                group: group.map(|group| group.to_string()),
                ..Default::default()
            };
            let request = v1::PutRequest { queue: self.queue.clone(), items: vec![item] };
            loop {
                let (outcome, call) = caller.call(request.clone()).await;
                if !self.check.borrow_mut().put(&run.judge, number, &outcome, &call) || run.is_ending() {
                    break;
                }
                caller.pace().await;
            }
        }
        self.working.update(|working| working - 1);
    }

    async fn consume(&self, mut caller: Caller<'_>) {
        let run = caller.run;
        while !run.is_ending() {
            let request = v1::ReserveRequest {
                queue: self.queue.clone(),
                max_items: Some(caller.random.i32(1..=4)),
                lease_ttl: Some(to_proto(run.plan.ttl)),
                wait_timeout: caller.random.bool().then(|| to_proto(run.plan.ttl / 3)),
                ..Default::default()
            };
            let (Outcome::Done(items), call) = caller.paced(request).await else { continue };
            let note = |item: v1::ReservedItem| {
                let number = item.id.parse().unwrap_or_default();
                let until = call.sent + from_proto(item.remaining);
                if item.payload != payload_of(&item.id).as_bytes() {
                    let text = format!("item {:?} was delivered with another payload", item.id);
                    run.judge.fail(
                        Guarantee::NoItemLost,
                        text,
                        self.check.borrow().put_of(number).into_iter().chain([&call]),
                    );
                }
                let has_effect =
                    self.check.borrow_mut().delivered(&run.judge, number, item.fencing_token, until, &call);
                (number, item, has_effect)
            };
            for (number, item, has_effect) in items.into_iter().map(note).collect::<Vec<_>>() {
                match caller.random.u32(..ABANDON_ONE_IN) {
                    0 => {}
                    1..12 => self.nack(&mut caller, number, item).await,
                    _ => self.ack(&mut caller, number, item, has_effect).await,
                }
            }
        }
        self.working.update(|working| working - 1);
    }

    async fn nack(&self, caller: &mut Caller<'_>, number: u64, item: v1::ReservedItem) {
        caller.run.take_turn();
        self.check.borrow_mut().begin_nack(number, item.fencing_token);
        let delay = Some(to_proto(Duration::ZERO));
        let nack = v1::ItemNack { id: item.id, lease_id: item.lease_id, delay, ..Default::default() };
        caller.call(v1::NackRequest { queue: self.queue.clone(), items: vec![nack] }).await;
    }

    /// Repeats the ack until it is answered.
    async fn ack(&self, caller: &mut Caller<'_>, number: u64, item: v1::ReservedItem, has_effect: bool) {
        let run = caller.run;
        let token = item.fencing_token;
        let lease = v1::ItemLease { id: item.id, lease_id: item.lease_id };
        run.take_turn();
        loop {
            let queue = self.queue.clone();
            let lease = lease.clone();
            self.check.borrow_mut().begin_ack(number, token);
            let (outcome, call) = if has_effect {
                let increment =
                    v1::effect::Increment { key: self.counter.clone(), delta: None, ttl: self.space.key_ttl };
                let effects = vec![v1::Effect { effect: Some(v1::effect::Effect::Increment(increment)) }];
                caller
                    .call(v1::AckThenRequest { queue, lease: Some(lease), effects, ..Default::default() })
                    .await
            } else {
                caller.call(v1::AckRequest { queue, leases: vec![lease] }).await
            };
            self.check.borrow_mut().acked(&run.judge, number, token, &outcome, &call);
            if matches!(outcome, Outcome::Done(_)) || run.is_ending() {
                return;
            }
            caller.pace().await;
        }
    }

    /// At the end, every acknowledged item must be done or still there.
    async fn audit(&self, caller: &mut Caller<'_>) {
        let run = caller.run;
        while self.working.get() > 0 {
            self.count_effects(caller).await;
            let overdue = self.check.borrow().overdue(run.now().saturating_sub(OVERDUE));
            if let Some(number) = caller.random.choice(overdue) {
                caller.pace().await;
                self.is_there(caller, number).await;
            }
            caller.end_gap(run.now());
            run.sleep(PAUSE).await;
        }
        let give_up = run.now() + LAST_AUDIT;
        let mut left = self.check.borrow().overdue(Time::MAX);
        while let Some(&number) = left.last().filter(|_| run.now() < give_up) {
            if self.is_there(caller, number).await {
                left.truncate(left.len() - 1)
            } else {
                run.sleep(PAUSE).await
            }
        }
        if !left.is_empty() {
            run.judge
                .doubt(Guarantee::NoItemLost, format!("could not look for the last {} items", left.len()));
        }
        self.count_effects(caller).await;
    }

    /// Asks for an item that was put. `false` if there is no answer.
    async fn is_there(&self, caller: &mut Caller<'_>, number: u64) -> bool {
        let judge = &caller.run.judge;
        let (outcome, call) =
            caller.call(v1::GetItemRequest { queue: self.queue.clone(), id: number.to_string() }).await;
        let outcome = outcome.map(|item| item.state());
        match outcome {
            // Its consumer's answer says whether the effects have happened, too.
            Outcome::Done(v1::ItemState::Done)
                if self.check.borrow().is_being_acked(number) && !caller.run.is_ending() => {}
            Outcome::Done(v1::ItemState::Done) => {
                self.check.borrow_mut().is_done(judge, number, None, false, &call)
            }
            Outcome::Done(_) => judge.pass(Guarantee::NoItemLost),
            _ if is_refused(&outcome, Reason::NoSuchItem) => {
                self.check.borrow_mut().is_done(judge, number, None, false, &call)
            }
            Outcome::Refused(_) | Outcome::Unknown => return false,
        }
        true
    }

    async fn count_effects(&self, caller: &mut Caller<'_>) {
        caller.pace().await;
        let floor = self.check.borrow().effects_floor();
        if let (Outcome::Done(found), call) = caller.call(v1::GetRequest { key: self.counter.clone() }).await
        {
            let count = found.map_or(Some(0), |found| str::from_utf8(&found.value).ok()?.parse().ok());
            self.check.borrow_mut().counted(&caller.run.judge, &floor, count.unwrap_or(u64::MAX), &call);
        }
    }
}
