//! [`Connector`]: reaches servers by their locations.
//!
//! A location is an address without credentials and TLS settings, such as `redis-3:6379`. The member list
//! has locations, and each daemon adds the rest from its own configuration.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::keyspace::{DUTY_KEY, MEMBERS_KEY, NODE_KEY, SEEN_KEY, SIGHTINGS_KEY, WRITES_KEY};
use super::operation::{JoinState, Record, ReportAnswer};
use super::wire::identity::{StoredNode, decode_has_standby, decode_seen, decode_sightings, decode_writes};
use super::{DaemonIdentity, Node, Persistence, wire};
use crate::types::ids::NodeIndex;

/// Reaches servers by their locations.
pub trait Connector: Send + Sync + 'static {
    /// The locations of the configured servers, in order.
    fn configured(&self) -> Vec<String>;

    /// The location in an address that an operator has typed.
    ///
    /// # Errors
    /// The rule that the address breaks. It quotes no part of the address.
    fn locate(&self, address: &str) -> Result<String, String>;

    /// A node that connects to the server until it is dropped. `None` if the location is invalid.
    fn connect(&self, location: &str, index: NodeIndex, identity: DaemonIdentity) -> Option<Arc<dyn Node>>;

    /// Reads a server without changing it. The error says why a daemon can't use it.
    fn inspect(&self, location: &str) -> BoxFuture<'static, Result<ServerContent, String>>;

    /// When a server syncs its writes. The error says why it has not answered.
    fn persistence(&self, location: &str) -> BoxFuture<'static, Result<Persistence, String>>;

    /// Stores values on a server, all or none, outside the protocol. The error says why it has failed.
    fn overwrite(
        &self,
        location: &str,
        values: Vec<(&'static str, Bytes)>,
    ) -> BoxFuture<'static, Result<(), String>>;
}

/// The data of majorityd on a server.
#[derive(Clone, Debug, Default)]
pub struct ServerContent {
    /// The server's `run_id`.
    pub run_id: String,
    /// The server's [run](super::handshake::Welcome::run).
    pub run: String,
    /// Its node record.
    pub node: Option<StoredNode>,
    /// Its record of a member list.
    pub members: Option<Record>,
    /// What daemons have reported to it.
    pub reported: ReportAnswer,
}

impl ServerContent {
    /// The keys that [`ServerContent::of`] needs.
    pub const KEYS: [&'static str; 6] =
        [NODE_KEY, MEMBERS_KEY, SEEN_KEY, SIGHTINGS_KEY, WRITES_KEY, DUTY_KEY];

    /// Decodes the stored values. `now_us` is the server's clock.
    pub fn of(run_id: String, replication_id: &str, now_us: u64, values: [Option<Bytes>; 6]) -> Self {
        let [node, members, seen, sightings, writes, duty] = values;
        let run = format!("{run_id}{replication_id}");
        let node = node.and_then(|raw| StoredNode::decode(&raw, &run).ok());
        let reported = ReportAnswer {
            nodes: seen.and_then(|raw| decode_seen(&raw, now_us).ok()).unwrap_or_default(),
            aside: node.as_ref().and_then(|node| node.aside),
            join: node.as_ref().filter(|node| node.is_joining).map(|_| JoinState::default()),
            writes: decode_writes(writes.as_deref()),
            sightings: sightings.and_then(|raw| decode_sightings(&raw).ok()).unwrap_or_default(),
            has_standby: duty.is_some_and(|raw| decode_has_standby(&raw, now_us) == Ok(true)),
            ..ReportAnswer::default()
        };
        let members = members.and_then(|record| wire::decode_record(&record, 0).ok());
        Self { run_id, run, node, members, reported }
    }
}
