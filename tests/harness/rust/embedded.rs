//! Daemons in the test's runtime, on embedded servers that they share. A test can cut the network
//! to the servers and move their clocks.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use majorityd::config;
use majorityd::consensus::Serving;
use majorityd::consensus::members::ClusterHistory;
use majorityd::console::{self, Console};
use majorityd::grpc::{self, GrpcServerError, Services, Settings};
use majorityd::node::embedded::{EmbeddedNode, EmbeddedServer};
use majorityd::node::{CallError, Node, NodeState};
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;
use majorityd::runtime::{Runtime, system};
use majorityd::server::{self, Daemon, reload};
use majorityd::types::ids::NodeIndex;
use majorityd_engine::node::proxy::{NodeProxy, Pending, ProxiedRequest, as_node};
use tokio::net::{TcpListener, UnixListener};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tonic::Request;
use tonic::transport::{Channel, Endpoint};

use crate::virtual_time;
use crate::waiting::{beside, within};

pub type Client = LockServiceClient<Channel>;
pub type QueueClient = QueueServiceClient<Channel>;
pub type KvClient = KvServiceClient<Channel>;

/// State of the network to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Network {
    Whole,
    /// Calls fail at once, and are known not to have arrived.
    Cut,
    /// Calls arrive, but no reply comes back.
    Mute,
}

/// Three embedded servers, and the network to them, which all daemons share.
pub struct Cluster {
    pub servers: Vec<Arc<EmbeddedServer>>,
    pub settings: config::Settings,
    pub grpc: Settings,
    pub http: console::HttpLimits,
    networks: Vec<Arc<AtomicU8>>,
    /// Those of the daemons behind the network.
    nodes: std::sync::Mutex<Vec<std::sync::Weak<EmbeddedNode>>>,
    /// How far the servers' clocks are ahead, in microseconds.
    ahead: Arc<AtomicU64>,
    pub(crate) runtime: Runtime,
}

impl Default for Cluster {
    fn default() -> Self {
        Self::new()
    }
}

impl Cluster {
    pub fn new() -> Self {
        Self::on(system::runtime())
    }

    /// For a test with one thread that calls [`Cluster::before_deadline`].
    pub fn in_virtual_time() -> Self {
        Self::on(Runtime { clock: virtual_time::clock(), ..system::runtime() })
    }

    fn on(runtime: Runtime) -> Self {
        let mut settings = config::Settings::default();
        settings.cluster.bootstrap = true;
        settings.nodes.allow_data_loss = true;
        let ahead = Arc::new(AtomicU64::new(0));
        let server = |name| {
            let clock = runtime.clock.clone();
            let ahead = ahead.clone();
            let now = move || clock.wall_unix_ms() * 1_000 + ahead.load(Ordering::SeqCst);
            EmbeddedServer::new(name, Arc::new(now))
        };
        Self {
            servers: (0..3).map(server).collect(),
            settings,
            grpc: Settings::default(),
            http: console::HttpLimits::default(),
            networks: (0..3).map(|_| Arc::new(AtomicU8::new(Network::Whole as u8))).collect(),
            nodes: Default::default(),
            ahead,
            runtime,
        }
    }

    /// Starts a daemon on these servers.
    pub async fn daemon(&self) -> Served {
        let daemon = Daemon::on_embedded(&self.settings, &self.runtime, &self.servers).unwrap();
        self.serve(daemon, None).await
    }

    /// Starts a daemon that reaches the servers through the network.
    pub async fn daemon_behind_network(&self) -> Served {
        let daemon = Daemon::start(&self.settings, &self.runtime, 3, |identity, hints| {
            let nodes = self.servers.iter().zip(&self.networks).zip(0..).map(|((server, network), index)| {
                let server = server.clone();
                let hints = hints.clone();
                let node = EmbeddedNode::new(server, identity.clone(), NodeIndex(index), hints);
                self.nodes.lock().unwrap().push(Arc::downgrade(&node));
                as_node(Arc::new(Connection { node, network: network.clone() }))
            });
            nodes.collect()
        });
        self.serve(daemon.unwrap(), None).await
    }

    pub async fn daemon_on(&self, unix: UnixListener) -> Served {
        let daemon = Daemon::on_embedded(&self.settings, &self.runtime, &self.servers).unwrap();
        self.serve(daemon, Some(unix)).await
    }

    async fn serve(&self, daemon: Daemon, unix: Option<UnixListener>) -> Served {
        let mut serving = daemon.serving.clone();
        within(serving.wait_for(|serving| *serving == Serving::All)).await.unwrap();
        self.open_ports(daemon, unix).await
    }

    /// Opens the ports of a daemon, whether or not it has a quorum.
    pub(crate) async fn open_ports(&self, daemon: Daemon, unix: Option<UnixListener>) -> Served {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let calls = Arc::new(grpc::calls());
        let door = reload::start(&self.settings, &self.runtime, &calls).await.unwrap();
        let (stopping, is_stopping) = watch::channel(false);
        let console =
            server::console(&daemon, &self.settings, calls.clone(), door.access.clone(), is_stopping);
        let console = Arc::new(Console { limits: self.http, ..console });
        let for_operators = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http = for_operators.local_addr().unwrap();
        beside(async move { match console::serve(console, for_operators).await {} });
        let services = Services {
            locks: daemon.locks.clone(),
            queues: daemon.queues.clone(),
            workflows: daemon.workflows.clone(),
            keys: daemon.keys.clone(),
            observer: daemon.observer.clone(),
            runtime: self.runtime.clone(),
            serving: daemon.serving.clone(),
            readiness: daemon.readiness.clone(),
            calls: calls.clone(),
            tls: door.tls,
            access: door.access,
            redis_password: None,
            settings: self.grpc.clone(),
        };
        let (stop, stopped) = oneshot::channel::<()>();
        let shutdown = async move {
            let _ = stopped.await;
            stopping.send_replace(true);
        };
        let task = beside(grpc::serve(services, Some(listener), unix, shutdown));
        Served { address, http, daemon, stop, task }
    }

    /// Advances the clocks of the servers, by which everything expires. Other clocks stay.
    pub fn advance(&self, time: Duration) {
        self.ahead.fetch_add(time.as_micros() as u64, Ordering::SeqCst);
        // A step alone ends no lease. Without this key, daemons take all ages so far as they are.
        self.servers
            .iter()
            .for_each(|server| server.edit(|keyspace| _ = keyspace.remove(b"{majorityd}:time")));
    }

    /// Makes a call with a deadline. Panics unless the answer comes before it, by the cluster's clock.
    pub async fn before_deadline<M, A>(
        &self,
        timeout: Duration,
        message: M,
        call: impl AsyncFnOnce(Request<M>) -> A,
    ) -> A {
        let mut request = Request::new(message);
        let clock = &self.runtime.clock;
        set_daemon_timeout(&mut request, timeout);
        tokio::select! {
            biased;
            () = clock.sleep_until(clock.now() + timeout) => panic!("no answer within {timeout:?}"),
            answer = call(request) => answer,
        }
    }

    /// Sets the network to the nodes with these indexes.
    pub fn set_network(&self, nodes: &[usize], network: Network) {
        nodes.iter().for_each(|node| self.networks[*node].store(network as u8, Ordering::SeqCst));
    }

    /// Connects the daemons behind the network to servers that have restarted.
    pub fn reconnect(&self) {
        self.nodes.lock().unwrap().iter().filter_map(|node| node.upgrade()).for_each(|node| node.connect());
    }

    pub fn stop_servers(&self, nodes: &[usize]) {
        nodes.iter().for_each(|node| self.servers[*node].stop());
    }
}

/// Sets a deadline that only the daemon knows. With `grpc-timeout`, tonic's own timer ends the call 100 ms after
/// the daemon's, and wins on a busy machine.
pub fn set_daemon_timeout<T>(request: &mut Request<T>, timeout: Duration) {
    request.metadata_mut().insert("connect-timeout-ms", (timeout.as_millis() as u64).into());
}

/// A connection through the network.
struct Connection {
    node: Arc<EmbeddedNode>,
    network: Arc<AtomicU8>,
}

impl Connection {
    fn is(&self, network: Network) -> bool {
        self.network.load(Ordering::SeqCst) == network as u8
    }
}

impl NodeProxy for Connection {
    fn inner(&self) -> &Arc<EmbeddedNode> {
        &self.node
    }

    fn connection_state(&self) -> NodeState {
        if self.is(Network::Cut) {
            NodeState::Unreachable("the network is cut".into())
        } else {
            self.node.state()
        }
    }

    fn send<T: Send + 'static>(
        &self,
        _: ProxiedRequest<'_>,
        deliver: impl FnOnce() -> Pending<T> + Send + 'static,
    ) -> Pending<T> {
        if self.is(Network::Cut) {
            return std::future::ready(Err(CallError::Unsent("the network is cut".into()))).boxed();
        }
        let mute = self.is(Network::Mute);
        let call = deliver();
        async move {
            let answer = call.await;
            if mute { Err(CallError::Lost("the reply is lost".into())) } else { answer }
        }
        .boxed()
    }
}

/// A running daemon.
pub struct Served {
    pub address: SocketAddr,
    /// Address of the HTTP port for operators.
    pub http: SocketAddr,
    daemon: Daemon,
    pub stop: oneshot::Sender<()>,
    pub task: JoinHandle<Result<(), GrpcServerError>>,
}

impl Served {
    /// Opens a new connection.
    pub async fn channel(&self) -> Channel {
        Endpoint::from_shared(format!("http://{}", self.address)).unwrap().connect().await.unwrap()
    }

    /// The daemon's notes about its nodes.
    pub fn board(&self) -> &ClusterHistory {
        &self.daemon.cluster.history
    }

    /// The daemon's queue service, without gRPC.
    pub fn inside(&self) -> &majorityd::queue::Queues {
        &self.daemon.queues
    }

    pub async fn client(&self) -> Client {
        LockServiceClient::new(self.channel().await)
    }

    pub async fn queues(&self) -> QueueClient {
        QueueServiceClient::new(self.channel().await)
    }

    pub async fn kv(&self) -> KvClient {
        KvServiceClient::new(self.channel().await)
    }
}
