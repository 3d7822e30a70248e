//! [`LocalServer`]: one Redis server, and what faults do inside it.

use std::io;
use std::ops::Range;
use std::path::PathBuf;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;

use super::link::ServerLink;
use super::process::Process;

/// The limit of memory is lowered in these steps until the server evicts, so that most keys stay.
const EVICTION_STEP_BYTES: i64 = 16 << 10;
/// How long a rewrite sleeps after each key: 35 minutes, the most that Redis accepts.
const KEY_DELAY_MICROS: i32 = i32::MAX;
const LAST_REPLY: &str = "end-of-replies";

pub struct LocalServer {
    pub process: Process,
    pub link: ServerLink,
    /// Of its link.
    pub address: PathBuf,
    /// Of the server itself.
    pub socket: PathBuf,
    /// The name of its command CONFIG.
    pub config: &'static str,
}

impl LocalServer {
    /// Lets the server evict some keys. Its settings are right again before a daemon can see them.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn evict(&self) -> Result<(), String> {
        let before = self.info("evicted_keys").await?;
        let mut limit = self.info("used_memory").await?;
        while self.info("evicted_keys").await? == before {
            limit -= EVICTION_STEP_BYTES;
            if limit <= 0 {
                return Err(format!("{} evicts no keys", self.process.name));
            }
            let config = self.config;
            self.ask(&format!(
                "{config} SET maxmemory-policy allkeys-random maxmemory {limit}\r\n\
                 {config} SET maxmemory-policy noeviction maxmemory 0"
            ))
            .await?;
        }
        Ok(())
    }

    /// Sets `no-appendfsync-on-rewrite`, also for the next start: a recovery must find the setting with which the
    /// files were written.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn skip_syncs_in_rewrites(&mut self, skips: bool) -> Result<(), String> {
        let value = if skips { "yes" } else { "no" };
        self.process.flags = vec!["--no-appendfsync-on-rewrite", value];
        let reply = self.ask(&format!("{} SET no-appendfsync-on-rewrite {value}", self.config)).await?;
        let refused = || format!("{} refuses no-appendfsync-on-rewrite: {reply}", self.process.name);
        reply.starts_with('+').then_some(()).ok_or_else(refused)
    }

    /// Starts a rewrite of the append-only file that lasts until the server is killed. Returns `false` if the
    /// server refuses, as it does during a rewrite of its own.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn start_endless_rewrite(&self) -> Result<bool, String> {
        // Only the child that is forked in between keeps the delay.
        let delay = format!("{} SET rdb-key-save-delay", self.config);
        let replies = self.ask(&format!("{delay} {KEY_DELAY_MICROS}\r\nBGREWRITEAOF\r\n{delay} 0")).await?;
        if !replies.starts_with('+') {
            return Err(format!("{} can't prolong a rewrite: {replies}", self.process.name));
        }
        Ok(replies.contains("rewriting started"))
    }

    /// Whether a child process is rewriting the append-only file.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn is_rewriting(&self) -> Result<bool, String> {
        Ok(self.info("aof_rewrite_in_progress").await? == 1)
    }

    /// Lets the server listen on a free port of this machine, because replicas can't use its socket.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn open_port(&self) -> Result<u16, String> {
        let free = std::net::TcpListener::bind("127.0.0.1:0").and_then(|listener| listener.local_addr());
        let port = free.map_err(|error| format!("can't find a free port: {error}"))?.port();
        let reply = self.ask(&format!("{} SET port {port}", self.config)).await?;
        reply.starts_with('+').then_some(port).ok_or_else(|| format!("can't listen on port {port}: {reply}"))
    }

    /// Makes the server a replica of the one at this port. Returns whether it has that one's data yet.
    pub async fn replicate(&self, port: u16) -> bool {
        let replies = self.ask(&format!("REPLICAOF 127.0.0.1 {port}\r\nINFO replication")).await;
        replies.is_ok_and(|replies| replies.contains("master_link_status:up"))
    }

    /// Makes a replica a master.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn promote(&self) -> Result<(), String> {
        self.ask("REPLICAOF NO ONE").await.map(drop)
    }

    /// The time by its clock.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn unix_ms(&self) -> Result<i64, String> {
        Ok(self.info("server_time_usec").await? / 1_000)
    }

    /// The part of the append-only file that the server writes to, and its length.
    pub fn end_of_file(&self) -> Option<(PathBuf, u64)> {
        let folder = self.process.folder.join("appendonlydir");
        let manifest = std::fs::read_to_string(folder.join("appendonly.aof.manifest")).ok()?;
        // Its lines begin with `file NAME`.
        let file = folder.join(manifest.lines().last()?.split(' ').nth(1)?);
        let length = file.metadata().ok()?.len();
        Some((file, length))
    }

    /// Shortens the file of a killed server. `choose` picks the new length, from that end up to the present one.
    /// Returns how many bytes are lost.
    ///
    /// # Errors
    /// A message for the user.
    pub fn tear_file(
        &self,
        (file, kept): &(PathBuf, u64),
        choose: impl FnOnce(Range<u64>) -> u64,
    ) -> Result<u64, String> {
        // The server may have begun to rewrite its file.
        let Some((_, length)) = self.end_of_file().filter(|(now, length)| now == file && length > kept)
        else {
            return Ok(0);
        };
        let torn = choose(*kept..length);
        let result = std::fs::File::options().write(true).open(file).and_then(|file| file.set_len(torn));
        result.map(|()| length - torn).map_err(|error| format!("can't shorten {}: {error}", file.display()))
    }

    async fn info(&self, field: &str) -> Result<i64, String> {
        let info = self.ask("INFO").await?;
        let value = info.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok());
        value.ok_or_else(|| format!("the INFO of {} has no {field}", self.process.name))
    }

    /// Sends inline commands in one piece. Returns all replies.
    async fn ask(&self, commands: &str) -> Result<String, String> {
        let exchange = async {
            let mut stream = UnixStream::connect(&self.socket).await?;
            let mut replies = Vec::new();
            // QUIT would not do: the child of a rewrite inherits the connection, and keeps it open.
            stream.write_all(format!("{commands}\r\nECHO {LAST_REPLY}\r\n").as_bytes()).await?;
            while !replies.trim_ascii_end().ends_with(LAST_REPLY.as_bytes()) {
                if stream.read_buf(&mut replies).await? == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
            }
            io::Result::Ok(String::from_utf8_lossy(&replies).into_owned())
        };
        exchange.await.map_err(|error| format!("{} does not answer: {error}", self.process.name))
    }
}
