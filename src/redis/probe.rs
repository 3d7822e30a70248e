//! Inspects a server for `majorityd check` without changing it: no node record is written, and the
//! daemon's script is not loaded.

use std::time::Duration;

use futures::future::{self, Either};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::certificate;
use super::client::{self, Connected, Failure};
use super::credentials::LiveCredentials;
use super::handshake::{self, ServerRefusal, Welcome};
use super::options::RedisOptions;
use super::survey::{self, Survey};
use super::trial;
use crate::config::NodeServer;
use crate::node::connector::ServerContent;
use crate::node::keyspace::FORMAT;
use crate::node::operation::Record;
use crate::node::{DaemonIdentity, NodeState, format4, keyspace, wire};
use crate::runtime::Runtime;
use crate::types::ids::NodeIndex;

/// The result of an inspection.
#[derive(Clone, Debug)]
pub struct Probe {
    /// The result that a handshake would have.
    pub state: NodeState,
    /// The node's record of the member list.
    pub members: Option<Record>,
    /// What the server reported about itself, as far as it was asked. Also present for servers that
    /// must not be used.
    pub survey: Survey,
}

/// Inspects one server.
pub async fn probe(
    options: &RedisOptions,
    identity: &DaemonIdentity,
    index: NodeIndex,
    runtime: &Runtime,
) -> Probe {
    let mut probe = Probe {
        state: NodeState::Unreachable("it does not answer in time".into()),
        members: None,
        survey: Survey::default(),
    };
    let failed = |failure| match failure {
        Failure::Refused(refusal) => NodeState::Refused(refusal),
        Failure::Unreachable(reason) => NodeState::Unreachable(reason),
    };
    let connected = match within(2 * options.connect_timeout, runtime, client::connect(options)).await {
        Some(Ok(connected)) => connected,
        Some(Err(Failure::Unreachable(_))) if hangs_up_at_hello(options, runtime).await => {
            return Probe { state: NodeState::Refused(ServerRefusal::Proxy), ..probe };
        }
        Some(Err(failure)) => return Probe { state: failed(failure), ..probe },
        None => return probe,
    };
    match patiently(options, runtime, find(options, &connected, identity, index, &mut probe.survey)).await {
        Some(Ok((welcome, members))) => {
            probe.members = members;
            probe.state = match patiently(options, runtime, trial::run(&connected.client, identity)).await {
                Some(Ok(trial)) => {
                    probe.survey.trial = trial;
                    NodeState::Ready(welcome)
                }
                Some(Err(failure)) => failed(failure),
                None => return probe,
            };
        }
        Some(Err(failure)) => {
            probe.state = failed(failure);
            let trial = patiently(options, runtime, trial::run(&connected.client, identity)).await;
            probe.survey.trial.denied = trial.and_then(Result::ok).unwrap_or_default().denied;
        }
        None => return probe,
    }
    let expiry = in_time(options, runtime, certificate::expiry(options)).await.flatten();
    probe.survey.certificate_left_s = expiry.map(|expiry| {
        let now = runtime.clock.wall_unix_ms() / 1_000;
        i64::try_from(expiry).unwrap_or(i64::MAX).saturating_sub(i64::try_from(now).unwrap_or(i64::MAX))
    });
    patiently(options, runtime, survey::fill(&mut probe.survey, &connected.client, runtime)).await;
    probe.survey.is_open = options.password.is_some() && answers_without_password(options, runtime).await;
    probe
}

/// Whether the server answers a PING, and closes the connection at a HELLO, as twemproxy does.
async fn hangs_up_at_hello(options: &RedisOptions, runtime: &Runtime) -> bool {
    let exchange = async {
        let NodeServer::Tcp { host, port } = &options.address.server else { return None };
        let mut stream = BufReader::new(TcpStream::connect((host.as_str(), *port)).await.ok()?);
        let mut ask = async |request: &[u8]| {
            let mut line = Vec::new();
            stream.write_all(request).await.ok()?;
            // An error here is a reset connection.
            let _ = (&mut stream).take(1_000).read_until(b'\n', &mut line).await;
            Some(line)
        };
        let pong = ask(b"*1\r\n$4\r\nPING\r\n").await?;
        let is_redis = pong.starts_with(b"+PONG") || pong.starts_with(b"-NOAUTH");
        Some(is_redis && ask(b"*2\r\n$5\r\nHELLO\r\n$1\r\n3\r\n").await?.is_empty())
    };
    !options.address.tls && in_time(options, runtime, exchange).await.flatten() == Some(true)
}

async fn answers_without_password(options: &RedisOptions, runtime: &Runtime) -> bool {
    let live = LiveCredentials { password: None, ..options.live.clone() };
    let anonymous = RedisOptions { username: None, password: None, live, ..options.clone() };
    let Ok(connected) = client::connect(&anonymous).await else { return false };
    matches!(in_time(options, runtime, client::ping(&connected.client)).await, Some(Ok(())))
}

/// The result of a trial connection.
pub struct Login {
    /// Why it failed.
    pub failure: Option<String>,
    /// When the server's certificate expires, if that could be read.
    pub certificate_expiry_unix_s: Option<u64>,
}

/// Tries a new connection with the current password and certificates.
pub async fn login(options: &RedisOptions, runtime: &Runtime) -> Login {
    let failure = client::connect(options).await.err().map(|failure| match failure {
        Failure::Refused(refusal) => refusal.to_string(),
        Failure::Unreachable(reason) => reason.to_string(),
    });
    let certificate_expiry_unix_s = in_time(options, runtime, certificate::expiry(options)).await.flatten();
    Login { failure, certificate_expiry_unix_s }
}

/// Reads what a server has of majorityd.
///
/// # Errors
/// Why a daemon can't reach or use the server.
pub async fn content(options: &RedisOptions, runtime: &Runtime) -> Result<ServerContent, String> {
    let connected = client::connect(options).await;
    let read = async {
        let connected = connected?;
        let client = &connected.client;
        let (found, _) = client::inspect(client, options.assume_noeviction).await?;
        handshake::inspect(&found).map_err(Failure::Refused)?;
        let now_us = client::time_us(client).await?;
        let values = client::get_all(client, ServerContent::KEYS).await?;
        let run_id = found.run_id.unwrap_or_default();
        let replication_id = found.replication_id.unwrap_or_default();
        let content = ServerContent::of(run_id, &replication_id, now_us, values);
        if let Some(record) = client::format4_node(client).await? {
            format4::judge(&record, content.members.is_some()).map_err(Failure::Refused)?;
        }
        Ok(content)
    };
    patiently(options, runtime, read).await.ok_or("it does not answer in time")?.map_err(|failure| {
        match failure {
            Failure::Refused(refusal) => refusal.to_string(),
            Failure::Unreachable(reason) => reason.to_string(),
        }
    })
}

async fn in_time<T>(options: &RedisOptions, runtime: &Runtime, work: impl Future<Output = T>) -> Option<T> {
    within(options.connect_timeout, runtime, work).await
}

/// For a series of up to 30 questions to a server that has just answered. It may be far away.
async fn patiently<T>(options: &RedisOptions, runtime: &Runtime, work: impl Future<Output = T>) -> Option<T> {
    within(options.connect_timeout + 12 * options.call_timeout, runtime, work).await
}

async fn within<T>(limit: Duration, runtime: &Runtime, work: impl Future<Output = T>) -> Option<T> {
    let timer = runtime.sleep(limit);
    futures::pin_mut!(work);
    match future::select(work, timer).await {
        Either::Left((done, _)) => Some(done),
        Either::Right(_) => None,
    }
}

async fn find(
    options: &RedisOptions,
    connected: &Connected,
    identity: &DaemonIdentity,
    index: NodeIndex,
    survey: &mut Survey,
) -> Result<(Welcome, Option<Record>), Failure> {
    let client = &connected.client;
    let (found, _) = client::inspect(client, options.assume_noeviction).await?;
    handshake::inspect(&found).map_err(Failure::Refused)?;
    let version = found.version();
    let run = found.run_id.unwrap_or_default() + &found.replication_id.unwrap_or_default();
    let members = client::get(client, keyspace::MEMBERS_KEY).await?;
    let earlier = client::format4_node(client).await?;
    if let Some(record) = &earlier {
        format4::judge(record, members.is_some()).map_err(Failure::Refused)?;
    }
    survey.leftover =
        earlier.and_then(|record| format4::format_of(&record)).filter(|format| *format < FORMAT);
    let (incarnation, cluster) = match client::get(client, keyspace::NODE_KEY).await? {
        None => (None, None),
        // The record is from a daemon that never founded a cluster, and the next handshake replaces
        // it.
        Some(record) if members.is_none() && handshake::is_blank(&record) => (None, None),
        Some(record) => {
            let known = handshake::recorded(identity, index, &record).map_err(Failure::Refused)?;
            survey.merged = (!known.serving).then_some(known.merged);
            // After a restart, a handshake would remove the incarnation id.
            (known.incarnation.filter(|_| known.run == run), known.cluster)
        }
    };
    let now_us = client::time_us(client).await?;
    let members = members.and_then(|raw| wire::decode_record(&raw, now_us).ok());
    Ok((Welcome { version: version.into(), run: run.into(), incarnation, cluster }, members))
}
