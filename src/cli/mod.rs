//! The command line: one file per command. Each parses its arguments, calls a module below, prints
//! the result and chooses the exit code.
//!
//! Results go to stdout. Messages and errors go to stderr.
//!
//! Commands that call a daemon use [`crate::client`]. [`majorityd_command`] has their flags, output and error
//! messages, and [`majorityd_tools`] has `bench` and `verify`. `leased_command` runs the commands of
//! `majorityd lock` and `majorityd queue work`.

pub mod adopt;
mod backup;
pub mod check;
pub mod cluster;
pub mod completions;
pub mod config_flags;
pub mod dev;
pub mod elect;
pub mod hangup;
mod input;
pub mod kv;
pub mod leased_command;
pub mod lock;
pub mod man;
mod migrate;
mod misread;
pub mod nodes;
pub mod once;
mod openapi;
mod pages;
mod probe;
pub mod queue;
mod recover;
pub mod serve;
pub mod status;
pub mod token;

use std::ffi::OsString;
use std::future::Future;
use std::num::NonZeroUsize;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgMatches, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_USAGE};
use majorityd_command::output::{Output, exit_code_after_output, note_write_error};
use majorityd_command::{reaper, watchdog};
use majorityd_tools::{bench, verify};

use crate::config::REDACTED;
use crate::runtime::system;

/// Distributed locks, work queues and consistent keys over gRPC, on a majority of independent Redis
/// servers
#[derive(Debug, Parser)]
#[command(
    name = "majorityd",
    version = env!("MAJORITYD_VERSION"),
    arg_required_else_help = true,
    max_term_width = 100,
    after_help = "\
Examples:
  majorityd dev                                 try it out, without Redis servers
  majorityd lock report -- ./report.sh          run a command while holding a lock
  majorityd once nightly --every 24h -- ./job   run a command on one of many hosts
  majorityd serve --config /etc/majorityd.toml  run the daemon"
)]
pub struct Cli {
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// All commands. The comments are the text of `--help`.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run the daemon
    Serve(serve::ServeArgs),
    /// Run a daemon without Redis servers, for trying things out
    ///
    /// The nodes run inside the process and lose all data when it ends. Settings in `[nodes]` are
    /// ignored.
    Dev(dev::DevArgs),
    /// Check the configuration and the Redis servers
    ///
    /// Lists every error in the configuration. If there are none, connects to each Redis server as
    /// a daemon would and reports what it finds. Changes nothing on the servers.
    Check(check::CheckArgs),
    /// Hold a lock while a command runs; list, show and release locks
    ///
    /// Acquires the lock NAME, runs COMMAND in its own process group, and releases the lock when
    /// COMMAND ends. COMMAND finds the lock's name in MAJORITYD_LOCK_NAME and its fencing token in
    /// MAJORITYD_FENCING_TOKEN. Pass the token to the resource that the lock protects, so that it
    /// can reject writes from an earlier holder.
    ///
    /// Signals are forwarded to the process group, and COMMAND can use the terminal. If the lock is
    /// lost or can't be extended, COMMAND gets SIGTERM, and SIGKILL before the lease expires. If
    /// `majorityd lock` itself is killed, COMMAND is killed, too. On Linux, all its descendants end
    /// with it, in any group or session. Processes that COMMAND leaves running are waited for only
    /// after SIGTERM or Ctrl-C.
    Lock(Box<lock::LockArgs>),
    /// Run a command on one of many hosts in each period
    ///
    /// Start the same command on every host, for example with cron. One host runs COMMAND, the others
    /// wait without a message and then exit with 0. If COMMAND fails or its host dies, the next host
    /// runs it. The lock and the key with this name start with `once/`.
    Once(once::OnceArgs),
    /// Leader election: run a command while this host is the leader
    ///
    /// Start the same command on every host. One host is elected and runs COMMAND; the others wait.
    /// If the leader dies or loses its connection, its command is ended and another host runs
    /// COMMAND. When COMMAND ends, `elect` ends with its exit code, and another host is elected.
    Elect(elect::ElectArgs),
    /// Read, write, list and watch keys
    Kv(kv::KvArgs),
    /// Put items into queues, process them, and manage queues
    Queue(queue::QueueArgs),
    /// Put an item into a queue on a cron schedule, or at an interval
    ///
    /// Each occurrence puts exactly one item, however many daemons run, start or die.
    Schedule(queue::schedule::ScheduleArgs),
    /// Show cluster status
    ///
    /// Shows the nodes, whether the cluster serves requests, and how many more nodes may fail. Asks
    /// one daemon, which answers even when it reaches no quorum of nodes. To check the Redis
    /// servers without a daemon, use `majorityd check`.
    Status(status::StatusArgs),
    /// Check that a daemon answers, for the probes of a container
    ///
    /// Prints nothing if it does. Succeeds also while Redis servers are down, because a restart of the
    /// daemon would not bring them back. Needs no token.
    Probe(probe::ProbeArgs),
    /// List, add, remove and replace Redis servers; bootstrap and upgrade the cluster
    Cluster(cluster::ClusterArgs),
    /// Write keys, queues, items, schedules and the tokens of locks to a backup file
    ///
    /// The cluster keeps serving. The file has every record that exists during the whole export, each as
    /// of the moment when it was read. docs/reference/backup.md describes the file.
    Export(backup::ExportArgs),
    /// Read a backup file into a cluster
    ///
    /// Stores the records that the cluster lacks, so you can repeat the command. Stop all clients first:
    /// a backup has no leases.
    Import(backup::ImportArgs),
    /// Create a bearer token for a client
    ///
    /// Prints the token, then the `token_sha256` line to add to the daemon's access.file. The token
    /// is not stored anywhere. The line is not secret. docs/guides/security.md shows how to use
    /// both.
    Token(token::TokenArgs),
    /// Run a load test against a daemon and report throughput and latency
    ///
    /// This puts real load on the daemon, which may be serving other clients. Prints one line per
    /// second while it runs, then a summary.
    Bench(bench::BenchArgs),
    /// Check the guarantees, on your daemons or on a cluster of its own
    ///
    /// Runs clients, records what they see, and judges it. It is safe in production: it uses names under
    /// its own prefix, causes no faults, and removes its names at the end. Break things meanwhile, or let
    /// --local do that. docs/guides/verify.md explains the result.
    Verify(verify::VerifyArgs),
    /// Generate shell completions
    Completions(completions::CompletionsArgs),
    /// Print the manual page, or write one for every command
    Man(man::ManArgs),
    /// Print the OpenAPI description of the JSON API
    Openapi(openapi::OpenapiArgs),
}

/// Runs the binary with the arguments of this process.
pub fn main() -> ExitCode {
    hangup::hold_back(std::env::args_os().nth(1).as_deref());
    ExitCode::from(match std::env::args_os().next() {
        Some(name) if name == watchdog::WATCHDOG => watchdog::run().map_or(EXIT_FAILURE, |()| EXIT_OK),
        _ => exit_code_after_output(run(std::env::args_os())),
    })
}

impl Cli {
    /// Parses the command line of this process or of a test. Warns of durations that people often misread.
    ///
    /// # Errors
    /// The message for the user, which can also be the help.
    pub fn read(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Self, clap::Error> {
        let mut command = in_any_case(Self::command());
        let arguments = lock::with_run(arguments.into_iter().map(Into::into).collect());
        let mut matches = command.try_get_matches_from_mut(arguments)?;
        // A script that sets this expects other fields, and `jq` would give it `null` without an error.
        if std::env::var_os("MAJORITYD_JSON").is_some_and(|form| form == "0") && prints_json(&matches) {
            let text = "the flat JSON of MAJORITYD_JSON=0 is gone: unset the variable, and read the JSON of the \
                API, as in `jq -r '.keyValue.value | @base64d'`\n";
            return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
        }
        misread::duration_warnings(&command, &matches).iter().for_each(|text| misread::print_warning(text));
        Self::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
    }
}

fn prints_json(matches: &ArgMatches) -> bool {
    matches!(matches.try_get_one("output"), Ok(Some(Output::Json)))
        || matches!(matches.try_get_one("json"), Ok(Some(true)))
        || matches.subcommand().is_some_and(|(_, below)| prints_json(below))
}

/// Accepts fixed words such as `json` in upper case, too.
fn in_any_case(command: clap::Command) -> clap::Command {
    let ignore_case = |argument: Arg| {
        let has_words = argument.get_action().takes_values() && !argument.get_possible_values().is_empty();
        argument.ignore_case(has_words)
    };
    command.mut_args(ignore_case).mut_subcommands(in_any_case)
}

fn run(arguments: impl IntoIterator<Item = OsString>) -> u8 {
    let cli = match Cli::read(arguments) {
        Ok(cli) => cli,
        Err(error) => {
            let error = without_secrets(error);
            let printed = error.print();
            if error.use_stderr() {
                return EXIT_USAGE;
            }
            printed.unwrap_or_else(note_write_error);
            return EXIT_OK;
        }
    };
    match cli.command {
        Command::Serve(command) => block_on_few(command.run()),
        Command::Dev(command) => block_on_few(command.run()),
        Command::Check(command) => block_on(command.run()),
        Command::Lock(command) => block_on(command.run()),
        Command::Once(command) => block_on(command.run()),
        Command::Elect(command) => block_on(command.run()),
        Command::Kv(command) => block_on(command.run()),
        Command::Queue(command) => block_on(command.run()),
        Command::Schedule(command) => block_on(command.run()),
        Command::Status(command) => block_on(command.run()),
        Command::Probe(command) => run_on(tokio::runtime::Builder::new_current_thread(), command.run()),
        Command::Cluster(command) => block_on(command.run()),
        Command::Export(command) => block_on(command.run()),
        Command::Import(command) => block_on(command.run()),
        Command::Token(command) => block_on(command.run()),
        Command::Bench(command) => block_on_few(command.run()),
        Command::Verify(command) => block_on_few(command.run()),
        Command::Completions(command) => command.run(Cli::command()),
        Command::Man(command) => command.run(Cli::command()),
        Command::Openapi(command) => command.run(),
    }
}

/// Hides quoted arguments that may be an address with a password, or a header with a token: the errors
/// of a service end up in its log.
fn without_secrets(mut error: clap::Error) -> clap::Error {
    let may_be_secret =
        |value: &ContextValue| matches!(value, ContextValue::String(text) if text.contains('@'));
    let mut secrets: Vec<_> =
        error.context().filter(|(_, value)| may_be_secret(value)).map(|(kind, _)| kind).collect();
    let is_header =
        error.get(ContextKind::InvalidArg).is_some_and(|flag| flag.to_string().starts_with("--header "));
    if is_header && error.kind() == ErrorKind::ValueValidation {
        secrets.push(ContextKind::InvalidValue);
    }
    for kind in secrets {
        error.insert(kind, ContextValue::String(REDACTED.to_owned()));
    }
    error
}

/// Runs a daemon or a load test on half of the cores. The tasks that serve one call wake each other
/// constantly, and waking a task on another thread costs more than the task's own work.
/// `TOKIO_WORKER_THREADS` overrides the number.
///
/// A single thread uses tokio's single-threaded runtime. That runs tasks in the order in which they
/// were woken, so the answers to many calls on one connection are written together.
fn block_on_few(command: impl Future<Output = u8>) -> u8 {
    let half = || std::thread::available_parallelism().map_or(1, NonZeroUsize::get).div_ceil(2);
    let configured = std::env::var("TOKIO_WORKER_THREADS").ok().and_then(|number| number.parse().ok());
    match configured.unwrap_or_else(half) {
        0 | 1 => run_on(tokio::runtime::Builder::new_current_thread(), command),
        threads => {
            let mut builder = tokio::runtime::Builder::new_multi_thread();
            builder.worker_threads(threads);
            run_on(builder, command)
        }
    }
}

fn block_on(command: impl Future<Output = u8>) -> u8 {
    run_on(tokio::runtime::Builder::new_multi_thread(), command)
}

fn run_on(mut builder: tokio::runtime::Builder, command: impl Future<Output = u8>) -> u8 {
    match builder.enable_all().build() {
        Ok(runtime) => runtime.block_on(async {
            system::runtime().spawner.spawn(Box::pin(reaper::run()));
            command.await
        }),
        Err(error) => {
            eprintln!("majorityd: can't start: {error}");
            EXIT_FAILURE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn every_command_has_an_example_in_its_help() {
        fn check(command: &clap::Command) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("Example"), "{} --help has no example", command.get_name());
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }

    /// The warnings of `misread` find durations by their type.
    #[test]
    fn every_duration_has_that_type() {
        fn check(command: &clap::Command) {
            for argument in command.get_arguments() {
                let is_named = argument.get_value_names().is_some_and(|names| names[0] == "DURATION");
                let has_type =
                    argument.get_value_parser().type_id() == std::any::TypeId::of::<std::time::Duration>();
                assert_eq!(is_named, has_type, "{} of {}", argument.get_id(), command.get_name());
            }
            command.get_subcommands().for_each(check);
        }
        check(&Cli::command());
    }

    #[test]
    fn invalid_command_line_exits_with_64() {
        let run_with = |arguments: &[&str]| run(arguments.iter().map(OsString::from));
        assert_eq!(run_with(&["majorityd", "fly"]), EXIT_USAGE);
        assert_eq!(run_with(&["majorityd", "serve", "--set", "nonsense"]), EXIT_USAGE);
        assert_eq!(run_with(&["majorityd", "--version"]), EXIT_OK);
    }

    #[test]
    fn fixed_words_may_be_in_upper_case() {
        for line in [
            "kv -o JSON get k",
            "queue items q --state Dead",
            "queue purge q --state DEAD,Ready --yes",
            "completions BASH",
            "bench QUEUE",
        ] {
            let read = Cli::read(format!("majorityd {line}").split(' '));
            assert!(read.is_ok(), "{line}: {}", read.unwrap_err());
        }
    }

    #[test]
    fn errors_hide_passwords_in_arguments() {
        for wrong in [
            &["majorityd", "serve", "redis://u:hunter2@a"][..],
            &["majorityd", "serve", "--set", "redis://u:hunter2@a"],
            &["majorityd", "serve", "--redis://u:hunter2@a"],
            &["majorityd", "redis://u:hunter2@a"],
            &["majorityd", "queue", "work", "q", "--header", "authorization hunter2", "--", "true"],
            &["majorityd", "status", "--endpoint", "redis://u:hunter2@a"],
        ] {
            let error = Cli::try_parse_from(wrong).expect_err("wrong");
            assert!(error.to_string().contains("hunter2"), "clap quotes the argument");
            let text = without_secrets(error).to_string();
            assert!(!text.contains("hunter2") && text.contains(REDACTED), "{text}");
        }
    }
}
