//! [`Guard`]: acquires a lock for a command, and reports why it did not get it.
//!
//! The command starts after the first extension, with a whole lease.
//! [`LeasedCommand`] ends it before the lease does.

use std::ffi::{OsStr, OsString};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::Args;
use majorityd_command::exit_code::{
    EXIT_FAILURE, EXIT_NO_COMMAND, EXIT_NOT_EXECUTABLE, EXIT_TRY_LATER, EXIT_UNAVAILABLE,
};
use majorityd_command::failure::{advises_retry, describe, exit_code, explain, explain_retry};
use majorityd_command::message::{flush, say, silence};
use majorityd_command::signals::{Signals, signal_code};
use majorityd_command::watchdog::Launch;
use tokio::sync::oneshot;

use crate::cli::input::parse_pair;
use crate::cli::kv::SHARED_LOCK;
use crate::cli::leased_command::{DetachFlag, End, LeasedCommand, start};
use crate::client::{Client, ClientError, Daemons, Lock, LockEvent, LockOptions, Loss};
use crate::runtime::{Runtime, system};
use crate::types::ids::is_control;

/// How to hold a lock for a command.
#[derive(Clone, Debug, Args)]
pub struct HoldFlags {
    /// Length of the lease: how long other clients wait if this machine crashes [default: the
    /// daemon's setting]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub ttl: Option<Duration>,

    /// Name of the holder; a client with the same owner gets the lock, too, and this one stops if
    /// its daemon tells it [default: a unique name]
    #[arg(long)]
    pub owner: Option<String>,

    /// Attribute to show in `majorityd lock get` (repeatable)
    #[arg(long = "attribute", value_name = "KEY=VALUE", value_parser = parse_pair)]
    pub attributes: Vec<(String, String)>,

    /// What ends with the command.
    #[command(flatten)]
    pub detach: DetachFlag,

    /// Print no messages
    #[arg(long, short)]
    pub quiet: bool,
}

impl HoldFlags {
    /// The options for a lock that one client holds at a time.
    pub fn options(&self, wait: Duration) -> LockOptions {
        LockOptions {
            owner: self.owner.clone(),
            ttl: self.ttl,
            wait,
            attributes: self.attributes.iter().cloned().collect(),
            ..LockOptions::default()
        }
    }
}

/// Acquires locks for commands.
pub struct Guard {
    client: Client,
    daemons: Daemons,
    /// Report the position among the waiters.
    reports_waits: bool,
    /// The signals that this process receives.
    pub signals: Signals,
}

impl Guard {
    /// Starts to catch signals.
    ///
    /// # Errors
    /// The exit code.
    pub fn new(client: Client) -> Result<Self, u8> {
        let signals = Signals::listen().map_err(|error| {
            say(format!("can't listen for signals: {error}"));
            EXIT_FAILURE
        })?;
        Ok(Self { daemons: client.daemons(), client, reports_waits: true, signals })
    }

    /// Does not report that it waits for a lock.
    #[must_use]
    pub fn waiting_silently(self) -> Self {
        Self { reports_waits: false, ..self }
    }

    /// Acquires a lock and extends it once. If it is lost before that, the wait goes on.
    ///
    /// # Errors
    /// Why that failed.
    pub async fn acquire(&mut self, names: &[String], options: LockOptions) -> Result<Lock, NotHeld> {
        let runtime = system::runtime();
        let give_up_at = runtime.clock.now() + options.wait;
        let mut attempt = options.clone();
        attempt.owner.get_or_insert_with(|| unique_owner(&runtime));
        loop {
            let result = self.acquire_once(names, attempt.clone(), options.owner.is_none()).await;
            attempt.wait = give_up_at.since(runtime.clock.now());
            // With a given owner, another attempt would take the lock back from a successor.
            if !matches!(result, Err(NotHeld::Lost(_))) || options.owner.is_some() || attempt.wait.is_zero() {
                return result;
            }
        }
    }

    async fn acquire_once(
        &mut self,
        names: &[String],
        options: LockOptions,
        is_owner_unique: bool,
    ) -> Result<Lock, NotHeld> {
        let name = names[0].clone();
        let reports_waits = self.reports_waits;
        let has_advised = Arc::new(AtomicBool::new(false));
        let advised = has_advised.clone();
        // The client keeps `report` until it has released the lock, also one that it has not returned yet.
        let (in_use, unused) = oneshot::channel::<()>();
        let report = move |event| {
            let _kept = &in_use;
            if matches!(&event, LockEvent::DaemonFailed { status, .. } if !advises_retry(status)) {
                advised.store(true, Ordering::Relaxed);
            }
            if reports_waits || !matches!(event, LockEvent::Waiting { .. }) {
                report(&name, event);
            }
        };
        let acquiring = self.client.lock_with_events(&mut self.daemons, names, options.clone(), report);
        let acquired = match self.signals.unless(acquiring).await {
            Ok(acquired) => acquired,
            Err(signal) => {
                let clean_up = async {
                    let _ = unused.await;
                    if is_owner_unique {
                        self.client.withdraw(&mut self.daemons, names, options).await;
                    }
                };
                self.signals.unless_urged(signal, clean_up).await;
                return Err(NotHeld::Code(signal_code(signal)));
            }
        };
        let lock = acquired.map_err(|error| self.refusal(error, has_advised.load(Ordering::Relaxed)))?;
        match self.signals.unless(lock.confirm()).await {
            Ok(Ok(())) => Ok(lock),
            Ok(Err(Loss::Taken)) => Err(NotHeld::Lost(EXIT_TRY_LATER)),
            Ok(Err(Loss::Expired)) => Err(NotHeld::Lost(EXIT_UNAVAILABLE)),
            Err(signal) => {
                lock.release().await;
                Err(NotHeld::Code(signal_code(signal)))
            }
        }
    }

    /// `has_advised`: the user has read any advice while the command was waiting, except that to try again.
    fn refusal(&self, error: ClientError, has_advised: bool) -> NotHeld {
        match error {
            // The lock was lost at once, and an event has said why.
            ClientError::Call(status)
                if status.code() == tonic::Code::Aborted && status.details().is_empty() =>
            {
                NotHeld::Lost(EXIT_TRY_LATER)
            }
            ClientError::Call(status) => {
                let explain = if has_advised && !advises_retry(&status) { describe } else { explain };
                say(explain(&status, self.daemons.address()));
                NotHeld::Code(exit_code(&status))
            }
            ClientError::Contended { ref contention, .. } if contention.out_of_memory => {
                say(error.to_string());
                NotHeld::Lost(EXIT_TRY_LATER)
            }
            ClientError::Contended { .. } => NotHeld::Contended(error.to_string()),
            ClientError::NoEndpoint
            | ClientError::Endpoint { .. }
            | ClientError::Unfit { .. }
            | ClientError::Token => {
                say(error.to_string());
                NotHeld::Code(EXIT_FAILURE)
            }
        }
    }
}

/// Why a lock was not acquired.
pub enum NotHeld {
    /// Other clients held it until the end of the wait. Says which.
    Contended(String),
    /// The lock was lost before the command could start, or the servers had no memory for it. The exit code.
    Lost(u8),
    /// Something else, which has been reported. The exit code.
    Code(u8),
}

/// Runs the body of a command that prints with [`say`]. Returns the exit code, which is the result in
/// both cases.
pub async fn finish(quiet: bool, body: impl Future<Output = Result<u8, u8>>) -> u8 {
    if quiet {
        silence();
    }
    let code = body.await.unwrap_or_else(|code| code);
    flush();
    code
}

/// Runs a command while a lock is held, and forwards signals to it.
///
/// # Errors
/// The exit code, if the command can't be run, or a signal has come before its start.
pub async fn run_command(
    lock: &Lock,
    command: &[OsString],
    detach: DetachFlag,
    signals: &mut Signals,
) -> Result<End, u8> {
    signals.unless(async {}).await.map_err(signal_code)?;
    match start_command(lock, command, detach).await {
        Ok(mut command) => {
            command.lend_terminal();
            Ok(command.wait(Some(signals), "the lock").await)
        }
        Err(error) if start::was_too_late(&error) => {
            say("the command was not started: the lock is lost or about to expire");
            Ok(End::LeaseLost)
        }
        Err(error) => {
            say(start::explain(&command[0], &error));
            Err(if error.kind() == io::ErrorKind::NotFound { EXIT_NO_COMMAND } else { EXIT_NOT_EXECUTABLE })
        }
    }
}

async fn start_command(lock: &Lock, command: &[OsString], detach: DetachFlag) -> io::Result<LeasedCommand> {
    let tokens = lock.locks().iter().map(|lock| (lock.name.clone(), lock.fencing_token.into()));
    let tokens = serde_json::Value::Object(tokens.collect()).to_string();
    let mut launch = Launch::new(command);
    launch.set("MAJORITYD_LOCK_NAME", lock.name());
    launch.set("MAJORITYD_FENCING_TOKEN", lock.fencing_token().to_string());
    launch.set("MAJORITYD_FENCING_TOKENS", tokens);
    launch.variables.remove(OsStr::new(SHARED_LOCK));
    if !lock.is_exclusive() {
        launch.set(SHARED_LOCK, "true");
    }
    LeasedCommand::start(detach.start_watchdog()?, launch, system::runtime().clock, lock.state()).await
}

/// The default owner. It is unique, so that a repeated request is safe and no other client takes
/// the lock over. It contains host and process id, so that operators can find the holder.
fn unique_owner(runtime: &Runtime) -> String {
    let system = rustix::system::uname();
    let host: String = system.nodename().to_string_lossy().chars().filter(|c| !is_control(*c)).collect();
    format!("{host}:{}:{:016x}", std::process::id(), runtime.entropy.next_u64())
}

fn report(name: &str, event: LockEvent) {
    say(match event {
        LockEvent::Waiting { position: 0 } => format!("waiting for the lock {name:?}, first in the queue"),
        LockEvent::Waiting { position } => {
            format!("waiting for the lock {name:?}, clients ahead: {position}")
        }
        LockEvent::DaemonFailed { address, status } => {
            format!("can't ask for the lock, and tries again: {}", explain_retry(&status, &address))
        }
        LockEvent::ExtensionFailed { address, status, remaining } => {
            let seconds = remaining.as_secs_f64();
            format!("can't extend the lock, {seconds:.1} s left: {}", explain_retry(&status, &address))
        }
        LockEvent::ExtensionResumed => "the lock is extended again".to_owned(),
        LockEvent::TakenOver => {
            "another client with the same owner has taken the lock over, or the lease had expired".to_owned()
        }
        LockEvent::ForceReleased => "an operator has released the lock by force".to_owned(),
        LockEvent::LeaseLost { address, status } => explain(&status, &address),
        LockEvent::ReleaseFailed { address, status } => {
            format!("can't release the lock, it expires by itself: {}", explain_retry(&status, &address))
        }
    });
}
