//! The connection to a Redis server, with real servers: handshake, refusals, reconnects, and calls
//! that are lost or were never sent.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::conformance::suite::{INCARNATION, NodeConnection, accept, ballot, found, founding, lock};
use harness::certificates::{Authority, Signed};
use harness::redis_server::{Data, RedisServer, Reply, ServerTime};
use harness::waiting::{beside, eventually};
use majorityd::config::{NodeAddress, Secret};
use majorityd::node::embedded::StoredValue;
use majorityd::node::handshake::{ServerRefusal, Welcome};
use majorityd::node::operation::{Answer, Operation};
use majorityd::node::plain_read::PlainRead;
use majorityd::node::topic::Channel;
use majorityd::node::wire::BatchReply;
use majorityd::node::{CallError, DaemonIdentity, Hint, NodeState, SCRIPT_MISSING};
use majorityd::redis::{RedisNode, RedisOptions, ServerRuns};
use majorityd::runtime::system;
use majorityd::types::ids::{NodeIndex, ProposerId};
use majorityd::types::token::Ballot;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

fn options(address: &str) -> RedisOptions {
    RedisOptions {
        address: NodeAddress::parse(address).expect("an address"),
        username: None,
        password: None,
        ca_file: None,
        client_pair: None,
        live: Default::default(),
        connect_timeout: Duration::from_secs(5),
        call_timeout: Duration::from_secs(5),
        reconnect_delay_max: Duration::from_millis(100),
        inspect_interval: Duration::from_millis(200),
        assume_noeviction: false,
    }
}

fn identity() -> DaemonIdentity {
    DaemonIdentity { cluster: "blue".into(), nodes: 3, daemon: ProposerId(1), known: Default::default() }
}

fn connect_as(
    index: u8,
    options: RedisOptions,
    identity: DaemonIdentity,
    runs: &Arc<ServerRuns>,
) -> NodeConnection {
    let (sink, hints) = futures::channel::mpsc::unbounded();
    let sink = Arc::new(move |_: NodeIndex, hint: Hint| drop(sink.unbounded_send(hint)));
    let node = RedisNode::new(NodeIndex(index), options, identity, runs.clone(), sink, &system::runtime());
    NodeConnection { node: Arc::new(node), hints }
}

fn connect(options: RedisOptions) -> NodeConnection {
    connect_as(0, options, identity(), &Arc::default())
}

async fn ready(connection: &NodeConnection) -> Welcome {
    eventually("the node is ready", || match connection.node.state() {
        NodeState::Ready(welcome) => Some(welcome),
        _ => None,
    })
    .await
}

async fn refused(connection: &NodeConnection) -> ServerRefusal {
    eventually("the node is refused", || match connection.node.state() {
        NodeState::Refused(refusal) => Some(refusal),
        _ => None,
    })
    .await
}

async fn not_ready(connection: &NodeConnection) {
    eventually("the node is not ready", || {
        (!matches!(connection.node.state(), NodeState::Ready(_))).then_some(())
    })
    .await;
}

/// A server whose clock fits the ballots of the conformance suite.
fn server() -> RedisServer {
    let server = RedisServer::start_with_clock(&[]);
    server.set_time(ServerTime::Frozen(crate::conformance::suite::START));
    server
}

async fn member(server: &RedisServer) -> NodeConnection {
    let connection = connect(options(&server.address()));
    ready(&connection).await;
    connection.send(Ballot::ZERO, &found()).await.expect("the founding");
    connection.node.reset("to learn the incarnation");
    assert_eq!(ready(&connection).await.incarnation, Some(INCARNATION));
    connection
}

fn write(token: u64) -> Operation {
    Operation::Accept(Arc::new(accept(lock("a"), ballot(token, 1), "x")))
}

fn ok(server: &RedisServer, words: &[&str]) {
    assert_eq!(server.command(words), Reply::Status("OK".into()), "{words:?}");
}

/// Number of calls of a command, from `INFO commandstats`.
fn calls(server: &RedisServer, command: &str) -> u64 {
    let Reply::Bytes(info) = server.command(&["INFO", "commandstats"]) else { panic!("INFO") };
    let info = String::from_utf8(info).expect("text");
    let start = format!("cmdstat_{command}:calls=");
    let line = info.lines().find_map(|line| line.strip_prefix(&start));
    line.map_or(0, |rest| rest.split(',').next().expect("a number").parse().expect("a number"))
}

#[tokio::test]
async fn script_flush_causes_a_new_handshake() {
    let server = server();
    let connection = member(&server).await;
    ok(&server, &["SCRIPT", "FLUSH"]);
    let refused = connection.send(founding(), &[write(1)]).await;
    assert!(matches!(&refused, Err(CallError::Unsent(reason)) if &**reason == SCRIPT_MISSING), "{refused:?}");
    assert_eq!(ready(&connection).await.incarnation, Some(INCARNATION), "the same run keeps its incarnation");
    assert!(matches!(connection.send(founding(), &[write(1)]).await, Ok(BatchReply::Done { .. })));
}

#[tokio::test]
async fn plain_read_needs_an_inspected_server() {
    let server = server();
    let connection = member(&server).await;
    let look = || connection.node.read_plain(PlainRead::about(&[lock("a")]));
    assert!(look().await.is_ok());
    ok(&server, &["SCRIPT", "FLUSH"]);
    let refused = look().await;
    assert!(matches!(&refused, Err(CallError::Unsent(reason)) if &**reason == SCRIPT_MISSING), "{refused:?}");
    ready(&connection).await;
    assert!(look().await.is_ok(), "after a new handshake");
}

#[tokio::test]
async fn flushall_removes_the_incarnation_id() {
    let server = server();
    let connection = member(&server).await;
    server.flushall();
    assert_eq!(connection.send(founding(), &[write(1)]).await, Ok(BatchReply::NoRecord));
    connection.node.reset("its record is gone");
    assert_eq!(ready(&connection).await.incarnation, None);
}

#[tokio::test]
async fn restart_removes_the_incarnation_id_despite_kept_data() {
    for data in [Data::Kept, Data::Wiped] {
        let mut server = server();
        let connection = member(&server).await;
        let before = ready(&connection).await.run;
        server.restart(data);
        let welcome = eventually("the new run is found", || match connection.node.state() {
            NodeState::Ready(welcome) if welcome.run != before => Some(welcome),
            _ => None,
        })
        .await;
        assert_eq!(welcome.incarnation, None);
        assert_eq!(server.dump().get(b"{majorityd}:r:m:").is_some(), data == Data::Kept);
    }
}

#[tokio::test]
async fn calls_to_a_stopped_server_are_not_sent() {
    let mut server = server();
    let connection = member(&server).await;
    server.kill();
    not_ready(&connection).await;
    let unsent = connection.send(founding(), &[write(1)]).await;
    assert!(matches!(unsent, Err(CallError::Unsent(_))), "{unsent:?}");
    server.revive();
    ready(&connection).await;
}

#[tokio::test]
async fn evicting_server_is_refused() {
    let server = RedisServer::start_with(&["--maxmemory-policy", "allkeys-lru"]);
    let connection = connect(options(&server.address()));
    assert_eq!(refused(&connection).await, ServerRefusal::Evicts { found: "allkeys-lru".into() });
    assert!(server.dump().is_empty(), "nothing was touched");
    ok(&server, &["CONFIG", "SET", "maxmemory-policy", "noeviction"]);
    ready(&connection).await;
    ok(&server, &["CONFIG", "SET", "maxmemory-policy", "allkeys-random"]);
    assert_eq!(refused(&connection).await, ServerRefusal::Evicts { found: "allkeys-random".into() });
    let unsent = connection.send(Ballot::ZERO, &[write(1)]).await;
    assert!(matches!(unsent, Err(CallError::Unsent(_))), "{unsent:?}");
}

#[tokio::test]
async fn replicas_are_refused() {
    let server = RedisServer::start();
    let connection = connect(options(&server.address()));
    ready(&connection).await;
    ok(&server, &["REPLICAOF", "127.0.0.1", "1"]);
    assert_eq!(refused(&connection).await, ServerRefusal::NotMaster { role: "slave".into() });
    ok(&server, &["REPLICAOF", "NO", "ONE"]);
    ready(&connection).await;
}

#[tokio::test]
async fn cluster_mode_is_refused() {
    let server = RedisServer::start_with(&["--cluster-enabled", "yes"]);
    let connection = connect(options(&server.address()));
    assert_eq!(refused(&connection).await, ServerRefusal::ClusterMode);
}

/// For two seconds after its start, a server in cluster mode reports that it serves no slots.
#[tokio::test]
async fn starting_cluster_of_one_shard_is_not_refused() {
    let mut server = RedisServer::start_with(&["--cluster-enabled", "yes"]);
    ok(&server, &["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    ok(&server, &["CLUSTER", "SAVECONFIG"]);
    server.restart(Data::Wiped);
    let connection = connect(options(&server.address()));
    let first = eventually("a verdict", || match connection.node.state() {
        NodeState::Unreachable(_) => None,
        verdict => Some(verdict),
    });
    let first = first.await;
    assert!(matches!(first, NodeState::Ready(_)), "{first}");
}

#[tokio::test]
async fn server_with_two_addresses_counts_once() {
    let server = RedisServer::start();
    let runs = Arc::default();
    let first = connect_as(0, options(&server.address()), identity(), &runs);
    ready(&first).await;
    // Another database of the same server has a separate node record, but is the same server.
    let second = connect_as(1, options(&format!("{}/1", server.address())), identity(), &runs);
    assert!(matches!(refused(&second).await, ServerRefusal::Duplicate { other: 0, .. }));

    let runs = Arc::default();
    let later = connect_as(2, options(&format!("{}/2", server.address())), identity(), &runs);
    ready(&later).await;
    let earlier = connect_as(0, options(&server.address()), identity(), &runs);
    ready(&earlier).await;
    assert!(matches!(refused(&later).await, ServerRefusal::Duplicate { other: 0, .. }));
}

#[tokio::test]
async fn node_record_of_another_configuration_is_refused() {
    let server = RedisServer::start();
    let address = server.address();
    ready(&connect(options(&address))).await;
    // From here on the node record is binding, because a daemon has started to agree on a member
    // list.
    server.put(b"{majorityd}:r:m:", &StoredValue::Bytes("a promise".into()));
    let before = server.dump();
    let red = DaemonIdentity { cluster: "red".into(), ..identity() };
    let five = DaemonIdentity { nodes: 5, ..identity() };
    for (index, identity, expected) in
        [(0, red, "cluster"), (0, five, "number of nodes"), (2, identity(), "index")]
    {
        let connection = connect_as(index, options(&address), identity, &Arc::default());
        let refusal = refused(&connection).await;
        assert!(matches!(&refusal, ServerRefusal::Mismatch { what, .. } if *what == expected), "{refusal}");
    }
    assert_eq!(server.dump(), before, "nothing was touched");
}

#[tokio::test]
async fn wrong_password_is_reported_clearly() {
    let server = RedisServer::start_with(&["--requirepass", "right-secret"]);
    let address = format!("redis://127.0.0.1:{}", server.port());
    let with = |password: Option<&str>| {
        let options = RedisOptions { password: password.map(Secret::new), ..options(&address) };
        assert!(!format!("{options:?}").contains("secret"), "no secret is printed");
        connect(options)
    };
    for password in [None, Some("wrong-secret")] {
        let refusal = refused(&with(password)).await;
        assert!(matches!(&refusal, ServerRefusal::Denied { command: "AUTH", .. }), "{refusal}");
        assert!(!refusal.to_string().contains("-secret"));
    }
    ready(&with(Some("right-secret"))).await;
}

#[tokio::test]
async fn missing_redis_rights_are_reported() {
    let server = RedisServer::start();
    let user = |name: &str, rules: &[&str]| {
        let all = [&["ACL", "SETUSER", name, "on", ">pass", "~*", "+@all"], rules].concat();
        ok(&server, &all);
        RedisOptions {
            username: Some(name.into()),
            password: Some(Secret::new("pass")),
            ..options(&server.address())
        }
    };
    ready(&connect(user("full", &["&*"]))).await;
    let refusal = refused(&connect(user("deaf", &["resetchannels"]))).await;
    assert!(matches!(refusal, ServerRefusal::Denied { command: "SUBSCRIBE", .. }), "{refusal}");
    let refusal = refused(&connect(user("idle", &["&*", "-evalsha"]))).await;
    assert!(matches!(refusal, ServerRefusal::Denied { command: "EVALSHA", .. }), "{refusal}");
    let refusal = refused(&connect(user("blind", &["&*", "-script|exists"]))).await;
    let looks = "TIME, SCRIPT EXISTS or MGET";
    assert!(matches!(refusal, ServerRefusal::Denied { command, .. } if command == looks), "{refusal}");
    // INFO has the eviction policy, too.
    ready(&connect(user("hidden", &["&*", "-config"]))).await;
    // These users were created for the keys of an earlier version.
    let refusal = refused(&connect(user("earlier", &["&*", "resetkeys", "~majorityd:*"]))).await;
    assert!(refusal.to_string().contains("~{majorityd}:*"), "{refusal}");
}

#[tokio::test]
async fn credentials_may_have_spaces_and_quotes() {
    let server = RedisServer::start();
    let password = r#"it's a "secret" \o/"#;
    ok(&server, &["ACL", "SETUSER", "o'hara", "on", &format!(">{password}"), "~*", "&*", "+@all"]);
    let options = options(&server.address());
    let credentials = |password| (Some("o'hara".into()), Some(Secret::new(password)));
    let (username, password) = credentials(password);
    ready(&connect(RedisOptions { username, password, ..options.clone() })).await;
    let (username, password) = credentials("it's a");
    let refusal = refused(&connect(RedisOptions { username, password, ..options })).await;
    assert!(matches!(&refusal, ServerRefusal::Denied { command: "AUTH", .. }), "{refusal}");
}

#[tokio::test]
async fn server_that_refuses_writes_stays_connected() {
    let server = server();
    let connection = member(&server).await;
    ok(&server, &["CONFIG", "SET", "min-replicas-to-write", "1"]);
    let reply = connection.send(founding(), &[write(1)]).await;
    let Ok(BatchReply::Done { answers, .. }) = &reply else { panic!("{reply:?}") };
    let refused = |answer: &Option<Answer>| matches!(answer, Some(Answer::Failed { message }) if message.starts_with("NOREPLICAS"));
    assert!(answers.iter().all(refused), "{answers:?}");
    // A daemon that connects now can read from it.
    ready(&connect(options(&server.address()))).await;
}

#[tokio::test]
async fn call_to_a_frozen_server_is_not_sent_twice() {
    let server = server();
    let quick = RedisOptions { call_timeout: Duration::from_millis(500), ..options(&server.address()) };
    let quick = RedisOptions { inspect_interval: Duration::from_secs(600), ..quick };
    let connection = connect(quick);
    ready(&connection).await;
    connection.send(Ballot::ZERO, &found()).await.expect("the founding");
    let before = (calls(&server, "evalsha"), calls(&server, "script|load"));
    server.freeze();
    let lost = connection.send(founding(), &[write(1)]).await;
    assert!(matches!(lost, Err(CallError::Lost(_))), "{lost:?}");
    let unsent = connection.send(founding(), &[write(2)]).await;
    assert!(matches!(unsent, Err(CallError::Unsent(_))), "{unsent:?}");
    server.thaw();
    ready(&connection).await;
    let reply = connection.send(founding(), &[Operation::Read { key: lock("a") }]).await;
    assert!(matches!(reply, Ok(BatchReply::Done { .. })), "{reply:?}");
    // One EVALSHA for each handshake, one for the read, and at most one for the lost call.
    let handshakes = calls(&server, "script|load") - before.1;
    let batches = calls(&server, "evalsha") - before.0 - handshakes;
    assert!((1..=2).contains(&batches), "{batches} batches reached the server");
}

#[tokio::test]
async fn reset_ends_running_calls() {
    let server = server();
    let patient = RedisOptions { call_timeout: Duration::from_secs(600), ..options(&server.address()) };
    let connection = connect(RedisOptions { inspect_interval: Duration::from_secs(600), ..patient });
    ready(&connection).await;
    server.freeze();
    let operations = [write(1)];
    let call = connection.send(founding(), &operations);
    let reset = async {
        // After the call was polled and so sent.
        connection.node.reset("as the test wants it");
    };
    let (lost, ()) = futures::join!(call, reset);
    assert!(matches!(&lost, Err(CallError::Lost(reason)) if reason.contains("test")), "{lost:?}");
    server.thaw();
    ready(&connection).await;
}

#[tokio::test]
async fn unix_sockets_and_database_numbers_work() {
    let server = RedisServer::start();
    let address = format!("redis+unix://{}?db=3", server.socket().display());
    let connection = connect(options(&address));
    ready(&connection).await;
    assert!(server.dump().is_empty(), "database 0 is empty");
    let Reply::Bytes(info) = server.command(&["INFO", "keyspace"]) else { panic!("INFO") };
    assert!(String::from_utf8_lossy(&info).contains("db3:keys=4"));
}

#[tokio::test]
async fn dropped_node_closes_its_connections() {
    let server = server();
    let connection = member(&server).await;
    let clients = || {
        let Reply::Bytes(list) = server.command(&["CLIENT", "LIST"]) else { panic!("CLIENT LIST") };
        String::from_utf8_lossy(&list).lines().count()
    };
    eventually("both connections", || (clients() == 3).then_some(())).await;
    for _ in 0..3 {
        connection.node.reset("again");
        ready(&connection).await;
    }
    eventually("only the last two", || (clients() == 3).then_some(())).await;
    drop(connection);
    eventually("only the one that asks", || (clients() == 1).then_some(())).await;
}

// ---------------------------------------------------------------------------------------------
// Refused subscriptions

/// Number of channels with a subscriber.
fn channels(server: &RedisServer) -> usize {
    let Reply::Array(channels) = server.command(&["PUBSUB", "CHANNELS"]) else { panic!("PUBSUB") };
    channels.len()
}

/// Number of error replies with this code, from `INFO errorstats`.
fn errors(server: &RedisServer, code: &str) -> u64 {
    let Reply::Bytes(info) = server.command(&["INFO", "errorstats"]) else { panic!("INFO") };
    let start = format!("errorstat_{code}:count=");
    let info = String::from_utf8(info).expect("text");
    info.lines().find_map(|line| line.strip_prefix(&start)?.parse().ok()).unwrap_or(0)
}

/// Starts a proxy that misspells SUBSCRIBE while the flag is set, so that every version refuses it.
async fn misspelling_proxy(server: &RedisServer) -> (String, Arc<AtomicBool>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("bound").to_string();
    let port = server.port();
    let misspells = Arc::new(AtomicBool::new(true));
    let flag = misspells.clone();
    beside(async move {
        while let Ok((daemon, _)) = listener.accept().await {
            let redis = TcpStream::connect(("127.0.0.1", port)).await.expect("the server runs");
            let (mut from_daemon, mut to_daemon) = daemon.into_split();
            let (mut from_redis, mut to_redis) = redis.into_split();
            beside(async move { tokio::io::copy(&mut from_redis, &mut to_daemon).await });
            let flag = flag.clone();
            beside(async move {
                let mut buffer = vec![0; 1 << 16];
                while let Ok(length @ 1..) = from_daemon.read(&mut buffer).await {
                    if flag.load(Ordering::SeqCst) && buffer.starts_with(b"*2\r\n$9\r\nSUBSCRIBE") {
                        buffer[8] = b'X';
                    }
                    to_redis.write_all(&buffer[..length]).await?;
                }
                std::io::Result::Ok(())
            });
        }
    });
    (address, misspells)
}

async fn assert_serves(connection: &NodeConnection) {
    let reply = connection.send(founding(), &[Operation::Read { key: lock("a") }]).await;
    assert!(matches!(reply, Ok(BatchReply::Done { .. })), "{reply:?}");
}

#[tokio::test]
async fn node_serves_without_subscriptions_and_subscribes_later() {
    let server = server();
    drop(member(&server).await);
    let (address, misspells) = misspelling_proxy(&server).await;
    let connection = connect(options(&address));
    ready(&connection).await;
    assert_serves(&connection).await;
    let handshakes = calls(&server, "script|load");
    eventually("no subscription", || (channels(&server) == 0).then_some(())).await;
    misspells.store(false, Ordering::SeqCst);
    eventually("the daemon's channel", || (channels(&server) == 1).then_some(())).await;

    // The first waiter comes while the server refuses again.
    misspells.store(true, Ordering::SeqCst);
    let before = errors(&server, "ERR");
    connection.node.subscribe(&[Channel::shared()], true);
    eventually("several attempts", || (errors(&server, "ERR") >= before + 3).then_some(())).await;
    assert_serves(&connection).await;
    misspells.store(false, Ordering::SeqCst);
    eventually("both channels", || (channels(&server) == 2).then_some(())).await;
    assert_eq!(calls(&server, "script|load"), handshakes, "the connection must stay open");
}

/// Redis 8.8 refuses SUBSCRIBE when it is full. All versions must pass the rest of the handshake.
#[tokio::test]
async fn full_server_is_used() {
    let server = server();
    drop(member(&server).await);
    ok(&server, &["SCRIPT", "FLUSH"]);
    ok(&server, &["CONFIG", "SET", "maxmemory", "1"]);
    let connection = connect(options(&server.address()));
    connection.node.subscribe(&[Channel::shared()], true);
    ready(&connection).await;
    assert_serves(&connection).await;
    ok(&server, &["CONFIG", "SET", "maxmemory", "0"]);
    eventually("both channels", || (channels(&server) == 2).then_some(())).await;
}

// ---------------------------------------------------------------------------------------------
// TLS

/// A server with an additional TLS port, and the authority of its certificate.
struct SecureServer {
    _server: RedisServer,
    port: u16,
    folder: tempfile::TempDir,
    authority: Authority,
}

impl SecureServer {
    /// `clients` is the value of `tls-auth-clients`.
    fn start(clients: &str) -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        let authority = Authority::new("redis");
        let (certificate, key) = authority.server().write(folder.path(), "server");
        let authorities = folder.path().join("ca.crt");
        std::fs::write(&authorities, &authority.pem).expect("writes");
        let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = free.local_addr().expect("bound").port();
        drop(free);
        let port_text = port.to_string();
        let paths = [&certificate, &key, &authorities].map(|path| path.to_str().expect("UTF-8").to_owned());
        let server = RedisServer::start_with(&[
            "--tls-port",
            &port_text,
            "--tls-cert-file",
            &paths[0],
            "--tls-key-file",
            &paths[1],
            "--tls-ca-cert-file",
            &paths[2],
            "--tls-auth-clients",
            clients,
        ]);
        Self { _server: server, port, folder, authority }
    }

    fn options(&self, trusted: &Authority) -> RedisOptions {
        let file = self.folder.path().join(format!("trusted-{}.crt", trusted.pem.len()));
        std::fs::write(&file, &trusted.pem).expect("writes");
        RedisOptions { ca_file: Some(file), ..options(&format!("rediss://127.0.0.1:{}", self.port)) }
    }

    fn showing(&self, shown: &Signed) -> RedisOptions {
        let pair = shown.write(self.folder.path(), "client");
        RedisOptions { client_pair: Some(pair), ..self.options(&self.authority) }
    }
}

async fn unreachable(connection: &NodeConnection) -> Arc<str> {
    let reached = eventually("the node is known to be unreachable", || match connection.node.state() {
        NodeState::Unreachable(reason) if !reason.contains("not connected yet") => Some(Ok(reason)),
        NodeState::Ready(welcome) => Some(Err(welcome)),
        _ => None,
    })
    .await;
    reached.unwrap_or_else(|welcome| panic!("the connection must fail: {welcome:?}"))
}

#[tokio::test]
async fn tls_server_needs_a_trusted_certificate() {
    let server = SecureServer::start("no");
    ready(&connect(server.options(&server.authority))).await;
    let reason = unreachable(&connect(server.options(&Authority::new("other")))).await;
    assert!(reason.contains("unknown issuer") && reason.contains("nodes.tls.ca_file"), "{reason}");
    let plain = RedisOptions { ca_file: None, ..server.options(&server.authority) };
    let reason = unreachable(&connect(plain)).await;
    assert!(reason.contains("unknown issuer"), "{reason}");
    let missing =
        RedisOptions { ca_file: Some("/nonexistent/ca".into()), ..server.options(&server.authority) };
    let reason = unreachable(&connect(missing)).await;
    assert!(reason.contains("/nonexistent/ca"), "{reason}");
}

#[tokio::test]
async fn client_certificate_is_sent_on_request() {
    let server = SecureServer::start("yes");
    ready(&connect(server.showing(&server.authority.client(&["majorityd.example"])))).await;
    let reason = unreachable(&connect(server.options(&server.authority))).await;
    assert!(reason.contains("nodes.tls.cert_file"), "{reason}");
    let strange = Authority::new("strange").client(&["majorityd.example"]);
    let reason = unreachable(&connect(server.showing(&strange))).await;
    assert!(reason.contains("nodes.tls.cert_file"), "{reason}");
    let Signed { certificate, .. } = server.authority.client(&["a.example"]);
    let unfit = Signed { certificate, ..strange };
    let reason = unreachable(&connect(server.showing(&unfit))).await;
    assert!(reason.contains("client.key must be the key of the certificate"), "{reason}");
}

/// Files are read for each connection, so a new certificate needs no restart.
#[tokio::test]
async fn new_connections_use_replaced_certificates() {
    let server = SecureServer::start("yes");
    let strange = Authority::new("strange").client(&["majorityd.example"]);
    let connection = connect(server.showing(&strange));
    unreachable(&connection).await;
    server.authority.client(&["majorityd.example"]).write(server.folder.path(), "client");
    ready(&connection).await;
}

/// A connection begins with little room for hints.
#[tokio::test]
async fn second_burst_of_hints_arrives_whole() {
    const BURST: usize = 2_000;
    let server = RedisServer::start();
    let mut connection = connect(options(&server.address()));
    ready(&connection).await;
    let channel = majorityd::node::keyspace::daemon_channel("blue", ProposerId(1));
    // This blocks the only thread, so all hints are there when the connection reads again.
    let publish = |text: &str| {
        let script = format!("for i = 1, {BURST} do redis.call('PUBLISH', ARGV[1], ARGV[2]) end");
        server.command(&["EVAL", &script, "0", &channel, text]);
    };
    publish("first");
    // Longer than it takes to replace the connection.
    harness::waiting::pause(Duration::from_secs(3)).await;
    publish("second");
    let mut arrived = 0;
    let all = async {
        while arrived < BURST {
            let hint = futures::StreamExt::next(&mut connection.hints).await;
            arrived += usize::from(hint == Some(Hint::Wake("second".into())));
        }
    };
    harness::waiting::within(all).await;
}
