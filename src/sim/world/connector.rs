//! [`SimConnector`]: reaches embedded servers. The location of a server is its number.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{self, BoxFuture};
use majorityd_engine::node::connector::{Connector, ServerContent};
use majorityd_engine::node::embedded::{EmbeddedServer, StoredValue};
use majorityd_engine::node::{DaemonIdentity, Node, Persistence};
use majorityd_engine::types::ids::NodeIndex;

/// Reaches the servers of a run or schedule.
pub struct SimConnector<F> {
    /// All servers, whether or not they are in the cluster.
    pub servers: Vec<Arc<EmbeddedServer>>,
    /// The servers in the daemon's configuration.
    pub configured: Vec<usize>,
    /// Locations that lead to another server than the one with their number, for this daemon.
    pub aliases: BTreeMap<usize, usize>,
    /// Connects to the server with this number.
    pub connect: F,
    /// When the server with this number syncs.
    pub persistence: Box<dyn Fn(usize) -> Persistence + Send + Sync>,
}

impl<F> SimConnector<F> {
    fn resolve(&self, location: &str) -> Option<usize> {
        let number = location.parse().ok()?;
        Some(self.aliases.get(&number).copied().unwrap_or(number))
    }
}

impl<F> Connector for SimConnector<F>
where
    F: Fn(usize, NodeIndex, DaemonIdentity) -> Arc<dyn Node> + Send + Sync + 'static,
{
    fn configured(&self) -> Vec<String> {
        self.configured.iter().map(ToString::to_string).collect()
    }

    fn locate(&self, address: &str) -> Result<String, String> {
        Ok(address.to_owned())
    }

    fn connect(&self, location: &str, index: NodeIndex, identity: DaemonIdentity) -> Option<Arc<dyn Node>> {
        Some((self.connect)(self.resolve(location)?, index, identity))
    }

    fn inspect(&self, location: &str) -> BoxFuture<'static, Result<ServerContent, String>> {
        let content = self.resolve(location).and_then(|server| self.servers[server].content());
        future::ready(content.ok_or_else(|| "it is stopped".to_owned())).boxed()
    }

    fn persistence(&self, location: &str) -> BoxFuture<'static, Result<Persistence, String>> {
        let server = self.resolve(location).filter(|server| self.servers[*server].is_up());
        future::ready(server.map(&self.persistence).ok_or_else(|| "it is stopped".to_owned())).boxed()
    }

    fn overwrite(
        &self,
        location: &str,
        values: Vec<(&'static str, Bytes)>,
    ) -> BoxFuture<'static, Result<(), String>> {
        let server =
            self.resolve(location).map(|server| &self.servers[server]).filter(|server| server.is_up());
        let written = server.map(|server| {
            server.edit(|keyspace| {
                values.into_iter().for_each(|(key, value)| keyspace.insert(key, StoredValue::Bytes(value)))
            });
        });
        future::ready(written.ok_or_else(|| "it is stopped".to_owned())).boxed()
    }
}
