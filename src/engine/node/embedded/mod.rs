//! A node without Redis: the same Lua scripts, run inside this process on data in memory.
//!
//! An [`EmbeddedServer`] replaces one Redis server: data ([`Keyspace`]), clock, script cache and
//! Pub/Sub. An [`EmbeddedNode`] is one daemon's connection to it; several daemons may share a
//! server. The conformance tests (`tests/servers/`) run against both kinds of nodes and expect
//! the same answers.
//!
//! Deterministic: no tasks, no randomness, and no clock except the given one. A call is done when
//! its future is first polled. Stopping or restarting a server breaks its connections. A node then
//! answers `Unsent` until [`EmbeddedNode::connect`] or [`Node::reset`] has done a new handshake.

mod disk;
mod interpreter;
mod keyspace;
mod msgpack;
mod sorted_set;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use self::disk::Disk;
use self::interpreter::Interpreter;
pub use self::interpreter::{Shortage, Stats};
pub use self::keyspace::{Keyspace, StoredValue};
pub use self::sorted_set::SortedSet;
use super::connector::ServerContent;
use super::handshake::{self, Inspection, Welcome};
use super::keyspace::daemon_channel;
use super::plain_read::{PlainRead, PlainReadReply};
use super::topic::Channel;
use super::wire::Batch;
use super::{CallError, DaemonIdentity, Hint, HintSink, Node, NodeState, SCRIPT_MISSING, script};
use crate::types::ids::NodeIndex;

/// Returns the server's time in microseconds of Unix time.
pub type ServerClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The data of a server after a restart.
#[derive(Clone, Debug)]
pub enum After {
    /// All that has reached the append-only file, as with `appendfsync always`.
    Kept,
    /// No data.
    Wiped,
    /// Other data, such as an older snapshot.
    Replaced(Keyspace),
}

const VERSION: &str = "7.0.0-embedded";

/// Replaces one Redis server.
pub struct EmbeddedServer {
    name: u64,
    clock: ServerClock,
    inner: Mutex<Inner>,
}

struct Inner {
    interpreter: Interpreter,
    /// Number of starts; part of the run_id.
    starts: u64,
    up: bool,
    /// The script cache, which a restart empties.
    loaded: BTreeSet<String>,
    connections: BTreeMap<u64, Connection>,
    connections_made: u64,
}

/// The server's side of a connection.
struct Connection {
    node: Weak<EmbeddedNode>,
    subscribed: BTreeMap<Bytes, Subscription>,
}

#[derive(Clone, Copy)]
enum Subscription {
    Daemon,
    Changes,
}

/// Hints to deliver once all locks are released.
type Deliveries = Vec<(Arc<EmbeddedNode>, Hint)>;

fn deliver(deliveries: Deliveries) {
    for (node, hint) in deliveries {
        (node.hints)(node.index, hint);
    }
}

impl EmbeddedServer {
    /// Starts an empty server. Servers used together need different names, because the run_id
    /// contains the name.
    pub fn new(name: u64, clock: ServerClock) -> Arc<Self> {
        let inner = Inner {
            interpreter: Interpreter::new(),
            starts: 1,
            up: true,
            loaded: BTreeSet::new(),
            connections: BTreeMap::new(),
            connections_made: 0,
        };
        Arc::new(Self { name, clock, inner: Mutex::new(inner) })
    }

    /// The run_id: 40 hexadecimal digits, new after every start.
    fn run_id(&self) -> String {
        format!("{:016x}{:024x}", self.name, self.inner().starts)
    }

    /// The current run, as in [`Welcome::run`].
    pub fn run(&self) -> String {
        self.run_id() + &self.inner().interpreter.store().replication_id()
    }

    /// The server's clock, in microseconds of Unix time.
    pub fn clock_us(&self) -> u64 {
        (self.clock)()
    }

    /// A copy of the data.
    pub fn keyspace(&self) -> Keyspace {
        self.read(Keyspace::clone)
    }

    /// Looks at the data without copying it. `look` must not use the server.
    pub fn read<T>(&self, look: impl FnOnce(&Keyspace) -> T) -> T {
        look(&self.inner().interpreter.store().keyspace)
    }

    /// The data of majorityd on the server; `None` if it is stopped.
    pub fn content(&self) -> Option<ServerContent> {
        let get = |key: &str| self.inner().interpreter.store().keyspace.string(key.as_bytes());
        let replication_id = self.inner().interpreter.store().replication_id();
        let values = ServerContent::KEYS.map(get);
        self.is_up().then(|| ServerContent::of(self.run_id(), &replication_id, self.clock_us(), values))
    }

    /// Changes the data directly, as an operator could with `redis-cli`. For FLUSHALL, use
    /// `edit(|keyspace| *keyspace = Keyspace::default())`. Afterwards the disk has all data.
    pub fn edit(&self, change: impl FnOnce(&mut Keyspace)) {
        let inner = self.inner();
        let mut store = inner.interpreter.store();
        store.disk = Disk::default();
        change(&mut store.keyspace);
    }

    /// Changes what INFO says, as evictions and CONFIG would.
    pub fn edit_stats(&self, change: impl FnOnce(&mut Stats)) {
        change(&mut self.inner().interpreter.store().stats);
    }

    /// Makes the server refuse writes, like a Redis server that is out of memory or disk.
    pub fn set_shortage(&self, shortage: Shortage) {
        self.inner().interpreter.store().shortage = shortage;
    }

    /// Empties the script cache, like `SCRIPT FLUSH`. Every connection then needs a new handshake.
    pub fn flush_scripts(&self) {
        self.inner().loaded.clear();
    }

    /// Whether the server is running.
    pub fn is_up(&self) -> bool {
        self.inner().up
    }

    /// Stops the server: all connections break, and no new ones are possible.
    pub fn stop(&self) {
        let broken = {
            let mut inner = self.inner();
            inner.up = false;
            inner.loaded.clear();
            inner.interpreter.store().subscribers.clear();
            std::mem::take(&mut inner.connections)
        };
        for (id, connection) in broken {
            if let Some(node) = connection.node.upgrade() {
                node.broken(id, "the embedded server was stopped");
            }
        }
    }

    /// Restarts the server with a new run_id.
    pub fn restart(&self, after: After) {
        self.stop();
        let mut inner = self.inner();
        inner.starts += 1;
        inner.up = true;
        let mut store = inner.interpreter.store();
        store.histories += 1;
        store.stats = Stats::default();
        let disk = std::mem::take(&mut store.disk);
        match after {
            After::Kept => disk.load(&mut store.keyspace),
            After::Wiped => store.keyspace = Keyspace::default(),
            After::Replaced(keyspace) => store.keyspace = keyspace,
        }
    }

    /// Makes the server a replica that gets this data, and then a master again. Its run_id, scripts
    /// and connections stay.
    pub fn replicate(&self, data: Keyspace) {
        let inner = self.inner();
        let mut store = inner.interpreter.store();
        store.histories += 1;
        store.stats.replicated += 1;
        (store.keyspace, store.disk) = (data, Disk::default());
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    fn connect(&self, node: Weak<EmbeddedNode>) -> Option<u64> {
        let mut inner = self.inner();
        if !inner.up {
            return None;
        }
        inner.connections_made += 1;
        let id = inner.connections_made;
        inner.connections.insert(id, Connection { node, subscribed: BTreeMap::new() });
        Some(id)
    }

    fn disconnect(&self, connection: u64) {
        let mut inner = self.inner();
        if let Some(connection) = inner.connections.remove(&connection) {
            for channel in connection.subscribed.keys() {
                inner.unsubscribed(channel);
            }
        }
    }

    /// EVAL: runs a script without storing it.
    fn eval(&self, connection: u64, script: &str, argument: Bytes) -> Result<Bytes, CallError> {
        let (result, deliveries) = self.inner().run(connection, script, &[], &[argument], (self.clock)())?;
        deliver(deliveries);
        result
    }

    /// EVALSHA: runs a loaded script.
    fn evalsha(&self, connection: u64, script: &str, batch: &Batch) -> Result<Bytes, CallError> {
        let (result, deliveries) = {
            let mut inner = self.inner();
            if inner.connections.contains_key(&connection) && !inner.loaded.contains(script) {
                return Err(CallError::Unsent(SCRIPT_MISSING.into()));
            }
            inner.run(connection, script, &batch.keys, &batch.args, (self.clock)())?
        };
        deliver(deliveries);
        result
    }

    /// The commands of a plain read.
    fn show(&self, connection: u64, script: &str, question: &PlainRead) -> Result<PlainReadReply, CallError> {
        let inner = self.inner();
        inner.check(connection)?;
        if !inner.loaded.contains(script) {
            return Err(CallError::Unsent(SCRIPT_MISSING.into()));
        }
        let store = inner.interpreter.store();
        Ok(PlainReadReply {
            now_us: self.clock_us(),
            values: question.keys().iter().map(|key| store.keyspace.string(key)).collect(),
            replication_id: Some(store.replication_id()),
            evicted: store.stats.evicted,
        })
    }

    fn load(&self, script: &str) {
        self.inner().loaded.insert(script.to_owned());
    }

    fn subscribe(&self, connection: u64, channel: Bytes, subscription: Subscription) {
        let mut inner = self.inner();
        let Some(known) = inner.connections.get_mut(&connection) else { return };
        if known.subscribed.insert(channel.clone(), subscription).is_none() {
            *inner.interpreter.store().subscribers.entry(channel).or_insert(0) += 1;
        }
    }

    fn unsubscribe(&self, connection: u64, channel: &Bytes) {
        let mut inner = self.inner();
        let Some(known) = inner.connections.get_mut(&connection) else { return };
        if known.subscribed.remove(channel).is_some() {
            inner.unsubscribed(channel);
        }
    }
}

/// Runs a script without data, to compare this Lua with that of Redis.
///
/// # Errors
/// The message of the error that the script raised.
#[cfg(any(test, debug_assertions))]
pub fn eval(script: &str, keys: &[Bytes], args: &[Bytes]) -> Result<Bytes, String> {
    Interpreter::new().run(script, keys, args)
}

impl Inner {
    fn check(&self, connection: u64) -> Result<(), CallError> {
        if self.connections.contains_key(&connection) {
            return Ok(());
        }
        Err(CallError::Unsent("the connection to the embedded server is closed".into()))
    }

    /// Runs a script. Returns its result, and the hints that it published.
    fn run(
        &mut self,
        connection: u64,
        script: &str,
        keys: &[Bytes],
        args: &[Bytes],
        now_us: u64,
    ) -> Result<(Result<Bytes, CallError>, Deliveries), CallError> {
        self.check(connection)?;
        {
            let mut store = self.interpreter.store();
            store.now_us = now_us;
            (store.has_written, store.skips_disk) = (false, false);
        }
        let result = self.interpreter.run(script, keys, args);
        let published = std::mem::take(&mut self.interpreter.store().published);
        let mut deliveries = Vec::new();
        for (channel, message) in published {
            for connection in self.connections.values() {
                let Some(subscription) = connection.subscribed.get(&channel) else { continue };
                let Some(node) = connection.node.upgrade() else { continue };
                let hint = match subscription {
                    Subscription::Daemon => Hint::Wake(message.clone()),
                    Subscription::Changes => Hint::Changed(message.clone()),
                };
                deliveries.push((node, hint));
            }
        }
        // A script that raised an error may have run in part.
        Ok((result.map_err(|message| CallError::Lost(message.into())), deliveries))
    }

    fn unsubscribed(&mut self, channel: &Bytes) {
        let mut store = self.interpreter.store();
        if let Some(count) = store.subscribers.get_mut(channel) {
            *count -= 1;
            if *count == 0 {
                store.subscribers.remove(channel);
            }
        }
    }
}

/// One daemon's connection to an embedded server.
pub struct EmbeddedNode {
    this: Weak<EmbeddedNode>,
    server: Arc<EmbeddedServer>,
    identity: DaemonIdentity,
    index: NodeIndex,
    address: String,
    batch: Arc<str>,
    hints: HintSink,
    link: Mutex<Link>,
}

struct Link {
    state: NodeState,
    connection: Option<u64>,
    channels: BTreeSet<Channel>,
}

impl EmbeddedNode {
    /// Creates a node and does the handshake. May already call `hints` before it returns.
    pub fn new(
        server: Arc<EmbeddedServer>,
        identity: DaemonIdentity,
        index: NodeIndex,
        hints: HintSink,
    ) -> Arc<Self> {
        let node = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            batch: script::batch(&identity, index).into(),
            address: format!("embedded:{}", server.name),
            server,
            identity,
            index,
            hints,
            link: Mutex::new(Link {
                state: NodeState::Unreachable("not connected yet".into()),
                connection: None,
                channels: BTreeSet::new(),
            }),
        });
        node.connect();
        node
    }

    /// The server of this node.
    pub fn server(&self) -> &Arc<EmbeddedServer> {
        &self.server
    }

    /// Opens a new connection with a new handshake, in any state. The result is in the node's
    /// state.
    pub fn connect(&self) {
        self.disconnect("connecting");
        let Some(connection) = self.server.connect(self.this.clone()) else {
            return self.set_state(None, NodeState::Unreachable("the embedded server is stopped".into()));
        };
        let state = self.shake_hands(connection);
        if !matches!(state, NodeState::Ready(_)) {
            self.server.disconnect(connection);
            return self.set_state(None, state);
        }
        self.server.load(&self.batch);
        self.server.subscribe(connection, self.daemon_channel(), Subscription::Daemon);
        let channels: Vec<_> = self.link().channels.iter().cloned().collect();
        for channel in &channels {
            self.server.subscribe(connection, self.full_name(channel), Subscription::Changes);
        }
        self.set_state(Some(connection), state);
        self.confirm(&channels);
    }

    /// Sends [`Hint::Subscribed`], if the node is connected. [`Node::subscribe`] need not, because it takes no time.
    pub fn confirm(&self, channels: &[Channel]) {
        if self.link().connection.is_some() {
            channels.iter().for_each(|channel| (self.hints)(self.index, Hint::Subscribed(channel.clone())));
        }
    }

    /// Breaks the connection. Only [`EmbeddedNode::connect`] opens a new one.
    pub fn disconnect(&self, reason: &str) {
        let connection = self.link().connection;
        if let Some(connection) = connection {
            self.server.disconnect(connection);
            self.broken(connection, reason);
        }
    }

    fn shake_hands(&self, connection: u64) -> NodeState {
        let run_id = self.server.run_id();
        let found = Inspection {
            redis_version: Some(VERSION.to_owned()),
            valkey_version: None,
            run_id: Some(run_id.clone()),
            replication_id: Some(self.server.inner().interpreter.store().replication_id()),
            role: Some("master".to_owned()),
            is_shard: false,
            maxmemory_policy: Some("noeviction".to_owned()),
            ..Inspection::default()
        };
        let hello = script::hello(&self.identity, self.index);
        let greeted =
            handshake::inspect(&found).map(|()| self.server.eval(connection, &hello, run_id.into()));
        let record = match greeted {
            Err(refusal) => return NodeState::Refused(refusal),
            Ok(Err(CallError::Unsent(reason))) => return NodeState::Unreachable(reason),
            Ok(Err(CallError::Lost(message))) => {
                let message = message.to_string();
                return NodeState::Refused(handshake::ServerRefusal::Denied { command: "EVAL", message });
            }
            Ok(Ok(reply)) => handshake::recorded(&self.identity, self.index, &reply),
        };
        match record {
            Ok(record) => NodeState::Ready(Welcome {
                version: VERSION.into(),
                run: record.run.into(),
                incarnation: record.incarnation,
                cluster: record.cluster,
            }),
            Err(refusal) => NodeState::Refused(refusal),
        }
    }

    fn set_state(&self, connection: Option<u64>, state: NodeState) {
        {
            let mut link = self.link();
            link.connection = connection;
            link.state = state;
        }
        (self.hints)(self.index, Hint::State);
    }

    /// Handles the end of the connection with this id.
    fn broken(&self, connection: u64, reason: &str) {
        if self.link().connection == Some(connection) {
            self.set_state(None, NodeState::Unreachable(reason.into()));
        }
    }

    fn link(&self) -> MutexGuard<'_, Link> {
        self.link.lock()
    }

    fn daemon_channel(&self) -> Bytes {
        daemon_channel(&self.identity.cluster, self.identity.daemon).into()
    }

    fn full_name(&self, channel: &Channel) -> Bytes {
        channel.full_name(&self.identity.cluster).into()
    }

    /// Runs a command when the future is polled. If the server lacks the script, a new handshake follows.
    fn send<T: 'static>(
        &self,
        command: impl FnOnce(&Self, u64) -> Result<T, CallError> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, CallError>> {
        let node = self.this.upgrade();
        Box::pin(async move {
            let node = node.ok_or_else(|| CallError::Unsent("the node was dropped".into()))?;
            let connection = node.link().connection;
            let connection = connection.ok_or_else(|| CallError::Unsent(node.state().to_string().into()))?;
            let result = command(&node, connection);
            if matches!(&result, Err(CallError::Unsent(reason)) if reason.as_ref() == SCRIPT_MISSING) {
                node.connect();
            }
            result
        })
    }
}

impl Drop for EmbeddedNode {
    fn drop(&mut self) {
        if let Some(connection) = self.link().connection {
            self.server.disconnect(connection);
        }
    }
}

impl Node for EmbeddedNode {
    fn index(&self) -> NodeIndex {
        self.index
    }

    fn address(&self) -> &str {
        &self.address
    }

    fn call(&self, batch: Batch) -> BoxFuture<'static, Result<Bytes, CallError>> {
        self.send(move |node, connection| node.server.evalsha(connection, &node.batch, &batch))
    }

    fn read_plain(&self, question: PlainRead) -> BoxFuture<'static, Result<PlainReadReply, CallError>> {
        self.send(move |node, connection| node.server.show(connection, &node.batch, &question))
    }

    fn identity(&self) -> &DaemonIdentity {
        &self.identity
    }

    fn reset(&self, reason: &str) {
        self.disconnect(reason);
        self.connect();
    }

    fn state(&self) -> NodeState {
        self.link().state.clone()
    }

    fn subscribe(&self, channels: &[Channel], on: bool) {
        for channel in channels {
            let connection = {
                let mut link = self.link();
                _ = if on { link.channels.insert(channel.clone()) } else { link.channels.remove(channel) };
                link.connection
            };
            match connection {
                Some(connection) if on => {
                    self.server.subscribe(connection, self.full_name(channel), Subscription::Changes);
                }
                Some(connection) => self.server.unsubscribe(connection, &self.full_name(channel)),
                None => {}
            }
        }
    }
}
