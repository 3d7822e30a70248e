//! [`Timers`]: checks that a TTL and a delay end neither early nor late, whatever happens to the nodes
//! meanwhile.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use majorityd_engine::kv::{Precondition, Write};
use majorityd_engine::queue::{ItemContent, NewItem, QueueOptionsPatch, ReserveRequest};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{Key, QueueName};

use super::locks::LockClients;
use crate::world::daemon::SimDaemon;
use crate::world::host::Host;

/// How late a timer may be after everything has healed.
pub const LATE_MAX: Duration = Duration::from_secs(2);
/// Covers clocks that are 0.1 % fast, and the time that a call takes.
const EARLY_MARGIN: Duration = Duration::from_secs(1);
/// How long clocks are wrong.
const WRONG_FOR: Duration = Duration::from_secs(8);
/// A smaller error is not told apart from a pause, and moves timers by as much.
const WRONG_MS_MIN: i64 = 30_000;
const PATIENCE: Duration = Duration::from_secs(10);

/// A key with a TTL and a delayed item. No other client uses them.
pub struct Timers {
    clients: Arc<LockClients>,
    /// The timers end between these moments.
    due: (Moment, Moment),
    /// Whether a check fails if it gets no answer.
    needs_answers: bool,
}

fn key() -> Key {
    Key::parse("timer").expect("a good name")
}

fn queue() -> QueueName {
    QueueName::parse("timer").expect("a good name")
}

impl Timers {
    /// Starts the timers. All nodes must work at this time.
    pub async fn start(clients: Arc<LockClients>, length: Duration) -> Self {
        let daemon = clients.daemons.living()[0].clone();
        let began = clients.world.now();
        let keys = daemon.keys.clone();
        let queues = daemon.queues.clone();
        let deadline = daemon.now() + PATIENCE;
        let workflows = daemon.workflows.clone();
        let call = async move {
            let set = Write::Set { data: "x".into(), ttl: Some(length), precondition: Precondition::None };
            keys.write(&key(), set.into(), deadline).await.map_err(|error| error.to_string())?;
            let patch = QueueOptionsPatch { done_retention: Some(Duration::ZERO), ..Default::default() };
            workflows.configure_queue(&queue(), patch, deadline).await.map_err(|error| error.to_string())?;
            let item = NewItem { id: None, content: ItemContent::default(), delay: length };
            let put = queues.put(&queue(), vec![item], deadline).await.and_then(|mut put| put.remove(0));
            put.map_err(|error| error.to_string())
        };
        match daemon.call(call).await {
            Some(Ok(_)) => {}
            other => clients.judge.violated(format!("timers can't be started: {other:?}")),
        }
        let due = (began + length, clients.world.now() + length);
        Self { clients, due, needs_answers: false }
    }

    /// For times in which all nodes work: a check that gets no answer fails.
    fn needing_answers(self) -> Self {
        Self { needs_answers: true, ..self }
    }

    /// Waits until shortly before the timers are due, and checks that they still run.
    pub async fn check_not_early(&self) {
        self.clients.world.sleep_until(Moment::ZERO + (self.due.0.since(Moment::ZERO) - EARLY_MARGIN)).await;
        let ended = self.ended().await;
        if self.clients.world.now() + EARLY_MARGIN / 2 < self.due.0 && ended.contains(&Some(true)) {
            self.clients.judge.violated(format!("a timer has ended early; TTL and delay: {ended:?}"));
        }
    }

    /// Waits until the timers are this late, and checks that they have ended.
    pub async fn check_not_late(&self, late: Duration) {
        self.clients.world.sleep_until(self.due.1 + late).await;
        let ended = self.ended().await;
        if ended.contains(&Some(false)) {
            self.clients
                .judge
                .violated(format!("a timer is {late:?} late; TTL and delay have ended: {ended:?}"));
        }
    }

    /// Removes key and queue. Returns whether that has succeeded.
    pub async fn remove(&self) -> bool {
        let daemon = self.daemon();
        let keys = daemon.keys.clone();
        let queues = daemon.queues.clone();
        let deadline = daemon.now() + PATIENCE;
        let call = async move {
            keys.write(&key(), Write::Delete { version: None }.into(), deadline).await.is_ok()
                && queues.delete(&queue(), deadline).await.is_ok()
        };
        daemon.call(call).await == Some(true)
    }

    fn daemon(&self) -> Arc<SimDaemon> {
        self.clients.daemons.living()[0].clone()
    }

    /// Whether the TTL and the delay have ended; `None` if the cluster does not serve.
    async fn ended(&self) -> [Option<bool>; 2] {
        let daemon = self.daemon();
        let keys = daemon.keys.clone();
        let queues = daemon.queues.clone();
        let deadline = daemon.now() + PATIENCE;
        let call = async move {
            let is_absent = keys.get(&key(), deadline).await.ok().map(|entry| entry.is_none());
            let request = ReserveRequest {
                queue: queue(),
                max_items: 1,
                lease_ttl: Some(LATE_MAX),
                wait: Duration::ZERO,
                consumer: None,
            };
            let is_reserved = queues.reserve(request, deadline).await.ok().map(|items| !items.is_empty());
            [is_absent, is_reserved]
        };
        let ended = daemon.call(call).await.unwrap_or_default();
        if self.needs_answers && ended.contains(&None) {
            self.clients.judge.violated(format!("timers can't be read; TTL and delay: {ended:?}"));
        }
        ended
    }
}

/// Sets the clocks of all nodes, of all daemons, or both wrong for a while, by up to eight years. Timers
/// that start meanwhile must end on time after the correction.
pub async fn outlast_wrong_clocks(clients: Arc<LockClients>, hosts: Vec<Arc<Host>>) {
    let world = clients.world.clone();
    let mut random = clients.world.fork();
    let off = (WRONG_MS_MIN + random.magnitude(38) as i64) * if random.chance(50) { 1 } else { -1 };
    let (of_nodes, of_daemons) = [(off, off), (off, 0), (0, off)][random.index(3)];
    let set = |of_nodes, of_daemons| {
        clients
            .judge
            .log(format_args!("nodes' clocks are off by {of_nodes} ms, daemons' by {of_daemons} ms"));
        hosts.iter().for_each(|host| host.set_clock(of_nodes));
        world.shift_daemons(of_daemons);
    };
    set(of_nodes, of_daemons);
    world.sleep(WRONG_FOR / 2).await;
    let timers = Timers::start(clients.clone(), 2 * WRONG_FOR).await.needing_answers();
    world.sleep(WRONG_FOR / 2).await;
    set(0, 0);
    clients.judge.clocks_caught_up.store(of_nodes < 0, Ordering::Relaxed);
    timers.check_not_early().await;
    timers.check_not_late(LATE_MAX + LATE_MAX).await;
    if !timers.remove().await {
        clients.judge.violated("calls fail after the clocks were corrected".to_owned());
    }
}

/// Lets the clocks of a minority jump past the end of running timers. The timers must not end early, and
/// calls must still succeed.
pub async fn outlast_jumping_minority(clients: Arc<LockClients>, hosts: Vec<Arc<Host>>) {
    let mut random = clients.world.fork();
    let timers = Timers::start(clients.clone(), WRONG_FOR).await.needing_answers();
    clients.world.sleep(WRONG_FOR / 2).await;
    for node in random.pick(hosts.len(), (hosts.len() - 1) / 2) {
        let off = WRONG_MS_MIN + random.magnitude(38) as i64;
        clients.judge.log(format_args!("FAULT     the clock of listed node {node} is off by {off} ms"));
        hosts[node].set_clock(off);
    }
    timers.check_not_early().await;
    if !timers.remove().await {
        clients.judge.violated("calls fail after the clocks of a minority have jumped".to_owned());
    }
}
