//! Daemon processes for tests: the built binary on its own port, and a client for it.

use std::ffi::OsStr;
use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use majorityd::proto::v1;
use majorityd::proto::v1::acquire_response::Outcome;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};
use tonic_types::StatusExt as _;

use super::redis_server::RedisServer;

/// Longest wait: far longer than anything here takes.
const PATIENCE: Duration = Duration::from_secs(60);
/// Deadline of a call, besides its wait.
const CALL: Duration = Duration::from_secs(20);

/// Waits in real time.
#[expect(clippy::disallowed_methods, reason = "tests against real servers wait in real time")]
pub async fn pause(length: Duration) {
    tokio::time::sleep(length).await;
}

/// Current time of the test's own clock.
#[expect(clippy::disallowed_methods, reason = "tests against real servers wait in real time")]
pub fn now() -> Instant {
    Instant::now()
}

/// Waits for the result. Panics after [`PATIENCE`].
#[expect(clippy::disallowed_methods, reason = "an end to waiting for what never comes")]
pub async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"))
}

/// Runs a task in the background.
#[expect(clippy::disallowed_methods, reason = "tests use their own runtime")]
pub fn beside<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(future)
}

/// Polls until `look` returns something.
pub async fn seen<T, F: Future<Output = Option<T>>>(what: &str, mut look: impl FnMut() -> F) -> T {
    in_time(what, async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            pause(Duration::from_millis(20)).await;
        }
    })
    .await
}

/// The addresses of servers, in order.
pub fn addresses(servers: &[RedisServer]) -> Vec<String> {
    servers.iter().map(RedisServer::address).collect()
}

/// Starts this many servers.
pub fn servers(count: usize) -> Vec<RedisServer> {
    (0..count).map(|_| RedisServer::start()).collect()
}

/// A running `majorityd serve`, killed when dropped. If the test fails, the end of its log is
/// printed.
pub struct DaemonProcess {
    child: Child,
    /// Address of the gRPC port.
    pub address: SocketAddr,
    /// Address of the operators' port, if the log can't tell.
    http: Option<SocketAddr>,
    dir: TempDir,
}

/// Settings for tests: short timeouts for failed nodes, but long enough for a busy machine.
pub fn config(addresses: &[String]) -> String {
    format!(
        "[cluster]\nname = \"e2e\"\nbootstrap = true\n\n\
         [nodes]\naddresses = {addresses:?}\nconnect_timeout = \"1s\"\ncall_timeout = \"500ms\"\n\
         reconnect_delay_max = \"300ms\"\ninspect_interval = \"300ms\"\n\n\
         [grpc]\nlisten = \"127.0.0.1:0\"\n\n[http]\nlisten = \"off\"\n\n\
         [log]\nformat = \"json\"\nfilter = \"info,majorityd=debug,fred=error\"\n"
    )
}

/// The built binary, without settings from the environment of the test.
pub fn majorityd() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_majorityd"));
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_string_lossy().starts_with("MAJORITYD")) {
        command.env_remove(name);
    }
    // Nor those of a systemd service that runs the tests.
    command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").env_remove("WATCHDOG_PID");
    command.stdin(Stdio::null());
    command
}

impl DaemonProcess {
    /// Starts a daemon on these servers and waits until it serves.
    pub async fn serving(servers: &[RedisServer]) -> Self {
        let daemon = Self::start(&addresses(servers), &[]).await;
        daemon.until_health(ServingStatus::Serving).await;
        daemon
    }

    /// Process id.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Starts a daemon with additional settings and waits until it listens.
    pub async fn start(addresses: &[String], settings: &[(&str, &str)]) -> Self {
        Self::start_under(addresses, settings, &[]).await
    }

    /// Like [`Self::start`], with additional environment variables.
    pub async fn start_under(
        addresses: &[String],
        settings: &[(&str, &str)],
        environment: &[(&str, &OsStr)],
    ) -> Self {
        let dir = tempfile::Builder::new().prefix("majorityd-daemon").tempdir().expect("a directory");
        let file = dir.path().join("majorityd.toml");
        std::fs::write(&file, config(addresses)).expect("the configuration can be written");
        let log = File::create(dir.path().join("log")).expect("the log can be written");
        let mut command = majorityd();
        command.arg("serve").arg("--config").arg(&file).stdout(Stdio::null()).stderr(log);
        for (name, value) in settings {
            command.arg("--set").arg(format!("{name}={value}"));
        }
        command.env("STATE_DIRECTORY", dir.path()).envs(environment.iter().copied());
        let child = command.spawn().expect("the daemon was built");
        let mut daemon = Self { child, address: SocketAddr::from(([127, 0, 0, 1], 0)), http: None, dir };
        daemon.address = seen("the daemon's address in its log", || {
            let ended = daemon.child.try_wait().expect("a child can be asked");
            assert!(ended.is_none(), "the daemon ended: {ended:?}");
            let log = daemon.log();
            let line = log.lines().find(|line| line.contains("serving gRPC")).map(str::to_owned);
            async move {
                let line: serde_json::Value = serde_json::from_str(&line?).ok()?;
                line["listen"].as_str()?.parse().ok()
            }
        })
        .await;
        daemon
    }

    /// Starts `majorityd dev` through `command` with this log, and waits until it serves.
    pub async fn dev(mut command: Command, filter: &str, log: Stdio) -> Self {
        let free = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").expect("a free port"));
        let [address, http] = free.map(|listener| listener.local_addr().expect("it is bound"));
        command.args(["dev", "--listen", &address.to_string(), "--set", &format!("http.listen={http}")]);
        let child = command.args(["--log-filter", filter]).stderr(log).spawn().expect("the daemon was built");
        let daemon =
            Self { child, address, http: Some(http), dir: tempfile::tempdir().expect("a directory") };
        seen("the daemon's port", || async { TcpStream::connect(http).await.ok() }).await;
        seen("a ready daemon", || async {
            daemon.page("/readyz").await.starts_with("HTTP/1.1 200").then_some(())
        })
        .await;
        daemon
    }

    /// The answer of the operators' port, with its head. Needs the setting `http.listen`.
    pub async fn page(&self, path: &str) -> String {
        let logged = || {
            let log = self.log();
            let line = log.lines().find(|line| line.contains("serving operators over HTTP"))?;
            serde_json::from_str::<serde_json::Value>(line).ok()?["listen"].as_str()?.parse().ok()
        };
        let http = seen("the operators' port", || async { self.http.or_else(logged) }).await;
        let mut stream = TcpStream::connect(http).await.expect("the daemon listens");
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("the request is sent");
        let mut answer = String::new();
        in_time(path, stream.read_to_string(&mut answer)).await.expect("an answer");
        answer
    }

    /// The value of a metric, given with all its labels.
    pub async fn metric(&self, sample: &str) -> Option<f64> {
        let page = self.page("/metrics").await;
        page.lines().find_map(|line| line.strip_prefix(sample)?.strip_prefix(' ')?.parse().ok())
    }

    /// Waits until a metric has this value.
    pub async fn until_metric(&self, sample: &str, value: f64) {
        let has_value = || async { (self.metric(sample).await == Some(value)).then_some(()) };
        seen(&format!("{sample} {value}"), has_value).await;
    }

    /// URL of the gRPC port.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("log")).unwrap_or_default()
    }

    /// Waits for a log line that contains all these parts.
    pub async fn until_logged(&self, parts: &[&str]) {
        self.until_logged_times(1, parts).await;
    }

    /// Waits for this many log lines that contain all these parts.
    pub async fn until_logged_times(&self, times: usize, parts: &[&str]) {
        seen(&format!("{parts:?} in the daemon's log, {times} times"), || async {
            let log = self.log();
            let lines = log.lines().filter(|line| parts.iter().all(|part| line.contains(part)));
            (lines.count() >= times).then_some(())
        })
        .await;
    }

    /// Whether `majorityd check` finds nothing: every server is usable and votes. Missing
    /// persistence is accepted, because servers of tests store nothing on disk.
    pub fn all_is_well(&self) -> bool {
        let file = self.dir.path().join("majorityd.toml");
        let output = majorityd().args(["check", "--accept", "persistence", "--config"]).arg(file).output();
        output.expect("the daemon was built").status.success()
    }

    /// Opens a new connection.
    pub async fn channel(&self) -> Channel {
        let endpoint = Endpoint::from_shared(self.url()).expect("a good address");
        endpoint.connect().await.expect("the daemon listens")
    }

    /// A client on a new connection.
    pub async fn client(&self) -> Client {
        Client { inner: LockServiceClient::new(self.channel().await) }
    }

    /// Current status of the health service.
    pub async fn health(&self) -> ServingStatus {
        let answer = HealthClient::new(self.channel().await).check(HealthCheckRequest::default()).await;
        answer.expect("health is always answered").into_inner().status()
    }

    /// Watches the health of the lock service.
    pub async fn watch_health(&self) -> Streaming<HealthCheckResponse> {
        let request = HealthCheckRequest { service: "majority.v1.LockService".into() };
        HealthClient::new(self.channel().await).watch(request).await.expect("answered").into_inner()
    }

    /// Waits until the health service reports this status.
    pub async fn until_health(&self, status: ServingStatus) {
        let mut stream = self.watch_health().await;
        until_health(&mut stream, status).await;
    }

    /// Kills the process (SIGKILL).
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Asks the process to stop (SIGTERM).
    pub fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("an own child can be signalled");
    }

    /// Asks the process to read its files again (SIGHUP).
    pub fn hang_up(&self) {
        kill_process(Pid::from_child(&self.child), Signal::HUP).expect("an own child can be signalled");
    }

    /// Waits until the process has ended.
    pub async fn until_ended(&mut self) -> ExitStatus {
        let child = &mut self.child;
        seen("the end of the daemon", || {
            let ended = child.try_wait().expect("a child can be asked");
            async move { ended }
        })
        .await
    }

    /// Working directory of the daemon.
    pub fn dir(&self) -> PathBuf {
        self.dir.path().to_owned()
    }
}

impl Drop for DaemonProcess {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            let last = &lines[lines.len().saturating_sub(40)..];
            eprintln!("--- log of the daemon at {}, its end:\n{}", self.address, last.join("\n"));
        }
    }
}

/// Waits for a status on a health stream.
pub async fn until_health(stream: &mut Streaming<HealthCheckResponse>, status: ServingStatus) {
    in_time(&format!("health {status:?}"), async {
        while stream.message().await.expect("a stream of health").expect("it goes on").status() != status {}
    })
    .await;
}

/// Client of the lock service.
#[derive(Clone)]
pub struct Client {
    /// The generated client.
    pub inner: LockServiceClient<Channel>,
}

/// A request with a deadline.
pub fn request<T>(message: T, timeout: Duration) -> Request<T> {
    let mut request = Request::new(message);
    request.set_timeout(timeout);
    request
}

fn seconds(length: Duration) -> Option<prost_types::Duration> {
    Some(length.try_into().expect("short enough"))
}

/// Converts a duration of the API.
pub fn length(length: Option<prost_types::Duration>) -> Duration {
    length.expect("is always set").try_into().expect("is never negative")
}

/// Reason of an error that the daemon returned; `None` for errors of the transport.
pub fn reason(status: &Status) -> Option<String> {
    status.get_details_error_info().map(|info| info.reason)
}

/// A lease, and how long its holder may rely on it.
#[derive(Clone, Debug)]
pub struct Held {
    /// The lease.
    pub lease: v1::Lease,
    /// Until when the holder may rely on the lease, counted from when the request was sent. Too
    /// early for a lease that was waited for.
    pub valid_until: Instant,
    /// End of the lease if the answer took no time.
    pub ends_at_best: Instant,
}

impl Held {
    /// A lease that was requested at `sent` and has just arrived.
    pub fn new(lease: v1::Lease, sent: Instant) -> Self {
        let remaining = length(lease.remaining);
        Self { lease, valid_until: sent + remaining, ends_at_best: now() + remaining }
    }
}

impl Client {
    /// Tries once, or waits. `Err` contains the contention.
    pub async fn acquire(
        &self,
        name: &str,
        owner: &str,
        ttl: Duration,
        wait: Duration,
    ) -> Result<Result<Held, v1::Contention>, Status> {
        let message = v1::AcquireRequest {
            name: name.into(),
            owner: Some(owner.into()),
            ttl: seconds(ttl),
            wait_timeout: seconds(wait),
            ..v1::AcquireRequest::default()
        };
        let sent = now();
        let answer = self.inner.clone().acquire(request(message, wait + CALL)).await?.into_inner();
        Ok(match answer.outcome.expect("one of the two") {
            Outcome::Lease(lease) => Ok(Held::new(lease, sent)),
            Outcome::Contention(contention) => Err(contention),
        })
    }

    /// Acquires the lock, or fails the test.
    pub async fn must_acquire(&self, name: &str, owner: &str, ttl: Duration, wait: Duration) -> Held {
        match self.acquire(name, owner, ttl, wait).await {
            Ok(Ok(held)) => held,
            other => panic!("{owner} did not get {name}: {other:?}"),
        }
    }

    /// Tries once and checks that another client holds the lock.
    pub async fn must_be_held(&self, name: &str) -> v1::Contention {
        match self.acquire(name, "another client", Duration::from_secs(1), Duration::ZERO).await {
            Ok(Err(contention)) => contention,
            other => panic!("{name} should be held: {other:?}"),
        }
    }

    /// Tries once and checks that there is no quorum. Returns the error message.
    pub async fn must_lack_quorum(&self, name: &str, owner: &str) -> String {
        match self.acquire(name, owner, Duration::from_secs(2), Duration::ZERO).await {
            Err(status) if reason(&status).as_deref() == Some("NO_QUORUM") => {
                assert_eq!(status.code(), tonic::Code::Unavailable);
                format!("{} {:?}", status.message(), status.get_details_error_info())
            }
            other => panic!("there should be no quorum: {other:?}"),
        }
    }

    /// Extends a lease.
    pub async fn extend(&self, held: &Held) -> Result<Held, Status> {
        let message = v1::ExtendRequest {
            name: held.lease.name.clone(),
            lease_id: held.lease.lease_id.clone(),
            ttl: None,
        };
        let sent = now();
        let answer = self.inner.clone().extend(request(message, CALL)).await?.into_inner();
        let lease = answer.lease.expect("is always set");
        Ok(Held::new(lease, sent))
    }

    /// Releases a lease. Returns whether it was still held.
    pub async fn release(&self, held: &Held) -> Result<bool, Status> {
        let message =
            v1::ReleaseRequest { name: held.lease.name.clone(), lease_id: held.lease.lease_id.clone() };
        Ok(self.inner.clone().release(request(message, CALL)).await?.into_inner().released())
    }

    /// Reads a lock.
    pub async fn get(&self, name: &str) -> Result<v1::Lock, Status> {
        let message = v1::GetLockRequest { name: name.into() };
        let answer = self.inner.clone().get_lock(request(message, CALL)).await?.into_inner();
        Ok(answer.lock.expect("is always set"))
    }

    /// Checks a fencing token.
    pub async fn check_token(&self, name: &str, fencing_token: u64) -> v1::CheckTokenResponse {
        let message = v1::CheckTokenRequest { name: name.into(), fencing_token };
        self.inner.clone().check_token(request(message, CALL)).await.expect("answered").into_inner()
    }

    /// Holds a lock with a stream without a deadline.
    pub async fn hold(
        &self,
        name: &str,
        ttl: Duration,
        policy: v1::DisconnectPolicy,
    ) -> Streaming<v1::HoldResponse> {
        let message = v1::HoldRequest {
            name: name.into(),
            owner: Some("holder".into()),
            ttl: seconds(ttl),
            wait_timeout: seconds(Duration::from_secs(20)),
            disconnect_policy: policy.into(),
            ..v1::HoldRequest::default()
        };
        self.inner.clone().hold(message).await.expect("a stream").into_inner()
    }
}

/// The lease of a stream that acquires.
pub async fn acquired(stream: &mut Streaming<v1::HoldResponse>) -> v1::Lease {
    use v1::hold_response::Event;
    in_time("the lock of a Hold", async {
        loop {
            match stream.message().await.expect("a stream").expect("it goes on").event {
                Some(Event::Acquired(lease)) => return lease,
                Some(Event::Waiting(_)) => {}
                other => panic!("{other:?}"),
            }
        }
    })
    .await
}
