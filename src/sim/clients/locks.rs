//! Clients of locks. They try, wait, use `Hold` streams, extend and release at any daemon, forget
//! to release, lose patience, and leave calls behind. Sometimes one acts as an operator. They report everything that
//! daemons answer as [`ClientEvent`]s.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use futures::future::{self, Either};
use majorityd_engine::lock::{
    AcquireRequest, Acquisition, DisconnectPolicy, HoldEvent, HoldRequest, Lease, LockError, Terms,
};
use majorityd_engine::runtime::Moment;
use majorityd_engine::runtime::liveness::AlwaysAlive;
use majorityd_engine::types::ids::{LockName, Owner};
use majorityd_engine::types::token::Token;

use crate::invariants::{ClientEvent, ClientLease};
use crate::judge::Judge;
use crate::random::Random;
use crate::world::daemon::{SimDaemon, SimDaemons};
use crate::world::options::{LockWorkload, RunOptions};
use crate::world::{START_UNIX_MS, World};

/// State shared by all clients of a run.
pub struct LockClients {
    /// The simulated world.
    pub world: World,
    /// The daemons that clients call.
    pub daemons: Arc<SimDaemons>,
    /// Checks what clients report.
    pub judge: Arc<Judge>,
    /// Sizes and workload of the run.
    pub options: RunOptions,
    /// Whether fault injection has ended.
    pub faults_over: AtomicBool,
}

/// A client of locks.
pub(super) struct LockClient {
    pub(super) all: Arc<LockClients>,
    pub(super) number: u32,
    pub(super) random: Random,
    /// The last request.
    pub(super) request: LastRequest,
}

/// The parts of a request with which the client checks its lease.
#[derive(Clone)]
pub(super) struct LastRequest {
    terms: Terms,
    /// When the client asked.
    asked: Moment,
    /// A client that names itself may get a lease again that it had forgotten.
    is_named: bool,
    /// Until when the lock stays reserved after a release, by the world's clock.
    min_hold_until: Moment,
}

/// Why a client no longer relies on a lease.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reason {
    Released,
    /// The lease ran out at this moment.
    Expired(Moment),
    /// A daemon has reported that the lease is lost.
    Lost,
}

/// Whether the client got the lock.
pub(super) enum Served {
    Yes,
    No,
}

/// How often each client must be served after the faults.
const ROUNDS_AFTER_FAULTS: u32 = 2;

impl LockClients {
    /// Runs one client: until the faults are over, and then until it has been served often enough.
    pub async fn live(self: Arc<Self>, number: u32) {
        let mut client = LockClient::new(&self, number);
        let mut served_after_faults = 0;
        while served_after_faults < ROUNDS_AFTER_FAULTS && !self.judge.is_violated() {
            let faults_over = self.faults_over.load(Ordering::Relaxed);
            let served = client.round().await;
            if faults_over && matches!(served, Served::Yes) {
                served_after_faults += 1;
            }
            client.set_activity("rests".to_owned());
            let rest = client.random.below(500);
            self.world.sleep(Duration::from_millis(rest)).await;
        }
        self.judge.log(format_args!("client {number} is done"));
        self.judge.progress(|progress| progress.end(number));
    }
}

impl LockClient {
    pub(super) fn new(all: &Arc<LockClients>, number: u32) -> Self {
        let request = LastRequest {
            terms: Terms::exclusive(Duration::ZERO),
            asked: Moment::ZERO,
            is_named: false,
            min_hold_until: Moment::ZERO,
        };
        Self { all: all.clone(), number, random: all.world.fork(), request }
    }

    async fn round(&mut self) -> Served {
        let generation = super::generation(&self.all.world, self.all.options.new_names);
        let name = LockName::parse(&format!("n{}{generation}", self.random.below(self.all.options.names)));
        let name = name.expect("a good name");
        let Some(daemon) = self.all.daemons.pick(&mut self.random) else {
            self.all.world.sleep(Duration::from_millis(100)).await;
            return Served::No;
        };
        let LockWorkload { several, sessions, .. } = self.all.options.locks;
        if several > 0 && self.all.options.names > 1 && self.random.chance(several) {
            if self.all.faults_over.load(Ordering::Relaxed) {
                self.give_up_and_ask_again().await;
            }
            return self.work_on_several(&daemon).await;
        }
        if sessions > 0 && self.random.chance(sessions) {
            return self.work_in_session(&daemon).await;
        }
        match self.random.below(10) {
            0 => self.operate(&daemon, &name).await,
            1..4 => self.hold(&daemon, &name).await,
            _ => self.work(&daemon, &name).await,
        }
    }

    // ---- helpers

    pub(super) fn log(&self, message: std::fmt::Arguments<'_>) {
        self.all.judge.log(format_args!("client {}  {message}", self.number));
    }

    pub(super) fn set_activity(&self, what: String) {
        let now = self.all.world.now();
        self.all.judge.progress(|progress| progress.set_activity(self.number, now, what));
    }

    pub(super) fn another_daemon(&mut self) -> Option<Arc<SimDaemon>> {
        self.all.daemons.pick(&mut self.random)
    }

    pub(super) async fn pass(&mut self, most: Duration) {
        let length = self.random.below(most.as_millis() as u64);
        self.all.world.sleep(Duration::from_millis(length)).await;
    }

    pub(super) fn wants(&self, name: &LockName) {
        let client = self.number;
        let name = name.clone();
        let is_shared = self.request.terms.is_shared;
        self.all.judge.observe(&ClientEvent::StartsWaiting { client, name, is_shared });
    }

    pub(super) fn leaves(&self, name: &LockName) {
        self.all.judge.observe(&ClientEvent::StopsWaiting { client: self.number, name: name.clone() });
    }

    /// Reports that the client holds the lock, and returns until when it does by the world's clock.
    /// `valid_until` is by the daemon's clock.
    pub(super) fn holds(&self, daemon: &SimDaemon, lease: &Lease) -> Moment {
        let until = daemon.clock.global(lease.valid_until);
        self.log(format_args!("holds {} with token {} until {until:?}", lease.name, lease.token));
        self.relies(lease, until);
        until
    }

    /// Reports until when the client relies on a lease.
    pub(super) fn relies(&self, lease: &Lease, until: Moment) {
        let LastRequest { terms, asked, is_named, .. } = self.request;
        let above_all_since = match (terms.limit, terms.is_shared) {
            (1, false) => Moment::FAR,
            _ if is_named => Moment::ZERO,
            _ => asked,
        };
        self.all.judge.observe(&ClientEvent::Holds(ClientLease {
            client: self.number,
            name: (&lease.name).into(),
            lease: lease.lease_id,
            token: lease.token,
            until,
            limit: terms.limit,
            is_shared: terms.is_shared,
            above_all_since,
        }));
    }

    /// The client has just got the lease: notes until when its `min_hold` lasts at least.
    pub(super) fn notes_min_hold(&mut self, until: Moment, lease: &Lease) {
        let min_hold = self.request.terms.min_hold;
        if !min_hold.is_zero() && !self.request.is_named {
            self.request.min_hold_until = (until - lease.ttl) + without_drift(min_hold);
        }
    }

    pub(super) fn lets_go(&self, lease: &Lease, reason: Reason) {
        let LastRequest { terms, min_hold_until, .. } = self.request;
        let reserved_until = match reason {
            Reason::Released => min_hold_until,
            Reason::Expired(at) => min_hold_until.max(at + without_drift(terms.lost_delay)),
            Reason::Lost => Moment::ZERO,
        };
        let client = self.number;
        let name = (&lease.name).into();
        let token = lease.token;
        self.all.judge.observe(&ClientEvent::StopsRelying { client, name, token, reserved_until });
    }

    pub(super) fn over(&self, lease: &Lease) {
        self.all
            .judge
            .observe(&ClientEvent::LeaseEnded { name: (&lease.name).into(), lease: lease.lease_id });
    }

    pub(super) fn request(&mut self, name: &LockName) -> AcquireRequest {
        let terms = self.terms();
        let wait = match self.random.below(10) {
            0..3 => Duration::ZERO,
            _ => Duration::from_millis(self.random.below(20_000)),
        };
        // Half of the clients name an owner, which lets them get the same lease again.
        let named = self.random.chance(50);
        let owner = named.then(|| Owner::parse(&format!("c{}", self.number)).expect("a good name"));
        let asked = self.all.world.now();
        let min_hold_until = Moment::ZERO;
        self.request = LastRequest { terms, asked, is_named: named, min_hold_until };
        // Some clients come back to a wait that began a few seconds ago, several with the same rank.
        let second = START_UNIX_MS / 1_000 + asked.since(Moment::ZERO).as_secs();
        let rank = self.random.chance(15).then(|| Token::at_unix_ms(second / 5 * 5_000));
        AcquireRequest { name: name.clone(), owner, terms, wait, rank, attributes: vec![] }
    }

    fn ttl(&mut self) -> Duration {
        Duration::from_millis(500 + self.random.below(4_500))
    }

    fn terms(&mut self) -> Terms {
        let terms = Terms::exclusive(self.ttl());
        let locks = &self.all.options.locks;
        if *locks == LockWorkload::default() {
            return terms;
        }
        let is_shared = self.random.chance(locks.shared);
        let is_other = self.random.chance(locks.other_limit) && !is_shared;
        let is_delayed = self.random.chance(locks.delayed);
        let mut delay = || Duration::from_millis(if is_delayed { self.random.below(6_000) } else { 0 });
        let min_hold = delay();
        let lost_delay = delay();
        Terms { limit: locks.limit + u32::from(is_other), is_shared, min_hold, lost_delay, ..terms }
    }

    /// How long the client waits before it hangs up. Few clients are impatient.
    pub(super) fn patience(&mut self) -> Duration {
        let most = if self.random.chance(15) { 3_000 } else { 600_000 };
        Duration::from_millis(self.random.below(most).max(1))
    }

    // ---- single calls

    async fn work(&mut self, daemon: &Arc<SimDaemon>, name: &LockName) -> Served {
        let request = self.request(name);
        let wait = request.wait;
        self.log(format_args!(
            "asks daemon {} for {name}, {:?}, wait {wait:?}, {}",
            daemon.actor.0,
            request.terms,
            if request.owner.is_some() { "named" } else { "unnamed" }
        ));
        self.set_activity(format!("waits for {name} at daemon {}", daemon.actor.0));
        if !wait.is_zero() {
            self.wants(name);
        }
        self.leave_acquire_behind(&request);
        let acquired = self.acquire(daemon, request).await;
        match acquired {
            Some(Ok(Acquisition::Acquired(lease))) => {
                self.use_lease(daemon, lease).await;
                Served::Yes
            }
            other => {
                self.leaves(name);
                self.log(format_args!("does not get {name}: {}", outcome(&other)));
                Served::No
            }
        }
    }

    /// Holds a lock for a few milliseconds, as a part of a crowd.
    pub(super) async fn work_briefly(&mut self, daemon: &Arc<SimDaemon>, name: &LockName, terms: Terms) {
        let request = self.request(name);
        let request = AcquireRequest { terms, wait: request.wait / 10, ..request };
        self.request.terms = terms;
        match self.acquire(daemon, request).await {
            Some(Ok(Acquisition::Acquired(lease))) => {
                self.holds(daemon, &lease);
                self.pass(Duration::from_millis(20)).await;
                self.release(&lease).await;
            }
            other => self.log(format_args!("does not get {name}: {}", outcome(&other))),
        }
    }

    /// Returns `None` if the client hung up or the daemon died.
    async fn acquire(
        &mut self,
        daemon: &Arc<SimDaemon>,
        request: AcquireRequest,
    ) -> Option<Result<Acquisition, LockError>> {
        let deadline = daemon.now() + request.wait + Duration::from_secs(5);
        let locks = daemon.locks.clone();
        let call = daemon.call(async move { locks.acquire(request, deadline).await });
        let patience = self.patience();
        let patience = self.all.world.sleep(patience);
        match future::select(Box::pin(call), patience).await {
            Either::Left((acquired, _)) => acquired,
            Either::Right(_) => None,
        }
    }

    async fn use_lease(&mut self, daemon: &Arc<SimDaemon>, mut lease: Lease) {
        let mut until = self.holds(daemon, &lease);
        self.notes_min_hold(until, &lease);
        self.set_activity(format!("holds {}", lease.name));
        for _ in 0..self.random.below(4) {
            self.pass(Duration::from_millis(1_500)).await;
            if self.random.chance(60) {
                // A lease can be extended at any daemon.
                let Some(at) = self.another_daemon() else { break };
                let ttl = self.random.chance(30).then(|| self.ttl());
                self.leave_extension_behind(&lease, None);
                let mut answer = self.extend(&at, &lease, ttl, None).await;
                if let Some(Err(LockError::Recovering(wait))) = answer
                    && self.all.world.now() < until
                {
                    self.leave_extension_behind(&lease, wait.id());
                    answer = self.extend(&at, &lease, ttl, wait.id()).await;
                }
                match answer {
                    Some(Ok(extended)) => {
                        lease = extended;
                        until = until.max(self.holds(&at, &lease));
                    }
                    Some(Err(LockError::LeaseLost { .. })) => {
                        self.log(format_args!("has lost {} ({})", lease.name, lease.token));
                        let name = (&lease.name).into();
                        let token = lease.token;
                        self.all.judge.observe(&ClientEvent::CannotExtend { name, token });
                        self.lets_go(&lease, Reason::Lost);
                        self.over(&lease);
                        return;
                    }
                    other => self.log(format_args!("could not extend {}: {}", lease.name, outcome(&other))),
                }
            }
        }
        if self.random.chance(80) {
            self.release(&lease).await;
        } else {
            self.log(format_args!("forgets about {} ({})", lease.name, lease.token));
            // Under the same owner name, a new request would get the same lease again, so the
            // client waits until it has expired.
            self.all.world.sleep_until(until).await;
            self.lets_go(&lease, Reason::Expired(until));
        }
    }

    fn leave_extension_behind(&mut self, lease: &Lease, recovery: Option<String>) {
        let Some(at) = self.all.daemons.pick_hanging(&mut self.random) else { return };
        let ttl = self.ttl();
        let Lease { name, lease_id, .. } = lease.clone();
        self.log(format_args!("leaves an extension of {name} to {ttl:?} at daemon {}", at.actor.0));
        self.all.daemons.leave_behind(&mut self.random, async move {
            let locks = at.locks.clone();
            let deadline = at.now() + Duration::from_secs(2);
            at.call(
                async move { locks.extend(&name, lease_id, Some(ttl), recovery.as_deref(), deadline).await },
            )
            .await
        });
    }

    fn leave_acquire_behind(&mut self, request: &AcquireRequest) {
        let Some(at) = self.all.daemons.pick_hanging(&mut self.random) else { return };
        let request = AcquireRequest { terms: Terms { ttl: self.ttl(), ..request.terms }, ..request.clone() };
        let request = AcquireRequest { wait: request.wait.min(Duration::from_secs(2)), ..request };
        self.log(format_args!("leaves a request for {} at daemon {}", request.name, at.actor.0));
        self.all.daemons.leave_behind(&mut self.random, async move {
            let locks = at.locks.clone();
            let deadline = at.now() + Duration::from_secs(3);
            at.call(async move { locks.acquire(request, deadline).await }).await
        });
    }

    async fn extend(
        &mut self,
        at: &Arc<SimDaemon>,
        lease: &Lease,
        ttl: Option<Duration>,
        recovery: Option<String>,
    ) -> Option<Result<Lease, LockError>> {
        let locks = at.locks.clone();
        let name = lease.name.clone();
        let lease_id = lease.lease_id;
        let deadline = at.now() + Duration::from_secs(2);
        self.log(format_args!("extends {name} at daemon {} to {ttl:?}", at.actor.0));
        at.call(async move { locks.extend(&name, lease_id, ttl, recovery.as_deref(), deadline).await }).await
    }

    pub(super) async fn release(&mut self, lease: &Lease) {
        self.lets_go(lease, Reason::Released);
        let Some(at) = self.another_daemon() else { return };
        let locks = at.locks.clone();
        let name = lease.name.clone();
        let lease_id = lease.lease_id;
        let deadline = at.now() + Duration::from_secs(3);
        let released = at.call(async move { locks.release(&name, lease_id, deadline).await }).await;
        self.log(format_args!(
            "releases {} ({}) at daemon {}: {}",
            lease.name,
            lease.token,
            at.actor.0,
            outcome(&released)
        ));
        if matches!(released, Some(Ok(_))) {
            self.over(lease);
        }
    }

    // ---- a `Hold` stream

    async fn hold(&mut self, daemon: &Arc<SimDaemon>, name: &LockName) -> Served {
        let acquire = self.request(name);
        let wait = acquire.wait;
        let disconnect =
            if self.random.chance(50) { DisconnectPolicy::Keep } else { DisconnectPolicy::Release };
        self.log(format_args!(
            "asks daemon {} to hold {name}, {:?}, wait {wait:?}, then {disconnect:?}",
            daemon.actor.0, acquire.terms
        ));
        self.set_activity(format!("waits to hold {name} at daemon {}", daemon.actor.0));
        if !wait.is_zero() {
            self.wants(name);
        }
        let client_extends = self.random.chance(25);
        let request = HoldRequest { acquire, hold_limit: None, client_extends, disconnect };
        let locks = daemon.locks.clone();
        let deadline = daemon.now() + wait + Duration::from_secs(5);
        let (mut events, hangup) =
            daemon.stream(move || locks.hold(request, Arc::new(AlwaysAlive), deadline));
        let patience = self.all.world.now() + self.patience();
        let work = Duration::from_millis(self.random.below(8_000));
        let mut lease: Option<Lease> = None;
        let mut until = patience;
        loop {
            let timer = self.all.world.sleep_until(until);
            let event = match future::select(events.next(), timer).await {
                Either::Left((event, _)) => event,
                Either::Right(_) => break,
            };
            match event {
                Some(Ok(HoldEvent::Acquired(held))) => {
                    let valid_until = self.holds(daemon, &held);
                    self.notes_min_hold(valid_until, &held);
                    self.set_activity(format!("holds {name} with a stream"));
                    until = self.all.world.now() + work;
                    lease = Some(held);
                }
                Some(Ok(HoldEvent::Extended(held))) => {
                    self.holds(daemon, &held);
                    lease = Some(held);
                }
                Some(Ok(HoldEvent::Waiting { .. } | HoldEvent::Jeopardy { .. })) => {}
                Some(Ok(HoldEvent::Lost(reason))) => {
                    self.log(format_args!("has lost {name}: {reason:?}"));
                    if let Some(lease) = lease {
                        self.lets_go(&lease, Reason::Lost);
                        if reason != majorityd_engine::lock::LostReason::Expired {
                            self.over(&lease);
                        }
                    }
                    return Served::Yes;
                }
                Some(Ok(HoldEvent::TimedOut(_) | HoldEvent::Ended { .. })) | Some(Err(_)) | None => break,
            }
        }
        let Some(lease) = lease else {
            self.log(format_args!("does not get to hold {name}"));
            drop(hangup);
            self.leaves(name);
            return Served::No;
        };
        self.end_of_stream(daemon, &lease, hangup, disconnect).await;
        Served::Yes
    }

    async fn end_of_stream(
        &mut self,
        daemon: &Arc<SimDaemon>,
        lease: &Lease,
        hangup: crate::world::daemon::Hangup,
        disconnect: DisconnectPolicy,
    ) {
        self.log(format_args!("stops reading the stream of {} ({})", lease.name, lease.token));
        if disconnect == DisconnectPolicy::Release || self.random.chance(50) {
            self.lets_go(lease, Reason::Released);
            drop(hangup);
            return;
        }
        drop(hangup);
        if self.random.chance(50) {
            return self.release(lease).await;
        }
        let until = daemon.clock.global(lease.valid_until);
        self.all.world.sleep_until(until).await;
        self.lets_go(lease, Reason::Expired(until));
    }

    // ---- an operator

    async fn operate(&mut self, daemon: &Arc<SimDaemon>, name: &LockName) -> Served {
        self.set_activity(format!("looks at {name}"));
        let locks = daemon.locks.clone();
        let deadline = daemon.now() + Duration::from_secs(3);
        let asked = name.clone();
        let view = daemon.call(async move { locks.get(&asked, deadline).await }).await;
        let Some(Ok(view)) = view else {
            self.log(format_args!("can't read the holder of {name}: {}", outcome(&view)));
            return Served::No;
        };
        let holder = match view.holders.as_slice() {
            [] | [_] => view.holders.first(),
            several => several.get(self.random.index(several.len())),
        };
        let holder = holder.map(|holder| holder.token);
        self.log(format_args!("reads {name}: holder {holder:?}, {} waiters", view.waiters));
        let Some(token) = holder.filter(|_| self.random.chance(30)) else { return Served::Yes };
        self.all.judge.observe(&ClientEvent::ForceReleases { name: name.into(), token });
        let locks = daemon.locks.clone();
        let deadline = daemon.now() + Duration::from_secs(3);
        let asked = name.clone();
        let forced = daemon.call(async move { locks.force_release(&asked, token, deadline).await }).await;
        self.log(format_args!("force-releases {name} ({token}): {}", outcome(&forced)));
        Served::Yes
    }
}

/// The least time that passes on any clock, if this much passes on one of the nodes.
fn without_drift(length: Duration) -> Duration {
    length - length / 200
}

pub(super) fn outcome<T: std::fmt::Debug, E: std::fmt::Display>(ended: &Option<Result<T, E>>) -> String {
    match ended {
        None => "no answer".to_owned(),
        Some(Ok(answer)) => {
            let mut message = format!("{answer:?}");
            message.truncate(60);
            message
        }
        Some(Err(error)) => {
            let message = error.to_string();
            message.chars().take(90).collect()
        }
    }
}
