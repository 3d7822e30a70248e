//! Daemon processes for tests: the built binary on its own port.

use std::ffi::OsStr;
use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use majorityd::proto::v1::lock_service_client::LockServiceClient;
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tonic::Streaming;
use tonic::transport::{Channel, Endpoint};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;
use tonic_health::pb::{HealthCheckRequest, HealthCheckResponse};

use crate::lock_client::Client;
use crate::ports::free_ports;
use crate::redis_server::{RedisServer, addresses};
use crate::waiting::{PATIENCE, in_time, now, seen};
use crate::{http, majorityd};

/// A running `majorityd serve` or `dev`, killed when dropped. If the test fails, the end of its log is
/// printed.
pub struct DaemonProcess {
    child: Child,
    /// Address of the gRPC port.
    pub address: SocketAddr,
    /// Address of the operators' port, if the log can't tell.
    http: Option<SocketAddr>,
    dir: TempDir,
}

/// Settings for tests, whose servers have no disks and no operator. Daemons find a server soon after its return, and no
/// timeout is below its default.
pub fn config(addresses: &[String]) -> String {
    format!(
        "[cluster]\nname = \"e2e\"\nbootstrap = true\nfounding = \"automatic\"\n\n\
         [nodes]\naddresses = {addresses:?}\nallow_data_loss = true\nconnect_timeout = \"5s\"\n\
         reconnect_delay_max = \"300ms\"\ninspect_interval = \"300ms\"\n\n\
         [grpc]\nlisten = \"127.0.0.1:0\"\n\n[http]\nlisten = \"off\"\n\n\
         [log]\nformat = \"json\"\nfilter = \"info,majorityd=debug,fred=error\"\n"
    )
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
        let mut command = majorityd();
        command.arg("serve").arg("--config").arg(&file);
        for (name, value) in settings {
            command.arg("--set").arg(format!("{name}={value}"));
        }
        command.env("STATE_DIRECTORY", dir.path()).envs(environment.iter().copied());
        let mut daemon = Self::spawn(command, dir);
        daemon.address =
            seen("the daemon's address in its log", || std::future::ready(daemon.listening())).await;
        daemon
    }

    /// Starts `majorityd dev` with additional flags, and blocks until it listens.
    pub fn embedded(flags: &[&str]) -> Self {
        let mut command = majorityd();
        command.args(["dev", "--listen", "127.0.0.1:0", "--set", "http.listen=off", "--log-format", "json"]);
        command.args(flags);
        let mut daemon = Self::spawn(command, tempfile::tempdir().expect("a directory"));
        let deadline = now() + PATIENCE;
        daemon.address = loop {
            if let Some(address) = daemon.listening() {
                break address;
            }
            assert!(now() < deadline, "timed out waiting for: the daemon's address in its log");
            std::thread::sleep(Duration::from_millis(20));
        };
        daemon
    }

    /// Starts the command with its log in `dir`. The address is not known yet.
    fn spawn(mut command: Command, dir: TempDir) -> Self {
        let log = File::create(dir.path().join("log")).expect("the log can be written");
        let child = command.stdout(Stdio::null()).stderr(log).spawn().expect("the daemon was built");
        Self { child, address: SocketAddr::from(([127, 0, 0, 1], 0)), http: None, dir }
    }

    /// The address of the gRPC port, once it is open. Panics if the daemon has ended.
    fn listening(&mut self) -> Option<SocketAddr> {
        let ended = self.child.try_wait().expect("a child can be asked");
        assert!(ended.is_none(), "the daemon ended: {ended:?}");
        self.logged_address("serving gRPC")
    }

    fn logged_address(&self, message: &str) -> Option<SocketAddr> {
        let log = self.log();
        let line = log.lines().find(|line| line.contains(message))?;
        serde_json::from_str::<serde_json::Value>(line).ok()?["listen"].as_str()?.parse().ok()
    }

    /// Starts `majorityd dev` through `command` with this log, and waits until it serves.
    pub async fn dev(mut command: Command, filter: &str, log: Stdio) -> Self {
        let [address, http] = free_ports().map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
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
        let logged = || self.logged_address("serving operators over HTTP");
        let address = seen("the operators' port", || async { self.http.or_else(logged) }).await;
        http::get(address, path, "Host: x\r\nConnection: close\r\n").await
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
            // Several of these each second would push out all other lines.
            let lines: Vec<&str> =
                log.lines().filter(|line| !line.contains("is still unreachable")).collect();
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
