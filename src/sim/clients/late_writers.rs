//! [`LateWriters`]: clients that write one key under more locks than it has fences, and often write again after their
//! release. No write may follow one of a later holder, and no holder may be refused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use majorityd_engine::kv::{Fence, Mutation, Write, WriteResult, Written};
use majorityd_engine::lock::{AcquireRequest, Acquisition, Terms};
use majorityd_engine::runtime::Moment;
use majorityd_engine::runtime::tiny_limits::capacity;
use majorityd_engine::types::ids::{Key, LockName};
use majorityd_engine::types::limits::FENCES_MAX;
use majorityd_engine::types::token::Token;
use parking_lot::Mutex;

use super::keys;
use super::locks::LockClients;
use crate::history::Outcome;
use crate::history::key::{KeyReply, KeyRequest};
use crate::random::Random;
use crate::world::ENVIRONMENT;

/// The key that they write.
pub const SHARED_KEY: &str = "late";
/// First number for these clients.
const CLIENTS: u32 = 700;
/// How many locks they acquire together in a run.
const TURNS: usize = 150;
const PATIENCE: Duration = Duration::from_secs(5);

/// What these clients share.
pub struct LateWriters {
    clients: Arc<LockClients>,
    turns: AtomicUsize,
    /// The writes that have succeeded, each with its version.
    writes: Mutex<Vec<(Fence, Token)>>,
}

impl LateWriters {
    /// Starts the clients.
    pub fn start(clients: &Arc<LockClients>) {
        let writers =
            Arc::new(Self { clients: clients.clone(), turns: AtomicUsize::new(0), writes: Mutex::default() });
        for number in CLIENTS..CLIENTS + 3 {
            clients.judge.progress(|progress| progress.begin(number));
            clients.world.spawn(ENVIRONMENT, writers.clone().live(number, clients.world.fork()).boxed());
        }
    }

    async fn live(self: Arc<Self>, number: u32, mut random: Random) {
        let LockClients { world, judge, faults_over, .. } = &*self.clients;
        while let turn @ ..TURNS = self.turns.fetch_add(1, Ordering::Relaxed)
            && !faults_over.load(Ordering::Relaxed)
        {
            let name = format!("late/{}", turn % (capacity(FENCES_MAX) * 3 / 2 + 1));
            self.hold(LockName::parse(&name).expect("a good name"), &mut random).await;
            world.sleep(Duration::from_millis(random.magnitude(10))).await;
        }
        judge.progress(|progress| progress.end(number));
    }

    async fn hold(self: &Arc<Self>, name: LockName, random: &mut Random) {
        let LockClients { world, daemons, .. } = &*self.clients;
        let Some(daemon) = daemons.pick(random) else { return };
        let terms = Terms::exclusive(Duration::from_secs(2));
        let request =
            AcquireRequest { name, owner: None, terms, wait: Duration::ZERO, rank: None, attributes: vec![] };
        let locks = daemon.locks.clone();
        let deadline = daemon.now() + PATIENCE;
        let acquired = daemon.call(async move { locks.acquire(request, deadline).await }).await;
        let Some(Ok(Acquisition::Acquired(lease))) = acquired else { return };
        let fence = Fence { lock: lease.name.clone(), token: lease.token };
        // Others write meanwhile, so the key may need the lock's confirmation.
        world.sleep(Duration::from_millis(random.magnitude(10))).await;
        self.write(fence.clone(), daemon.clock.global(lease.valid_until), random).await;
        if random.chance(40) {
            let writers = self.clone();
            let mut own = Random::new(random.bits());
            daemons.leave_behind(random, async move { writers.write(fence, Moment::ZERO, &mut own).await });
        }
        let locks = daemon.locks.clone();
        let deadline = daemon.now() + PATIENCE;
        daemon.call(async move { locks.release(&lease.name, lease.lease_id, deadline).await }).await;
    }

    /// The writer holds its lock `until` then.
    async fn write(&self, fence: Fence, until: Moment, random: &mut Random) {
        let LockClients { world, daemons, judge, .. } = &*self.clients;
        let Some(daemon) = daemons.pick(random) else { return };
        let key = Key::parse(SHARED_KEY).expect("a good name");
        let mutation = Mutation {
            fence: Some(fence.clone()),
            ..Write::Increment { delta: 1, initial: 0, ttl: None }.into()
        };
        let deadline = daemon.now() + PATIENCE;
        let outcome = keys::make(daemon, key, KeyRequest::Write(mutation), deadline).await;
        judge.log(format_args!("a write with {fence:?}: {outcome:?}"));
        match outcome {
            Outcome::Answered(KeyReply::Written(Written {
                result: WriteResult::Counted { version, .. },
                ..
            })) => {
                let mut writes = self.writes.lock();
                let contradicts = |(other, at): &&(Fence, Token)| {
                    other.lock == fence.lock
                        && other.token != fence.token
                        && (other.token < fence.token) != (*at < version)
                };
                if let Some((other, _)) = writes.iter().find(contradicts) {
                    judge
                        .violated(format!("of {fence:?} and {other:?}, the earlier holder has written last"));
                }
                writes.push((fence, version));
            }
            Outcome::Answered(other) if world.now() < until => {
                judge.violated(format!("the holder of {fence:?} has got {other:?}"));
            }
            _ => {}
        }
    }
}
