//! [`Survivor`]: holds a lock while all servers and daemons restart.
//!
//! It reclaims its lease at a new daemon, and extends it until the wait has ended. The lock must then still be its own.

use std::rc::Rc;
use std::time::Duration;

use majorityd_client::proto::v1;
use majorityd_client::reason::Reason;
use majorityd_client::{Daemons, RECOVERY_HEADER, from_proto, recovery_id, to_proto};
use tonic::{Request, Status};

use crate::verify::call::{Outcome, SeenCall, Time};
use crate::verify::caller::{Caller, Question, is_refused, new_id};
use crate::verify::judge::Guarantee;
use crate::verify::run::Run;

const PAUSE: Duration = Duration::from_millis(250);
/// A cluster that grants nothing for this many leases is stuck.
const LEASES_MAX: u32 = 5;

pub struct Survivor<'a> {
    caller: Caller<'a>,
    lease: v1::Lease,
    /// The end of the lease, and the call that has promised it.
    promise: (Time, Rc<SeenCall>),
}

impl<'a> Survivor<'a> {
    /// `None` if it gets no lease.
    pub async fn acquire(run: &'a Run, daemons: Daemons, ttl: Duration) -> Option<Self> {
        let mut caller = Caller::new(run, daemons);
        caller.has_gaps = false;
        let name = run.name(&format!("survivor/{}", new_id()));
        let acquire = v1::AcquireRequest { name, ttl: Some(to_proto(ttl)), ..Default::default() };
        let (Outcome::Done(Some(lease)), call) = caller.call(acquire).await else { return None };
        Some(Self { promise: (call.sent + from_proto(lease.remaining), call), caller, lease })
    }

    /// Call this after the restart. Returns what has become of the lease, for people.
    pub async fn reclaim(mut self) -> &'static str {
        let run = self.caller.run;
        let v1::Lease { name, lease_id, ttl, .. } = self.lease;
        let extend = v1::ExtendRequest { name: name.clone(), lease_id, ttl: None };
        let mut recovery = None;
        let give_up = run.now() + from_proto(ttl) * LEASES_MAX;
        while run.now() < self.promise.0.min(give_up) {
            match self.caller.call(Reclaim(extend.clone(), recovery.clone())).await {
                (Outcome::Done(lease), call) => {
                    self.promise = (call.sent + from_proto(lease.remaining), call)
                }
                (lost, call) if is_refused(&lost, Reason::LeaseLost) && call.answered < self.promise.0 => {
                    let text = format!("lock {name:?} has lost a valid lease in a restart");
                    run.judge.fail(Guarantee::Holders, text, [&self.promise.1, &call]);
                    return "a holder has lost its lock";
                }
                // The loop checks that the lease is still valid before it sends the id.
                (Outcome::Refused(status), _) => recovery = recovery_id(&status).or(recovery),
                (Outcome::Unknown, _) => {}
            }
            match self.caller.call(v1::AcquireRequest { name: name.clone(), ..Default::default() }).await {
                (_, call) if call.answered >= self.promise.0 => break,
                (Outcome::Done(Some(_)), call) => {
                    let text = format!("lock {name:?} got a second holder after a restart");
                    run.judge.fail(Guarantee::Holders, text, [&self.promise.1, &call]);
                    return "a holder has lost its lock";
                }
                (Outcome::Done(None), _) => {
                    run.judge.pass(Guarantee::Holders);
                    return "a holder has kept its lock through the restart";
                }
                (Outcome::Refused(_) | Outcome::Unknown, _) => run.sleep(PAUSE).await,
            }
        }
        "a holder could not extend its lease in time, so nothing was checked for it"
    }
}

/// An extension, with the id of a recovery.
struct Reclaim(v1::ExtendRequest, Option<String>);

impl Question for Reclaim {
    type Answer = v1::Lease;

    fn text(&self) -> String {
        self.1.iter().fold(self.0.text(), |text, id| format!("{text}, valid after the recovery {id}"))
    }

    async fn send(mut request: Request<Self>, daemons: &Daemons) -> Result<v1::Lease, Status> {
        if let Some(id) = request.get_mut().1.take().and_then(|id| id.parse().ok()) {
            request.metadata_mut().insert(RECOVERY_HEADER, id);
        }
        Question::send(request.map(|reclaim| reclaim.0), daemons).await
    }

    fn describe(lease: &v1::Lease) -> String {
        v1::ExtendRequest::describe(lease)
    }
}
