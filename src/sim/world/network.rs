//! [`SimNode`]: an embedded node behind a network that delays, loses and reorders messages.
//!
//! Each batch travels on its own: it may arrive long after its daemon has given up or died. Each
//! direction between a daemon and a server can be cut separately.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{self, Either};
use majorityd_engine::node::embedded::EmbeddedNode;
use majorityd_engine::node::proxy::{NodeProxy, Pending, ProxiedRequest};
use majorityd_engine::node::storage::MemoryUse;
use majorityd_engine::node::topic::Channel;
use majorityd_engine::node::{CallError, DaemonIdentity, HintSink, Node, NodeState, Persistence};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::NodeIndex;
use parking_lot::Mutex;

use super::host::Host;
use super::{ENVIRONMENT, World};

/// Time after which a daemon gives up on a batch.
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause between two attempts to connect.
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// Faults of the whole network, shared by all links.
#[derive(Default)]
pub struct NetworkFaults {
    /// For measurements: each message takes about this long. Without it, up to 2 ms.
    pub one_way: Option<Duration>,
    /// Lost messages, in percent.
    pub loss: AtomicU64,
    /// Late messages, in percent.
    pub late: AtomicU64,
    /// A late message takes up to 2^`late_bits` milliseconds. Short delays are as likely as long
    /// ones.
    pub late_bits: AtomicU64,
    /// Lost hints, in percent.
    pub hints_lost: AtomicU64,
    /// Hints that arrive twice, in percent.
    pub hints_repeated: AtomicU64,
    /// Hints and subscriptions take up to this many milliseconds more than other messages.
    pub hints_late_ms: AtomicU64,
    /// For measurements: the hints that the servers have sent.
    pub hints_sent: AtomicU64,
    /// Calls before which a client has given up one like it, in percent.
    pub left_behind: AtomicU64,
}

impl NetworkFaults {
    /// Ends all network faults. Messages that are already late stay late.
    pub fn clear(&self) {
        [
            &self.loss,
            &self.late,
            &self.late_bits,
            &self.hints_lost,
            &self.hints_repeated,
            &self.hints_late_ms,
            &self.left_behind,
        ]
        .iter()
        .for_each(|trouble| trouble.store(0, Ordering::Relaxed));
    }

    /// Like [`Self::travel`], on the connection for hints.
    fn hint_travel(&self, world: &World) -> Option<Duration> {
        let late_ms = self.hints_late_ms.load(Ordering::Relaxed);
        Some(self.travel(world)? + Duration::from_millis(world.draw(|random| random.below(late_ms + 1))))
    }

    /// Draws how long a message travels; `None` if it is lost.
    fn travel(&self, world: &World) -> Option<Duration> {
        world.draw(|random| {
            if random.chance(self.loss.load(Ordering::Relaxed)) {
                return None;
            }
            let micros = match self.one_way {
                Some(usual) => usual.as_micros() as u64 * (90 + random.below(21)) / 100,
                None => 50 + random.below(2_000),
            };
            let late = random.chance(self.late.load(Ordering::Relaxed));
            let late = if late { random.magnitude(self.late_bits.load(Ordering::Relaxed)) } else { 0 };
            Some(Duration::from_micros(micros) + Duration::from_millis(late))
        })
    }
}

/// Connection between one daemon and one server.
#[derive(Default)]
pub struct NetworkLink {
    /// Messages from the daemon don't reach the server.
    pub to_server_cut: AtomicBool,
    /// Messages from the server don't reach the daemon.
    pub to_daemon_cut: AtomicBool,
    /// Each message takes this many milliseconds more.
    pub delay_ms: AtomicU64,
    /// When the daemon sent the latest request that has been answered.
    pub answered: Mutex<Moment>,
}

impl NetworkLink {
    /// Cuts (`true`) or restores (`false`) each direction.
    pub fn set(&self, to_server: bool, to_daemon: bool) {
        self.to_server_cut.store(to_server, Ordering::Relaxed);
        self.to_daemon_cut.store(to_daemon, Ordering::Relaxed);
    }

    fn delay(&self) -> Duration {
        Duration::from_millis(self.delay_ms.load(Ordering::Relaxed))
    }

    fn is_whole(&self) -> bool {
        !self.to_server_cut.load(Ordering::Relaxed) && !self.to_daemon_cut.load(Ordering::Relaxed)
    }

    fn is_gone(&self) -> bool {
        self.to_server_cut.load(Ordering::Relaxed) && self.to_daemon_cut.load(Ordering::Relaxed)
    }
}

/// A daemon's connection to a server.
pub struct SimNode {
    world: World,
    inner: Arc<EmbeddedNode>,
    host: Arc<Host>,
    network: Arc<NetworkFaults>,
    link: Arc<NetworkLink>,
    reconnecting: AtomicBool,
    /// When the latest change of subscriptions reaches the server. One connection keeps their order.
    subscribed_at: Mutex<Moment>,
    this: Weak<SimNode>,
}

impl SimNode {
    /// Connects a daemon to a host.
    pub fn new(
        world: &World,
        host: &Arc<Host>,
        identity: &DaemonIdentity,
        index: NodeIndex,
        hints: HintSink,
        network: Arc<NetworkFaults>,
        link: Arc<NetworkLink>,
    ) -> Arc<Self> {
        let node = Arc::new_cyclic(|this: &Weak<Self>| {
            let late_hints = late(world, hints, network.clone(), link.clone(), this.clone());
            Self {
                world: world.clone(),
                inner: EmbeddedNode::new(host.server.clone(), identity.clone(), index, late_hints),
                host: host.clone(),
                network,
                link,
                reconnecting: AtomicBool::new(false),
                subscribed_at: Mutex::default(),
                this: this.clone(),
            }
        });
        // `late_hints` can't report that the server is down while `node` is still being created.
        if !matches!(node.inner.state(), NodeState::Ready(_)) {
            node.reconnect();
        }
        node
    }

    /// Reconnects as soon as link and server allow it.
    fn reconnect(&self) {
        if self.reconnecting.swap(true, Ordering::Relaxed) {
            return;
        }
        let this = self.this.clone();
        let world = self.world.clone();
        let task = async move {
            loop {
                world.sleep(RECONNECT_PAUSE).await;
                let Some(node) = this.upgrade() else { return };
                if !node.link.is_whole() || node.host.is_frozen() {
                    continue;
                }
                node.inner.connect();
                if matches!(node.inner.state(), NodeState::Ready(_)) {
                    node.reconnecting.store(false, Ordering::Relaxed);
                    return;
                }
            }
        };
        self.world.spawn(ENVIRONMENT, task.boxed());
    }
}

/// Delays, repeats and loses hints. A change of the connection's state is reported at
/// once.
fn late(
    world: &World,
    hints: HintSink,
    network: Arc<NetworkFaults>,
    link: Arc<NetworkLink>,
    node: Weak<SimNode>,
) -> HintSink {
    let world = world.clone();
    Arc::new(move |index, hint| {
        if hint == majorityd_engine::node::Hint::State {
            if let Some(node) = node.upgrade()
                && !matches!(node.inner.state(), NodeState::Ready(_))
            {
                node.reconnect();
            }
            return hints(index, hint);
        }
        network.hints_sent.fetch_add(1, Ordering::Relaxed);
        let happens =
            |percent: &AtomicU64| world.draw(|random| random.chance(percent.load(Ordering::Relaxed)));
        if happens(&network.hints_lost) {
            return;
        }
        let copies = if happens(&network.hints_repeated) { 2 } else { 1 };
        for travel in (0..copies).filter_map(|_| network.hint_travel(&world)) {
            let arrival = world.sleep(travel + link.delay());
            let hints = hints.clone();
            let hint = hint.clone();
            let link = link.clone();
            let journey = async move {
                arrival.await;
                if !link.to_daemon_cut.load(Ordering::Relaxed) {
                    hints(index, hint);
                }
            };
            world.spawn(ENVIRONMENT, journey.boxed());
        }
    })
}

impl NodeProxy for SimNode {
    fn inner(&self) -> &Arc<EmbeddedNode> {
        &self.inner
    }

    fn connection_state(&self) -> NodeState {
        if self.link.is_gone() {
            return NodeState::Unreachable("cut off".into());
        }
        self.inner.state()
    }

    /// The reconnect task makes the next connection.
    fn reset_connection(&self, reason: &str) {
        self.inner.disconnect(reason);
    }

    /// Takes a trip to the server. A lost request would end the connection, and the next one repeats it.
    fn change_subscriptions(&self, channels: &[Channel], on: bool) {
        let arrives = self.world.now()
            + self.link.delay()
            + self.network.hint_travel(&self.world).unwrap_or(CALL_TIMEOUT);
        let mut subscribed_at = self.subscribed_at.lock();
        *subscribed_at = arrives.max(*subscribed_at + Duration::from_nanos(1));
        let arrival = self.world.sleep_until(*subscribed_at);
        let this = self.this.clone();
        let channels = channels.to_vec();
        let journey = async move {
            arrival.await;
            let Some(node) = this.upgrade() else { return };
            node.inner.subscribe(&channels, on);
            if on {
                node.inner.confirm(&channels);
            }
        };
        self.world.spawn(ENVIRONMENT, journey.boxed());
    }

    fn reported_persistence(&self) -> Option<Persistence> {
        Some(self.host.disk.lock().persistence(self.world.now()))
    }

    fn reported_memory(&self) -> Option<MemoryUse> {
        MemoryUse::new(Some(800), Some(1_000)).filter(|_| self.host.is_crowded.load(Ordering::Relaxed))
    }

    /// Request and reply may each be lost or late.
    fn send<T: Send + 'static>(
        &self,
        _: ProxiedRequest<'_>,
        deliver: impl FnOnce() -> Pending<T> + Send + 'static,
    ) -> Pending<T> {
        if self.link.is_gone() {
            return future::ready(Err(CallError::Unsent("cut off".into()))).boxed();
        }
        let (sender, reply) = oneshot::channel();
        let there = self.network.travel(&self.world);
        let back = self.network.travel(&self.world);
        let world = self.world.clone();
        let host = self.host.clone();
        let link = self.link.clone();
        let restores = host.restores.load(Ordering::Relaxed);
        let sent = world.now();
        let journey = async move {
            let Some(there) = there else { return };
            world.sleep(there + link.delay()).await;
            if link.to_server_cut.load(Ordering::Relaxed) {
                return;
            }
            host.ready().await;
            if host.restores.load(Ordering::Relaxed) != restores {
                return;
            }
            let result = deliver().await;
            let Some(back) = back else { return };
            world.sleep(back + link.delay()).await;
            if !link.to_daemon_cut.load(Ordering::Relaxed) && sender.send(result).is_ok() {
                let mut answered = link.answered.lock();
                *answered = sent.max(*answered);
            }
        };
        self.world.spawn(ENVIRONMENT, journey.boxed());
        let world = self.world.clone();
        let inner = self.inner.clone();
        async move {
            let timer = world.sleep(CALL_TIMEOUT);
            // A lost reply looks to the daemon like a late one: it waits for the timeout.
            let reply = reply.then(|reply| async move {
                match reply {
                    Ok(reply) => reply,
                    Err(oneshot::Canceled) => future::pending().await,
                }
            });
            match future::select(reply.boxed(), timer).await {
                Either::Left((reply, _)) => reply,
                Either::Right(_) => {
                    // The reconnect task makes the next connection.
                    inner.disconnect("no reply in time");
                    Err(CallError::Lost("no reply in time".into()))
                }
            }
        }
        .boxed()
    }
}
