//! [`Connector`]: reaches servers by their locations.
//!
//! A location is an address without credentials and TLS settings, such as `redis-3:6379`. The member list
//! has locations, and each daemon adds the rest from its own configuration.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::operation::Record;
use super::{DaemonIdentity, Node, handshake, wire};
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
}

/// The data of majorityd on a server.
#[derive(Clone, Debug, Default)]
pub struct ServerContent {
    /// The server's `run_id`.
    pub run_id: String,
    /// The name of the cluster in its node record.
    pub cluster: Option<String>,
    /// Its record of a member list.
    pub members: Option<Record>,
}

impl ServerContent {
    /// Reads the stored node record and member list.
    pub fn of(run_id: String, node: Option<Bytes>, members: Option<Bytes>) -> Self {
        let cluster = node.as_deref().and_then(handshake::cluster_of);
        Self {
            run_id,
            cluster: cluster.map(|name| String::from_utf8_lossy(name).into_owned()),
            members: members.and_then(|record| wire::decode_record(&record, 0).ok()),
        }
    }
}
