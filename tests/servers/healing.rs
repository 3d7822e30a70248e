//! Self-healing: nodes that come back without data, with all data, or as another server; clusters
//! in which too many nodes lost data; and garbage collection.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures::future::join_all;
use harness::lock_client::{Client, Held, reason};
use harness::process::DaemonProcess;
use harness::redis_server::{CLUSTERED, Data, RedisServer, Reply, addresses, servers};
use harness::waiting::{beside, now, pause, seen};
use majorityd::node::embedded::StoredValue;
use tokio::task::JoinHandle;
use tonic::{Code, Status};
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_types::StatusExt;

const NO_WAIT: Duration = Duration::ZERO;
const SHORT: Duration = Duration::from_secs(4);
const LONG: Duration = Duration::from_secs(60);
/// Options of servers that keep every acknowledged write.
const DURABLE: [&str; 4] = ["--appendonly", "yes", "--appendfsync", "always"];
/// Short, so that a recovery does not take minutes, but long enough for a slow machine.
const TTL_MAX: Duration = Duration::from_secs(15);
const SHORT_TTLS: [(&str, &str); 2] = [("locks.ttl_max", "15s"), ("locks.ttl_default", "15s")];

/// Answers that clients got, and checks on them.
#[derive(Default)]
struct GrantLog {
    /// For each lock the highest fencing token, and until when its holder relies on the lease.
    claims: Mutex<BTreeMap<String, (u64, Instant)>>,
    grants: AtomicU64,
    failed: AtomicU64,
}

impl GrantLog {
    fn granted(&self, held: &Held) {
        let at = now();
        let token = held.lease.fencing_token;
        if held.valid_until <= at {
            // The answer came so late that the lease has expired.
            return;
        }
        let mut claims = self.claims.lock().unwrap();
        if let Some((before, until)) = claims.insert(held.lease.name.clone(), (token, held.valid_until)) {
            assert!(token > before, "the fencing token did not grow: {before}, then {held:?}");
            assert!(until <= at, "two holders: {before} for another {:?}, and {held:?}", until - at);
        }
        self.grants.fetch_add(1, Ordering::Relaxed);
    }

    fn extended(&self, held: &Held) {
        let at = now();
        let token = held.lease.fencing_token;
        let mut claims = self.claims.lock().unwrap();
        let Some(claim) = claims.get_mut(&held.lease.name).filter(|claim| claim.0 >= token) else {
            // The grant came too late to count, so its holder relies on the lease only from now on.
            drop(claims);
            return self.granted(held);
        };
        if claim.0 == token {
            claim.1 = held.valid_until;
        }
        assert!(claim.0 == token || held.valid_until <= at, "two holders: {claim:?} and {held:?}");
    }

    /// The holder no longer relies on its lease, and is about to release it.
    fn given_up(&self, held: &Held) {
        let mut claims = self.claims.lock().unwrap();
        if let Some(claim) =
            claims.get_mut(&held.lease.name).filter(|claim| claim.0 == held.lease.fencing_token)
        {
            claim.1 = now();
        }
    }

    fn failed(&self, status: &Status) {
        let known = matches!(
            reason(status).as_deref(),
            Some("NO_QUORUM" | "OUTCOME_UNKNOWN" | "LEASE_LOST" | "RECOVERING")
        );
        assert!(known, "{status:?}");
        self.failed.fetch_add(1, Ordering::Relaxed);
    }
}

/// Clients that work in the background.
struct Traffic {
    log: Arc<GrantLog>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl Traffic {
    /// Two clients for each daemon, and three locks.
    async fn start(daemons: &[&DaemonProcess]) -> Self {
        let log = Arc::<GrantLog>::default();
        let stop = Arc::<AtomicBool>::default();
        let mut tasks = Vec::new();
        for worker in 0..2 * daemons.len() {
            let client = daemons[worker % daemons.len()].client().await;
            let log = log.clone();
            let stop = stop.clone();
            tasks.push(beside(async move {
                for round in 0.. {
                    if stop.load(Ordering::Relaxed) {
                        return;
                    }
                    let name = format!("busy-{}", (worker + round) % 3);
                    work(&client, &log, &name, &format!("c{worker}-{round}")).await;
                    pause(Duration::from_millis(5)).await;
                }
            }));
        }
        Self { log, stop, tasks }
    }

    /// Waits until this many more locks were granted.
    async fn until_more(&self, count: u64) {
        let from = self.log.grants.load(Ordering::Relaxed);
        seen("work that goes on", || async {
            assert!(!self.tasks.iter().any(JoinHandle::is_finished), "a client stopped");
            (self.log.grants.load(Ordering::Relaxed) >= from + count).then_some(())
        })
        .await;
    }

    async fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        join_all(self.tasks).await.into_iter().for_each(|ended| ended.unwrap());
        let count = |count: &AtomicU64| count.load(Ordering::Relaxed);
        println!("{} grants, {} failed calls", count(&self.log.grants), count(&self.log.failed));
    }
}

async fn work(client: &Client, log: &GrantLog, name: &str, owner: &str) {
    let mut held = match client.acquire(name, owner, SHORT, Duration::from_secs(1)).await {
        Ok(Ok(held)) => held,
        Ok(Err(_)) => return,
        Err(status) => return log.failed(&status),
    };
    log.granted(&held);
    for _ in 0..2 {
        match client.extend(&held).await {
            Ok(extended) => held = extended,
            Err(status) => {
                log.failed(&status);
                break;
            }
        }
        log.extended(&held);
    }
    log.given_up(&held);
    if let Err(status) = client.release(&held).await {
        log.failed(&status);
    }
}

/// A lock that a client keeps by extending it at alternating daemons.
struct Kept {
    stop: Arc<AtomicBool>,
    task: JoinHandle<Held>,
}

impl Kept {
    async fn start(daemons: &[&DaemonProcess]) -> Self {
        let client = daemons[0].client().await;
        let held = client.must_acquire("kept", "keeper", Duration::from_secs(30), NO_WAIT).await;
        Self::go_on(daemons, held).await
    }

    async fn go_on(daemons: &[&DaemonProcess], held: Held) -> Self {
        let mut clients = Vec::new();
        for daemon in daemons {
            clients.push(daemon.client().await);
        }
        let stop = Arc::<AtomicBool>::default();
        let mut last = held;
        let stopped = stop.clone();
        let task = beside(async move {
            for client in clients.iter().cycle() {
                if stopped.load(Ordering::Relaxed) {
                    break;
                }
                match client.extend(&last).await {
                    Ok(extended) => last = extended,
                    Err(status) => assert_ne!(reason(&status).as_deref(), Some("LEASE_LOST"), "{status:?}"),
                }
                assert!(now() < last.valid_until, "the lock could not be extended before it expired");
                pause(Duration::from_millis(100)).await;
            }
            last
        });
        Self { stop, task }
    }

    async fn pause(self) -> Held {
        self.stop.store(true, Ordering::Relaxed);
        self.task.await.unwrap()
    }

    /// Checks that the lock was never lost.
    async fn end(self, witness: &DaemonProcess) {
        let held = self.pause().await;
        let client = witness.client().await;
        client.must_have_holder(&held).await;
        assert!(client.release(&held).await.unwrap());
    }
}

/// Waits until every node is a member with the incarnation id in the member list.
async fn until_all_count(daemon: &DaemonProcess) {
    seen("all nodes count", || async { daemon.all_is_well().then_some(()) }).await;
}

async fn started(servers: &[RedisServer], settings: &[(&str, &str)]) -> DaemonProcess {
    let daemon = DaemonProcess::start(&addresses(servers), settings).await;
    daemon.until_health(ServingStatus::Serving).await;
    daemon
}

fn durable_servers(count: usize) -> Vec<RedisServer> {
    (0..count).map(|_| RedisServer::start_with(&DURABLE)).collect()
}

/// Kills all servers, as in a power cut.
fn kill_all(servers: &mut [RedisServer]) {
    servers.iter_mut().for_each(RedisServer::kill);
}

/// Mechanisms: a node that lost its data does not vote until it has all data of q others, and a
/// new incarnation id in the member list. Clients continue meanwhile.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_servers_can_be_emptied_one_by_one() {
    let mut servers = servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let kept = Kept::start(&[&daemon, &other]).await;
    let traffic = Traffic::start(&[&daemon, &other]).await;
    traffic.until_more(20).await;
    // This holder does not call any daemon meanwhile.
    let quiet = daemon.client().await.must_acquire("quiet", "q", Duration::from_secs(300), NO_WAIT).await;
    for server in &mut servers {
        server.restart(Data::Wiped);
        until_all_count(&daemon).await;
        traffic.until_more(20).await;
    }
    traffic.end().await;
    kept.end(&other).await;
    let client = other.client().await;
    client.must_have_holder(&quiet).await;
    client.extend(&quiet).await.unwrap();
}

/// The same with five nodes, which tolerate two failures at once.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_of_five_servers_can_be_emptied_at_once() {
    let mut servers = servers(5);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let kept = Kept::start(&[&daemon, &other]).await;
    let traffic = Traffic::start(&[&daemon, &other]).await;
    for pair in [[0, 1], [2, 3], [4, 0]] {
        traffic.until_more(20).await;
        pair.iter().for_each(|node| servers[*node].kill());
        pair.iter().for_each(|node| servers[*node].restart(Data::Wiped));
        until_all_count(&daemon).await;
    }
    traffic.until_more(20).await;
    traffic.end().await;
    kept.end(&other).await;
}

/// Mechanisms: a restart ends an incarnation id, whatever is on disk; a running server that was emptied
/// is noticed by its replies.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_joins_again_after_restart_and_flushall() {
    let mut servers = durable_servers(3);
    let daemon = DaemonProcess::serving(&servers).await;
    let other = DaemonProcess::serving(&servers).await;
    let client = daemon.client().await;
    let stranger = other.client().await;
    let held = client.must_acquire("x", "a", LONG, NO_WAIT).await;
    servers[0].kill();
    let during = client.must_acquire("during", "a", LONG, NO_WAIT).await;
    servers[0].revive();
    until_all_count(&daemon).await;
    servers[1].flushall();
    // No client traffic may help here: the daemons check the nodes by themselves.
    seen("the loss is noticed", || async {
        servers[1].dump().get(b"{majorityd}:node").is_some().then_some(())
    })
    .await;
    until_all_count(&daemon).await;
    // Now the quorum needs those two nodes.
    servers[2].freeze();
    for held in [&held, &during] {
        stranger.must_have_holder(held).await;
        client.extend(held).await.unwrap();
        assert!(stranger.release(held).await.unwrap());
        let next = stranger.must_acquire(&held.lease.name, "b", LONG, NO_WAIT).await;
        assert!(next.lease.fencing_token > held.lease.fencing_token);
    }
}

/// Tries until the lock is acquired. Also returns whether a daemon refused because of a recovery.
async fn acquire_at_last(client: &Client, name: &str, owner: &str) -> (Held, bool) {
    let recovering = AtomicBool::new(false);
    let held = seen(&format!("{name} for {owner}"), || async {
        match client.acquire(name, owner, SHORT, NO_WAIT).await {
            Ok(Ok(held)) => Some(held),
            Ok(Err(_)) => None,
            Err(status) => {
                assert_eq!(status.code(), Code::Unavailable, "{status:?}");
                let is_recovering = reason(&status).as_deref() == Some("RECOVERING");
                recovering.fetch_or(is_recovering, Ordering::Relaxed);
                None
            }
        }
    })
    .await;
    (held, recovering.into_inner())
}

async fn extend_at_last(client: &Client, held: &Held) -> Held {
    seen("an extension", || async {
        match client.extend(held).await {
            Ok(held) => Some(held),
            Err(status) => {
                assert_eq!(status.code(), Code::Unavailable, "{status:?}");
                None
            }
        }
    })
    .await
}

/// A waiter for a lock whose holder disappears with the servers. It must not get the lock before
/// locks are granted again.
async fn in_line(daemons: [&DaemonProcess; 2]) -> JoinHandle<(Held, Instant)> {
    let client = daemons[0].client().await;
    let waiter = daemons[1].client().await;
    client.must_acquire("short", "a", Duration::from_secs(3), NO_WAIT).await;
    let waits = beside(async move {
        let held = waiter.must_acquire("short", "w", SHORT, Duration::from_secs(50)).await;
        (held, now())
    });
    seen("a waiter", || async { (client.get("short").await.unwrap().waiters == 1).then_some(()) }).await;
    waits
}

/// After all servers were killed: held locks stay held, new locks must wait, and the log reports
/// the recovery.
async fn recovers(
    daemons: [&DaemonProcess; 2],
    [held, extended]: [&Held; 2],
    in_line: JoinHandle<(Held, Instant)>,
    cut: Instant,
    loss: &str,
) {
    let client = daemons[0].client().await;
    let stranger = daemons[1].client().await;
    let waits = {
        let fresh = stranger.clone();
        beside(async move {
            let got = acquire_at_last(&fresh, "fresh", "c").await;
            (got, now())
        })
    };
    let taken = {
        let stranger = stranger.clone();
        beside(async move {
            let (next, _) = acquire_at_last(&stranger, "held", "b").await;
            (next, now())
        })
    };
    // The holder can extend as soon as there is a quorum, long before any new lock is granted.
    extend_at_last(&client, extended).await;
    let ((_, was_recovering), at) = waits.await.unwrap();
    assert!(was_recovering, "locks were granted without a wait after the recovery");
    assert!(at >= cut + TTL_MAX, "not all leases from before can be over");
    let (_, at) = in_line.await.unwrap();
    assert!(at >= cut + TTL_MAX, "a waiter got a lock that another client may still hold");
    let (next, at) = taken.await.unwrap();
    assert!(at >= held.valid_until, "two holders");
    assert!(next.lease.fencing_token > held.lease.fencing_token);
    for daemon in daemons {
        daemon.until_logged(&["\"level\":\"ERROR\"", "the cluster was recovered", loss]).await;
        daemon.until_health(ServingStatus::Serving).await;
    }
    until_all_count(daemons[0]).await;
}

/// Mechanisms: the nodes' data is merged under a list that all nodes have promised; new locks wait
/// for the longest lease.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_after_a_power_cut() {
    let mut servers = durable_servers(3);
    let daemon = started(&servers, &SHORT_TTLS).await;
    let other = started(&servers, &SHORT_TTLS).await;
    let client = daemon.client().await;
    let held = client.must_acquire("held", "a", TTL_MAX, NO_WAIT).await;
    let extended = client.must_acquire("extended", "a", TTL_MAX, NO_WAIT).await;
    let in_line = in_line([&daemon, &other]).await;
    kill_all(&mut servers);
    let cut = now();
    servers.iter_mut().for_each(RedisServer::revive);
    recovers([&daemon, &other], [&held, &extended], in_line, cut, "still had their data").await;
    // A daemon that did not see the power cut.
    let late = started(&servers, &SHORT_TTLS).await;
    late.client().await.must_acquire("late", "a", SHORT, NO_WAIT).await;
}

/// Makes the server evict a key, between two times with `noeviction`.
fn evict(server: &RedisServer) {
    server.command(&["SET", "cached", "page", "EX", "600"]);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "volatile-lru", "maxmemory", "1"]);
    server.command(&["CONFIG", "SET", "maxmemory-policy", "noeviction", "maxmemory", "0"]);
    assert!(server.keys("cached").is_empty(), "nothing was evicted");
}

/// Mechanisms: each batch compares `evicted_keys` with the node record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn servers_that_evicted_unseen_lose_their_data() {
    let servers = servers(3);
    let daemon = started(&servers, &SHORT_TTLS).await;
    let held = daemon.client().await.must_acquire("held", "a", TTL_MAX, NO_WAIT).await;
    drop(daemon);
    for server in &servers {
        evict(server);
        // Under allkeys-lru it would be a matter of chance which keys go.
        server.command(&["DEL", "{majorityd}:r:l:held"]);
    }
    let daemon = DaemonProcess::start(&addresses(&servers), &SHORT_TTLS).await;
    daemon.until_logged(&["the cluster was recovered", "writes may be lost"]).await;
    acquire_at_last(&daemon.client().await, "held", "b").await;
    assert!(now() >= held.valid_until, "two holders");
}

const HELD_RECORD: &str = "{majorityd}:r:l:held";

/// Does this to all servers, which are in cluster mode, while a client holds a lock and no daemon runs.
async fn is_a_loss_in_cluster_mode(fault: impl Fn(&mut RedisServer)) {
    let options = [&CLUSTERED[..], &DURABLE].concat();
    let mut servers = join_all((0..3).map(|_| RedisServer::start_with(&options).with_all_slots())).await;
    let daemon = started(&servers, &SHORT_TTLS).await;
    let held = daemon.client().await.must_acquire("held", "a", TTL_MAX, NO_WAIT).await;
    for server in &servers {
        seen("the record", || async { (server.lock_records() == 1).then_some(()) }).await;
    }
    // Otherwise the first server could be repaired from the others.
    drop(daemon);
    servers.iter_mut().for_each(fault);
    let daemon = DaemonProcess::start(&addresses(&servers), &SHORT_TTLS).await;
    daemon.until_logged(&["the cluster was recovered", "writes may be lost"]).await;
    acquire_at_last(&daemon.client().await, "held", "b").await;
    assert!(now() >= held.valid_until, "two holders");
}

/// A resharding that is cancelled leaves the keys that it has moved on the other shard.
fn migrate(server: &mut RedisServer) {
    let other = RedisServer::start();
    server.command(&["MIGRATE", "127.0.0.1", &other.port().to_string(), HELD_RECORD, "0", "60000"]);
    assert_eq!(server.lock_records(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partly_migrated_slot_is_a_loss() {
    is_a_loss_in_cluster_mode(migrate).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reset_of_statistics_hides_no_migration() {
    is_a_loss_in_cluster_mode(|server| {
        migrate(server);
        server.command(&["CONFIG", "RESETSTAT"]);
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_hides_no_migration() {
    is_a_loss_in_cluster_mode(|server| {
        migrate(server);
        server.restart(Data::Kept);
    })
    .await;
}

/// Keys that come back from another shard may be older than those that they replace.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_migrated_back_are_a_loss() {
    is_a_loss_in_cluster_mode(|server| {
        let Reply::Bytes(dump) = server.command(&["DUMP", HELD_RECORD]) else { panic!("no record") };
        let restore: [&[u8]; 5] = [b"RESTORE-ASKING", HELD_RECORD.as_bytes(), b"0", &dump, b"REPLACE"];
        assert_eq!(server.command_bytes(&restore), Reply::Status("OK".into()));
    })
    .await;
}

/// Mechanisms: a server that is refused for its policy notes that in its node record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn eviction_between_two_restarts_is_reported() {
    let mut servers = durable_servers(3);
    drop(started(&servers, &SHORT_TTLS).await);
    let is_noted = |server: &RedisServer| {
        let node = server.dump().get(b"{majorityd}:node").cloned();
        matches!(node, Some(StoredValue::Bytes(node)) if node.windows(7).any(|bytes| bytes == b"allkeys"))
    };
    kill_all(&mut servers);
    for server in &mut servers {
        server.revive();
        server.command(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]);
    }
    let daemon = DaemonProcess::start(&addresses(&servers), &SHORT_TTLS).await;
    seen("a note of the policy", || async { servers.iter().all(is_noted).then_some(()) }).await;
    kill_all(&mut servers);
    servers.iter_mut().for_each(RedisServer::revive);
    daemon.until_logged(&["the cluster was recovered", "removed data may be back"]).await;
}

/// The same as after a power cut. Locks that only the emptied nodes knew are lost, but are not granted before their
/// leases have expired.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_recovers_after_two_of_three_lost_all_data() {
    let mut servers = durable_servers(3);
    let daemon = started(&servers, &SHORT_TTLS).await;
    let other = started(&servers, &SHORT_TTLS).await;
    let client = daemon.client().await;
    let extended = client.must_acquire("extended", "a", TTL_MAX, NO_WAIT).await;
    // An acquired lock is on any two nodes. If it can be read without the first one, the last one
    // has it.
    servers[0].freeze();
    client.must_have_holder(&extended).await;
    servers[0].thaw();
    servers[2].freeze();
    let held = client.must_acquire("held", "a", TTL_MAX, NO_WAIT).await;
    let in_line = in_line([&daemon, &other]).await;
    kill_all(&mut servers);
    let cut = now();
    servers[2].revive();
    servers[0].restart(Data::Wiped);
    servers[1].restart(Data::Wiped);
    recovers([&daemon, &other], [&held, &extended], in_line, cut, "writes may be lost").await;
}

/// Mechanism: the member list records the longest lease, so locks don't wait for `locks.ttl_max`.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_waits_only_for_earlier_leases() {
    let mut servers = durable_servers(3);
    let daemon = started(&servers, &[("locks.ttl_default", "5s")]).await;
    let client = daemon.client().await;
    client.must_acquire("x", "a", SHORT, NO_WAIT).await;
    kill_all(&mut servers);
    servers.iter_mut().for_each(RedisServer::revive);
    if RedisServer::are_managed() {
        // Without CONFIG, the list may be too old. The tests that call `recovers` see such a wait end.
        let wait_ms = recovery_wait_ms(&client).await;
        return assert!((60_001..=310_000).contains(&wait_ms), "{wait_ms} ms is not locks.ttl_max");
    }
    let (_, was_recovering) = acquire_at_last(&client, "fresh", "b").await;
    assert!(was_recovering, "locks were granted without a wait after the recovery");
    daemon.until_logged(&["no locks are granted for another"]).await;
    daemon.until_logged(&["locks are granted again"]).await;
}

/// Mechanism: an unusually long lease is granted only when the list that permits it is on disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recovery_waits_for_an_unusually_long_lease() {
    let every_second = ["--appendonly", "yes", "--appendfsync", "everysec"];
    let mut servers: Vec<_> = (0..3).map(|_| RedisServer::start_with(&every_second)).collect();
    let daemon = started(&servers, &[("locks.ttl_default", "5s")]).await;
    let client = daemon.client().await;
    // A slow disk may take longer than one call.
    seen("a longer lease", || async { client.acquire("x", "a", LONG, NO_WAIT).await.ok()?.ok() }).await;
    kill_all(&mut servers);
    servers.iter_mut().for_each(RedisServer::revive);
    assert!(recovery_wait_ms(&client).await > 5_000, "that is the usual lease");
}

async fn recovery_wait_ms(client: &Client) -> u64 {
    let wait_ms = || async {
        let status = client.acquire("fresh", "b", SHORT, NO_WAIT).await.expect_err("x may run still");
        status.get_details_error_info()?.metadata.get("wait_ms")?.parse().ok()
    };
    seen("a recovery", wait_ms).await
}

/// Mechanism: the operator decides about the recovery.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn manual_recovery_waits_for_permission() {
    let manual = [SHORT_TTLS[0], SHORT_TTLS[1], ("healing.recovery", "manual")];
    let mut servers = durable_servers(3);
    let daemon = started(&servers, &manual).await;
    let client = daemon.client().await;
    let held = client.must_acquire("held", "a", TTL_MAX, NO_WAIT).await;
    kill_all(&mut servers);
    servers.iter_mut().for_each(RedisServer::revive);
    daemon.until_logged(&["\"level\":\"WARN\"", "healing.recovery is \\\"manual\\\""]).await;
    client.must_lack_quorum("fresh", "b").await;
    // Longer than an automatic recovery takes.
    pause(Duration::from_secs(8)).await;
    client.must_lack_quorum("fresh", "b").await;
    assert!(!daemon.all_is_well());
    let other = DaemonProcess::start(&addresses(&servers), &SHORT_TTLS).await;
    let (next, _) = acquire_at_last(&client, "held", "b").await;
    assert!(next.lease.fencing_token > held.lease.fencing_token);
    other.until_logged(&["\"level\":\"ERROR\"", "the cluster was recovered"]).await;
    until_all_count(&daemon).await;
}

/// Mechanism: the operator can prefer service over data that only a missing server has.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn available_mode_recovers_without_a_missing_server() {
    let available = [SHORT_TTLS[0], SHORT_TTLS[1], ("healing.recovery", "available")];
    let mut servers = durable_servers(3);
    let daemon = started(&servers, &available).await;
    let client = daemon.client().await;
    let held = client.must_acquire("held", "a", TTL_MAX, NO_WAIT).await;
    kill_all(&mut servers);
    servers[..2].iter_mut().for_each(RedisServer::revive);
    daemon.until_logged(&["\"level\":\"ERROR\"", "not all nodes answered"]).await;
    let (next, _) = acquire_at_last(&client, "held", "b").await;
    assert!(now() >= held.valid_until, "two holders");
    assert!(next.lease.fencing_token > held.lease.fencing_token);
    servers[2].revive();
    until_all_count(&daemon).await;
    // The new server has the data of the others.
    servers[0].freeze();
    let after = client.must_acquire("after", "c", SHORT, NO_WAIT).await;
    assert!(after.lease.fencing_token > held.lease.fencing_token);
}

/// Mechanisms: a node that no daemon reaches for a long time is `out`, so that garbage collection
/// continues. When it is back, it joins like any other.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_missing_server_does_not_stop_cleanup() {
    let mut servers = durable_servers(3);
    let daemon = started(&servers, &[("healing.out_after", "2s")]).await;
    let client = daemon.client().await;
    let kept = client.must_acquire("kept", "k", Duration::from_secs(300), NO_WAIT).await;
    let over = client.must_acquire("over", "o", LONG, NO_WAIT).await;
    seen("both on all", || async { (servers[2].lock_records() == 2).then_some(()) }).await;
    servers[2].kill();
    assert!(client.release(&over).await.unwrap());
    daemon.until_logged(&["no daemon could use it for long"]).await;
    for server in &servers[..2] {
        seen("one record", || async { (server.lock_records() == 1).then_some(()) }).await;
    }
    servers[2].revive();
    until_all_count(&daemon).await;
    assert_eq!(servers[2].lock_records(), 1, "what was forgotten meanwhile is not brought back");
    servers[0].freeze();
    client.must_have_holder(&kept).await;
    client.must_acquire("new", "n", LONG, NO_WAIT).await;
}

/// Replaces the server at index 1 by a new one, on one daemon after the other.
async fn replaced(old_one_is_dead: bool) {
    let mut servers = servers(3);
    let first = DaemonProcess::serving(&servers).await;
    let mut second = DaemonProcess::serving(&servers).await;
    let kept = Kept::start(&[&first]).await;
    let quiet = second.client().await.must_acquire("quiet", "q", Duration::from_secs(300), NO_WAIT).await;
    let mut old = std::mem::replace(&mut servers[1], RedisServer::start());
    if old_one_is_dead {
        old.kill();
    }
    second.terminate();
    second.until_ended().await;
    let second = DaemonProcess::serving(&servers).await;
    let client = second.client().await;
    if old_one_is_dead {
        until_all_count(&second).await;
    }
    // The client moves to the running daemon while the other one restarts.
    let kept = Kept::go_on(&[&second], kept.pause().await).await;
    drop(first);
    let first = DaemonProcess::serving(&servers).await;
    until_all_count(&first).await;
    // Now the quorum needs the new server.
    servers[0].freeze();
    client.must_have_holder(&quiet).await;
    client.extend(&quiet).await.unwrap();
    kept.end(&first).await;
    client.must_acquire("after", "a", LONG, NO_WAIT).await;
}

/// Mechanisms: a node is a position in the list and not an address; a server without an incarnation
/// joins.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_server_can_be_replaced() {
    replaced(true).await;
}

/// The same. While the daemons disagree about the address of the node, it does not vote for either,
/// which is harmless.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn running_server_can_be_replaced() {
    replaced(false).await;
}

/// Holds this many locks.
async fn hold_many(client: &Client, count: usize) -> Vec<Held> {
    // The first calls wait until the member list allows such long leases. On a busy machine, they may give up.
    let hold = async |name: &String| {
        let attempt = || async {
            match client.acquire(name, "m", Duration::from_secs(300), NO_WAIT).await {
                Err(status) if status.code() == tonic::Code::Unavailable => None,
                answer => Some(answer.unwrap().expect("no other client wants the lock")),
            }
        };
        seen("a lock", attempt).await
    };
    let names: Vec<String> = (0..count).map(|number| format!("many-{number}")).collect();
    let mut held = Vec::new();
    for some in names.chunks(25) {
        held.extend(join_all(some.iter().map(hold)).await);
    }
    held
}

/// Mechanism: a join progresses in steps that other daemons can see, however low its rate limit is.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_join_is_not_restarted() {
    let mut servers = servers(3);
    let slow = started(&servers, &[("healing.join_rate", "12")]).await;
    hold_many(&slow.client().await, 220).await;
    servers[0].restart(Data::Wiped);
    until_all_count(&slow).await;
    let begun = slow.log().lines().filter(|line| line.contains("a node is joining")).count();
    assert_eq!(begun, 1, "the slow join was started again");
}

/// Mechanism: a join without progress is started again by another daemon, with another incarnation id.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_daemon_finishes_an_interrupted_join() {
    let slow = [("healing.join_rate", "20")];
    let mut servers = servers(3);
    let daemons = [started(&servers, &slow).await, started(&servers, &slow).await];
    let held = hold_many(&daemons[0].client().await, 250).await;
    servers[0].restart(Data::Wiped);
    let begun = |daemon: &DaemonProcess| daemon.log().lines().any(|line| line.contains("a node is joining"));
    let at = seen("a join", || async { daemons.iter().position(begun) }).await;
    seen("the first records", || async {
        let records = servers[0].lock_records();
        (records > 0).then_some(())
    })
    .await;
    let mut daemons = Vec::from(daemons);
    let mut copying = daemons.remove(at);
    copying.kill();
    assert!(
        !copying.log().contains("has joined"),
        "the join ended before the daemon was killed: the test proves nothing"
    );
    let other = daemons.remove(0);
    until_all_count(&other).await;
    servers[1].freeze();
    let client = other.client().await;
    client.must_have_holder(held.first().unwrap()).await;
    client.must_have_holder(held.last().unwrap()).await;
    assert_eq!(servers[0].lock_records(), held.len());
}

/// Mechanism: records without a value on all members are removed from all.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn names_used_once_leave_no_records() {
    let servers = servers(3);
    let daemons = [DaemonProcess::serving(&servers).await, DaemonProcess::serving(&servers).await];
    let held = daemons[0].client().await.must_acquire("held", "h", Duration::from_secs(300), NO_WAIT).await;
    let mut tasks = Vec::new();
    for worker in 0..20 {
        let client = daemons[worker % 2].client().await;
        tasks.push(beside(async move {
            for number in 0..100 {
                let lock = client.must_acquire(&format!("once-{worker}-{number}"), "o", LONG, NO_WAIT).await;
                assert!(client.release(&lock).await.unwrap());
            }
        }));
    }
    join_all(tasks).await.into_iter().for_each(|ended| ended.unwrap());
    for server in &servers {
        seen("one record", || async { (server.lock_records() == 1).then_some(()) }).await;
    }
    let client = daemons[1].client().await;
    client.must_have_holder(&held).await;
    // The record of this lock was removed. Its fencing tokens must grow all the same.
    let again = client.must_acquire("once-0-0", "o", LONG, NO_WAIT).await;
    assert!(again.lease.fencing_token > held.lease.fencing_token);
}
