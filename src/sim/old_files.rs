//! [`run`]: a simulated run outside assumption 2. Any servers restart on any earlier state of their files, and say that
//! they sync each write.
//!
//! It judges one sentence of `docs/guarantees.md`: a lock whose leases are no longer than `locks.ttl_default` has one
//! holder. The cluster may stop for good, or lose anything.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::lock::{AcquireRequest, Acquisition, Lease, LockError, Terms};
use majorityd_engine::node::embedded::{After, Keyspace};
use majorityd_engine::node::keyspace::{MEMBERS_KEY, NODE_KEY};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::LockName;
use parking_lot::Mutex;

use crate::faults::FaultInjector;
use crate::judge::{Judge, RunReport};
use crate::random::Random;
use crate::world::daemon::{SimDaemon, SimDaemons, TTL_MAX};
use crate::world::host::Host;
use crate::world::options::{FaultKind, RunOptions};
use crate::world::{ENVIRONMENT, World};

/// Longer than most recoveries take. Otherwise leases would end without any wait.
const TTL_DEFAULT: Duration = Duration::from_secs(9);
const LENGTH: Duration = Duration::from_secs(180);
const RESTART_MS_MAX: u64 = 45_000;
/// Each lock has two clients. One more client has longer leases of another lock, so that the limits change.
const LOCKS: usize = 3;

/// Simulates one seed.
pub fn run(seed: u64) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let options = draw_options(&mut random);
    let judge = Arc::new(Judge::new(&world));
    judge.log(format_args!("{options}; recovery {:?}", options.recovery));
    let host = |name| Host::new(&world, name, [-1_000, 0, 1_000][random.index(3)]);
    let hosts: Vec<_> = (0..options.nodes as u64).map(host).collect();
    let network = Arc::default();
    let daemons = SimDaemons::start(&world, &options, &hosts, &network, &mut random);
    let clients = Clients {
        world: world.clone(),
        daemons: daemons.clone(),
        judge: judge.clone(),
        held: Arc::default(),
    };
    (0..=2 * LOCKS).for_each(|client| world.spawn(ENVIRONMENT, clients.clone().live(client).boxed()));
    let mut faults = FaultInjector::new((&world, &judge), options, &hosts, network, &daemons, world.fork());
    world.spawn(ENVIRONMENT, async move { faults.run().await }.boxed());

    let files = Mutex::new(Files::new(hosts));
    let end = world.now() + LENGTH;
    let is_over = || {
        files.lock().record(world.now());
        judge.is_violated() || world.now() >= end
    };
    while !world.run(world.now() + Duration::from_millis(random.below(RESTART_MS_MAX)), is_over) {
        files.lock().restart_some(&judge, &mut random);
        if random.chance(50) {
            judge.log(format_args!("FAULT     new daemons without notes replace all others"));
            daemons.replace_all(&mut random);
        }
    }
    let report = RunReport { grants: clients.held.lock().grants, ..judge.report() };
    world.end();
    daemons.end();
    report
}

fn draw_options(random: &mut Random) -> RunOptions {
    let mut options = RunOptions::draw_without_steps(random);
    options.faults.retain(|fault| !FaultKind::MISTAKES.contains(fault));
    RunOptions {
        bootstrap: false,
        ttl_default: TTL_DEFAULT,
        recovery: if random.chance(50) { RecoveryMode::Available } else { RecoveryMode::Automatic },
        faults_for: LENGTH,
        // A recovery needs some seconds in which all its messages arrive.
        fault_every: options.fault_every * 8,
        loss: options.loss / 4,
        late: options.late / 4,
        // Assumption 6 excludes files from before a resize.
        spares: 0,
        mistakes: false,
        ..options
    }
}

/// The earlier states of each server: one for each second, and for each step of a founding, join or recovery.
struct Files {
    hosts: Vec<Arc<Host>>,
    states: Vec<Vec<(Moment, Keyspace)>>,
}

impl Files {
    fn new(hosts: Vec<Arc<Host>>) -> Self {
        Self { states: vec![vec![(Moment::ZERO, Keyspace::default())]; hosts.len()], hosts }
    }

    fn record(&mut self, now: Moment) {
        for (host, states) in self.hosts.iter().zip(&mut self.states) {
            let (at, last) = states.last().expect("each begins empty");
            let has_changed =
                |key: &str| host.server.read(|data| data.get(key.as_bytes()) != last.get(key.as_bytes()));
            if now.since(*at) >= Duration::from_secs(1) || has_changed(MEMBERS_KEY) || has_changed(NODE_KEY) {
                states.push((now, host.server.keyspace()));
            }
        }
    }

    /// Often all servers go back to the same moment, because then no file contradicts another.
    fn restart_some(&self, judge: &Judge, random: &mut Random) {
        let moment = |random: &mut Random| {
            let states = &self.states[random.index(self.states.len())];
            let among = if random.chance(30) { states.len().min(10) } else { states.len() };
            states[states.len() - 1 - random.index(among)].0
        };
        let common = random.chance(60).then(|| moment(random));
        let count = if random.chance(60) { self.hosts.len() } else { 1 + random.index(self.hosts.len()) };
        for node in random.pick(self.hosts.len(), count) {
            let wanted = common.unwrap_or_else(|| moment(random));
            let (at, data) =
                self.states[node].iter().rfind(|(at, _)| *at <= wanted).expect("each begins empty");
            judge.log(format_args!("FAULT     node {node} restarts on its files from {at:?}"));
            self.hosts[node].server.restart(After::Replaced(data.clone()));
        }
    }
}

const COPY_DELAY_MS_MAX: u64 = 90_000;

#[derive(Default)]
struct Held {
    /// Until when each client relies on its lease.
    until: [Moment; 2 * LOCKS + 2],
    grants: u64,
}

#[derive(Clone)]
struct Clients {
    world: World,
    daemons: Arc<SimDaemons>,
    judge: Arc<Judge>,
    held: Arc<Mutex<Held>>,
}

impl Clients {
    /// A client also tries to extend leases that have expired, and relies on each answer.
    async fn live(self, client: usize) {
        let mut random = self.world.fork();
        let mut lease = None::<Lease>;
        let mut recovery = None;
        loop {
            let pause_ms =
                if lease.is_some() { [3_000, 3_000, 3_000, 20_000][random.index(4)] } else { 1_000 };
            self.world.sleep(Duration::from_millis(random.below(pause_ms))).await;
            let Some(daemon) = self.daemons.pick(&mut random) else { continue };
            let locks = daemon.locks.clone();
            let deadline = daemon.now() + Duration::from_secs(3);
            let answer = match lease.clone() {
                None => Self::acquire(&daemon, client, deadline, &mut random).await,
                Some(lease) if random.chance(70) => {
                    match extend(daemon.clone(), lease.clone(), recovery.clone()).await {
                        Some(Err(LockError::Recovering(wait)))
                            if self.world.now() < self.held.lock().until[client] =>
                        {
                            recovery = wait.id();
                            self.judge.log(format_args!("client {client} reclaims {}", lease.name));
                            self.send_late_copy(&lease, &recovery, random.below(COPY_DELAY_MS_MAX));
                            extend(daemon.clone(), lease, recovery.clone()).await.and_then(Result::ok)
                        }
                        answer => answer.and_then(Result::ok),
                    }
                }
                Some(Lease { name, lease_id, .. }) => {
                    (lease, recovery, self.held.lock().until[client]) = (None, None, Moment::ZERO);
                    self.judge.log(format_args!("client {client} releases {name}"));
                    daemon.call(async move { locks.release(&name, lease_id, deadline).await }).await;
                    None
                }
            };
            if let Some(new) = answer {
                self.rely(client, &new.name, daemon.clock.global(new.valid_until));
                lease = Some(new);
            }
        }
    }

    /// The copy reaches a daemon that runs then, perhaps during a later recovery.
    fn send_late_copy(&self, lease: &Lease, recovery: &Option<String>, delay_ms: u64) {
        let daemons = self.daemons.clone();
        let lease = lease.clone();
        let recovery = recovery.clone();
        let delay = self.world.sleep(Duration::from_millis(delay_ms));
        let mut random = self.world.fork();
        self.daemons.leave_behind(&mut self.world.fork(), async move {
            delay.await;
            extend(daemons.pick(&mut random)?, lease, recovery).await
        });
    }

    async fn acquire(
        daemon: &SimDaemon,
        client: usize,
        deadline: Moment,
        random: &mut Random,
    ) -> Option<Lease> {
        let usual = if random.chance(75) { TTL_DEFAULT } else { TTL_DEFAULT / 3 };
        let request = AcquireRequest {
            name: LockName::parse(&format!("n{}", client / 2)).expect("a good name"),
            owner: None,
            terms: Terms::exclusive(if client / 2 < LOCKS { usual } else { TTL_MAX }),
            wait: Duration::from_secs(random.below(3)),
            rank: None,
            attributes: Vec::new(),
        };
        let locks = daemon.locks.clone();
        match daemon.call(async move { locks.acquire(request, deadline).await }).await?.ok()? {
            Acquisition::Acquired(lease) => Some(lease),
            Acquisition::Contended(_) => None,
        }
    }

    /// Tells holders apart by their numbers, because a loss may repeat a fencing token.
    fn rely(&self, client: usize, name: &LockName, until: Moment) {
        let mut held = self.held.lock();
        let rival = client ^ 1;
        self.judge.log(format_args!("client {client} holds {name} until {until:?}"));
        if until.min(held.until[rival]) > self.world.now() {
            self.judge.violated(format!("clients {client} and {rival} both hold {name}"));
        }
        held.until[client] = held.until[client].max(until);
        held.grants += 1;
    }
}

async fn extend(
    at: Arc<SimDaemon>,
    lease: Lease,
    recovery: Option<String>,
) -> Option<Result<Lease, LockError>> {
    let locks = at.locks.clone();
    let deadline = at.now() + Duration::from_secs(3);
    at.call(
        async move { locks.extend(&lease.name, lease.lease_id, None, recovery.as_deref(), deadline).await },
    )
    .await
}
