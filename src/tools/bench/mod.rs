//! `majorityd bench`: a load test. `generator` produces the load and measures; `operation.rs` has
//! the operations.

pub mod generator;
mod operation;

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::{Args, ValueEnum};
use majorityd_client::{Daemons, Session};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_USAGE};
use majorityd_command::failure::Failed;
use majorityd_command::output::{Output, chain, print_json, print_line};
use majorityd_engine::types::limits;
use majorityd_runtime::system;
use serde_json::{Value, json};
use tonic::Status;

use generator::{LoadReport, Plan, Progress};
use operation::{Caller, Operation, SharedConsumer, Target};

const CALLERS_MAX: i64 = 100_000;
const CONNECTIONS_MAX: i64 = 1_024;
/// The latency quantiles in the report.
const QUANTILES: [(&str, f64); 5] =
    [("p50", 0.5), ("p90", 0.9), ("p99", 0.99), ("p99.9", 0.999), ("p99.99", 0.9999)];

/// The command line of `majorityd bench`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd bench locks
  majorityd bench set --callers 200 --rate 5000 --duration 1m
  majorityd bench jobs --rate 500 --apart --endpoint http://web:7480 --endpoint http://worker:7480

Operations:
  locks      acquire and release a lock (--names 1 makes all callers compete for one lock)
  get        read a key
  set        write a key
  cas        read a key, then write it if it has not changed; retry if it has
  increment  add 1 to a number
  queue      put an item, reserve an item, and ack it
  consume    put an item, then receive and ack one on a stream that each caller keeps open
  jobs       put an item, and wait until it is delivered to a worker; there are as many workers as callers
  drain      reserve and ack an item of a backlog, which is put before the test
  ping       health check: the cost of gRPC alone, a lower bound for the other operations

Latencies include successful calls only. With --rate, latency is measured from the time at which a call was due, so a pause of
the daemon shows up in full.

Exit codes:
  0   success
  1   every call failed
  64  invalid command line
  69  no daemon answers")]
pub struct BenchArgs {
    /// The operation that each caller repeats
    #[arg(value_enum)]
    operation: Operation,

    /// Number of concurrent callers
    #[arg(long, default_value_t = 64, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=CALLERS_MAX))]
    callers: u32,

    /// Number of connections that the callers share, spread over all endpoints
    #[arg(long, default_value_t = 4, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=CONNECTIONS_MAX))]
    connections: u32,

    /// Send the calls of each connection over one stream, a session. For `locks`, `queue` and `consume`,
    /// whose callers then also share one stream of items
    #[arg(long)]
    session: bool,

    /// Put over half of the connections, and take the items over the others. With an even number of
    /// endpoints, producers and consumers are then at different daemons. For `queue`, `consume` and `jobs`
    #[arg(long, conflicts_with = "session")]
    apart: bool,

    /// Number of items to put into each queue for `drain`
    #[arg(long, default_value_t = 100_000, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    backlog: u32,

    /// How long to measure
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = parse_duration)]
    duration: Duration,

    /// How long to run before measuring
    #[arg(long, default_value = "1s", value_name = "DURATION", value_parser = humantime::parse_duration)]
    warm_up: Duration,

    /// Calls per second of all callers together [default: as many as possible]
    #[arg(long, value_name = "CALLS", value_parser = parse_rate)]
    rate: Option<f64>,

    /// Number of locks, keys or queues to use [default: one per caller; for queues, one]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    names: Option<u64>,

    /// Size of each value or payload in bytes
    #[arg(long, default_value_t = 100, value_name = "BYTES", value_parser = parse_payload)]
    payload: usize,

    /// Prefix of all names [default: a random one]
    #[arg(long, value_name = "TEXT", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    prefix: Option<String>,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format
    #[arg(long, short, value_enum, default_value_t)]
    output: Output,
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if duration < Duration::from_millis(1) { Err("must be at least 1ms".to_owned()) } else { Ok(duration) }
}

fn parse_rate(text: &str) -> Result<f64, String> {
    let rate: f64 = text.parse().map_err(|_| "must be a number".to_owned())?;
    if (0.001..=10_000_000.0).contains(&rate) {
        Ok(rate)
    } else {
        Err("must be between 0.001 and 10000000".to_owned())
    }
}

fn parse_payload(text: &str) -> Result<usize, String> {
    let bytes: usize = text.parse().map_err(|_| "must be a whole number".to_owned())?;
    let max = limits::VALUE_BYTES_CEILING;
    if bytes <= max { Ok(bytes) } else { Err(format!("must be at most {max}")) }
}

impl BenchArgs {
    /// Runs the load test and prints the report. Returns the exit code.
    pub async fn run(self) -> u8 {
        if self.session && !matches!(self.operation, Operation::Locks | Operation::Queue | Operation::Consume)
        {
            eprintln!(
                "majorityd: a session carries the calls of `locks`, `queue` and `consume` only: leave out --session"
            );
            return EXIT_USAGE;
        }
        let puts = matches!(self.operation, Operation::Queue | Operation::Consume | Operation::Jobs);
        if self.apart && !(puts && self.connections.is_multiple_of(2)) {
            eprintln!(
                "majorityd: --apart needs `queue`, `consume` or `jobs`, and an even number of --connections"
            );
            return EXIT_USAGE;
        }
        let daemons = match self.client.connect() {
            Ok(client) => client.daemons(),
            Err(code) => return code,
        };
        match self.measure(&daemons).await {
            Ok(report) => self.print(&report),
            Err(failed) => failed.print(&daemons),
        }
    }

    async fn measure(&self, daemons: &Daemons) -> Result<LoadReport, Failed> {
        let runtime = system::runtime();
        let target = Target {
            prefix: self
                .prefix
                .clone()
                .unwrap_or_else(|| format!("bench/{:016x}/", runtime.entropy.next_u64())),
            names: self.names(),
            callers: u64::from(self.callers),
            payload: generator::payload(self.payload).into(),
            backlog: self.backlog as usize,
        };
        let channels = daemons.connect(self.connections as usize).await;
        let channels = channels.map_err(|error| Status::unavailable(chain(&error)))?;
        if let Err(failed) = operation::prepare(self.operation, &target, &channels[0]).await {
            operation::clean_up(self.operation, &target, &channels[0]).await;
            return Err(failed);
        }
        if self.operation == Operation::Drain {
            eprintln!("the backlog is ready");
        }
        let mut sessions = Vec::new();
        for channel in channels.iter().filter(|_| self.session) {
            sessions.push(Session::over(channel.clone(), &runtime).await?);
        }
        let mut consumers = BTreeMap::<_, SharedConsumer>::new();
        let callers: Vec<_> = (0..u64::from(self.callers))
            .map(|number| {
                let (producer, connection) = self.connections_of(number);
                let session = sessions.get(connection).cloned();
                let consumer = if self.session {
                    consumers.entry((connection, number % target.names)).or_default().clone()
                } else {
                    SharedConsumer::default()
                };
                Caller::new(self.operation, number, &target, channels[connection].clone(), session, consumer)
                    .putting_over(channels[producer].clone())
            })
            .collect();
        // A stream counts its callers by its references.
        drop(consumers);
        let plan = Plan { warm_up: self.warm_up, duration: self.duration, rate: self.rate };
        // With JSON output a script reads the result: print progress only if a person sees stderr.
        let show = io::stderr().is_terminal() || self.output == Output::Text;
        let progress = |progress: &Progress| {
            if show {
                eprintln!("{}", progress_line(progress));
            }
        };
        let report = if self.operation == Operation::Jobs {
            let pairs = callers.into_iter().map(|caller| [caller.clone(), caller]).collect();
            generator::jobs::run(&runtime, &plan, &target.payload, pairs, progress).await
        } else {
            generator::run(&runtime, &plan, callers, progress).await
        };
        operation::clean_up(self.operation, &target, &channels[0]).await;
        Ok(report)
    }

    /// The connections of a caller: for its puts, and for its other calls.
    fn connections_of(&self, caller: u64) -> (usize, usize) {
        let count = self.connections as usize;
        if self.apart {
            let even = caller as usize * 2 % count;
            (even, even + 1)
        } else {
            (caller as usize % count, caller as usize % count)
        }
    }

    fn names(&self) -> u64 {
        self.names.unwrap_or(if self.operation.is_on_queues() { 1 } else { u64::from(self.callers) })
    }

    fn print(&self, report: &LoadReport) -> u8 {
        match self.output {
            Output::Text => print_line(&self.text(report)),
            Output::Json => print_json(&self.json(report)),
        }
        if report.done == 0 && report.failures() > 0 { EXIT_FAILURE } else { EXIT_OK }
    }

    fn operation_name(&self) -> String {
        let value = self.operation.to_possible_value().expect("no operation is hidden");
        value.get_name().to_owned()
    }

    fn text(&self, report: &LoadReport) -> String {
        let Self { callers, connections, duration, .. } = self;
        let mut lines = vec![format!(
            "{}: {callers} callers on {connections} connections, {} names, {}",
            self.operation_name(),
            self.names(),
            humantime::format_duration(*duration)
        )];
        let rate = self.rate.map_or(String::new(), |rate| format!(" (target {rate}/s)"));
        lines.push(format!(
            "  throughput: {:.0}/s{rate}, {} succeeded, {} failed, {} not sent in time",
            report.per_second(),
            report.done,
            report.failures(),
            report.missed
        ));
        let quantiles = QUANTILES.map(|(name, part)| format!("{name} {}", millis(report.quantile(part))));
        lines.push(format!(
            "  latency: mean {}, {}, max {}",
            millis(report.mean()),
            quantiles.join(", "),
            millis(report.slowest())
        ));
        lines.extend(report.failed.iter().map(|(why, count)| format!("  failed {count} times: {why}")));
        lines.join("\n")
    }

    fn json(&self, report: &LoadReport) -> Value {
        let micros = |length: Duration| length.as_micros() as u64;
        let mut latency = serde_json::Map::new();
        latency.insert("mean".to_owned(), micros(report.mean()).into());
        for (name, part) in QUANTILES {
            latency.insert(name.to_owned(), micros(report.quantile(part)).into());
        }
        latency.insert("max".to_owned(), micros(report.slowest()).into());
        json!({
            "operation": self.operation_name(),
            "callers": self.callers,
            "connections": self.connections,
            "names": self.names(),
            "payload_bytes": self.payload,
            "session": self.session,
            "rate": self.rate,
            "duration_seconds": report.duration.as_secs_f64(),
            "done": report.done,
            "per_second": report.per_second(),
            "missed": report.missed,
            "failed": report.failed,
            "latency_us": latency,
            "longest_gap_us": micros(report.longest_gap),
        })
    }
}

fn progress_line(progress: &Progress) -> String {
    let Progress { elapsed, per_second, failed, p50, p99 } = progress;
    let failed = if *failed > 0 { format!(", {failed} failed") } else { String::new() };
    format!(
        "{:>5} s  {per_second:>9.0}/s  p50 {}, p99 {}{failed}",
        elapsed.as_secs(),
        millis(*p50),
        millis(*p99)
    )
}

fn millis(length: Duration) -> String {
    format!("{:.3} ms", length.as_secs_f64() * 1e3)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        bench: BenchArgs,
    }

    fn bench(arguments: &[&str]) -> Result<BenchArgs, clap::Error> {
        Ok(Line::try_parse_from(["bench"].iter().chain(arguments))?.bench)
    }

    #[test]
    fn invalid_flags_are_refused() {
        for bad in [
            &["fly"][..],
            &["locks", "--callers", "0"],
            &["locks", "--connections", "0"],
            &["locks", "--names", "0"],
            &["drain", "--backlog", "0"],
            &["locks", "--duration", "0s"],
            &["locks", "--rate", "0"],
            &["locks", "--rate", "nan"],
            &["set", "--payload", "1000000000"],
        ] {
            assert!(bench(bad).is_err(), "{bad:?}");
        }
    }

    #[test]
    fn producers_apart_share_no_connection_with_consumers() {
        let pairs = |arguments: &[&str]| {
            let bench = bench(arguments).expect("it parses");
            [0, 1, 2].map(|caller| bench.connections_of(caller))
        };
        assert_eq!(pairs(&["queue"]), [(0, 0), (1, 1), (2, 2)]);
        assert_eq!(pairs(&["queue", "--apart"]), [(0, 1), (2, 3), (0, 1)]);
    }

    #[test]
    fn each_caller_has_a_name_but_queues_are_shared() {
        let names = |arguments: &[&str]| bench(arguments).expect("it parses").names();
        assert_eq!(names(&["locks"]), 64);
        assert_eq!(names(&["get", "--callers", "3"]), 3);
        assert_eq!(names(&["queue"]), 1);
        assert_eq!(names(&["consume"]), 1);
        assert_eq!(names(&["locks", "--names", "1"]), 1);
    }
}
