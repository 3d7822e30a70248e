//! `majorityd status`: shows the cluster as one daemon sees it.

use std::collections::{HashMap, HashSet};
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::Args;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_TRY_LATER, EXIT_UNAVAILABLE};
use majorityd_command::failure::{self, explain};
use majorityd_command::output::{Output, escaped, has_failed, json_of, print_bytes, printable, table};
use tonic::Request;

use crate::client::{
    AttemptEnd, Attempts, CALL_TIMEOUT, ClusterStub, Daemons, HEARTBEAT_INTERVAL, is_broken, to_proto,
};
use crate::proto::v1;
use crate::runtime::system;

/// Exit code: the cluster serves, but a node is unavailable or full.
const EXIT_DEGRADED: u8 = 3;
/// Exit code: no quorum of nodes is available, or too few of them have memory for new data or sync it.
const EXIT_DOWN: u8 = 4;
/// Exit code: a quorum is available, but no locks are granted until leases from before a recovery
/// have expired.
const EXIT_STARTING: u8 = 5;
/// How often `--wait` asks the daemon.
const WAIT_INTERVAL: Duration = Duration::from_millis(250);
/// Moves the cursor to the top left and clears the terminal.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// The command line of `majorityd status`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd status
  majorityd status --watch
  majorityd status --wait 5m --follow-joins && echo \"now restart the next Redis server\"

Exit codes:
  0   healthy: all nodes are available
  1   no daemon answers, or the daemon stopped during --watch
  3   degraded: the cluster serves, but a node is unavailable, is slow, is out of memory, or joins again
      and again, or a record is damaged; with --wait also if a node has stalled lately, or lacks writes
  4   down: no quorum of nodes is available, or too few have memory for new data, or sync each write
  5   starting: no locks are granted yet, because the cluster is new or has recovered
  64  invalid command line")]
pub struct StatusArgs {
    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Show the status again after each change, until Ctrl-C
    ///
    /// On a terminal, each status replaces the previous one.
    #[arg(long)]
    watch: bool,

    /// Wait until all nodes are available, for at most this long, such as 5m
    ///
    /// Use this after restarting a Redis server. Every node must have answered since the command
    /// started, and have caught up with the writes that it missed. After a stall, it must have
    /// answered in time for ten seconds. If the time runs out, the exit code says what is still
    /// missing.
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration, conflicts_with = "watch")]
    wait: Option<Duration>,

    /// With --wait, wait for as long as a join advances
    ///
    /// The time starts again whenever a joining node has more records than before, or a node lacks
    /// fewer writes.
    #[arg(long, requires = "wait")]
    follow_joins: bool,

    /// Output format
    ///
    /// With --watch, JSON output has one object per line.
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,

    /// Same as --output json
    #[arg(long, conflicts_with = "output")]
    json: bool,

    /// Number of recent events to show
    #[arg(long, value_name = "COUNT", default_value_t = 10)]
    events: u32,
}

impl StatusArgs {
    /// Asks a daemon and prints its answer. Returns the exit code.
    pub async fn run(self) -> u8 {
        let mut daemons = match self.client.connect() {
            Ok(client) => client.daemons(),
            Err(code) => return code,
        };
        if self.watch { self.watch(&mut daemons).await } else { self.show(&mut daemons).await }
    }

    /// Prints the status after each change, from one stream after the other.
    async fn watch(&self, daemons: &mut Daemons) -> u8 {
        let mut attempts = Attempts::of_stream();
        let mut shown = Shown::default();
        loop {
            let status = match self.follow(daemons, &mut attempts, &mut shown).await {
                Ok(code) => return code,
                Err(status) => status,
            };
            let message = explain(&status, daemons.address());
            let end = attempts.on_error(daemons, &status).await;
            if end != AttemptEnd::Cut && shown.errors.insert(message.clone()) {
                eprintln!("majorityd: {message}");
            }
            if end == AttemptEnd::Final {
                return EXIT_FAILURE;
            }
        }
    }

    /// Shows the status once: now, or with `--wait` when all nodes are available or the time has
    /// run out.
    async fn show(&self, daemons: &mut Daemons) -> u8 {
        let clock = system::runtime().clock;
        let mut end = clock.now() + self.wait.unwrap_or_default();
        let mut first = None::<v1::ClusterStatus>;
        let mut most_merged = 0;
        let mut catching_up = CatchingUp::default();
        loop {
            let answer = ask(daemons, self.events).await;
            let joins = answer.iter().flat_map(|status| &status.nodes).filter_map(|node| node.join);
            // Only a new maximum counts, or a join that starts over again and again would never end the wait.
            let merged = joins.map(|join| join.merged_records).max().unwrap_or(0);
            let has_advanced = answer.as_ref().is_ok_and(|status| catching_up.advances(status));
            if self.follow_joins && (merged > most_merged || has_advanced) {
                (most_merged, end) = (most_merged.max(merged), clock.now() + self.wait.unwrap_or_default());
            }
            let is_over = clock.now() >= end;
            match answer {
                Ok(status) => {
                    // Only measurements by the same run of the same daemon can be compared.
                    let since = first.take().filter(|first| proposer_id(first) == proposer_id(&status));
                    let since = since.unwrap_or_else(|| status.clone());
                    let code = match self.wait {
                        Some(_) => exit_code_since(&since, &status),
                        None => exit_code(&status),
                    };
                    let lag = self.wait.filter(|_| code == EXIT_OK).and_then(|_| catching_up.lag(&status));
                    if code == EXIT_OK && lag.is_none() || is_over {
                        print_bytes(self.render(&status, false).as_bytes());
                        lag.iter().for_each(|lag| eprintln!("majorityd: restart no other node yet: {lag}"));
                        return lag.map_or(code, |_| EXIT_DEGRADED);
                    }
                    first = Some(since);
                }
                // The daemon may be restarting. Ask the next one.
                Err(status) if !is_over && is_temporary(&status) => daemons.advance(&status),
                Err(status) => {
                    eprintln!("majorityd: {}", explain(&status, daemons.address()));
                    return EXIT_FAILURE;
                }
            }
            clock.sleep_until(end.min(clock.now() + WAIT_INTERVAL)).await;
        }
    }

    /// Prints each status of a stream. Returns an exit code if stdout can't be written.
    ///
    /// # Errors
    /// The daemon ended the stream, or it broke.
    async fn follow(
        &self,
        daemons: &Daemons,
        attempts: &mut Attempts,
        shown: &mut Shown,
    ) -> Result<u8, tonic::Status> {
        let message = v1::WatchStatusRequest {
            events_max: Some(self.events),
            min_interval: None,
            heartbeat_interval: Some(to_proto(HEARTBEAT_INTERVAL)),
        };
        let mut stream = daemons.cluster().watch_status(Request::new(message)).await?.into_inner();
        let clear = io::stdout().is_terminal() && self.output() == Output::Text;
        while let Some(event) = stream.message().await? {
            attempts.on_message();
            if event.heartbeat.is_some() {
                continue;
            }
            let status = whole(event.status)?;
            if !shown.replace(&status) {
                continue;
            }
            let text = self.render(&status, true);
            let text = if clear { format!("{CLEAR}{text}") } else { text };
            print_bytes(text.as_bytes());
            if has_failed() {
                return Ok(exit_code(&status));
            }
        }
        Err(tonic::Status::unavailable("the daemon ended the stream"))
    }

    fn output(&self) -> Output {
        if self.json { Output::Json } else { self.output }
    }

    /// The status as text or JSON, with a newline. If `more` follow, texts are separated by an
    /// empty line.
    fn render(&self, status: &v1::ClusterStatus, more: bool) -> String {
        let json = || json_of(&v1::GetStatusResponse { status: Some(status.clone()) });
        match (self.output(), more) {
            (Output::Json, false) => format!("{}\n", escaped(&format!("{:#}", json()))),
            (Output::Json, true) => format!("{}\n", escaped(&json().to_string())),
            (Output::Text, false) => format!("{}\n", render(status)),
            (Output::Text, true) => format!("{}\n\n", render(status)),
        }
    }
}

/// Under contention, every node may lack a few writes all the time. It has caught up if it lacks no more than `FEW` in
/// `FEW_LOOKS` answers in a row.
const FEW: u64 = 100;
const FEW_LOOKS: u32 = 20;

/// For each node, since it is available: the fewest writes that it has lacked, and in how many of the latest answers it
/// lacked only a few.
#[derive(Default)]
struct CatchingUp(HashMap<u32, (u64, u32)>);

impl CatchingUp {
    /// Takes note of a status. Returns whether a node lacks fewer writes than ever.
    fn advances(&mut self, status: &v1::ClusterStatus) -> bool {
        // After a fault it has to catch up anew.
        let is_well = |node: &&v1::NodeStatus| node.counts && !node.stalled();
        self.0.retain(|index, _| status.nodes.iter().filter(is_well).any(|node| node.index == *index));
        let mut has_advanced = false;
        for node in status.nodes.iter().filter(is_well) {
            let (fewest, looks) = self.0.entry(node.index).or_insert((node.missed_records, 0));
            *looks = if node.missed_records <= FEW { looks.saturating_add(1) } else { 0 };
            has_advanced |= node.missed_records < *fewest && !node.unstable();
            *fewest = node.missed_records.min(*fewest);
        }
        has_advanced
    }

    /// Why the other nodes can't rely on some node yet, although it is available.
    fn lag(&self, status: &v1::ClusterStatus) -> Option<String> {
        status.nodes.iter().find_map(|node| match self.0.get(&node.index) {
            _ if node.stalled() => {
                Some(format!("node {} has stalled or lacked memory within the last ten seconds", node.index))
            }
            Some((1.., ..FEW_LOOKS)) => {
                Some(format!("node {} lacks writes to {} records", node.index, node.missed_records))
            }
            Some(_) | None => None,
        })
    }
}

/// What `--watch` has printed.
#[derive(Default)]
struct Shown {
    /// The last status, without measurements.
    status: Option<v1::ClusterStatus>,
    /// The errors since then.
    errors: HashSet<String>,
}

impl Shown {
    /// Whether to print this status. Each stream begins with the current one, which may be no news.
    fn replace(&mut self, status: &v1::ClusterStatus) -> bool {
        let mut status = status.clone();
        for node in &mut status.nodes {
            (node.round_trip, node.clock_offset, node.measure_time) = (None, None, None);
        }
        let is_new = self.status.as_ref() != Some(&status) || !self.errors.is_empty();
        *self = Self { status: Some(status), errors: HashSet::new() };
        is_new
    }
}

/// Asks a daemon for the status, with this many events.
pub(super) async fn ask(daemons: &mut Daemons, events: u32) -> Result<v1::ClusterStatus, tonic::Status> {
    let message = v1::GetStatusRequest { events_max: Some(events) };
    let call = |mut client: ClusterStub, request| async move { client.get_status(request).await };
    whole(daemons.ask_or_repeat(Daemons::cluster, message, CALL_TIMEOUT, call).await?.status)
}

fn whole(status: Option<v1::ClusterStatus>) -> Result<v1::ClusterStatus, tonic::Status> {
    status.ok_or_else(|| tonic::Status::internal("the daemon's answer contains no status"))
}

/// Names the run of the daemon that has answered.
fn proposer_id(status: &v1::ClusterStatus) -> &str {
    status.daemon.as_ref().map_or("", |daemon| &daemon.proposer_id)
}

fn exit_code(status: &v1::ClusterStatus) -> u8 {
    let all = status
        .nodes
        .iter()
        .all(|node| node.counts && !node.unstable() || node.change() == v1::NodeChange::Adding);
    // A node that is out of memory is available, so only the summary shows it.
    match (status.serves, status.grants_locks, all && !status.summary.starts_with("DEGRADED")) {
        (false, _, _) => EXIT_DOWN,
        (true, false, _) => EXIT_STARTING,
        (true, true, true) => EXIT_OK,
        (true, true, false) => EXIT_DEGRADED,
    }
}

/// Whether the same question may succeed later.
fn is_temporary(status: &tonic::Status) -> bool {
    is_broken(status) || matches!(failure::exit_code(status), EXIT_UNAVAILABLE | EXIT_TRY_LATER)
}

/// The exit code for `--wait`. A daemon may not have noticed yet that a server was restarted just
/// before the command. So a node is available only if the daemon has measured it again since
/// `first`, the first answer.
fn exit_code_since(first: &v1::ClusterStatus, status: &v1::ClusterStatus) -> u8 {
    let is_new = |(before, now): (&v1::NodeStatus, &v1::NodeStatus)| {
        now.measure_time.is_some() && now.measure_time != before.measure_time
    };
    let all_new = first.nodes.iter().zip(&status.nodes).all(is_new);
    match exit_code(status) {
        EXIT_OK if !all_new => EXIT_DEGRADED,
        code => code,
    }
}

/// Shortens the name of an enum value: `MEMBER_STATE_OUT` becomes `out`. A value that this version
/// does not know is `unspecified`.
fn word(name: &str, prefix: &str) -> String {
    name.strip_prefix(prefix).unwrap_or(name).to_ascii_lowercase()
}

/// A duration in microseconds. Clock offsets can be negative.
fn micros(length: prost_types::Duration) -> i128 {
    i128::from(length.seconds) * 1_000_000 + i128::from(length.nanos) / 1_000
}

/// The columns of the table of nodes. `CLOCK` is the offset to the clock of the daemon's machine.
/// `MISSED` is the number of records with a change that the node has not seen yet.
const TITLES: [&str; 9] =
    ["NODE", "ADDRESS", "CONNECTION", "MEMBER", "AVAILABLE", "ROUND TRIP", "CLOCK", "MISSED", "VERSION"];

fn render(status: &v1::ClusterStatus) -> String {
    let daemon = status.daemon.clone().unwrap_or_default();
    let mut lines = vec![
        status.summary.clone(),
        format!(
            "cluster {}, seen by daemon {} (version {}, started {})",
            status.cluster,
            daemon.proposer_id,
            daemon.version,
            or_dash(daemon.start_time)
        ),
        String::new(),
    ];
    lines.push(nodes_table(status));
    lines.extend(status.level.as_ref().and_then(level_line));
    if !status.events.is_empty() {
        lines.extend([String::new(), "Events:".to_owned()]);
    }
    for event in &status.events {
        let kind = word(event.kind().as_str_name(), "CLUSTER_EVENT_KIND_");
        let node = event.node.map_or(String::new(), |node| format!("node {node}: "));
        lines.push(format!("  {}  {kind}  {node}{}", or_dash(event.time), event.text));
    }
    printable(&lines.join("\n"))
}

/// The nodes with their problems.
pub(super) fn nodes_table(status: &v1::ClusterStatus) -> String {
    let rows: Vec<Vec<String>> = status.nodes.iter().map(row).collect();
    let mut lines = vec![table(&TITLES, &rows)];
    for node in status.nodes.iter().filter(|node| !node.problem.is_empty()) {
        lines.push(format!("node {}: {}", node.index, node.problem));
    }
    lines.extend(status.outdated_addresses.clone());
    lines.extend(status.ttl_max_advice.clone());
    printable(&lines.join("\n"))
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// What to do after an upgrade; `None` if there is nothing to do.
fn level_line(level: &v1::ClusterLevel) -> Option<String> {
    if level.level >= level.supported {
        return None;
    }
    let next = format!(
        "This version supports level {} of the cluster, which has level {}.",
        level.supported, level.level
    );
    Some(match level.outdated_daemons.as_slice() {
        [] if level.daemons_unknown() => format!("{next} The nodes have not listed the daemons yet."),
        [] => format!("{next} All daemons do: run majorityd cluster upgrade."),
        outdated => format!("{next} Upgrade these daemons first: {}.", outdated.join(", ")),
    })
}

fn row(node: &v1::NodeStatus) -> Vec<String> {
    vec![
        node.index.to_string(),
        node.address.clone(),
        if node.slow() {
            "slow".to_owned()
        } else {
            word(node.connection().as_str_name(), "CONNECTION_STATE_")
        },
        member(node),
        if node.counts { "yes" } else { "no" }.to_owned(),
        or_dash(node.round_trip.map(|length| format_micros(micros(length), false))),
        or_dash(node.clock_offset.map(|length| format_micros(micros(length), true))),
        node.missed_records.to_string(),
        or_dash(Some(&node.server_version).filter(|version| !version.is_empty())),
    ]
}

/// The member state, with the progress of a join. A member that has restarted or lost data is marked.
fn member(node: &v1::NodeStatus) -> String {
    let state = match node.change {
        Some(_) => word(node.change().as_str_name(), "NODE_CHANGE_"),
        None => word(node.member().as_str_name(), "MEMBER_STATE_"),
    };
    match &node.join {
        Some(v1::JoinProgress { wiping: true, .. }) => format!("{state}, wiping"),
        Some(v1::JoinProgress { merged_records, expected_records: Some(expected), time_left, .. }) => {
            let left = time_left.and_then(|left| Duration::try_from(left).ok());
            let left = left.map(|left| format!(", about {} left", humantime::format_duration(left)));
            format!("{state}, {merged_records}/{expected}{}", left.unwrap_or_default())
        }
        Some(v1::JoinProgress { merged_records, .. }) => format!("{state}, {merged_records}"),
        None if node.member() == v1::MemberState::Member && node.has_listed_memory == Some(false) => {
            "member, must join again".to_owned()
        }
        None => state,
    }
}

/// Formats microseconds as milliseconds or seconds, with a plus sign if `signed`.
fn format_micros(us: i128, signed: bool) -> String {
    // Values that are rounded to zero get no minus sign.
    let sign = match (us <= -50, signed) {
        (true, _) => "-",
        (false, true) => "+",
        (false, false) => "",
    };
    let length = Duration::from_micros(u64::try_from(us.unsigned_abs()).unwrap_or(u64::MAX));
    match length {
        _ if length < Duration::from_secs(1) => format!("{sign}{:.1}ms", length.as_secs_f64() * 1_000.0),
        _ => format!("{sign}{:.1}s", length.as_secs_f64()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(counts: bool) -> v1::NodeStatus {
        v1::NodeStatus { member: v1::MemberState::Member.into(), counts, ..v1::NodeStatus::default() }
    }

    fn status(counts: &[bool]) -> v1::ClusterStatus {
        let has_quorum = counts.iter().filter(|counts| **counts).count() >= 2;
        v1::ClusterStatus {
            serves: has_quorum,
            grants_locks: has_quorum,
            nodes: counts.iter().copied().map(node).collect(),
            ..v1::ClusterStatus::default()
        }
    }

    #[test]
    fn exit_code_follows_the_state() {
        for (counts, code) in
            [([true, true, true], 0), ([true, true, false], 3), ([true, false, false], 4), ([false; 3], 4)]
        {
            assert_eq!(exit_code(&status(&counts)), code, "{counts:?}");
            // While the cluster starts or recovers.
            let waits = v1::ClusterStatus { grants_locks: false, ..status(&counts) };
            let code = if code == 4 { 4 } else { 5 };
            assert_eq!(exit_code(&waits), code, "{counts:?}, and no locks are granted");
        }
    }

    #[test]
    fn full_node_makes_the_exit_code_degraded() {
        let summary = "DEGRADED: 3 of 3 nodes available (1 out of memory), 2 needed.".to_owned();
        assert_eq!(exit_code(&v1::ClusterStatus { summary, ..status(&[true; 3]) }), EXIT_DEGRADED);
    }

    #[test]
    fn wait_needs_a_new_measurement_of_each_node() {
        let measured = |seconds: [i64; 3]| {
            let mut status = status(&[true; 3]);
            for (node, seconds) in status.nodes.iter_mut().zip(seconds) {
                node.measure_time = Some(prost_types::Timestamp { seconds, nanos: 0 });
            }
            status
        };
        let first = measured([10, 10, 10]);
        assert_eq!(exit_code(&first), EXIT_OK);
        assert_eq!(exit_code_since(&first, &first), EXIT_DEGRADED);
        assert_eq!(exit_code_since(&first, &measured([11, 11, 10])), EXIT_DEGRADED);
        assert_eq!(exit_code_since(&first, &measured([11, 11, 11])), EXIT_OK);
        assert_eq!(exit_code_since(&first, &status(&[true, false, false])), EXIT_DOWN);
    }

    #[test]
    fn wait_needs_a_quiet_node_that_has_caught_up() {
        let mut catching_up = CatchingUp::default();
        // Missed writes, a stall; whether that is progress, and whether the node still lags.
        for (missed_records, stalled, expected) in [
            (9, None, (false, true)),
            (4, None, (true, true)),
            (0, Some(true), (false, true)),
            (2, None, (false, true)),
            (0, None, (true, false)),
            (2, None, (false, false)),
        ] {
            let nodes = vec![v1::NodeStatus { missed_records, stalled, ..node(true) }];
            let status = v1::ClusterStatus { nodes, ..status(&[]) };
            assert_eq!((catching_up.advances(&status), catching_up.lag(&status).is_some()), expected);
        }
    }

    #[test]
    fn wait_ends_although_a_busy_node_always_lacks_a_few_writes() {
        for (missed_records, lags) in [(FEW, false), (FEW + 1, true)] {
            let nodes = vec![v1::NodeStatus { missed_records, ..node(true) }];
            let status = v1::ClusterStatus { nodes, ..status(&[]) };
            let mut catching_up = CatchingUp::default();
            for _ in 0..FEW_LOOKS {
                catching_up.advances(&status);
            }
            assert_eq!(catching_up.lag(&status).is_some(), lags);
        }
    }

    #[test]
    fn member_column_shows_the_progress_of_a_join() {
        let with = |join, has_listed_memory| {
            let member = v1::MemberState::Joining.into();
            super::member(&v1::NodeStatus { member, join, has_listed_memory, ..node(true) })
        };
        let member_of_join = |wiping, merged_records, expected_records| {
            with(
                Some(v1::JoinProgress { wiping, merged_records, expected_records, time_left: None }),
                Some(true),
            )
        };
        assert_eq!(member_of_join(true, 0, None), "joining, wiping");
        assert_eq!(member_of_join(false, 12, Some(40)), "joining, 12/40");
        assert_eq!(member_of_join(false, 12, None), "joining, 12");
        let time_left = Some(to_proto(Duration::from_secs(70)));
        let timed =
            v1::JoinProgress { wiping: false, merged_records: 1, expected_records: Some(8), time_left };
        assert_eq!(with(Some(timed), Some(true)), "joining, 1/8, about 1m 10s left");
        assert_eq!(with(None, Some(false)), "joining");
        let lost = v1::NodeStatus { has_listed_memory: Some(false), ..node(true) };
        assert_eq!(member(&lost), "member, must join again");
    }

    #[test]
    fn durations_have_one_decimal_and_an_optional_sign() {
        for (us, signed, text) in [
            (0, false, "0.0ms"),
            (-49, true, "+0.0ms"),
            (-50, true, "-0.1ms"),
            (1_250_000, false, "1.2s"),
            (-3_600_000_000, true, "-3600.0s"),
        ] {
            assert_eq!(format_micros(us, signed), text, "{us}");
        }
    }
}
