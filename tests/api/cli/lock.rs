//! `majorityd lock`: runs the binary against a fake daemon that misbehaves as
//! each test needs, and against a real one where the daemon's behaviour matters.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::StreamExt as _;
use futures::channel::mpsc;
use futures::stream::BoxStream;
use harness::fake_queue::SECRET;
use majorityd::proto::v1;
use majorityd::proto::v1::hold_response::{Ended, Event, Lost};
use majorityd::proto::v1::lock_service_server::{LockService, LockServiceServer};
use rustix::process::Signal;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use super::{daemon, majorityd, no_daemon, printed, serve, signal, start};

/// A lease that a test outlasts, but a stall of a busy machine does not.
const SHORT_MS: u64 = 6_000;

/// A fake daemon with one lock.
#[derive(Default)]
struct Fake {
    ttl_ms: AtomicU64,
    /// Events that `Hold` sends after it has granted the lock, each after a pause. The stream then
    /// stays open.
    events: Mutex<Vec<(Duration, Event)>>,
    /// Breaks the stream after this time.
    break_after: Mutex<Option<Duration>>,
    /// Another client holds the lock.
    contended: bool,
    /// How many calls of `Extend` succeed. All further ones hang.
    extensions: AtomicUsize,
    /// Calls of `Extend` and `Release` so far.
    extended: AtomicUsize,
    released: AtomicUsize,
    holds: Mutex<Vec<v1::HoldRequest>>,
    /// When the lease was last granted or extended, in Unix milliseconds.
    leased_ms: AtomicU64,
}

impl Fake {
    fn new(ttl_ms: u64) -> Self {
        Self { ttl_ms: ttl_ms.into(), extensions: usize::MAX.into(), ..Self::default() }
    }

    fn lease(&self) -> v1::Lease {
        let ttl = Duration::from_millis(self.ttl_ms.load(Ordering::SeqCst));
        self.leased_ms.store(wall_ms(), Ordering::SeqCst);
        v1::Lease {
            name: "a".into(),
            owner: "me".into(),
            lease_id: SECRET.into(),
            fencing_token: 42,
            ttl: ttl.try_into().ok(),
            remaining: ttl.try_into().ok(),
        }
    }
}

fn holder() -> v1::Holder {
    let remaining = Duration::from_millis(11_100).try_into().ok();
    v1::Holder { owner: "alice".into(), fencing_token: 41, remaining, ..v1::Holder::default() }
}

#[expect(clippy::disallowed_methods, reason = "the binary runs in real time, so the fake daemon does too")]
async fn pause(length: Duration) {
    tokio::time::sleep(length).await;
}

#[tonic::async_trait]
impl LockService for Shared {
    type HoldStream = BoxStream<'static, Result<v1::HoldResponse, Status>>;
    type WatchLockStream = BoxStream<'static, Result<v1::WatchLockResponse, Status>>;

    async fn hold(&self, request: Request<v1::HoldRequest>) -> Result<Response<Self::HoldStream>, Status> {
        self.0.holds.lock().unwrap().push(request.into_inner());
        let fake = self.0.clone();
        let (sender, receiver) = mpsc::unbounded();
        let say = |sender: &mpsc::UnboundedSender<_>, event| {
            sender.unbounded_send(Ok(v1::HoldResponse { event: Some(event), ..Default::default() })).ok();
        };
        if fake.contended {
            say(
                &sender,
                Event::TimedOut(v1::Contention {
                    holder: Some(holder()),
                    waiters: 0,
                    holders: 1,
                    limit: 1,
                    ..Default::default()
                }),
            );
            return Ok(Response::new(receiver.boxed()));
        }
        say(&sender, Event::Acquired(fake.lease()));
        start(async move {
            let events = std::mem::take(&mut *fake.events.lock().unwrap());
            for (wait, event) in events {
                pause(wait).await;
                say(&sender, event);
            }
            let wait = *fake.break_after.lock().unwrap();
            pause(wait.unwrap_or(Duration::from_secs(60))).await;
            sender.unbounded_send(Err(Status::unavailable("broken"))).ok();
        });
        Ok(Response::new(receiver.boxed()))
    }

    async fn extend(
        &self,
        request: Request<v1::ExtendRequest>,
    ) -> Result<Response<v1::ExtendResponse>, Status> {
        assert_eq!(request.get_ref().lease_id, SECRET);
        if self.0.extended.fetch_add(1, Ordering::SeqCst) >= self.0.extensions.load(Ordering::SeqCst) {
            pause(Duration::from_secs(60)).await;
        }
        Ok(Response::new(v1::ExtendResponse { lease: Some(self.0.lease()) }))
    }

    async fn release(
        &self,
        request: Request<v1::ReleaseRequest>,
    ) -> Result<Response<v1::ReleaseResponse>, Status> {
        assert_eq!(request.get_ref().lease_id, SECRET);
        self.0.released.fetch_add(1, Ordering::SeqCst);
        Ok(Response::new(v1::ReleaseResponse { released: Some(true) }))
    }

    async fn get_lock(
        &self,
        request: Request<v1::GetLockRequest>,
    ) -> Result<Response<v1::GetLockResponse>, Status> {
        let name = request.into_inner().name;
        let lock = v1::Lock { name, holders: vec![holder()], waiters: 3, nodes: vec![0, 1], limit: 1 };
        Ok(Response::new(v1::GetLockResponse { lock: Some(lock) }))
    }

    async fn list_locks(
        &self,
        request: Request<v1::ListLocksRequest>,
    ) -> Result<Response<v1::ListLocksResponse>, Status> {
        let first = request.get_ref().page_token.is_empty();
        let lock = |name: &str| v1::Lock { name: name.into(), ..v1::Lock::default() };
        Ok(Response::new(v1::ListLocksResponse {
            locks: vec![lock(if first { "first" } else { "second" })],
            next_page_token: if first { "more".into() } else { String::new() },
        }))
    }

    async fn force_release(
        &self,
        request: Request<v1::ForceReleaseRequest>,
    ) -> Result<Response<v1::ForceReleaseResponse>, Status> {
        if request.get_ref().fencing_token == 41 {
            return Ok(Response::new(v1::ForceReleaseResponse {}));
        }
        let details = ErrorDetails::with_error_info(
            "TOKEN_NOT_HELD",
            "majorityd",
            [(); 0].map(|()| (String::new(), String::new())),
        );
        Err(Status::with_error_details(Code::FailedPrecondition, "held under 41", details))
    }

    async fn acquire(&self, _: Request<v1::AcquireRequest>) -> Result<Response<v1::AcquireResponse>, Status> {
        Err(Status::unimplemented("not used"))
    }

    async fn acquire_all(
        &self,
        _: Request<v1::AcquireAllRequest>,
    ) -> Result<Response<v1::AcquireAllResponse>, Status> {
        Err(Status::unimplemented("not used"))
    }

    async fn extend_all(
        &self,
        _: Request<v1::ExtendAllRequest>,
    ) -> Result<Response<v1::ExtendAllResponse>, Status> {
        Err(Status::unimplemented("not used"))
    }

    async fn release_all(
        &self,
        _: Request<v1::ReleaseAllRequest>,
    ) -> Result<Response<v1::ReleaseAllResponse>, Status> {
        Err(Status::unimplemented("not used"))
    }

    async fn watch_lock(
        &self,
        _: Request<v1::WatchLockRequest>,
    ) -> Result<Response<Self::WatchLockStream>, Status> {
        Err(Status::unimplemented("not used"))
    }

    async fn check_token(
        &self,
        _: Request<v1::CheckTokenRequest>,
    ) -> Result<Response<v1::CheckTokenResponse>, Status> {
        Err(Status::unimplemented("not used"))
    }
}

#[derive(Clone)]
struct Shared(Arc<Fake>);

/// The fake daemon, and commands that call it.
struct Stage {
    fake: Arc<Fake>,
    address: SocketAddr,
    runtime: tokio::runtime::Runtime,
}

impl Stage {
    fn new(fake: Fake) -> Self {
        let fake = Arc::new(fake);
        let service = LockServiceServer::new(Shared(fake.clone()));
        let (address, runtime) = serve(Routes::new(service));
        Self { fake, address, runtime }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = majorityd(arguments);
        command.env("MAJORITYD_ENDPOINT", format!("http://{}", self.address));
        command
    }

    fn run(&self, arguments: &[&str]) -> (i32, String) {
        printed(self.command(arguments).output().unwrap())
    }

    fn released(&self) -> usize {
        self.fake.released.load(Ordering::SeqCst)
    }

    fn extended(&self) -> usize {
        self.fake.extended.load(Ordering::SeqCst)
    }
}

#[test]
fn command_gets_the_token_and_returns_its_exit_code() {
    let stage = Stage::new(Fake::new(30_000));
    let script = "echo $MAJORITYD_LOCK_NAME $MAJORITYD_FENCING_TOKEN; exit 3";
    let (code, text) =
        stage.run(&["lock", "a", "--owner", "me", "--attribute", "job=7", "--", "sh", "-c", script]);
    assert_eq!((code, text.as_str()), (3, "a 42\n"));
    assert_eq!(stage.released(), 1);
    let holds = std::mem::take(&mut *stage.fake.holds.lock().unwrap());
    assert_eq!(holds[0].owner.as_deref(), Some("me"));
    assert_eq!(holds[0].attributes["job"], "7");
    assert_eq!(holds[0].disconnect_policy(), v1::DisconnectPolicy::Keep);
    assert!(holds[0].client_extends, "behind a proxy, a frozen command would keep its lock");

    let (code, _) = stage.run(&["lock", "a", "--", "sh", "-c", "kill -9 $$"]);
    assert_eq!(code, 128 + 9);
    let (code, text) = stage.run(&["lock", "a", "--", "/nonexistent/command"]);
    assert_eq!(code, 127, "{text}");
    assert_eq!(stage.released(), 3);
}

#[test]
fn endpoint_can_be_a_unix_socket_or_a_list() {
    let stage = Stage::new(Fake::new(30_000));
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("m.sock");
    let service = LockServiceServer::new(Shared(stage.fake.clone()));
    stage.runtime.block_on(async {
        let listener = tokio::net::UnixListener::bind(&path).unwrap();
        start(async move {
            let server = tonic::transport::Server::builder().add_service(service);
            server.serve_with_incoming(UnixListenerStream::new(listener)).await.unwrap();
        });
    });
    let socket = format!("unix://{}", path.display());
    let (code, text) = stage.run(&["lock", "a", "--endpoint", &socket, "--", "true"]);
    assert_eq!(code, 0, "{text}");
    let (code, text) =
        stage.run(&["lock", "a", "--endpoint", &format!("{},{socket}", no_daemon()), "--", "true"]);
    assert_eq!(code, 0, "{text}");
    assert_eq!(stage.released(), 2);
}

#[test]
fn contended_lock_is_not_acquired() {
    let stage = Stage::new(Fake { contended: true, ..Fake::new(30_000) });
    let (code, text) = stage.run(&["lock", "a", "--", "echo", "ran"]);
    assert_eq!(code, 75);
    assert_eq!(text, "majorityd: lock \"a\" is held by \"alice\" for another 12 s\n");
}

#[test]
fn command_does_not_run_without_a_daemon() {
    let lock = ["lock", "a", "--endpoint", no_daemon(), "--", "echo", "ran"];
    let (code, text) = printed(majorityd(&lock).output().unwrap());
    assert_eq!(code, 69, "{text}");
    assert!(text.contains("majorityd serve") && !text.contains("ran\n"), "{text}");
}

#[test]
fn command_survives_a_broken_stream() {
    let fake = Fake::new(SHORT_MS);
    *fake.break_after.lock().unwrap() = Some(Duration::from_millis(50));
    let stage = Stage::new(fake);
    let (code, text) = stage.run(&["lock", "a", "--", "sleep", "12"]);
    assert_eq!(code, 0, "{text}");
    assert!(stage.extended() >= 4, "{}", stage.extended());
    assert_eq!(stage.released(), 1);
}

#[test]
fn client_extends_the_lease_after_the_stream_ends() {
    let fake = Fake::new(SHORT_MS);
    *fake.events.lock().unwrap() = vec![(Duration::ZERO, Event::Ended(Ended { remaining: None }))];
    let stage = Stage::new(fake);
    let (code, text) = stage.run(&["lock", "a", "--", "sleep", "9"]);
    assert_eq!(code, 0, "{text}");
}

/// A command that ignores SIGTERM. Its child keeps writing the time in milliseconds to a file.
fn stubborn(path: &Path) -> String {
    let file = path.display();
    format!("trap '' TERM; (while :; do date +%s%3N >> {file}; sleep 0.02; done) & echo up; wait; sleep 60")
}

fn last_written(path: &Path) -> u64 {
    // The child may be killed in the middle of a line. The highest number is the last complete one.
    let written = std::fs::read_to_string(path).unwrap();
    written.lines().filter_map(|line| line.parse().ok()).max().expect("the child has written a line")
}

fn wall_ms() -> u64 {
    std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

/// How long after the start of its lease the command has last written, in milliseconds.
fn worked_ms(stage: &Stage, path: &Path) -> u64 {
    last_written(path).saturating_sub(stage.fake.leased_ms.load(Ordering::SeqCst))
}

#[test]
fn process_group_is_killed_before_the_lease_expires() {
    let fake = Fake::new(SHORT_MS);
    // Only the extension before the start of the command succeeds.
    fake.extensions.store(1, Ordering::SeqCst);
    let stage = Stage::new(fake);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("alive");
    let (code, text) = stage.run(&["lock", "a", "--", "bash", "-c", &stubborn(&path)]);
    assert_eq!(code, 76, "{text}");
    assert!(text.contains("can't extend") && text.contains("killing"), "{text}");
    let worked = worked_ms(&stage, &path);
    assert!((SHORT_MS / 2..SHORT_MS).contains(&worked), "wrote {worked} ms after the lease began");
}

#[test]
fn closed_stderr_does_not_keep_the_command_alive() {
    let fake = Fake::new(SHORT_MS);
    fake.extensions.store(1, Ordering::SeqCst);
    let stage = Stage::new(fake);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("alive");
    let mut child = stage.command(&["lock", "a", "--", "bash", "-c", &stubborn(&path)]).spawn().unwrap();
    drop(child.stderr.take());
    assert_eq!(child.wait().unwrap().code(), Some(76));
    let worked = worked_ms(&stage, &path);
    assert!(worked < SHORT_MS, "wrote {worked} ms after the lease began");
}

#[test]
fn forced_release_ends_the_command_at_once() {
    let fake = Fake::new(30_000);
    let lost = Event::Lost(Lost { reason: v1::LostReason::Forced.into() });
    *fake.events.lock().unwrap() = vec![(Duration::from_millis(2_500), lost)];
    let stage = Stage::new(fake);
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("alive");
    let (code, text) = stage.run(&["lock", "a", "--", "bash", "-c", &stubborn(&path)]);
    assert_eq!(code, 76, "{text}");
    assert!(text.contains("operator"), "{text}");
    let worked = worked_ms(&stage, &path);
    assert!(worked < 7_000, "wrote {worked} ms after the lease began");
    assert_eq!(stage.released(), 0);
}

#[test]
fn signals_are_forwarded_to_the_command() {
    let stage = Stage::new(Fake::new(30_000));
    let script = "trap 'echo caught; exit 7' TERM; echo up; while :; do sleep 0.05; done";
    let mut child = stage.command(&["lock", "a", "--", "bash", "-c", script]).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "up");
    signal(&child, Signal::TERM);
    assert_eq!(lines.next().unwrap().unwrap(), "caught");
    assert_eq!(child.wait().unwrap().code(), Some(7));
    assert_eq!(stage.released(), 1);
}

#[test]
fn locks_can_be_listed_shown_and_released() {
    let stage = Stage::new(Fake::new(30_000));
    let (code, text) = stage.run(&["lock", "ls"]);
    assert_eq!(code, 0, "{text}");
    assert!(text.contains("first") && text.contains("second"), "{text}");
    let (code, text) = stage.run(&["lock", "get", "a", "--output", "json"]);
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!((code, &json["lock"]["holders"][0]["fencingToken"]), (0, &"41".into()));
    assert_eq!(stage.run(&["lock", "release", "a", "--fencing-token", "41"]).0, 0);
    let (code, text) = stage.run(&["lock", "release", "a", "--fencing-token", "40"]);
    assert_eq!(code, 1);
    assert!(text.contains("TOKEN_NOT_HELD") && text.contains("Read who holds the lock"), "{text}");
}

/// The holder is suspended with SIGSTOP. Its kernel still acknowledges all data from the daemon.
#[test]
fn suspended_holder_loses_its_lock() {
    let daemon = daemon();
    let mut holder = daemon
        .command(&["lock", "a", "--ttl", "6s", "--", "sh", "-c", "echo held; exec sleep 600"])
        .spawn()
        .unwrap();
    let mut line = String::new();
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut line).unwrap();
    assert_eq!(line, "held\n");
    signal(&holder, Signal::STOP);
    let next = printed(daemon.command(&["lock", "a", "--wait", "45s", "--", "true"]).output().unwrap());
    signal(&holder, Signal::CONT);
    let (code, text) = printed(holder.wait_with_output().unwrap());
    assert_eq!(next.0, 0, "no other client got the lock: {}", next.1);
    assert_eq!(code, 76, "{text}");
}
