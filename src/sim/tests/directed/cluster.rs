//! [`TestCluster`]: whole daemons (services, registers, driver, maintenance) on [`TestNodes`]. The
//! scenario moves time and decides for each link whether requests and replies arrive, are held back
//! or are lost. Hints are always lost.
//!
//! ```text
//! let cluster = TestCluster::on(TestNodes::founded(3));
//! let a = cluster.daemon(1, EXACT);
//! a.link_for(2, ACCEPT, Link::HoldReply);          // node 2 accepts, but daemon a does not hear of it
//! let x = cluster.acquire(&a, "x", 60, 0);         // a client acquires the lock for 60 s
//! cluster.advance(1_000);                          // a second passes
//! ```

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};
use std::task::{Poll, Waker};
use std::time::Duration;

use crate::world::connector::SimConnector;
use bytes::Bytes;
use futures::channel::oneshot;
use futures::executor::LocalPool;
use futures::future::{AbortHandle, BoxFuture, abortable};
use futures::task::LocalSpawnExt;
use futures::{Future, FutureExt};
use majorityd_engine::consensus::Cluster;
use majorityd_engine::consensus::connections::Connections;
use majorityd_engine::consensus::maintenance::anti_entropy::{AntiEntropy, AntiEntropySettings};
use majorityd_engine::consensus::maintenance::garbage_collection::GarbageCollector;
use majorityd_engine::consensus::maintenance::membership::{Membership, MembershipSettings};
use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::consensus::maintenance::reports::Reporter;
use majorityd_engine::consensus::maintenance::{self, MaintenanceSettings, Sweeps};
use majorityd_engine::consensus::members::{MemberList, View};
use majorityd_engine::consensus::register::{RegisterError, Registers};
use majorityd_engine::hints::HintRouter;
use majorityd_engine::kv::{KeySettings, Keys};
use majorityd_engine::lock::{AcquireRequest, Acquisition, Lease, LockError, LockSettings, Locks, Terms};
use majorityd_engine::node::embedded::{After, EmbeddedNode};
use majorityd_engine::node::operation::{Answer, Operation, QueuePosition, RegisterKey};
use majorityd_engine::node::proxy::{NodeProxy, Pending, ProxiedRequest, as_node};
use majorityd_engine::node::storage::MemoryUse;
use majorityd_engine::node::wire::Batch;
use majorityd_engine::node::{
    CallError, DaemonIdentity, Hint, HintSink, Node, NodeState, Persistence, SyncPolicy,
};
use majorityd_engine::queue::{QueueServiceSettings, Queues};
use majorityd_engine::runtime::{Clock, Entropy, Moment, Runtime, Spawn};
use majorityd_engine::types::ids::{LockName, Owner, ProposerId, QueueName};
use majorityd_engine::types::limits;
use majorityd_engine::types::quorum::ClusterSize;
use majorityd_engine::types::token::Ballot;
use majorityd_engine::workflow::{Schedules, Workflows};

use super::nodes::{Append, Numbers, TestNodes, first_list, founding};

/// What happens to a batch. Depends on the kind of its first operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// Request and reply arrive.
    Open,
    /// The request is not sent.
    Cut,
    /// The request is held back until [`Daemon::deliver_held`].
    HoldRequest,
    /// The request arrives, and its reply is held back until [`Daemon::deliver_held`].
    HoldReply,
}

/// Longest lease that daemons with maintenance grant.
const TTL_MAX: Duration = Duration::from_secs(60);

/// Servers that are idle, by when they sync.
pub const ALWAYS: Persistence = Persistence::idle(SyncPolicy::Always);
pub const EVERY_SECOND: Persistence = Persistence::idle(SyncPolicy::EverySecond);
pub const NEVER: Persistence = Persistence::idle(SyncPolicy::Never);

/// Codes of the operations that scenarios tell apart.
pub const READ: u8 = 1;
pub const PREPARE: u8 = 2;
pub const ACCEPT: u8 = 16;
pub const BEGIN_JOIN: u8 = 42;
pub const MERGE: u8 = 43;
pub const END_JOIN: u8 = 44;
pub const PAGE: u8 = 45;
pub const BALLOTS: u8 = 46;
pub const FORGET: u8 = 47;
pub const CLAIM: u8 = 50;
pub const CENSUS: u8 = 51;
pub const FIRST_BLOCKED: u8 = 55;

/// A message that is held back, and what delivers it.
enum HeldMessage {
    Request(Box<dyn FnOnce() + Send>),
    Reply(Box<dyn FnOnce() + Send>),
}

/// A batch, and what became of it.
pub struct Exchange {
    pub daemon: ProposerId,
    pub node: u8,
    pub batch: Batch,
    pub link: Link,
    /// `None` unless the batch has arrived at once.
    pub reply: Option<Bytes>,
}

impl Exchange {
    /// The code of its first operation.
    pub fn kind(&self) -> u8 {
        kind_of(&self.batch)
    }

    /// Whether it has an operation with this code, which must not be one on a register.
    pub fn has(&self, code: u8) -> bool {
        self.batch.args[2 + self.batch.args[1].len()..]
            .iter()
            .any(|operation| operation.first() == Some(&code))
    }
}

/// Tasks of a daemon, and the number of calls that it makes before it pauses.
struct DaemonTasks {
    calls_left: AtomicI64,
    /// Replaces `calls_left` at the next prepare.
    calls_from_prepare: Mutex<Option<u32>>,
    aborts: Mutex<Vec<AbortHandle>>,
    /// While the daemon is frozen, the tasks that have become ready.
    frozen: Mutex<Option<Vec<Waker>>>,
}

/// A daemon's connection to one server.
struct TestConnection {
    inner: Arc<EmbeddedNode>,
    shared: Arc<Shared>,
    tasks: Arc<DaemonTasks>,
    /// Links for kinds of operations, and for all others.
    links: Mutex<(BTreeMap<u8, Link>, Link)>,
    held: Mutex<Vec<HeldMessage>>,
    /// Number of registers of each read without the script.
    plain_reads: Mutex<Vec<usize>>,
    /// The persistence that the server reports.
    persistence: Mutex<Option<Persistence>>,
    memory: Mutex<Option<MemoryUse>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no holder of this lock panics")
}

/// Wakes a daemon for its turns. Scenarios pass on all other hints by hand.
fn turns_only(cluster: Arc<OnceLock<Weak<Cluster>>>) -> HintSink {
    Arc::new(move |_, hint| {
        if let (Hint::Wake(message), Some(cluster)) = (hint, cluster.get().and_then(Weak::upgrade))
            && let Some(message) = String::from_utf8_lossy(&message).strip_prefix("t:")
        {
            cluster.crowding.on_wake(message, cluster.runtime.clock.now());
        }
    })
}

/// Code of the first operation of a batch. A soft prepare counts as a prepare.
fn kind_of(batch: &Batch) -> u8 {
    // The codes of operations on registers come first. All others begin with their code.
    let code = batch.args[1].first().or_else(|| batch.args[2].first());
    match *code.expect("a batch is not empty") {
        2..=3 => PREPARE,
        6..=31 => ACCEPT,
        code => code,
    }
}

impl TestConnection {
    /// Keeps a batch for [`TestCluster::take_exchanges`], and passes its result on.
    fn log<T: Any>(&self, request: ProxiedRequest<'_>, link: Link, result: T) -> T {
        if let (ProxiedRequest::Batch(batch), Some(log)) = (request, &mut *lock(&self.shared.exchanges)) {
            let reply = (&result as &dyn Any).downcast_ref::<Result<Bytes, CallError>>();
            let reply = reply.and_then(|reply| reply.clone().ok());
            let daemon = self.inner.identity().daemon;
            let node = self.inner.index().0;
            log.push(Exchange { daemon, node, batch: batch.clone(), link, reply });
        }
        result
    }

    /// Delivers the held messages that match.
    fn deliver_held(&self, wanted: impl Fn(&HeldMessage) -> bool) {
        let held = std::mem::take(&mut *lock(&self.held));
        let (wanted, rest): (Vec<_>, Vec<_>) = held.into_iter().partition(wanted);
        *lock(&self.held) = rest;
        for message in wanted {
            match message {
                HeldMessage::Request(deliver) | HeldMessage::Reply(deliver) => deliver(),
            }
        }
    }
}

impl NodeProxy for TestConnection {
    fn inner(&self) -> &Arc<EmbeddedNode> {
        &self.inner
    }

    fn reported_persistence(&self) -> Option<Persistence> {
        *lock(&self.persistence)
    }

    fn reported_memory(&self) -> Option<MemoryUse> {
        *lock(&self.memory)
    }

    fn send<T: Send + 'static>(
        &self,
        request: ProxiedRequest<'_>,
        deliver: impl FnOnce() -> Pending<T> + Send + 'static,
    ) -> Pending<T> {
        let kind = match request {
            ProxiedRequest::Batch(batch) => kind_of(batch),
            ProxiedRequest::PlainRead(question) => {
                lock(&self.plain_reads).push(question.registers());
                READ
            }
        };
        let link = {
            let links = lock(&self.links);
            links.0.get(&kind).copied().unwrap_or(links.1)
        };
        let arrive = || deliver().now_or_never().expect("done when polled");
        if let Some(calls) = lock(&self.tasks.calls_from_prepare).take_if(|_| kind == PREPARE) {
            self.tasks.calls_left.store(calls.into(), Ordering::Relaxed);
        }
        // The last call before a pause arrives, but the daemon gets no reply.
        let link = match self.tasks.calls_left.load(Ordering::Relaxed) {
            1 => Link::HoldReply,
            left if left < 1 => Link::HoldRequest,
            _ => link,
        };
        self.tasks.calls_left.fetch_sub(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        let held = match link {
            Link::Open => return futures::future::ready(self.log(request, link, arrive())).boxed(),
            Link::Cut => {
                return futures::future::ready(self.log(request, link, Err(CallError::Unsent("cut".into()))))
                    .boxed();
            }
            Link::HoldRequest => {
                self.log(request, link, ());
                // The receiver may have given up.
                HeldMessage::Request(Box::new(move || drop(sender.send(arrive()))))
            }
            Link::HoldReply => {
                let reply = self.log(request, link, arrive());
                HeldMessage::Reply(Box::new(move || drop(sender.send(reply))))
            }
        };
        lock(&self.held).push(held);
        reply.map(|reply| reply.unwrap_or(Err(CallError::Lost("dropped".into())))).boxed()
    }
}

// ---- time and tasks

#[derive(Default)]
struct Shared {
    /// Runs the tasks started since the last step in reverse order.
    latest_first: AtomicBool,
    /// How far the wall clocks of all daemons have jumped.
    shift_ms: AtomicI64,
    timers: Mutex<BTreeMap<(u64, u64), oneshot::Sender<()>>>,
    timers_made: AtomicU64,
    spawned: Mutex<Vec<BoxFuture<'static, ()>>>,
    /// The batches since [`TestCluster::take_exchanges`]; `None` before its first call.
    exchanges: Mutex<Option<Vec<Exchange>>>,
}

impl Spawn for TestRuntime {
    fn spawn(&self, mut task: BoxFuture<'static, ()>) {
        let tasks = self.tasks.clone();
        let task = std::future::poll_fn(move |context| {
            if let Some(ready) = &mut *lock(&tasks.frozen) {
                ready.push(context.waker().clone());
                return Poll::Pending;
            }
            task.poll_unpin(context)
        });
        let (task, abort) = abortable(task);
        lock(&self.tasks.aborts).push(abort);
        lock(&self.shared.spawned).push(task.map(|_| ()).boxed());
    }
}

/// Time and tasks of one daemon.
struct TestRuntime {
    shared: Arc<Shared>,
    tasks: Arc<DaemonTasks>,
    clock_ms: Arc<AtomicU64>,
    /// Speed of the clock, in thousandths.
    rate: u64,
    /// How far the wall clock is behind, in milliseconds.
    behind_ms: u64,
    random: AtomicU64,
}

impl Clock for TestRuntime {
    fn now(&self) -> Moment {
        let elapsed = self.clock_ms.load(Ordering::Relaxed) * self.rate;
        Moment::from_start(Duration::from_secs(1) + Duration::from_micros(elapsed))
    }

    fn wall_unix_ms(&self) -> u64 {
        let time = TestNodes::START_UNIX_MS + self.clock_ms.load(Ordering::Relaxed) - self.behind_ms;
        time.saturating_add_signed(self.shared.shift_ms.load(Ordering::Relaxed))
    }

    fn sleep_until(&self, moment: Moment) -> BoxFuture<'static, ()> {
        let left = moment.since(self.now());
        if left.is_zero() {
            return futures::future::ready(()).boxed();
        }
        // Rounded up, so that no timer fires early and the task has to sleep again.
        let left_ms = u64::try_from(left.as_nanos()).unwrap_or(u64::MAX).div_ceil(1_000 * self.rate);
        let due = self.clock_ms.load(Ordering::Relaxed).saturating_add(left_ms);
        let (sender, fired) = oneshot::channel();
        let number = self.shared.timers_made.fetch_add(1, Ordering::Relaxed);
        lock(&self.shared.timers).insert((due, number), sender);
        fired.map(|_| ()).boxed()
    }
}

impl Entropy for TestRuntime {
    fn next_u64(&self) -> u64 {
        // Any numbers that differ will do.
        self.random.fetch_add(0x9e37_79b9_7f4a_7c15, Ordering::Relaxed)
    }
}

/// Daemons, time and links that a scenario moves.
pub struct TestCluster {
    pub nodes: TestNodes,
    shared: Arc<Shared>,
    pool: RefCell<LocalPool>,
}

/// A daemon of the test cluster.
pub struct Daemon {
    pub cluster: Arc<Cluster>,
    pub locks: Locks,
    pub keys: Keys,
    pub queues: Queues,
    pub workflows: Workflows,
    connections: Vec<Arc<TestConnection>>,
    tasks: Arc<DaemonTasks>,
}

/// Errors of a daemon's clock.
#[derive(Clone, Copy)]
pub struct ClockError {
    /// Speed, in thousandths.
    pub rate: u64,
    /// How far the wall clock is behind, in milliseconds.
    pub behind_ms: u64,
}

pub const EXACT: ClockError = ClockError { rate: 1000, behind_ms: 0 };

impl TestCluster {
    /// Creates a cluster on these nodes.
    pub fn on(nodes: TestNodes) -> Self {
        // Some time must have passed for clocks to be behind.
        nodes.advance_secs(100_000);
        Self { nodes, shared: Arc::default(), pool: RefCell::default() }
    }

    /// A daemon that knows the first member list, without maintenance.
    pub fn daemon(&self, id: u64, clocks: ClockError) -> Daemon {
        let daemon = self.stranger(id, clocks, &self.nodes.all());
        daemon.use_list(founding(), first_list(self.nodes.size.nodes()));
        daemon
    }

    /// A daemon of these servers that knows no member list.
    pub fn stranger(&self, id: u64, clocks: ClockError, servers: &[u8]) -> Daemon {
        self.stranger_at(id, clocks, servers, servers)
    }

    /// A daemon with maintenance for which the addresses `configured` lead to these servers.
    pub fn resolving(&self, id: u64, configured: &[u8], servers: &[u8]) -> Daemon {
        maintain(self.stranger_at(id, EXACT, configured, servers), MembershipSettings::default())
    }

    fn stranger_at(&self, id: u64, clocks: ClockError, configured: &[u8], servers: &[u8]) -> Daemon {
        let size = ClusterSize::new(servers.len()).expect("an odd number");
        let tasks = Arc::new(DaemonTasks {
            calls_left: AtomicI64::new(i64::MAX),
            calls_from_prepare: Mutex::default(),
            aborts: Mutex::default(),
            frozen: Mutex::default(),
        });
        let place = Arc::new(TestRuntime {
            shared: self.shared.clone(),
            tasks: tasks.clone(),
            clock_ms: self.nodes.clock_ms.clone(),
            rate: clocks.rate,
            behind_ms: clocks.behind_ms,
            random: AtomicU64::new(id << 32),
        });
        let runtime = Runtime { clock: place.clone(), entropy: place.clone(), spawner: place };
        let proposer = ProposerId(id);
        let identity = DaemonIdentity {
            cluster: "cluster".into(),
            nodes: size.nodes(),
            daemon: proposer,
            known: Default::default(),
        };
        let all = self.nodes.servers.clone();
        let of_daemon = tasks.clone();
        let shared = self.shared.clone();
        let woken = Arc::<OnceLock<Weak<Cluster>>>::default();
        let hints = turns_only(woken.clone());
        let connection = move |server: usize, index, identity| {
            let inner = EmbeddedNode::new(all[server].clone(), identity, index, hints.clone());
            let links = Mutex::new((BTreeMap::new(), Link::Open));
            Arc::new(TestConnection {
                inner,
                shared: shared.clone(),
                tasks: of_daemon.clone(),
                links,
                held: Mutex::default(),
                plain_reads: Mutex::default(),
                persistence: Mutex::new(Some(Persistence::UNKNOWN)),
                memory: Mutex::default(),
            })
        };
        let [configured, servers] =
            [configured, servers].map(|all| Vec::from_iter(all.iter().copied().map(usize::from)));
        let connections: Vec<Arc<TestConnection>> = size
            .indexes()
            .zip(&servers)
            .map(|(index, server)| connection(*server, index, identity.clone()))
            .collect();
        let nodes = connections.iter().map(|connection| as_node(connection.clone())).collect();
        let connect = move |server, index, identity| as_node(connection(server, index, identity));
        let aliases = configured.iter().copied().zip(servers).collect();
        let persistence = Box::new(|_| Persistence::UNKNOWN);
        let connector = Arc::new(SimConnector {
            servers: self.nodes.servers.clone(),
            configured,
            aliases,
            connect,
            persistence,
        });
        let links = Connections::new(size, nodes, Some(connector), runtime.clone());
        let cluster = Arc::new(Cluster::over(links, proposer, runtime));
        woken.get_or_init(|| Arc::downgrade(&cluster));
        let locks = Locks::new(cluster.clone(), LockSettings::default());
        let keys = Keys::new(cluster.clone(), KeySettings::default());
        let queues = Queues::new(cluster.clone(), QueueServiceSettings::default());
        let workflows = Workflows::new(queues.clone(), keys.clone());
        Daemon { cluster, locks, keys, queues, workflows, connections, tasks }
    }

    /// Lets a daemon read the member list on all nodes, so that it learns their clocks.
    pub fn contact(&self, daemon: &Daemon) {
        let cluster = daemon.cluster.clone();
        let read = Operation::Read { key: RegisterKey::members() };
        self.call(async move { cluster.ask_all(&read).await });
    }

    /// The same for daemons that start in this order. Without reports, a daemon that starts later would make the
    /// others doubt the clocks until their next call.
    pub fn contact_in_turn(&self, daemons: [&Daemon; 2]) {
        daemons.into_iter().chain(daemons).for_each(|daemon| self.contact(daemon));
    }

    /// A daemon that maintains the member list, as in production.
    pub fn maintainer(&self, id: u64, bootstrap: bool) -> Daemon {
        self.maintainer_with(
            id,
            MembershipSettings { bootstrap, ttl_default: TTL_MAX, ..MembershipSettings::default() },
        )
    }

    /// A daemon that maintains the member list, and has wrong clocks.
    pub fn maintainer_with_clock(&self, id: u64, clocks: ClockError) -> Daemon {
        let settings = MembershipSettings { ttl_default: TTL_MAX, ..MembershipSettings::default() };
        maintain(self.stranger(id, clocks, &self.nodes.all()), settings)
    }

    /// A daemon that maintains the member list with this recovery mode.
    pub fn maintainer_with_recovery(&self, id: u64, recovery: RecoveryMode) -> Daemon {
        self.maintainer_with(
            id,
            MembershipSettings { recovery, ttl_default: TTL_MAX, ..MembershipSettings::default() },
        )
    }

    /// A daemon that maintains the member list with these settings. `ttl_max` is at most
    /// [`TTL_MAX`].
    pub fn maintainer_with(&self, id: u64, settings: MembershipSettings) -> Daemon {
        self.maintainer_of(id, settings, &self.nodes.all())
    }

    /// A daemon that maintains the member list of a cluster of these servers.
    pub fn maintainer_of(&self, id: u64, settings: MembershipSettings, servers: &[u8]) -> Daemon {
        maintain(self.stranger(id, EXACT, servers), settings)
    }

    /// Starts the task that reports to each node how the others are. It puts nodes `out` that no
    /// daemon has reached for five seconds.
    pub fn start_reports(&self, daemon: &Daemon) {
        let out_after = Duration::from_secs(5);
        let roster_size = limits::ROSTER_SIZE;
        let task = Reporter { cluster: daemon.cluster.clone(), out_after, roster_size }.run();
        daemon.cluster.runtime.spawner.spawn(task.boxed());
    }

    /// Starts garbage collection by the due index on a daemon.
    pub fn start_garbage_collection(&self, daemon: &Daemon) {
        daemon.cluster.runtime.spawner.spawn(collector_of(daemon).run().boxed());
    }

    /// A daemon with all background tasks, as in production.
    pub fn full_daemon(&self, id: u64) -> Daemon {
        let daemon = self.stranger(id, EXACT, &self.nodes.all());
        daemon.cluster.introduction.get_or_init(|| id.to_string());
        let membership = MembershipSettings { ttl_default: TTL_MAX, ttl_max: TTL_MAX, ..Default::default() };
        let settings = MaintenanceSettings { membership, ..Default::default() };
        maintenance::start(&daemon.cluster, settings, sweeps_of(&daemon));
        daemon.workflows.start_chores();
        daemon.queues.start_reminders();
        daemon
    }

    /// Starts anti-entropy of members on a daemon.
    pub fn start_anti_entropy(&self, daemon: &Daemon) {
        let settings =
            AntiEntropySettings { interval: Duration::from_secs(10), ..AntiEntropySettings::default() };
        let task = AntiEntropy { collector: collector_of(daemon), settings }.run();
        daemon.cluster.runtime.spawner.spawn(task.boxed());
    }

    /// Restarts a server. These daemons connect to it again.
    pub fn restart(&self, node: u8, after: After, daemons: &[&Daemon]) {
        self.nodes.restart(node, after, &[]);
        daemons.iter().for_each(|daemon| daemon.connections[usize::from(node)].inner.connect());
    }

    /// Nodes that store a record of this key.
    pub fn nodes_with_record(&self, daemon: &Daemon, key: &str) -> Vec<u8> {
        let read = Operation::Read { key: RegisterKey::from_bytes(key.as_bytes()) };
        let list = daemon.view().vid;
        let held = |node: u8| match self.nodes.run_by(list, node, &read) {
            Some(Answer::Record(record)) => record.is_some(),
            other => panic!("node {node}: {other:?}"),
        };
        self.nodes
            .all()
            .into_iter()
            .filter(|node| self.nodes.servers[usize::from(*node)].is_up() && held(*node))
            .collect()
    }

    /// Appends a number to a register of numbers.
    pub fn append(&self, daemon: &Daemon, number: u8) -> Numbered {
        self.appender(daemon)(number)
    }

    /// The same for several numbers. Each leaves a warm promise for the next.
    pub fn appender(&self, daemon: &Daemon) -> impl Fn(u8) -> Numbered {
        let registers = Registers::<Numbers>::new(daemon.cluster.clone(), Duration::from_secs(60));
        move |number| {
            let registers = registers.clone();
            let deadline = daemon.deadline();
            self.call(async move {
                registers.change("lock", Append(number), deadline).await.map(|done| done.answer)
            })
        }
    }

    /// Reads the register of numbers.
    pub fn numbers(&self, daemon: &Daemon) -> Vec<u8> {
        let registers = Registers::<Numbers>::new(daemon.cluster.clone(), Duration::from_secs(5));
        let deadline = daemon.deadline();
        let read = self.call(async move { registers.read("lock", deadline).await.map(|seen| seen.value) });
        self.advance(3_000);
        let numbers = lock(&read.result).clone();
        numbers.expect("it is read by now").expect("q members answer")
    }

    /// The batches that daemons have sent since the last call.
    pub fn take_exchanges(&self) -> Vec<Exchange> {
        lock(&self.shared.exchanges).replace(Vec::new()).unwrap_or_default()
    }

    /// Stops a server. [`TestCluster::restart`] starts it again.
    pub fn stop(&self, node: u8) {
        self.nodes.servers[usize::from(node)].stop();
    }

    /// Lets the wall clocks of all daemons jump.
    pub fn jump_daemons(&self, seconds: i64) {
        self.shared.shift_ms.fetch_add(seconds * 1_000, Ordering::Relaxed);
    }

    /// From now on runs the task that was started last first, as tokio often does.
    pub fn run_latest_first(&self) {
        self.shared.latest_first.store(true, Ordering::Relaxed);
    }

    /// Runs all tasks until they wait for time or messages.
    pub fn run_ready(&self) {
        let mut pool = self.pool.borrow_mut();
        loop {
            let mut spawned = std::mem::take(&mut *lock(&self.shared.spawned));
            if self.shared.latest_first.load(Ordering::Relaxed) {
                spawned.reverse();
            }
            let done = spawned.is_empty();
            for task in spawned {
                pool.spawner().spawn_local(task).expect("the pool is there");
            }
            pool.run_until_stalled();
            if done && lock(&self.shared.spawned).is_empty() {
                return;
            }
        }
    }

    /// Lets time pass, and runs the tasks that become ready.
    pub fn advance(&self, milliseconds: u64) {
        let clock = &self.nodes.clock_ms;
        let until = clock.load(Ordering::Relaxed) + milliseconds;
        loop {
            self.run_ready();
            let mut timers = lock(&self.shared.timers);
            let Some(first) = timers.first_entry().filter(|first| first.key().0 <= until) else { break };
            clock.store(first.key().0.max(clock.load(Ordering::Relaxed)), Ordering::Relaxed);
            // The receiver may have been dropped.
            let _ = first.remove().send(());
        }
        clock.store(until, Ordering::Relaxed);
        self.run_ready();
    }

    /// Lets time pass until something has happened, for at most a minute.
    pub fn until(&self, what: &str, has_happened: impl Fn() -> bool) {
        assert!((0..600).any(|_| (self.advance(100), has_happened()).1), "it takes too long until {what}");
    }

    /// Starts a call and runs it until it waits for time or messages.
    pub fn call<T: Send + 'static>(&self, call: impl Future<Output = T> + Send + 'static) -> Call<T> {
        let result = Arc::new(Mutex::new(None));
        let (call, abort) = abortable(call);
        let slot = result.clone();
        let task = call.map(move |done| *lock(&slot) = done.ok());
        lock(&self.shared.spawned).push(task.boxed());
        self.run_ready();
        Call { result, abort }
    }

    /// Starts a call of the queue service as a task of the daemon, so that it dies with it.
    pub fn begin<T: Send + 'static, F>(
        &self,
        daemon: &Daemon,
        call: impl FnOnce(Queues, Moment) -> F,
    ) -> Call<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let call = self.call(call(daemon.queues.clone(), daemon.deadline()));
        lock(&daemon.tasks.aborts).push(call.abort.clone());
        call
    }

    /// Like [`Self::ask`], for a call about schedules.
    pub fn ask_schedules<T: Send + 'static, F>(
        &self,
        daemon: &Daemon,
        call: impl FnOnce(Schedules, Moment) -> F,
    ) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        self.ask(daemon, |_, deadline| call(daemon.workflows.schedules.clone(), deadline))
    }

    /// Like [`Self::begin`], and lets time pass until the call has ended.
    pub fn ask<T: Send + 'static, F>(&self, daemon: &Daemon, call: impl FnOnce(Queues, Moment) -> F) -> T
    where
        F: Future<Output = T> + Send + 'static,
    {
        let call = self.begin(daemon, call);
        (0..1_000)
            .find_map(|_| {
                self.advance(10);
                call.ended()
            })
            .expect("it has ended by now")
    }

    /// A client acquires the lock.
    pub fn acquire(&self, daemon: &Daemon, owner: &str, ttl: u64, wait: u64) -> Acquiring {
        self.acquire_one(daemon, "lock", owner, ttl, wait)
    }

    /// A client acquires the lock with this name.
    pub fn acquire_one(&self, daemon: &Daemon, name: &str, owner: &str, ttl: u64, wait: u64) -> Acquiring {
        let request = AcquireRequest {
            name: LockName::parse(name).expect("a good name"),
            owner: Some(Owner::parse(owner).expect("a good owner")),
            terms: Terms::exclusive(Duration::from_secs(ttl)),
            wait: Duration::from_secs(wait),
            rank: None,
            attributes: Vec::new(),
        };
        let locks = daemon.locks.clone();
        let deadline = daemon.deadline();
        self.call(async move { locks.acquire(request, deadline).await })
    }

    /// A client extends its lease.
    pub fn extend(&self, daemon: &Daemon, lease: &Lease) -> Call<Result<Lease, LockError>> {
        let locks = daemon.locks.clone();
        let deadline = daemon.deadline();
        let lease = lease.clone();
        self.call(async move { locks.extend(&lease.name, lease.lease_id, None, None, deadline).await })
    }

    /// A client releases its lease.
    pub fn release(&self, daemon: &Daemon, lease: &Lease) {
        let locks = daemon.locks.clone();
        let deadline = daemon.deadline();
        let lease = lease.clone();
        self.call(async move { locks.release(&lease.name, lease.lease_id, deadline).await });
    }
}

/// Starts the task that keeps the member list.
fn maintain(daemon: Daemon, settings: MembershipSettings) -> Daemon {
    let task = Membership::new(
        daemon.cluster.clone(),
        MembershipSettings { ttl_max: settings.ttl_max.min(TTL_MAX), ..settings },
    )
    .run();
    daemon.cluster.runtime.spawner.spawn(task.boxed());
    daemon
}

/// A call of a client.
pub struct Call<T> {
    result: Arc<Mutex<Option<T>>>,
    abort: AbortHandle,
}

impl<T> Call<T> {
    /// The result, if the call has ended.
    pub fn ended(&self) -> Option<T> {
        lock(&self.result).take()
    }

    /// The client cancels the call.
    pub fn cancel(self, cluster: &TestCluster) {
        self.abort.abort();
        cluster.run_ready();
    }
}

/// A call of `acquire`.
pub type Acquiring = Call<Result<Acquisition, LockError>>;

impl Acquiring {
    /// The lease, if the client has got it.
    pub fn lease(&self) -> Option<Lease> {
        match &*lock(&self.result) {
            Some(Ok(Acquisition::Acquired(lease))) => Some(lease.clone()),
            _ => None,
        }
    }
}

/// A call that appends a number.
pub type Numbered = Call<Result<Vec<u8>, RegisterError>>;

impl Numbered {
    /// The register with the number in it, if the call has succeeded.
    pub fn done(&self) -> Option<Vec<u8>> {
        lock(&self.result).as_ref()?.as_ref().ok().cloned()
    }
}

impl Call<Result<Lease, LockError>> {
    /// The lease, if the extension has succeeded.
    pub fn lease(&self) -> Option<Lease> {
        lock(&self.result).as_ref()?.as_ref().ok().cloned()
    }
}

impl Daemon {
    /// All nodes tell this daemon that `author` has put an item.
    pub fn announce_item(&self, queue: &QueueName, author: ProposerId) {
        let router = Arc::<HintRouter>::default();
        router.connect(self.cluster.clone(), self.locks.clone(), &self.queues, self.keys.clone());
        let hint = Hint::Changed(format!("q:{queue}{}{author}", QueuePosition::SEPARATOR).into());
        self.cluster.size().indexes().for_each(|node| router.sink()(node, hint.clone()));
    }

    /// The member list that the daemon uses.
    pub fn view(&self) -> View {
        View::clone(&self.cluster.views.current().expect("the daemon has a member list"))
    }

    /// Uses another member list from now on.
    pub fn use_list(&self, vid: Ballot, list: MemberList) {
        self.cluster.views.install(View { vid, list, grants: true });
    }

    /// Breaks all connections, until [`Daemon::reconnect`].
    pub fn disconnect(&self) {
        self.connections.iter().for_each(|connection| connection.inner.disconnect("as told"));
    }

    /// Breaks the connection to one node, until [`Daemon::reconnect`].
    pub fn disconnect_from(&self, node: u8) {
        self.connections[usize::from(node)].inner.disconnect("as told");
    }

    /// Reconnects to nodes that the daemon has refused, as it does in production after a while.
    pub fn reconnect(&self) {
        for connection in &self.connections {
            if !matches!(connection.inner.state(), NodeState::Ready(_)) {
                connection.inner.connect();
            }
        }
    }

    /// Sets the link to a node for all operations.
    pub fn link(&self, node: u8, way: Link) {
        *lock(&self.connections[usize::from(node)].links) = (BTreeMap::new(), way);
    }

    /// Sets the link to a node for one kind of operation.
    pub fn link_for(&self, node: u8, kind: u8, way: Link) {
        lock(&self.connections[usize::from(node)].links).0.insert(kind, way);
    }

    /// Uses the member list of another daemon.
    pub fn use_list_of(&self, other: &Daemon) {
        let view = other.view();
        self.use_list(view.vid, view.list);
    }

    /// Sets the persistence that one node reports. With `None`, the question fails.
    pub fn persists_on(&self, node: u8, persistence: Option<Persistence>) {
        *lock(&self.connections[usize::from(node)].persistence) = persistence;
    }

    /// Sets the persistence that the nodes report.
    pub fn persists(&self, persistence: Persistence) {
        self.connections.iter().for_each(|connection| *lock(&connection.persistence) = Some(persistence));
    }

    /// Sets the bytes that a node reports as used, and its `maxmemory`.
    pub fn sees_memory(&self, node: u8, used: u64, max: u64) {
        *lock(&self.connections[usize::from(node)].memory) = MemoryUse::new(Some(used), Some(max));
    }

    /// Number of registers of each read without the script that was sent to a node.
    pub fn plain_reads(&self, node: u8) -> Vec<usize> {
        lock(&self.connections[usize::from(node)].plain_reads).clone()
    }

    /// Whether a request to a node, or a reply from it, is being held.
    pub fn has_held(&self, node: u8) -> bool {
        !lock(&self.connections[usize::from(node)].held).is_empty()
    }

    /// Delivers held requests to a node, and held replies from it.
    pub fn deliver_held(&self, node: u8) {
        self.connections[usize::from(node)].deliver_held(|_| true);
    }

    /// Loses the held messages. The daemon notices that, as when a connection breaks.
    pub fn lose_held(&self) {
        self.connections.iter().for_each(|connection| lock(&connection.held).clear());
    }

    /// Delivers held replies from a node.
    pub fn deliver_held_replies(&self, node: u8) {
        self.connections[usize::from(node)].deliver_held(|kept| matches!(kept, HeldMessage::Reply(..)));
    }

    /// Pauses the daemon after this many calls. The last call arrives; its reply and all later
    /// requests are held back.
    pub fn pause_after_calls(&self, calls: u32) {
        self.tasks.calls_left.store(calls.into(), Ordering::Relaxed);
    }

    /// The same, but the count begins with the daemon's next prepare.
    pub fn pause_after_prepare(&self, calls: u32) {
        *lock(&self.tasks.calls_from_prepare) = Some(calls);
    }

    /// Runs none of the daemon's tasks until [`Daemon::resume`], so no time limit ends a call.
    pub fn freeze(&self) {
        *lock(&self.tasks.frozen) = Some(Vec::new());
    }

    /// Whether the daemon has paused.
    pub fn is_paused(&self) -> bool {
        self.tasks.calls_left.load(Ordering::Relaxed) < 1
    }

    /// Continues after a pause and delivers the held messages.
    pub fn resume(&self) {
        *lock(&self.tasks.calls_from_prepare) = None;
        self.tasks.calls_left.store(i64::MAX, Ordering::Relaxed);
        self.connections.iter().for_each(|connection| connection.deliver_held(|_| true));
        lock(&self.tasks.frozen).take().into_iter().flatten().for_each(Waker::wake);
    }

    /// Kills the daemon. Its held messages are lost.
    pub fn kill(&self) {
        lock(&self.tasks.aborts).drain(..).for_each(|task| task.abort());
        self.lose_held();
    }

    /// Whether a client relies on the lease now.
    pub fn relies(&self, lease: Option<&Lease>) -> bool {
        lease.is_some_and(|lease| self.cluster.runtime.clock.now() < lease.valid_until)
    }

    pub fn deadline(&self) -> Moment {
        self.cluster.runtime.clock.now() + Duration::from_secs(100)
    }
}

fn sweeps_of(Daemon { locks, keys, workflows, .. }: &Daemon) -> Sweeps {
    vec![Arc::new(locks.clone()), Arc::new(keys.clone()), Arc::new(workflows.clone())]
}

fn collector_of(daemon: &Daemon) -> GarbageCollector {
    GarbageCollector::new(daemon.cluster.clone(), sweeps_of(daemon))
}
