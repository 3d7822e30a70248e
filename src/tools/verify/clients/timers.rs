//! Clients that start a timer, and ask again and again whether it still runs: the TTL of a key, the delay of an
//! item, or a lease.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use majorityd_client::to_proto;

use super::locks;
use crate::verify::call::{Outcome, Seen, SeenCall, length};
use crate::verify::caller::{Caller, is_refused};
use crate::verify::judge::Guarantee;
use crate::verify::space::{DELAYS, Space};

/// Clocks may differ in speed by 0.2 %.
const EARLY_MAX: f64 = 0.99;
/// A node that has missed the start of a timer counts it from when it has learned of it. If another node fails
/// meanwhile, the timer takes up to twice as long.
const LATE_FACTOR: u32 = 2;
const LATE_MARGIN: Duration = Duration::from_secs(5);
/// Only time in which the cluster answers counts as lateness. So a longer time between two answers counts as
/// this much.
const STEP_MAX: Duration = Duration::from_secs(1);
const POLL_PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Key,
    Item,
    Lease,
}

/// The timer of each client, and the range of its length in seconds. The long ones last through several
/// events. A lease has the TTL of the run.
const TIMERS: [(Kind, u64, u64); 5] =
    [(Kind::Key, 1, 3), (Kind::Item, 1, 3), (Kind::Lease, 0, 0), (Kind::Key, 5, 20), (Kind::Item, 5, 20)];

struct Timer<'a> {
    space: &'a Space,
    kind: Kind,
    /// Of the key or lock, or the id of the item.
    name: String,
    length: Duration,
    /// An acquire had an unknown outcome, so its owner may hold the lock after a refusal.
    is_unsure: Cell<bool>,
}

pub async fn watch(space: &Space, callers: Vec<Caller<'_>>) {
    let clients = callers.into_iter().zip(TIMERS).enumerate();
    future::join_all(clients.map(async |(client, (mut caller, (kind, shortest, longest)))| {
        let run = caller.run;
        for number in (0_u64..).take_while(|_| !run.is_ending()) {
            while kind != Kind::Lease && !run.were_clocks_right_since(run.now()) && !run.is_ending() {
                caller.end_gap(run.now());
                run.sleep(POLL_PAUSE).await;
            }
            let seconds = Duration::from_secs(caller.random.u64(shortest..=longest));
            let length = if kind == Kind::Lease { run.plan.ttl } else { seconds };
            let timer = Timer {
                space,
                kind,
                name: run.name(&format!("timer/{client}/{number}")),
                length,
                is_unsure: false.into(),
            };
            match timer.start(&mut caller).await {
                (Outcome::Done(true), start) => timer.follow(&mut caller, &start).await,
                (Outcome::Done(false) | Outcome::Refused(_), _) => continue,
                (Outcome::Unknown, _) => {}
            }
            if kind == Kind::Item {
                caller
                    .paced(v1::CancelRequest {
                        queue: run.name(DELAYS),
                        ids: vec![timer.name],
                        ..Default::default()
                    })
                    .await;
            }
        }
    }))
    .await;
}

impl Timer<'_> {
    /// The answer says whether the timer has started.
    async fn start(&self, caller: &mut Caller<'_>) -> Seen<bool> {
        let name = self.name.clone();
        let length = Some(to_proto(self.length));
        match self.kind {
            Kind::Key => {
                let (outcome, call) =
                    caller.paced(v1::SetRequest { ttl: length, ..self.space.set(name, String::new()) }).await;
                (outcome.map(|_| true), call)
            }
            Kind::Item => {
                let content = Some(v1::new_item::Content::Text(String::new()));
                let item = v1::NewItem { id: Some(name), content, delay: length, ..Default::default() };
                let (outcome, call) =
                    caller.paced(v1::PutRequest { queue: caller.run.name(DELAYS), items: vec![item] }).await;
                (outcome.map(|_| true), call)
            }
            Kind::Lease => self.acquire(caller, "verify holder").await,
        }
    }

    /// The answer says whether the timer has ended.
    async fn ask(&self, caller: &mut Caller<'_>) -> Seen<bool> {
        match self.kind {
            Kind::Key => {
                let (outcome, call) = caller.paced(v1::GetRequest { key: self.name.clone() }).await;
                (outcome.map(|found| found.is_none()), call)
            }
            Kind::Item => match caller
                .paced(v1::GetItemRequest { queue: caller.run.name(DELAYS), id: self.name.clone() })
                .await
            {
                (outcome, call) if is_refused(&outcome, Reason::NoSuchItem) => (Outcome::Done(true), call),
                (outcome, call) => (outcome.map(|item| item.state() != v1::ItemState::Delayed), call),
            },
            // If the answer is lost, the same owner gets the lease again.
            Kind::Lease => self.acquire(caller, "verify successor").await,
        }
    }

    async fn acquire(&self, caller: &mut Caller<'_>, owner: &str) -> Seen<bool> {
        let name = self.name.clone();
        let owner = Some(owner.to_owned());
        let ttl = Some(to_proto(self.length));
        let request = v1::AcquireRequest { name, owner, ttl, ..Default::default() };
        let (outcome, call) = caller.paced(request.clone()).await;
        self.is_unsure.update(|is_unsure| is_unsure || !locks::is_final(&request, &outcome, &call));
        if !self.is_unsure.get() {
            locks::confirm_acquire(caller, &request, &outcome, &call).await;
        }
        (outcome.map(|lease| lease.is_some()), call)
    }

    async fn follow(&self, caller: &mut Caller<'_>, start: &Rc<SeenCall>) {
        let run = caller.run;
        let what = match self.kind {
            Kind::Key => "the TTL of key",
            Kind::Item => "the delay of item",
            Kind::Lease => "the lease of lock",
        };
        let what = format!("{what} {:?} is {}", self.name, length(self.length));
        let mut seen_running = Duration::ZERO;
        let mut latest = start.answered;
        while !run.is_ending() {
            let (Outcome::Done(has_ended), call) = self.ask(caller).await else { continue };
            // Only leases are independent of the servers' clocks.
            if self.kind != Kind::Lease && !run.were_clocks_right_since(start.sent) {
                return;
            }
            let took = call.answered - start.sent;
            seen_running += call.sent.saturating_sub(latest).min(STEP_MAX);
            latest = call.sent;
            let text = if has_ended {
                if took >= self.length.mul_f64(EARLY_MAX) {
                    return run.judge.pass(Guarantee::Timers);
                }
                format!("{what}, but ended within {}", length(took))
            } else if seen_running > self.length * LATE_FACTOR + LATE_MARGIN {
                format!("{what}, but had not ended after {}", length(call.sent - start.answered))
            } else {
                run.sleep(POLL_PAUSE.max(self.length / 30)).await;
                continue;
            };
            return run.judge.fail(Guarantee::Timers, text, [start, &call]);
        }
    }
}
