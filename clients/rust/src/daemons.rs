//! [`Daemons`]: the daemons of one cluster, the connections to them, and which one to call next.

use parking_lot::RwLock;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use super::call::{has_lapsed, is_broken, may_succeed_elsewhere, request};
use super::doubt::{Doubt, is_read};
use super::error::ClientError;
use super::numbered::IdleCallers;
use super::security::{Bearer, Security};
use crate::limits;
use crate::proto::v1::backup_service_client::BackupServiceClient;
use crate::proto::v1::cluster_service_client::ClusterServiceClient;
use crate::proto::v1::kv_service_client::KvServiceClient;
use crate::proto::v1::lock_service_client::LockServiceClient;
use crate::proto::v1::queue_service_client::QueueServiceClient;
use crate::proto::v1::schedule_service_client::ScheduleServiceClient;
use crate::runtime::system;

/// A connection to a daemon. It sends the client's token with every call, if there is one.
pub type Connection = InterceptedService<Channel, Bearer>;

/// The generated client of the lock service.
pub type LockStub = LockServiceClient<Connection>;
/// The generated client of the queue service.
pub type QueueStub = QueueServiceClient<Connection>;
/// The generated client of the schedule service.
pub type ScheduleStub = ScheduleServiceClient<Connection>;
/// The generated client of the key service.
pub type KeyStub = KvServiceClient<Connection>;
/// The generated client of the cluster service.
pub type ClusterStub = ClusterServiceClient<Connection>;

/// How long it may take to connect.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a connection is checked with an HTTP/2 ping. Daemons allow one every 8 s.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long the answer to a ping may take.
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest answer: one value or payload of the largest size that any configuration allows, and
/// 4 MiB for the rest of the message.
pub(super) const ANSWER_BYTES_MAX: usize = limits::VALUE_BYTES_CEILING + (4 << 20);

/// The daemons of one cluster, of which any can serve a call. One of them is the current daemon, at
/// first the first one.
///
/// Clones share the connections, but each clone has its own current daemon.
#[derive(Clone)]
pub struct Daemons {
    pool: Arc<Pool>,
    /// Grows with each change of the current daemon. Its remainder is the daemon's position in the
    /// pool.
    turn: usize,
    /// [`Pool::renewals`] when this clone last began to call a daemon.
    renewals: u64,
}

struct Pool {
    daemons: Vec<Daemon>,
    bearer: Bearer,
    idle_callers: IdleCallers,
    /// How often new TLS files have replaced the connections.
    renewals: AtomicU64,
    /// Reads those files, and says whether they may do so soon.
    is_renewing: std::sync::OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
}

struct Daemon {
    address: String,
    endpoint: RwLock<Endpoint>,
    /// Connects when it is first used, and again when the connection has ended.
    channel: RwLock<Channel>,
}

impl Daemons {
    /// Prepares connections to these addresses. They are opened when they are first used.
    pub(super) fn new(
        addresses: Vec<String>,
        security: &Security,
        bearer: Bearer,
    ) -> Result<Self, ClientError> {
        if addresses.is_empty() {
            return Err(ClientError::NoEndpoint);
        }
        let prepare = |address: String| {
            let endpoint = security
                .apply(parse_address(&address)?, &address)?
                .connect_timeout(CONNECT_TIMEOUT)
                .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
                .keep_alive_timeout(KEEPALIVE_TIMEOUT)
                .keep_alive_while_idle(true);
            let channel = RwLock::new(endpoint.connect_lazy());
            Ok(Daemon { address, endpoint: endpoint.into(), channel })
        };
        let daemons = addresses.into_iter().map(prepare).collect::<Result<_, ClientError>>()?;
        Ok(Self {
            pool: Arc::new(Pool {
                daemons,
                bearer,
                idle_callers: IdleCallers::default(),
                renewals: 0.into(),
                is_renewing: Default::default(),
            }),
            turn: 0,
            renewals: 0,
        })
    }

    pub(super) fn bearer(&self) -> &Bearer {
        &self.pool.bearer
    }

    pub(super) fn idle_callers(&self) -> &IdleCallers {
        &self.pool.idle_callers
    }

    /// The first address to which a token would travel over a network without encryption.
    pub fn unencrypted_address(&self) -> Option<&str> {
        let daemon =
            self.pool.daemons.iter().find(|daemon| !is_private(&daemon.address, &daemon.endpoint.read()));
        daemon.map(|daemon| daemon.address.as_str())
    }

    /// The number of daemons.
    pub fn count(&self) -> usize {
        self.pool.daemons.len()
    }

    /// The address of the current daemon.
    pub fn address(&self) -> &str {
        &self.current().address
    }

    fn current(&self) -> &Daemon {
        &self.pool.daemons[self.turn % self.pool.daemons.len()]
    }

    /// Makes the next daemon the current one, because a call to this one failed.
    ///
    /// If the call got no answer in time, its connection may be dead without an error. The next
    /// call to the same daemon then opens a new one.
    pub fn advance(&mut self, failure: &Status) {
        // The transport reports its own timeout as CANCELLED.
        if matches!(failure.code(), Code::DeadlineExceeded | Code::Cancelled) {
            let daemon = self.current();
            *daemon.channel.write() = daemon.endpoint.read().connect_lazy();
        }
        self.renewals = self.pool.renewals.load(Ordering::SeqCst);
        self.turn = self.turn.wrapping_add(1);
    }

    /// The same daemons, with connections of their own. Behind one address, those may lead to other
    /// daemons.
    pub fn with_new_connections(&self) -> Self {
        let anew = |Daemon { address, endpoint, .. }: &Daemon| Daemon {
            address: address.clone(),
            endpoint: endpoint.read().clone().into(),
            channel: RwLock::new(endpoint.read().connect_lazy()),
        };
        let pool = Pool {
            daemons: self.pool.daemons.iter().map(anew).collect(),
            bearer: self.pool.bearer.clone(),
            idle_callers: IdleCallers::default(),
            renewals: 0.into(),
            is_renewing: Default::default(),
        };
        Self { pool: Arc::new(pool), turn: self.turn, renewals: 0 }
    }

    /// The connection to the current daemon.
    pub fn connection(&self) -> Connection {
        InterceptedService::new(self.current().channel.read().clone(), self.pool.bearer.clone())
    }

    /// The lock service of the current daemon.
    pub fn locks(&self) -> LockStub {
        LockServiceClient::new(self.connection())
    }

    /// The queue service of the current daemon.
    pub fn queues(&self) -> QueueStub {
        QueueServiceClient::new(self.connection()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// The schedule service of the current daemon.
    pub fn schedules(&self) -> ScheduleStub {
        ScheduleServiceClient::new(self.connection())
    }

    /// The key service of the current daemon.
    pub fn keys(&self) -> KeyStub {
        KvServiceClient::new(self.connection()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// The cluster service of the current daemon.
    pub fn cluster(&self) -> ClusterStub {
        ClusterServiceClient::new(self.connection())
    }

    /// The backup service of the current daemon.
    pub fn backup(&self) -> BackupServiceClient<Connection> {
        BackupServiceClient::new(self.connection()).max_decoding_message_size(ANSWER_BYTES_MAX)
    }

    /// Makes a call, and repeats it at the next daemon while the current one can't be reached. Each
    /// daemon is called once. Use this only for calls that may be repeated. `service` is one of the
    /// methods above, such as [`Daemons::keys`].
    ///
    /// # Errors
    /// The error of the last call; for a write, as [`Doubt::error`] reports it.
    pub async fn ask<C, M: Clone, A, F>(
        &mut self,
        service: impl Fn(&Self) -> C,
        message: M,
        timeout: Duration,
        call: impl Fn(C, Request<M>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let (answer, doubt) = self.ask_with_doubt(service, message, timeout, call).await;
        answer.map_err(|last| doubt.error(last))
    }

    /// Like [`Daemons::ask`], but returns the result of the last call as it is. For callers that retry further, or
    /// whose answer has an error for each item.
    pub async fn ask_with_doubt<C, M: Clone, A, F>(
        &mut self,
        service: impl Fn(&Self) -> C,
        message: M,
        timeout: Duration,
        call: impl Fn(C, Request<M>) -> F,
    ) -> (Result<A, Status>, Doubt)
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        self.ask_each(self.count(), service, message, timeout, call).await
    }

    /// Like [`Daemons::ask`], but calls a single daemon a second time if the first call breaks, for
    /// example at a proxy. For calls whose repetition gets the same answer, such as reads and writes with
    /// a `request_id`.
    ///
    /// # Errors
    /// The error of the last call; for a write, as [`Doubt::error`] reports it.
    pub async fn ask_or_repeat<C, M: Clone, A, F>(
        &mut self,
        service: impl Fn(&Self) -> C,
        message: M,
        timeout: Duration,
        call: impl Fn(C, Request<M>) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let (answer, doubt) = self.ask_each(self.count().max(2), service, message, timeout, call).await;
        answer.map_err(|last| doubt.error(last))
    }

    async fn ask_each<C, M: Clone, A, F>(
        &mut self,
        calls_max: usize,
        service: impl Fn(&Self) -> C,
        message: M,
        timeout: Duration,
        call: impl Fn(C, Request<M>) -> F,
    ) -> (Result<A, Status>, Doubt)
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let clock = system::clock();
        let limit = clock.now() + timeout;
        let mut calls = 0;
        let mut doubt = Doubt::default();
        loop {
            let status = match call(service(self), request(message.clone(), timeout)).await {
                Ok(answer) => return (Ok(answer.into_inner()), doubt),
                Err(status) => self.unless_renewed(status),
            };
            calls += 1;
            if !is_read::<A>() {
                doubt.note(&status);
            }
            let tries_next = calls < self.count() && may_succeed_elsewhere(&status);
            let tries_again = calls < calls_max && is_broken(&status) && clock.now() < limit;
            if !tries_next && !tries_again {
                return (Err(status), doubt);
            }
            self.advance(&status);
        }
    }

    /// Opens this number of separate connections, spread over all daemons. For load tests.
    ///
    /// # Errors
    /// A daemon can't be reached.
    pub async fn connect(&self, count: usize) -> Result<Vec<Connection>, tonic::transport::Error> {
        let daemons = self.pool.daemons.iter().cycle().take(count);
        let connect = daemons.map(|daemon| async move {
            let endpoint = daemon.endpoint.read().clone();
            let channel = endpoint.connect().await?;
            Ok(InterceptedService::new(channel, self.pool.bearer.clone()))
        });
        futures::future::try_join_all(connect).await
    }
}

/// For the [renewal](crate::renewal) of certificates.
impl Daemons {
    /// Returns the daemons as long as a client, lock or worker uses them.
    pub(super) fn downgrade(&self) -> impl Fn() -> Option<Self> + use<> {
        let pool = Arc::downgrade(&self.pool);
        move || Some(Self { pool: pool.upgrade()?, turn: 0, renewals: 0 })
    }

    /// A clone for calls that begin now.
    pub(super) fn fresh(&self) -> Self {
        Self { renewals: self.pool.renewals.load(Ordering::SeqCst), ..self.clone() }
    }

    /// The same daemons and token, with other TLS settings.
    pub(super) fn secured(&self, security: &Security) -> Result<Self, ClientError> {
        let addresses = self.pool.daemons.iter().map(|daemon| daemon.address.clone());
        Self::new(addresses.collect(), security, self.pool.bearer.clone())
    }

    pub(super) fn each_connection(&self, bearer: &Bearer) -> Vec<Connection> {
        let channels = self.pool.daemons.iter().map(|daemon| daemon.channel.read().clone());
        channels.map(|channel| InterceptedService::new(channel, bearer.clone())).collect()
    }

    /// New calls use these connections. Streams stay on theirs.
    pub(super) fn take_connections(&self, renewed: &Self) {
        for (own, new) in self.pool.daemons.iter().zip(&renewed.pool.daemons) {
            *own.endpoint.write() = new.endpoint.read().clone();
            *own.channel.write() = new.channel.read().clone();
        }
        self.pool.renewals.fetch_add(1, Ordering::SeqCst);
    }

    pub(super) fn follow_files(&self, is_renewing: impl Fn() -> bool + Send + Sync + 'static) {
        self.pool.is_renewing.get_or_init(|| Box::new(is_renewing));
    }

    /// The error of a stream or a long call. If its certificate has lapsed and there is a newer one, it was only cut.
    pub(super) fn unless_renewed(&self, status: Status) -> Status {
        let is_renewed = || {
            self.pool.is_renewing.get().is_some_and(|is_renewing| is_renewing())
                || self.pool.renewals.load(Ordering::SeqCst) != self.renewals
        };
        if has_lapsed(&status) && is_renewed() {
            Status::unavailable("the connection had the earlier client certificate")
        } else {
            status
        }
    }
}

/// Checks the address of a daemon: `http://HOST:PORT`, `https://HOST:PORT` or `unix:///PATH`.
///
/// # Errors
/// [`ClientError::Endpoint`]
pub fn parse_address(address: &str) -> Result<Endpoint, ClientError> {
    let is_socket = address.strip_prefix("unix://").is_some_and(|path| path.starts_with('/'));
    let is_known = is_socket || address.starts_with("http://") || address.starts_with("https://");
    let endpoint = is_known.then(|| Endpoint::from_shared(address.to_owned()).ok()).flatten();
    endpoint.ok_or_else(|| ClientError::Endpoint { endpoint: address.to_owned() })
}

/// Whether a token that is sent there can't be read on a network.
fn is_private(address: &str, endpoint: &Endpoint) -> bool {
    let host = endpoint.uri().host().unwrap_or_default().trim_matches(['[', ']']);
    let is_loopback = host.parse().is_ok_and(|address: std::net::IpAddr| address.is_loopback());
    address.starts_with("https://") || address.starts_with("unix://") || host == "localhost" || is_loopback
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_have_a_scheme_and_a_host_or_path() {
        for good in ["http://127.0.0.1:7480", "https://a.example:1", "http://[::1]:1", "unix:///run/m.sock"] {
            assert!(parse_address(good).is_ok(), "{good}");
        }
        for bad in ["127.0.0.1:7480", "ftp://a:1", "unix://run/m.sock", "http://a b:1", ""] {
            assert!(parse_address(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn tokens_are_private_on_this_machine_and_with_tls() {
        let is_private = |address| is_private(address, &parse_address(address).unwrap());
        for address in [
            "https://a.example:1",
            "http://127.0.0.1:1",
            "http://127.9.9.9",
            "http://[::1]:1",
            "http://localhost:1",
            "unix:///run/m.sock",
        ] {
            assert!(is_private(address), "{address}");
        }
        for address in
            ["http://a.example:1", "http://10.0.0.1:1", "http://localhost.example:1", "http://[::2]:1"]
        {
            assert!(!is_private(address), "{address}");
        }
    }

    /// tonic reports a connection that breaks in the middle of a call in several ways.
    #[tokio::test]
    async fn call_moves_on_from_a_lost_daemon() {
        let addresses = ["http://a:1", "http://b:1"].map(str::to_owned).to_vec();
        for code in [Code::Unavailable, Code::Unknown, Code::Cancelled, Code::Internal] {
            let mut daemons =
                Daemons::new(addresses.clone(), &Security::default(), Bearer::default()).unwrap();
            let call = |address: String, _| async move {
                if address == "http://a:1" {
                    Err(Status::new(code, "broken"))
                } else {
                    Ok(Response::new(address))
                }
            };
            let asked = daemons.ask(|daemons| daemons.address().to_owned(), (), CONNECT_TIMEOUT, call).await;
            assert_eq!(asked.unwrap(), "http://b:1", "{code:?}");
        }
    }

    #[tokio::test]
    async fn clones_advance_on_their_own() {
        let addresses = vec!["http://a:1".to_owned(), "http://b:1".to_owned()];
        let mut daemons = Daemons::new(addresses, &Security::default(), Bearer::default()).unwrap();
        let clone = daemons.clone();
        daemons.advance(&Status::unavailable(""));
        assert_eq!((daemons.address(), clone.address()), ("http://b:1", "http://a:1"));
        daemons.advance(&Status::deadline_exceeded(""));
        assert_eq!(daemons.address(), "http://a:1");
    }
}
