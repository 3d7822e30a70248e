//! Servers with data of released versions. `tests/released/data` has such data as text, and
//! `tests/released/save-data` wrote it.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::ops::Range;
use std::process::Output;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use harness::majorityd;
use harness::process::{DaemonProcess, config};
use harness::redis_server::{Data, RedisServer, Reply, addresses, servers};
use harness::waiting::seen;
use majorityd::consensus::members::ClusterLevel;
use majorityd::node::format4;
use majorityd::node::keyspace::MEMBERS_KEY;
use majorityd::node::wire::format4::Record4;
use majorityd::proto::v1;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::types::level::Level;
use serde_json::{Value, json};
use tonic::{Code, Request};

const NODE: &str = "majorityd:node";
const FORMAT_4: &str = include_str!("../released/data/format-4.txt");
const FORMAT_6: &str = include_str!("../released/data/format-6.txt");
const LEVEL_3: &str = include_str!("../released/data/level-3.txt");
const LEVEL_5: &str = include_str!("../released/data/level-5.txt");
const LEVEL_5_FAST_BALLOTS: &str = include_str!("../released/data/level-5-fast-ballots.txt");
const LEVEL_5_CHECKSUMS: &str = include_str!("../released/data/level-5-checksums.txt");
const LEVEL_7: &str = include_str!("../released/data/level-7.txt");
const LEVEL_8: &str = include_str!("../released/data/level-8.txt");
const LEVEL_9: &str = include_str!("../released/data/level-9.txt");
const LEVEL_9_IDLE_LISTS: &str = include_str!("../released/data/level-9-idle-lists.txt");
const LOWER_LEVELS: [&str; 7] =
    [FORMAT_6, LEVEL_3, LEVEL_5, LEVEL_5_FAST_BALLOTS, LEVEL_5_CHECKSUMS, LEVEL_7, LEVEL_8];
/// The scores of two states of items differ by this.
const STATE_SIZE: u64 = 1 << 50;
/// The data belongs to a cluster with the default name.
const NAME: &[(&str, &str)] = &[("cluster.name", "majorityd"), ("cluster.bootstrap", "false")];

/// Servers with saved data, as if it had been saved now. Also returns the highest token of the lock
/// `released`, and the version of the key `text`.
fn restored(saved: &str) -> (Vec<RedisServer>, u64, String) {
    let servers = servers(3);
    let (token, version) = restore(saved, &servers);
    (servers, token, version)
}

fn restore(saved: &str, servers: &[RedisServer]) -> (u64, String) {
    let mut sections = saved.split("# run ");
    let mut expected = sections.next().unwrap().rsplit(' ').map(str::trim);
    let version = expected.next().unwrap().to_owned();
    let token = expected.next().unwrap().parse().unwrap();
    for (section, server) in sections.zip(servers) {
        let (run, commands) = section.split_once('\n').unwrap();
        let run: Vec<&str> = run.split(' ').collect();
        let later_us = time_us(server) - run[2].parse::<u64>().unwrap();
        let commands =
            commands.replace(run[0], &info(server, "run_id")).replace(run[1], &info(server, "master_replid"));
        // The data says how many commands its server had run. Fewer would look like CONFIG RESETSTAT.
        server.command(&["EVAL", "for _ = 1, 10000 do redis.call('PING') end", "0"]);
        for command in commands.lines() {
            let mut words = words_of(command);
            shift(&mut words, later_us);
            let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
            assert!(!matches!(server.command_bytes(&words), Reply::Error(_)), "{command}");
        }
    }
    (token, version)
}

fn time_us(server: &RedisServer) -> u64 {
    let Reply::Array(parts) = server.command(&["TIME"]) else { panic!("TIME") };
    let number = |part| match part {
        Reply::Bytes(part) => String::from_utf8(part).unwrap().parse::<u64>().unwrap(),
        other => panic!("{other:?}"),
    };
    parts.into_iter().map(number).reduce(|seconds, micros| seconds * 1_000_000 + micros).unwrap()
}

fn info(server: &RedisServer, field: &str) -> String {
    let Reply::Bytes(info) = server.command(&["INFO"]) else { panic!("INFO") };
    let info = String::from_utf8(info).unwrap();
    info.lines().find_map(|line| line.strip_prefix(&format!("{field}:"))).unwrap().to_owned()
}

/// Splits a command in the form of redis-cli.
fn words_of(command: &str) -> Vec<Vec<u8>> {
    let byte = |part: &str| u8::from_str_radix(&part[..2], 16).unwrap();
    command
        .split(' ')
        .map(|word| {
            let mut parts = word.trim_matches('"').split("\\x");
            let mut bytes = parts.next().unwrap().as_bytes().to_vec();
            parts.for_each(|part| {
                bytes.push(byte(part));
                bytes.extend(part[2..].bytes());
            });
            bytes
        })
        .collect()
}

/// Moves the times in a record, an index, or a node's measurements of its clock.
fn shift(words: &mut [Vec<u8>], later_us: u64) {
    let [command, key, second, ..] = words else { return };
    if key.starts_with(b"majorityd:r:") {
        // Stamps have their time as 16 digits.
        for (_, since) in Record4::decode(second).unwrap().times {
            let old = since.to_string().into_bytes();
            let new = (since + later_us).to_string().into_bytes();
            let at = second.windows(old.len()).position(|bytes| bytes == old).unwrap();
            second[at..at + old.len()].copy_from_slice(&new);
        }
    } else if key.starts_with(b"{majorityd}:r:") {
        // The times are at the end, 8 bytes each. Bytes 40 and 41 say how many.
        let count = usize::from(second[39]) * 256 + usize::from(second[40]);
        let times = second.len() - 8 * count;
        for time in second[times..].chunks_mut(8) {
            let since = u64::from_be_bytes(time.try_into().unwrap());
            time.copy_from_slice(&(since + later_us).to_be_bytes());
        }
    } else if command == b"ZADD" && key.starts_with(b"{majorityd}:i:q:") {
        let score: u64 = std::str::from_utf8(second).unwrap().parse().unwrap();
        // The scores of blocked items name their group.
        if !score.is_multiple_of(STATE_SIZE) && score / STATE_SIZE != 5 {
            *second = (score + later_us / 1000).to_string().into_bytes();
        }
    } else if key == b"{majorityd}:i:due" {
        let due: u64 = std::str::from_utf8(second).unwrap().parse().unwrap();
        *second = (due + later_us / 1_000_000).to_string().into_bytes();
    } else if key == b"{majorityd}:i:idle" {
        let minute: u64 = std::str::from_utf8(second).unwrap().parse().unwrap();
        *second = (minute + later_us / 60_000_000).to_string().into_bytes();
    } else if key == b"{majorityd}:time" || key == b"{majorityd}:measured" {
        // In MessagePack, the microseconds of the years 2024 to 2031 begin with these bytes.
        let starts: Vec<_> =
            (0..second.len()).filter(|at| second[*at..].starts_with(b"\xcf\0\x06")).collect();
        for at in starts {
            let time = &mut second[at + 1..at + 9];
            let saved = u64::from_be_bytes(time.try_into().unwrap());
            time.copy_from_slice(&(saved + later_us).to_be_bytes());
        }
    } else if let [_, key, _, member] = words
        && key.starts_with(b"{majorityd}:i:d:")
    {
        // The time is in the 6 bytes after the priority.
        let due = member[4..10].iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
        member[4..10].copy_from_slice(&(due + later_us / 1000).to_be_bytes()[2..]);
    }
}

fn run(servers: &[RedisServer], words: &[&str]) -> Output {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("majorityd.toml");
    std::fs::write(&file, config(&addresses(servers)).replace("e2e", "majorityd")).unwrap();
    majorityd().args(words).arg("--config").arg(&file).output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

#[track_caller]
fn migrate(servers: &[RedisServer]) {
    let output = run(servers, &["cluster", "migrate"]);
    assert_eq!(output.status.code(), Some(0), "{}", text(&output));
}

/// Runs a command that calls the daemon, and returns its exit code and output.
fn ask(daemon: &DaemonProcess, words: &[&str]) -> (Option<i32>, String) {
    let output = majorityd().env("MAJORITYD_ENDPOINT", daemon.url()).args(words).output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Checks that a daemon on these servers finds everything that `save-data` stored.
async fn finds_everything(servers: &[RedisServer], token: u64, version: &str) {
    // A released lock is garbage. No daemon collects it while a member is missing.
    servers[0].freeze();
    let daemon = DaemonProcess::start(&addresses(servers), NAME).await;
    seen("a quorum", || async { (ask(&daemon, &["kv", "get", "text"]).0 == Some(0)).then_some(()) }).await;
    let lock = daemon.client().await.check_token("released", token).await;
    assert_eq!((lock.highest_fencing_token, lock.highest), (token, true));
    servers[0].thaw();
    finds_values(&daemon, token, version).await;
}

/// The same without the record of the released lock.
async fn finds_values(daemon: &DaemonProcess, token: u64, version: &str) {
    seen("a healthy cluster", || async { (ask(daemon, &["status"]).0 == Some(0)).then_some(()) }).await;
    let ask = |words: &[&str]| ask(daemon, words);
    for (key, value) in
        [("text", "hello"), ("empty", ""), ("counter", "42"), ("expires", "much later"), ("grüße/1", "ü")]
    {
        assert_eq!(ask(&["kv", "get", key, "--raw"]), (Some(0), value.to_owned()), "{key}");
    }
    let binary =
        majorityd().env("MAJORITYD_ENDPOINT", daemon.url()).args(["kv", "get", "binary", "--raw"]).output();
    assert_eq!(binary.unwrap().stdout, (0..=255).collect::<Vec<u8>>());
    assert_eq!(ask(&["kv", "get", "deleted"]).0, Some(1));
    let expires = ask(&["kv", "get", "expires", "-o", "json"]).1;
    assert!(expires.contains("\"25919"), "a bit less than 3,000 days: {expires}");
    assert_eq!(ask(&["kv", "set", "text", "new", "--version", version]).0, Some(0), "versions stay");

    for name in ["released", "expired"] {
        let (code, next) = ask(&["lock", name, "--", "sh", "-c", "echo $MAJORITYD_FENCING_TOKEN"]);
        assert_eq!(code, Some(0), "{name}");
        assert!(next.trim().parse::<u64>().unwrap() > token, "{next}");
    }

    let json = |id: &str| ask(&["queue", "item", "mail", id, "-o", "json"]).1;
    assert!(
        json("dead").contains("ITEM_STATE_DEAD") && json("dead").contains("no such user"),
        "{}",
        json("dead")
    );
    assert!(json("dead").contains("\"to\": \"bob\""), "{}", json("dead"));
    assert!(json("delayed").contains("ITEM_STATE_DELAYED"), "{}", json("delayed"));
    assert!(json("done").contains("ITEM_STATE_DONE"), "{}", json("done"));
    let (_, queue) = ask(&["queue", "stats", "mail", "-o", "json"]);
    assert!(queue.contains("\"ready\": \"5\"") && queue.contains("\"maxAttempts\": 1"), "{queue}");
    let (_, items) = ask(&["queue", "work", "mail", "--drain", "--", "sh", "-c", "cat; echo"]);
    assert_eq!(items, "item 4\nitem 1\nitem 2\nitem 3\nitem 0\n", "in order of priority and put");
}

#[tokio::test]
async fn data_of_format_4_opens_after_a_migration() {
    let (servers, token, version) = restored(FORMAT_4);
    let check = run(&servers, &["check"]);
    assert!(text(&check).contains("format 4") && text(&check).contains("run majorityd cluster migrate"));
    let before = servers[0].keys("*").len();
    let output = run(&servers, &["cluster", "migrate", "--check"]);
    assert!(text(&output).contains("can be migrated"), "{}", text(&output));
    assert_eq!(servers[0].keys("*").len(), before, "nothing has changed");
    migrate(&servers);
    for server in &servers {
        assert_eq!(server.keys("majorityd:*"), [NODE.as_bytes()], "earlier data is gone");
        let Reply::Bytes(mark) = server.command(&["GET", NODE]) else { panic!("no mark") };
        assert_eq!(format4::format_of(&mark), Some(6), "a daemon of format 4 would found a second cluster");
    }
    finds_everything(&servers, token, &version).await;
    let output = run(&servers, &["cluster", "migrate"]);
    assert!(text(&output).contains("up to date"), "{}", text(&output));
}

#[tokio::test]
async fn data_of_format_6_opens() {
    let (servers, token, version) = restored(FORMAT_6);
    finds_everything(&servers, token, &version).await;
}

#[tokio::test]
async fn data_of_level_3_opens() {
    finds_workflows(LEVEL_3).await;
}

#[tokio::test]
async fn data_of_level_5_opens() {
    finds_workflows(LEVEL_5).await;
}

#[tokio::test]
async fn data_of_level_5_with_fast_ballots_opens() {
    let text = LEVEL_5_FAST_BALLOTS.lines().find(|line| line.contains(":r:k:text")).unwrap();
    assert_eq!(words_of(text)[2][16..24], [0; 8], "the token of a fast ballot is zero");
    finds_workflows(LEVEL_5_FAST_BALLOTS).await;
}

#[tokio::test]
async fn data_of_level_5_with_checksums_opens() {
    finds_workflows(LEVEL_5_CHECKSUMS).await;
}

#[tokio::test]
async fn data_of_level_7_opens() {
    finds_workflows(LEVEL_7).await;
}

#[tokio::test]
async fn data_of_level_8_opens() {
    finds_workflows(LEVEL_8).await;
}

#[tokio::test]
async fn data_of_level_9_opens() {
    finds_workflows(LEVEL_9).await;
}

#[tokio::test]
async fn data_of_level_9_with_idle_lists_opens() {
    finds_workflows(LEVEL_9_IDLE_LISTS).await;
}

/// The idle list of the queue has only a daemon that has died.
#[tokio::test]
async fn data_of_an_idle_list_opens() {
    let (servers, ..) = restored(LEVEL_9_IDLE_LISTS);
    assert!(servers.iter().all(|server| !server.keys("{majorityd}:i:w:awaited").is_empty()));
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    assert_eq!(ask(&daemon, &["status", "--wait", "60s"]).0, Some(0));
    assert_eq!(ask(&daemon, &["queue", "put", "awaited", "first"]).0, Some(0));
    assert_eq!(drain(&daemon, "awaited"), "first ");
}

/// The counter has applied calls 1 to 130, and lists the last 128. Call 1 arrived as a repeat, so it is pinned.
#[tokio::test]
async fn data_of_a_busy_key_opens() {
    let (servers, ..) = restored(LEVEL_9);
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    assert_eq!(ask(&daemon, &["status", "--wait", "60s"]).0, Some(0));
    let mut keys = KvServiceClient::new(daemon.channel().await);
    let mut increment = async |call: u32, is_repeat: bool| {
        let request_id = Some(format!("{call:08x}-0000-806d-a10c-e1{call:010x}"));
        let mut request =
            Request::new(v1::IncrementRequest { key: "busy".into(), request_id, ..Default::default() });
        request.set_timeout(Duration::from_secs(60));
        request.metadata_mut().insert("majorityd-repeat", is_repeat.to_string().parse().unwrap());
        keys.increment(request).await.map(|answer| answer.into_inner().number).map_err(|error| error.code())
    };
    assert_eq!(increment(1, false).await, Err(Code::Unknown), "the pin is lost");
    assert_eq!(increment(2, true).await, Err(Code::Unknown), "the mark is lost");
    assert_eq!(increment(3, true).await, Ok(3), "the first answer is lost");
    assert_eq!(increment(131, true).await, Ok(131));
}

#[tokio::test]
async fn data_of_a_failure_opens() {
    let (servers, ..) = restored(LEVEL_8);
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    assert_eq!(ask(&daemon, &["status", "--wait", "60s"]).0, Some(0));
    let item = &json(&daemon, &["queue", "item", "failures", "a"])["item"];
    let found = ["state", "consumer", "details"].map(|field| &item[field]);
    assert_eq!(json!(found), json!(["ITEM_STATE_DEAD", "mailer", "line 7"]));
    assert!(item["leaseTime"].is_string() && item["failureTime"].is_string(), "{item}");
}

/// Checks the data of a release that has workflows.
async fn finds_workflows(saved: &str) {
    let (servers, token, version) = restored(saved);
    finds_everything(&servers, token, &version).await;
    finds_workflows_on(saved, &servers).await;
}

async fn finds_workflows_on(saved: &str, servers: &[RedisServer]) {
    let leases: Vec<&str> = saved.lines().next().unwrap().split(' ').collect();
    let ["#", "leases", flying, open] = leases[..] else { return assert_eq!(saved, FORMAT_6, "{leases:?}") };
    let daemon = DaemonProcess::start(&addresses(servers), NAME).await;
    assert_eq!(ask(&daemon, &["status", "--wait", "60s"]).0, Some(0));

    let events = drain(&daemon, "events");
    assert_eq!((events.replace("b1 ", ""), events.len()), ("a1 a2 a3 ".to_owned(), 12), "{events}");
    assert_eq!(ask(&daemon, &["queue", "item", "charge", "answered", "--result"]).1.trim(), "144");
    keeps_limits(&daemon, flying);
    runs_schedules(&daemon).await;
    finishes_plans(&daemon, open);
}

/// The payloads of all items that come, with a space after each.
fn drain(daemon: &DaemonProcess, queue: &str) -> String {
    ask(daemon, &["queue", "work", queue, "--drain", "--", "sh", "-c", "cat; printf ' '"]).1
}

/// On a busy machine, a call can miss its deadline while the daemon catches up with the schedules.
/// Repeats a call that a busy machine has made miss its deadline.
fn json(daemon: &DaemonProcess, words: &[&str]) -> Value {
    let mut answers = (0..10).map(|_| ask(daemon, &[words, &["-o", "json"]].concat()));
    let is_final = |(code, text): &(_, String)| !text.is_empty() || !matches!(code, Some(69 | 75));
    let (code, answer) = answers.find(is_final).expect("an answer in ten calls");
    assert!(!answer.is_empty(), "{words:?} exits with {code:?}");
    serde_json::from_str(&answer).unwrap()
}

fn keeps_limits(daemon: &DaemonProcess, flying: &str) {
    let stats = |queue| json(daemon, &["queue", "stats", queue])["queue"].clone();
    let narrow = stats("narrow");
    let slow = stats("slow");
    assert_eq!(narrow["settings"]["idleExpiry"], "25920000s", "{narrow}");
    assert_eq!(slow["settings"]["ratePeriod"], "86400s", "{slow}");
    for (queue, stats) in [("narrow", narrow), ("slow", slow)] {
        assert_eq!(stats["ready"], "1", "{stats}");
        assert_eq!(json(daemon, &["queue", "reserve", queue])["items"], json!([]), "{queue} is at its limit");
    }
    assert_eq!(ask(daemon, &["queue", "ack", "narrow", "flying", flying]).0, Some(0));
    assert_eq!(drain(daemon, "narrow"), "next ");
}

async fn runs_schedules(daemon: &DaemonProcess) {
    let schedule = |name| json(daemon, &["schedule", "get", name])["schedule"].clone();
    let nightly = schedule("nightly");
    let found = ["queue", "cron", "zone", "skipMissed", "paused"].map(|field| &nightly[field]);
    assert_eq!(json!(found), json!(["reports", "0 3 * * *", "Europe/Berlin", true, true]));
    let runs = schedule("tick")["runs"].clone();
    seen("an occurrence", || async { (schedule("tick")["runs"] != runs).then_some(()) }).await;
}

/// The ack of `committed` was stored with half of its effects. That of `open` was only planned.
fn finishes_plans(daemon: &DaemonProcess, open: &str) {
    let get = |key| ask(daemon, &["kv", "get", key, "--raw"]).1;
    assert_eq!(ask(daemon, &["queue", "item", "charge", "committed", "--wait", "60s"]).0, Some(0));
    assert_eq!([get("charged"), get("state"), drain(daemon, "ship")], ["1", "paid", "parcel invoice "]);
    assert_eq!(get("opened"), "", "an effect happened without its ack");
    assert_eq!(ask(daemon, &["queue", "ack", "charge", "open", open, "--increment", "opened"]).0, Some(0));
    assert_eq!(get("opened"), "1");
    let next = json(daemon, &["queue", "reserve", "charge", "--wait", "60s"]);
    assert_eq!(next["items"][0]["id"], "behind", "the turn was not passed on");
}

/// Where a member list, or a message with one, has the latest level.
fn latest_level_in(bytes: &[u8]) -> Option<Range<usize>> {
    let level = rmp_serde::to_vec(&ClusterLevel::latest()).unwrap();
    bytes.windows(level.len()).position(|window| window == level).map(|at| at..at + level.len())
}

fn has_latest_level(server: &RedisServer) -> bool {
    matches!(server.command(&["GET", MEMBERS_KEY]), Reply::Bytes(list) if latest_level_in(&list).is_some())
}

fn add_outdated_daemon(servers: &[RedisServer]) {
    let report = r#"{"proposer":"00000000000000aa","host":"old-host","version":"0.1.0","started_unix_ms":1}"#;
    for server in servers {
        // A report from the future stays fresh, however long the daemon takes to start.
        let at = (time_us(server) / 1_000 + 3_600_000).to_string();
        server.command(&["ZADD", "{majorityd}:daemons", &at, report]);
    }
}

fn forget_daemons(servers: &[RedisServer]) {
    for server in servers {
        server.command(&["DEL", "{majorityd}:daemons"]);
    }
}

/// A relay to a server for one daemon. Once the daemon sends the list with the latest level, its connection is
/// silent in both directions. That list reaches the server only if it `is_delivered`.
fn cutting_relay(server: &RedisServer, is_delivered: bool, has_cut: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = format!("redis://{}", listener.local_addr().unwrap());
    let port = server.port();
    let forward = move |mut from: TcpStream, mut to: TcpStream, has_cut: Arc<AtomicBool>| {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = from.read(&mut buffer)
            && !has_cut.load(Ordering::SeqCst)
        {
            let is_raise = latest_level_in(&buffer[..count]).is_some();
            has_cut.fetch_or(is_raise, Ordering::SeqCst);
            if is_delivered || !is_raise {
                _ = to.write_all(&buffer[..count]);
            }
        }
    };
    thread::spawn(move || {
        for daemon in listener.incoming().flatten() {
            let server = TcpStream::connect(("127.0.0.1", port)).unwrap();
            for (from, to) in [(&daemon, &server), (&server, &daemon)] {
                let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                let has_cut = has_cut.clone();
                thread::spawn(move || forward(from, to, has_cut));
            }
        }
    });
    address
}

/// Kills a daemon in the middle of the raise: the servers have promised, and this many have the new list.
async fn interrupt_raise(servers: &[RedisServer], reached: usize) {
    let cuts = [(); 3].map(|()| Arc::new(AtomicBool::new(false)));
    let relay = |index: usize| cutting_relay(&servers[index], index < reached, cuts[index].clone());
    // It holds back the raise until the daemon has all three connections.
    add_outdated_daemon(servers);
    let mut daemon = DaemonProcess::start(&[0, 1, 2].map(relay), NAME).await;
    let connected = || ask(&daemon, &["status", "-o", "json"]).1.matches("CONNECTION_STATE_READY").count();
    seen("three connections", || async { (connected() == 3).then_some(()) }).await;
    forget_daemons(servers);
    let has_arrived = |index: usize| index >= reached || has_latest_level(&servers[index]);
    let is_sent = || (0..3).all(|index| cuts[index].load(Ordering::SeqCst) && has_arrived(index));
    seen("the write that raises the level", || async { is_sent().then_some(()) }).await;
    daemon.kill();
    assert!(!servers[reached..].iter().any(has_latest_level), "the relay has let the list pass");
}

/// Checks all that a release has stored, after a raise that has reached this many servers.
async fn opens_after_interrupted_raise(saved: &str, reached: usize) {
    let (servers, token, version) = restored(saved);
    interrupt_raise(&servers, reached).await;
    finds_everything(&servers, token, &version).await;
    finds_workflows_on(saved, &servers).await;
    assert!(servers.iter().all(has_latest_level));
}

#[tokio::test]
async fn data_of_a_half_raised_cluster_opens() {
    opens_after_interrupted_raise(FORMAT_6, 1).await;
}

#[tokio::test]
async fn raise_may_be_interrupted_at_each_step() {
    for saved in LOWER_LEVELS {
        for reached in 0..=3 {
            opens_after_interrupted_raise(saved, reached).await;
        }
    }
}

/// The servers have restarted with the saved files, so the cluster needs a recovery.
#[tokio::test]
async fn restored_files_of_each_level_open() {
    for saved in LOWER_LEVELS.into_iter().chain([LEVEL_9, LEVEL_9_IDLE_LISTS]) {
        let (mut servers, token, version) = restored(saved);
        servers.iter_mut().for_each(|server| server.restart(Data::Kept));
        let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
        seen("a recovered cluster", || async { (ask(&daemon, &["status"]).0 == Some(5)).then_some(()) })
            .await;
        assert_eq!(ask(&daemon, &["cluster", "recover", "--end-wait", "--yes"]).0, Some(0));
        assert_eq!(ask(&daemon, &["status", "--wait", "60s"]).0, Some(0));
        assert!(servers.iter().all(has_latest_level));
        drop(daemon);
        finds_values(&DaemonProcess::start(&addresses(&servers), NAME).await, token, &version).await;
    }
}

#[tokio::test]
async fn higher_level_stops_the_daemon() {
    let (servers, ..) = restored(FORMAT_6);
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    assert_eq!(ask(&daemon, &["status", "--wait", "60s"]).0, Some(0));
    let has_level = format!("The cluster already has level {}.\n", Level::LATEST);
    assert_eq!(ask(&daemon, &["cluster", "upgrade"]), (Some(0), has_level));

    // A later version raises the level again.
    for server in &servers {
        let Reply::Bytes(mut list) = server.command_bytes(&[b"GET", MEMBERS_KEY.as_bytes()]) else {
            panic!("a list")
        };
        let level = latest_level_in(&list).expect("the level");
        list.splice(level, *b"\x92\x63\xa699.0.0");
        // The checksums of 17 bytes before the stamps no longer fit. Records without them are read, too.
        let end = list.len() - 8 * usize::from(u16::from_be_bytes([list[39], list[40]]));
        list.drain(end - 17..end);
        server.command_bytes(&[b"SET", MEMBERS_KEY.as_bytes(), &list]);
    }
    daemon.until_logged(&["too old", "upgrade it to version 99.0.0 or later"]).await;
    assert_eq!(ask(&daemon, &["kv", "get", "text"]).0, Some(69));
    assert!(ask(&daemon, &["status"]).1.contains("upgrade it to version 99.0.0 or later"));
    assert!(text(&run(&servers, &["check"])).contains("use version 99.0.0 or later"));
}

#[tokio::test]
async fn outdated_daemon_is_named_and_keeps_the_level() {
    let (servers, ..) = restored(FORMAT_6);
    add_outdated_daemon(&servers);
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    let with_level = || async {
        Some(ask(&daemon, &["status"]).1)
            .filter(|status| status.contains("supports level") && status.contains("serves only"))
    };
    let status = seen("a status with the level", with_level).await;
    assert!(status.contains("Upgrade these daemons first: old-host"), "{status}");
    assert!(
        status.starts_with("DOWN: the cluster has level 0") && !has_latest_level(&servers[0]),
        "{status}"
    );
    assert!(status.contains("If they have stopped, wait") && !status.contains("not read"), "{status}");
    assert!(text(&run(&servers, &["check"])).contains("the cluster has level 0"));
    assert_eq!(ask(&daemon, &["cluster", "upgrade"]).0, Some(1));
    assert_eq!(ask(&daemon, &["kv", "get", "text"]).0, Some(69));
    forget_daemons(&servers);
    assert_eq!(ask(&daemon, &["status", "--wait", "60s"]).0, Some(0));
    assert_eq!(ask(&daemon, &["kv", "get", "text"]), (Some(0), "hello\n".to_owned()));
}

#[tokio::test]
async fn no_lock_is_granted_early_if_the_servers_restarted() {
    let (mut servers, ..) = restored(FORMAT_4);
    servers.iter_mut().for_each(|server| server.restart(Data::Kept));
    migrate(&servers);
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    // A lease that was granted just before the restart may still run, although no server shows it.
    seen("a recovered cluster", || async { (ask(&daemon, &["status"]).0 == Some(5)).then_some(()) }).await;
    assert_eq!(ask(&daemon, &["kv", "get", "text"]), (Some(0), "hello\n".to_owned()));
    assert_eq!(ask(&daemon, &["lock", "released", "--", "true"]).0, Some(69));
}

#[tokio::test]
async fn missing_server_is_migrated_later() {
    let (mut servers, token, version) = restored(FORMAT_4);
    servers[0].command(&["SAVE"]);
    servers[0].kill();
    let output = run(&servers, &["cluster", "migrate"]);
    assert!(text(&output).contains("migrate it later"), "{}", text(&output));
    servers[0].revive();
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    daemon.until_logged(&["node is refused", "format 4", "majorityd cluster migrate"]).await;
    drop(daemon);
    migrate(&servers);
    finds_everything(&servers, token, &version).await;
}

#[tokio::test]
async fn interrupted_migration_goes_on() {
    let (servers, token, version) = restored(FORMAT_4);
    // The records of the second server are stored, but not their index.
    servers[1].command(&["ACL", "SETUSER", "default", "-zadd"]);
    let output = run(&servers, &["cluster", "migrate"]);
    assert_eq!(output.status.code(), Some(1));
    assert!(text(&output).contains("Nothing is lost"), "{}", text(&output));
    let check = text(&run(&servers, &["check"]));
    assert!(
        check.contains("was interrupted") && check.contains("run majorityd cluster migrate again"),
        "{check}"
    );
    servers[1].command(&["ACL", "SETUSER", "default", "+zadd"]);
    migrate(&servers);
    finds_everything(&servers, token, &version).await;
}

#[tokio::test]
async fn operator_chooses_between_two_formats() {
    for (keep, format) in [("earlier", FORMAT_4), ("present", FORMAT_6)] {
        // Version 6917baf has founded a cluster beside the earlier data.
        let servers = servers(3);
        let both = [FORMAT_4, FORMAT_6].map(|saved| (saved, restore(saved, &servers)));
        let check = text(&run(&servers, &["check"]));
        assert!(check.contains("also has data of format 4") && check.contains("--keep earlier"), "{check}");
        let output = run(&servers, &["cluster", "migrate"]);
        assert_eq!(output.status.code(), Some(1));
        assert!(text(&output).contains("--keep earlier or --keep present"), "{}", text(&output));
        let output = run(&servers, &["cluster", "migrate", "--keep", keep]);
        assert_eq!(output.status.code(), Some(0), "{}", text(&output));
        let (_, (token, version)) = both.iter().find(|(saved, _)| *saved == format).unwrap();
        finds_everything(&servers, *token, version).await;
        assert_eq!(servers[0].keys("majorityd:*"), [NODE.as_bytes()]);
    }
}

#[tokio::test]
async fn damaged_data_stops_a_migration_before_it_begins() {
    let (servers, ..) = restored(FORMAT_4);
    servers[1].command(&["SET", "majorityd:r:k:text", "nonsense"]);
    let before: Vec<usize> = servers.iter().map(|server| server.keys("*").len()).collect();
    let output = run(&servers, &["cluster", "migrate"]);
    assert_eq!(output.status.code(), Some(1));
    let printed = text(&output);
    assert!(
        printed.contains("node 1") && printed.contains("k:text") && printed.contains("FLUSHDB"),
        "{printed}"
    );
    assert_eq!(servers.iter().map(|server| server.keys("*").len()).collect::<Vec<_>>(), before);
}

#[tokio::test]
async fn earlier_data_is_refused_and_left_alone() {
    let (servers, ..) = restored(FORMAT_4);
    let before: Vec<usize> = servers.iter().map(|server| server.keys("*").len()).collect();
    let daemon = DaemonProcess::start(&addresses(&servers), NAME).await;
    daemon.until_logged_times(3, &["node is refused", "format 4", "majorityd cluster migrate"]).await;
    assert_eq!(servers.iter().map(|server| server.keys("*").len()).collect::<Vec<_>>(), before);
}
