//! Clients that take turns at one lock. Each compares its answers with what the lock shows.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use majorityd_client::{from_proto, to_proto};

use crate::verify::call::{Outcome, SeenCall};
use crate::verify::caller::{Caller, is_refused, new_id};
use crate::verify::checks::leases::LeasesCheck;
use crate::verify::judge::Guarantee;
use crate::verify::space::Space;

/// How rarely a client does not release, as if it had died. The lock then stands still for a TTL.
const ABANDON_ONE_IN: u32 = 200;
/// The longest work under the lock, in milliseconds.
const WORK_MS: u64 = 60;

pub async fn contend(name: String, limit: u32, space: &Space, callers: Vec<Caller<'_>>) {
    let leases = RefCell::new(LeasesCheck::new(format!("lock {name:?}"), limit as usize));
    future::join_all(callers.into_iter().map(async |mut caller| {
        while !caller.run.is_ending() {
            take_turn(&mut caller, &name, limit, space, &leases).await;
        }
    }))
    .await;
}

async fn take_turn(
    caller: &mut Caller<'_>,
    name: &str,
    limit: u32,
    space: &Space,
    leases: &RefCell<LeasesCheck>,
) {
    let run = caller.run;
    let extends = caller.random.u8(..4) == 0;
    let request = v1::AcquireRequest {
        name: name.to_owned(),
        owner: Some(format!("verify {}", new_id())),
        ttl: Some(to_proto(if extends { space.short_ttl } else { run.plan.ttl })),
        wait_timeout: caller.random.bool().then(|| to_proto(run.plan.ttl / 3)),
        limit: Some(limit),
        ..Default::default()
    };
    caller.pace().await;
    let floor = leases.borrow().floor();
    let (outcome, call) = caller.call(request.clone()).await;
    let Outcome::Done(Some(lease)) = outcome else {
        return confirm_acquire(caller, &request, &outcome, &call).await;
    };
    let token = lease.fencing_token;
    let until = call.sent + from_proto(lease.remaining);
    leases.borrow_mut().granted(&run.judge, &floor, token, until, &call);
    let work = run.sleep(Duration::from_millis(caller.random.u64(..WORK_MS)));
    future::join(work, confirm_lease(caller, &lease, &call)).await;

    let v1::Lease { name, lease_id, .. } = lease;
    if extends {
        let request = v1::ExtendRequest {
            name: name.clone(),
            lease_id: lease_id.clone(),
            ttl: Some(to_proto(run.plan.ttl)),
        };
        if let (Outcome::Done(lease), call) = caller.paced(request).await {
            leases.borrow_mut().extended(&run.judge, token, call.sent + from_proto(lease.remaining), &call);
            confirm_lease(caller, &lease, &call).await;
        }
    }
    if caller.random.u32(..ABANDON_ONE_IN) != 0 {
        // Waiting for the turn would keep the lock for most of the time.
        run.take_turn();
        leases.borrow_mut().given_up(token);
        caller.call(v1::ReleaseRequest { name, lease_id }).await;
    }
}

/// Whether the outcome says for certain if the owner holds the lock. A daemon that gives up a wait, or notices a
/// recovery, may have an attempt under way. It releases that lease later, or lets it expire.
pub fn is_final(request: &v1::AcquireRequest, outcome: &Outcome<Option<v1::Lease>>, call: &SeenCall) -> bool {
    let wait = from_proto(request.wait_timeout);
    match outcome {
        Outcome::Done(Some(_)) => true,
        Outcome::Done(None) => wait.is_zero() || call.answered - call.sent < wait * 9 / 10,
        Outcome::Refused(_) => wait.is_zero() && !is_refused(outcome, Reason::Recovering),
        Outcome::Unknown => false,
    }
}

/// Checks that the owner holds the lock if the answer says so, and only then. No other call of the owner may be open.
pub async fn confirm_acquire(
    caller: &mut Caller<'_>,
    request: &v1::AcquireRequest,
    outcome: &Outcome<Option<v1::Lease>>,
    call: &Rc<SeenCall>,
) {
    if let Outcome::Done(Some(lease)) = outcome {
        return confirm_lease(caller, lease, call).await;
    }
    if !is_final(request, outcome, call) {
        return;
    }
    let judge = &caller.run.judge;
    match find_holder(caller, &request.name, request.owner()).await {
        Some((Some(_), read)) => {
            let text = format!("lock {:?} is held by a client whose acquire was refused", request.name);
            judge.fail(Guarantee::NotApplied, text, [call, &read]);
        }
        Some((None, _)) => judge.pass(Guarantee::NotApplied),
        None => {}
    }
}

/// Checks that the lock shows the lease that this call has granted or extended.
pub async fn confirm_lease(caller: &mut Caller<'_>, lease: &v1::Lease, call: &Rc<SeenCall>) {
    let judge = &caller.run.judge;
    let name = &lease.name;
    let Some((holder, read)) = find_holder(caller, name, &lease.owner).await else { return };
    let (guarantee, text) = match holder {
        _ if read.answered >= call.sent + from_proto(lease.remaining) => return,
        None => (Guarantee::Holders, "lacks a lease that is still valid".to_owned()),
        Some(holder) if holder.fencing_token != lease.fencing_token => (
            Guarantee::Tokens,
            format!("got the token {}, but shows {}", lease.fencing_token, holder.fencing_token),
        ),
        Some(holder) if from_proto(holder.ttl) < from_proto(lease.ttl) => {
            (Guarantee::Holders, "has a shorter lease than was confirmed".to_owned())
        }
        Some(_) => return judge.pass(Guarantee::Holders),
    };
    judge.fail(guarantee, format!("lock {name:?} {text}"), [call, &read]);
}

/// `None` if there is no answer. It does not wait for its turn, because the lease runs meanwhile.
async fn find_holder(
    caller: &mut Caller<'_>,
    name: &str,
    owner: &str,
) -> Option<(Option<v1::Holder>, Rc<SeenCall>)> {
    caller.run.take_turn();
    let (Outcome::Done(holders), read) = caller.call(v1::GetLockRequest { name: name.to_owned() }).await
    else {
        return None;
    };
    Some((holders.into_iter().find(|holder| holder.owner == owner), read))
}
