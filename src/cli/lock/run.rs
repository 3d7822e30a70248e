//! `majorityd lock NAME`: holds a lock while a command runs, or until a signal.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::{EXIT_LOST, EXIT_OK, EXIT_TRY_LATER};
use majorityd_command::message::say;

use super::guard::{Guard, HoldFlags, NotHeld, finish, run_command};
use crate::cli::leased_command::{End, status_code};
use crate::client::{Lock, LockOptions, Released};

/// The arguments of `majorityd lock NAME`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The lock, or several that are acquired together: all or none
    #[arg(required = true, value_name = "NAME")]
    pub names: Vec<String>,

    /// Semaphore: let this many clients hold the lock at a time; all of them must use the same limit
    /// [default: 1]
    #[arg(long, value_name = "COUNT", conflicts_with = "shared")]
    pub limit: Option<u32>,

    /// Read-write lock: hold it as a reader, together with all others that use this flag
    #[arg(long)]
    pub shared: bool,

    /// How long to wait for the lock
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration)]
    pub wait: Duration,

    /// Keep others out until this much time has passed since the start, even if the command ends
    /// earlier
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration)]
    pub min_hold: Duration,

    /// Keep others out for this long if the lock is lost, for example because this machine crashes
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = humantime::parse_duration)]
    pub lost_delay: Duration,

    /// How to hold the lock.
    #[command(flatten)]
    pub hold: HoldFlags,

    /// The command and its arguments; without one, holds the lock until a signal such as Ctrl-C
    #[arg(last = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

impl RunArgs {
    /// Whether the first lock has the name of a subcommand, and there is nothing to run. Then the
    /// user probably put options before the subcommand.
    pub fn is_like_a_command(&self) -> bool {
        const COMMANDS: [&str; 10] =
            ["run", "ls", "list", "get", "show", "describe", "release", "rm", "unlock", "help"];
        self.command.is_empty() && self.names.first().is_some_and(|name| COMMANDS.contains(&name.as_str()))
    }

    /// The first word that can only be a command whose `--` was forgotten. As a lock it would be held
    /// until a signal, and nothing would run.
    ///
    /// `path` are the folders that may have programs with this name.
    fn forgotten_command(&self, path: &[PathBuf]) -> Option<usize> {
        let is_path = |word: &str| ["/", "./", "../", "~/"].iter().any(|start| word.starts_with(start));
        let path = std::env::join_paths(path).ok();
        let is_program = |word: &str| which::which_in(word, path.as_ref(), ".").is_ok();
        let is_command = |(at, word): (usize, &String)| match at {
            0 => is_path(word) && is_program(word),
            // Locks can be named after files. Then the first one is, too.
            _ => is_program(word) || (is_path(word) && !is_path(&self.names[0])),
        };
        let forgotten = self.names.iter().enumerate().position(is_command);
        forgotten.filter(|_| self.command.is_empty())
    }

    /// Refuses a command line without the `--` before its command.
    ///
    /// # Errors
    /// The message for the user.
    pub fn check(&self, path: &[PathBuf]) -> Result<(), String> {
        let Some(at) = self.forgotten_command(path) else { return Ok(()) };
        let (names, command) = self.names.split_at(at);
        let names = if names.is_empty() { "NAME".to_owned() } else { names.join(" ") };
        let command = command.join(" ");
        let mut message = format!("put -- before the command: majorityd lock {names} -- {command}");
        if !self.names[at].contains('/') {
            message += &format!("\n  To hold all of these locks: majorityd lock run {names} {command}");
        }
        Err(message)
    }

    /// Acquires the lock, runs the command and releases the lock. Returns the exit code.
    pub async fn run(self, client: &ClientFlags) -> u8 {
        finish(self.hold.quiet, self.hold_lock(client)).await
    }

    /// Returns an exit code in both cases. `Err` means that the command did not run.
    async fn hold_lock(self, client: &ClientFlags) -> Result<u8, u8> {
        let mut guard = Guard::new(client.connect()?)?;
        let options = LockOptions {
            limit: self.limit,
            shared: self.shared,
            min_hold: self.min_hold,
            lost_delay: self.lost_delay,
            ..self.hold.options(self.wait)
        };
        let lock = guard.acquire(&self.names, options).await.map_err(|refusal| match refusal {
            NotHeld::Contended(why) => {
                say(why);
                EXIT_TRY_LATER
            }
            NotHeld::Lost(code) | NotHeld::Code(code) => code,
        })?;
        if self.command.is_empty() {
            return Ok(wait_for_signal(&mut guard, lock).await);
        }
        let ended = run_command(&lock, &self.command, self.hold.detach, &mut guard.signals).await;
        let released = lock.finish().await;
        Ok(match ended {
            Ok(End::Exited(_)) if released == Released::WasLost => {
                say(format!("the lock {:?} was lost before the command ended", self.names.join(", ")));
                EXIT_LOST
            }
            Ok(End::Exited(status)) => status_code(status),
            Ok(End::LeaseLost | End::Abandoned) => EXIT_LOST,
            Err(code) => code,
        })
    }
}

/// Holds the lock until a signal arrives.
async fn wait_for_signal(guard: &mut Guard, lock: Lock) -> u8 {
    let names: Vec<_> = lock.locks().iter().map(|lock| lock.name.as_str()).collect();
    let names = names.join(", ");
    say(format!("holding the lock {names:?} until Ctrl-C; fencing token {}", lock.fencing_token()));
    match guard.signals.unless(lock.lost()).await {
        Ok(_) => {
            say(format!("the lock {names:?} was lost"));
            EXIT_LOST
        }
        Err(_) => {
            lock.finish().await;
            EXIT_OK
        }
    }
}
