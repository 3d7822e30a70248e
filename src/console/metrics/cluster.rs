//! Metrics of the cluster as this daemon sees it: the quorum, each node, and events.

use std::fmt;

use super::page::{Labels, Page, label, with};
use super::{MetricSources, process};
use crate::consensus::connections::NodeLink;
use crate::consensus::{ClusterStatus, EventKind, Figures, MemberState, NodeConnection, NodeStatus};
use crate::telemetry::access::AccessMeter;
use crate::telemetry::counters::NodeMeter;

pub(super) fn write(page: &mut Page<'_>, sources: &MetricSources) -> fmt::Result {
    let status = sources.observer.status();
    write_daemon(page, &status)?;
    write_quorum(page, &status)?;
    write_nodes(page, &status.nodes)?;
    write_logins(page, &status.nodes, &sources.calls.access)?;
    write_queues(page, &sources.cluster.batchers())?;
    write_servers(page, &sources.cluster.batchers())?;
    let help = "Delays of a timer of this daemon. They grow while it lacks processor time or is paused.";
    let lag = sources.cluster.lag.lock().total();
    page.seconds("majorityd_timer_lag_seconds", help, Some(lag.as_secs_f64()))?;
    let count = |kind| (label("kind", event_name(kind)), sources.cluster.history.count(kind));
    let help = "Events of the cluster that this daemon has seen, by kind.";
    page.counters("majorityd_cluster_events", help, EventKind::ALL.map(count))?;
    let (last_second, unknown) = sources.cluster.history.possible_losses();
    let losses = [(label("extent", "last_second"), last_second), (label("extent", "unknown"), unknown)];
    page.counters(
        "majorityd_cluster_possible_losses",
        "The events possible_loss, by how much may be lost.",
        losses,
    )
}

fn write_daemon(page: &mut Page<'_>, status: &ClusterStatus) -> fmt::Result {
    let build = label("version", status.daemon.version);
    page.gauges("majorityd_build_info", "Version of this daemon. Always 1.", [(build, 1.0)])?;
    let started = status.daemon.started_unix_ms as f64 / 1_000.0;
    page.gauge("majorityd_start_time_seconds", "Start time of this daemon in Unix seconds.", started)?;
    process::write(page, started)
}

fn write_quorum(page: &mut Page<'_>, status: &ClusterStatus) -> fmt::Result {
    let nodes = status.size.nodes();
    let quorum = status.size.quorum();
    let counting = status.counting;
    page.gauge("majorityd_cluster_nodes", "Number of nodes in the cluster.", nodes as f64)?;
    page.gauge("majorityd_cluster_quorum", "Number of nodes needed for a quorum.", quorum as f64)?;
    page.gauge(
        "majorityd_cluster_counting",
        "Number of available nodes: connected members that have neither restarted nor lost data.",
        counting as f64,
    )?;
    let help =
        "Available nodes beyond the quorum. 0: one more failure stops the service. Negative: no quorum.";
    page.gauge("majorityd_cluster_quorum_margin", help, counting as f64 - quorum as f64)?;
    let help = "Number of further nodes that may restart or lose data before acknowledged data may be lost.";
    page.gauge("majorityd_cluster_memory_margin", help, status.tolerates.data_losses as f64)?;
    let help =
        "Registers with a damaged record that is not repaired yet. Restart no node while there are any.";
    page.gauge("majorityd_cluster_damaged_registers", help, status.damaged as f64)?;
    page.gauge(
        "majorityd_cluster_serves",
        "1 while a quorum is available, has free memory and is durable, so every call can be served.",
        f64::from(status.serves),
    )?;
    let help = "1 while calls that add data are refused, and only because too few nodes sync each write.";
    page.gauge("majorityd_cluster_not_durable", help, f64::from(status.is_not_durable))?;
    let help = "1 while new leases are granted. 0 without a quorum, or while a new or recovered cluster waits for old leases to expire.";
    page.gauge("majorityd_cluster_grants", help, f64::from(status.grants))
}

fn write_nodes(page: &mut Page<'_>, nodes: &[NodeStatus]) -> fmt::Result {
    let info = nodes.iter().map(|node| {
        let labels = with(&of(node), "address", &node.address);
        (with(&labels, "version", node.version.as_deref().unwrap_or("")), 1.0)
    });
    page.gauges("majorityd_node_info", "Address and server version of the node. Always 1.", info)?;
    let connections = |node| states(node, &CONNECTIONS, |is| node.connection == is);
    let help = "State of the connection to the node: 1 for the current state, 0 for the others.";
    page.gauges("majorityd_node_connection", help, nodes.iter().flat_map(connections))?;
    let listed = |node| states(node, &LISTED, |is| node.listed == is);
    let help = "State of the node in the member list: 1 for the current state, 0 for the others.";
    page.gauges("majorityd_node_member", help, nodes.iter().flat_map(listed))?;
    let counts = nodes.iter().map(|node| (of(node), f64::from(node.counts)));
    page.gauges("majorityd_node_counts", "1 while the node is available.", counts)?;

    let figures = |figure: fn(&Figures) -> f64| {
        nodes.iter().filter_map(move |node| Some((of(node), figure(node.figures.as_ref()?))))
    };
    let help = "Round trip time of the latest batch.";
    page.gauges("majorityd_node_round_trip_seconds", help, figures(|f| f.round_trip.as_secs_f64()))?;
    let help = "How far the node's clock is ahead of this machine's. Accurate to half the round trip time.";
    page.gauges("majorityd_node_clock_offset_seconds", help, figures(|f| f.clock_offset_us as f64 / 1e6))?;
    let missed = nodes.iter().map(|node| (of(node), node.missed as f64));
    page.gauges(
        "majorityd_node_missed_registers",
        "Registers with a change that the node is known to have missed.",
        missed,
    )?;
    let joins = nodes.iter().map(|node| (of(node), node.joins));
    page.counters(
        "majorityd_node_joins",
        "Joins of the node that this daemon has seen begin, at any daemon.",
        joins,
    )?;
    let merged = nodes.iter().filter_map(|node| Some((of(node), node.join?.merged as f64)));
    let help = "Records copied so far to the joining node. Only present on the daemon that runs the join.";
    page.gauges("majorityd_node_join_records", help, merged)
}

/// Trial connections pause while a node is unreachable, so their last result says nothing then.
fn write_logins(page: &mut Page<'_>, nodes: &[NodeStatus], access: &AccessMeter) -> fmt::Result {
    let fails = access.login_fails();
    let reached = nodes.iter().filter(|node| node.connection != NodeConnection::Unreachable);
    let logins = reached.filter_map(|node| Some((of(node), f64::from(*fails.get(&node.index.0)?))));
    let help =
        "1 if the latest trial connection to the node failed, with the current password and certificates.";
    page.gauges("majorityd_node_login_fails", help, logins)
}

fn write_queues(page: &mut Page<'_>, batchers: &[NodeLink]) -> fmt::Result {
    let node = |batcher: &NodeLink| label("node", batcher.node().index());
    let batches = batchers.iter().map(|batcher| (node(batcher), batcher.meter().batches.snapshot()));
    page.histograms(
        "majorityd_node_batch_seconds",
        "Duration of batches, also of those that timed out.",
        batches,
    )?;
    let stalls = batchers.iter().map(|batcher| (node(batcher), batcher.meter().stalls.get()));
    page.counters(
        "majorityd_node_stalls",
        "Times that the node needed over half a second for a batch.",
        stalls,
    )?;
    let connects = batchers.iter().map(|batcher| (node(batcher), batcher.node().connects()));
    page.counters("majorityd_node_connects", "Connections to the node that passed the handshake.", connects)?;
    let sizes = batchers.iter().map(|batcher| (node(batcher), batcher.meter().operations.snapshot()));
    page.histograms("majorityd_node_batch_operations", "Number of operations per batch.", sizes)?;
    let outcomes = batchers.iter().flat_map(|batcher| outcomes(&node(batcher), batcher.meter()));
    page.counters("majorityd_node_operations", "Operations for the node, by outcome.", outcomes)?;
    let queued = batchers.iter().map(|batcher| (node(batcher), batcher.queued() as f64));
    page.gauges("majorityd_node_operations_queued", "Operations waiting to be sent to the node.", queued)?;
    let max = crate::types::limits::OPERATIONS_QUEUED_MAX as f64;
    let help = "Maximum number of operations waiting for one node. Further ones are refused.";
    page.gauge("majorityd_node_operations_queued_max", help, max)
}

/// The figures of the servers that answer inspections. Old figures could silence an alert, or keep one firing.
fn write_servers(page: &mut Page<'_>, batchers: &[NodeLink]) -> fmt::Result {
    let each = |figure: fn(&NodeLink) -> Option<u64>| {
        let inspected = batchers.iter().filter(|link| link.node().is_inspected());
        inspected.filter_map(move |link| Some((label("node", link.index()), figure(link)?)))
    };
    let mut gauges =
        |name, help, figure| page.gauges(name, help, each(figure).map(|(node, it)| (node, it as f64)));
    gauges("majorityd_node_memory_used_bytes", "Memory that the server uses.", |link| {
        Some(link.node().memory_use()?.used)
    })?;
    let help =
        "The server's maxmemory. Absent without one, or if it makes room by evicting other programs' keys.";
    gauges("majorityd_node_memory_max_bytes", help, |link| {
        link.node().memory_use().filter(|it| !it.can_evict)?.max
    })?;
    let help = "1 if the server's latest write, rewrite or snapshot has failed.";
    gauges("majorityd_node_disk_fails", help, |link| Some(link.node().disk_state()?.has_failed.into()))?;
    gauges("majorityd_node_aof_bytes", "Size of the server's append-only files.", |link| {
        link.node().disk_state()?.aof_bytes
    })?;
    let help = "Times that the server went on writing although an fsync had taken two seconds.";
    page.counters(
        "majorityd_node_delayed_fsyncs",
        help,
        each(|link| link.node().disk_state()?.delayed_fsyncs),
    )
}

fn outcomes(node: &Labels, meter: &NodeMeter) -> [(Labels, u64); 4] {
    let NodeMeter { answered, gated, unsent, lost, .. } = meter;
    [("answered", answered), ("gated", gated), ("unsent", unsent), ("lost", lost)]
        .map(|(outcome, count)| (with(node, "outcome", outcome), count.get()))
}

const CONNECTIONS: [(&str, NodeConnection); 3] = [
    ("ready", NodeConnection::Ready),
    ("refused", NodeConnection::Refused),
    ("unreachable", NodeConnection::Unreachable),
];
const LISTED: [(&str, Option<MemberState>); 4] = [
    ("member", Some(MemberState::Member)),
    ("joining", Some(MemberState::Joining)),
    ("out", Some(MemberState::Out)),
    ("unknown", None),
];

fn of(node: &NodeStatus) -> Labels {
    label("node", node.index)
}

/// One sample per state: 1 for the current state, 0 for the others.
fn states<T: Copy>(node: &NodeStatus, all: &[(&str, T)], is: impl Fn(T) -> bool) -> Vec<(Labels, f64)> {
    let sample = |(name, state): &(&str, T)| (with(&of(node), "state", name), f64::from(is(*state)));
    all.iter().map(sample).collect()
}

fn event_name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Founded => "founded",
        EventKind::DataLost => "memory_lost",
        EventKind::Joined => "joined",
        EventKind::Resized => "resized",
        EventKind::PutOut => "put_out",
        EventKind::ClockJumped => "clock_jumped",
        EventKind::Recovered => "recovered",
        EventKind::PossibleLoss => "possible_loss",
    }
}
