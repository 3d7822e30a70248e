//! A daemon on threads of its own in the test process, with the built binary as its client.

use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};
use std::sync::Arc;

use majorityd::config::Settings;
use majorityd::node::embedded::EmbeddedServer;
use majorityd::server::Daemon;

use crate::embedded::{Cluster, Served};
use crate::majorityd;
use crate::waiting::eventually;

/// A daemon on its own port.
pub struct InProcess {
    /// Address of the gRPC port.
    pub address: SocketAddr,
    /// Its embedded servers; unused if the nodes are Redis servers.
    pub servers: Vec<Arc<EmbeddedServer>>,
    _runtime: tokio::runtime::Runtime,
    _served: Served,
}

impl InProcess {
    /// Starts a daemon on three embedded nodes that vote.
    pub fn embedded(settings: &Settings) -> Self {
        let mut settings = settings.clone();
        settings.cluster.bootstrap = true;
        settings.nodes.allow_data_loss = true;
        Self::start(&settings, true)
    }

    /// Starts a daemon on the servers in the settings, whether or not they run.
    pub fn on_redis(settings: &Settings) -> Self {
        Self::start(settings, false)
    }

    fn start(settings: &Settings, embedded: bool) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let (served, servers) = runtime.block_on(async {
            let mut cluster = Cluster::new();
            cluster.settings = settings.clone();
            let daemon = if embedded {
                Daemon::on_embedded(settings, &cluster.runtime, &cluster.servers).unwrap()
            } else {
                Daemon::on_redis(settings, &cluster.runtime).unwrap()
            };
            let is_ready = || !embedded || daemon.observer.status().counting == 3;
            eventually("all nodes to count", || is_ready().then_some(())).await;
            (cluster.open_ports(daemon, None).await, cluster.servers)
        });
        Self { address: served.address, servers, _runtime: runtime, _served: served }
    }

    /// A command line of the binary for this daemon, without settings from the environment of the
    /// test.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = majorityd();
        command.args(arguments).env("MAJORITYD_ENDPOINT", format!("http://{}", self.address));
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }
}

/// Exit code, stdout and stderr.
pub fn told(output: Output) -> (i32, String, String) {
    let [out, err] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), out, err)
}
