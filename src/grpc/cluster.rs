//! `ClusterService`, over [`Observer`](crate::consensus::Observer). It works without a quorum, and on a daemon
//! with too many calls.

use std::time::Duration;

use futures::StreamExt;
use subtle::ConstantTimeEq as _;
use tonic::Status;

use super::call::{Call, StreamCall};
use super::fields::{Fields, ValidationLimits, WIRE_SECONDS_MAX, duration, timestamp};
use super::handler::Events;
use super::status::{ServiceError, bounded};
use super::violation::Invalid;
use crate::client::reason::{Reason, Retry};
use crate::config::NodeAddress;
use crate::consensus::{
    ClusterEvent, ClusterStatus, DaemonFacts, EventKind, JoinProgress, LevelStatus, MemberState, NodeChange,
    NodeConnection, NodeStatus, Pace, ResizeError,
};
use crate::proto::v1;
use crate::security::access::bearer;
use crate::types::level::Level;

/// Most outdated daemons in a status.
const OUTDATED_MAX: usize = 100;
/// Events of a status if the request has no number: about a screen of them.
const EVENTS_DEFAULT: usize = 20;
/// Most events of a status: as many as a daemon keeps. The answer stays far below 4 MiB.
const EVENTS_MAX: usize = 256;
/// Shortest time between two messages of a `WatchStatus`: people read them.
const INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Time between two messages if the request has none.
const INTERVAL_DEFAULT: Duration = Duration::from_secs(1);
/// Longest time between two messages: a longer one would be of no use.
const INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// The status of the cluster, as this daemon sees it.
pub async fn get_status(
    call: Call<'_>,
    request: v1::GetStatusRequest,
) -> Result<v1::GetStatusResponse, Status> {
    let status = cluster_status(&call.api.observer.requested_status(), events_max(request.events_max));
    Ok(v1::GetStatusResponse { status: Some(status) })
}

/// The status, and each change.
pub fn watch_status(
    call: &StreamCall,
    request: v1::WatchStatusRequest,
) -> Result<Events<v1::WatchStatusResponse>, Status> {
    let (events_max, min_interval) = call.api.parse(request, parse_watch_status)?;
    let events = call.api.observer.clone().watch(min_interval).map(move |status| {
        Ok(v1::WatchStatusResponse { status: Some(cluster_status(&status, events_max)), heartbeat: None })
    });
    Ok(call.until_stopping(events))
}

/// Founds a new cluster without waiting for an earlier one.
pub async fn bootstrap_cluster(
    call: Call<'_>,
    _: v1::BootstrapClusterRequest,
) -> Result<v1::BootstrapClusterResponse, Status> {
    let ended_wait = call.api.observer.bootstrap().await.map_err(|error| error.status(Retry::Safe))?;
    Ok(v1::BootstrapClusterResponse { ended_wait })
}

/// Succeeds if the cluster has the latest level. This version serves no other, so the call has nothing to raise.
pub async fn upgrade_cluster(
    call: Call<'_>,
    _: v1::UpgradeClusterRequest,
) -> Result<v1::UpgradeClusterResponse, Status> {
    let Level(level) = call.api.observer.served_level().map_err(|error| error.status(Retry::Safe))?;
    Ok(v1::UpgradeClusterResponse { level, previous_level: level })
}

/// Begins to add, remove or replace a server.
pub async fn resize_cluster(
    call: Call<'_>,
    request: v1::ResizeClusterRequest,
) -> Result<v1::ResizeClusterResponse, Status> {
    check_redis_password(&call, &request).map_err(|error| error.status(Retry::Safe))?;
    let started = match [&*request.add, &*request.remove]
        .map(|address| Some(address).filter(|address| !address.is_empty()))
    {
        [None, None] => {
            Err(ResizeError::Address { field: "add", rule: "is missing: set `add`, `remove` or both".into() })
        }
        [add, remove] => call.api.observer.resize(add, remove, call.deadline()).await,
    };
    let started = started.map_err(|error| error.status(Retry::Safe))?;
    let [added, removed] = [started.added, started.removed].map(|node| node.map(|node| node.0.into()));
    let outdated_daemons = started.outdated.iter().map(|daemon| bounded(daemon)).collect();
    Ok(v1::ResizeClusterResponse { added, removed, outdated_daemons })
}

/// Daemons log in to a new server, which the caller may have set up to learn their password. So a caller that no
/// access rule names must know that password already.
fn check_redis_password(call: &Call<'_>, request: &v1::ResizeClusterRequest) -> Result<(), ResizeError> {
    let Some(password) = &call.api.redis_password else { return Ok(()) };
    if request.add.is_empty() || call.caller.authenticated_identity().is_some() {
        return Ok(());
    }
    // Hashes have one length, so the time reveals nothing about the password.
    let expected = bearer::hash(password.borrow().expose());
    if expected.ct_eq(&bearer::hash(&request.redis_password)).into() {
        return Ok(());
    }
    let state = if request.redis_password.is_empty() { "missing" } else { "wrong" };
    let problem = format!(
        "the Redis password is {state}. Daemons send it to a new server, so you must know it: pass it with \
         --redis-password-file (redis_password in the API), or call as an identity of access.file with the \
         permission admin on the cluster"
    );
    // The address may have a password, too.
    let location =
        NodeAddress::parse(&request.add).map_or("this server".to_owned(), |address| address.location());
    Err(ResizeError::Unfit { location, problem })
}

/// How many events the answer may have.
fn events_max(asked: Option<u32>) -> usize {
    asked.map_or(EVENTS_DEFAULT, |asked| usize::try_from(asked).unwrap_or(usize::MAX).min(EVENTS_MAX))
}

/// Most events in a message, and the time between two messages.
fn parse_watch_status(
    request: v1::WatchStatusRequest,
    limits: &ValidationLimits,
) -> Result<(usize, Duration), Invalid> {
    let mut fields = Fields::new(limits);
    let interval = fields.duration("min_interval", Reason::InvalidInterval, request.min_interval.as_ref());
    let interval = interval.map(|asked| asked.unwrap_or(INTERVAL_DEFAULT).clamp(INTERVAL_MIN, INTERVAL_MAX));
    fields.finish(interval.map(|interval| (events_max(request.events_max), interval)))
}

/// The status of the cluster, with at most `events_max` of the latest events.
fn cluster_status(status: &ClusterStatus, events_max: usize) -> v1::ClusterStatus {
    let events = &status.events[status.events.len().saturating_sub(events_max)..];
    v1::ClusterStatus {
        cluster: status.daemon.cluster.clone(),
        node_count: count(status.size.nodes()),
        quorum: count(status.size.quorum()),
        counting: count(status.counting),
        serves: status.serves,
        grants_locks: status.grants,
        tolerates: Some(v1::Tolerance {
            stops: count(status.tolerates.stops),
            memory_losses: count(status.tolerates.data_losses),
        }),
        summary: bounded(&status.summary),
        nodes: status.nodes.iter().map(node_status).collect(),
        events: events.iter().map(cluster_event).collect(),
        daemon: Some(daemon_status(&status.daemon)),
        level: status.level.as_ref().map(cluster_level),
        outdated_addresses: status.outdated_addresses.clone(),
        ttl_max_advice: status.ttl_max_advice.clone(),
    }
}

fn cluster_level(level: &LevelStatus) -> v1::ClusterLevel {
    v1::ClusterLevel {
        level: level.level.0,
        supported: Level::LATEST.0,
        outdated_daemons: level.outdated.iter().take(OUTDATED_MAX).map(|daemon| bounded(daemon)).collect(),
        daemons_unknown: None,
    }
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn node_status(node: &NodeStatus) -> v1::NodeStatus {
    v1::NodeStatus {
        index: node.index.0.into(),
        address: bounded(&node.address),
        connection: connection_state(node.connection).into(),
        member: member_state(node.listed).into(),
        change: node.change.map(|change| match change {
            NodeChange::Adding => v1::NodeChange::Adding.into(),
            NodeChange::Removing => v1::NodeChange::Removing.into(),
        }),
        counts: node.counts,
        unstable: node.is_unstable.then_some(true),
        stalled: (node.pace != Pace::Steady).then_some(true),
        slow: (node.pace == Pace::Slow).then_some(true),
        problem: node.problem.as_deref().map(bounded).unwrap_or_default(),
        has_listed_memory: node.has_listed_incarnation,
        join: node.join.as_ref().map(join_progress),
        missed_records: node.missed,
        round_trip: node.figures.map(|figures| duration(figures.round_trip)),
        clock_offset: node.figures.map(|figures| signed_micros(figures.clock_offset_us)),
        measure_time: node.figures.map(|figures| timestamp(figures.measured_unix_ms)),
        server_version: node.version.as_deref().unwrap_or_default().chars().take(64).collect(),
    }
}

fn connection_state(connection: NodeConnection) -> v1::ConnectionState {
    match connection {
        NodeConnection::Unreachable => v1::ConnectionState::Unreachable,
        NodeConnection::Refused => v1::ConnectionState::Refused,
        NodeConnection::Ready => v1::ConnectionState::Ready,
    }
}

fn member_state(listed: Option<MemberState>) -> v1::MemberState {
    match listed {
        None => v1::MemberState::Unknown,
        Some(MemberState::Member) => v1::MemberState::Member,
        Some(MemberState::Joining) => v1::MemberState::Joining,
        Some(MemberState::Out) => v1::MemberState::Out,
    }
}

fn join_progress(join: &JoinProgress) -> v1::JoinProgress {
    v1::JoinProgress {
        wiping: join.wiping,
        merged_records: join.merged,
        expected_records: join.expected,
        time_left: join.time_left.map(super::fields::duration),
    }
}

fn cluster_event(event: &ClusterEvent) -> v1::ClusterEvent {
    let kind = match event.kind {
        EventKind::Founded => v1::ClusterEventKind::Founded,
        EventKind::DataLost => v1::ClusterEventKind::MemoryLost,
        EventKind::Joined => v1::ClusterEventKind::Joined,
        EventKind::Resized => v1::ClusterEventKind::Resized,
        EventKind::PutOut => v1::ClusterEventKind::PutOut,
        EventKind::ClockJumped => v1::ClusterEventKind::ClockJumped,
        EventKind::Recovered => v1::ClusterEventKind::Recovered,
        EventKind::PossibleLoss => v1::ClusterEventKind::PossibleLoss,
    };
    v1::ClusterEvent {
        number: event.number,
        time: Some(timestamp(event.unix_ms)),
        kind: kind.into(),
        node: event.node.map(|node| node.0.into()),
        text: bounded(&event.text),
    }
}

fn daemon_status(daemon: &DaemonFacts) -> v1::DaemonStatus {
    let setting = |(key, value): &(String, String)| v1::Setting {
        key: key.clone(),
        value: bounded(&crate::telemetry::log::in_force(key, value)),
    };
    v1::DaemonStatus {
        version: daemon.version.to_owned(),
        proposer_id: daemon.proposer.to_string(),
        start_time: Some(timestamp(daemon.started_unix_ms)),
        settings: daemon.settings.iter().map(setting).collect(),
    }
}

/// Seconds and nanoseconds have the same sign.
fn signed_micros(micros: i64) -> prost_types::Duration {
    let nanos = i32::try_from(micros % 1_000_000).expect("a remainder of a million fits") * 1_000;
    prost_types::Duration { seconds: (micros / 1_000_000).clamp(-WIRE_SECONDS_MAX, WIRE_SECONDS_MAX), nanos }
}

#[cfg(test)]
mod tests {
    use super::super::fields::testing::{refused, wire};
    use super::*;
    use crate::consensus::{Figures, Tolerance};
    use crate::types::ids::NodeIndex;

    #[test]
    fn interval_of_a_status_watch_is_limited() {
        let asked = |min_interval| {
            let request = v1::WatchStatusRequest { min_interval, events_max: None, heartbeat_interval: None };
            parse_watch_status(request, &ValidationLimits::default()).map(|(_, interval)| interval)
        };
        assert_eq!(asked(None), Ok(Duration::from_secs(1)));
        assert_eq!(asked(wire(0, 0)), Ok(Duration::from_millis(100)));
        assert_eq!(asked(wire(2, 500_000_000)), Ok(Duration::from_millis(2_500)));
        assert_eq!(asked(wire(86_400, 0)), Ok(Duration::from_secs(3_600)));
        for bad in [wire(-1, 0), wire(0, -1), wire(1, -1), wire(0, 1_000_000_000)] {
            assert_eq!(refused(asked(bad)), [("min_interval", Reason::InvalidInterval)], "{bad:?}");
        }
        assert_eq!([None, Some(0), Some(30), Some(1_000)].map(events_max), [20, 0, 30, 256]);
    }

    #[test]
    fn cluster_status_is_converted() {
        use crate::types::ids::ProposerId;
        use crate::types::quorum::ClusterSize;
        let figures = Figures {
            round_trip: Duration::from_micros(1_500),
            clock_offset_us: -2_000_001,
            measured_unix_ms: 1_001,
        };
        let node = NodeStatus {
            change: None,
            index: NodeIndex(0),
            address: "redis://a:6379".into(),
            connection: NodeConnection::Ready,
            listed: Some(MemberState::Joining),
            counts: false,
            is_full: false,
            is_unstable: false,
            pace: Pace::Steady,
            joins: 0,
            problem: Some("ü".repeat(2_000)),
            has_listed_incarnation: Some(false),
            join: Some(JoinProgress::new(true, 3, None, None)),
            missed: 9,
            figures: Some(figures),
            version: Some("7.2.4".into()),
        };
        let event = |number| ClusterEvent {
            number,
            unix_ms: 2_000,
            kind: EventKind::PutOut,
            node: None,
            text: "gone".into(),
        };
        let daemon = DaemonFacts {
            cluster: "blue".into(),
            host: "web-1".into(),
            version: "1.2.3",
            proposer: ProposerId(255),
            started_unix_ms: 3_000,
            settings: vec![("cluster.name".into(), "blue".into())],
        };
        let status = ClusterStatus {
            outdated_addresses: None,
            ttl_max_advice: None,
            awaits_bootstrap: false,
            size: ClusterSize::new(1).unwrap(),
            counting: 0,
            serves: false,
            is_not_durable: false,
            grants: false,
            tolerates: Tolerance { stops: 0, data_losses: 0 },
            damaged: 0,
            summary: "not serving".into(),
            nodes: vec![node],
            events: vec![event(1), event(2), event(3)],
            level: Some(LevelStatus { level: Level(0), outdated: vec!["web-2 (version 0.1.0)".into()] }),
            daemon: std::sync::Arc::new(daemon),
        };
        let sent = cluster_status(&status, 2);
        assert_eq!((sent.cluster.as_str(), sent.node_count, sent.quorum), ("blue", 1, 1));
        let level = sent.level.unwrap();
        assert_eq!((level.level, level.supported, level.outdated_daemons.len()), (0, Level::LATEST.0, 1));
        let numbers: Vec<u64> = sent.events.iter().map(|event| event.number).collect();
        assert_eq!(numbers, [2, 3], "the latest, oldest first");
        assert_eq!((sent.events[0].kind(), sent.events[0].node), (v1::ClusterEventKind::PutOut, None));
        let node = &sent.nodes[0];
        assert_eq!(
            (node.member(), node.connection()),
            (v1::MemberState::Joining, v1::ConnectionState::Ready)
        );
        assert_eq!(node.clock_offset, wire(-2, -1_000));
        assert_eq!((node.round_trip, node.missed_records), (wire(0, 1_500_000), 9));
        assert!(node.problem.len() <= 1_024 && !node.problem.is_empty());
        let join = v1::JoinProgress { wiping: true, merged_records: 3, ..Default::default() };
        assert_eq!(node.join, Some(join));
        let daemon = sent.daemon.expect("a status has its daemon");
        assert_eq!((daemon.proposer_id.as_str(), daemon.settings.len()), ("00000000000000ff", 1));
        assert_eq!(signed_micros(i64::MIN).seconds, -WIRE_SECONDS_MAX);
    }
}
