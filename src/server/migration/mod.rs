//! `majorityd cluster migrate`: brings the data of earlier formats to the present one.
//!
//! Each server is converted by itself, in place (`records` says why that is possible). First all
//! servers are checked, and every record is converted without storing it. Then each server is closed
//! to daemons of any version ([`format4::MIGRATING`]), its records are moved one page at a time, and
//! the node record of the present format opens it again. An interrupted migration goes on where it
//! stopped, because a record is deleted only after its successor was stored.

mod records;

use std::collections::BTreeMap;

use bytes::Bytes;

use super::settings::redis_options;
use crate::config::Settings;
use crate::consensus::members::MemberList;
use crate::node::format4::{self, MIGRATING};
use crate::node::keyspace::{FLOOR_KEY, FORMAT, NODE_KEY, RECORD_PREFIX, SEEN_KEY, WRITES_KEY};
use crate::node::operation::RegisterKey;
use crate::node::wire::{self, format4::StoredRegister};
use crate::node::{DaemonIdentity, KnownCluster};
use crate::redis::raw::RawServer;
use crate::runtime::{Runtime, system};
use crate::types::ids::{ClusterId, NodeIndex, ProposerId};
use crate::types::kind::{KIND_ITEM, KIND_KEY, KIND_LOCK, KIND_QUEUE};
use crate::types::quorum::ClusterSize;

/// The prefix of all keys up to format 4.
const EARLIER_PREFIX: &str = "majorityd:";
/// How many keys one SCAN looks at.
const PAGE: &str = "500";
/// Values are read until they have this many bytes, so that large ones don't add up.
const PAGE_BYTES: usize = 8 << 20;
/// Reads values until they exceed a number of bytes. The rest is asked for again.
const READ: &str = "#!lua flags=no-writes
local found, bytes = {}, 0
for i, key in ipairs(KEYS) do
  if bytes > tonumber(ARGV[1]) then
    break
  end
  found[i] = redis.call('MGET', key)[1]
  bytes = bytes + (found[i] and #found[i] or 0)
end
return found";

/// Which data to keep on servers that have both: version 6917baf founded new clusters beside data of
/// format 4.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeptFormat {
    /// The data of the earlier format. That of the present one is deleted.
    Earlier,
    /// The data of the present format. The earlier one is deleted.
    Present,
}

/// How many registers a migration found, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct RegisterCounts {
    /// Locks with a record. Most are free.
    pub locks: u64,
    /// Keys with a record.
    pub keys: u64,
    /// Queues with settings.
    pub queues: u64,
    /// Items of queues, done ones included.
    pub items: u64,
}

/// The result for one server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrationOutcome {
    /// It has data of an earlier format, which can be migrated. Nothing was changed.
    Migratable(RegisterCounts),
    /// Its data was migrated.
    Migrated(RegisterCounts),
    /// It has no data of an earlier format.
    UpToDate,
    /// It does not answer. Migrate again when it is back.
    Unreachable(String),
}

/// One server of the configuration.
struct Server {
    index: NodeIndex,
    address: String,
    connection: RawServer,
    /// The node record of the earlier format, unless the server is up to date.
    earlier: Option<Bytes>,
}

/// Migrates all servers, or only checks them. Calls `progress` with each step.
///
/// # Errors
/// One message for each reason why nothing, or not everything, was migrated.
pub async fn migrate(
    settings: &Settings,
    is_check: bool,
    keep: Option<KeptFormat>,
    progress: impl Fn(&str),
) -> Result<Vec<(String, MigrationOutcome)>, Vec<String>> {
    let runtime = system::runtime();
    let size = ClusterSize::new(settings.nodes.addresses.len()).map_err(|error| vec![error.to_string()])?;
    let mut outcomes = BTreeMap::new();
    let mut servers = Vec::new();
    let mut problems = Vec::new();
    for (index, options) in size.indexes().zip(redis_options(settings)) {
        let address = options.address.to_string();
        match RawServer::connect(&options, &runtime).await {
            Ok(connection) => match survey(settings, size, index, &connection, keep).await {
                Ok(earlier) => servers.push(Server { index, address, connection, earlier }),
                Err(problem) => problems.push(format!("node {index} at {address}: {problem}")),
            },
            Err(reason) => _ = outcomes.insert(index, (address, MigrationOutcome::Unreachable(reason))),
        }
    }
    if servers.len() + problems.len() < size.quorum() {
        let reasons = outcomes.iter().filter_map(|(index, (address, outcome))| match outcome {
            MigrationOutcome::Unreachable(reason) => Some(format!("node {index} at {address}: {reason}")),
            _ => None,
        });
        problems.extend(reasons);
        problems.push(format!("{} of {} servers must answer", size.quorum(), size.nodes()));
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let cluster = cluster_id(&servers, &runtime).await.map_err(|problem| vec![problem])?;
    let mut counts = BTreeMap::new();
    for server in &servers {
        if server.earlier.is_some() {
            progress(&format!("checking node {} at {}", server.index, server.address));
            match server.convert_all(cluster, false).await {
                Ok(found) => _ = counts.insert(server.index, found),
                Err(problem) => {
                    problems.push(format!("node {} at {}: {problem}", server.index, server.address))
                }
            }
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    for server in servers {
        let Server { index, ref address, .. } = server;
        let outcome = match (counts.get(&index), is_check) {
            (None, _) => MigrationOutcome::UpToDate,
            (Some(counts), true) => MigrationOutcome::Migratable(*counts),
            (Some(counts), false) => {
                progress(&format!("migrating node {index} at {address}"));
                match server.migrate(settings, size, cluster, keep).await {
                    Ok(()) => MigrationOutcome::Migrated(*counts),
                    Err(problem) => {
                        problems.push(format!(
                            "node {index} at {address}: {problem}. Nothing is lost: repair this, then migrate again"
                        ));
                        continue;
                    }
                }
            }
        };
        outcomes.insert(index, (address.clone(), outcome));
    }
    if problems.is_empty() { Ok(outcomes.into_values().collect()) } else { Err(problems) }
}

/// Returns the earlier node record of a server, or `None` if the server is up to date.
async fn survey(
    settings: &Settings,
    size: ClusterSize,
    index: NodeIndex,
    connection: &RawServer,
    keep: Option<KeptFormat>,
) -> Result<Option<Bytes>, String> {
    let Some(record) = connection.run::<Option<Bytes>>("GET", vec![format4::NODE_KEY.into()]).await? else {
        return Ok(None);
    };
    match format4::format_of(&record) {
        Some(4 | MIGRATING) => {}
        Some(format) if format >= FORMAT => return Ok(None),
        Some(format) => return Err(format!("its data has format {format}, which no release has written")),
        None => return Err(format!("its key {} has a value of another program", format4::NODE_KEY)),
    }
    format4::check_place(&record, &settings.cluster.name, size.nodes(), index)?;
    let channels = format!("majorityd:{}:d:*", settings.cluster.name);
    let daemons: Vec<String> = connection.run("PUBSUB CHANNELS", vec![channels.into()]).await?;
    if !daemons.is_empty() {
        return Err(format!("{} daemons still use it: stop all daemons, then migrate again", daemons.len()));
    }
    // Checks the permission before anything changes.
    connection.run::<u64>("UNLINK", vec![Bytes::from_static(b"{majorityd}:none")]).await.map_err(|problem| {
        format!("{problem} (its user needs the keys ~{{majorityd}}:* as well as ~majorityd:*: see ACL SETUSER)")
    })?;
    let has_both = connection.run::<u64>("EXISTS", vec![members_key()]).await? > 0
        && format4::format_of(&record) != Some(MIGRATING);
    if has_both && keep.is_none() {
        return Err(
            "it also has a cluster of the present format, which was founded beside the earlier data: choose \
                    which to keep with --keep earlier or --keep present; the other one is deleted"
                .to_owned(),
        );
    }
    Ok(Some(record))
}

fn members_key() -> Bytes {
    format!("{RECORD_PREFIX}m:").into()
}

fn earlier_members_key() -> Bytes {
    format!("{EARLIER_PREFIX}r:m:").into()
}

/// The id of the cluster: that of a server that was migrated before, or a new one.
async fn cluster_id(servers: &[Server], runtime: &Runtime) -> Result<ClusterId, String> {
    for server in servers.iter().filter(|server| server.earlier.is_none()) {
        let Some(raw) = server.connection.run::<Option<Bytes>>("GET", vec![members_key()]).await? else {
            continue;
        };
        let record = wire::decode_record(&raw, 0).map_err(|error| error.to_string())?;
        return Ok(MemberList::decode(&record.value)?.id);
    }
    Ok(ClusterId::random(|| runtime.entropy.next_u64()))
}

impl Server {
    /// Converts every record. With `store`, replaces the earlier records, except for the member list.
    async fn convert_all(&self, cluster: ClusterId, store: bool) -> Result<RegisterCounts, String> {
        let mut cursor = Bytes::from_static(b"0");
        let mut counts = RegisterCounts::default();
        loop {
            let (next, mut keys) = self.scan(cursor, &format!("{EARLIER_PREFIX}r:")).await?;
            keys.retain(|key| !store || *key != earlier_members_key());
            while !keys.is_empty() {
                let rest = self.convert(&mut keys, cluster, store, &mut counts).await?;
                keys = rest;
            }
            if next == "0" {
                return Ok(counts);
            }
            cursor = next;
        }
    }

    /// Converts the first of these records, and returns the keys of the others.
    async fn convert(
        &self,
        keys: &mut Vec<Bytes>,
        cluster: ClusterId,
        store: bool,
        counts: &mut RegisterCounts,
    ) -> Result<Vec<Bytes>, String> {
        let mut arguments = vec![READ.into(), keys.len().to_string().into()];
        arguments.extend(keys.iter().cloned());
        arguments.push(PAGE_BYTES.to_string().into());
        let records: Vec<Option<Bytes>> = self.connection.run("EVAL", arguments).await?;
        let rest = keys.split_off(records.len().clamp(1, keys.len()));
        let now_us = self.connection.time_us().await?;
        let mut stored = Vec::new();
        let mut index = BTreeMap::<Bytes, Vec<Bytes>>::new();
        for (key, record) in keys.iter().zip(records) {
            let register = RegisterKey::from_bytes(&key[EARLIER_PREFIX.len() + 2..]);
            // SCAN may return a key twice, and an earlier page has moved it.
            let Some(record) = record else { continue };
            let converted = records::convert(&register, &record, cluster, now_us);
            let StoredRegister { record, index: entry } = converted.map_err(|error| {
                format!(
                    "its record {register:?} is damaged ({error}). If all other servers are intact, empty this one \
                     with FLUSHDB, and it gets its data back from them"
                )
            })?;
            counts.add(&register);
            stored.extend([[RECORD_PREFIX.as_bytes(), register.as_bytes()].concat().into(), record]);
            if let Some((set, score, member)) = entry {
                index.entry(set).or_default().extend([score.into(), member]);
            }
        }
        if store && !stored.is_empty() {
            self.connection.run::<String>("MSET", stored).await?;
            for (set, members) in index {
                let arguments = std::iter::once(set).chain(members).collect();
                self.connection.run::<u64>("ZADD", arguments).await?;
            }
            self.connection.run::<u64>("UNLINK", std::mem::take(keys)).await?;
        }
        Ok(rest)
    }

    /// Migrates this server.
    async fn migrate(
        &self,
        settings: &Settings,
        size: ClusterSize,
        cluster: ClusterId,
        keep: Option<KeptFormat>,
    ) -> Result<(), String> {
        let Some(record) = &self.earlier else { return Ok(()) };
        if format4::format_of(record) != Some(MIGRATING) {
            match keep {
                None => {}
                Some(KeptFormat::Earlier) => self.delete("{majorityd}:").await?,
                Some(KeptFormat::Present) => {
                    self.mark(settings, size).await?;
                    return self.delete(EARLIER_PREFIX).await;
                }
            }
            let closed = format4::closed(record);
            self.connection.run::<String>("SET", vec![format4::NODE_KEY.into(), closed.into()]).await?;
        }
        self.convert_all(cluster, true).await?;
        for key in [FLOOR_KEY, WRITES_KEY, SEEN_KEY] {
            let earlier = key.replace(['{', '}'], "").into();
            if let Some(value) = self.connection.run::<Option<Bytes>>("GET", vec![earlier]).await? {
                self.connection.run::<String>("SET", vec![key.into(), value]).await?;
            }
        }
        // The member list comes last, because an interrupted migration may go on with another id of
        // the cluster.
        if let Some(list) = self.connection.run::<Option<Bytes>>("GET", vec![earlier_members_key()]).await? {
            let list =
                records::convert(&RegisterKey::members(), &list, cluster, self.connection.time_us().await?)?;
            self.connection.run::<String>("SET", vec![members_key(), list.record]).await?;
        }
        let replication_id = self.connection.found.replication_id.clone().unwrap_or_default();
        let node = wire::format4::node_record(record, &replication_id, &cluster.to_string());
        let node = node.map_err(|error| error.to_string())?;
        self.connection.run::<String>("SET", vec![NODE_KEY.into(), node.into()]).await?;
        self.mark(settings, size).await?;
        self.delete(EARLIER_PREFIX).await
    }

    /// Opens the server for present daemons, and closes it to earlier ones.
    async fn mark(&self, settings: &Settings, size: ClusterSize) -> Result<(), String> {
        let identity = DaemonIdentity {
            cluster: settings.cluster.name.as_str().into(),
            nodes: size.nodes(),
            daemon: ProposerId(0),
            known: KnownCluster::default(),
        };
        let mark = format4::mark(&identity, self.index);
        self.connection.run::<String>("SET", vec![format4::NODE_KEY.into(), mark.into()]).await.map(|_| ())
    }

    /// Deletes all keys of a format, except for the mark.
    async fn delete(&self, prefix: &'static str) -> Result<(), String> {
        let mut cursor = Bytes::from_static(b"0");
        loop {
            let (next, mut keys) = self.scan(cursor, prefix).await?;
            keys.retain(|key| key != format4::NODE_KEY);
            if !keys.is_empty() {
                self.connection.run::<u64>("UNLINK", keys).await?;
            }
            if next == "0" {
                return Ok(());
            }
            cursor = next;
        }
    }

    /// One page of the keys with a prefix, and where the next page begins.
    async fn scan(&self, cursor: Bytes, prefix: &str) -> Result<(Bytes, Vec<Bytes>), String> {
        let pattern = format!("{prefix}*").into();
        self.connection.run("SCAN", vec![cursor, "MATCH".into(), pattern, "COUNT".into(), PAGE.into()]).await
    }
}

impl RegisterCounts {
    fn add(&mut self, register: &RegisterKey) {
        match register.parts() {
            Some((KIND_LOCK, _)) => self.locks += 1,
            Some((KIND_KEY, _)) => self.keys += 1,
            Some((KIND_QUEUE, _)) => self.queues += 1,
            Some((KIND_ITEM, _)) => self.items += 1,
            _ => {}
        }
    }
}
