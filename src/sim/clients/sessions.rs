//! Clients that hold several locks in a session: see [`super::locks`]. They extend all leases with
//! heartbeats, and believe in each one that the answer does not report as lost.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{self, Either};
use majorityd_engine::lock::{AcquireRequest, Acquisition, Lease, LockError, Locks};
use majorityd_engine::runtime::Moment;
use majorityd_engine::session::{LeasedResource, SessionLease, SessionLeases};
use majorityd_engine::types::ids::{LeaseId, LockName, Owner};
use parking_lot::Mutex;

use super::locks::{LastRequest, LockClient, Reason, Served};
use crate::world::daemon::SimDaemon;

/// How long the daemon may work on a call of a session.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A session for locks at its daemon, without gRPC.
pub struct LockSession {
    locks: Locks,
    leases: Mutex<SessionLeases>,
}

/// The answer to a heartbeat.
pub struct Heartbeat {
    /// Until when all extended leases are valid, by the daemon's clock. `None` if there are none.
    pub valid_until: Option<Moment>,
    /// The leases that were not extended, and whether they are lost.
    pub failures: Vec<(LeaseId, bool)>,
}

impl LockSession {
    /// A session without leases.
    pub fn new(locks: Locks) -> Arc<Self> {
        Arc::new(Self { locks, leases: Mutex::default() })
    }

    /// Acquires a lock, which heartbeats then extend.
    ///
    /// # Errors
    /// Those of [`Locks::acquire`].
    pub async fn acquire(&self, request: AcquireRequest, deadline: Moment) -> Result<Acquisition, LockError> {
        let is_alone = !request.terms.is_shared && request.terms.limit == 1;
        let acquired = self.locks.acquire(request, deadline).await?;
        if let Acquisition::Acquired(lease) = &acquired {
            let of = LeasedResource::Lock(lease.name.to_string());
            let id = lease.lease_id.expose();
            self.leases.lock().remember(of, SessionLease { id, token: lease.token.get(), is_alone });
        }
        Ok(acquired)
    }

    /// Extends all leases.
    pub async fn heartbeat(&self, deadline: Moment) -> Heartbeat {
        let leases =
            self.leases.lock().all().map(|(of, lease)| (of.clone(), lease.clone())).collect::<Vec<_>>();
        let extending = leases.into_iter().map(|(of, lease)| async move {
            let LeasedResource::Lock(name) = &of else { unreachable!("the session acquires only locks") };
            let name = LockName::parse(name).expect("a good name");
            let lease_id = LeaseId::parse(&lease.id).expect("a lease id");
            let extended = self.locks.extend(&name, lease_id, None, None, deadline).await;
            (of, lease, lease_id, extended)
        });
        let mut beat = Heartbeat { valid_until: None, failures: Vec::new() };
        for (of, lease, lease_id, extended) in future::join_all(extending).await {
            match extended {
                Ok(Lease { valid_until, .. }) => {
                    beat.valid_until =
                        Some(beat.valid_until.map_or(valid_until, |until| until.min(valid_until)));
                }
                Err(error) => {
                    let is_lost = matches!(error, LockError::LeaseLost { .. });
                    if self.leases.lock().not_extended(&of, &lease, is_lost).is_some() {
                        beat.failures.push((lease_id, is_lost));
                    }
                }
            }
        }
        beat
    }
}

/// A session as its client sees it.
struct Session {
    daemon: Arc<SimDaemon>,
    calls: Arc<LockSession>,
    /// The client has stopped waiting for an answer, and makes no further calls.
    is_given_up: bool,
}

/// A lease that the client got in a session.
struct HeldLease {
    lease: Lease,
    request: LastRequest,
    /// Until when the client relies on it, by the world's clock.
    until: Moment,
}

impl LockClient {
    /// Acquires several locks, or several slots of one, and sends heartbeats for a while. Then it
    /// releases or forgets them.
    pub(super) async fn work_in_session(&mut self, daemon: &Arc<SimDaemon>) -> Served {
        let calls = LockSession::new(daemon.locks.clone());
        let mut session = Session { daemon: daemon.clone(), calls, is_given_up: false };
        self.log(format_args!("opens a session with daemon {}", daemon.actor.0));
        let first = self.random.below(self.all.options.names);
        let mut held = Vec::new();
        for number in 0..2 + self.random.below(3) {
            let is_same = self.random.chance(50);
            let name = if is_same { first } else { self.random.below(self.all.options.names) };
            let name = LockName::parse(&format!("n{name}")).expect("a good name");
            if !self.acquire_in(&mut session, &name, number, &mut held).await {
                break;
            }
        }
        let served = if held.is_empty() { Served::No } else { Served::Yes };
        self.set_activity("sends heartbeats".to_owned());
        for _ in 0..self.random.below(12) {
            self.pass(Duration::from_millis(800)).await;
            if held.is_empty() || !self.beat(&mut session, &mut held).await {
                break;
            }
        }
        let forgets = self.random.chance(20);
        for held in held {
            self.request = held.request;
            if !forgets {
                self.release(&held.lease).await;
                continue;
            }
            self.log(format_args!("forgets about {} ({})", held.lease.name, held.lease.token));
            self.all.world.sleep_until(held.until).await;
            self.lets_go(&held.lease, Reason::Expired(held.until));
        }
        served
    }

    /// Returns whether the session still answers. Each lease has an owner of its own, so that one
    /// client can have several slots of a lock.
    async fn acquire_in(
        &mut self,
        session: &mut Session,
        name: &LockName,
        number: u64,
        held: &mut Vec<HeldLease>,
    ) -> bool {
        let request = self.request(name);
        // Waits are short, because the client has to send heartbeats.
        let wait = request.wait / 20;
        let owner = request.owner.as_ref().map(|owner| format!("{owner}-{number}"));
        let owner = owner.map(|owner| Owner::parse(&owner).expect("a good owner"));
        let terms = request.terms;
        self.log(format_args!("asks in its session for {name}, {terms:?}, wait {wait:?}, as {owner:?}"));
        if !wait.is_zero() {
            self.wants(name);
        }
        let request = AcquireRequest { owner, wait, ..request };
        let deadline = session.daemon.now() + wait + TIMEOUT;
        let calls = session.calls.clone();
        let answer = self.ask(session, async move { calls.acquire(request, deadline).await }).await;
        let Some(Ok(Acquisition::Acquired(lease))) = answer else {
            self.leaves(name);
            return answer.is_some();
        };
        // By the world's clock, like everything that the client relies on.
        let lease = Lease { valid_until: session.daemon.clock.global(lease.valid_until), ..lease };
        // Under the same owner, the client gets the same lease again. It counts the time from its
        // latest request.
        held.retain(|held| (&held.lease.name, held.lease.token) != (&lease.name, lease.token));
        self.log(format_args!("holds {name} with token {} until {:?}", lease.token, lease.valid_until));
        self.relies(&lease, lease.valid_until);
        self.notes_min_hold(lease.valid_until, &lease);
        held.push(HeldLease { until: lease.valid_until, request: self.request.clone(), lease });
        true
    }

    /// Extends all leases. Returns whether the session still answers.
    async fn beat(&mut self, session: &mut Session, held: &mut Vec<HeldLease>) -> bool {
        let calls = session.calls.clone();
        let deadline = session.daemon.now() + TIMEOUT;
        let beat = self.ask(session, async move { calls.heartbeat(deadline).await }).await;
        let Some(Heartbeat { valid_until, failures }) = beat else { return false };
        let until = valid_until.map_or(Moment::ZERO, |until| session.daemon.clock.global(until));
        self.log(format_args!("extended its leases until {until:?}, but not {}", failures.len()));
        held.retain_mut(|held| {
            self.request = held.request.clone();
            match failures.iter().find(|(lease_id, _)| *lease_id == held.lease.lease_id) {
                None => {
                    held.until = held.until.max(until);
                    self.relies(&held.lease, held.until);
                    true
                }
                Some((_, true)) => {
                    self.log(format_args!("has lost {} ({})", held.lease.name, held.lease.token));
                    self.lets_go(&held.lease, Reason::Lost);
                    self.over(&held.lease);
                    false
                }
                Some((_, false)) => true,
            }
        });
        true
    }

    /// Makes a call in the session. `None` if the client hangs up or the daemon dies.
    async fn ask<T: Send + 'static>(
        &mut self,
        session: &mut Session,
        call: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        if session.is_given_up {
            return None;
        }
        let patience = self.patience();
        let patience = self.all.world.sleep(patience);
        match future::select(Box::pin(session.daemon.call(call)), patience).await {
            Either::Left((answer, _)) => answer,
            Either::Right(_) => {
                session.is_given_up = true;
                None
            }
        }
    }
}
