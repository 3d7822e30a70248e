//! The faults of `--local`. Each stays within what majorityd promises to survive: the next one begins only when
//! the cluster is whole again.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::ValueEnum;
use majorityd_client::proto::v1;
use majorityd_client::request;
use majorityd_runtime::system;
use rustix::process::Signal;

use super::clocks::FOLLOW_WITHIN;
use super::cluster::LocalCluster;
use super::link::Cut;
use super::process::Process;
use crate::verify::caller::{TIMEOUT, inner, starting_at};
use crate::verify::clients::survivor::Survivor;
use crate::verify::clients::unsynced::UnsyncedClient;
use crate::verify::run::Run;

/// The range of a fault's length, in milliseconds. The longest outlast a lease of the default length.
const FAULT_MS: Range<u64> = 500..5_000;
/// The range of a stall. Some are longer than `nodes.call_timeout`.
const STALL_MS: Range<u64> = 200..1_400;
/// The time between two faults.
const CALM: Duration = Duration::from_millis(1_500);
const PAUSE: Duration = Duration::from_millis(100);
const RESIZE_ATTEMPTS: u32 = 100;
const SYNC_POLLS: u32 = 600;
/// Far longer than a lease of the default length, and shorter than the queues remember done items.
const STEP_SECONDS: i64 = 30;
/// For so long before a power cut, the servers write what no daemon hears of.
const UNCONFIRMED_FOR: Duration = Duration::from_millis(300);
/// One lease is so much longer than the others, so that it outlasts a restart and a recovery.
const LONGER_BY: Duration = Duration::from_secs(10);
/// The highest `locks.ttl_max`.
const TTL_MAX: Duration = Duration::from_secs(86_400);
/// Daemons get this time to notice a weaker setting. Nothing is promised if it changes right before a crash.
const SETTING_AGE: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Fault {
    /// Kill a server or a daemon, or stop a daemon gracefully
    Kill,
    /// Freeze a server or a daemon
    Pause,
    /// Freeze a server again and again for a moment, as a slow disk does
    Stutter,
    /// Partition the network: cut the links of a server or a daemon, or one link
    Cut,
    /// Kill a server, and delete its files
    DataLoss,
    /// Restart all servers in turn
    Restarts,
    /// Kill all servers and daemons at once, and tear the unconfirmed end off each file
    PowerCut,
    /// Cut the power while all servers rewrite their files and don't sync
    RewriteCut,
    /// Restart all servers and daemons at once, while a holder keeps its lock
    RestartAll,
    /// Replace a server by a new one
    Resize,
    /// Step the clocks of all servers, and back; needs libfaketime
    ClockStep,
    /// Let a server evict some keys
    Eviction,
    /// Give a server a replica, and later put that in its place without the latest writes
    Failover,
}

/// The `locks.ttl_max` that these faults need, if the clients' leases have this length.
pub fn longest_lease(faults: &[Fault], ttl: Duration) -> Duration {
    if faults.iter().any(|fault| matches!(fault, Fault::RewriteCut | Fault::RestartAll)) {
        (ttl + LONGER_BY).min(TTL_MAX)
    } else {
        ttl
    }
}

/// Inflicts the faults until the run ends, each once in each round. The seed decides their order and details.
///
/// # Errors
/// A message for the user.
pub async fn inflict(
    run: &Run,
    cluster: &mut LocalCluster,
    faults: &[Fault],
    mut random: fastrand::Rng,
) -> Result<(), String> {
    let mut round = Vec::new();
    loop {
        run.sleep(CALM).await;
        if round.is_empty() {
            round = faults.to_vec();
            round.retain(|fault| *fault != Fault::ClockStep || cluster.clocks.is_some());
            random.shuffle(&mut round);
        }
        let Some(fault) = round.pop().filter(|_| !run.is_ending()) else { return Ok(()) };
        let length = Duration::from_millis(random.u64(FAULT_MS));
        let server = random.usize(..cluster.servers.len());
        let daemon = random.usize(..cluster.daemons.len());
        let mut scene = Scene { run, cluster, length, server, daemon };
        match (fault, random.u8(..6)) {
            (Fault::Kill, ..3) => scene.kill_server(false).await?,
            (Fault::Kill, choice) => {
                scene.end_daemon(if choice == 3 { Signal::TERM } else { Signal::KILL }).await?
            }
            (Fault::Pause, choice) => scene.pause(choice < 3).await,
            (Fault::Stutter, _) => scene.stutter(random.fork()).await,
            (Fault::Cut, choice) => scene.cut(choice < 4, choice >= 2).await,
            (Fault::DataLoss, _) => scene.kill_server(true).await?,
            (Fault::Restarts, _) => scene.restart_in_turn().await?,
            (Fault::PowerCut, _) => scene.cut_power(random.fork()).await?,
            (Fault::RestartAll, _) => scene.restart_all().await?,
            (Fault::RewriteCut, _) => scene.cut_power_during_rewrite().await?,
            (Fault::Resize, _) => scene.replace_server().await?,
            (Fault::ClockStep, choice) => {
                scene.step_clocks(if choice < 4 { STEP_SECONDS } else { -STEP_SECONDS }).await?
            }
            (Fault::Eviction, _) => scene.evict().await?,
            (Fault::Failover, _) => scene.fail_over().await?,
        }
        cluster.wait_until_whole().await?;
        run.timeline.borrow_mut().end_fault(run.now());
    }
}

/// One fault, with the choices that the seed has made for it.
struct Scene<'a> {
    run: &'a Run,
    cluster: &'a mut LocalCluster,
    length: Duration,
    server: usize,
    daemon: usize,
}

impl Scene<'_> {
    fn announce(&self, text: &str) {
        self.run.event(text, true);
    }

    fn server(&mut self) -> &mut Process {
        &mut self.cluster.servers[self.server].process
    }

    /// Kills the server. Until the daemons have noticed, the cluster would seem whole.
    async fn take_server_down(&mut self) -> Result<(), String> {
        self.server().kill();
        self.cluster
            .wait_until("notice that a server is down", |status| status.counting < status.node_count)
            .await
    }

    async fn kill_server(&mut self, loses_data: bool) -> Result<(), String> {
        let name = self.server().name.clone();
        self.announce(&format!("{name} {}", if loses_data { "loses all its data" } else { "is killed" }));
        self.take_server_down().await?;
        if loses_data {
            std::fs::remove_dir_all(&self.server().folder)
                .map_err(|error| format!("can't delete the data of {name}: {error}"))?;
        }
        self.run.sleep(self.length).await;
        self.server().start()
    }

    async fn end_daemon(&mut self, signal: Signal) -> Result<(), String> {
        let how = if signal == Signal::TERM { "stopped" } else { "killed" };
        self.announce(&format!("{} is {how}", self.cluster.daemons[self.daemon].name));
        let daemon = &mut self.cluster.daemons[self.daemon];
        daemon.signal(signal);
        self.run.sleep(self.length).await;
        daemon.kill();
        daemon.start()
    }

    async fn pause(&mut self, is_server: bool) {
        let process = if is_server {
            &self.cluster.servers[self.server].process
        } else {
            &self.cluster.daemons[self.daemon]
        };
        self.announce(&format!("{} is frozen", process.name));
        process.signal(Signal::STOP);
        self.run.sleep(self.length).await;
        process.signal(Signal::CONT);
    }

    async fn stutter(&mut self, mut random: fastrand::Rng) {
        let process = &self.cluster.servers[self.server].process;
        self.announce(&format!("{} stutters", process.name));
        let mut rest = self.length;
        while !rest.is_zero() {
            let stall = Duration::from_millis(random.u64(STALL_MS));
            process.signal(Signal::STOP);
            self.run.sleep(stall).await;
            process.signal(Signal::CONT);
            self.run.sleep(PAUSE).await;
            rest = rest.saturating_sub(stall);
        }
    }

    async fn cut(&mut self, is_one_server: bool, is_one_daemon: bool) {
        let LocalCluster { servers, daemons, .. } = &*self.cluster;
        let servers = if is_one_server { &servers[self.server..=self.server] } else { &servers[..] };
        let daemons = if is_one_daemon { &daemons[self.daemon..=self.daemon] } else { &daemons[..] };
        self.announce(&match (servers, daemons) {
            ([server], [daemon]) => format!("{} is cut off from {}", daemon.name, server.process.name),
            ([server], _) => format!("{} is cut off from all daemons", server.process.name),
            _ => format!("{} is cut off from all servers", daemons[0].name),
        });
        let cut = Cut::Daemons(daemons.iter().filter_map(Process::id).collect());
        servers.iter().for_each(|server| server.link.cut(cut.clone()));
        self.run.sleep(self.length).await;
        servers.iter().for_each(|server| server.link.cut(Cut::None));
    }

    async fn restart_in_turn(&mut self) -> Result<(), String> {
        self.announce("all servers restart in turn");
        for _ in 0..self.cluster.servers.len() {
            self.take_server_down().await?;
            self.server().start()?;
            self.cluster.wait_until_whole().await?;
            self.server = (self.server + 1) % self.cluster.servers.len();
        }
        Ok(())
    }

    async fn restart_all(&mut self) -> Result<(), String> {
        let daemons = starting_at(&self.cluster.endpoints, self.daemon);
        let survivor = Survivor::acquire(self.run, daemons, self.cluster.ttl_max).await;
        self.announce("all servers and daemons restart while a lock is held");
        self.cluster.processes().for_each(Process::kill);
        self.cluster.processes().try_for_each(Process::start)?;
        if let Some(survivor) = survivor {
            self.run.event(survivor.reclaim().await, false);
        }
        Ok(())
    }

    /// A server syncs before it replies. So only writes whose replies no daemon has got can be lost.
    async fn cut_power(&mut self, mut random: fastrand::Rng) -> Result<(), String> {
        self.announce("power cut: all servers and daemons are killed");
        self.cut_links(&Cut::Replies);
        let confirmed = self.ends_of_files();
        self.run.sleep(UNCONFIRMED_FOR).await;
        let lost = self.kill_all(confirmed, |lengths| random.u64(lengths))?;
        self.cut_links(&Cut::None);
        self.run.event(&format!("the files have lost {lost} bytes of unconfirmed writes"), false);
        self.run.sleep(self.length / 2).await;
        self.cluster.processes().try_for_each(Process::start)
    }

    /// With `no-appendfsync-on-rewrite`, a server makes no fsync during a rewrite. So its file may lose all that it
    /// has acknowledged since the rewrite began. One client checks what is promised in spite of that. The others get
    /// no answers meanwhile, so all guarantees must hold for them.
    async fn cut_power_during_rewrite(&mut self) -> Result<(), String> {
        self.announce("all servers rewrite their files without syncing, and then the power is cut");
        self.skip_syncs_in_rewrites(true).await?;
        self.run.sleep(SETTING_AGE).await;
        // No reply passes between the first start and the last. Otherwise one file could keep a write that follows
        // from a write which the others lose, such as the effect of a lost ack.
        self.cut_links(&Cut::Replies);
        let synced = self.start_rewrites().await.map(|()| self.ends_of_files());
        self.cut_links(&Cut::None);
        let synced = synced?;

        self.run.set_unsynced(true);
        let mut client = UnsyncedClient::new(self.run, starting_at(&self.cluster.endpoints, self.daemon));
        let written = client.write(self.cluster.ttl_max).await;
        let lost = self.expect_rewrites().await.and_then(|()| self.kill_all(synced, |lengths| lengths.start));
        self.run.set_unsynced(false);
        self.run
            .event(&format!("the files have lost {} bytes of unsynced writes, with {written}", lost?), false);

        self.cluster.processes().try_for_each(Process::start)?;
        self.cluster.wait_until_whole().await?;
        client.check().await?;
        self.skip_syncs_in_rewrites(false).await
    }

    async fn skip_syncs_in_rewrites(&mut self, skips: bool) -> Result<(), String> {
        for server in &mut self.cluster.servers {
            server.skip_syncs_in_rewrites(skips).await?;
        }
        Ok(())
    }

    async fn start_rewrites(&self) -> Result<(), String> {
        for server in &self.cluster.servers {
            let mut polls = 0..SYNC_POLLS;
            while !server.start_endless_rewrite().await? {
                polls.next().ok_or_else(|| format!("{} does not start a rewrite", server.process.name))?;
                self.run.sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    /// A server whose rewrite has ended syncs again. To shorten its file could fake a violation.
    async fn expect_rewrites(&self) -> Result<(), String> {
        for server in &self.cluster.servers {
            if !server.is_rewriting().await? {
                return Err(format!("the rewrite of {} has ended too early", server.process.name));
            }
        }
        Ok(())
    }

    fn cut_links(&self, cut: &Cut) {
        self.cluster.servers.iter().for_each(|server| server.link.cut(cut.clone()));
    }

    fn ends_of_files(&self) -> Vec<Option<(PathBuf, u64)>> {
        self.cluster.servers.iter().map(|server| server.end_of_file()).collect()
    }

    /// Kills all processes at once. That leaves the page cache intact, so it also tears each file after its end in
    /// `kept`, at the length that `choose` picks. Returns how many bytes are lost.
    fn kill_all(
        &mut self,
        kept: Vec<Option<(PathBuf, u64)>>,
        mut choose: impl FnMut(Range<u64>) -> u64,
    ) -> Result<u64, String> {
        self.cluster.processes().for_each(|process| process.signal(Signal::KILL));
        self.cluster.processes().for_each(Process::kill);
        let files = self.cluster.servers.iter().zip(kept);
        files.map(|(server, end)| end.map_or(Ok(0), |end| server.tear_file(&end, &mut choose))).sum()
    }

    async fn step_clocks(&self, seconds: i64) -> Result<(), String> {
        let way = if seconds > 0 { "ahead" } else { "behind" };
        self.announce(&format!("the clocks of all servers are {} s {way}", seconds.abs()));
        self.run.set_clocks_wrong(true);
        self.set_clocks(seconds).await?;
        self.run.sleep(self.length).await;
        self.set_clocks(0).await?;
        // The nodes note a setback with the next report.
        self.run.sleep(CALM).await;
        self.run.set_clocks_wrong(false);
        Ok(())
    }

    /// Waits until all servers show this offset from the real time.
    async fn set_clocks(&self, seconds: i64) -> Result<(), String> {
        self.cluster.clocks.iter().try_for_each(|clocks| clocks.set_offset(seconds))?;
        for server in &self.cluster.servers {
            let mut polls = 0..FOLLOW_WITHIN.as_millis() / PAUSE.as_millis();
            while (server.unix_ms().await? - seconds * 1_000 - system::clock().wall_unix_ms().cast_signed())
                .abs()
                > STEP_SECONDS * 500
            {
                if polls.next().is_none() {
                    return Err(format!(
                        "libfaketime does not move the clock of {}: leave clock-step out of --faults",
                        server.process.name
                    ));
                }
                self.run.sleep(PAUSE).await;
            }
        }
        Ok(())
    }

    async fn evict(&self) -> Result<(), String> {
        let server = &self.cluster.servers[self.server];
        self.announce(&format!("{} evicts keys", server.process.name));
        server.evict().await?;
        // Until the daemons have noticed, the cluster would seem whole.
        self.run.sleep(CALM).await;
        Ok(())
    }

    async fn fail_over(&mut self) -> Result<(), String> {
        let mut replica = self.cluster.new_server()?;
        let master = &self.cluster.servers[self.server];
        self.announce(&format!("{} gets a replica, and fails over to it", master.process.name));
        let port = master.open_port().await?;
        let mut polls = 0..SYNC_POLLS;
        while !replica.replicate(port).await {
            polls.next().ok_or_else(|| format!("{} does not become a replica", replica.process.name))?;
            self.run.sleep(PAUSE).await;
        }
        self.run.sleep(self.length).await;
        replica.promote().await?;
        self.run.sleep(UNCONFIRMED_FOR).await;
        // As if a name now led to the replica.
        std::fs::rename(&replica.address, &master.address)
            .map_err(|error| format!("can't fail over: {error}"))?;
        replica.address.clone_from(&master.address);
        let mut master = std::mem::replace(&mut self.cluster.servers[self.server], replica);
        master.process.kill();
        let _ = std::fs::remove_dir_all(&master.process.folder);
        // Until the daemons have noticed, the cluster would seem whole.
        self.run.sleep(CALM).await;
        Ok(())
    }

    async fn replace_server(&mut self) -> Result<(), String> {
        let new = self.cluster.new_server()?;
        let old = &self.cluster.servers[self.server];
        self.announce(&format!("{} is replaced by {}", old.process.name, new.process.name));
        let [add, remove] = [&new, old].map(|server| server.address.display().to_string());
        self.resize(v1::ResizeClusterRequest {
            add: add.clone(),
            remove: remove.clone(),
            ..Default::default()
        })
        .await?;
        let has = |status: &v1::ClusterStatus, address: &str| {
            status.nodes.iter().any(|node| node.address.contains(address))
        };
        self.cluster
            .wait_until("replace a server", |status| has(status, &add) && !has(status, &remove))
            .await?;
        let mut old = std::mem::replace(&mut self.cluster.servers[self.server], new);
        old.process.kill();
        // A long run would fill the disk.
        let _ = (std::fs::remove_dir_all(&old.process.folder), std::fs::remove_file(&old.address));
        self.cluster.write_settings()
    }

    /// The new server needs a moment before it answers.
    async fn resize(&self, message: v1::ResizeClusterRequest) -> Result<(), String> {
        let mut last = String::new();
        for _ in 0..RESIZE_ATTEMPTS {
            match inner(self.cluster.endpoints.cluster().resize_cluster(request(message.clone(), TIMEOUT)))
                .await
            {
                Ok(_) => return Ok(()),
                Err(status) => last = status.message().to_owned(),
            }
            self.run.sleep(PAUSE).await;
        }
        Err(format!("can't replace a server: {last}"))
    }
}
