//! [`RedisConnector`]: reaches the Redis servers that the member list names, with the credentials and TLS
//! settings of this daemon.

use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::settings::redis_options;
use crate::config::{NodeAddress, NodeServer, Secret, Settings};
use crate::node::connector::{Connector, ServerContent};
use crate::node::{DaemonIdentity, HintSink, Node, Persistence};
use crate::redis::raw::RawServer;
use crate::redis::{LiveCredentials, RedisNode, RedisOptions, ServerRuns, probe};
use crate::runtime::Runtime;
use crate::types::ids::{NodeIndex, is_control};

/// Longest address in bytes. A host name has at most 253.
const ADDRESS_BYTES_MAX: usize = 512;

/// Creates the nodes of one daemon.
pub(super) struct RedisConnector {
    configured: Vec<RedisOptions>,
    runs: Arc<ServerRuns>,
    hints: HintSink,
    runtime: Runtime,
}

impl RedisConnector {
    pub(super) fn new(settings: &Settings, hints: HintSink, runtime: &Runtime) -> Self {
        Self {
            configured: redis_options(settings).collect(),
            runs: Arc::default(),
            hints,
            runtime: runtime.clone(),
        }
    }

    /// Makes new connections use the reloaded files. An address with credentials keeps its own.
    pub(super) fn with(mut self, live: &LiveCredentials) -> Self {
        for options in &mut self.configured {
            options.live = live.clone();
            if options.address.username.is_some() || options.address.password.is_some() {
                options.live.password = None;
            }
        }
        self
    }

    /// The nodes for the configured addresses.
    pub(super) fn configured_nodes(&self, identity: &DaemonIdentity) -> Vec<Arc<dyn Node>> {
        let nodes = (0..).zip(&self.configured);
        nodes.map(|(index, options)| self.node(options.clone(), NodeIndex(index), identity.clone())).collect()
    }

    /// How to reach a server: as configured, or else like the first configured one. It needs TLS if any
    /// configured one has it.
    pub(super) fn options(&self, location: &str) -> Option<RedisOptions> {
        if let Some(options) = self.configured.iter().find(|options| options.address.location() == location) {
            return Some(options.clone());
        }
        let address = NodeAddress::parse(location).ok()?;
        let tls = matches!(address.server, NodeServer::Tcp { .. })
            && self.configured.iter().any(|options| options.address.tls);
        Some(RedisOptions { address: NodeAddress { tls, ..address }, ..self.configured.first()?.clone() })
    }

    /// The password that a server gets if it is not configured. If the first configured one has none, that of the
    /// next: another daemon may list the servers in another order.
    pub(super) fn password_for_new_servers(&self) -> Option<watch::Receiver<Arc<Secret>>> {
        self.configured.iter().find_map(|options| {
            let (_, fixed) = watch::channel(Arc::new(options.password.clone()?));
            Some(options.live.password.clone().unwrap_or(fixed))
        })
    }

    fn node(&self, options: RedisOptions, index: NodeIndex, identity: DaemonIdentity) -> Arc<dyn Node> {
        Arc::new(RedisNode::new(
            index,
            options,
            identity,
            self.runs.clone(),
            self.hints.clone(),
            &self.runtime,
        ))
    }
}

impl Connector for RedisConnector {
    fn configured(&self) -> Vec<String> {
        self.configured.iter().map(|options| options.address.location()).collect()
    }

    fn locate(&self, address: &str) -> Result<String, String> {
        // The status shows addresses with this in place of their credentials.
        let address =
            NodeAddress::parse(&address.replacen("://***@", "://", 1)).map_err(|error| error.to_string())?;
        let location = address.location();
        if address.password.is_some() {
            return Err("has a password, which the cluster must not store; leave it out, because each daemon uses that of its configuration".into());
        }
        if location.len() > ADDRESS_BYTES_MAX || location.contains(is_control) {
            return Err(format!("must have at most {ADDRESS_BYTES_MAX} bytes, and no control characters"));
        }
        if address.tls && !self.options(&location).is_some_and(|options| options.address.tls) {
            return Err("asks for TLS, but the daemon uses none: that depends on its nodes.addresses".into());
        }
        Ok(location)
    }

    fn connect(&self, location: &str, index: NodeIndex, identity: DaemonIdentity) -> Option<Arc<dyn Node>> {
        Some(self.node(self.options(location)?, index, identity))
    }

    fn inspect(&self, location: &str) -> BoxFuture<'static, Result<ServerContent, String>> {
        let options = self.options(location);
        let runtime = self.runtime.clone();
        async move { probe::content(&options.ok_or("its address is invalid")?, &runtime).await }.boxed()
    }

    fn persistence(&self, location: &str) -> BoxFuture<'static, Result<Persistence, String>> {
        let options = self.options(location);
        let runtime = self.runtime.clone();
        async move {
            let server = RawServer::connect(&options.ok_or("its address is invalid")?, &runtime).await?;
            server.persistence().await.ok_or_else(|| "it does not answer in time".to_owned())
        }
        .boxed()
    }

    fn overwrite(
        &self,
        location: &str,
        values: Vec<(&'static str, Bytes)>,
    ) -> BoxFuture<'static, Result<(), String>> {
        let options = self.options(location);
        let runtime = self.runtime.clone();
        let write = async move {
            let server = RawServer::connect(&options.ok_or("its address is invalid")?, &runtime).await?;
            let arguments = values.into_iter().flat_map(|(key, value)| [key.into(), value]).collect();
            server.run::<String>("MSET", arguments).await.map(drop)
        };
        write.boxed()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::system;

    fn connector(addresses: &str) -> RedisConnector {
        let mut settings = Settings::default();
        settings.nodes.addresses = addresses.split(',').map(|it| NodeAddress::parse(it).unwrap()).collect();
        RedisConnector::new(&settings, Arc::new(|_, _| {}), &system::runtime())
    }

    #[tokio::test]
    async fn password_of_an_address_is_for_new_servers_too() {
        for (addresses, expected) in [
            ("a,b", None),
            ("redis://:one@a,redis://:two@b", Some("one")),
            ("a,redis://me:two@b", Some("two")),
        ] {
            let password = connector(addresses).password_for_new_servers().map(|it| it.borrow().clone());
            assert_eq!(password.as_deref().map(Secret::expose), expected, "{addresses}");
        }
    }

    #[tokio::test]
    async fn password_file_does_not_replace_the_password_of_an_address() {
        let (_, password) = watch::channel(Arc::new(Secret::new("new")));
        let live = LiveCredentials { password: Some(password), tls: None };
        for (address, is_reloaded) in [("redis://a", true), ("redis://:own@a", false)] {
            let added = connector(address).with(&live).options("b:6379").unwrap();
            assert_eq!(added.live.password.is_some(), is_reloaded, "{address}");
        }
    }

    #[tokio::test]
    async fn credentials_and_tls_come_from_the_configuration() {
        let secure = connector("rediss://me:secret@a/2");
        assert_eq!(secure.configured(), ["a:6379/2"]);
        assert_eq!(secure.locate("rediss://***@A:6379/2").unwrap(), "a:6379/2");
        let options = secure.options(&secure.locate("redis://[::1]:7").unwrap()).unwrap();
        assert_eq!(options.address.to_string(), "rediss://[::1]:7");
        assert_eq!(options.password.unwrap().expose(), "secret");
        assert!(!secure.locate("rediss://:hunter2@b").unwrap_err().contains("hunter2"));
        assert!(connector("a").locate("rediss://b").unwrap_err().contains("TLS"));
        let socket = "unix:///run/a%3Fb?db=1";
        assert_eq!(
            secure.options(&secure.locate(socket).unwrap()).unwrap().address,
            NodeAddress::parse(socket).unwrap()
        );
    }
}
