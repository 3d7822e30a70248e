//! `majorityd elect`: runs a command while this host is the leader.

use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use majorityd_command::connect::ClientFlags;
use majorityd_command::exit_code::EXIT_LOST;
use majorityd_command::message::say;

use super::leased_command::{End, status_code};
use super::lock::{Guard, HoldFlags, NotHeld, finish, run_command};

/// The longest wait of one call. Then the client asks again.
const WAIT: Duration = Duration::from_secs(86_400);

/// The command line of `majorityd elect`.
#[derive(Debug, Args)]
#[command(after_help = "\
Example:
  majorityd elect scheduler -- ./scheduler.sh     # the same command on every host

Exit codes:
  the exit code of COMMAND, or 128+n if signal n ended it
  64  invalid command line or argument
  69  no daemon answers, or no quorum of nodes
  76  the lock was lost while COMMAND was stopping, or COMMAND can't be killed
  126 COMMAND can't be run
  127 COMMAND was not found")]
pub struct ElectArgs {
    /// Name of the election: the lock that the leader holds
    #[arg(value_name = "NAME")]
    name: String,

    /// How to hold the lock.
    #[command(flatten)]
    hold: HoldFlags,

    /// The daemons to call.
    #[command(flatten)]
    client: ClientFlags,

    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl ElectArgs {
    /// Runs the command whenever this host is the leader. Returns the exit code.
    pub async fn run(self) -> u8 {
        finish(self.hold.quiet, self.lead()).await
    }

    async fn lead(&self) -> Result<u8, u8> {
        let mut guard = Guard::new(self.client.connect()?)?;
        loop {
            let lock = match guard.acquire(std::slice::from_ref(&self.name), self.hold.options(WAIT)).await {
                Ok(lock) => lock,
                Err(NotHeld::Contended(_) | NotHeld::Lost(_)) => continue,
                Err(NotHeld::Code(code)) => return Err(code),
            };
            say(format!("this host is the leader of {:?}", self.name));
            let ended = run_command(&lock, &self.command, self.hold.detach, &mut guard.signals).await;
            lock.finish().await;
            match ended? {
                End::Exited(status) => return Ok(status_code(status)),
                // Another election would start a second copy on this host.
                End::Abandoned => return Ok(EXIT_LOST),
                End::LeaseLost if guard.signals.has_stopped() => return Ok(EXIT_LOST),
                End::LeaseLost => say("this host is no longer the leader, and waits to be elected again"),
            }
        }
    }
}
