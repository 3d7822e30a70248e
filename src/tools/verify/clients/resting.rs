//! Clients whose keys, items and lock stay untouched. Servers that evict or clean up lose those first, and no
//! daemon writes them again.

use std::rc::Rc;
use std::time::Duration;

use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use majorityd_client::{from_proto, to_proto};

use super::locks;
use crate::verify::call::{Outcome, SeenCall, Time};
use crate::verify::caller::{Caller, is_refused};
use crate::verify::judge::Guarantee;
use crate::verify::space::{DELAYS, LEFT_FOR, Space};

/// So many keys rest, and as many items. A read ends the rest, so only half of them are checked after an event.
const COUNT: usize = 4;
/// All are checked and stored again after this time, before the keys expire.
const RENEW_AFTER: Duration = Duration::from_secs(3_600);
/// How long the last checks may take, if the cluster does not answer.
const LAST_CHECKS: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Clone, Copy)]
enum Kind {
    Key,
    Item,
}

struct Record {
    kind: Kind,
    /// Of the key, or the id of the item. It is also the value.
    name: String,
    /// The acknowledged write.
    stored: Option<Rc<SeenCall>>,
}

pub async fn keep(space: &Space, mut callers: Vec<Caller<'_>>) {
    // They seldom call, so their time without an answer says nothing about the cluster.
    callers.iter_mut().for_each(|caller| caller.has_gaps = false);
    let [of_records, of_lock] = &mut callers[..] else { unreachable!("two clients rest") };
    futures::join!(keep_records(space, of_records), keep_lock(of_lock));
}

async fn keep_records(space: &Space, caller: &mut Caller<'_>) {
    let run = caller.run;
    let pair = |number| {
        [Kind::Key, Kind::Item].map(|kind| Record {
            kind,
            name: run.name(&format!("resting/{number}")),
            stored: None,
        })
    };
    let mut records: Vec<_> = (0..COUNT).flat_map(pair).collect();
    while !run.is_ending() {
        let mut events = run.events();
        let renewal = run.now() + RENEW_AFTER;
        for record in &mut records {
            record.store(space, caller).await;
        }
        while wait_for_event(caller, &mut events, renewal).await {
            check_all(caller, &mut records[..COUNT]).await;
        }
        check_all(caller, &mut records).await;
    }
}

/// The lease has the daemon's default length. A longer one would prolong the wait after a recovery.
async fn keep_lock(caller: &mut Caller<'_>) {
    let run = caller.run;
    for number in (0_u64..).take_while(|_| !run.is_ending()) {
        let name = run.name(&format!("resting/{number}"));
        let owner = Some("verify sleeper".to_owned());
        let request = v1::AcquireRequest { name, owner, ..Default::default() };
        let mut events = run.events();
        let (outcome, call) = caller.paced(request.clone()).await;
        locks::confirm_acquire(caller, &request, &outcome, &call).await;
        let Outcome::Done(Some(lease)) = outcome else { continue };
        let near_end = call.sent + from_proto(lease.remaining) * 4 / 5;
        while wait_for_event(caller, &mut events, near_end).await {
            locks::confirm_lease(caller, &lease, &call).await;
        }
        locks::confirm_lease(caller, &lease, &call).await;
    }
}

/// Returns `false` if this time or the end of the run comes first.
async fn wait_for_event(caller: &Caller<'_>, seen: &mut u64, until: Time) -> bool {
    let run = caller.run;
    while !run.is_ending() && run.now() < until {
        if std::mem::replace(seen, run.events()) != *seen {
            return true;
        }
        run.sleep(PAUSE).await;
    }
    false
}

async fn check_all(caller: &mut Caller<'_>, records: &mut [Record]) {
    let run = caller.run;
    let mut give_up = None;
    for record in records {
        while !record.check(caller).await {
            if run.is_ending() && run.now() > *give_up.get_or_insert(run.now() + LAST_CHECKS) {
                return run.judge.doubt(record.guarantee(), "could not check the data at rest");
            }
            run.sleep(PAUSE).await;
        }
    }
}

impl Record {
    fn guarantee(&self) -> Guarantee {
        match self.kind {
            Kind::Key => Guarantee::Keys,
            Kind::Item => Guarantee::NoItemLost,
        }
    }

    /// Repeats the write until it is acknowledged. A late copy writes the same.
    async fn store(&mut self, space: &Space, caller: &mut Caller<'_>) {
        let name = || self.name.clone();
        while !caller.run.is_ending() {
            let (outcome, call) = match self.kind {
                Kind::Key => {
                    let (outcome, call) = caller.paced(space.set(name(), name())).await;
                    (outcome.map(drop), call)
                }
                Kind::Item => {
                    // A ready item that no consumer takes would trigger alerts.
                    let content = Some(v1::new_item::Content::Text(name()));
                    let delay = Some(to_proto(LEFT_FOR));
                    let items = vec![v1::NewItem { id: Some(name()), content, delay, ..Default::default() }];
                    let (outcome, call) =
                        caller.paced(v1::PutRequest { queue: caller.run.name(DELAYS), items }).await;
                    (outcome.map(drop), call)
                }
            };
            if let Outcome::Done(()) = outcome {
                self.stored = Some(call);
                return;
            }
        }
    }

    /// Returns `false` if there is no answer.
    async fn check(&mut self, caller: &mut Caller<'_>) -> bool {
        let run = caller.run;
        let name = &self.name;
        let Some(stored) = &self.stored else { return true };
        run.take_turn();
        let (what, found, call) = match self.kind {
            Kind::Key => {
                let (outcome, call) = caller.call(v1::GetRequest { key: name.clone() }).await;
                ("key", outcome.map(|found| found.map(|found| found.value)), call)
            }
            Kind::Item => {
                match caller.call(v1::GetItemRequest { queue: run.name(DELAYS), id: name.clone() }).await {
                    (outcome, call) if is_refused(&outcome, Reason::NoSuchItem) => {
                        ("item", Outcome::Done(None), call)
                    }
                    (outcome, call) => ("item", outcome.map(|item| Some(item.payload)), call),
                }
            }
        };
        let text = match found {
            Outcome::Refused(_) | Outcome::Unknown => return false,
            Outcome::Done(Some(value)) if value == name.as_bytes() => {
                run.judge.pass(self.guarantee());
                return true;
            }
            // After a long outage, or a long pause of this process, the key may have expired.
            Outcome::Done(None) if call.answered > stored.sent + LEFT_FOR / 2 => return true,
            Outcome::Done(None) => format!("{what} {name:?} was lost while it rested"),
            Outcome::Done(Some(_)) => format!("{what} {name:?} has changed while it rested"),
        };
        run.judge.fail(self.guarantee(), text, [stored, &call]);
        self.stored = None;
        true
    }
}
