//! The end of a run: a fault that may cost data. No lock may get a second holder, a counter must go on from
//! what it shows, and the daemons must report what they can know.

use std::sync::Arc;
use std::time::Duration;

use majorityd_engine::backup::BackupRecord;
use majorityd_engine::consensus::members::EventKind;
use majorityd_engine::kv::{Write, WriteResult};
use majorityd_engine::lock::{AcquireRequest, Acquisition, Terms};
use majorityd_engine::runtime::Moment;
use majorityd_engine::types::ids::{Key, LockName};
use majorityd_engine::types::token::Token;

use super::locks::LockClients;
use crate::invariants::{ClientEvent, ClientLease};
use crate::random::Random;
use crate::world::daemon::SimDaemon;
use crate::world::host::{Host, KeptData};

/// The number of the client that holds locks. Its rival has the next one.
const HOLDER: u32 = 500;
/// How many locks it holds.
const LOCKS: u32 = 6;
/// The counter starts with digits that can be found in its record.
const INITIAL: i64 = 1_000_000;
/// The longest lease of a run.
const TTL: Duration = Duration::from_secs(10);
/// Time limit of a call.
const PATIENCE: Duration = Duration::from_secs(5);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// All servers evict records.
    Eviction,
    /// All servers restart without their latest writes.
    PowerCut,
    /// All servers restart, and bits have flipped in the files of one.
    FlippedBits,
    /// A server misses an import.
    Import,
}

struct Client {
    all: Arc<LockClients>,
    /// The daemon that it calls.
    daemon: Arc<SimDaemon>,
    random: Random,
}

/// Lets one of the faults happen to these servers.
pub async fn outlast(all: Arc<LockClients>, hosts: Vec<Arc<Host>>) {
    let mut random = all.world.fork();
    // The last two hit one server, and a quorum of two can't do without one.
    let losses = [Loss::Eviction, Loss::PowerCut, Loss::FlippedBits, Loss::Import];
    let loss = losses[random.index(if hosts.len() > 2 { 4 } else { 2 })];
    let Some(daemon) = all.daemons.pick(&mut random) else { return };
    all.judge.log(format_args!("FAULT     {loss:?}, with calls at daemon {}", daemon.actor.0));
    let mut client = Client { all: all.clone(), daemon, random };
    all.judge.expect(if loss == Loss::Import {
        client.import().await
    } else {
        client.lose(loss, &hosts).await
    });
}

impl Client {
    async fn lose(&mut self, loss: Loss, hosts: &[Arc<Host>]) -> Result<(), String> {
        while self.acquire(HOLDER, 0).await.is_none() {}
        let mut written = self.add().await;
        self.all.world.sleep(PAUSE).await;
        hosts.iter().for_each(|host| host.take_snapshot());
        for number in 1..LOCKS {
            self.acquire(HOLDER, number).await;
            written = self.add().await;
        }
        self.all.world.sleep(PAUSE).await;
        let reported = || self.daemon.cluster.history.count(EventKind::PossibleLoss);
        let before = reported();
        if loss == Loss::FlippedBits {
            let host = &hosts[self.random.index(hosts.len())];
            ["k:counter", "l:lost/1", "m:"]
                .iter()
                .for_each(|register| host.flip_bit(register, written, &mut self.random));
        }
        for host in hosts {
            match loss {
                Loss::Eviction => host.evict(&mut self.random),
                Loss::PowerCut => host.restart(KeptData::AllButTheLatest, &mut self.random),
                Loss::FlippedBits | Loss::Import => host.restart(KeptData::Everything, &mut self.random),
            }
        }
        for number in 0..LOCKS {
            while self.acquire(HOLDER + 1, number).await.is_none() {}
        }
        let read = self.read().await?;
        if read != written && (loss == Loss::FlippedBits || loss == Loss::Eviction && reported() == before) {
            return Err(format!("a counter was {written}, and is {read} without a reported loss"));
        }
        match self.add().await {
            sum if sum == read + 1 => Ok(()),
            sum => Err(format!("after a recovery: read {read}, add 1, and the sum is {sum}")),
        }
    }

    async fn import(&mut self) -> Result<(), String> {
        let Some(importer) = self.all.daemons.pick(&mut self.random) else { return Ok(()) };
        let hosts = self.all.daemons.listed_hosts();
        let link = &importer.links[hosts[self.random.index(hosts.len())].1];
        // The daemon under test learns nothing of the token before its call.
        let highest = Token::at_unix_ms(importer.cluster.token_time_ms() + 600_000);
        let backups = importer.backups();
        let records = vec![BackupRecord::HighestToken(highest)];
        let deadline = importer.now() + PATIENCE;
        while self.acquire(HOLDER, 0).await.is_none() {}
        link.set(true, true);
        let imported = importer.call(async move { backups.import(records, false, deadline).await }).await;
        link.set(false, false);
        match self.acquire(HOLDER, 1).await {
            Some(token) if token <= highest && matches!(imported, Some(Ok(_))) => {
                Err(format!("a lock has token {token} after an import of {highest}"))
            }
            _ => Ok(()),
        }
    }

    /// Tries once to get a lock. Returns its token.
    async fn acquire(&self, client: u32, number: u32) -> Option<Token> {
        let name = LockName::parse(&format!("lost/{number}")).expect("a good name");
        let terms = Terms::exclusive(TTL);
        let wait = Duration::ZERO;
        let request = AcquireRequest { name, owner: None, terms, wait, rank: None, attributes: vec![] };
        let locks = self.daemon.locks.clone();
        let deadline = self.daemon.now() + PATIENCE;
        let answer = self.daemon.call(async move { locks.acquire(request, deadline).await }).await;
        let Some(Ok(Acquisition::Acquired(lease))) = answer else {
            self.all.world.sleep(PAUSE).await;
            return None;
        };
        self.all.judge.observe(&ClientEvent::Holds(ClientLease {
            client,
            name: (&lease.name).into(),
            lease: lease.lease_id,
            token: lease.token,
            until: self.daemon.clock.global(lease.valid_until),
            limit: 1,
            is_shared: false,
            // A recovery may forget tokens.
            above_all_since: Moment::ZERO,
        }));
        Some(lease.token)
    }

    /// Adds 1 to the counter. Returns the sum; -1 if the call fails.
    async fn add(&self) -> i64 {
        let keys = self.daemon.keys.clone();
        let deadline = self.daemon.now() + PATIENCE;
        let add = Write::Increment { delta: 1, initial: INITIAL, ttl: None };
        let written =
            self.daemon.call(async move { keys.write(&counter(), add.into(), deadline).await }).await;
        match written.and_then(Result::ok).map(|written| written.result) {
            Some(WriteResult::Counted { number, .. }) => number,
            _ => -1,
        }
    }

    async fn read(&self) -> Result<i64, String> {
        let keys = self.daemon.keys.clone();
        let deadline = self.daemon.now() + PATIENCE;
        let read = self.daemon.call(async move { keys.get(&counter(), deadline).await }).await;
        let entry =
            read.ok_or("the daemon died")?.map_err(|error| format!("the counter can't be read: {error}"))?;
        entry.map_or(Ok(INITIAL), |entry| {
            String::from_utf8_lossy(&entry.data).parse().map_err(|_| format!("{entry:?}"))
        })
    }
}

fn counter() -> Key {
    Key::parse("counter").expect("a good name")
}
