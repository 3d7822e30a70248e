//! [`SimConnector`]: reaches embedded servers. The location of a server is its number.

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use majorityd_engine::node::connector::{Connector, ServerContent};
use majorityd_engine::node::embedded::EmbeddedServer;
use majorityd_engine::node::{DaemonIdentity, Node};
use majorityd_engine::types::ids::NodeIndex;

/// Reaches the servers of a run or schedule.
pub struct SimConnector<F> {
    /// All servers, whether or not they are in the cluster.
    pub servers: Vec<Arc<EmbeddedServer>>,
    /// The servers in the daemon's configuration.
    pub configured: Vec<usize>,
    /// Connects to the server with this number.
    pub connect: F,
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
        Some((self.connect)(location.parse().ok()?, index, identity))
    }

    fn inspect(&self, location: &str) -> BoxFuture<'static, Result<ServerContent, String>> {
        let content = location.parse().ok().and_then(|server: usize| self.servers[server].content());
        future::ready(content.ok_or_else(|| "it is stopped".to_owned())).boxed()
    }
}
