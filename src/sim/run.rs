//! [`run`]: one simulated run. Daemons found a cluster, clients work while faults are injected, and
//! then everything is repaired. At the end, all clients must be served and no data may be left
//! over. Then the cluster meets a [loss of data](losses), and at last the clocks of a minority jump.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use majorityd_engine::kv::Write;
use majorityd_engine::lock::{AcquireRequest, Acquisition, Terms};
use majorityd_engine::runtime::Moment;
use majorityd_engine::runtime::tiny_limits::TinyLimits;
use majorityd_engine::types::ids::LockName;
use majorityd_engine::types::kind::{KIND_ITEM, KIND_KEY, KIND_LOCK, KIND_QUEUE};
use majorityd_engine::types::limits;

use crate::clients::cells::{CellClient, CellWorkload, run_cell_client};
use crate::clients::consumers::Consumer;
use crate::clients::crowd::{self, Crowd};
use crate::clients::dead_holders::{self, DeadHolders};
use crate::clients::groups::Groups;
use crate::clients::keys::{self, KeyClient, KeyWorkload, run_key_client};
use crate::clients::late_writers::{self, LateWriters};
use crate::clients::locks::LockClients;
use crate::clients::losses;
use crate::clients::operators::Operator;
use crate::clients::pipeline::Pipeline;
use crate::clients::producers::Producer;
use crate::clients::queues::{self, SimQueueClient};
use crate::clients::resizer;
use crate::clients::timers::{self, LATE_MAX, Timers};
use crate::clients::watchers::Watcher;
use crate::clients::workflows::Workflows;
use crate::faults::mistakes::Mistakes;
use crate::faults::{FaultInjector, short_lives};
use crate::invariants::ClientEvent;
use crate::invariants::item_history;
use crate::invariants::leftovers::{self, Remaining};
use crate::judge::{Judge, RunReport};
use crate::random::Random;
use crate::world::clock::{SLEWED_MAX, Slews};
use crate::world::daemon::{SimDaemon, SimDaemons};
use crate::world::host::Host;
use crate::world::network::NetworkFaults;
use crate::world::options::{FaultKind, KeyOptions, RunOptions, TimeFault};
use crate::world::{ENVIRONMENT, World};

/// Longest time that founding the cluster takes, with the wait after a start without `bootstrap`.
const FOUNDING: Duration = Duration::from_secs(30);
/// Wait after the faults: longer than the longest pause and the longest lease.
const SETTLING: Duration = Duration::from_secs(15);
/// The end of that time, in which daemons with corrected addresses start.
const CORRECTING: Duration = Duration::from_secs(2);
/// After the faults, an operator follows the advice of a cluster that has stood still for this long.
const NOTICING: Duration = Duration::from_secs(30);
/// Time in which all clients must finish after the faults.
const HEALING: Duration = Duration::from_secs(240);
/// Time in which all nodes must be members again after the faults.
const JOINING: Duration = Duration::from_secs(120);
/// Time in which records without a value must be removed from the nodes.
const FORGETTING: Duration = Duration::from_secs(180);
/// Time in which anti-entropy must find expired values that no client asks for, and remove them.
const SWEEPING: Duration = Duration::from_secs(240);
/// Longest pause of garbage collection after q clocks have jumped forward.
const PAUSE_AFTER_JUMP: Duration = Duration::from_secs(600);
/// Wait after the last client has finished, until leases and places in wait queues have expired.
const CLEARING: Duration = Duration::from_secs(20);
/// Time in which all watches must report the last removals.
const WATCHING: Duration = Duration::from_secs(120);
/// Time in which all queue items must be acked.
const DRAINING: Duration = Duration::from_secs(240);
/// Longer than any lease, delay and back-off of a run.
const QUIET: Duration = Duration::from_secs(6);
/// How often queues are drained and deleted. A put whose outcome was unknown may still take effect
/// after the first time.
const DRAINS_MAX: usize = 4;
/// Longest time that the final visit to every lock takes.
const VISITING: Duration = Duration::from_secs(60);

/// Time in which a node gets a write that it has missed. Only then is its age safe from the loss of
/// other nodes.
const REPAIRING: Duration = Duration::from_secs(3);
/// How long after the faults have settled the timers from before them are due.
const TIMERS_AFTER: Duration = Duration::from_secs(5);

/// Number of the client that checks the timers.
const TIMERS: u32 = 99;
/// First number for clients of cells.
const CELL_CLIENTS: u32 = 100;
/// First number for clients of keys.
const KEY_CLIENTS: u32 = 200;
/// First number for clients that watch keys.
const WATCHERS: u32 = 300;
/// First number for clients of queues.
const QUEUE_CLIENTS: u32 = 400;
/// First number for clients that die with their leases.
const DEAD_HOLDERS: u32 = 600;

/// Simulates one seed.
pub fn run(seed: u64) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let options = RunOptions::draw(&mut random);
    run_with(&world, options, random)
}

/// Simulates the faults of one seed with groups, limits, effects and a schedule, and little else.
pub fn run_workflows(seed: u64) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let options = RunOptions {
        workflows: true,
        clients: 1,
        cell_clients: 0,
        keys: Default::default(),
        queues: Default::default(),
        ..RunOptions::draw_without_steps(&mut random)
    };
    run_with(&world, options, random)
}

/// Simulates the faults of one seed with the clients of groups alone. That takes a fraction of the time.
pub fn run_groups(seed: u64) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let options = RunOptions {
        groups: true,
        is_short: true,
        workflows: false,
        clients: 0,
        cell_clients: 0,
        keys: Default::default(),
        queues: Default::default(),
        ..RunOptions::draw_without_steps(&mut random)
    };
    run_with(&world, options, random)
}

/// Simulates the faults of one seed with clients that race for new locks and cells.
pub fn run_new_names(seed: u64) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let drawn = RunOptions::draw_without_steps(&mut random);
    let options = RunOptions {
        new_names: true,
        is_short: true,
        daemons: drawn.daemons.max(2),
        cell_clients: 4 + drawn.cell_clients,
        groups: false,
        workflows: false,
        keys: Default::default(),
        queues: Default::default(),
        ..drawn
    };
    run_with(&world, options, random)
}

/// Simulates one seed with an addition, such as [`RunOptions::add_crowd`].
pub fn run_adding(seed: u64, add: impl FnOnce(&mut RunOptions, &mut Random)) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let mut options = RunOptions::draw_without_steps(&mut random);
    add(&mut options, &mut Random::new(!seed));
    run_with(&world, options, random)
}

/// Simulates one seed with this fault.
pub fn run_time_fault(seed: u64, fault: TimeFault) -> RunReport {
    let world = World::new(seed);
    let mut random = world.fork();
    let mut options = RunOptions::draw_without_steps(&mut random);
    options.add_time_fault(fault, &mut world.fork());
    run_with(&world, options, random)
}

fn run_with(world: &World, options: RunOptions, mut random: Random) -> RunReport {
    let _limits = options.tiny_limits.map(TinyLimits::new);
    let judge = Arc::new(Judge::new(world));
    judge.log(format_args!("{options}"));
    let rate = |random: &mut Random| [-1_000, 0, 0, 1_000][random.index(4)];
    let hosts: Vec<Arc<Host>> = (0..options.nodes + options.spares + Mistakes::hosts(&options))
        .map(|name| Host::new(world, name as u64, rate(&mut random)))
        .collect();
    for host in &hosts {
        *host.disk.lock() = options.disk;
        host.is_crowded.store(options.is_crowded, Ordering::Relaxed);
    }
    if options.has_slews {
        slew_hosts(world, &hosts, &judge, &mut random);
    }
    judge.queues(|notes| notes.has_wrong_clocks = options.has_wrong_clocks());
    let network = Arc::new(NetworkFaults::default());
    let daemons = SimDaemons::start(world, &options, &hosts, &network, &mut random);
    let founded = || daemons.living().iter().all(|daemon| serves(daemon));
    if !world.run(world.now() + FOUNDING, founded) {
        judge.violated("the daemons did not found the cluster in time".to_owned());
    }
    let idle: usize = daemons.living().iter().map(|daemon| tasks(world, daemon)).max().unwrap_or(0);

    let clients = Arc::new(LockClients {
        world: world.clone(),
        daemons: daemons.clone(),
        judge: judge.clone(),
        options: options.clone(),
        faults_over: Default::default(),
    });
    if !options.is_short {
        start_timers(&clients);
    }
    for client in 1..=options.clients {
        judge.progress(|progress| progress.begin(client));
        world.spawn(ENVIRONMENT, clients.clone().live(client).boxed());
    }
    for number in 1..=options.cell_clients {
        let settings =
            CellWorkload { keys: options.cells, new_names: options.new_names, ..CellWorkload::default() };
        let client = CellClient::new(world, number, settings, judge.cells.clone());
        let at_end = clients.clone();
        let name = CELL_CLIENTS + number;
        let ended = judge.clone();
        judge.progress(|progress| progress.begin(name));
        let life =
            run_cell_client(client, daemons.clone(), move || at_end.faults_over.load(Ordering::Relaxed));
        let life = life.map(move |()| ended.progress(|progress| progress.end(name)));
        world.spawn(ENVIRONMENT, life.boxed());
    }
    let unwatched = start_keys(world, &options.keys, &daemons, &clients);
    start_queues(world, &clients);
    let workflows = options.workflows.then(|| Workflows::new(&clients));
    if let Some(workflows) = &workflows {
        set_up(&clients, "workflows", workflows.clone().start());
    }
    let groups = options.groups.then(|| Groups::new(&clients));
    if let Some(groups) = &groups {
        set_up(&clients, "groups", groups.clone().start());
    }
    let pipeline = options.has_pipeline.then(|| Pipeline::new(&clients));
    if let Some(pipeline) = &pipeline {
        set_up(&clients, "the pipeline", pipeline.clone().start());
    }
    if options.has_late_writers {
        LateWriters::start(&clients);
    }
    let crowd = options.has_crowd.then(|| Crowd::start(&clients));
    if (options.has_crowd || options.tiny_limits.is_some()) && !options.is_calm && !options.has_short_lives {
        let mut random = world.fork();
        if random.chance(25) {
            // Daemons queue at the first node. The end of the faults makes it quick again.
            hosts[0].slow_ms.store(random.magnitude(8), Ordering::Relaxed);
        }
        if random.chance(60) {
            world.spawn(
                ENVIRONMENT,
                crate::faults::turns::disturb(world.clone(), daemons.clone(), options.faults_for, random)
                    .boxed(),
            );
        }
    }
    if options.has_full_servers {
        let fill =
            crate::faults::memory::fill(world.clone(), hosts.clone(), options.faults_for, world.fork());
        world.spawn(ENVIRONMENT, fill.boxed());
    }
    if options.has_unsynced_servers {
        let weaken =
            crate::faults::syncing::weaken(world.clone(), hosts.clone(), options.faults_for, world.fork());
        world.spawn(ENVIRONMENT, weaken.boxed());
    }
    if options.has_time_fault() {
        start_dead_holders(world, &clients);
    }
    if options.has_short_lives {
        short_lives::start(world, &daemons, &judge, &mut random);
    }
    if options.spares > 0 {
        world.spawn(ENVIRONMENT, resizer::operate(clients.clone(), world.fork()).boxed());
    }
    let faults_for = options.faults_for;
    let skew = options.skew + if options.has_slews { SLEWED_MAX } else { Duration::ZERO };
    let mistakes =
        options.mistakes.then(|| Mistakes::start((world, &judge), &options, &hosts, &daemons, &mut random));
    mistakes.iter().for_each(Mistakes::keep_checking);
    let mut rage = FaultInjector::new((world, &judge), options, &hosts, network, &daemons, random);
    rage.mistakes = mistakes;
    let at_end = clients.clone();
    let end_judge = judge.clone();
    let end_world = world.clone();
    let scenario = async move {
        rage.run().await;
        end_world.sleep(SETTLING - CORRECTING).await;
        rage.mistakes.iter().for_each(|mistakes| mistakes.empty_refused(&rage.displaced));
        for problem in at_end.daemons.correct_addresses(&mut end_world.fork()) {
            end_judge.log(format_args!("a daemon gets the right addresses after it has said: {problem}"));
        }
        end_world.sleep(CORRECTING).await;
        at_end.faults_over.store(true, Ordering::Relaxed);
        end_judge.lateness(|rule| rule.calm_since = rule.calm_since.min(end_world.now()));
        end_judge.observe(&ClientEvent::FaultsOver { skew: 2 * skew });
        end_world.sleep(NOTICING).await;
        if let Some(adopted) = at_end.daemons.adopt_if_advised(&rage.displaced).await {
            end_judge.log(format_args!("the servers are adopted, as the daemons advise: {adopted}"));
        }
        let own = rage.options.nodes + rage.options.spares;
        // In other runs, only a fault of the daemons could empty all servers.
        for _ in (0..NOTICING.as_secs()).filter(|_| rage.options.has_losses()) {
            if let Some(founded) = at_end.daemons.found_if_advised(own, &mut rage.random).await {
                return end_judge
                    .log(format_args!("the cluster is founded again, as a daemon advises: {founded}"));
            }
            end_world.sleep(Duration::from_secs(1)).await;
        }
    };
    world.spawn(ENVIRONMENT, scenario.boxed());
    let is_calm = || clients.faults_over.load(Ordering::Relaxed);
    let over = || judge.is_violated() || (is_calm() && judge.progress(|progress| progress.is_over()));
    world.run(world.now() + faults_for + SETTLING + HEALING, over);
    judge.expect(judge.progress(|progress| progress.judge()));
    if let Some(crowd) = crowd.filter(|_| !judge.is_violated())
        && !run_task(world, VISITING, crowd.finish())
    {
        judge.violated("the crowd's counter can't be read at the end".to_owned());
    }
    if let Some(groups) = groups.filter(|_| !judge.is_violated())
        && !run_task(world, DRAINING, groups.finish())
    {
        judge.violated("the queue with groups does not become empty".to_owned());
    }
    let end = || {
        if daemons.has_violation() {
            judge.violated("a daemon has refused a change because of an invariant; see SIM_LOG=1".to_owned());
        }
        let report = judge.report();
        world.end();
        daemons.end();
        report
    };
    if clients.options.has_losses() {
        // Histories depend on every confirmed write.
        return end();
    }
    if clients.options.is_short {
        if !judge.is_violated() {
            drain_queues(world, &clients);
        }
        judge.judge_histories(&clients.options.queues.options);
        return end();
    }
    if !judge.is_violated() {
        remove_keys(world, &clients);
    }
    unwatched.store(true, Ordering::Relaxed);
    if !judge.is_violated() {
        drain_queues(world, &clients);
    }
    let hosts = if judge.is_violated() { hosts } else { final_hosts(world, &hosts, &clients) };
    if let Some(pipeline) = pipeline.filter(|_| !judge.is_violated())
        && !run_task(
            world,
            DRAINING + sweeping(&clients.options, &judge),
            pipeline.clone().finish(hosts.clone()),
        )
    {
        judge.violated(format!(
            "the pipeline does not end; nodes still store: {:?}",
            pipeline.records(&hosts)
        ));
    }
    if let Some(workflows) = workflows.filter(|_| !judge.is_violated())
        && !run_task(
            world,
            DRAINING + sweeping(&clients.options, &clients.judge),
            workflows.clone().finish(hosts.clone()),
        )
    {
        judge.violated(format!("workflows do not end; nodes still store: {:?}", workflows.records(&hosts)));
    }
    if !judge.is_violated()
        && !run_task(world, VISITING, timers::outlast_wrong_clocks(clients.clone(), hosts.clone()))
    {
        judge.violated("a call hangs while the clocks are wrong, or after their correction".to_owned());
    }
    if !judge.is_violated() {
        check_leftovers(world, &hosts, &daemons, &clients.options, &judge, idle);
    }
    if !judge.is_violated() && clients.options.keys.leaves_nothing() {
        check_keys_forgotten(world, &hosts, &clients);
    }
    if !judge.is_violated() {
        check_queues_forgotten(world, &hosts, &clients);
    }
    judge.judge_histories(&clients.options.queues.options);
    if !judge.is_violated() && !run_task(world, HEALING, losses::outlast(clients.clone(), hosts.clone())) {
        judge.violated("the cluster does not serve again after a loss of data".to_owned());
    }
    if !judge.is_violated()
        && !run_task(world, VISITING, timers::outlast_jumping_minority(clients.clone(), hosts))
    {
        judge.violated("a call hangs while the clocks of a minority jump".to_owned());
    }
    end()
}

/// Plans the slews of the servers' machines. In half of the runs they follow the same time source.
fn slew_hosts(world: &World, hosts: &[Arc<Host>], judge: &Judge, random: &mut Random) {
    let common = random.chance(50).then(|| Slews::draw(world.now(), random));
    for (number, host) in hosts.iter().enumerate() {
        let slews = common.unwrap_or_else(|| Slews::draw(world.now(), random));
        judge.log(format_args!("FAULT     node {number}: {slews:?}"));
        host.set_slews(slews);
    }
}

/// Starts the clients that die with their leases.
fn start_dead_holders(world: &World, clients: &Arc<LockClients>) {
    let LockClients { judge, options, .. } = &**clients;
    judge.lateness(|rule| {
        rule.has_slews = options.has_slews;
        rule.calm_since = if options.is_calm { Moment::ZERO } else { Moment::FAR };
    });
    set_up(clients, "dead holders", dead_holders::put_item(clients.clone()));
    for (number, name) in (DEAD_HOLDERS..).zip(dead_holders::names()) {
        judge.progress(|progress| progress.begin(number));
        world.spawn(ENVIRONMENT, DeadHolders::new(clients, number, name).live().boxed());
    }
}

/// Starts timers that outlast the faults.
fn start_timers(all: &Arc<LockClients>) {
    let clients = all.clone();
    clients.judge.progress(|progress| progress.begin(TIMERS));
    set_up(all, "timers", async move {
        let timers =
            Timers::start(clients.clone(), REPAIRING + clients.options.faults_for + SETTLING + TIMERS_AFTER)
                .await;
        let world = clients.world.clone();
        world.sleep(REPAIRING).await;
        let checks = async move {
            timers.check_not_early().await;
            // A node that joins while a clock is behind can only learn the age by that clock.
            let may_be_late = clients.judge.timers_may_restart.load(Ordering::Relaxed);
            if !clients.options.faults.contains(&FaultKind::Jump) && !may_be_late {
                timers.check_not_late(LATE_MAX).await;
            }
            while !timers.remove().await {
                clients.world.sleep(LATE_MAX).await;
            }
            clients.judge.progress(|progress| progress.end(TIMERS));
        };
        world.spawn(ENVIRONMENT, checks.boxed());
    });
}

/// Starts the clients of keys. Setting the returned flag ends their watches.
fn start_keys(
    world: &World,
    options: &KeyOptions,
    daemons: &Arc<SimDaemons>,
    clients: &Arc<LockClients>,
) -> Arc<AtomicBool> {
    let KeyOptions { keys, requests, fenced, listed, .. } = *options;
    let judge = &clients.judge;
    let unwatched = Arc::new(AtomicBool::new(false));
    let faults_over = || {
        let clients = clients.clone();
        move || clients.faults_over.load(Ordering::Relaxed)
    };
    for name in (KEY_CLIENTS + 1..).take(options.clients as usize) {
        let settings =
            KeyWorkload { keys, requests, fenced, listed, has_ttls: !clients.options.has_wrong_clocks() };
        let client = KeyClient::new(world, name, settings, judge.clone());
        judge.progress(|progress| progress.begin(name));
        let ended = judge.clone();
        let life = run_key_client(client, daemons.clone(), faults_over());
        let life = life.map(move |()| ended.progress(|progress| progress.end(name)));
        world.spawn(ENVIRONMENT, life.boxed());
    }
    for name in (WATCHERS + 1..).take(options.watchers as usize) {
        let watcher = Watcher::new(world, name, keys, judge.clone());
        world.spawn(ENVIRONMENT, watcher.live(daemons.clone(), faults_over(), unwatched.clone()).boxed());
    }
    unwatched
}

/// Configures the queues and then starts their clients.
fn start_queues(world: &World, clients: &Arc<LockClients>) {
    let judge = &clients.judge;
    let daemons = &clients.daemons;
    let work = &clients.options.queues;
    if work.producers == 0 {
        return;
    }
    let first = daemons.living()[0].clone();
    set_up(clients, "queues", queues::configure(first, judge.clone(), work.clone()));
    let faults_over = || {
        let clients = clients.clone();
        move || clients.faults_over.load(Ordering::Relaxed)
    };
    let mut names = QUEUE_CLIENTS + 1..;
    let mut client = || SimQueueClient::new(world, names.next().unwrap_or(u32::MAX), judge, daemons, work);
    let mut lives = Vec::new();
    for _ in 0..work.producers {
        let base = client();
        lives.push((base.client, Producer::new(base).live(faults_over()).boxed()));
    }
    for _ in 0..work.consumers {
        let base = client();
        lives.push((base.client, Consumer::new(base).live(faults_over()).boxed()));
    }
    let base = client();
    lives.push((base.client, Operator::new(base).live(faults_over()).boxed()));
    for (name, life) in lives {
        judge.progress(|progress| progress.begin(name));
        let ended = judge.clone();
        let life = life.map(move |()| ended.progress(|progress| progress.end(name)));
        world.spawn(ENVIRONMENT, life.boxed());
    }
}

/// Checks that every item left in the queues can be reserved and acked.
fn drain_queues(world: &World, clients: &Arc<LockClients>) {
    let LockClients { judge, daemons, options, .. } = &**clients;
    if options.queues.producers == 0 {
        return;
    }
    let mut drainer =
        Operator::new(SimQueueClient::new(world, QUEUE_CLIENTS, judge, daemons, &options.queues));
    let drained = run_task(world, DRAINING, async move { drainer.drain(Duration::ZERO).await });
    if !drained {
        let left = judge.queues(|notes| item_history::outstanding(notes, &options.queues.options));
        judge.violated(format!("queues can't be drained; these items are missing: {left:?}"));
    }
}

/// Deletes the queues and checks that no node still stores any part of them.
fn check_queues_forgotten(world: &World, hosts: &[Arc<Host>], clients: &Arc<LockClients>) {
    let LockClients { judge, daemons, options, .. } = &**clients;
    if options.queues.producers == 0 {
        return;
    }
    let left = || {
        let of_kind = |kind: char| hosts.iter().flat_map(move |host| host.records(kind));
        of_kind(KIND_ITEM).chain(of_kind(KIND_QUEUE)).collect::<BTreeSet<_>>()
    };
    for _ in 0..DRAINS_MAX {
        let mut drainer =
            Operator::new(SimQueueClient::new(world, QUEUE_CLIENTS, judge, daemons, &options.queues));
        let deleted = run_task(world, DRAINING, async move {
            drainer.drain(QUIET).await;
            drainer.delete().await;
        });
        if !deleted {
            judge.violated("queues can't be deleted at the end".to_owned());
        }
        let forgotten = world.run(world.now() + sweeping(options, judge), || left().is_empty());
        if forgotten || judge.is_violated() {
            return;
        }
    }
    judge.violated(format!("queues were deleted, but nodes still store: {:?}", left()));
}

/// Runs the set-up of a workload. A run whose set-up hangs would pass without that workload.
fn set_up(clients: &LockClients, workload: &str, task: impl Future<Output = ()> + Send + 'static) {
    if !run_task(&clients.world, FOUNDING, task) {
        clients.judge.violated(format!("the set-up of {workload} does not end"));
    }
}

/// Runs until `task` ends, at most for `most`. Returns whether it ended.
#[must_use]
fn run_task(world: &World, most: Duration, task: impl Future<Output = ()> + Send + 'static) -> bool {
    let done = Arc::new(AtomicBool::new(false));
    let over = done.clone();
    world.spawn(ENVIRONMENT, task.map(move |()| over.store(true, Ordering::Relaxed)).boxed());
    world.run(world.now() + most, || done.load(Ordering::Relaxed))
}

/// Removes all keys and waits until every watch has reported it.
fn remove_keys(world: &World, clients: &Arc<LockClients>) {
    let LockClients { daemons, judge, options, .. } = &**clients;
    if options.keys.clients == 0 {
        return;
    }
    let daemon = daemons.living()[0].clone();
    let message = judge.clone();
    let keys = options.keys.keys;
    let removed = run_task(world, VISITING, async move {
        for key in (0..keys).map(keys::name) {
            let keys = daemon.keys.clone();
            let name = key.clone();
            let deadline = daemon.now() + VISITING / 3;
            let delete = Write::Delete { version: None };
            let call = async move { keys.write(&name, delete.into(), deadline).await };
            if let Some(Err(error)) = daemon.call(call).await {
                message.violated(format!("key {key} can't be removed at the end: {error}"));
            }
        }
    });
    if !removed {
        judge.violated("the removal of the keys hangs at the end".to_owned());
    }
    let all_empty = || judge.watches(|watches| watches.all_empty());
    if !judge.is_violated() && !world.run(world.now() + WATCHING, all_empty) {
        judge.violated("all keys were removed, but some watches did not report it".to_owned());
    }
}

/// Time in which garbage must go. Only a run whose clocks jump gets the pause, too.
fn sweeping(options: &RunOptions, judge: &Judge) -> Duration {
    if options.faults.contains(&FaultKind::Jump) || judge.clocks_caught_up.load(Ordering::Relaxed) {
        SWEEPING + PAUSE_AFTER_JUMP
    } else {
        SWEEPING
    }
}

/// Checks that no node still stores a removed key.
fn check_keys_forgotten(world: &World, hosts: &[Arc<Host>], clients: &Arc<LockClients>) {
    if clients.options.keys.ages {
        // Request ids and both generations of pins must expire by slow clocks, too. No client uses the keys any more.
        world.run_until(world.now() + limits::REQUESTS_KEPT * 2 + SETTLING);
    }
    let stored = || hosts.iter().flat_map(|host| host.records(KIND_KEY));
    // The names of archived request ids end with that of their key.
    let is_removed = |name: &String| !name.ends_with(crowd::COUNTER) && name != late_writers::SHARED_KEY;
    let left = || stored().filter(is_removed).collect::<BTreeSet<_>>();
    if !world.run(world.now() + sweeping(&clients.options, &clients.judge), || left().is_empty()) {
        clients.judge.violated(format!("removed keys are still stored on nodes: {:?}", left()));
    }
}

/// The number of a daemon's tasks, without the one that it has for each node.
fn tasks(world: &World, daemon: &SimDaemon) -> usize {
    world.tasks(daemon.actor).saturating_sub(daemon.cluster.batchers().len())
}

/// Checks that all joins and resizes end. Returns the hosts that are in the cluster then.
fn final_hosts(world: &World, hosts: &[Arc<Host>], clients: &LockClients) -> Vec<Arc<Host>> {
    let LockClients { daemons, judge, .. } = clients;
    world.run_until(world.now() + CLEARING);
    let whole = || {
        daemons.latest_view().is_some_and(|view| view.list.servers.resize.is_none())
            && daemons.listed_hosts().into_iter().all(|node| daemons.is_whole(node))
            && daemons.latest_view().is_some_and(|view| view.list.absences.is_empty())
    };
    if !world.run(world.now() + JOINING, whole) {
        let lists: Vec<_> =
            daemons.living().iter().map(|daemon| daemon.cluster.describe_problems()).collect();
        judge.violated(format!("not all nodes are members at the end: {lists:?}"));
    }
    daemons.listed_hosts().into_iter().map(|(_, host)| hosts[host].clone()).collect()
}

fn serves(daemon: &SimDaemon) -> bool {
    daemon.cluster.views.current().is_some_and(|view| view.grants)
}

/// Checks that nothing is left over: first without any new request, and then again after each lock
/// has been acquired and released once.
fn check_leftovers(
    world: &World,
    hosts: &[Arc<Host>],
    daemons: &Arc<SimDaemons>,
    options: &RunOptions,
    judge: &Arc<Judge>,
    idle: usize,
) {
    let names = options.names;
    let living = daemons.living();
    let locks = || hosts.iter().flat_map(|host| host.records(KIND_LOCK)).collect::<BTreeSet<_>>();
    if !world.run(world.now() + sweeping(options, judge), || locks().is_empty()) {
        judge.violated(format!("locks without clients are still stored on nodes: {:?}", locks()));
    }
    let (sender, receiver) = std::sync::mpsc::channel();
    let visited = living.clone();
    let message = judge.clone();
    let visit = async move {
        let first = visited[0].clone();
        for name in 0..names {
            let name = LockName::parse(&format!("n{name}")).expect("a good name");
            if let Err(error) = touch(&first, name.clone()).await {
                message.violated(format!("lock {name} can't be acquired at the end: {error}"));
            }
        }
        for daemon in visited {
            let locks = daemon.locks.clone();
            let deadline = daemon.now() + Duration::from_secs(5);
            let page = daemon.call(async move { locks.list("", 100, "", deadline).await }).await;
            let listed = match page {
                Some(Ok(page)) => page.locks.iter().map(|lock| lock.name.to_string()).collect(),
                other => vec![format!("{other:?}")],
            };
            let _ = sender.send((daemon.actor.0, daemon.locks.waiters(), listed));
        }
    };
    if !run_task(world, VISITING, visit) {
        judge.violated("not every daemon answered at the end".to_owned());
    }
    // Tasks that these calls started may need some time to end.
    world.run_until(world.now() + SETTLING);
    let tasks_of = |daemon: u32| {
        living.iter().find(|d| d.actor.0 == daemon).map_or(0, |d| tasks(world, d).saturating_sub(idle))
    };
    let remaining: Vec<Remaining> = receiver
        .try_iter()
        .map(|(daemon, waiters, listed)| Remaining { daemon, waiters, tasks: tasks_of(daemon), listed })
        .collect();
    judge.expect(leftovers::judge(&remaining));
    if !world.run(world.now() + FORGETTING, || locks().is_empty()) {
        judge.violated(format!("free locks without waiters are still stored on nodes: {:?}", locks()));
    }
}

async fn touch(daemon: &SimDaemon, name: LockName) -> Result<(), String> {
    let locks = daemon.locks.clone();
    let deadline = daemon.now() + Duration::from_secs(20);
    let request = AcquireRequest {
        name: name.clone(),
        owner: None,
        terms: Terms::exclusive(Duration::from_secs(1)),
        wait: Duration::from_secs(10),
        rank: None,
        attributes: vec![],
    };
    let call = async move {
        match locks.acquire(request, deadline).await {
            Ok(Acquisition::Acquired(lease)) => {
                locks.release(&name, lease.lease_id, deadline).await.map_err(|error| error.to_string())
            }
            Ok(Acquisition::Contended(contention)) => Err(format!("{contention:?}")),
            Err(error) => Err(error.to_string()),
        }
    };
    daemon.call(call).await.unwrap_or(Err("the daemon died".to_owned())).map(|_| ())
}
