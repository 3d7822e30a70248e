//! Real Redis servers for tests. Each runs on a free port in its own directory and is killed when
//! dropped.
//!
//! With `SERVERS=managed` in the environment, they imitate a managed service: each hides `CONFIG` from daemons and has
//! a replica, and a restart with data is a failover to that replica.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Once;
use std::time::Duration;

use majorityd::node::embedded::{Keyspace, SortedSet, StoredValue};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::ports::Port;
use crate::waiting::eventually;

/// Options of a server in cluster mode.
pub const CLUSTERED: [&str; 2] = ["--cluster-enabled", "yes"];

/// The name under which tests still reach `CONFIG` on a managed server.
const HIDDEN_CONFIG: &str = "HIDDEN-CONFIG";

const INSTALL_REDIS: &str =
    "these tests need redis-server (7 or later) in PATH; on Debian and Ubuntu: apt-get install redis-server";

fn faketime() -> PathBuf {
    majorityd_tools::verify::find_faketime().expect("this test needs libfaketime: run tests/install --all")
}

/// Ends the test program `servers` before its first server, if there is no Redis. Nearly all its tests need
/// one, and a test can't be skipped from within.
fn skip_without_tools() {
    static CHECK: Once = Once::new();
    CHECK.call_once(|| {
        let is_test = std::env::args().next().is_some_and(|path| path.contains("deps/servers-"));
        if is_test && crate::program("redis-server").is_none() {
            crate::skipped("all of tests/servers needs redis-server, which tests/run installs");
            std::process::exit(0);
        }
    });
}

/// A running `redis-server`.
pub struct RedisServer {
    child: Option<Child>,
    port: Port,
    options: Vec<String>,
    /// The server reads its clock from a file in `dir`.
    steered: bool,
    hides_config: bool,
    replica: Option<Box<RedisServer>>,
    dir: TempDir,
}

/// Clock of a server that was started with [`RedisServer::start_with_clock`].
#[derive(Clone, Copy, Debug)]
pub enum ServerTime {
    /// Runs with this offset from real time, in seconds.
    Shifted(i64),
    /// Stands still at this Unix time, in seconds.
    Frozen(u64),
}

/// Data of a server after a restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Data {
    /// All data.
    Kept,
    /// No data.
    Wiped,
}

/// A reply in RESP2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    /// No value.
    Nil,
    /// A status such as `+OK`.
    Status(String),
    /// An error with the server's message.
    Error(String),
    /// A number.
    Integer(i64),
    /// A string.
    Bytes(Vec<u8>),
    /// An array.
    Array(Vec<Reply>),
}

/// The addresses of servers, in order.
pub fn addresses(servers: &[RedisServer]) -> Vec<String> {
    servers.iter().map(RedisServer::address).collect()
}

/// Starts this many servers.
pub fn servers(count: usize) -> Vec<RedisServer> {
    (0..count).map(|_| RedisServer::start()).collect()
}

impl RedisServer {
    /// Starts a server without persistence.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Starts a server with additional options as on the command line: `&["--maxmemory-policy",
    /// "allkeys-lru"]`.
    pub fn start_with(options: &[&str]) -> Self {
        Self::launch(options, false)
    }

    /// Starts a server whose clock can be set while it runs. It starts with the real time.
    pub fn start_with_clock(options: &[&str]) -> Self {
        Self::launch(options, true)
    }

    /// Makes a [`CLUSTERED`] server a cluster of one shard.
    pub async fn with_all_slots(self) -> Self {
        self.command(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
        let is_ready = || match self.command(&["CLUSTER", "INFO"]) {
            Reply::Bytes(info) => String::from_utf8_lossy(&info).contains("cluster_state:ok").then_some(()),
            _ => None,
        };
        eventually("the cluster is ready", is_ready).await;
        self
    }

    /// Whether all servers of this run imitate a managed service.
    pub fn are_managed() -> bool {
        std::env::var("SERVERS").is_ok_and(|world| world == "managed")
    }

    /// Starts a server that hides `CONFIG`, and has no replica yet.
    pub fn start_managed(options: &[&str]) -> Self {
        Self::launch_alone(options, false, true)
    }

    /// Starts a replica that lives as long as this server, and waits until it has the data.
    pub fn add_replica(&mut self) {
        let port = self.port.number.to_string();
        let mut options = vec!["--replicaof", "127.0.0.1", &port];
        options.extend(self.password().into_iter().flat_map(|password| ["--masterauth", password]));
        self.replica = Some(Box::new(Self::launch_alone(&options, false, false)));
        self.wait_for_replica();
    }

    fn wait_for_replica(&self) -> Option<&Self> {
        let replica = self.replica.as_deref()?;
        let offset = |server: &Self| server.info_field("master_repl_offset").parse::<u64>().unwrap_or(0);
        let wanted = offset(self);
        let is_current = || replica.info_field("master_link_status") == "up" && offset(replica) >= wanted;
        assert!((0..6_000).any(|_| is_current() || (pause(), false).1), "no sync:\n{}", replica.log());
        Some(replica)
    }

    /// A field of `INFO`; empty if there is none.
    pub fn info_field(&self, name: &str) -> String {
        let Reply::Bytes(info) = self.command(&["INFO"]) else { return String::new() };
        let info = String::from_utf8_lossy(&info);
        info.lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
            .unwrap_or_default()
            .to_owned()
    }

    fn launch(options: &[&str], steered: bool) -> Self {
        let is_managed = Self::are_managed();
        let mut server = Self::launch_alone(options, steered, is_managed);
        if is_managed && !options.contains(&CLUSTERED[0]) {
            server.add_replica();
        }
        server
    }

    fn launch_alone(options: &[&str], steered: bool, hides_config: bool) -> Self {
        skip_without_tools();
        let dir = tempfile::Builder::new().prefix("majorityd-redis").tempdir().expect("a directory");
        let options = options.iter().map(|option| option.to_string()).collect();
        let mut server =
            Self { child: None, port: Port::reserve(), options, steered, hides_config, replica: None, dir };
        if steered {
            server.set_time(ServerTime::Shifted(0));
        }
        server.revive();
        server
    }

    /// Starts the process and waits for it. Returns whether it runs.
    fn run(&mut self) -> bool {
        let mut command = Command::new("redis-server");
        let port = self.port.number.to_string();
        command.args(["--port", &port, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"]);
        command.args(["--dir", &self.dir.path().to_string_lossy(), "--logfile", "redis.log"]);
        command.args(["--unixsocket", &self.socket().to_string_lossy()]);
        if self.hides_config {
            command.args(["--rename-command", "CONFIG", HIDDEN_CONFIG, "--repl-diskless-sync-delay", "0"]);
        }
        command.args(&self.options).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        if self.steered {
            // libc must come before jemalloc, which would read the clock before libfaketime is
            // ready.
            command.env("LD_PRELOAD", format!("{}:libc.so.6", faketime().display()));
            command.env("FAKETIME_TIMESTAMP_FILE", self.clock_file()).env("FAKETIME_FMT", "%s");
            command.env("FAKETIME_NO_CACHE", "1").env("FAKETIME_DONT_FAKE_MONOTONIC", "1").env("TZ", "UTC");
        }
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{INSTALL_REDIS} ({error})"));
        for _ in 0..3_000 {
            if child.try_wait().expect("a child can be asked").is_some() {
                return false;
            }
            if self.is_mine(&child) {
                self.child = Some(child);
                return true;
            }
            pause();
        }
        let _ = child.kill();
        let _ = child.wait();
        panic!("redis-server runs and does not answer; its log:\n{}", self.log());
    }

    /// Whether the process on the port is this child and has loaded its data.
    fn is_mine(&self, child: &Child) -> bool {
        let Ok(Reply::Bytes(info)) = self.try_command(&[b"INFO", b"server"]) else { return false };
        let mine = format!("process_id:{}\r\n", child.id());
        String::from_utf8_lossy(&info).contains(&mine)
            && self.try_command(&[b"PING"]).is_ok_and(|reply| reply == Reply::Status("PONG".into()))
    }

    /// TCP port.
    pub fn port(&self) -> u16 {
        self.port.number
    }

    /// Address in the form of the settings: `redis://127.0.0.1:PORT`.
    pub fn address(&self) -> String {
        format!("redis://127.0.0.1:{}", self.port.number)
    }

    /// Path of the additional Unix socket.
    pub fn socket(&self) -> PathBuf {
        self.dir.path().join("redis.sock")
    }

    /// The log so far.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("redis.log")).unwrap_or_default()
    }

    /// Freezes the process (SIGSTOP): connections stay open, but it does not answer.
    pub fn freeze(&self) {
        self.signal(Signal::STOP);
    }

    /// Continues a frozen process (SIGCONT).
    pub fn thaw(&self) {
        self.signal(Signal::CONT);
    }

    fn signal(&self, signal: Signal) {
        let child = self.child.as_ref().expect("the server runs");
        kill_process(Pid::from_child(child), signal).expect("an own child can be signalled");
    }

    /// Kills the process (SIGKILL), as a power cut would. Unsaved data is lost.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Starts a killed server again on its port, with the data that is on disk.
    pub fn revive(&mut self) {
        assert!(self.child.is_none(), "the server is still running");
        let up = (0..10).any(|_| self.run());
        assert!(up, "redis-server does not start; its log:\n{}", self.log());
    }

    /// Kills the server and starts it again on its port.
    pub fn restart(&mut self, data: Data) {
        if data == Data::Kept {
            let source = self.wait_for_replica().unwrap_or(self);
            assert_eq!(source.command(&["SAVE"]), Reply::Status("OK".into()));
            let [from, to] = [source, self].map(|server| server.dir.path().join("dump.rdb"));
            assert!(from == to || std::fs::copy(from, to).is_ok(), "the replica's snapshot can be copied");
        }
        self.kill();
        if data == Data::Wiped {
            let _ = std::fs::remove_file(self.dir.path().join("dump.rdb"));
            let _ = std::fs::remove_dir_all(self.dir.path().join("appendonlydir"));
        }
        self.revive();
    }

    /// Removes all data without the daemons' knowledge.
    pub fn flushall(&self) {
        assert_eq!(self.command(&["FLUSHALL"]), Reply::Status("OK".into()));
    }

    /// Makes the server a replica of a missing master, and then a master again.
    pub fn replicate(&self) {
        for master in [["127.0.0.1", "1"], ["NO", "ONE"]] {
            assert_eq!(self.command(&["REPLICAOF", master[0], master[1]]), Reply::Status("OK".into()));
        }
    }

    /// Sets the clock of a server that was started with [`RedisServer::start_with_clock`].
    pub fn set_time(&self, time: ServerTime) {
        assert!(self.steered, "start it with start_with_clock");
        let text = match time {
            ServerTime::Shifted(seconds) => format!("{seconds:+}"),
            ServerTime::Frozen(unix_seconds) => unix_seconds.to_string(),
        };
        // In one step, because the server may read the file at any moment.
        let new = self.dir.path().join("clock.new");
        std::fs::write(&new, text).expect("the clock's file can be written");
        std::fs::rename(&new, self.clock_file()).expect("the clock's file can be replaced");
    }

    fn clock_file(&self) -> PathBuf {
        self.dir.path().join("clock")
    }

    /// Runs a command on a new connection. Returns error replies, and panics without a reply.
    pub fn command(&self, words: &[&str]) -> Reply {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        self.command_bytes(&words)
    }

    /// Like [`RedisServer::command`], with binary arguments.
    pub fn command_bytes(&self, words: &[&[u8]]) -> Reply {
        self.try_command(words).unwrap_or_else(|error| panic!("no reply from redis-server: {error}"))
    }

    fn try_command(&self, words: &[&[u8]]) -> std::io::Result<Reply> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port.number))?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        let mut replies = BufReader::new(stream.try_clone()?);
        if let Some(password) = self.password() {
            stream.write_all(&request(&[b"AUTH", password.as_bytes()]))?;
            read_reply(&mut replies)?;
        }
        let mut words = words.to_vec();
        if self.hides_config && words[0] == b"CONFIG" {
            words[0] = HIDDEN_CONFIG.as_bytes();
        }
        stream.write_all(&request(&words))?;
        read_reply(&mut replies)
    }

    /// Password that the server was started with.
    fn password(&self) -> Option<&str> {
        let at = self.options.iter().position(|option| option == "--requirepass")?;
        self.options.get(at + 1).map(String::as_str)
    }

    /// Number of locks with a record.
    pub fn lock_records(&self) -> usize {
        self.keys("{majorityd}:r:l:*").len()
    }

    /// Names of all keys that match a pattern.
    pub fn keys(&self, pattern: &str) -> Vec<Vec<u8>> {
        bytes_of(self.command(&["KEYS", pattern]))
    }

    /// All data, in the form of an embedded server's.
    pub fn dump(&self) -> Keyspace {
        let mut keyspace = Keyspace::default();
        for key in self.keys("*") {
            let entry = match self.command_bytes(&[b"TYPE", &key]) {
                Reply::Status(kind) if kind == "string" => match self.command_bytes(&[b"GET", &key]) {
                    Reply::Bytes(bytes) => StoredValue::Bytes(bytes.into()),
                    other => panic!("GET answered {other:?}"),
                },
                Reply::Status(kind) if kind == "zset" => {
                    let words = bytes_of(self.command_bytes(&[b"ZRANGE", &key, b"0", b"-1", b"WITHSCORES"]));
                    let mut set = SortedSet::default();
                    for pair in words.chunks(2) {
                        let score = String::from_utf8_lossy(&pair[1]).parse().expect("an integer");
                        set.insert(pair[0].clone().into(), score);
                    }
                    StoredValue::Sorted(set)
                }
                other => panic!("TYPE answered {other:?}"),
            };
            keyspace.insert(key, entry);
        }
        keyspace
    }

    /// Overwrites a key.
    pub fn put(&self, key: &[u8], entry: &StoredValue) {
        self.command_bytes(&[b"DEL", key]);
        match entry {
            StoredValue::Bytes(bytes) => {
                self.command_bytes(&[b"SET", key, bytes]);
            }
            StoredValue::Sorted(set) => {
                for (score, name) in set.iter() {
                    self.command_bytes(&[b"ZADD", key, score.to_string().as_bytes(), name]);
                }
            }
        }
    }
}

impl Drop for RedisServer {
    fn drop(&mut self) {
        self.kill();
    }
}

fn bytes_of(reply: Reply) -> Vec<Vec<u8>> {
    let Reply::Array(replies) = reply else { panic!("an array was expected, not {reply:?}") };
    let bytes = |reply| match reply {
        Reply::Bytes(bytes) => bytes,
        other => panic!("a string was expected, not {other:?}"),
    };
    replies.into_iter().map(bytes).collect()
}

fn pause() {
    std::thread::sleep(Duration::from_millis(10));
}

fn request(words: &[&[u8]]) -> Vec<u8> {
    let mut request = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        request.extend(format!("${}\r\n", word.len()).into_bytes());
        request.extend_from_slice(word);
        request.extend(b"\r\n");
    }
    request
}

fn read_reply(stream: &mut impl BufRead) -> std::io::Result<Reply> {
    let mut line = String::new();
    stream.read_line(&mut line)?;
    let malformed = || std::io::Error::other("a malformed reply");
    let rest = line.get(1..).ok_or_else(malformed)?.trim_end().to_owned();
    let number = || rest.parse::<i64>().map_err(|_| malformed());
    Ok(match line.as_bytes()[0] {
        b'+' => Reply::Status(rest),
        b'-' => Reply::Error(rest),
        b':' => Reply::Integer(number()?),
        b'$' => match usize::try_from(number()?) {
            Err(_) => Reply::Nil,
            Ok(length) => {
                let mut bytes = vec![0; length + 2];
                stream.read_exact(&mut bytes)?;
                bytes.truncate(length);
                Reply::Bytes(bytes)
            }
        },
        b'*' => match usize::try_from(number()?) {
            Err(_) => Reply::Nil,
            Ok(length) => Reply::Array((0..length).map(|_| read_reply(stream)).collect::<Result<_, _>>()?),
        },
        _ => return Err(malformed()),
    })
}
