//! A [`Node`] that is a Redis server, reached with the library fred.
//!
//! A [`RedisNode`] has one task: it connects, does the handshake, serves the connection until it
//! ends, and starts again. fred must not reconnect or repeat anything by itself, because a new
//! connection may lead to a restarted server, and a payload that is sent twice may be executed
//! twice.
//!
//! ```text
//! connect ── INFO, CONFIG GET ── judge ── EVAL hello ── compare ── SCRIPT LOAD ── SUBSCRIBE ── Ready
//!    ▲                             │                       │                                     │ calls, hints,
//!    └── wait, with jitter ◄───────┴─ Refused ◄────────────┘            Unreachable ◄────────────┘ inspections
//! ```
//!
//! There are two connections, one for batches and one for subscriptions, which start and end
//! together. fred matches replies with commands by their order, but does not count the reply of
//! SUBSCRIBE. On a shared connection, a refused SUBSCRIBE would shift the replies of all later
//! batches. Notifications are only hints, so a node also serves while its server refuses SUBSCRIBE.
//!
//! Every call has a timeout that closes the connection, because a server that hangs would block all
//! later calls. Calls in flight when a connection ends return [`CallError::Lost`].

mod aof;
mod certificate;
mod channels;
mod client;
mod credentials;
mod options;
pub mod probe;
pub mod raw;
pub mod survey;
mod trial;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use fred::prelude::{Client, EventInterface};
use fred::types::{ConnectHandle, Message};
use futures::channel::{mpsc, oneshot};
use futures::future::{BoxFuture, Shared as SharedFuture};
use futures::{FutureExt, StreamExt, TryFutureExt, select_biased};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::broadcast::{self, error::RecvError};
use tracing::{debug, info, warn};

pub use self::credentials::{LiveCredentials, TlsFiles};
pub use self::options::RedisOptions;

use self::channels::Channels;
use self::client::{Connected, Failure};
use crate::node::handshake::{self, Inspection, Replicated, ServerRefusal, Welcome};
use crate::node::keyspace::{MEMBERS_KEY, NODE_KEY, changes_channel, daemon_channel};
use crate::node::plain_read::{PlainRead, PlainReadReply};
use crate::node::storage::{DiskState, MemoryUse};
use crate::node::topic::Channel;
use crate::node::wire::Batch;
use crate::node::{
    CallError, DaemonIdentity, Hint, HintSink, Node, NodeState, Persistence, TOO_SLOW, format4, script, wire,
};
use crate::runtime::{Moment, Runtime};
use crate::types::ids::NodeIndex;
use crate::types::token::Ballot;

/// Pause after the first failure. It doubles with each further one.
const RECONNECT_DELAY_MIN: Duration = Duration::from_millis(50);
/// How long an observed replication id is usable. A server can't become a replica, then a master
/// again, and forget that within this time.
const SEEN_FOR: Duration = Duration::from_secs(60);
/// The most round trips in one step of the handshake. On a new connection, TCP needs several to send a script.
const STEP_ROUND_TRIPS: u32 = 4;
/// The most channels in one command. The server needs about a millisecond for it.
const CHANNELS_PER_COMMAND: usize = 1_000;
/// Pause before a refused server is inspected again.
const REFUSED_DELAY: Duration = Duration::from_secs(2);

/// The `run_id`s that the nodes of one daemon are connected to. Shows if two addresses lead to the
/// same server.
#[derive(Default)]
pub struct ServerRuns(Mutex<Vec<Run>>);

struct Run {
    index: NodeIndex,
    run_id: Arc<str>,
    node: Weak<Shared>,
}

impl ServerRuns {
    /// A server may get another index after its node was dropped.
    fn forget_dropped(&self) {
        self.0.lock().retain(|run| run.node.strong_count() > 0);
    }

    /// Registers the `run_id` of a node. If two nodes have the same, the one with the higher index
    /// is refused, whichever connected first.
    fn claim(&self, index: NodeIndex, run_id: &Arc<str>, node: Weak<Shared>) -> Result<(), ServerRefusal> {
        let mut later = Vec::new();
        {
            let mut runs = self.0.lock();
            runs.retain(|run| run.index != index);
            if let Some(other) = runs.iter().find(|run| run.index < index && run.run_id == *run_id) {
                return Err(ServerRefusal::Duplicate { other: other.index.0, run_id: run_id.to_string() });
            }
            later.extend(runs.iter().filter(|run| run.run_id == *run_id).map(|run| run.node.clone()));
            runs.push(Run { index, run_id: run_id.clone(), node });
        }
        for node in later.iter().filter_map(Weak::upgrade) {
            node.reset("it is the same server as another node");
        }
        Ok(())
    }

    fn leave(&self, index: NodeIndex) {
        self.0.lock().retain(|run| run.index != index);
    }
}

/// A node that is a Redis server. Dropping it ends its task.
pub struct RedisNode {
    shared: Arc<Shared>,
}

/// Instructions for the task.
enum Order {
    /// The connection with this number was given up.
    Reset(u64),
    /// [`Link::channels`] have changed.
    Subscribe,
    /// The node was dropped.
    Stop,
}

struct Shared {
    this: Weak<Shared>,
    orders: mpsc::UnboundedSender<Order>,
    index: NodeIndex,
    identity: DaemonIdentity,
    options: RedisOptions,
    address: String,
    batch: String,
    hello: String,
    daemon_channel: String,
    /// All channels for changes begin with this.
    changes_channel: String,
    runtime: Runtime,
    hints: HintSink,
    runs: Arc<ServerRuns>,
    link: Mutex<Link>,
}

/// The current connection.
struct Link {
    state: NodeState,
    /// Set exactly while the state is ready.
    live: Option<Live>,
    /// Completes [`Live::ended`].
    end: Option<oneshot::Sender<Arc<str>>>,
    /// Number of the latest connection.
    generation: u64,
    channels: Channels,
    /// The state of the server at its last inspection.
    vitals: client::Vitals,
    /// Whether the latest attempt to inspect the server got an answer. A refused server may still give one.
    has_answered: bool,
    /// The latest [`Welcome::run`], and when the server was last seen with it.
    seen: Option<(Arc<str>, Moment, Option<Replicated>)>,
    /// Whether a connection has dropped hints because too many arrived at once.
    has_many_hints: bool,
    /// Whether the state has been logged.
    logged: bool,
}

/// What a call needs to know about the connection.
#[derive(Clone)]
struct Live {
    client: Client,
    digest: Arc<str>,
    generation: u64,
    /// Whether the server has refused to tell the permissions of its default user.
    hides_users: Arc<AtomicBool>,
    /// Completes with the reason when the connection is given up.
    ended: SharedFuture<BoxFuture<'static, Arc<str>>>,
}

/// A connection after its handshake.
struct Established {
    batches: Connected,
    subscriptions: Connected,
    messages: broadcast::Receiver<Message>,
    subscribed: Subscribed,
    digest: Arc<str>,
    welcome: Welcome,
}

/// How the server has answered the subscriptions of a connection.
#[derive(Default)]
struct Subscribed {
    /// It has confirmed this daemon's own channel.
    daemon: bool,
    /// The server refused the latest attempt. The next one follows the next inspection.
    is_refused: bool,
    /// Too many hints have arrived while a subscription was under way.
    has_dropped_hints: bool,
}

impl RedisNode {
    /// Creates a node and starts its task. All nodes of a daemon share `runs`.
    pub fn new(
        index: NodeIndex,
        options: RedisOptions,
        identity: DaemonIdentity,
        runs: Arc<ServerRuns>,
        hints: HintSink,
        runtime: &Runtime,
    ) -> Self {
        let (orders, received) = mpsc::unbounded();
        let shared = Arc::new_cyclic(|this| Shared {
            this: this.clone(),
            orders,
            index,
            address: options.address.to_string(),
            batch: script::batch(&identity, index),
            hello: script::hello(&identity, index),
            daemon_channel: daemon_channel(&identity.cluster, identity.daemon),
            changes_channel: changes_channel(&identity.cluster),
            identity,
            options,
            runtime: runtime.clone(),
            hints,
            runs,
            link: Mutex::new(Link {
                state: NodeState::Unreachable("not connected yet".into()),
                live: None,
                end: None,
                generation: 0,
                channels: Channels::default(),
                vitals: client::Vitals::default(),
                has_answered: false,
                seen: None,
                has_many_hints: false,
                logged: false,
            }),
        });
        runtime.spawner.spawn(run(shared.clone(), received).boxed());
        Self { shared }
    }
}

impl RedisNode {
    /// Runs a request on the current connection, and gives the connection up if it has become
    /// unusable.
    fn ask<T, F>(
        &self,
        question: impl FnOnce(Live) -> F + Send + 'static,
    ) -> BoxFuture<'static, Result<T, CallError>>
    where
        F: Future<Output = Result<T, fred::error::Error>> + Send,
    {
        let live = {
            let link = self.shared.link();
            link.live.clone().ok_or_else(|| CallError::Unsent(link.state.to_string().into()))
        };
        let shared = self.shared.clone();
        async move {
            let live = live?;
            let ended = live.ended.clone();
            let generation = live.generation;
            let (result, reset) = shared.reply(question(live), ended).await;
            if let (true, Err(CallError::Unsent(reason) | CallError::Lost(reason))) = (reset, &result)
                && shared.give_up_generation(generation, reason)
            {
                shared.order(Order::Reset(generation));
            }
            result
        }
        .boxed()
    }
}

/// Why a node is unreachable that the daemon no longer needs. That is no cause for a warning.
const DROPPED: &str = "the node was dropped";

impl Drop for RedisNode {
    fn drop(&mut self) {
        self.shared.give_up(DROPPED);
        self.shared.order(Order::Stop);
    }
}

impl Node for RedisNode {
    fn index(&self) -> NodeIndex {
        self.shared.index
    }

    fn address(&self) -> &str {
        &self.shared.address
    }

    fn call(&self, batch: Batch) -> BoxFuture<'static, Result<Bytes, CallError>> {
        self.ask(|live| async move { client::evalsha(&live.client, &live.digest, batch).await })
    }

    fn read_plain(&self, question: PlainRead) -> BoxFuture<'static, Result<PlainReadReply, CallError>> {
        self.ask(|live| async move { client::read_plain(&live.client, &live.digest, &question).await })
    }

    fn persistence(&self) -> BoxFuture<'static, Option<Persistence>> {
        self.ask(|live| async move { aof::persistence(&live.client, &live.hides_users).await })
            .map(Result::ok)
            .boxed()
    }

    fn identity(&self) -> &DaemonIdentity {
        &self.shared.identity
    }

    fn reset(&self, reason: &str) {
        self.shared.reset(reason);
    }

    fn state(&self) -> NodeState {
        self.shared.link().state.clone()
    }

    fn is_down(&self) -> bool {
        matches!(&self.shared.link().state, NodeState::Unreachable(reason) if client::is_down(reason))
    }

    fn memory_use(&self) -> Option<MemoryUse> {
        self.shared.link().vitals.memory
    }

    fn disk_state(&self) -> Option<DiskState> {
        self.shared.link().vitals.disk
    }

    fn is_inspected(&self) -> bool {
        let link = self.shared.link();
        link.has_answered && !matches!(link.state, NodeState::Unreachable(_))
    }

    fn connects(&self) -> u64 {
        self.shared.link().generation
    }

    fn subscribe(&self, channels: &[Channel], on: bool) {
        let mut link = self.shared.link();
        let was_settled = link.channels.is_settled();
        link.channels.want(channels, on);
        // Otherwise an order is on its way, or the task subscribes when the server is back.
        if was_settled {
            self.shared.order(Order::Subscribe);
        }
    }
}

/// The task of a node.
async fn run(shared: Arc<Shared>, mut orders: mpsc::UnboundedReceiver<Order>) {
    let mut delay = RECONNECT_DELAY_MIN;
    loop {
        let failure = match shared.establish().await {
            Ok(established) => {
                delay = RECONNECT_DELAY_MIN;
                match shared.tend(established, &mut orders).await {
                    Some(failure) => failure,
                    None => return,
                }
            }
            Err(failure) => failure,
        };
        let refused = matches!(failure, Failure::Refused(_));
        shared.failed(failure);
        let wait = if refused {
            REFUSED_DELAY
        } else {
            // Random, between half of the delay and all of it, so that daemons do not reconnect at
            // the same time.
            delay / 2 + shared.runtime.entropy.jitter(delay / 2)
        };
        delay = (delay * 2).min(shared.options.reconnect_delay_max);
        let until = shared.runtime.clock.now() + wait;
        let mut sleep = shared.runtime.clock.sleep_until(until).fuse();
        loop {
            select_biased! {
                order = orders.next() => if matches!(order, None | Some(Order::Stop)) { return },
                () = sleep => break,
            }
        }
    }
}

impl Shared {
    fn link(&self) -> MutexGuard<'_, Link> {
        self.link.lock()
    }

    fn order(&self, order: Order) {
        // Fails only if the node was dropped.
        let _ = self.orders.unbounded_send(order);
    }

    fn reset(&self, reason: &str) {
        if let Some(generation) = self.give_up(reason) {
            self.order(Order::Reset(generation));
        }
    }

    /// Waits for a reply. `ended` completes when the connection ends. Also returns whether the
    /// connection must be replaced.
    async fn reply<T>(
        &self,
        reply: impl Future<Output = Result<T, fred::error::Error>>,
        ended: SharedFuture<BoxFuture<'static, Arc<str>>>,
    ) -> (Result<T, CallError>, bool) {
        let timeout = self.options.call_timeout;
        let deadline = self.runtime.clock.now() + timeout;
        let reply = reply.fuse();
        futures::pin_mut!(reply);
        select_biased! {
            reply = reply => match reply {
                Ok(reply) => (Ok(reply), false),
                Err(error) => match (client::call_error(&error), ended.clone().now_or_never()) {
                    // fred only reports that its channel is closed. The reason is known here.
                    ((CallError::Lost(_), _), Some(reason)) => (Err(CallError::Lost(reason)), false),
                    ((error, reset), _) => (Err(error), reset),
                },
            },
            reason = ended.clone() => (Err(CallError::Lost(reason)), false),
            () = self.runtime.clock.sleep_until(deadline).fuse() => {
                (Err(CallError::Lost(format!("{TOO_SLOW}: no reply within {timeout:?}").into())), true)
            }
        }
    }

    /// Connects and does the handshake.
    async fn establish(&self) -> Result<Established, Failure> {
        let batches =
            client::connect(&self.options).await.inspect_err(|_| self.link().has_answered = false)?;
        let (digest, welcome) = self.shake_hands(&batches.client).await?;
        let (subscriptions, messages) = self.connect_for_hints().await?;
        let subscribed = Subscribed::default();
        let mut established = Established { batches, subscriptions, messages, subscribed, digest, welcome };
        self.subscribe(&mut established).await?;
        Ok(established)
    }

    async fn connect_for_hints(&self) -> Result<(Connected, broadcast::Receiver<Message>), Failure> {
        let hints_max = if self.link().has_many_hints { client::MANY_HINTS } else { client::FEW_HINTS };
        let connected = client::connect_for_hints(&self.options, hints_max).await?;
        // Must come before SUBSCRIBE, or the first messages would be lost.
        let messages = connected.client.message_rx();
        Ok((connected, messages))
    }

    /// Replaces the connection for subscriptions by one with room for many hints, once.
    async fn make_room_for_hints(&self, established: &mut Established) -> Result<(), Failure> {
        if std::mem::replace(&mut self.link().has_many_hints, true) {
            return Ok(());
        }
        // The open connections still work if the server takes no new one.
        let Ok((subscriptions, messages)) = self.connect_for_hints().await else { return Ok(()) };
        let _old = std::mem::replace(&mut established.subscriptions, subscriptions);
        let mut waiting = std::mem::replace(&mut established.messages, messages);
        established.subscribed = Subscribed::default();
        self.subscribe(established).await?;
        for _ in 0..=client::FEW_HINTS {
            waiting.try_recv().into_iter().for_each(|message| self.hint(message));
        }
        Ok(())
    }

    /// Runs one command on a connection that is in use.
    async fn in_time<T>(&self, work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
        self.within(1, work).await?
    }

    /// Runs one step of the handshake.
    async fn step<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        self.within(STEP_ROUND_TRIPS, work).await
    }

    async fn within<T>(&self, round_trips: u32, work: impl Future<Output = T>) -> Result<T, Failure> {
        let deadline = self.runtime.clock.now() + self.options.call_timeout * round_trips;
        let work = work.fuse();
        futures::pin_mut!(work);
        select_biased! {
            result = work => Ok(result),
            () = self.runtime.clock.sleep_until(deadline).fuse() => {
                Err(Failure::Unreachable(format!("{TOO_SLOW}: it does not answer in time (nodes.call_timeout)").into()))
            }
        }
    }

    /// The handshake on a new connection: inspects the server and returns the script's digest and
    /// the node's incarnation id.
    async fn shake_hands(&self, client: &Client) -> Result<(Arc<str>, Welcome), Failure> {
        let (found, run_id) = self.step(self.inspect(client)).await??;
        self.step(self.refuse_unmigrated(client)).await??;
        let seen = self.step(self.seen_lately(client, &run_id, found.replicated)).await??;
        let reply =
            self.step(client::eval(client, &self.hello, seen.as_deref().unwrap_or(&run_id))).await??;
        let record = handshake::recorded(&self.identity, self.index, &reply).map_err(Failure::Refused)?;
        let run: Arc<str> = record.run.into();
        self.saw(&run, &found);
        let digest = self.step(client::load(client, &self.batch)).await??;
        // Run an empty batch, so that a missing permission for EVALSHA is found now, not by every
        // call.
        let empty = wire::encode(Ballot::ZERO, [].into_iter());
        if let Err(error) = self.step(client::evalsha(client, &digest, empty)).await? {
            let message = client::words(&error);
            return Err(match client::call_error(&error).0 {
                CallError::Unsent(_) => {
                    Failure::Refused(ServerRefusal::Denied { command: "EVALSHA", message })
                }
                CallError::Lost(reason) => Failure::Unreachable(reason),
            });
        }
        // The same for the commands of plain reads.
        if let Err(error) = self.step(client::read_plain(client, &digest, &PlainRead::about(&[]))).await? {
            let message = client::words(&error);
            return Err(match client::call_error(&error).0 {
                CallError::Unsent(_) => Failure::Refused(ServerRefusal::Denied {
                    command: "TIME, SCRIPT EXISTS or MGET",
                    message,
                }),
                CallError::Lost(reason) => Failure::Unreachable(reason),
            });
        }
        let incarnation = record.incarnation;
        let cluster = record.cluster;
        Ok((digest.into(), Welcome { version: found.version().into(), run, incarnation, cluster }))
    }

    /// Refuses a server with data of an earlier format, before anything is written to it.
    async fn refuse_unmigrated(&self, client: &Client) -> Result<(), Failure> {
        let Some(record) = client::format4_node(client).await? else {
            return Ok(());
        };
        let is_founded = client::get(client, MEMBERS_KEY).await?.is_some();
        format4::judge(&record, is_founded).map_err(Failure::Refused)
    }

    /// The latest [`Welcome::run`] if it was seen within the last minute and the server has not
    /// restarted since. `None` if the server could have been a replica in the meantime without
    /// showing it. It shows that for `repl-backlog-ttl`. If it hides this setting, its counters decide.
    async fn seen_lately(
        &self,
        client: &Client,
        run_id: &str,
        replicated: Option<Replicated>,
    ) -> Result<Option<Arc<str>>, Failure> {
        let seen = self.link().seen.clone();
        let now = self.runtime.clock.now();
        let Some((run, _, before)) =
            seen.filter(|(run, at, _)| run.starts_with(run_id) && now.since(*at) < SEEN_FOR)
        else {
            return Ok(None);
        };
        let shows = match client::setting(client, "repl-backlog-ttl")
            .await?
            .and_then(|ttl| ttl.parse::<u64>().ok())
        {
            // 0 means for ever.
            Some(ttl) => ttl == 0 || ttl > 2 * SEEN_FOR.as_secs(),
            None => replicated.zip(before).is_some_and(|(now, before)| now.is_unchanged_since(before)),
        };
        Ok(shows.then_some(run))
    }

    /// Inspects the server. Also returns its run_id.
    async fn inspect(&self, client: &Client) -> Result<(Inspection, Arc<str>), Failure> {
        let answer = client::inspect(client, self.options.assume_noeviction).await;
        self.link().has_answered = answer.is_ok();
        let (found, vitals) = answer?;
        self.link().vitals = vitals;
        let judged = handshake::inspect(&found);
        if let Err(ServerRefusal::Evicts { .. }) = judged {
            // If this fails, the server is refused all the same.
            let _ = self.note_evictions(client, found.run_id.as_deref().unwrap_or_default()).await;
        }
        judged.map_err(Failure::Refused)?;
        let run_id: Arc<str> = found.run_id.as_deref().unwrap_or_default().into();
        self.runs.forget_dropped();
        self.runs.claim(self.index, &run_id, self.this.clone()).map_err(Failure::Refused)?;
        Ok((found, run_id))
    }

    /// Lets a refused server note its policy and evictions, if it is a node. Its next restart would hide them.
    async fn note_evictions(&self, client: &Client, run_id: &str) -> Result<(), Failure> {
        if client::get(client, NODE_KEY).await?.is_some() {
            client::eval(client, &self.hello, run_id).await?;
            let script = script::batch_without_handshake(&self.identity, self.index);
            client::eval_empty(client, script).await.map_err(Failure::of)?;
        }
        Ok(())
    }

    /// Serves a connection until it ends. Returns the reason, or `None` if the node was dropped.
    async fn tend(
        &self,
        mut established: Established,
        orders: &mut mpsc::UnboundedReceiver<Order>,
    ) -> Option<Failure> {
        let generation = self.ready(&established);
        let mut inspection = self.next_inspection();
        loop {
            let Established { batches, subscriptions, messages, .. } = &mut established;
            let step = select_biased! {
                order = orders.next() => match order? {
                    Order::Stop => return None,
                    Order::Reset(given_up) if given_up == generation => return Some(self.reason()),
                    // For an earlier connection.
                    Order::Reset(_) => Ok(()),
                    Order::Subscribe if established.subscribed.is_refused => Ok(()),
                    Order::Subscribe => self.subscribe(&mut established).await,
                },
                ended = (&mut batches.task).fuse() => Err(end_of(ended)),
                ended = (&mut subscriptions.task).fuse() => Err(end_of(ended)),
                () = inspection => {
                    inspection = self.next_inspection();
                    self.inspect_again(&mut established).await
                }
                message = messages.recv().fuse() => match message {
                    Ok(message) => {
                        self.hint(message);
                        Ok(())
                    }
                    Err(_) => {
                        established.subscribed.has_dropped_hints = true;
                        Ok(())
                    }
                },
            };
            if let Err(failure) = step {
                return Some(failure);
            }
            if std::mem::take(&mut established.subscribed.has_dropped_hints)
                && let Err(failure) = self.make_room_for_hints(&mut established).await
            {
                return Some(failure);
            }
        }
    }

    /// The regular inspection of a connection in use.
    async fn inspect_again(&self, established: &mut Established) -> Result<(), Failure> {
        let (found, _) = self.in_time(self.inspect(&established.batches.client)).await?;
        self.saw(&established.welcome.run, &found);
        // A firewall may have dropped this connection, which is silent most of the time.
        self.in_time(client::ping(&established.subscriptions.client).map_err(Failure::of)).await?;
        self.subscribe(established).await
    }

    /// Records that the server still has the replication id of its incarnation, unless it has changed.
    fn saw(&self, run: &Arc<str>, found: &Inspection) {
        if found.replication_id.as_ref().is_some_and(|id| run.ends_with(id)) {
            self.link().seen = Some((run.clone(), self.runtime.clock.now(), found.replicated));
        }
    }

    fn next_inspection(&self) -> futures::future::Fuse<BoxFuture<'static, ()>> {
        let clock = &self.runtime.clock;
        clock.sleep_until(clock.now() + self.options.inspect_interval).fuse()
    }

    /// Subscribes to this daemon's channel and to [`Link::channels`], as far as that is still to do.
    async fn subscribe(&self, established: &mut Established) -> Result<(), Failure> {
        let node = self.index.0;
        let address = &self.address;
        let refusal = self.send_subscriptions(established).await?;
        let was_refused = std::mem::replace(&mut established.subscribed.is_refused, refusal.is_some());
        match refusal {
            Some(_) if was_refused => {}
            Some(reason) => {
                warn!(node, address, reason, "node refuses subscriptions: waiters may be served later")
            }
            None => {
                if was_refused {
                    info!(node, address, "node has all subscriptions again");
                }
                if !self.link().channels.is_settled() {
                    self.order(Order::Subscribe);
                }
            }
        }
        Ok(())
    }

    /// Returns the reason if the server refuses.
    async fn send_subscriptions(&self, established: &mut Established) -> Result<Option<String>, Failure> {
        if !established.subscribed.daemon {
            self.link().channels.reset();
            let refusal =
                self.send_subscription(established, vec![self.daemon_channel.clone()], true).await?;
            if refusal.is_some() {
                return Ok(refusal);
            }
            established.subscribed.daemon = true;
        }
        for on in [true, false] {
            let due = self.link().channels.due(on);
            for channels in due.chunks(CHANNELS_PER_COMMAND) {
                self.link().channels.note_sent(channels, on);
                let names =
                    channels.iter().map(|channel| channel.full_name(&self.identity.cluster)).collect();
                let refusal = self.send_subscription(established, names, on).await?;
                if refusal.is_some() {
                    self.link().channels.note_sent(channels, !on);
                    return Ok(refusal);
                }
                if on {
                    channels
                        .iter()
                        .for_each(|channel| (self.hints)(self.index, Hint::Subscribed(channel.clone())));
                }
            }
        }
        Ok(None)
    }

    /// Passes hints on while it waits. Otherwise watches that come and go would hold them up.
    async fn send_subscription(
        &self,
        established: &mut Established,
        names: Vec<String>,
        on: bool,
    ) -> Result<Option<String>, Failure> {
        let Established { subscriptions, messages, subscribed, .. } = established;
        let answer = self.in_time(client::subscribe(&subscriptions.client, names, on)).fuse();
        futures::pin_mut!(answer);
        loop {
            select_biased! {
                answer = answer => return answer,
                message = messages.recv().fuse() => match message {
                    Ok(message) => self.hint(message),
                    Err(RecvError::Lagged(_)) => subscribed.has_dropped_hints = true,
                    Err(RecvError::Closed) => return answer.await,
                },
            }
        }
    }

    fn hint(&self, message: Message) {
        let Ok(key) = message.value.convert::<Bytes>() else { return };
        if *message.channel == *self.daemon_channel {
            (self.hints)(self.index, Hint::Wake(key));
        } else if message.channel.starts_with(&self.changes_channel) {
            (self.hints)(self.index, Hint::Changed(key));
        }
    }

    /// Allows calls. Returns the number of the connection.
    fn ready(&self, established: &Established) -> u64 {
        let (end, ended) = oneshot::channel();
        let ended = ended.map(|reason| reason.unwrap_or_else(|_| "the connection ended".into()));
        let mut link = self.link();
        link.generation += 1;
        let generation = link.generation;
        link.live = Some(Live {
            client: established.batches.client.clone(),
            digest: established.digest.clone(),
            generation,
            hides_users: Arc::default(),
            ended: ended.boxed().shared(),
        });
        link.end = Some(end);
        self.set_state(link, NodeState::Ready(established.welcome.clone()));
        generation
    }

    /// Stops accepting calls and ends those in flight. Returns the number of the connection, if
    /// there was one.
    fn give_up(&self, reason: &str) -> Option<u64> {
        let link = self.link();
        let generation = link.live.as_ref()?.generation;
        self.end(link, NodeState::Unreachable(reason.into()));
        Some(generation)
    }

    /// Like [`Shared::give_up`], but only if this is still the current connection.
    fn give_up_generation(&self, generation: u64, reason: &str) -> bool {
        let link = self.link();
        let same = link.live.as_ref().is_some_and(|live| live.generation == generation);
        if same {
            self.end(link, NodeState::Unreachable(reason.into()));
        }
        same
    }

    /// Records why there is no connection.
    fn failed(&self, failure: Failure) {
        self.runs.leave(self.index);
        let state = match failure {
            Failure::Unreachable(reason) => NodeState::Unreachable(reason),
            Failure::Refused(refusal) => NodeState::Refused(refusal),
        };
        self.end(self.link(), state);
    }

    /// Ends the calls in flight, and sets the state.
    fn end(&self, mut link: MutexGuard<'_, Link>, state: NodeState) {
        link.live = None;
        if let Some(end) = link.end.take() {
            // Fails if no call is in flight.
            let _ = end.send(state.to_string().into());
        }
        self.set_state(link, state);
    }

    /// Why the connection was given up.
    fn reason(&self) -> Failure {
        match &self.link().state {
            NodeState::Unreachable(reason) => Failure::Unreachable(reason.clone()),
            other => Failure::Unreachable(other.to_string().into()),
        }
    }

    /// Sets the state and logs changes. A new reason for being unreachable is only logged at debug
    /// level.
    fn set_state(&self, mut link: MutexGuard<'_, Link>, state: NodeState) {
        let first = !std::mem::replace(&mut link.logged, true);
        let before = std::mem::replace(&mut link.state, state.clone());
        drop(link);
        let node = self.index.0;
        let address = &self.address;
        match (&before, &state) {
            (NodeState::Unreachable(_), NodeState::Unreachable(reason)) if !first => {
                debug!(node, address, reason = reason.as_ref(), "node is still unreachable");
                return;
            }
            _ if before == state => return,
            (_, NodeState::Unreachable(reason)) if reason.as_ref() == DROPPED => {}
            (_, NodeState::Unreachable(reason)) if reason.starts_with(TOO_SLOW) => {
                warn!(node, address, reason = reason.as_ref(), "node does not answer in time");
            }
            (_, NodeState::Unreachable(reason)) => {
                warn!(node, address, reason = reason.as_ref(), "node is unreachable");
            }
            (_, NodeState::Refused(refusal)) => {
                warn!(node, address, reason = %refusal, "node is refused");
            }
            (_, NodeState::Ready(welcome)) => {
                info!(node, address, version = welcome.version.as_ref(), "node is ready");
            }
        }
        (self.hints)(self.index, Hint::State);
    }
}

/// Why fred's task ended.
fn end_of(ended: <ConnectHandle as Future>::Output) -> Failure {
    Failure::Unreachable(match ended {
        Ok(Err(error)) => client::words(&error).into(),
        Ok(Ok(())) | Err(_) => "the connection ended".into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn second_node_on_the_same_server_is_refused() {
        let runs = ServerRuns::default();
        let run: Arc<str> = "run".into();
        let claim = |index| runs.claim(NodeIndex(index), &run, Weak::new());
        assert_eq!(claim(1), Ok(()));
        assert_eq!(claim(0), Ok(()));
        assert_eq!(claim(1), Err(ServerRefusal::Duplicate { other: 0, run_id: "run".into() }));
        runs.leave(NodeIndex(0));
        assert_eq!(claim(1), Ok(()));
    }
}
