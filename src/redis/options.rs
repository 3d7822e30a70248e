//! Options for the connection to a Redis server.

use std::path::PathBuf;
use std::time::Duration;

use super::credentials::LiveCredentials;
use crate::config::{NodeAddress, Secret};

/// How to reach and monitor one server.
#[derive(Clone, Debug)]
pub struct RedisOptions {
    /// The server's address.
    pub address: NodeAddress,
    /// ACL user; without one, the server's default user.
    pub username: Option<String>,
    /// Password, if the server requires one.
    pub password: Option<Secret>,
    /// CA certificates (PEM) for `rediss://`; without them, those of the operating system.
    pub ca_file: Option<PathBuf>,
    /// Client certificate with its chain, and private key (PEM files), for `rediss://`.
    pub client_pair: Option<(PathBuf, PathBuf)>,
    /// Reloaded files. They take the place of `password`, `ca_file` and `client_pair`.
    pub live: LiveCredentials,
    /// Time limit for connecting.
    pub connect_timeout: Duration,
    /// Time limit for a reply. After it, the connection is closed, because a server that hangs
    /// would block later calls.
    pub call_timeout: Duration,
    /// Longest pause between two attempts to connect.
    pub reconnect_delay_max: Duration,
    /// How often to verify that the server is still suitable.
    pub inspect_interval: Duration,
    /// The operator guarantees `maxmemory-policy noeviction` for servers that hide CONFIG.
    pub assume_noeviction: bool,
}
