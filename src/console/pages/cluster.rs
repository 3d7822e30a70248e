//! The cluster: nodes, daemons, events and the settings of this daemon.

use maud::{Html, html};

use super::{Frame, ago, span};
use crate::consensus::{
    ClusterEvent, ClusterInventory, ClusterStatus, EventKind, MemberState, NodeConnection, NodeStatus, Pace,
};
use crate::console::health::{Health, Level};

/// The latest events on the page.
const EVENTS_SHOWN: usize = 50;

pub(in crate::console) fn cluster(
    frame: &Frame,
    status: &ClusterStatus,
    is_stopping: bool,
    inventory: Option<&ClusterInventory>,
) -> Html {
    let daemon = &status.daemon;
    html! {
        (health(&Health::of(status, is_stopping)))
        section { h2 { "Nodes" } (nodes(&status.nodes)) }
        section {
            h2 { "Daemons" }
            @match inventory {
                Some(inventory) => (daemons(frame, status, inventory)),
                None => p.empty { "The daemons can't be listed without a majority of nodes." },
            }
        }
        section { h2 { "Events" } (events(&status.events, EVENTS_SHOWN, frame.now_unix_ms)) }
        section {
            h2 { "This daemon" }
            p {
                "Version " (daemon.version) " on " (daemon.host) ", started " (ago(daemon.started_unix_ms, frame.now_unix_ms))
                ". Other daemons may see the cluster differently."
            }
            details #settings {
                summary { "Settings" }
                div.scroll { table { tbody { @for (name, value) in &daemon.settings {
                    tr { td { (name) } td { code { (crate::telemetry::log::in_force(name, value)) } } }
                } } } }
            }
            p.note { a href="metrics" { "/metrics" } " " a href="readyz" { "/readyz" } " " a href="livez" { "/livez" } }
        }
    }
}

pub(super) fn health(health: &Health) -> Html {
    let (class, title) = match health.level {
        Level::Good => ("good", "The cluster is healthy"),
        Level::Warning => ("warning", "The cluster needs attention"),
        Level::Bad => ("bad", "The cluster can't serve all calls"),
    };
    html! {
        section.health.(class) {
            h1 { (title) }
            p { (health.summary) }
            @if let Some(what) = health.if_one_fails { p { (what) } }
            @if !health.to_do.is_empty() {
                h2 { "What to look at" }
                ul { @for item in &health.to_do { li { (item) } } }
            }
        }
    }
}

fn nodes(nodes: &[NodeStatus]) -> Html {
    html! {
        div.scroll { table {
            thead { tr {
                th { "Node" } th { "Available" } th { "State" } th.number { "Round trip" } th.number { "Clock offset" }
                th.number { "Changes to catch up" } th { "Version" } th { "Problem" }
            } }
            tbody { @for node in nodes { tr {
                td { (node.index) ": " (node.address) }
                td { @if node.counts { span.good { "yes" } } @else { span.bad { "no" } } }
                td { (connection(node)) ", " (member_state(node)) }
                td.number { (node.figures.map_or("–".to_owned(), |figures| format!("{:.2} ms", figures.round_trip.as_secs_f64() * 1e3))) }
                td.number { (node.figures.map_or("–".to_owned(), |figures| format!("{:+.1} ms", figures.clock_offset_us as f64 / 1e3))) }
                td.number { (node.missed) }
                td { (node.version.as_deref().unwrap_or("–")) }
                td { (node.problem.as_deref().unwrap_or("")) }
            } } }
        } }
    }
}

fn connection(node: &NodeStatus) -> &'static str {
    match node.connection {
        NodeConnection::Refused => "refused",
        NodeConnection::Unreachable | NodeConnection::Ready if node.pace == Pace::Slow => "slow",
        NodeConnection::Ready => "connected",
        NodeConnection::Unreachable => "unreachable",
    }
}

/// State in the member list, and progress of a join.
fn member_state(node: &NodeStatus) -> String {
    let state = match node.listed {
        Some(MemberState::Member) => "member",
        Some(MemberState::Joining) => "joining",
        Some(MemberState::Out) => "out",
        None => "unknown",
    };
    match node.join {
        Some(join) if join.wiping => format!("{state}, deleting old data"),
        Some(join) => {
            let left =
                join.time_left.map(|left| format!(", about {} left", humantime::format_duration(left)));
            format!("{state}, {} records copied{}", join.merged, left.unwrap_or_default())
        }
        None => state.to_owned(),
    }
}

fn daemons(frame: &Frame, status: &ClusterStatus, inventory: &ClusterInventory) -> Html {
    let more = inventory.daemon_count.saturating_sub(inventory.daemons.len() as u64);
    html! {
        div.scroll { table {
            thead { tr { th { "Host" } th { "Version" } th { "Started" } th { "Last report" } th { "Id" } } }
            tbody { @for (daemon, reported) in &inventory.daemons { tr {
                td { (daemon.host) @if daemon.proposer == status.daemon.proposer { " (this one)" } }
                td { (daemon.version) }
                td { (ago(daemon.started_unix_ms, frame.now_unix_ms)) }
                td { @if reported.is_zero() { "now, or standing by" } @else { (span(*reported)) " ago" } }
                td { code { (daemon.proposer) } }
            } } }
        } }
        @if more > 0 { p.note { "And " (more) " more." } }
        p.note { "Daemons report every second. One that has stopped disappears after an hour." }
    }
}

/// The latest events, the latest first.
pub(super) fn events(events: &[ClusterEvent], most: usize, now_unix_ms: u64) -> Html {
    html! {
        @if events.is_empty() { p.empty { "This daemon has seen no events yet." } }
        @else {
            div.scroll { table { tbody { @for event in events.iter().rev().take(most) { tr {
                td.when { (ago(event.unix_ms, now_unix_ms)) }
                td.kind.bad[event.kind == EventKind::PossibleLoss] { (event_name(event.kind)) }
                td { @if let Some(node) = event.node { "node " (node) } }
                td { (event.text) }
            } } } } }
        }
    }
}

fn event_name(kind: EventKind) -> &'static str {
    match kind {
        EventKind::Founded => "founded",
        EventKind::DataLost => "restarted or lost data",
        EventKind::Joined => "joined",
        EventKind::Resized => "resized",
        EventKind::PutOut => "put out",
        EventKind::ClockJumped => "clock jumped",
        EventKind::Recovered => "recovered",
        EventKind::PossibleLoss => "possible loss",
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::testing::{ODD, check, frame, node, status};
    use super::super::{Tab, page};
    use super::*;
    use crate::consensus::{JoinProgress, KnownDaemon};
    use crate::types::ids::{NodeIndex, ProposerId};

    #[test]
    fn cluster_page_shows_nodes_daemons_and_latest_events() {
        let frame = frame(Tab::Cluster);
        let event = |number| ClusterEvent {
            number,
            unix_ms: 1_000,
            kind: EventKind::PossibleLoss,
            node: Some(NodeIndex(0)),
            text: ODD.into(),
        };
        let joining = NodeStatus {
            join: Some(JoinProgress::new(false, 1234, None, None)),
            problem: Some(ODD.into()),
            ..node(0)
        };
        let status = ClusterStatus { nodes: vec![joining], events: (0..60).map(event).collect(), ..status() };
        let daemon = |id| KnownDaemon {
            servers: Vec::new(),
            proposer: ProposerId(id),
            host: ODD.into(),
            version: "0.1.0".into(),
            started_unix_ms: 1_000,
            level: Default::default(),
        };
        let daemons = [7, 8].map(|id| (daemon(id), Duration::from_secs(1))).into();
        let inventory = ClusterInventory { locks: 0, keys: 0, queues: 0, daemon_count: 5, daemons };
        let text =
            page(&frame, "Cluster", &html! {}, Some(&cluster(&frame, &status, false, Some(&inventory))));
        check(&text);
        for part in ["1234 records copied", "1.50 ms", "-250.0 ms", "(this one)", "And 3 more", "60 s ago"] {
            assert!(text.contains(part), "{part}: {text}");
        }
        assert_eq!(text.matches("possible loss").count(), EVENTS_SHOWN);
    }
}
