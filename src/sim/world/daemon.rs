//! [`SimDaemons`]: the real daemons of a run, from the services down to the connections to the
//! nodes. Faults kill and restart them.

use majorityd_engine::backup::Backups;
use majorityd_engine::consensus::Cluster;
use majorityd_engine::consensus::connections::Connections;
use majorityd_engine::consensus::maintenance::anti_entropy::AntiEntropySettings;
use majorityd_engine::consensus::maintenance::membership::MembershipSettings;
use majorityd_engine::consensus::maintenance::recovery::RecoveryMode;
use majorityd_engine::consensus::maintenance::{self, MaintenanceSettings, Sweeps, adoption, bootstrap};
use majorityd_engine::consensus::members::{ClusterNote, View};
use majorityd_engine::consensus::register::Registers;
use majorityd_engine::hints::HintRouter;
use majorityd_engine::kv::{KeySettings, Keys};
use majorityd_engine::lock::{LockSettings, Locks};
use majorityd_engine::node::DaemonIdentity;
use majorityd_engine::node::proxy::as_node;
use majorityd_engine::queue::{QueueServiceSettings, Queues};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{NodeIndex, ProposerId};
use majorityd_engine::types::quorum::ClusterSize;
use majorityd_engine::workflow::Workflows;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{AbortHandle, Abortable};
use futures::{FutureExt, StreamExt, channel::mpsc, stream::BoxStream};

use super::clock::{ActorClock, Slews};
use super::connector::SimConnector;
use super::disk::DiskSettings;
use super::host::Host;
use super::network::{NetworkFaults, NetworkLink, SimNode};
use super::options::RunOptions;
use super::{Actor, ENVIRONMENT, World};
use crate::history::cell::CellKind;
use crate::random::Random;

/// Time without contact after which a node may be put `out`. Shorter than the longest network cuts
/// of a run, so that it happens.
pub(crate) const OUT_AFTER: Duration = Duration::from_secs(6);
/// The longest lease of a run.
pub(crate) const TTL_MAX: Duration = Duration::from_secs(10);
/// Time between two anti-entropy scans of the nodes' data. Short enough for several in each run.
const COMPARING_INTERVAL: Duration = Duration::from_secs(15);
/// A call that was left behind begins up to 2 to the power of this many milliseconds later.
const LEFT_BEHIND_BITS: u64 = 13;
/// Time for the calls of a daemon that stops.
const GRACE: Duration = Duration::from_secs(1);
/// How long it may linger afterwards: long enough for any lease, also by a slow clock.
const LINGER_MAX: Duration = TTL_MAX.saturating_mul(2);

/// A running daemon. A restart creates a new one.
pub struct SimDaemon {
    /// Owner of its tasks.
    pub actor: Actor,
    /// Clock of its machine.
    pub clock: ActorClock,
    /// The lock service.
    pub locks: Locks,
    /// The key service.
    pub keys: Keys,
    /// The queue service.
    pub queues: Queues,
    /// Effects and schedules.
    pub workflows: Workflows,
    /// Bare registers, without the rules of locks, keys or queues.
    pub cells: Registers<CellKind>,
    /// Its view of the cluster.
    pub cluster: Arc<Cluster>,
    /// Its network link to each server.
    pub links: Vec<Arc<NetworkLink>>,
    /// Whether it has `cluster.founding = "manual"`.
    pub is_manual: bool,
    world: World,
    alive: Arc<AtomicBool>,
    is_stopping: AtomicBool,
    router: Arc<HintRouter>,
}

/// The settings and the note of a starting daemon.
pub struct Setup {
    /// The servers in `nodes.addresses`.
    pub configured: Vec<usize>,
    /// `cluster.bootstrap`.
    pub bootstrap: bool,
    /// `cluster.founding = "manual"`.
    pub is_manual: bool,
    /// The note that an earlier daemon has left on its machine.
    pub note: Option<ClusterNote>,
}

impl Setup {
    /// A daemon on a new machine, with the settings of `deploy/`.
    pub fn manual(configured: Vec<usize>) -> Self {
        Self { configured, bootstrap: false, is_manual: true, note: None }
    }

    /// The same, or a daemon with default settings on the machine of `before`. A daemon with neither
    /// the setting nor a note can't tell empty servers from a new cluster.
    fn after(before: &SimDaemon, configured: Vec<usize>, random: &mut Random) -> Self {
        let note = before.cluster.note.lock().clone().filter(|_| random.chance(50));
        Self { is_manual: note.is_none(), note, ..Self::manual(configured) }
    }
}

/// Cancels a call when it is dropped, as a gRPC call is cancelled when its client disconnects.
pub struct Hangup(AbortHandle);

impl Drop for Hangup {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl SimDaemon {
    /// Whether the daemon is still running.
    pub fn is_alive(&self) -> bool {
        self.alive.load(Ordering::Relaxed)
    }

    /// After the daemon was killed: its machine tells the servers.
    pub fn close_connections(&self) {
        self.links.iter().for_each(|link| link.set(true, true));
        self.cluster.batchers().iter().for_each(|link| link.node().reset("the daemon has died"));
    }

    /// Current time by the daemon's clock.
    pub fn now(&self) -> Moment {
        self.clock.local(self.world.now())
    }

    /// Its export and import.
    pub fn backups(&self) -> Backups {
        let Self { locks, queues, keys, workflows, .. } = self;
        Backups {
            locks: locks.clone(),
            queues: queues.clone(),
            keys: keys.clone(),
            workflows: workflows.clone(),
        }
    }

    /// Whether [`Self::stop`] has begun.
    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }

    /// Does what the daemon does between SIGTERM and its exit, but doesn't wait for calls in flight.
    pub async fn stop(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.locks.shut_down();
        self.queues.shut_down();
        self.keys.shut_down();
        let locks = self.locks.clone();
        let cluster = self.cluster.clone();
        let until = self.now() + GRACE;
        let queues = self.queues.clone();
        self.call(async move {
            locks.wait_until_idle(until).await;
            queues.wait_until_idle(until).await;
            maintenance::linger(&cluster, LINGER_MAX).await;
        })
        .await;
    }

    /// Runs a call as a task of the daemon, so that pauses and death of the daemon affect it.
    /// Returns `None` if the daemon died.
    pub async fn call<T: Send + 'static>(&self, call: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let (sender, receiver) = oneshot::channel();
        let (abort, registration) = AbortHandle::new_pair();
        let _hangup = Hangup(abort);
        let task = async move {
            if let Ok(result) = Abortable::new(call, registration).await {
                // The send fails if the client has stopped waiting.
                let _ = sender.send(result);
            }
        };
        self.world.spawn(self.actor, task.boxed());
        receiver.await.ok()
    }

    /// Like [`Self::call`], for a stream. Dropping the receiver and its [`Hangup`] means that the
    /// client disconnects.
    pub fn stream<T: Send + 'static>(
        &self,
        stream: impl FnOnce() -> BoxStream<'static, T> + Send + 'static,
    ) -> (mpsc::UnboundedReceiver<T>, Hangup) {
        let (sender, receiver) = mpsc::unbounded();
        let (abort, registration) = AbortHandle::new_pair();
        let forward = async move {
            let mut stream = stream();
            while let Some(item) = stream.next().await {
                // The send fails if the client has stopped reading.
                let _ = sender.unbounded_send(item);
            }
        };
        let task = Abortable::new(forward, registration).map(|_| ());
        self.world.spawn(self.actor, task.boxed());
        (receiver, Hangup(abort))
    }
}

/// All daemons of a run. A daemon that died can be replaced by a new one with a new id.
pub struct SimDaemons {
    world: World,
    size: ClusterSize,
    hosts: Vec<Arc<Host>>,
    network: Arc<NetworkFaults>,
    skew_ms: u64,
    has_slews: bool,
    roster_size: usize,
    join_rate: usize,
    out_after: Duration,
    ttl_default: Duration,
    recovery: RecoveryMode,
    requires_sync: bool,
    slots: Mutex<Vec<Arc<SimDaemon>>>,
    /// The daemon with wrong addresses. It is not restarted.
    mistaken: Mutex<Option<Arc<SimDaemon>>>,
    /// Daemons of other clusters. Clients don't call them.
    strangers: Mutex<Vec<Arc<SimDaemon>>>,
    /// The ids of all daemons that were started.
    started: Mutex<BTreeSet<ProposerId>>,
    latest: Mutex<Option<Arc<View>>>,
    /// Whether a daemon that was killed had refused a change because of an invariant.
    had_violation: AtomicBool,
}

impl SimDaemons {
    /// Starts the daemons of a run.
    pub fn start(
        world: &World,
        options: &RunOptions,
        hosts: &[Arc<Host>],
        network: &Arc<NetworkFaults>,
        random: &mut Random,
    ) -> Arc<Self> {
        let daemons = Self {
            world: world.clone(),
            size: ClusterSize::new(options.nodes).expect("one of the sizes"),
            hosts: hosts.to_vec(),
            network: network.clone(),
            skew_ms: options.skew.as_millis() as u64,
            has_slews: options.has_slews,
            roster_size: options.roster_size,
            join_rate: options.join_rate,
            out_after: if options.is_crowded { Duration::from_secs(3_600) } else { OUT_AFTER },
            ttl_default: options.ttl_default,
            recovery: options.recovery,
            requires_sync: options.disk.settings == DiskSettings::ALWAYS,
            slots: Mutex::default(),
            mistaken: Mutex::default(),
            strangers: Mutex::default(),
            started: Mutex::default(),
            latest: Mutex::default(),
            had_violation: AtomicBool::new(false),
        };
        for _ in 0..options.daemons {
            let configured = (0..options.nodes).collect();
            let bootstrap = options.bootstrap;
            let daemon =
                daemons.launch(Setup { configured, bootstrap, is_manual: false, note: None }, random);
            daemons.slots.lock().push(daemon);
        }
        Arc::new(daemons)
    }

    /// Number of nodes and quorum at the start.
    pub fn size(&self) -> ClusterSize {
        self.size
    }

    /// Daemons that are running.
    pub fn living(&self) -> Vec<Arc<SimDaemon>> {
        let slots = self.slots.lock();
        let mistaken = self.mistaken.lock();
        slots.iter().chain(&*mistaken).filter(|daemon| daemon.is_alive()).cloned().collect()
    }

    /// Starts one more daemon, on a new machine.
    pub fn add(&self, random: &mut Random) -> Arc<SimDaemon> {
        let daemon = self.launch(Setup::manual(self.configuration(random)), random);
        self.slots.lock().push(daemon.clone());
        daemon
    }

    /// Kills a daemon that is not to be replaced.
    pub fn remove(&self, daemon: &SimDaemon) {
        self.kill(daemon);
        self.slots.lock().retain(|other| other.actor != daemon.actor);
    }

    /// Starts a daemon with wrong addresses in the place of the last one.
    pub fn start_mistaken(&self, configured: Vec<usize>, random: &mut Random) {
        let first = self.slots.lock()[0].clone();
        let daemon = self.launch(Setup::after(&first, configured, random), random);
        let before = self.mistaken.lock().replace(daemon);
        before.iter().for_each(|before| self.kill(before));
    }

    /// Starts a daemon of another cluster.
    pub fn start_stranger(&self, setup: Setup, random: &mut Random) -> Arc<SimDaemon> {
        let daemon = self.launch(setup, random);
        self.strangers.lock().push(daemon.clone());
        daemon
    }

    /// The daemons of other clusters that were started.
    pub fn strangers(&self) -> Vec<Arc<SimDaemon>> {
        self.strangers.lock().clone()
    }

    /// Whether other clusters have been started and not ended.
    pub fn has_strangers(&self) -> bool {
        !self.strangers.lock().is_empty()
    }

    /// Stops the daemon with wrong addresses, and those of other clusters.
    pub fn end_mistakes(&self) {
        let mistaken = self.mistaken.lock().clone();
        let strangers = std::mem::take(&mut *self.strangers.lock());
        mistaken.iter().chain(&strangers).for_each(|daemon| self.kill(daemon));
    }

    /// Gives the right addresses to daemons that have never served, and whose status says that an
    /// operator has to act. Returns these messages.
    pub fn correct_addresses(&self, random: &mut Random) -> Vec<String> {
        let mut problems = Vec::new();
        let slots = self.slots.lock().len();
        for slot in 0..slots {
            let daemon = self.slots.lock()[slot].clone();
            let right = if self.is_first_resize_undone() {
                (0..self.size.nodes()).collect()
            } else {
                self.current_servers(self.adding())
            };
            let configured = daemon.cluster.connections.configured_locations();
            // With the right addresses, a refusal would be the daemon's fault.
            let differs = configured != Vec::from_iter(right.iter().map(usize::to_string));
            let problem = (differs && daemon.cluster.views.current().is_none())
                .then(|| daemon.cluster.describe_problems());
            if let Some(problem) =
                problem.filter(|problem| problem.contains("nodes.addresses") || problem.contains("bootstrap"))
            {
                problems.push(problem);
                self.kill(&daemon);
                let corrected = self.launch(Setup::manual(right), random);
                self.slots.lock()[slot] = corrected;
            }
        }
        problems
    }

    /// Adopts the servers if all daemons advise that, and the run has given them a reason for their doubt: a daemon
    /// with wrong addresses has `displaced` members, or a power cut has emptied the servers that a resize had added.
    pub async fn adopt_if_advised(&self, displaced: &[usize]) -> Option<String> {
        let living = self.living();
        let cluster = &living.first()?.cluster;
        let connector = cluster.connections.connector.as_deref().expect("simulated daemons have one");
        let problem = cluster.describe_problems();
        if !living.iter().all(|daemon| daemon.cluster.describe_problems().contains("cluster adopt")) {
            return None;
        }
        let named = |words| Some(problem.split_once(words)?.1.split(['.', ':']).next()?.split(", "));
        if let Some(mut unknown) = named("never had these servers as members: ") {
            unknown.all(|host| host.parse().is_ok_and(|host| displaced.contains(&host))).then_some(())?;
        } else {
            let configured = connector.configured();
            for added in named("has moved to ")?.filter(|host| !configured.iter().any(|it| it == host)) {
                connector.inspect(added).await.ok()?.members.is_none().then_some(())?;
            }
        }
        Some(format!("{:?}", adoption::adopt(connector, "sim", &cluster.runtime, false).await))
    }

    /// Founds the cluster again, as `docs/guides/resizing.md` says, if a daemon advises that and no server has a member
    /// list. A power cut can empty the new servers of a resize after the operator has emptied the former ones. If
    /// those still have old data and all daemons wait for an operator, the operator empties them first.
    pub async fn found_if_advised(&self, hosts: usize, random: &mut Random) -> Option<String> {
        let living = self.living();
        let is_advised = living.iter().any(|daemon| daemon.cluster.describe_problems().contains("bootstrap"));
        let is_resized = self.latest_view().is_some_and(|view| !view.list.servers.are_configured());
        let awaits_operator = |daemon: &Arc<SimDaemon>| {
            let problem = daemon.cluster.describe_problems();
            problem.contains("all nodes are empty") || problem.contains("a cluster that has moved")
        };
        let are_empty = self.listed_hosts().iter().all(|(_, host)| self.hosts[*host].stored_list().is_none());
        if is_advised && is_resized && are_empty && living.iter().all(awaits_operator) {
            self.hosts[..hosts]
                .iter()
                .filter(|host| host.stored_list().is_some())
                .for_each(|host| host.flush());
        }
        if !is_advised || !is_resized || self.hosts[..hosts].iter().any(|host| host.stored_list().is_some()) {
            return None;
        }
        let configured = self.current_servers(None);
        living.iter().for_each(|daemon| self.kill(daemon));
        for slot in self.slots.lock().iter_mut() {
            *slot = self.launch(Setup::after(slot, configured.clone(), random), random);
        }
        let daemon = self.pick(random)?;
        let cluster = daemon.cluster.clone();
        Some(format!("{:?}", daemon.call(async move { bootstrap::end_wait(&cluster).await }).await))
    }

    /// Picks a running daemon, if there is one.
    pub fn pick(&self, random: &mut Random) -> Option<Arc<SimDaemon>> {
        let living = self.living();
        (!living.is_empty()).then(|| living[random.index(living.len())].clone())
    }

    /// Sometimes, during the faults: the daemon at which a client leaves a call behind.
    pub fn pick_hanging(&self, random: &mut Random) -> Option<Arc<SimDaemon>> {
        let percent = self.network.left_behind.load(Ordering::Relaxed);
        (percent > 0 && random.chance(percent)).then(|| self.pick(random)).flatten()
    }

    /// Begins a call late, as a daemon does that was frozen when it arrived. Its client has gone on by
    /// then, and no cancellation reaches the daemon.
    pub fn leave_behind(&self, random: &mut Random, call: impl Future<Output: Send> + Send + 'static) {
        let frozen = self.world.sleep(Duration::from_millis(random.magnitude(LEFT_BEHIND_BITS)));
        self.world.spawn(ENVIRONMENT, frozen.then(|()| call).map(drop).boxed());
    }

    /// The latest member list that a daemon has used.
    pub fn latest_view(&self) -> Option<Arc<View>> {
        let views = self.living().into_iter().filter_map(|daemon| daemon.cluster.views.current());
        let mut latest = self.latest.lock();
        *latest = views.chain(latest.take()).max_by_key(|view| view.vid);
        latest.clone()
    }

    /// The nodes of that list, each with the number of its host.
    pub fn listed_hosts(&self) -> Vec<(NodeIndex, usize)> {
        match self.latest_view().filter(|view| !view.list.servers.are_configured()) {
            Some(view) => {
                view.list.servers.iter().map(|(node, host)| (node, host.parse().expect("a number"))).collect()
            }
            None => self.size.indexes().zip(0..).collect(),
        }
    }

    /// Whether a node is up and still has every write that it accepted: it has the incarnation id of the latest
    /// list, and is a member or is none only by a decision of the daemons.
    pub fn is_whole(&self, (node, host): (NodeIndex, usize)) -> bool {
        let host = &self.hosts[host];
        let Some(view) = self.latest_view().filter(|_| host.server.is_up()) else { return false };
        let is_listed =
            view.list.entry(node).is_some_and(|entry| host.incarnation() == Some(entry.incarnation));
        view.counts(node, host.incarnation())
            || is_listed && view.list.absences.iter().any(|it| it.node == node)
    }

    /// Kills a daemon. It can be at any of its `await`s.
    pub fn kill(&self, daemon: &SimDaemon) {
        // Remembers a list that only this daemon has read.
        self.latest_view();
        self.had_violation.fetch_or(daemon.cluster.meter.violations.get() > 0, Ordering::Relaxed);
        daemon.alive.store(false, Ordering::Relaxed);
        self.world.kill(daemon.actor);
        daemon.router.disconnect();
    }

    /// Whether any daemon has refused a change because it would break an invariant.
    pub fn has_violation(&self) -> bool {
        self.had_violation.load(Ordering::Relaxed)
            || self.living().iter().any(|daemon| daemon.cluster.meter.violations.get() > 0)
    }

    /// Releases all daemons at the end of a run. Otherwise the reference cycles keep the run in
    /// memory.
    pub fn end(&self) {
        self.end_mistakes();
        for daemon in self.slots.lock().drain(..) {
            daemon.router.disconnect();
        }
    }

    /// Replaces each dead daemon by a new one, which has at most its note.
    pub fn restart_dead(&self, random: &mut Random) {
        let slots = self.slots.lock().len();
        for slot in 0..slots {
            let before = self.slots.lock()[slot].clone();
            if !before.is_alive() {
                let daemon = self.launch(Setup::after(&before, self.configuration(random), random), random);
                self.slots.lock()[slot] = daemon;
            }
        }
    }

    /// Replaces all daemons by new ones that have no note, and found a cluster on empty servers.
    pub fn replace_all(&self, random: &mut Random) {
        self.living().iter().for_each(|daemon| self.kill(daemon));
        let configured = self.current_servers(None);
        for slot in self.slots.lock().iter_mut() {
            *slot = self.launch(Setup { is_manual: false, ..Setup::manual(configured.clone()) }, random);
        }
    }

    /// The servers in the configuration of a new daemon. After a resize they are often out of date.
    pub fn configuration(&self, random: &mut Random) -> Vec<usize> {
        let is_resized = self.latest_view().is_some_and(|view| !view.list.servers.are_configured());
        if !is_resized || random.chance(50) {
            return (0..self.size.nodes()).collect();
        }
        self.current_servers(None)
    }

    /// Whether none of the first servers has a list that names servers, although a daemon may have used one.
    fn is_first_resize_undone(&self) -> bool {
        let first = &self.hosts[..self.size.nodes()];
        first.iter().all(|host| host.stored_list().is_some_and(|list| list.servers.are_configured()))
    }

    fn adding(&self) -> Option<NodeIndex> {
        self.latest_view()?.list.servers.adding()
    }

    /// An odd number of the cluster's servers, `except` one. After a resize they are in another order,
    /// and may be only one that has not joined yet.
    fn current_servers(&self, except: Option<NodeIndex>) -> Vec<usize> {
        let listed = self.listed_hosts().into_iter().filter(|(node, _)| Some(*node) != except);
        let mut hosts: Vec<usize> = listed.map(|(_, host)| host).collect();
        if self.latest_view().is_some_and(|view| !view.list.servers.are_configured()) {
            hosts.reverse();
        }
        hosts.truncate((hosts.len() - 1) | 1);
        hosts
    }

    fn launch(&self, setup: Setup, random: &mut Random) -> Arc<SimDaemon> {
        let Setup { configured, bootstrap, is_manual, note } = setup;
        let actor = Actor(self.started.lock().len() as u32 + 1);
        // Clock rates up to the allowed limit of 0.1 %, and wall clocks as wrong as on machines
        // without NTP.
        let clock = ActorClock {
            skew_ms: random.below(2 * self.skew_ms) as i64 - self.skew_ms as i64,
            fast_ppm: [-1_000, 0, 0, 1_000][random.index(4)],
            slews: if self.has_slews { Slews::draw(self.world.now(), random) } else { Slews::default() },
        };
        let runtime = self.world.runtime(actor, clock);
        let proposer = ProposerId(random.bits());
        assert!(self.started.lock().insert(proposer), "the simulation has drawn a daemon's id twice");
        let size = ClusterSize::new(configured.len()).expect("an odd number");
        let identity = DaemonIdentity {
            cluster: "sim".into(),
            nodes: size.nodes(),
            daemon: proposer,
            known: Default::default(),
        };
        let router = Arc::new(HintRouter::default());
        let alive = Arc::new(AtomicBool::new(true));
        let hints = router.sink();
        let links: Vec<Arc<NetworkLink>> = self.hosts.iter().map(|_| Arc::default()).collect();
        let world = self.world.clone();
        let hosts = self.hosts.clone();
        let network = self.network.clone();
        let to_hosts = links.clone();
        let connect = move |host: usize, index, identity| {
            as_node(SimNode::new(
                &world,
                &hosts[host],
                &identity,
                index,
                hints.clone(),
                network.clone(),
                to_hosts[host].clone(),
            ))
        };
        let nodes = size
            .indexes()
            .zip(&configured)
            .map(|(index, host)| connect(*host, index, identity.clone()))
            .collect();
        let servers = self.hosts.iter().map(|host| host.server.clone()).collect();
        let world = self.world.clone();
        let hosts = self.hosts.clone();
        let persistence = Box::new(move |host: usize| hosts[host].disk.lock().persistence(world.now()));
        let connector =
            Arc::new(SimConnector { servers, configured, aliases: Default::default(), connect, persistence });
        let connections = Connections::new(size, nodes, Some(connector), runtime.clone());
        let cluster = Arc::new(Cluster::over(connections, proposer, runtime));
        *cluster.note.lock() = note;
        let locks = Locks::new(cluster.clone(), LockSettings::default());
        let keys = Keys::new(cluster.clone(), KeySettings::default());
        let queues =
            Queues::new(cluster.clone(), QueueServiceSettings { ttl_max: TTL_MAX, ..Default::default() });
        let workflows = Workflows::new(queues.clone(), keys.clone());
        workflows.start_chores();
        queues.start_reminders();
        router.connect(cluster.clone(), locks.clone(), &queues, keys.clone());
        let cells = Registers::new(cluster.clone(), LockSettings::default().patience);
        let membership = MembershipSettings {
            bootstrap,
            founds_on_request: is_manual,
            requires_sync: self.requires_sync,
            ttl_max: TTL_MAX,
            ttl_default: self.ttl_default,
            recovery: self.recovery,
            ttl_keep: Duration::from_secs(3),
            out_after: self.out_after,
            roster_size: self.roster_size,
            join_rate: self.join_rate,
        };
        let comparing =
            AntiEntropySettings { interval: COMPARING_INTERVAL, ..AntiEntropySettings::default() };
        let sweeps: Sweeps =
            vec![Arc::new(locks.clone()), Arc::new(keys.clone()), Arc::new(workflows.clone())];
        maintenance::start(&cluster, MaintenanceSettings { membership, comparing }, sweeps);
        let world = self.world.clone();
        Arc::new(SimDaemon {
            actor,
            clock,
            locks,
            keys,
            queues,
            workflows,
            cells,
            cluster,
            links,
            is_manual,
            world,
            alive,
            is_stopping: AtomicBool::new(false),
            router,
        })
    }
}
