//! Clients that add to one counter through all daemons.
//!
//! They repeat no increment. A busy key may forget an id that is not numbered, and count its repeat again.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::{Daemons, NumberedIds};
use majorityd_runtime::system;

use crate::verify::call::{Outcome, SeenCall};
use crate::verify::caller::{Caller, new_id, starting_at};
use crate::verify::checks::counter::CounterCheck;
use crate::verify::judge::Guarantee;
use crate::verify::run::Run;
use crate::verify::space::Space;

/// A round ends after this time, or after this many calls of each client. The check keeps all calls of a round.
const ROUND: Duration = Duration::from_secs(3);
const ROUND_CALLS: usize = 200;
/// All clients take turns, so a crowd at a low rate would leave too few calls for the other guarantees.
const RATE_PER_CLIENT: u32 = 100;
/// Enough to replace all request ids of the key while one daemon loses races. More cause timeouts, which hide a surplus.
const CLIENTS_PER_DAEMON_MAX: usize = 8;

pub async fn share(run: &Run, daemons: &Daemons, space: &Space) {
    let count =
        ((run.plan.rate / RATE_PER_CLIENT) as usize).clamp(2, CLIENTS_PER_DAEMON_MAX * daemons.count());
    let mut callers: Vec<_> = (0..count).map(|_| Caller::new(run, daemons.clone())).collect();
    // Each round leads them back to daemons that real callers would have left.
    callers.iter_mut().for_each(|caller| caller.has_gaps = false);
    let mut positions = (0..daemons.count()).cycle();
    for number in (0_u64..).take_while(|_| !run.is_ending()) {
        let key = run.name(&format!("shared/{number}"));
        let check = RefCell::new(CounterCheck::new(format!("key {key:?}")));
        loop {
            for (caller, position) in callers.iter_mut().zip(&mut positions) {
                caller.daemons = starting_at(daemons, position);
            }
            future::join_all(callers.iter_mut().map(|caller| add(caller, &key, space, &check))).await;
            let found = read(&mut callers[0], &key).await;
            if !check.borrow_mut().end_round(&run.judge, found) || run.is_ending() {
                break;
            }
        }
        // If this fails, the end of the run removes the key.
        callers[0].paced(v1::DeleteRequest { key, ..Default::default() }).await;
    }
}

/// One round of one client.
async fn add(caller: &mut Caller<'_>, key: &str, space: &Space, check: &RefCell<CounterCheck>) {
    let run = caller.run;
    let runtime = system::runtime();
    let end = run.now() + ROUND;
    let mut numbered = NumberedIds::default();
    for _ in (0..ROUND_CALLS).take_while(|_| run.now() < end && !run.is_ending()) {
        caller.pace().await;
        // A key keeps the two kinds of ids by different rules.
        let request_id = Some(if caller.random.bool() {
            numbered.draw(runtime.clock.wall_unix_ms(), &*runtime.entropy)
        } else {
            new_id()
        });
        let request = v1::IncrementRequest {
            key: key.to_owned(),
            ttl: space.key_ttl,
            request_id,
            ..Default::default()
        };
        let floor = check.borrow().floor();
        let seen = caller.call(request).await;
        check.borrow_mut().incremented(&run.judge, &floor, seen);
    }
}

/// Tries until the run ends, so that a loss during an outage shows.
async fn read(caller: &mut Caller<'_>, key: &str) -> Option<(i64, Rc<SeenCall>)> {
    loop {
        if let (Outcome::Done(found), call) = caller.paced(v1::GetRequest { key: key.to_owned() }).await {
            let number = found.map_or(Some(0), |found| str::from_utf8(&found.value).ok()?.parse().ok());
            if number.is_none() {
                caller.run.judge.fail(Guarantee::Keys, format!("key {key:?} is not a number"), [&call]);
            }
            return number.map(|number| (number, call));
        }
        if caller.run.is_ending() {
            return None;
        }
    }
}
