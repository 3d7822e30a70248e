//! [`Registers`]: changes and reads of all registers of one kind.
//!
//! Changes of one register that wait in this daemon are applied together, in order, in one round.
//! Reads without a change in their way are answered by batch reads (`read_batcher`).

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{self, Either};

use super::Ages;
use super::cancellation::Cancellation;
use super::change_queue::QueuedChange;
use super::error::RegisterError;
use super::in_turns::{InTurns, RoundTime};
use super::kind::Kind;
use super::proposer::{Proposer, RoundChange};
use super::read_batcher::{self, PendingRead, ReadBatcher};
use super::round_runner::RoundRunner;
use super::shards::Shards;
use crate::consensus::cluster::{Cluster, Stall};
use crate::consensus::driver::Resume;
use crate::consensus::machine::Machine as _;
use crate::consensus::turn::Turn;
use crate::node::admission::MemoryNeed;
use crate::node::operation::{RegisterKey, Urgency};
use crate::runtime::{Moment, mutant};
use crate::types::ids::NodeIndex;
use crate::types::limits;
use crate::types::token::Ballot;

pub use super::change_queue::{ChangeOptions, ChangeResult, Committed, PendingChange};

/// All registers of one kind. Cheap to clone.
pub struct Registers<K: Kind> {
    pub(super) runner: Arc<RoundRunner<K>>,
    reads: Arc<ReadBatcher<K>>,
}

/// An agreed value, as a read found it.
#[derive(Debug)]
pub struct Observed<V> {
    /// The value; the default for "absent".
    pub value: V,
    /// The ballot of the attempt that made the value; [`Ballot::ZERO`] for "absent".
    pub vid: Ballot,
    /// The ages of the value's stamps. An estimate for people and for timers.
    pub ages: Ages,
    /// The nodes that showed the value.
    pub nodes: Vec<NodeIndex>,
}

/// Enqueued changes, and the register's name if a round for them must be started.
type Enqueued<A, const N: usize> = ([PendingChange<A>; N], Option<Arc<str>>);

/// Rounds of several registers that start together. Each node receives their operations in the
/// order in which the changes were enqueued. So a reader that sees one of the changes also sees all
/// before it.
#[derive(Default)]
#[must_use = "the changes wait until the rounds are started"]
pub struct OrderedRounds {
    names: Vec<Arc<str>>,
    /// One of the values is too large to travel with others.
    has_large: bool,
}

impl<K: Kind> Clone for Registers<K> {
    fn clone(&self) -> Self {
        Self { runner: self.runner.clone(), reads: self.reads.clone() }
    }
}

impl<K: Kind> Registers<K> {
    /// The registers of kind `K` on a cluster. A round without a quorum is given up after
    /// `patience`.
    pub fn new(cluster: Arc<Cluster>, patience: Duration) -> Self {
        cluster.header_rules.add(K::LETTER, std::any::type_name::<K>(), super::kind::header_in::<K>);
        let reads = ReadBatcher::new(cluster.clone());
        Self {
            runner: Arc::new(RoundRunner {
                shards: Shards::new(cluster.warm.clone()),
                cluster,
                patience,
                starts: Default::default(),
            }),
            reads,
        }
    }

    /// The cluster that stores the registers.
    pub fn cluster(&self) -> &Arc<Cluster> {
        &self.runner.cluster
    }

    /// A [`RegisterError::NoQuorum`] that describes the current problems of the nodes.
    pub fn no_quorum(&self) -> RegisterError {
        self.runner.no_quorum()
    }

    /// The same for a step that has not finished, if the caller does not know why.
    pub fn unfinished(&self) -> RegisterError {
        RegisterError::stalled(self.cluster(), Stall::Unexplained)
    }
}

/// Changes.
impl<K: Kind> Registers<K> {
    /// Changes a register.
    ///
    /// # Errors
    /// A [`RegisterError`], which says whether the change may have happened.
    pub async fn change(&self, name: &str, change: K::Change, deadline: Moment) -> ChangeResult<K::Answer> {
        let [pending] = self.enqueue(name, [change], deadline)?;
        self.wait(pending, deadline).await
    }

    /// Whether this daemon has no change of the register under way, and remembers none.
    pub fn is_unknown(&self, name: &str) -> bool {
        !self.runner.shards.lock(name).queues.contains_key(name)
    }

    /// Whether this daemon has no change of the register under way, and `test` holds for the value
    /// that it wrote last. Another daemon may have changed the value since.
    pub fn is_idle_with(&self, name: &str, test: impl FnOnce(&K::Value) -> bool) -> bool {
        let shard = self.runner.shards.lock(name);
        let idle = shard.queues.get(name).filter(|queue| !queue.is_running);
        idle.and_then(|queue| queue.warm.as_ref()).is_some_and(|warm| test(warm.value()))
    }

    /// Enqueues changes next to each other, so that one round applies them together if it can.
    ///
    /// # Errors
    /// [`RegisterError::Overloaded`]. Then no change is enqueued.
    pub fn enqueue<const N: usize>(
        &self,
        name: &str,
        changes: [K::Change; N],
        deadline: Moment,
    ) -> Result<[PendingChange<K::Answer>; N], RegisterError> {
        let (pending, name) = self.enqueue_unstarted(name, changes, deadline, ChangeOptions::default())?;
        self.runner.start(name);
        Ok(pending)
    }

    /// Enqueues a change with options.
    ///
    /// # Errors
    /// [`RegisterError::Overloaded`]. Then the change is not enqueued.
    pub fn enqueue_with(
        &self,
        name: &str,
        change: K::Change,
        options: ChangeOptions,
        deadline: Moment,
    ) -> Result<PendingChange<K::Answer>, RegisterError> {
        let ([pending], name) = self.enqueue_unstarted(name, [change], deadline, options)?;
        self.runner.start(name);
        Ok(pending)
    }

    /// Enqueues a change whose round starts together with the others in `ordered`.
    ///
    /// # Errors
    /// [`RegisterError::Overloaded`]. Then the change is not enqueued.
    pub fn enqueue_ordered(
        &self,
        ordered: &mut OrderedRounds,
        name: &str,
        change: K::Change,
        options: ChangeOptions,
        deadline: Moment,
    ) -> Result<PendingChange<K::Answer>, RegisterError> {
        ordered.has_large |= options.budget_bytes() > limits::OPERATION_LARGE_BYTES / 2;
        let ([pending], name) = self.enqueue_unstarted(name, [change], deadline, options)?;
        ordered.names.extend(name);
        Ok(pending)
    }

    /// Starts rounds in their order.
    pub fn start_ordered(&self, ordered: OrderedRounds) {
        let OrderedRounds { names, has_large } = ordered;
        mutant!(PutsScattered, let names = names.into_iter().rev().collect());
        if !has_large {
            return self.runner.start(names);
        }
        // One task, because separate ones would start in any order.
        let rounds = names.into_iter().map(|name| self.runner.clone().run_apart(name));
        self.cluster().runtime.spawner.spawn(future::join_all(rounds).map(drop).boxed());
    }

    /// Enqueues changes. The caller must start the round.
    fn enqueue_unstarted<const N: usize>(
        &self,
        name: &str,
        changes: [K::Change; N],
        deadline: Moment,
        mut options: ChangeOptions,
    ) -> Result<Enqueued<K::Answer, N>, RegisterError> {
        if options.budget_bytes() > limits::BATCH_READ_SMALL_BYTES {
            self.reads.forget_size(name);
        }
        let enqueued = self.runner.now();
        let mut shard = self.runner.shards.lock(name);
        let (name, queue) = shard.queue(name);
        let waiting = queue.waiting.len();
        let max = limits::CHANGES_QUEUED_MAX;
        if waiting + N > max {
            return Err(RegisterError::Overloaded { waiting, max });
        }
        let is_next = !queue.is_running;
        let urgency = changes.iter().map(K::urgency).fold(Urgency::Normal, Urgency::max);
        let pending = changes.map(|change| {
            let (sender, result) = oneshot::channel();
            let cancellation = Arc::new(Cancellation::default());
            queue.waiting.push_back(QueuedChange {
                queued: RoundChange { change, cancellation: cancellation.clone() },
                result: sender,
                deadline,
                options: std::mem::take(&mut options),
                span: tracing::Span::current(),
            });
            PendingChange { cancellation, result, enqueued, is_next }
        });
        let was_running = std::mem::replace(&mut queue.is_running, true);
        drop(shard);
        if !is_next && urgency > Urgency::Normal {
            self.cluster().crowding.hurry(&RegisterKey::new(K::LETTER, &name), urgency);
        }
        Ok((pending, (!was_running).then_some(name)))
    }

    /// Admits a call of several changes that adds data, before its first one.
    ///
    /// # Errors
    /// [`RegisterError::NotDurable`] or [`RegisterError::OutOfMemory`].
    pub fn admit_addition(&self) -> Result<(), RegisterError> {
        if !self.cluster().durability.takes_additions() {
            return Err(RegisterError::not_durable(self.cluster()));
        }
        self.admit(MemoryNeed::Space)
    }

    /// Admits a call of several changes by the memory that it needs, before its first one.
    ///
    /// # Errors
    /// [`RegisterError::OutOfMemory`].
    pub fn admit(&self, need: MemoryNeed) -> Result<(), RegisterError> {
        if self.cluster().free_memory().admits(need) {
            Ok(())
        } else {
            Err(RegisterError::OutOfMemory { nodes: self.cluster().full_nodes() })
        }
    }

    /// Waits for the result of a change. Withdraws it if it was not sent by the deadline.
    ///
    /// # Errors
    /// A [`RegisterError`], which says whether the change may have happened.
    pub async fn wait(&self, pending: PendingChange<K::Answer>, deadline: Moment) -> ChangeResult<K::Answer> {
        let PendingChange { cancellation, mut result, enqueued, is_next } = pending;
        // A timer for each change would be 2 % of its cost. A round takes twice the patience at most, and may start late.
        if is_next && deadline >= enqueued + self.runner.patience * 3 {
            return result.await.unwrap_or(Err(RegisterError::OutcomeUnknown));
        }
        let timer = self.cluster().runtime.clock.sleep_until(deadline);
        match future::select(&mut result, timer).await {
            Either::Left((Ok(result), _)) => result,
            // The task of the round was dropped, because the runtime is stopping.
            Either::Left((Err(_), _)) => Err(RegisterError::OutcomeUnknown),
            Either::Right(_) if cancellation.withdraw() => Err(self.runner.not_sent(enqueued)),
            Either::Right(_) => match result.try_recv() {
                Ok(Some(result)) => result,
                Ok(None) | Err(_) => Err(RegisterError::OutcomeUnknown),
            },
        }
    }
}

/// Reads.
impl<K: Kind> Registers<K> {
    /// Another daemon has changed the register, so its record may be large now.
    pub fn on_changed(&self, name: &str) {
        self.reads.forget_size(name);
    }

    /// Answers a change that only reads ([`Kind::is_read`]), linearizably.
    ///
    /// If the daemon has changes of the register under way, the read waits in the queue behind
    /// them, so that it does not find their value half written. Otherwise it is answered by a batch
    /// read.
    ///
    /// # Errors
    /// A [`RegisterError`].
    pub async fn query(&self, name: &str, change: K::Change, deadline: Moment) -> ChangeResult<K::Answer> {
        debug_assert!(K::is_read(&change), "{change:?} does not only read");
        let is_busy = self.runner.shards.lock(name).queues.get(name).is_some_and(|queue| queue.is_running);
        if !is_busy
            && let Some(PendingRead { answer, is_prompt }) = self.reads.join(name, change.clone(), deadline)
        {
            let clock = &self.cluster().runtime.clock;
            let began = clock.now();
            // A timer for each read would be 2 % of its cost.
            let answer = if is_prompt && deadline >= began + read_batcher::PROMPT {
                answer.await.ok().flatten()
            } else {
                match future::select(answer, clock.sleep_until(deadline)).await {
                    Either::Left((answer, _)) => answer.ok().flatten(),
                    Either::Right(_) => return Err(self.runner.not_sent(began)),
                }
            };
            if let Some(answer) = answer {
                return Ok(Committed { answer, ballot: Ballot::ZERO, first_sent: None });
            }
        }
        self.change(name, change, deadline).await
    }

    /// Reads the value of a register, linearizably. Takes one round trip if q nodes agree.
    ///
    /// # Errors
    /// A [`RegisterError`]. At most the read has finished a write of another daemon.
    pub async fn read(&self, name: &str, deadline: Moment) -> Result<Observed<K::Value>, RegisterError> {
        let runner = &self.runner;
        let cluster = &**self.cluster();
        let key = RegisterKey::new(K::LETTER, name);
        let mut reader = Proposer::<K>::new(key, cluster.size(), cluster.proposer, Vec::new(), None);
        let started = runner.now();
        let time =
            RoundTime { started, patience: runner.patience, latest: deadline.min(started + runner.patience) };
        let first = Resume::Action(cluster.with_context(|context| reader.start(context)));
        let result = InTurns::new(self.cluster(), &mut reader).run(time, None, first, ()).await;
        match result.agreed {
            Some(agreed) => {
                runner.meter().reads.observe_duration(runner.now().since(started));
                let mut nodes = agreed.nodes;
                nodes.sort_unstable();
                Ok(Observed { value: agreed.value, vid: agreed.vid, ages: agreed.ages, nodes })
            }
            None => Err(match result.unreadable {
                Some(detail) => RegisterError::Unreadable { detail },
                None => runner.given_up(reader.is_contended()),
            }),
        }
    }

    /// Like [`Registers::read`], with ages that q nodes confirm. By these, no timer ends early.
    ///
    /// # Errors
    /// As for [`Registers::read`].
    pub async fn read_timers(
        &self,
        name: &str,
        deadline: Moment,
    ) -> Result<Observed<K::Value>, RegisterError> {
        let mut read = self.read(name, deadline).await?;
        // A read that had to finish a write has no ages.
        if read.ages.proven().len() < K::stamps(&read.value).len() {
            read = self.read(name, deadline).await?;
        }
        Ok(Observed { ages: read.ages.cautious(), ..read })
    }
}

/// Turns.
impl<K: Kind> Registers<K> {
    /// Tells one node that this daemon begins work of some `rounds` under this name, until the [`Turn`] is dropped. Also
    /// returns how many daemons are at that work already, as a hint. If they are `limit`, this one does not count.
    /// `None` if no node answers.
    pub async fn announce_work(&self, name: &str, rounds: u32, limit: u64) -> Option<(Turn, u64)> {
        Turn::enter(self.cluster(), &RegisterKey::new(K::LETTER, name), rounds, limit).await
    }
}
