//! `majorityd lock`: runs a command while holding a lock, and shows and releases locks.
//!
//! `guard` acquires a lock for a command and runs it. `majorityd once` and `majorityd elect` use it,
//! too.

mod guard;
mod manage;
mod run;

pub use guard::{Guard, HoldFlags, NotHeld, finish, run_command};

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::EXIT_USAGE;
use majorityd_command::output::Output;

use manage::ManageCommand;
use run::RunArgs;

/// The command line of `majorityd lock`.
#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    override_usage = "majorityd lock [OPTIONS] NAME... [-- COMMAND...]\n       majorityd lock <ls|get|release> ...",
    after_help = "\
Examples:
  majorityd lock report -- ./report.sh
  majorityd lock report --wait 10m -- ./report.sh
  majorityd lock report                                     # until Ctrl-C
  majorityd lock gpu --limit 3 --wait 1h -- ./train.sh      # at most three at a time
  majorityd lock config --shared -- ./read-config.sh        # together with other readers
  majorityd lock alice bob -- ./transfer.sh                 # both or none
  majorityd lock ls

Exit codes:
  the exit code of COMMAND, or 128+n if signal n ended it
  64  invalid command line or argument
  69  no daemon answers, or no quorum of nodes
  75  not acquired: other clients hold the lock, or too many clients wait for it
  76  the lock was lost while COMMAND ran; COMMAND was ended, or stderr names what still runs
  126 COMMAND can't be run
  127 COMMAND was not found"
)]
pub struct LockArgs {
    #[command(subcommand)]
    command: Option<LockCommand>,

    #[command(flatten)]
    run: RunArgs,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// Output format of `ls`, `get` and `release`
    #[arg(long, short, value_enum, default_value_t, global = true)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum LockCommand {
    /// Hold a lock while a command runs: the same as `majorityd lock NAME`, for locks whose names are
    /// commands
    #[command(after_help = "\
Example:
  majorityd lock run get -- ./get.sh")]
    Run(RunArgs),
    #[command(flatten)]
    Manage(ManageCommand),
}

/// `majorityd lock NAME -- COMMAND` without the subcommands.
#[derive(Debug, Parser)]
struct NamedLock {
    #[command(flatten)]
    run: RunArgs,
    #[command(flatten)]
    client: ClientFlags,
}

/// In `majorityd lock NAME -- COMMAND`, NAME may be any lock, such as `list`. This writes `run` before
/// it, so that clap does not take it for a subcommand.
pub fn with_run(mut arguments: Vec<OsString>) -> Vec<OsString> {
    if arguments.get(1).is_some_and(|command| command == "lock")
        && let Ok(NamedLock { run, .. }) = NamedLock::try_parse_from(&arguments[1..])
        && run.names.len() == 1
        && !run.command.is_empty()
    {
        arguments.insert(2, "run".into());
    }
    arguments
}

impl LockArgs {
    /// Runs the command. Returns the exit code.
    pub async fn run(self) -> u8 {
        let Self { command, run, client, output } = self;
        let (run, folders) = match command {
            None if run.is_like_a_command() => {
                eprintln!(
                    "majorityd: put the options behind {:?}; for a lock with this name, use `lock run`",
                    run.names[0]
                );
                return EXIT_USAGE;
            }
            None => (run, program_folders()),
            // Takes any word for the name of a lock.
            Some(LockCommand::Run(run)) => (run, Vec::new()),
            Some(LockCommand::Manage(command)) => return command.run(&client, output).await,
        };
        match run.check(&folders) {
            Ok(()) => run.run(&client).await,
            Err(message) => {
                eprintln!("majorityd: {message}");
                EXIT_USAGE
            }
        }
    }
}

/// Where a command without a path may be.
fn program_folders() -> Vec<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    [".".into()].into_iter().chain(std::env::split_paths(&path)).collect()
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::PermissionsExt as _;
    use std::time::Duration;

    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        lock: LockArgs,
    }

    fn parse(line: &str) -> Result<LockArgs, clap::Error> {
        Cli::try_parse_from(format!("lock {line}").split(' ')).map(|cli| cli.lock)
    }

    #[test]
    fn command_follows_two_dashes() {
        let run = parse("a --ttl 10s --wait 1m --attribute k=v=w -- sh -c --x").expect("valid").run;
        assert_eq!(run.command, ["sh", "-c", "--x"]);
        assert_eq!(run.names, ["a"]);
        assert_eq!((run.hold.ttl, run.wait), (Some(Duration::from_secs(10)), Duration::from_secs(60)));
        assert_eq!(run.hold.attributes, [("k".to_owned(), "v=w".to_owned())]);
        let several = parse("a b --shared -- x").expect("valid").run;
        assert_eq!((several.names, several.shared), (vec!["a".to_owned(), "b".to_owned()], true));
        for bad in ["a --shared --limit 2 -- x", "-- x", "a --ttl 5 -- x", "get", "release a"] {
            assert!(parse(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn commands_and_locks_are_told_apart() {
        assert!(matches!(
            parse("ls").expect("valid").command,
            Some(LockCommand::Manage(ManageCommand::Ls { .. }))
        ));
        assert!(matches!(
            parse("get a -o json").expect("valid").command,
            Some(LockCommand::Manage(ManageCommand::Get { .. }))
        ));
        assert!(matches!(parse("run ls").expect("valid").command, Some(LockCommand::Run(_))));
        let forgotten = parse("--endpoint http://a:1 ls").expect("valid");
        assert!(forgotten.command.is_none() && forgotten.run.is_like_a_command());
        assert!(!parse("ls2").expect("valid").run.is_like_a_command());
    }

    #[test]
    fn word_before_two_dashes_is_a_lock() {
        let with_run = |line: &str| {
            let arguments = with_run(format!("majorityd lock {line}").split(' ').map(Into::into).collect());
            arguments[2] == "run"
        };
        for lock in ["ls -- x", "help -- x", "run -- x", "get --wait 1s -q -- x -o json", "--ttl 1m rm -- x"]
        {
            assert!(with_run(lock), "{lock}");
        }
        for subcommand in ["ls", "ls a", "get a -o json", "ls -o json -- a", "release --fencing-token 1 -- a"]
        {
            assert!(!with_run(subcommand), "{subcommand}");
        }
    }

    #[test]
    fn command_without_two_dashes_is_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let program = folder.path().join("backup");
        std::fs::write(&program, "").expect("written");
        let program = program.to_str().expect("text");
        let check = |line: &str| {
            let folders = [folder.path().to_owned()];
            parse(line).expect("valid").run.check(&folders).err().unwrap_or_default()
        };
        // Not yet executable.
        assert_eq!([check("nightly backup"), check(&format!("/a {program}"))], ["", ""]);
        std::fs::set_permissions(program, Permissions::from_mode(0o700)).expect("changed");
        for (wrong, right) in [
            ("nightly ./report.sh now", "majorityd lock nightly -- ./report.sh now"),
            ("a b /opt/report", "majorityd lock a b -- /opt/report"),
            (&format!("/a {program}"), &format!("majorityd lock /a -- {program}")),
            (program, &format!("majorityd lock NAME -- {program}")),
            ("nightly backup", "majorityd lock nightly -- backup"),
            ("nightly backup", "majorityd lock run nightly backup"),
        ] {
            assert!(check(wrong).contains(right), "{wrong}: {}", check(wrong));
        }
        for good in ["nightly", "backup", "alice bob", "billing/a billing/b", "/a /b", "./a ./b", "a -- ./b"]
        {
            assert_eq!(check(good), "", "{good}");
        }
    }
}
