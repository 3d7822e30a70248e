//! What daemons report to a node about the others, and what it reports about itself: `report`,
//! `missed`, and the write counter.

use majorityd::node::keyspace::SEEN_KEY;
use majorityd::node::operation::{
    DutyOffer, ForgetRequest, Inventory, JoinState, NodeReport, PeerReport, Sighting,
};
use majorityd::node::wire::identity::decode_seen;

use super::*;

/// A report about one node.
fn news(node: usize, news: NodeReport) -> DaemonReport {
    let mut nodes = vec![NodeReport::default(); NODES];
    nodes[node] = news;
    DaemonReport { nodes, ..DaemonReport::default() }
}

fn nothing_new() -> DaemonReport {
    news(0, NodeReport::default())
}

const SECOND: Duration = Duration::from_secs(1);

pub(super) async fn report_ages_use_the_nodes_clock(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let reached = |node| news(node, NodeReport { reached: true, ..NodeReport::default() });
    let ages = async |report| -> Vec<u64> {
        let reported: Vec<PeerReport> = connection.report(report).await.nodes;
        reported.iter().map(|reported| reported.unreached.as_secs()).collect()
    };
    // Reports need neither a list nor an incarnation. For a node that was never reached, the time counts
    // from the first report.
    assert_eq!(ages(nothing_new()).await, [0, 0, 0]);
    subject.set_time(START + 10);
    assert_eq!(ages(reached(1)).await, [10, 0, 10]);
    subject.set_time(START + 15);
    assert_eq!(ages(reached(2)).await, [15, 5, 0]);
    assert_eq!(ages(nothing_new()).await, [15, 5, 0], "all times are kept");
    // A time in the future of a clock that was set back starts anew. Otherwise it would not count
    // until the clock had caught up.
    subject.set_time(START + 12);
    assert_eq!(ages(nothing_new()).await, [12, 2, 0]);
    subject.set_time(START - 100);
    assert_eq!(ages(nothing_new()).await, [0, 0, 0]);
    subject.set_time(START - 90);
    assert_eq!(ages(reached(0)).await, [0, 10, 10]);
    let connection = restarted(subject).await;
    subject.set_time(START - 80);
    let reported = connection.report(nothing_new()).await.nodes;
    assert_eq!(reported[1].unreached, 20 * SECOND, "also over a restart");
}

/// The report of a daemon that would go on duty if fewer than two are, and otherwise stand by.
fn offer(daemon: u64) -> DaemonReport {
    let duty = Some(DutyOffer { daemon: ProposerId(daemon), roster_size: 2, is_unused: true });
    DaemonReport { duty, daemon: daemon.to_string(), ..nothing_new() }
}

async fn read_reports(connection: &NodeConnection) -> ReportAnswer {
    match connection.run(Operation::ReadReports { is_gated: true }).await {
        Answer::Reported(reported) => reported,
        other => panic!("read_reports answered {other:?}"),
    }
}

pub(super) async fn roster_keeps_the_first_daemons_while_they_report(subject: &dyn Subject) {
    let connection = member(subject).await;
    for (second, daemon, expected) in [
        (100, 1, &[1][..]),
        (101, 2, &[1, 2]),
        (102, 3, &[1, 2]),
        (102, 2, &[1, 2]),
        (103, 3, &[2, 3]),
        // The clock was set back.
        (0, 4, &[4]),
    ] {
        subject.set_time(START + second);
        let reported = connection.report(offer(daemon)).await;
        assert_eq!(reported.roster, expected.iter().copied().map(ProposerId).collect::<Vec<_>>());
        assert_eq!(read_reports(&connection).await, reported);
    }
    subject.set_time(START + 3);
    assert_eq!(read_reports(&connection).await.roster, []);
}

pub(super) async fn daemon_in_standby_counts_as_running(subject: &dyn Subject) {
    let connection = member(subject).await;
    for daemon in 1..=3 {
        assert_eq!(connection.report(offer(daemon)).await.has_standby, daemon == 3);
    }
    for (second, ago) in [(60, 0), (80, 10)] {
        subject.set_time(START + second);
        let Answer::Inventory(inventory) = connection.run(Operation::Inventory { limit: 1 }).await else {
            panic!("no inventory")
        };
        assert_eq!(inventory.reported, [("3".to_owned(), ago * SECOND)]);
        assert_eq!(read_reports(&connection).await.has_standby, ago == 0);
    }
}

pub(super) async fn inventory_lists_daemons_that_reported_last(subject: &dyn Subject) {
    let connection = member(subject).await;
    let report = |daemon: &str| DaemonReport { daemon: daemon.into(), ..nothing_new() };
    for (second, daemon) in [(0, "old"), (3_000, "first"), (3_010, "second"), (3_020, "first"), (3_020, "")] {
        subject.set_time(START + second);
        connection.report(report(daemon)).await;
    }
    let held = Accept { listed: true, ..accept(lock("a"), ballot(1, 1), "x") };
    connection.run(Operation::Accept(Arc::new(held))).await;
    subject.set_time(START + 3_030);
    let inventory = async |limit| match connection.run(Operation::Inventory { limit }).await {
        Answer::Inventory(inventory) => inventory,
        other => panic!("inventory answered {other:?}"),
    };
    let reported: Vec<_> =
        [("second", 20), ("first", 10)].map(|(name, ago)| (name.into(), ago * SECOND)).into();
    let expected = Inventory { locks: 1, keys: 0, queues: 0, daemons: 3, reported: reported.clone() };
    assert_eq!(inventory(2).await, expected);
    assert_eq!(inventory(9).await.reported.len(), 3);
    // An hour after its last report, a daemon is forgotten.
    subject.set_time(START + 3_700);
    connection.report(report("new")).await;
    assert_eq!(inventory(9).await.daemons, 3);
}

pub(super) async fn highest_write_count_per_incarnation_is_kept(subject: &dyn Subject) {
    let connection = member(subject).await;
    let report = async |incarnation, writes| {
        let heard = NodeReport { reached: false, incarnation, writes, saved_writes: writes };
        let reported = connection.report(news(2, heard)).await.nodes;
        assert_eq!(
            (reported[0].incarnation, reported[0].writes, reported[1].incarnation),
            (None, 0, None),
            "the report is only about that node"
        );
        (reported[2].incarnation, reported[2].writes)
    };
    let (one, other) = (Some(Incarnation(1)), Some(Incarnation(u64::MAX)));
    assert_eq!(report(None, 7).await, (None, 0), "without an incarnation there is no count");
    assert_eq!(report(one, 5).await, (one, 5));
    assert_eq!(report(one, 3).await, (one, 5));
    assert_eq!(report(None, 0).await, (one, 5));
    assert_eq!(report(one, 9).await, (one, 9));
    assert_eq!(report(other, 2).await, (other, 2), "another incarnation has its own count");
    assert_eq!(report(other, 1).await, (other, 2));
    assert_eq!(report(other, 1 << 52).await, (other, 1 << 52));
}

pub(super) async fn highest_saved_count_is_kept(subject: &dyn Subject) {
    let connection = member(subject).await;
    let report = async |incarnation, writes, saved_writes| {
        let heard =
            NodeReport { reached: false, incarnation: Some(Incarnation(incarnation)), writes, saved_writes };
        let reported = connection.report(news(2, heard)).await.nodes[2];
        let Some(StoredValue::Bytes(raw)) = subject.dump().get(SEEN_KEY.as_bytes()).cloned() else {
            panic!("the report is stored")
        };
        let stored = decode_seen(&raw, 0).expect("it can be read")[2];
        assert_eq!((stored.writes, stored.saved_writes), (reported.writes, reported.saved_writes));
        (reported.writes, reported.saved_writes)
    };
    assert_eq!(report(1, 5, 5).await, (5, 5));
    assert_eq!(report(1, 8, 0).await, (8, 5));
    assert_eq!(report(1, 7, 7).await, (8, 7));
    assert_eq!(report(1, 9, 9).await, (9, 9));
    assert_eq!(report(2, 3, 0).await, (3, 0), "another incarnation has its own count");
}

pub(super) async fn short_report_changes_nothing_else(subject: &dyn Subject) {
    let connection = member(subject).await;
    let heard = NodeReport { reached: true, incarnation: Some(Incarnation(1)), writes: 5, saved_writes: 5 };
    connection.report(DaemonReport { nodes: vec![heard; NODES], ..DaemonReport::default() }).await;
    subject.set_time(START + 5);
    for nodes in [Vec::new(), vec![heard], vec![heard; NODES + 1]] {
        let reached = nodes.len();
        let reported = connection.report(DaemonReport { nodes, ..DaemonReport::default() }).await.nodes;
        // A report about more nodes comes from a cluster that has grown.
        assert_eq!(reported.len(), NODES.max(reached));
        for (i, reported) in reported.into_iter().enumerate() {
            let unreached = if i < reached { 0 } else { 5 };
            let expected = PeerReport {
                unreached: unreached * SECOND,
                incarnation: heard.incarnation,
                writes: 5,
                saved_writes: 5,
                notes: 0,
            };
            assert_eq!(reported, expected, "node {i}, {reached} in the report");
        }
    }
}

pub(super) async fn missed_writes_are_noted_until_repaired(subject: &dyn Subject) {
    let connection = member(subject).await;
    let note = |node: u8, names: &[&str]| {
        let missed = vec![(NodeIndex(node), names.iter().map(|name| lock(name)).collect())];
        DaemonReport { missed, ..nothing_new() }
    };
    let notes = async |report| -> Vec<u64> {
        connection.report(report).await.nodes.iter().map(|reported| reported.notes).collect()
    };
    let missed = |node, done: &[&str], limit| {
        let done = done.iter().map(|name| lock(name)).collect();
        Operation::Missed { node: NodeIndex(node), done, limit, from: 0 }
    };
    let names = |names: &[&str]| Answer::Names(names.iter().map(|name| format!("l:{name}")).collect());
    assert_eq!(notes(note(0, &["b", "a", "c"])).await, [3, 0, 0]);
    assert_eq!(notes(note(0, &["a"])).await, [3, 0, 0], "each key is noted once");
    assert_eq!(notes(note(2, &["a"])).await, [3, 0, 1]);
    assert_eq!(connection.run(missed(0, &[], 100)).await, names(&["a", "b", "c"]));
    assert_eq!(connection.run(missed(0, &[], 2)).await, names(&["a", "b"]));
    assert_eq!(connection.run(missed(1, &["a"], 100)).await, names(&[]));
    assert_eq!(connection.run(missed(0, &["a", "none"], 1)).await, names(&["b"]));
    assert_eq!(connection.run(missed(0, &["b", "c"], 0)).await, names(&[]));
    assert_eq!(notes(nothing_new()).await, [0, 0, 1], "notes are kept for each node");
    assert!(subject.dump().get(b"{majorityd}:n:0").is_none());
    for list in [Ballot::ZERO, ballot(7, 7)] {
        assert_eq!(connection.run_by(list, missed(2, &["a"], 1)).await, None);
    }
    assert_eq!(connection.run(missed(2, &[], 1)).await, names(&["a"]));
    // Several nodes in one report.
    let both = DaemonReport {
        missed: vec![(NodeIndex(0), vec![lock("x")]), (NodeIndex(1), vec![lock("x"), lock("y")])],
        ..nothing_new()
    };
    assert_eq!(notes(both).await, [1, 2, 1]);
}

pub(super) async fn notes_of_missed_writes_are_limited(subject: &dyn Subject) {
    const NOTES_MAX: u64 = 100_000;
    let connection = member(subject).await;
    let note = async |names: std::ops::Range<u64>| {
        let missed = vec![(NodeIndex(0), names.map(|i| lock(&format!("{i}"))).collect())];
        connection.report(DaemonReport { missed, ..nothing_new() }).await.nodes[0].notes
    };
    // In parts, because a busy machine can need over a minute for all of them.
    for first in (0..NOTES_MAX).step_by(5_000) {
        let end = (first + 5_000).min(NOTES_MAX - 1);
        assert_eq!(note(first..end).await, end);
    }
    assert_eq!(note(NOTES_MAX..NOTES_MAX + 5).await, NOTES_MAX);
    assert_eq!(note(NOTES_MAX + 5..NOTES_MAX + 6).await, NOTES_MAX);
    // A key that is already noted needs no space.
    assert_eq!(note(0..2).await, NOTES_MAX);
}

pub(super) async fn node_reports_progress_of_its_join(subject: &dyn Subject) {
    let connection = member(subject).await;
    let next = ballot(10, 9);
    let incarnation = Incarnation(0xbeef);
    let report = async || connection.report(nothing_new()).await;
    let reported = report().await;
    assert_eq!((reported.join, reported.aside, reported.nodes.len()), (None, None, NODES));
    connection.run(put("a", ballot(1, 1), "x")).await;
    connection.ungated(list(next)).await;
    connection.ungated(Operation::BeginJoin { list: next, incarnation, recovery: None }).await;
    let state = |wiping, merged, idle: u32| Some(JoinState { wiping, merged, idle: idle * SECOND });
    assert_eq!(report().await.join, state(true, 0, 0));
    subject.set_time(START + 4);
    assert_eq!(report().await.join, state(true, 0, 4));
    let merge = |rows: Vec<(RegisterKey, Bytes)>| Operation::Merge { incarnation, floor: Ballot::ZERO, rows };
    assert_eq!(connection.ungated(merge(Vec::new())).await, Answer::Wiping);
    assert_eq!(report().await.join, state(false, 0, 0), "removing a slice counts as progress");
    subject.set_time(START + 9);
    subject.put(b"{majorityd}:i:l", StoredValue::Bytes("no index".into()));
    let row = SourceRecord { listed: true, ..SourceRecord::new(ballot(1, 1), "x") }.raw();
    let answer = connection.ungated(merge(vec![(lock("a"), row)])).await;
    assert!(matches!(answer, Answer::Failed { .. }), "{answer:?}");
    assert_eq!(report().await.join, state(false, 0, 5), "a failed merge does not count as progress");
    subject.put(b"{majorityd}:i:l", StoredValue::Sorted(["x"].into_iter().collect()));
    let Some(StoredValue::Bytes(raw)) = subject.dump().get(b"{majorityd}:r:m:").cloned() else {
        panic!("a list")
    };
    let rows = vec![(lock("a"), raw.clone()), (lock("b"), raw.clone()), (lock("a"), raw)];
    assert_eq!(connection.ungated(merge(rows)).await, Answer::Accepted);
    assert_eq!(report().await.join, state(false, 3, 0), "repeated records count again");
    subject.set_time(START);
    assert_eq!(report().await.join, state(false, 3, 0), "a clock that went back");
    connection.ungated(Operation::EndJoin { incarnation }).await;
    assert_eq!(report().await.join, None);
    let connection = restarted(subject).await;
    let reported = connection.report(nothing_new()).await;
    assert_eq!((reported.join, reported.aside), (None, Some(incarnation)));
    assert_eq!(reported.writes, 2, "two merges have stored something");
}

pub(super) async fn batches_with_changes_are_counted(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let by = founding();
    assert_eq!(connection.writes(by, &found()).await, Some(1));
    assert_eq!(connection.writes(by, &[]).await, None);
    assert_eq!(connection.writes(by, &[put("a", ballot(1, 1), "x")]).await, Some(2));
    // A repeated accept, a read and a refused operation change nothing.
    let quiet = [
        put("a", ballot(1, 1), "x"),
        put("a", ballot(0, 1), "low"),
        read("a"),
        prepare("a", ballot(1, 2)),
        names_from(""),
        Operation::Ballots { keys: vec![lock("a")] },
        Operation::Report(nothing_new()),
        Operation::Missed { node: NodeIndex(0), done: vec![lock("a")], limit: 1, from: 0 },
        Operation::Forget { records: Vec::new() },
    ];
    assert_eq!(connection.writes(by, &quiet).await, None);
    assert_eq!(connection.writes(ballot(7, 7), &[put("a", ballot(2, 1), "gated")]).await, None);
    let several = [prepare("b", ballot(1, 1)), prepare("c", ballot(1, 1)), put("b", ballot(1, 1), "x")];
    assert_eq!(connection.writes(by, &several).await, Some(3), "a batch counts once");
    let record = ForgetRequest { key: lock("b"), ballot: ballot(1, 1), promise: ballot(1, 1).token };
    assert_eq!(connection.writes(by, &[Operation::Forget { records: vec![record] }]).await, Some(4));
    assert_eq!(connection.report(nothing_new()).await.writes, 4);

    // A batch that fails halfway has changed something, too.
    connection.run(listed("torn", ballot(2, 1), true)).await;
    subject.put(b"{majorityd}:i:l", StoredValue::Bytes("no index".into()));
    let record = ForgetRequest { key: lock("torn"), ballot: ballot(2, 1), promise: ballot(2, 1).token };
    assert_eq!(connection.writes(by, &[Operation::Forget { records: vec![record] }]).await, Some(6));

    // A recovery continues the counter. A join restarts it.
    let next = ballot(10, 9);
    let incarnation = Incarnation(0xbeef);
    assert_eq!(connection.writes(by, &[list(next)]).await, Some(7));
    let begin = |incarnation, recovery| Operation::BeginJoin { list: next, incarnation, recovery };
    connection.ungated(begin(incarnation, Some(next))).await;
    assert_eq!(connection.report(nothing_new()).await.writes, 7);
    let rows = connection.page(next, keys_of(next, "a")).await.rows;
    let rows: Vec<_> = rows.into_iter().map(|(key, raw)| (key, raw.expect("stored"))).collect();
    let merge = |incarnation, rows| Operation::Merge { incarnation, floor: Ballot::ZERO, rows };
    assert_eq!(connection.writes(by, &[merge(incarnation, rows.clone())]).await, None, "it has this record");
    let other = rows.iter().map(|(_, raw)| (lock("other"), raw.clone())).collect();
    assert_eq!(connection.writes(by, &[merge(incarnation, other)]).await, Some(8));
    connection.ungated(begin(Incarnation(7), None)).await;
    assert_eq!(connection.report(nothing_new()).await.writes, 0);
    assert_eq!(
        connection.writes(by, &[merge(Incarnation(7), rows.clone())]).await,
        None,
        "removing old data does not count as a write"
    );
    assert_eq!(connection.writes(by, &[merge(Incarnation(7), rows)]).await, Some(1));
}

/// A page with one key, for a recovery.
fn keys_of(recovery: Ballot, name: &str) -> PageRequest {
    let cursor = PageRequest::START;
    let count = 1;
    let bytes = 1 << 20;
    let recovery = Some(recovery);
    let with_values = true;
    PageRequest { cursor, count, bytes, recovery, with_values, keys: vec![lock(name)] }
}

pub(super) async fn lower_count_of_writes_ends_the_incarnation(subject: &dyn Subject) {
    let connection = member(subject).await;
    let writes = connection.writes(founding(), &[put("a", ballot(2, 1), "x")]).await.expect("it has written");
    let incarnation = connection.met().await.0.expect("it is a member");
    let has_gone_back = async |incarnation, writes| {
        let batch = wire::encode(founding(), [read("a").encode()].iter()).expecting(
            &[(incarnation, writes)],
            &Default::default(),
            false,
        );
        wire::decode(&connection.node.call(batch).await.expect("it answers")) == Ok(BatchReply::WentBack)
    };
    assert!(!has_gone_back(incarnation, writes).await);
    assert!(
        !has_gone_back(Incarnation(!incarnation.0), writes + 1).await,
        "the count is of another incarnation id"
    );
    assert!(has_gone_back(incarnation, writes + 1).await);
    assert_eq!(connection.met().await.0, None, "daemons that know no count must not count it either");
    assert_eq!(connection.report(DaemonReport::default()).await.aside, None);
}

pub(super) async fn latest_sightings_are_kept(subject: &dyn Subject) {
    let connection = subject.connect(ProposerId(1)).await;
    let sighting =
        |number| Sighting { node: NodeIndex(2), incarnation: Incarnation(number), location: "a:1".into() };
    let stored = async |numbers: Vec<u64>| {
        let sightings = numbers.into_iter().map(sighting).collect();
        connection.report(DaemonReport { sightings, ..DaemonReport::default() }).await.sightings
    };
    assert_eq!(stored(vec![1, 2, 1]).await, [2, 1].map(sighting));
    assert_eq!(stored(Vec::new()).await, [2, 1].map(sighting));
    assert_eq!(connection.report(nothing_new()).await.sightings, [], "the usual report stays small");
    assert_eq!(stored((3..258).collect()).await[..2], [1, 3].map(sighting));
}
