//! [`Crowd`]: clients at all daemons that use one counter and one lock of each kind at full speed. They come
//! in bursts, because a whole run at that speed would take minutes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use majorityd_engine::kv::{Mutation, Write, WriteResult, Written};
use majorityd_engine::lock::Terms;
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{Key, LockName, NumberedId, RequestId};
use parking_lot::Mutex;

use super::keys;
use super::locks::{LockClient, LockClients};
use super::queues::insist;
use crate::history::Outcome;
use crate::history::key::{KeyReply, KeyRequest};
use crate::invariants::counter::CounterNotes;
use crate::random::Random;
use crate::world::ENVIRONMENT;

/// The key that the crowd adds to.
pub const COUNTER: &str = "crowd";
/// First number for these clients.
const CLIENTS: u32 = 1_000;
/// More than a key has request ids.
const COUNTING_CLIENTS: usize = 160;
const SENDS_MAX: u32 = 3;
const BURSTS: u32 = 3;
const BURST: Duration = Duration::from_millis(500);

/// What these clients share.
pub struct Crowd {
    clients: Arc<LockClients>,
    bursts: Vec<Range<Moment>>,
    notes: Mutex<CounterNotes>,
}

#[derive(Clone, Copy)]
enum Subject {
    Counter,
    ExclusiveLock,
    Semaphore,
    SharedLock,
}

fn counter() -> Key {
    Key::parse(COUNTER).expect("a good name")
}

impl Crowd {
    /// Starts the clients.
    pub fn start(clients: &Arc<LockClients>) -> Arc<Self> {
        let LockClients { world, judge, options, .. } = &**clients;
        let starts = (0..BURSTS).map(|burst| world.now() + options.faults_for * burst / BURSTS);
        let bursts = starts.map(|start| start..start + BURST).collect();
        let crowd = Arc::new(Self { clients: clients.clone(), bursts, notes: Mutex::default() });
        let locks = [Subject::ExclusiveLock, Subject::Semaphore, Subject::SharedLock].repeat(options.daemons);
        for (number, subject) in
            (CLIENTS..).zip([Subject::Counter; COUNTING_CLIENTS].into_iter().chain(locks))
        {
            judge.progress(|progress| progress.begin(number));
            world.spawn(ENVIRONMENT, crowd.clone().live(number, subject).boxed());
        }
        crowd
    }

    /// Compares the counter with the answers.
    pub async fn finish(self: Arc<Self>) {
        let entry =
            insist(
                &self.clients,
                |daemon, deadline| async move { daemon.keys.get(&counter(), deadline).await },
            );
        let total = entry.await.and_then(|entry| str::from_utf8(&entry.data).ok()?.parse().ok());
        let judge = &self.clients.judge;
        let notes = self.notes.lock();
        judge.log(format_args!("crowd: {notes}"));
        judge.expect(notes.judge(total.unwrap_or(0)));
    }

    async fn live(self: Arc<Self>, number: u32, subject: Subject) {
        let LockClients { world, judge, .. } = &*self.clients;
        let mut client = LockClient::new(&self.clients, number);
        for burst in &self.bursts {
            world.sleep_until(burst.start).await;
            while world.now() < burst.end {
                self.call(&mut client, subject).await;
                world.sleep(Duration::from_millis(1)).await;
            }
        }
        judge.progress(|progress| progress.end(number));
    }

    async fn call(self: &Arc<Self>, client: &mut LockClient, subject: Subject) {
        let terms = Terms::exclusive(Duration::from_secs(1));
        let (name, terms) = match subject {
            Subject::Counter => return self.increment(client).await,
            Subject::ExclusiveLock => ("exclusive", terms),
            Subject::Semaphore => ("semaphore", Terms { limit: 4, ..terms }),
            Subject::SharedLock => ("shared", Terms { is_shared: client.random.chance(95), ..terms }),
        };
        if let Some(daemon) = client.another_daemon() {
            client.work_briefly(&daemon, &LockName::parse(name).expect("a good name"), terms).await;
        }
    }

    async fn increment(self: &Arc<Self>, client: &mut LockClient) {
        let call = self.notes.lock().begin();
        let write = Write::Increment { delta: CounterNotes::delta(call), initial: 0, ttl: None };
        let daemons = &self.clients.daemons;
        let random = &mut client.random;
        let is_plain = client.number.is_multiple_of(2);
        if is_plain && random.chance(10) {
            // Without an id, a client may send a write only once.
            self.send(call, write.into(), random).await;
            return;
        }
        let numbered = NumberedId { caller: client.number.into(), number: call as u64 + 1 };
        let id = if is_plain { RequestId(0, call as u64) } else { numbered.into() };
        let mut mutation = Mutation { request: Some(id), ..write.into() };
        if random.chance(5) {
            let crowd = self.clone();
            let late = mutation.clone();
            let mut own = Random::new(random.bits());
            daemons.leave_behind(random, async move { crowd.send(call, late, &mut own).await });
            mutation.is_repeat = true;
        }
        for _ in 0..SENDS_MAX {
            // Some answers get lost.
            if self.send(call, mutation.clone(), random).await && random.chance(90) {
                return;
            }
            mutation.is_repeat = true;
            self.clients.world.sleep(Duration::from_millis(random.magnitude(10))).await;
        }
    }

    /// Sends one copy of a call. Returns whether it has succeeded.
    async fn send(&self, call: usize, mutation: Mutation, random: &mut Random) -> bool {
        let LockClients { daemons, judge, .. } = &*self.clients;
        let Some(daemon) = daemons.pick(random) else { return false };
        let deadline = daemon.now() + Duration::from_secs(10);
        self.notes.lock().on_sent(call);
        match keys::make(daemon, counter(), KeyRequest::Write(mutation), deadline).await {
            Outcome::Answered(KeyReply::Written(Written {
                result: WriteResult::Counted { number, .. },
                ..
            })) => {
                judge.expect(self.notes.lock().on_answer(call, number));
                return true;
            }
            Outcome::Answered(other) => judge.violated(format!("increment {call} has the answer {other:?}")),
            Outcome::NotApplied(_) => self.notes.lock().on_not_applied(call),
            Outcome::UnderWay | Outcome::Unknown(_) => {}
        }
        false
    }
}
