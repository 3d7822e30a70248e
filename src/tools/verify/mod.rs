//! `majorityd verify`: runs clients against daemons, and judges what they saw.
//!
//! ```text
//! clients   make calls through a `caller`       checks   say what the calls prove
//! judge     counts checks and violations        events   follows the status, for the `timeline`
//! space     prepares and removes the names      local    a cluster of its own, with faults
//! report    the screen, JSON and the page       run      what all of them share
//! ```

mod call;
mod caller;
mod checks;
mod clients;
mod events;
mod judge;
mod local;
mod questions;
mod report;
mod run;
mod space;
mod timeline;

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum as _};
use futures::future;
use majorityd_client::Daemons;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_UNAVAILABLE, EXIT_USAGE};
use majorityd_command::os::ignored_signals;
use majorityd_command::output::{Output, print_json, print_line};
use majorityd_runtime::system;
use tokio::signal::unix::{Signal, SignalKind, signal};

use self::call::clock_time;
use self::caller::starting_at;
use self::judge::Conclusion;
use self::local::clocks;
pub use self::local::clocks::find_library as find_faketime;
use self::local::cluster::LocalCluster;
use self::local::faults::{self, Fault};
use self::report::Report;
use self::run::{Run, RunPlan, show, show_progress};
use self::space::Space;

/// Nothing was violated, but something could not be shown.
const EXIT_NOT_SHOWN: u8 = 3;
const LOCAL: &str = "With --local";
/// How often the progress is printed if stderr is no terminal.
const PROGRESS_SECONDS: u64 = 30;

/// The command line of `majorityd verify`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  majorityd verify --local                      a cluster of its own, with faults, for two minutes
  majorityd verify --endpoint host-1,host-2     your daemons, for one minute
  majorityd verify --duration 1h --report verify.html
                                                meanwhile, restart or upgrade things; Ctrl-C ends it

Exit codes:
  0   all guarantees held
  1   a guarantee was violated
  3   nothing was violated, but not all could be shown
  64  invalid command line
  69  could not start: no daemon answers, permission was denied, or redis-server is not installed")]
pub struct VerifyArgs {
    /// How long to run [default: 1m, with --local 2m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    duration: Option<Duration>,

    /// Calls per second, of all clients together [default: 100, with --local 300]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(10..=100_000))]
    rate: Option<u32>,

    /// Start of all names; each run adds a random part
    #[arg(long, default_value = "verify/", value_name = "TEXT")]
    prefix: String,

    /// Length of the leases of locks and items
    #[arg(long, default_value = "3s", value_name = "DURATION", value_parser = parse_duration)]
    ttl: Duration,

    /// Repeat the choices of an earlier run [default: random]
    #[arg(long, value_name = "N")]
    seed: Option<u64>,

    /// Also write an HTML page with a timeline to this file
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,

    /// Output format
    #[arg(short, long, value_enum, default_value_t)]
    output: Output,

    /// Start servers and daemons in a temporary folder, and inflict faults on them; ignores --endpoint
    #[arg(long)]
    local: bool,

    /// Faults, separated by commas [default: all; failover only with --managed]
    #[arg(long, value_enum, value_delimiter = ',', value_name = "FAULTS", requires = "local", help_heading = LOCAL)]
    faults: Vec<Fault>,

    /// Imitate a managed service: the servers hide CONFIG, and the default faults include failovers
    #[arg(long, requires = "local", help_heading = LOCAL)]
    managed: bool,

    /// Number of servers: 3, 5 or 7
    #[arg(long, default_value = "3", value_name = "N", value_parser = parse_servers, requires = "local", help_heading = LOCAL)]
    servers: usize,

    /// Number of daemons: 2 to 64
    #[arg(long, default_value = "2", value_name = "N", value_parser = clap::value_parser!(u8).range(2..=64), requires = "local", help_heading = LOCAL)]
    daemons: u8,

    /// Program of the servers, such as valkey-server
    #[arg(long, default_value = "redis-server", value_name = "PROGRAM", requires = "local", help_heading = LOCAL)]
    redis_server: PathBuf,

    /// Program of the daemons, such as another version [default: this one]
    #[arg(long, value_name = "PROGRAM", requires = "local", help_heading = LOCAL)]
    daemon: Option<PathBuf>,

    #[command(flatten)]
    client: ClientFlags,
}

fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    let is_valid = (Duration::from_millis(100)..=Duration::from_secs(365 * 86_400)).contains(&duration);
    if is_valid { Ok(duration) } else { Err("must be from 100ms to 365 days".to_owned()) }
}

fn parse_servers(text: &str) -> Result<usize, &'static str> {
    text.parse().ok().filter(|count| [3, 5, 7].contains(count)).ok_or("must be 3, 5 or 7")
}

impl VerifyArgs {
    /// Runs the clients, and prints the report. Returns the exit code.
    pub async fn run(self) -> u8 {
        self.verify().await.unwrap_or_else(|(code, message)| {
            if !message.is_empty() {
                show(&format!("majorityd: {message}"));
            }
            code
        })
    }

    async fn verify(&self) -> Result<u8, (u8, String)> {
        let unavailable = |message| (EXIT_UNAVAILABLE, message);
        let mut interrupts =
            Interrupts::listen().map_err(|error| unavailable(format!("can't catch signals: {error}")))?;
        // After ten hours it would be too late to find that the page can't be written.
        let page = self.report.as_ref().map(|path| {
            File::options()
                .create(true)
                .append(true)
                .open(path)
                .map_err(|error| (EXIT_USAGE, format!("can't write {}: {error}", path.display())))
        });
        let page = page.transpose()?;
        let mut cluster = if self.local {
            Some(
                interrupts
                    .unless(self.start_cluster())
                    .await
                    .ok_or((EXIT_NOT_SHOWN, String::new()))?
                    .map_err(unavailable)?,
            )
        } else {
            None
        };
        let daemons = match &cluster {
            Some(cluster) => cluster.endpoints.clone(),
            None => self.client.connect().map_err(|code| (code, String::new()))?.daemons(),
        };
        let run = Run::new(self.plan());
        let space = Space::prepare(&run, &daemons).await.map_err(unavailable)?;
        let RunPlan { prefix, duration, rate, seed, .. } = &run.plan;
        let duration = humantime::format_duration(*duration);
        show(&format!(
            "Verifying for {duration} with {rate} calls a second, on names under {prefix:?}, seed {seed}. Ctrl-C ends it."
        ));

        let duration = self.observe(&run, &daemons, &space, cluster.as_mut(), &mut interrupts).await;
        if cluster.is_none() {
            let removed = interrupts.unless(space::remove(&run, &daemons)).await;
            removed
                .unwrap_or_else(|| Err(space::left_behind(&run)))
                .unwrap_or_else(|message| run.problem(&message));
        }
        let endpoints =
            (0..daemons.count()).map(|position| starting_at(&daemons, position).address().to_owned());
        let report = Report::of(&run, endpoints.collect(), duration);
        if let Some(cluster) =
            cluster.filter(|_| report.verdict == Conclusion::Violated || !report.problems.is_empty())
        {
            show(&format!(
                "The logs and data of the cluster are kept in {}",
                cluster.keep_folder().display()
            ));
        }
        Ok(self.print(&report, page))
    }

    fn plan(&self) -> RunPlan {
        let entropy = system::runtime().entropy;
        RunPlan {
            prefix: format!("{}{:08x}/", self.prefix, entropy.next_u64() as u32),
            duration: self.duration.unwrap_or(Duration::from_secs(if self.local { 120 } else { 60 })),
            rate: self.rate.unwrap_or(if self.local { 300 } else { 100 }),
            ttl: self.ttl,
            is_local: self.local,
            seed: self.seed.unwrap_or_else(|| entropy.next_u64() % 1_000_000),
        }
    }

    async fn start_cluster(&self) -> Result<LocalCluster, String> {
        // The processes have other working directories. A name without a slash is looked up in PATH.
        let locate = |program: &PathBuf| match program.components().count() {
            1 => Ok(program.clone()),
            _ => std::path::absolute(program),
        };
        let programs = locate(&self.redis_server)
            .and_then(|redis| Ok((redis, self.daemon.as_ref().map_or_else(std::env::current_exe, locate)?)));
        let (redis, majorityd) = programs.map_err(|error| format!("can't find the programs: {error}"))?;
        let steps_clocks = self.faults.is_empty() || self.faults.contains(&Fault::ClockStep);
        let faketime = clocks::find_library().filter(|_| steps_clocks);
        if steps_clocks && faketime.is_none() {
            if !self.faults.is_empty() {
                return Err("the fault clock-step needs libfaketime: install the package faketime".to_owned());
            }
            show("libfaketime is not installed, so the clocks of the servers are not stepped.");
        }
        show(&format!(
            "Starting {} Redis servers and {} daemons in a temporary folder.",
            self.servers, self.daemons
        ));
        let ttl_max = faults::longest_lease(&self.chosen_faults(), self.ttl);
        LocalCluster::start(
            (&redis, self.servers),
            (&majorityd, self.daemons.into()),
            faketime,
            (self.ttl, ttl_max),
            self.managed,
        )
        .await
    }

    fn chosen_faults(&self) -> Vec<Fault> {
        let mut all = Fault::value_variants().to_vec();
        all.retain(|fault| *fault != Fault::Failover || self.managed);
        if self.faults.is_empty() { all } else { self.faults.clone() }
    }

    /// Runs the clients and the faults until the time is up. Returns how long that took.
    async fn observe(
        &self,
        run: &Run,
        daemons: &Daemons,
        space: &Space,
        cluster: Option<&mut LocalCluster>,
        interrupts: &mut Interrupts,
    ) -> Duration {
        let random = run.random();
        let faults = async {
            if let Some(cluster) = cluster
                && let Err(message) = faults::inflict(run, cluster, &self.chosen_faults(), random).await
            {
                run.problem(&message);
                run.end();
            }
        };
        let end = async {
            interrupts.unless(show_time(run)).await;
            run.end();
            show_progress("Finishing; Ctrl-C again skips the last checks.");
            interrupts.next().await;
            run.problem("The last checks were skipped.");
        };
        tokio::select! {
            _ = future::join(clients::work(run, daemons, space), faults) => {}
            () = events::follow(run, daemons) => {}
            () = end => {}
        }
        show_progress("");
        run.now()
    }

    fn print(&self, report: &Report, page: Option<File>) -> u8 {
        match self.output {
            Output::Json => print_json(report),
            Output::Text => print_line(&format!("\n{}", report::screen::screen(report))),
        }
        let written = page.map_or(Ok(()), |mut file| {
            // A pipe has no length.
            let _ = file.set_len(0);
            file.write_all(report::page::page(report).as_bytes())
        });
        if let Err(error) = &written {
            show(&format!("majorityd: can't write the page: {error}"));
        }
        match report.verdict {
            Conclusion::Held if written.is_ok() => EXIT_OK,
            Conclusion::Held | Conclusion::NotShown => EXIT_NOT_SHOWN,
            Conclusion::Violated => EXIT_FAILURE,
        }
    }
}

/// Shows the progress until the time of the run is up.
async fn show_time(run: &Run) {
    let mut had_enough = false;
    for second in 1.. {
        run.sleep(run.plan.duration.saturating_sub(run.now()).min(Duration::from_secs(1))).await;
        if run.now() >= run.plan.duration {
            return;
        }
        let calls = run.timeline.borrow().total();
        let findings = run.judge.findings();
        let (checks, violations) =
            findings.iter().fold((0, 0), |sum, finding| (sum.0 + finding.checks, sum.1 + finding.violations));
        if !had_enough && run.judge.has_enough_checks() {
            had_enough = true;
            show(&format!("{:>8}  Each guarantee has enough checks now.", clock_time(run.now())));
        }
        let line = format!(
            "{:>8}  {} answers, {} failures, {checks} checks, {violations} violations",
            clock_time(run.now()),
            calls.answered,
            calls.failed
        );
        if !show_progress(&line) && second % PROGRESS_SECONDS == 0 {
            show(&line);
        }
    }
}

/// The signals that ask a program to end. Each ends one step of the run, so that its names are still removed.
struct Interrupts(Vec<Signal>);

impl Interrupts {
    fn listen() -> std::io::Result<Self> {
        // With `nohup`, a long run has to survive its terminal.
        let hangup =
            Some(SignalKind::hangup()).filter(|kind| ignored_signals(&[kind.as_raw_value()]).is_empty());
        let kinds = [SignalKind::interrupt(), SignalKind::terminate()].into_iter().chain(hangup);
        kinds.map(signal).collect::<Result<_, _>>().map(Self)
    }

    async fn next(&mut self) {
        future::select_all(self.0.iter_mut().map(|signal| Box::pin(signal.recv()))).await;
    }

    /// `None` if a signal comes first.
    async fn unless<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            done = work => Some(done),
            () = self.next() => None,
        }
    }
}
