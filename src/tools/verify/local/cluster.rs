//! [`LocalCluster`]: Redis servers that sync each write, and daemons.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future;
use majorityd_client::proto::v1;
use majorityd_client::{Client, Daemons};
use majorityd_runtime::system;
use tempfile::TempDir;

use super::clocks::ServerClocks;
use super::link::ServerLink;
use super::process::Process;
use super::server::LocalServer;
use crate::verify::caller::starting_at;
use crate::verify::events::status_of;

const SETTINGS: &str = "majorityd.toml";
/// How often the daemons are asked until the cluster has to be whole again. Counted in polls, so that a pause of
/// this process does not use the time up.
const POLLS_MAX: u32 = 1_200;
const POLL_PAUSE: Duration = Duration::from_millis(100);

pub struct LocalCluster {
    pub servers: Vec<LocalServer>,
    pub daemons: Vec<Process>,
    pub endpoints: Daemons,
    /// `None` if the servers have the real time.
    pub clocks: Option<ServerClocks>,
    /// The longest lease that the daemons grant.
    pub ttl_max: Duration,
    /// Whether the servers hide CONFIG.
    is_managed: bool,
    redis: PathBuf,
    ttl: Duration,
    /// The number of servers that there have been.
    servers_made: usize,
    /// The last field, so that it is removed after the processes have ended.
    folder: TempDir,
}

impl LocalCluster {
    /// Starts `size` servers and the daemons, and waits until the cluster grants leases of the length `ttl`.
    ///
    /// # Errors
    /// A message for the user.
    pub async fn start(
        (redis, size): (&Path, usize),
        (majorityd, daemon_count): (&Path, usize),
        faketime: Option<PathBuf>,
        (ttl, ttl_max): (Duration, Duration),
        is_managed: bool,
    ) -> Result<Self, String> {
        let folder = tempfile::Builder::new().prefix("majorityd-verify-").tempdir();
        let folder = folder.map_err(|error| format!("can't create a temporary folder: {error}"))?;
        let sockets = (0..daemon_count).map(|number| folder.path().join(format!("daemon-{number}.sock")));
        let sockets: Vec<_> = sockets.map(|socket| socket.display().to_string()).collect();
        let client = Client::new(sockets.iter().map(|socket| format!("unix://{socket}")).collect::<Vec<_>>());
        let endpoints = client.map_err(|error| error.to_string())?.daemons();
        let (servers, daemons) = Default::default();
        let clocks = faketime.map(|library| ServerClocks::new(library, folder.path())).transpose()?;
        let mut cluster = Self {
            servers,
            daemons,
            endpoints,
            clocks,
            ttl_max,
            is_managed,
            redis: redis.to_owned(),
            ttl,
            servers_made: 0,
            folder,
        };
        for _ in 0..size {
            let server = cluster.new_server().map_err(|error| {
                format!("{error}\n`--local` needs redis-server 7 or later, or Valkey: see --redis-server")
            })?;
            cluster.servers.push(server);
        }
        cluster.write_settings()?;
        for (number, socket) in sockets.iter().enumerate() {
            let socket = format!("--set=grpc.unix_socket={socket}");
            let settings = cluster.folder.path().join(SETTINGS);
            let words =
                vec![majorityd.into(), "serve".into(), socket.into(), "--config".into(), settings.into()];
            let folder = cluster.folder.path().join(format!("daemon-{number}"));
            let mut daemon = Process::new(format!("daemon {number}"), words, folder);
            daemon.start()?;
            cluster.daemons.push(daemon);
        }
        cluster.wait_until_whole().await?;
        Ok(cluster)
    }

    /// Starts an empty server.
    ///
    /// # Errors
    /// A message for the user.
    pub fn new_server(&mut self) -> Result<LocalServer, String> {
        let number = self.servers_made;
        self.servers_made += 1;
        let [folder, socket, address] =
            [format!("server-{number}"), format!("redis-{number}.sock"), format!("server-{number}.sock")]
                .map(|name| self.folder.path().join(name));
        let options = [
            "--port",
            "0",
            "--bind",
            "127.0.0.1",
            "--repl-diskless-sync-delay",
            "0",
            "--save",
            "",
            "--appendonly",
            "yes",
            "--appendfsync",
            "always",
            "--unixsocket",
        ];
        let words = [self.redis.clone().into()]
            .into_iter()
            .chain(options.map(OsString::from))
            .chain([socket.clone().into()]);
        let config = if self.is_managed { "HIDDEN-CONFIG" } else { "CONFIG" };
        let words = words.chain(["--rename-command", "CONFIG", config].map(OsString::from));
        let link = ServerLink::open(&address, socket.clone())
            .map_err(|error| format!("can't listen at {}: {error}", address.display()))?;
        let mut process = Process::new(format!("server {number}"), words.collect(), folder);
        process.variables.extend(self.clocks.iter().flat_map(ServerClocks::variables));
        process.start()?;
        Ok(LocalServer { process, link, address, socket, config })
    }

    /// Writes the settings for the next start of a daemon, with the servers that the cluster has now.
    ///
    /// # Errors
    /// A message for the user.
    pub fn write_settings(&self) -> Result<(), String> {
        let addresses: Vec<_> =
            self.servers.iter().map(|server| server.address.display().to_string()).collect();
        // After a power cut, the cluster waits for the longest lease.
        let [ttl, ttl_max] = [self.ttl, self.ttl_max].map(|ttl| format!("{}ms", ttl.as_millis()));
        // Some faults lose data on purpose, and no operator is there to agree.
        let settings = toml::toml! {
            nodes = { addresses = addresses, allow_data_loss = true }
            cluster = { bootstrap = true }
            grpc = { listen = "127.0.0.1:0" }
            http = { listen = "off" }
            locks = { ttl_max = ttl_max, ttl_default = ttl }
        };
        let file = self.folder.path().join(SETTINGS);
        std::fs::write(&file, settings.to_string())
            .map_err(|error| format!("can't write {}: {error}", file.display()))
    }

    /// Waits until every daemon has all servers, and grants leases.
    ///
    /// # Errors
    /// A message for the user: that takes too long, or a process has ended by itself.
    pub async fn wait_until_whole(&mut self) -> Result<(), String> {
        let size = self.servers.len();
        let is_whole = |status: &v1::ClusterStatus| {
            let is_complete = |node: &v1::NodeStatus| node.counts && node.change.is_none();
            status.grants_locks && status.nodes.len() == size && status.nodes.iter().all(is_complete)
        };
        self.wait_until("become whole", is_whole).await
    }

    /// Waits until the status of every daemon is as wanted.
    ///
    /// # Errors
    /// The same.
    pub async fn wait_until(
        &mut self,
        what: &str,
        is_wanted: impl Fn(&v1::ClusterStatus) -> bool,
    ) -> Result<(), String> {
        let clock = system::clock();
        let mut last = String::new();
        for _ in 0..POLLS_MAX {
            if let Some(process) = self.processes().find_map(|process| process.has_ended().then_some(process))
            {
                return Err(format!("{} has ended by itself:\n{}", process.name, process.tail()));
            }
            let each = (0..self.daemons.len())
                .map(async |position| status_of(&starting_at(&self.endpoints, position)).await);
            match future::join_all(each)
                .await
                .into_iter()
                .find(|status| !status.as_ref().is_ok_and(&is_wanted))
            {
                None => return Ok(()),
                Some(status) => {
                    last = status.map_or_else(|error| error.message().to_owned(), |status| status.summary)
                }
            }
            clock.sleep_until(clock.now() + POLL_PAUSE).await;
        }
        Err(format!("the cluster did not {what} in time: {last}"))
    }

    /// The servers first.
    pub fn processes(&mut self) -> impl Iterator<Item = &mut Process> {
        self.servers.iter_mut().map(|server| &mut server.process).chain(&mut self.daemons)
    }

    /// Ends all processes, and keeps the folder with their logs and data.
    pub fn keep_folder(self) -> PathBuf {
        drop((self.daemons, self.servers));
        self.folder.keep()
    }
}
