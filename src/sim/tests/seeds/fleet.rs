//! A daemon in every pod: many daemons start together, stay idle, and meet the usual failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use majorityd_engine::lock::{AcquireRequest, Terms};
use majorityd_engine::queue::{ItemContent, NewItem, ReserveRequest};
use majorityd_engine::runtime::mutant::switch_on;
use majorityd_engine::types::ids::{LockName, QueueName, ScheduleName};
use majorityd_engine::types::limits::ROSTER_SIZE;
use majorityd_engine::workflow::{ScheduleSpec, Timing};

use crate::random::Random;
use crate::world::World;
use crate::world::daemon::{SimDaemon, SimDaemons};
use crate::world::host::{Host, KeptData};
use crate::world::network::NetworkFaults;
use crate::world::options::RunOptions;

const NODES: usize = 3;
/// Time between two occurrences of the schedule.
const PERIOD: Duration = Duration::from_secs(10);
const STEP: Duration = Duration::from_millis(100);

pub(super) struct Fleet {
    pub world: World,
    pub hosts: Vec<Arc<Host>>,
    pub daemons: Arc<SimDaemons>,
    pub network: Arc<NetworkFaults>,
    pub random: Random,
}

/// The request of a worker that handles one item at a time.
pub(super) fn one_item(queue: QueueName, wait: Duration) -> ReserveRequest {
    ReserveRequest { queue, max_items: 1, lease_ttl: None, wait, consumer: None }
}

impl Fleet {
    /// A round trip takes about 20 ms.
    fn start(count: usize) -> Self {
        let network = NetworkFaults { late: 100.into(), late_bits: 5.into(), ..Default::default() };
        let fleet = Self::on(super::number("SIM_SEED", 1), network, count, |_| {});
        fleet.hosts.iter().for_each(|host| host.slow_ms.store(20, Ordering::Relaxed));
        fleet
    }

    /// Starts all daemons at the same moment, on empty servers.
    pub fn on(seed: u64, network: NetworkFaults, count: usize, adjust: impl FnOnce(&mut RunOptions)) -> Self {
        let world = World::new(seed);
        let mut random = world.fork();
        let drawn = RunOptions::draw(&mut random);
        let mut options = RunOptions {
            nodes: NODES,
            daemons: count,
            roster_size: ROSTER_SIZE,
            bootstrap: true,
            has_slews: false,
            ..drawn
        };
        adjust(&mut options);
        let hosts: Vec<_> = (0..NODES as u64).map(|name| Host::new(&world, name, 0)).collect();
        let network = Arc::new(network);
        let daemons = SimDaemons::start(&world, &options, &hosts, &network, &mut random);
        Self { world, hosts, daemons, network, random }
    }

    pub fn pass(&self, length: Duration) {
        self.world.run_until(self.world.now() + length);
    }

    /// Lets time pass until something has happened, for at most `seconds`.
    fn within(&self, seconds: u64, what: &str, has_happened: impl Fn() -> bool) -> Result<(), String> {
        let began = self.world.now();
        while !has_happened() {
            if self.world.now().since(began).as_secs() >= seconds {
                return Err(format!("not within {seconds} s: {what}; {} daemons are awake", self.awake()));
            }
            self.pass(STEP);
        }
        println!("{:5.1} s: {what}", self.world.now().since(began).as_secs_f64());
        Ok(())
    }

    fn count(&self, is_counted: impl Fn(&SimDaemon) -> bool) -> usize {
        self.daemons.living().iter().filter(|daemon| is_counted(daemon)).count()
    }

    fn sum(&self, number: impl Fn(&SimDaemon) -> u64) -> u64 {
        self.daemons.living().iter().map(|daemon| number(daemon)).sum()
    }

    pub fn is_healthy(&self) -> bool {
        let grants = |daemon: &SimDaemon| daemon.cluster.views.current().is_some_and(|view| view.grants);
        self.count(|daemon| daemon.cluster.reachable() < NODES || !grants(daemon)) == 0
    }

    fn awake(&self) -> usize {
        self.count(|daemon| !daemon.cluster.duty.stands_by())
    }

    /// Each node may have a roster of its own, and a daemon that meets a change of the list may help with it.
    fn is_idle(&self) -> bool {
        self.awake() <= 2 * NODES * ROSTER_SIZE
    }

    pub fn batches(&self) -> u64 {
        self.sum(|daemon| daemon.cluster.batchers()[0].meter().operations.snapshot().count())
    }

    fn occurrences(&self) -> u64 {
        self.sum(|daemon| daemon.cluster.meter.queues.occurrences_put.get())
    }

    /// The last daemon stores a schedule, and dies.
    fn put_schedule(&self) {
        let daemon = self.daemons.living().pop().expect("there are many");
        let workflows = daemon.workflows.clone();
        let deadline = daemon.now() + PERIOD;
        let spec = ScheduleSpec {
            queue: QueueName::parse("ticks").expect("a good name"),
            item: NewItem { id: None, content: ItemContent::default(), delay: Duration::ZERO },
            timing: Timing::Every(PERIOD),
            skips_missed: false,
            skips_overlapping: false,
        };
        let put = async move {
            let name = ScheduleName::parse("tick").expect("a good name");
            workflows.schedules.put(&name, spec, deadline).await.expect("the cluster is healthy");
        };
        self.world.spawn(daemon.actor, put.boxed());
        self.pass(Duration::from_secs(2));
        self.daemons.kill(&daemon);
    }

    /// Checks that the next occurrence happens within two seconds after it is due.
    fn next_occurrence(&self) -> Result<(), String> {
        let until_due = PERIOD.as_micros() as u64 - self.world.unix_us() % PERIOD.as_micros() as u64;
        self.pass(Duration::from_micros(until_due).saturating_sub(STEP));
        let before = self.occurrences();
        self.within(2, "a schedule puts its item", || self.occurrences() == before + 1)
    }

    /// A client of each daemon asks for a lock of its own, until it gets it. Returns the number of grants so far.
    fn call_all(&self, ttl: Duration) -> Arc<AtomicUsize> {
        let done = Arc::new(AtomicUsize::new(0));
        for (number, daemon) in self.daemons.living().into_iter().enumerate() {
            let name = LockName::parse(&format!("{number}-{}", ttl.as_secs())).expect("a good name");
            let request = AcquireRequest {
                name,
                owner: None,
                terms: Terms::exclusive(ttl),
                wait: Duration::ZERO,
                rank: None,
                attributes: vec![],
            };
            let done = done.clone();
            let actor = daemon.actor;
            let call = async move {
                while daemon.locks.acquire(request.clone(), daemon.now() + PERIOD).await.is_err() {
                    daemon.cluster.runtime.sleep(STEP).await;
                }
                done.fetch_add(1, Ordering::Relaxed);
            };
            self.world.spawn(actor, call.boxed());
        }
        done
    }

    fn live(&mut self) -> Result<(), String> {
        self.within(60, "all daemons serve a new cluster", || self.is_healthy())?;
        self.put_schedule();
        self.within(15, "most daemons stand by", || self.is_idle())?;
        let count = self.daemons.living().len();
        let batches = self.batches();
        let began = self.world.now();
        (0..6).try_for_each(|_| self.next_occurrence())?;
        let rate = (self.batches() - batches) as f64 / self.world.now().since(began).as_secs_f64();
        println!("{rate:.0} batches a second from {count} idle daemons");
        // A daemon on duty sends about four a second.
        assert!(rate < 0.25 * count as f64 + 5.0 * (NODES * ROSTER_SIZE) as f64);

        let is_on_duty = |daemon: &SimDaemon| daemon.cluster.duty.is_on();
        self.daemons
            .living()
            .iter()
            .filter(|daemon| is_on_duty(daemon))
            .for_each(|daemon| self.daemons.kill(daemon));
        self.within(5, "other daemons go on duty", || self.count(is_on_duty) >= ROSTER_SIZE)?;
        self.pass(Duration::from_secs(3));
        self.next_occurrence()?;

        let count = self.daemons.living().len();
        let done = self.call_all(Duration::from_secs(2));
        self.within(1, "each daemon serves its first call", || done.load(Ordering::Relaxed) == count)?;
        self.within(15, "most daemons stand by", || self.is_idle())?;

        let done = self.call_all(Duration::from_secs(9));
        self.within(30, "all daemons get longer leases allowed", || done.load(Ordering::Relaxed) == count)?;

        self.hosts[0].restart(KeptData::Nothing, &mut self.random);
        self.pass(STEP);
        self.within(30, "an empty server joins while they are busy", || self.is_healthy())?;
        self.pass(PERIOD);
        self.hosts[1].restart(KeptData::Nothing, &mut self.random);
        self.pass(STEP);
        self.within(30, "an empty server joins while they are idle", || self.is_healthy())?;
        self.hosts.iter().for_each(|host| host.restart(KeptData::Everything, &mut self.random));
        self.pass(STEP);
        self.within(90, "the cluster recovers from a power cut", || self.is_healthy())?;
        self.within(15, "most daemons stand by", || self.is_idle())?;
        self.next_occurrence()
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        self.world.end();
        self.daemons.end();
    }
}

#[test]
fn hundred_daemons_share_a_cluster() {
    assert_eq!(Fleet::start(100).live(), Ok(()));
}

/// A long test.
#[test]
#[ignore = "tests/run --long"]
fn thousand_daemons_share_a_cluster() {
    let _out = super::chosen_mutant().map(switch_on);
    assert_eq!(Fleet::start(super::number("SIM_DAEMONS", 1_000) as usize).live(), Ok(()));
}
