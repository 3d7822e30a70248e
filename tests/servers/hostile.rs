//! The built binary under malicious clients: the memory and file descriptors that they can use are
//! limited, and other clients are served meanwhile. `tests/api/grpc/hostile.rs` checks the answers to
//! such clients.
//!
//! `HOSTILE_NAMES` and `HOSTILE_CONNECTIONS` set the number of names and connections. The memory
//! limits are several times the measured values, so that only a leak exceeds them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use harness::lock_client::Client;
use harness::process::DaemonProcess;
use harness::raw_http2::*;
use harness::redis_server::{RedisServer, addresses, servers};
use harness::waiting::{beside, in_time, seen};
use majorityd::proto::v1;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::server::open_files::raise_open_files;
use majorityd::types::limits::{OPEN_FILES_SPARE, VALUE_BYTES_MAX};
use majorityd::types::memory::MemoryBudget;
use prost::Message;
use tonic::Code;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_types::StatusExt;

const NO_WAIT: Duration = Duration::ZERO;
const LONG: Duration = Duration::from_secs(60);
const MIB: usize = 1 << 20;
const GET_LOCK: &str = "/majority.v1.LockService/GetLock";

/// A number from the environment, or the default.
fn asked(name: &str, default: usize) -> usize {
    std::env::var(name).map_or(default, |text| text.parse().unwrap_or_else(|_| panic!("{name}={text}")))
}

/// Peak memory of a process in bytes.
fn memory(daemon: &DaemonProcess) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", daemon.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("a peak");
    line.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
}

/// A normal client that acquires and releases a lock repeatedly on one connection. No call may
/// fail.
struct Bystander {
    stop: Arc<AtomicBool>,
    turns: Arc<AtomicUsize>,
    task: tokio::task::JoinHandle<()>,
}

impl Bystander {
    async fn of(daemon: &DaemonProcess) -> Self {
        let client = daemon.client().await;
        turn(&client).await;
        let stop = Arc::new(AtomicBool::new(false));
        let turns = Arc::new(AtomicUsize::new(0));
        let stopped = stop.clone();
        let counted = turns.clone();
        let task = beside(async move {
            while !stopped.load(Ordering::SeqCst) {
                turn(&client).await;
                counted.fetch_add(1, Ordering::SeqCst);
            }
        });
        Self { stop, turns, task }
    }

    /// Waits until one more turn has started and ended.
    async fn is_served(&self) {
        let before = self.turns.load(Ordering::SeqCst);
        seen("two more turns", || async {
            assert!(!self.task.is_finished(), "a call of the normal client failed");
            (self.turns.load(Ordering::SeqCst) >= before + 2).then_some(())
        })
        .await;
    }

    async fn leave(self) {
        self.is_served().await;
        self.stop.store(true, Ordering::SeqCst);
        in_time("the bystander's end", self.task).await.unwrap();
    }
}

/// Acquires and releases a lock. During a flood, a round may take longer than the daemon waits for it.
/// Then the client goes on with another lock, because the failed call may keep the first for a TTL.
async fn turn(client: &Client) {
    static FAILURES: AtomicUsize = AtomicUsize::new(0);
    let held = loop {
        let name = format!("bystander-{}", FAILURES.load(Ordering::SeqCst));
        match client.acquire(&name, "b", LONG, LONG).await {
            Ok(held) => break held.expect("no other client wants the lock"),
            Err(status) => assert_eq!(status.code(), Code::Unavailable, "{status}"),
        }
        FAILURES.fetch_add(1, Ordering::SeqCst);
    };
    while let Err(status) = client.release(&held).await {
        assert_eq!(status.code(), Code::Unavailable, "{status}");
    }
}

/// Sends many bytes on one connection, and reads the answers or not. Gives up when the daemon no
/// longer reads or closes the connection.
async fn flood(daemon: &DaemonProcess, bytes: &[u8], times: usize, reads: bool) {
    let raw = Raw::open(daemon.address).await;
    let (mut reader, mut writer) = raw.0.into_split();
    let reading = beside(async move {
        if reads {
            let _ = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
        } else {
            // The reader is kept but never read.
            std::future::pending::<()>().await;
            drop(reader);
        }
    });
    let bystander = Bystander::of(daemon).await;
    let sent = Arc::new(AtomicUsize::new(0));
    let counted = sent.clone();
    let bytes = bytes.to_vec();
    let writing = beside(async move {
        use tokio::io::AsyncWriteExt;
        for _ in 0..times {
            if writer.write_all(&bytes).await.is_err() {
                return;
            }
            counted.fetch_add(1, Ordering::SeqCst);
        }
    });
    // Until all is sent, or the normal client has had many turns while the daemon read nothing
    // more.
    let mut last = 0;
    while !writing.is_finished() {
        for _ in 0..10 {
            bystander.is_served().await;
        }
        let now = sent.load(Ordering::SeqCst);
        if now == last {
            break;
        }
        last = now;
    }
    bystander.leave().await;
    writing.abort();
    reading.abort();
}

/// A daemon with long timeouts for its servers, because a flood makes a busy machine slow.
async fn patient_daemon(servers: &[RedisServer], settings: &[(&str, &str)]) -> DaemonProcess {
    let patience =
        [("locks.ttl_min", "20s"), ("nodes.call_timeout", "20s"), ("log.filter", "info,fred=error")];
    let daemon = DaemonProcess::start(&addresses(servers), &[&patience, settings].concat()).await;
    daemon.until_health(ServingStatus::Serving).await;
    daemon
}

fn get_lock_frames(stream: u32, end: u8) -> Vec<u8> {
    frame(HEADERS, END_HEADERS | end, stream, &call_headers(GET_LOCK))
}

/// Mechanisms: h2 limits reset streams, unread replies to PING and SETTINGS, and CONTINUATION
/// frames; the daemon limits headers and streams. (CVE-2023-44487, CVE-2024-27316, CVE-2019-9512,
/// CVE-2019-9515 and similar.)
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn floods_use_little_memory_and_block_no_client() {
    let servers = servers(3);
    let daemon = patient_daemon(&servers, &[]).await;
    turn(&daemon.client().await).await;
    let before = memory(&daemon);

    // Streams that are opened and reset at once, in pieces that arrive together.
    let resets = |piece: u32| {
        let pairs = (0..500).map(|number| {
            let stream = 1 + 2 * (piece * 500 + number);
            [get_lock_frames(stream, 0), frame(RST_STREAM, 0, stream, &8_u32.to_be_bytes())].concat()
        });
        pairs.collect::<Vec<_>>().concat()
    };
    let all: Vec<u8> = (0..100).flat_map(resets).collect();
    flood(&daemon, &all, 1, true).await;
    flood(&daemon, &all, 1, false).await;

    // More streams than allowed, all without a request.
    let streams: Vec<u8> = (0..20_000).flat_map(|number| get_lock_frames(1 + 2 * number, 0)).collect();
    flood(&daemon, &streams, 1, true).await;

    let pings = frame(PING, 0, 0, &[7; 8]).repeat(1_000);
    flood(&daemon, &pings, 1_000, false).await;
    flood(&daemon, &pings, 1_000, true).await;
    let settings = frame(SETTINGS, 0, 0, &[0, 3, 0, 0, 0, 100]).repeat(1_000);
    flood(&daemon, &settings, 1_000, false).await;
    flood(&daemon, &settings, 1_000, true).await;

    // Endless headers: one block in very many frames, very many empty frames, and one very long
    // header.
    let begin = frame(HEADERS, 0, 1, &call_headers(GET_LOCK));
    let go_on = frame(CONTINUATION, 0, 1, &header("x-more", &"y".repeat(1_000)).repeat(10)).repeat(100);
    flood(&daemon, &[begin.clone(), go_on].concat(), 1, true).await;
    let empty = frame(CONTINUATION, 0, 1, &[]).repeat(100_000);
    flood(&daemon, &[begin, empty].concat(), 1, true).await;
    let many: Vec<u8> = (0..1_000).flat_map(|number| header(&format!("x-{number}"), "y")).collect();
    let many = [call_headers(GET_LOCK), many].concat();
    let many: Vec<u8> = (0..1_000)
        .flat_map(|number| frame(HEADERS, END_HEADERS | END_STREAM, 1 + 2 * number, &many))
        .collect();
    flood(&daemon, &many, 1, true).await;

    // Frames of an unknown kind, and empty DATA frames without a stream.
    flood(&daemon, &frame(0xee, 0xff, 0, &[0; 10_000]), 5_000, true).await;
    flood(&daemon, &frame(DATA, 0, 1, &[]).repeat(1_000), 100, true).await;

    let grown = memory(&daemon).saturating_sub(before);
    println!("{} MiB more than before", grown / MIB);
    assert!(grown < 192 * MIB, "{} MiB more than before", grown / MIB);
    turn(&daemon.client().await).await;
}

/// Oversized headers fail only their own call. Others on the same connection continue.
#[tokio::test]
async fn oversized_headers_fail_only_their_call() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let mut client = daemon.client().await;
    let mut request = tonic::Request::new(v1::GetLockRequest { name: "x".into() });
    request.metadata_mut().insert("x-long", "y".repeat(20_000).parse().unwrap());
    let refused = in_time("a refusal", client.inner.get_lock(request)).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted);
    assert_eq!(refused.get_details_error_info().unwrap().reason, "TOO_LARGE");
    assert!(refused.message().contains("at most 16384 are allowed"), "{refused:?}");
    let mut request = tonic::Request::new(v1::GetLockRequest { name: "x".into() });
    request.metadata_mut().insert("x-long", "y".repeat(8_000).parse().unwrap());
    in_time("an answer", client.inner.get_lock(request)).await.unwrap();
}

/// Mechanism: a limit on connections, so that file descriptors are left.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_are_served_up_to_the_limit() {
    let may = raise_open_files().unwrap_or(u64::MAX).saturating_sub(OPEN_FILES_SPARE);
    let count = asked("HOSTILE_CONNECTIONS", 5_000).min(usize::try_from(may).unwrap_or(usize::MAX));
    let servers = servers(3);
    let max = (count + 2).to_string();
    let daemon = patient_daemon(&servers, &[("grpc.max_connections", max.as_str())]).await;
    let bystander = Bystander::of(&daemon).await;
    let before = memory(&daemon);
    let mut open = tokio::task::JoinSet::new();
    let request = v1::GetLockRequest { name: "x".into() }.encode_to_vec();
    while open.len() < count {
        let mut raw = Raw::open(daemon.address).await;
        let call = [get_lock_frames(1, 0), frame(DATA, END_STREAM, 1, &message(&request))].concat();
        raw.send(&call).await;
        // The connection was accepted if it gets a frame for the first stream.
        let answered = in_time("an answer", async {
            while let Some(frame) = raw.next().await {
                if frame.stream == 1 {
                    return true;
                }
            }
            false
        })
        .await;
        assert!(answered, "connection {} of {count}", open.len());
        open.spawn(raw.stay());
    }
    bystander.is_served().await;
    let each = memory(&daemon).saturating_sub(before) / count;
    println!("{count} connections: {each} bytes each");
    assert!(each < 96 << 10, "{each} bytes each");

    let mut refused = 0;
    for _ in 0..20 {
        let mut raw = Raw::open(daemon.address).await;
        if raw_is_refused(&mut raw).await {
            refused += 1;
        } else {
            open.spawn(raw.stay());
        }
    }
    assert!(refused >= 18, "{refused}");
    bystander.leave().await;
    // Closing connections makes room for others.
    open.shutdown().await;
    seen("a place", || async {
        let mut raw = Raw::open(daemon.address).await;
        (!raw_is_refused(&mut raw).await).then_some(())
    })
    .await;
    turn(&daemon.client().await).await;
}

/// Whether a connection gets a GOAWAY instead of the answer to a ping.
async fn raw_is_refused(raw: &mut Raw) -> bool {
    raw.send(&frame(PING, 0, 0, &[1; 8])).await;
    in_time("a word", async {
        loop {
            match raw.next().await {
                Some(frame) if frame.kind == PING && frame.payload == [1; 8] => return false,
                Some(frame) if frame.goaway() == Some(ENHANCE_YOUR_CALM) => return true,
                Some(_) => {}
                None => return true,
            }
        }
    })
    .await
}

/// Mechanism: unwritten answers are counted, for each connection and in total.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_answers_use_limited_memory() {
    const CONNECTIONS: usize = 8;
    const STREAMS: u32 = 200;
    let servers = servers(3);
    let daemon = patient_daemon(&servers, &[]).await;
    let mut keys = KvServiceClient::connect(format!("http://{}", daemon.address)).await.unwrap();
    let value = Some(v1::set_request::Content::Value(vec![7; VALUE_BYTES_MAX].into()));
    let set = v1::SetRequest { key: "large".into(), content: value, ..Default::default() };
    in_time("a value", keys.set(set)).await.unwrap();
    let bystander = Bystander::of(&daemon).await;
    let before = memory(&daemon);
    let mut open = tokio::task::JoinSet::new();
    let request = message(&v1::GetRequest { key: "large".into() }.encode_to_vec());
    for _ in 0..CONNECTIONS {
        let mut raw = Raw::open(daemon.address).await;
        // SETTINGS_INITIAL_WINDOW_SIZE.
        raw.send(&frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0])).await;
        let call = |stream| {
            let head = frame(HEADERS, END_HEADERS, stream, &call_headers("/majority.v1.KvService/Get"));
            [head, frame(DATA, END_STREAM, stream, &request)].concat()
        };
        let calls: Vec<u8> = (0..STREAMS).flat_map(|number| call(1 + 2 * number)).collect();
        raw.send(&calls).await;
        let mut answered = 0;
        in_time("the heads of all answers", async {
            while answered < STREAMS {
                let frame = raw.next().await.expect("the connection stays");
                answered += u32::from(frame.kind == HEADERS);
            }
        })
        .await;
        open.spawn(raw.stay());
    }
    bystander.leave().await;
    let grown = memory(&daemon).saturating_sub(before);
    println!("{CONNECTIONS} connections with {STREAMS} values unread: {} MiB more", grown / MIB);
    // Without the limit this would use 1.6 GiB or more. Besides the answers, the daemon stores
    // values that it is reading from the nodes.
    assert!(grown < MemoryBudget::MAX.transfers(VALUE_BYTES_MAX) + 256 * MIB, "{} MiB", grown / MIB);
}

/// Mechanism: a failed accept is repeated after a pause, and open connections keep their
/// descriptors.
#[tokio::test]
async fn daemon_recovers_from_missing_file_descriptors() {
    let servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let bystander = Bystander::of(&daemon).await;
    let open = std::fs::read_dir(format!("/proc/{}/fd", daemon.id())).unwrap().count() as u64;
    let limit = [format!("--pid={}", daemon.id()), format!("--nofile={}", open + 10)];
    assert!(std::process::Command::new("prlimit").args(limit).status().unwrap().success());
    let mut crowd = Vec::new();
    for _ in 0..40 {
        crowd.push(Raw::open(daemon.address).await);
    }
    daemon.until_logged(&["could not accept a connection"]).await;
    bystander.is_served().await;
    drop(crowd);
    seen("a connection that is served", || async {
        let mut raw = Raw::open(daemon.address).await;
        (!raw_is_refused(&mut raw).await).then_some(())
    })
    .await;
    bystander.leave().await;
}

/// Mechanisms: the numbers of warm promises, idle registers and leases are limited, and everything
/// else of a lock ends with its call. So memory depends on the limits and not on the number of
/// locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_names_use_limited_memory() {
    const CONNECTIONS: usize = 4;
    const AT_A_TIME: usize = 16;
    let names = asked("HOSTILE_NAMES", 5_000);
    let servers = servers(3);
    let daemon = patient_daemon(&servers, &[]).await;
    let bystander = Bystander::of(&daemon).await;
    let next = Arc::new(AtomicUsize::new(0));
    let mut workers = Vec::new();
    for _ in 0..CONNECTIONS {
        let client = daemon.client().await;
        for _ in 0..AT_A_TIME {
            let client = client.clone();
            let next = next.clone();
            workers.push(beside(async move {
                loop {
                    let number = next.fetch_add(1, Ordering::SeqCst);
                    if number >= names {
                        return;
                    }
                    // The longest name.
                    let name = format!("{number:0>512}");
                    if !number.is_multiple_of(4) {
                        client.get(&name).await.unwrap();
                        continue;
                    }
                    let held = client.must_acquire(&name, "a", LONG, NO_WAIT).await;
                    assert!(client.release(&held).await.unwrap());
                }
            }));
        }
    }
    for worker in workers {
        worker.await.unwrap();
    }
    bystander.leave().await;
    let peak = memory(&daemon);
    println!("{names} names: {} MiB at most", peak / MIB);
    // Warm promises (64 shards of 1,024) and idle registers (200,000) with names of this length,
    // and the daemon itself.
    assert!(peak < 512 * MIB, "{} MiB", peak / MIB);
}
