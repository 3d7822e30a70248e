//! Measures how much one name carries when many daemons use it. Time is virtual, so the machine does not matter.
//!
//! `tests/run one_name_table simulation` prints all cases. `SIM_DAEMONS`, `SIM_ROUND_TRIP_MS` and `SIM_LOAD` select
//! some, and `SIM_MUTANT` shows what a mechanism is worth.

use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt as _;
use majorityd_engine::kv::{Mutation, Write};
use majorityd_engine::lock::{AcquireRequest, Acquisition, Lease, Terms};
use majorityd_engine::queue::{ItemContent, Leased, NewItem, QueueOptionsPatch};
use majorityd_engine::runtime::Moment;
use majorityd_engine::runtime::mutant::switch_on;
use majorityd_engine::types::ids::{Key, LockName, NumberedId, QueueName, RequestId};
use parking_lot::Mutex;

use super::fleet::{Fleet, one_item};
use crate::world::daemon::{SimDaemon, TTL_MAX};
use crate::world::network::NetworkFaults;

/// Spread over the daemons. With more daemons, each has one.
const CALLERS: usize = 32;
/// The number of callers that hold the semaphore all the time, and extend it.
const HOLDERS: usize = 4;
const SECOND: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(60);

type CallResult<T = ()> = Result<T, Box<dyn Error + Send + Sync>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// With numbered ids, as our clients send them.
    Counter,
    /// With random ids, which the key has to archive.
    PlainCounter,
    /// Released at once.
    Lock,
    /// Of 20, held for 50 ms.
    Semaphore,
    /// `max_in_flight` 10, and jobs of 1 s.
    InFlight,
    /// `rate_limit` 100.
    Rate,
    /// Each caller puts an item, reserves one and acks it.
    Queue,
}

#[derive(Clone, Debug, Default)]
pub struct Figures {
    pub calls: u32,
    pub per_second: f64,
    /// Per call and node, with the background work of all daemons.
    pub operations: f64,
    pub longest_call: Duration,
    pub longest_extension: Duration,
    /// Also those of the warm-up.
    pub errors: Vec<String>,
    pub median_call: Duration,
    /// The calls that have succeeded at slow daemons. No other figure counts these daemons.
    pub slow_calls: u32,
    /// Items that were leased and given back, also in the warm-up.
    pub returned: u64,
}

#[derive(Clone, Copy)]
pub struct Case {
    pub seed: u64,
    pub load: Load,
    pub daemons: usize,
    pub round_trip_ms: u64,
    pub hints_lost: u64,
    /// How far the clocks of daemons are off. By default, that is up to 0.5 s or 10 s.
    pub skew: Option<Duration>,
    /// So many of the daemons are 300 ms from the nodes.
    pub slow_daemons: usize,
    /// For locks and semaphores. Holders extend it after a fifth of this time.
    pub ttl: Duration,
    /// Runs ten times during the measurement.
    pub fault: fn(&Fleet),
}

impl Case {
    /// 32 daemons, 10 ms from their nodes.
    pub fn of(load: Load) -> Self {
        Self {
            seed: super::number("SIM_SEED", 1),
            load,
            daemons: 32,
            round_trip_ms: 10,
            hints_lost: 0,
            skew: None,
            slow_daemons: 0,
            ttl: SECOND * 5,
            fault: |_| {},
        }
    }

    /// This case with three seeds, for figures that depend much on chance.
    pub fn thrice(self) -> [Self; 3] {
        [0, 1, 2].map(|more| Self { seed: self.seed + more, ..self })
    }

    pub fn measure(&self) -> Figures {
        let round_trip = Duration::from_millis(self.round_trip_ms);
        let network = NetworkFaults {
            one_way: Some(round_trip / 2),
            hints_lost: self.hints_lost.into(),
            ..Default::default()
        };
        let fleet = Fleet::on(self.seed, network, self.daemons, |options| {
            options.ttl_default = TTL_MAX;
            options.skew = self.skew.unwrap_or(options.skew);
        });
        let figures = Arc::<Mutex<Figures>>::default();
        assert!((0..60).any(|_| {
            fleet.pass(SECOND);
            fleet.is_healthy()
        }));
        let daemons = fleet.daemons.living();
        let is_slow = |number: usize| number % self.daemons >= self.daemons - self.slow_daemons;
        let slow_figures = Arc::<Mutex<Figures>>::default();
        let times = Arc::<Mutex<Vec<Duration>>>::default();
        let caller = |number: usize| Caller {
            daemon: daemons[number % daemons.len()].clone(),
            load: self.load,
            ttl: self.ttl,
            figures: if is_slow(number) { slow_figures.clone() } else { figures.clone() },
            times: if is_slow(number) { Arc::default() } else { times.clone() },
        };
        fleet.world.spawn(
            daemons[0].actor,
            caller(0).prepare().map(|done| done.expect("the cluster is healthy")).boxed(),
        );
        fleet.pass(SECOND * 3);
        for number in 0..CALLERS.max(self.daemons) {
            fleet.world.spawn(caller(number).daemon.actor, caller(number).run(number).boxed());
        }
        if self.slow_daemons > 0 {
            let slow = daemons.iter().rev().take(self.slow_daemons).flat_map(|daemon| &daemon.links);
            slow.for_each(|link| link.delay_ms.store(150, Ordering::Relaxed));
        }
        let length = match self.load {
            _ if self.slow_daemons > 0 => SECOND * 60,
            Load::Counter | Load::PlainCounter | Load::Lock | Load::Semaphore => {
                (round_trip * 1_000).max(SECOND * 2)
            }
            Load::Queue => (round_trip * 100).max(SECOND * 2),
            Load::InFlight | Load::Rate => SECOND * 10,
        };
        fleet.pass(length / 2);
        let errors = std::mem::take(&mut *figures.lock()).errors;
        figures.lock().errors = errors;
        slow_figures.lock().calls = 0;
        times.lock().clear();
        let answered = |daemon: &Arc<SimDaemon>| {
            daemon.cluster.batchers().iter().map(|link| link.meter().answered.get()).sum::<u64>()
        };
        let before: u64 = daemons.iter().map(answered).sum();
        for _ in 0..10 {
            (self.fault)(&fleet);
            fleet.pass(length / 10);
        }
        let figures = figures.lock().clone();
        let after = daemons.iter().map(answered).sum::<u64>();
        let calls = f64::from(figures.calls);
        let per_node = (after - before) as f64 / fleet.hosts.len() as f64;
        let returned = daemons.iter().map(|daemon| daemon.cluster.meter.queues.returned.get()).sum();
        let mut times = std::mem::take(&mut *times.lock());
        times.sort_unstable();
        Figures {
            median_call: times.get(times.len() / 2).copied().unwrap_or(Duration::MAX),
            slow_calls: slow_figures.lock().calls,
            returned,
            per_second: calls / length.as_secs_f64(),
            operations: per_node / calls,
            ..figures
        }
    }
}

struct Caller {
    daemon: Arc<SimDaemon>,
    load: Load,
    ttl: Duration,
    figures: Arc<Mutex<Figures>>,
    /// How long each call has taken.
    times: Arc<Mutex<Vec<Duration>>>,
}

fn queue() -> QueueName {
    QueueName::parse("one").expect("a good name")
}

impl Caller {
    fn deadline(&self) -> Moment {
        self.daemon.now() + TIMEOUT
    }

    async fn prepare(self) -> CallResult {
        let (patch, hundreds) = match self.load {
            Load::Counter | Load::PlainCounter | Load::Lock | Load::Semaphore | Load::Queue => return Ok(()),
            Load::InFlight => (QueueOptionsPatch { max_in_flight: Some(10), ..Default::default() }, 3),
            Load::Rate => (QueueOptionsPatch { rate_limit: Some(100), ..Default::default() }, 17),
        };
        self.daemon.workflows.configure_queue(&queue(), patch, self.deadline()).await?;
        let item = NewItem { id: None, content: ItemContent::default(), delay: Duration::ZERO };
        for _ in 0..hundreds {
            self.daemon.queues.put(&queue(), vec![item.clone(); 100], self.deadline()).await?;
        }
        Ok(())
    }

    async fn run(self, number: usize) {
        loop {
            let began = self.daemon.now();
            let is_holder = self.load == Load::Semaphore && number < HOLDERS;
            let result = if is_holder { self.hold().await } else { self.call().await };
            self.times.lock().push(self.daemon.now().since(began));
            let mut figures = self.figures.lock();
            figures.calls += u32::from(result.is_ok());
            figures.errors.extend(result.err().map(|error| error.to_string()));
            figures.longest_call = figures.longest_call.max(self.daemon.now().since(began));
        }
    }

    async fn call(&self) -> CallResult {
        let SimDaemon { keys, locks, queues, cluster, .. } = &*self.daemon;
        let work = match self.load {
            Load::Counter | Load::PlainCounter | Load::Lock | Load::Rate | Load::Queue => Duration::ZERO,
            Load::Semaphore => SECOND / 20,
            Load::InFlight => SECOND,
        };
        match self.load {
            Load::Counter | Load::PlainCounter => {
                let random = cluster.runtime.entropy.next_u64();
                let numbered = NumberedId { caller: random >> 24, number: 1 }.into();
                let request = Some(if self.load == Load::Counter { numbered } else { RequestId(0, random) });
                let mutation =
                    Mutation { request, ..Write::Increment { delta: 1, initial: 0, ttl: None }.into() };
                keys.write(&Key::parse("one").expect("a good name"), mutation, self.deadline()).await?;
            }
            Load::Lock | Load::Semaphore => {
                let lease = self.acquire().await?;
                cluster.runtime.sleep(work).await;
                locks
                    .release(&lease.name, lease.lease_id, self.deadline())
                    .await?
                    .then_some(())
                    .ok_or("a lease is lost")?;
            }
            Load::InFlight | Load::Rate | Load::Queue => {
                if self.load == Load::Queue {
                    let item = NewItem { id: None, content: ItemContent::default(), delay: Duration::ZERO };
                    queues.put(&queue(), vec![item], self.deadline()).await?.remove(0)?;
                }
                let request = one_item(queue(), TIMEOUT);
                let item = queues.reserve(request, self.deadline()).await?.pop().ok_or("no item came")?;
                cluster.runtime.sleep(work).await;
                queues
                    .ack(&queue(), vec![Leased { id: item.id, lease_id: item.lease_id }], self.deadline())
                    .await
                    .remove(0)?;
            }
        }
        Ok(())
    }

    async fn acquire(&self) -> CallResult<Lease> {
        let terms =
            Terms { limit: if self.load == Load::Lock { 1 } else { 20 }, ..Terms::exclusive(self.ttl) };
        let name = LockName::parse("one").expect("a good name");
        let request =
            AcquireRequest { name, owner: None, terms, wait: TIMEOUT, rank: None, attributes: vec![] };
        match self.daemon.locks.acquire(request, self.deadline()).await? {
            Acquisition::Acquired(lease) => Ok(lease),
            Acquisition::Contended(_) => Err("the lock did not come".into()),
        }
    }

    async fn hold(&self) -> CallResult {
        let lease = self.acquire().await?;
        loop {
            self.daemon.cluster.runtime.sleep(self.ttl / 5).await;
            let began = self.daemon.now();
            self.daemon.locks.extend(&lease.name, lease.lease_id, None, None, self.deadline()).await?;
            let mut figures = self.figures.lock();
            figures.longest_extension = figures.longest_extension.max(self.daemon.now().since(began));
        }
    }
}

#[test]
#[ignore = "a measurement"]
fn one_name_table() {
    let _out = super::chosen_mutant().map(switch_on);
    let is_chosen =
        |name, value: String| std::env::var(name).map_or(true, |all| all.split(',').any(|one| one == value));
    println!(
        "load      daemons  ms  calls/s  operations/call  longest call, ms  longest extension, ms  errors"
    );
    for load in [
        Load::Counter,
        Load::PlainCounter,
        Load::Lock,
        Load::Semaphore,
        Load::InFlight,
        Load::Rate,
        Load::Queue,
    ] {
        for (round_trip_ms, daemons) in
            [1, 10].into_iter().flat_map(|ms| [1, 8, 32, 100].map(|count| (ms, count)))
        {
            let name = format!("{load:?}");
            if is_chosen("SIM_LOAD", name.clone())
                && is_chosen("SIM_DAEMONS", daemons.to_string())
                && is_chosen("SIM_ROUND_TRIP_MS", round_trip_ms.to_string())
            {
                let Figures { per_second, operations, longest_call, longest_extension, errors, .. } =
                    Case { daemons, round_trip_ms, ..Case::of(load) }.measure();
                let [call, extension] = [longest_call, longest_extension].map(|time| time.as_millis());
                print!(
                    "{name:9} {daemons:7} {round_trip_ms:3} {per_second:8.1} {operations:16.1} {call:17} {extension:22}"
                );
                println!(" {:7} {}", errors.len(), errors.first().map_or("", String::as_str));
            }
        }
    }
}
