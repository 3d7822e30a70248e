//! Queues in the simulation: what all their clients share. [`item_history`](crate::invariants::item_history)
//! checks the recorded calls at the end of a run.

use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, Either};
use majorityd_engine::queue::{
    Extended, Leased, Nack, QueueError, QueueOptions, QueueOptionsPatch, Queues, ReserveRequest, Reserved,
    Settled,
};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::QueueName;
use majorityd_engine::types::token::Token;

use super::locks::LockClients;
use crate::history::item::{ItemReply, ItemRequest, delivery, outcome_of};
use crate::history::{CallId, Outcome};
use crate::invariants::{ClientEvent, ClientLease, Leasable};
use crate::judge::Judge;
use crate::random::Random;
use crate::world::World;
use crate::world::daemon::{SimDaemon, SimDaemons};
use crate::world::options::QueueWorkload;

/// Calls that the client cancels halfway, in percent.
const IMPATIENT: u64 = 5;
/// Calls that the client cancels when they wait for the first time, or the second, and so on, in percent.
const INTERRUPTED: u64 = 6;
/// Calls with a deadline of a few milliseconds, in percent.
const HURRIED: u64 = 6;
/// How long consumers wait for one item.
pub const WAIT: Duration = Duration::from_secs(3);
/// Longer than any deadline plus any pause, so every call is answered by then.
const PATIENCE: Duration = Duration::from_secs(60);

/// Name of a queue of the run.
pub fn name(number: u64) -> QueueName {
    QueueName::parse(&format!("q{number}")).expect("a good name")
}

/// Repeats a call until it succeeds, at a time without faults.
pub async fn insist<T, E, F>(
    clients: &LockClients,
    call: impl FnOnce(Arc<SimDaemon>, Moment) -> F + Clone,
) -> T
where
    T: Send + 'static,
    E: Send + 'static,
    F: Future<Output = Result<T, E>> + Send + 'static,
{
    loop {
        let daemon = clients.daemons.living()[0].clone();
        if let Some(Ok(answer)) = daemon.call(call.clone()(daemon.clone(), daemon.now() + WAIT)).await {
            return answer;
        }
        clients.world.sleep(WAIT).await;
    }
}

/// What producers, consumers and operators of queues have in common.
pub struct SimQueueClient {
    /// The simulated world.
    pub world: World,
    /// Checks what the client reports.
    pub judge: Arc<Judge>,
    /// The daemons that the client calls.
    pub daemons: Arc<SimDaemons>,
    /// Number of the client.
    pub client: u32,
    /// Random generator of the client.
    pub random: Random,
    /// Workload of the run.
    pub work: QueueWorkload,
}

/// An item that a client has leased.
#[derive(Clone, Debug)]
pub struct HeldItem {
    /// Queue of the item.
    pub queue: QueueName,
    /// Name of the item in the history.
    pub item: String,
    /// The item as the daemon delivered it.
    pub reserved: Reserved,
    /// Until when the client relies on the lease, by the world's clock.
    pub until: Moment,
}

impl HeldItem {
    /// Identifies the lease in calls.
    pub fn lease(&self) -> Leased {
        Leased { id: self.reserved.id.clone(), lease_id: self.reserved.lease_id }
    }

    fn name(&self) -> Leasable {
        Leasable::Item(self.queue.clone(), self.reserved.id.clone())
    }

    fn token(&self) -> Token {
        self.reserved.token
    }
}

impl SimQueueClient {
    /// Creates a client with a number that no other has.
    pub fn new(
        world: &World,
        client: u32,
        judge: &Arc<Judge>,
        daemons: &Arc<SimDaemons>,
        work: &QueueWorkload,
    ) -> Self {
        let judge = judge.clone();
        let daemons = daemons.clone();
        Self { world: world.clone(), judge, daemons, client, random: world.fork(), work: work.clone() }
    }

    /// Adds a line to the trace.
    pub fn log(&self, message: std::fmt::Arguments<'_>) {
        self.judge.log(format_args!("client {}  {message}", self.client));
    }

    /// Records what the client is doing. It is reported if the client never finishes.
    pub fn set_activity(&self, what: String) {
        let now = self.world.now();
        self.judge.progress(|progress| progress.set_activity(self.client, now, what));
    }

    /// Picks a queue.
    pub fn queue(&mut self) -> QueueName {
        name(self.random.below(self.work.queues))
    }

    /// Picks a running daemon. If there is none, waits a moment and returns `None`.
    pub async fn daemon(&mut self) -> Option<Arc<SimDaemon>> {
        let picked = self.daemons.pick(&mut self.random);
        if picked.is_none() {
            self.world.sleep(Duration::from_millis(100)).await;
        }
        picked
    }

    /// Draws a deadline for a call, by the daemon's clock.
    pub fn deadline(&mut self, daemon: &SimDaemon) -> Moment {
        if self.random.chance(HURRIED) {
            return daemon.now() + Duration::from_micros(self.random.below(25_000));
        }
        let longest = if self.random.chance(15) { 30_000 } else { 4_000 };
        daemon.now() + Duration::from_millis(50 + self.random.below(longest))
    }

    /// Pauses between two calls, often only briefly, so that calls of several clients overlap.
    pub async fn rest(&mut self, longest: Duration) {
        let longest = if self.random.chance(30) { Duration::from_millis(3) } else { longest };
        let pause = Duration::from_micros(self.random.below(longest.as_micros() as u64));
        self.world.sleep(pause).await;
    }

    /// Calls a daemon. Returns `None` if the daemon died or the client cancelled the call.
    pub async fn call<T, C, F>(&mut self, daemon: &SimDaemon, call: C) -> Option<T>
    where
        T: Send + 'static,
        C: FnOnce(Queues) -> F,
        F: Future<Output = T> + Send + 'static,
    {
        let patience = if self.random.chance(IMPATIENT) {
            Duration::from_millis(self.random.below(20))
        } else {
            PATIENCE
        };
        let mut waits = if self.random.chance(INTERRUPTED) { self.random.below(8) } else { u64::MAX };
        let mut call = call(daemon.queues.clone()).boxed();
        let answer = daemon.call(future::poll_fn(move |context| match call.poll_unpin(context) {
            Poll::Pending if waits == 0 => Poll::Ready(None),
            poll => {
                waits = waits.saturating_sub(1);
                poll.map(Some)
            }
        }));
        match future::select(answer.boxed(), self.world.sleep(patience)).await {
            Either::Left((answer, _)) => answer.flatten(),
            Either::Right(_) => None,
        }
    }

    /// The same client, to repeat a call while it still runs.
    pub fn twin(&self) -> Self {
        Self::new(&self.world, self.client, &self.judge, &self.daemons, &self.work)
    }

    /// Waits for an item, without a record in the history. Returns it with the end of its lease by the world's clock.
    pub async fn reserve_one(&mut self, queue: QueueName) -> Option<(Reserved, Moment)> {
        let daemon = self.daemon().await?;
        let request =
            ReserveRequest { queue, max_items: 1, lease_ttl: Some(self.ttl()), wait: WAIT, consumer: None };
        let deadline = daemon.now() + 2 * WAIT;
        let answer =
            self.call(&daemon, |queues| async move { queues.reserve(request, deadline).await }).await;
        let Some(item) = answer.and_then(|answer| answer.ok()?.pop()) else {
            self.rest(WAIT).await;
            return None;
        };
        let until = daemon.clock.global(item.valid_until);
        Some((item, until))
    }

    /// Records the start of a call.
    pub fn begin(&self, item: &str, asked: ItemRequest) -> CallId {
        let now = self.world.now();
        self.judge.queues(|notes| notes.items.begin(item, self.client, asked, now))
    }

    /// Records the outcome of a call.
    pub fn end(&self, call: CallId, outcome: Outcome<ItemReply>) {
        let now = self.world.now();
        self.judge.queues(|notes| notes.items.end(call, outcome, now));
    }

    /// Records that a daemon delivered an item. Returns `None` if no client can have put this item.
    pub fn takes(
        &self,
        daemon: &SimDaemon,
        queue: &QueueName,
        start: Moment,
        reserved: Reserved,
    ) -> Option<HeldItem> {
        let until = daemon.clock.global(reserved.valid_until);
        let Some((item, reply)) = delivery(&reserved, until) else {
            self.judge
                .violated(format!("client {} got an item that no client put: {reserved:?}", self.client));
            return None;
        };
        self.log(format_args!("has {item} with token {}, attempt {}", reply.token, reply.attempt));
        let now = self.world.now();
        self.judge.queues(|notes| {
            let call = notes.items.begin(&item, self.client, ItemRequest::Lease, start);
            notes.items.end(call, Outcome::Answered(ItemReply::Leased(reply)), now);
        });
        let held = HeldItem { queue: queue.clone(), item, reserved, until };
        self.relies(&held);
        Some(held)
    }

    /// Reports that the client relies on the lease until `held.until`.
    pub fn relies(&self, held: &HeldItem) {
        self.judge.observe(&ClientEvent::Holds(ClientLease {
            client: self.client,
            name: held.name(),
            lease: held.reserved.lease_id,
            token: held.token(),
            until: held.until,
            limit: 1,
            is_shared: false,
            above_all_since: Moment::FAR,
        }));
    }

    /// Reports that the client no longer relies on the lease.
    pub fn lets_go(&self, held: &HeldItem) {
        self.judge.observe(&ClientEvent::StopsRelying {
            client: self.client,
            name: held.name(),
            token: held.token(),
            reserved_until: Moment::ZERO,
        });
    }

    /// Records how an ack, nack or extension ended.
    pub fn settled(
        &self,
        held: &HeldItem,
        call: CallId,
        result: Option<Result<Settled, QueueError>>,
    ) -> Option<Settled> {
        let outcome = match &result {
            Some(Ok(settled)) => Outcome::Answered(ItemReply::Settled(*settled)),
            Some(Err(error)) => outcome_of(error),
            None => Outcome::Unknown("no answer".into()),
        };
        self.end(call, outcome);
        let settled = result.and_then(Result::ok)?;
        // Whatever the answer was, the lease has ended.
        self.judge.observe(&ClientEvent::LeaseEnded { name: held.name(), lease: held.reserved.lease_id });
        Some(settled)
    }

    /// Acks or nacks items of one queue in one call. Returns the answer for each item, if there was
    /// one.
    pub async fn settle(&mut self, all: &[HeldItem], nack: Option<Option<Duration>>) -> Vec<Option<Settled>> {
        let Some(first) = all.first() else { return Vec::new() };
        let Some(daemon) = self.daemon().await else { return vec![None; all.len()] };
        let asked = |held: &HeldItem| match nack {
            None => ItemRequest::Ack(held.token()),
            Some(delay) => ItemRequest::Nack(held.token(), delay),
        };
        let calls: Vec<CallId> = all.iter().map(|held| self.begin(&held.item, asked(held))).collect();
        all.iter().for_each(|held| self.lets_go(held));
        let queue = first.queue.clone();
        let deadline = self.deadline(&daemon);
        let leases: Vec<Leased> = all.iter().map(HeldItem::lease).collect();
        let answer = self
            .call(&daemon, |queues| async move {
                let Some(delay) = nack else { return queues.ack(&queue, leases, deadline).await };
                let reason = "not now".to_owned();
                let nack = |lease| Nack {
                    lease,
                    delay,
                    reason: reason.clone(),
                    without_attempt: false,
                    is_dead: false,
                    details: None,
                };
                queues.nack(&queue, leases.into_iter().map(nack).collect(), deadline).await
            })
            .await;
        let results = self.one_each(answer, all.len());
        let ended = all.iter().zip(calls).zip(results);
        ended.map(|((held, call), result)| self.settled(held, call, result)).collect()
    }

    /// Extends leases of items of one queue in one call. Returns the items that the client still
    /// has.
    pub async fn extend(&mut self, all: Vec<HeldItem>) -> Vec<HeldItem> {
        let Some(queue) = all.first().map(|held| held.queue.clone()) else { return all };
        let Some(daemon) = self.daemon().await else { return all };
        let ttl = self.random.chance(40).then(|| self.ttl());
        self.leave_extension_behind(&all[0]);
        let asked = |held: &HeldItem| ItemRequest::Extend(held.token(), ttl);
        let calls: Vec<CallId> = all.iter().map(|held| self.begin(&held.item, asked(held))).collect();
        let leases = all.iter().map(HeldItem::lease).collect();
        let deadline = self.deadline(&daemon);
        let answer = self
            .call(&daemon, |queues| async move { queues.extend(&queue, leases, ttl, None, deadline).await })
            .await;
        let results = self.one_each(answer, all.len());
        let mut kept = Vec::new();
        for ((mut held, call), result) in all.into_iter().zip(calls).zip(results) {
            match result {
                Some(Ok(Extended::Until { valid_until, .. })) => {
                    held.until = held.until.max(daemon.clock.global(valid_until));
                    self.end(call, Outcome::Answered(ItemReply::Until(held.until)));
                    self.relies(&held);
                    kept.push(held);
                }
                Some(Ok(Extended::Lost(settled))) => {
                    self.lets_go(&held);
                    self.settled(&held, call, Some(Ok(settled)));
                }
                Some(Err(error)) => {
                    self.end(call, outcome_of(&error));
                    kept.push(held);
                }
                None => {
                    self.end(call, Outcome::Unknown("no answer".into()));
                    kept.push(held);
                }
            }
        }
        kept
    }

    fn leave_extension_behind(&mut self, held: &HeldItem) {
        let Some(at) = self.daemons.pick_hanging(&mut self.random) else { return };
        let queue = held.queue.clone();
        let leases = vec![held.lease()];
        let ttl = Some(self.ttl());
        let call = self.begin(&held.item, ItemRequest::Extend(held.token(), ttl));
        self.end(call, Outcome::Unknown("left behind".into()));
        self.daemons.leave_behind(&mut self.random, async move {
            let queues = at.queues.clone();
            let deadline = at.now() + Duration::from_secs(2);
            at.call(async move { queues.extend(&queue, leases, ttl, None, deadline).await }).await
        });
    }

    /// Draws the length of a lease.
    pub fn ttl(&mut self) -> Duration {
        Duration::from_millis(300 + self.random.below(3_000))
    }

    /// Checks that an answer has one result for each item.
    pub fn one_each<T>(&self, answer: Option<Vec<T>>, count: usize) -> Vec<Option<T>> {
        match answer {
            Some(results) if results.len() == count => results.into_iter().map(Some).collect(),
            Some(results) => {
                let message =
                    format!("client {} sent {count} items and got {} results", self.client, results.len());
                self.judge.violated(message);
                Vec::new()
            }
            None => (0..count).map(|_| None).collect(),
        }
    }
}

/// Gives each queue its settings before any fault is injected.
pub async fn configure(daemon: Arc<SimDaemon>, judge: Arc<Judge>, work: QueueWorkload) {
    let QueueOptions { lease_ttl, max_attempts, backoff_min, backoff_max, max_items, done_retention, .. } =
        work.options;
    for queue in (0..work.queues).map(name) {
        let patch = QueueOptionsPatch {
            lease_ttl: Some(lease_ttl),
            max_attempts: Some(max_attempts),
            backoff_min: Some(backoff_min),
            backoff_max: Some(backoff_max),
            max_items: Some(max_items),
            done_retention: Some(done_retention),
            ..QueueOptionsPatch::default()
        };
        let workflows = daemon.workflows.clone();
        let deadline = daemon.now() + PATIENCE;
        let call = async move { workflows.configure_queue(&queue, patch, deadline).await };
        match daemon.call(call).await {
            Some(Ok(options)) if options == work.options => {}
            other => judge.violated(format!("a queue can't be configured at the start: {other:?}")),
        }
    }
}
