//! `majorityd queue work`: runs a command for each item of a queue.
//!
//! The worker loop is [`Client::worker`]. This file has the flags, the messages and the
//! reaction to signals; `item_command` runs the commands, and `job_server` posts items.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use futures::future::{Either, pending};
use futures::{FutureExt as _, StreamExt as _, stream};
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_OK, EXIT_TRY_LATER};
use majorityd_command::failure::{Failed, exit_code, explain, explain_retry};
use majorityd_command::message::{flush, say};
use majorityd_command::signals::{Requests, Signals, is_request_to_end, signal_code};
use rustix::process::Signal;
use tonic::Code;

use super::changes::find_item;
use super::core::{End, ask};
use super::item_command::{COMES_AGAIN, CommandRules, Commands};
use super::job_server::{JobServer, ServerFlags};
use super::show::outcome_text;
use crate::client::{
    Client, ClientError, Daemons, QueueStub, Settlement, WorkContext, WorkEvent, WorkOptions,
};
use crate::proto::v1;
use crate::runtime::Clock;
use crate::types::limits;

/// When to look whether the queue is paused: after the start, and then regularly.
const FIRST_LOOK: Duration = Duration::from_secs(1);
const NEXT_LOOK: Duration = Duration::from_secs(30);
/// A run may have thousands of failed jobs, and daemons limit the calls of a connection.
const PARALLEL_READS: usize = 16;

#[derive(Debug, Args)]
pub(super) struct Work {
    /// The queue
    queue: String,
    /// Number of jobs that run at the same time
    #[arg(
        long,
        default_value_t = 1,
        value_name = "COUNT",
        value_parser = clap::value_parser!(u16).range(1..=limits::BATCH_ITEMS_MAX as i64)
    )]
    concurrency: u16,
    /// Length of the leases, or visibility timeout: how long an item stays hidden if this machine crashes [default: the
    /// queue's `lease ttl`]
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    ttl: Option<Duration>,
    /// Stop when no more items can come; delayed items, those that are blocked behind them, and items of
    /// other workers are not waited for. Exit with 75 if a job of this worker waits for a retry, or a signal has stopped
    /// the worker, and with 1 if such a job is dead
    #[arg(long)]
    drain: bool,
    /// Stop after one item; same as --max-items 1
    #[arg(long, conflicts_with = "max_items")]
    once: bool,
    /// Stop after this many items
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    max_items: Option<u64>,
    /// With --once: end with the exit code of COMMAND
    #[arg(long, requires = "once")]
    exit_code: bool,
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    rules: CommandRules,
    /// The command and its arguments
    #[arg(last = true, required = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

impl Work {
    pub(super) async fn run(self, client: &Client) -> Result<End, Failed> {
        let code = match Signals::listen() {
            Ok(signals) => self.run_until_stopped(client, signals).await,
            Err(error) => {
                say(format!("can't listen for signals: {error}"));
                EXIT_FAILURE
            }
        };
        flush();
        Ok(End::Code(code))
    }

    /// Returns the exit code.
    async fn run_until_stopped(self, client: &Client, mut signals: Signals) -> u8 {
        let options = WorkOptions {
            max_in_flight: self.concurrency,
            lease_ttl: self.ttl,
            max_items: if self.once { Some(1) } else { self.max_items },
            drain: self.drain,
            fail_without_daemon: true,
            handler_watches_lease: true,
        };
        let queue = self.queue.clone();
        let passes_exit_code = self.exit_code;
        let commands = Commands::new(self.queue, self.command, self.rules, self.concurrency, client.clone());
        let server = JobServer::new(&commands, &self.server, options.max_items.is_some());
        // The items that this worker has taken, and has not seen done.
        let unfinished = &RefCell::new(BTreeSet::new());
        let note = |id: &String| self.drain && unfinished.borrow_mut().insert(id.clone());
        let handler = |item: v1::ReservedItem, context: WorkContext| {
            let id = item.id.clone();
            note(&id);
            let job = match &server {
                Some(server) => Either::Left(server.handle(item, context.lease)),
                None => Either::Right(commands.handle(item, context.lease)),
            };
            let rules = &commands.rules;
            job.map(move |verdict| {
                if verdict.settlement == Settlement::Ack {
                    unfinished.borrow_mut().remove(&id);
                }
                rules.stored(verdict)
            })
        };
        let on_event = |event: WorkEvent| {
            if let WorkEvent::NotStarted { id }
            | WorkEvent::LeaseEnded { id, .. }
            | WorkEvent::NotSettled { id, .. } = &event
            {
                note(id);
            }
            report(event);
        };
        let was_stopped = Cell::new(false);
        let working = async {
            let work = client.worker(&queue, options).run(handler, on_event, commands.stop.notified());
            let result = match &server {
                Some(server) => server.run_for(work).await.unwrap_or(Ok(())),
                None => work.await,
            };
            match exit_code_of(&commands, passes_exit_code, result) {
                EXIT_OK if self.drain => {
                    exit_code_of_drain(client, &queue, unfinished.take(), was_stopped.get()).await
                }
                code => code,
            }
        };
        let mut working = pin!(working);
        let mut reporting_pauses = pin!(report_pauses(&queue, client.daemons(), &*commands.runtime.clock));
        let mut trimming = pin!(commands.watchdogs.trim(&commands.runtime));
        let mut requests = Requests::default();
        loop {
            let signal = tokio::select! {
                biased;
                signal = signals.next() => signal,
                code = &mut working => return code,
                () = &mut reporting_pauses => continue,
                never = &mut trimming => match never {},
            };
            let running = server.as_ref().map_or_else(|| commands.running(), JobServer::open_requests);
            match requests.count(signal, commands.runtime.clock.now()) {
                Some(1) => {
                    say(match running {
                        0 => "taking no more items".to_owned(),
                        _ => format!("taking no more items; waiting for running commands: {running}"),
                    });
                    was_stopped.set(true);
                    commands.stop();
                }
                Some(2) => {
                    say(format!("killing running commands: {running}"));
                    commands.interrupt(Signal::KILL);
                }
                Some(_) => return signal_code(signal),
                None if is_request_to_end(signal) => {}
                None => commands.signal(signal),
            }
        }
    }
}

/// The exit code of the worker.
fn exit_code_of(commands: &Commands, passes_exit_code: bool, result: Result<(), ClientError>) -> u8 {
    match (commands.failure(), result) {
        (Some(code), _) => code,
        (None, Ok(())) if passes_exit_code => commands.last_exit_code(),
        (None, Ok(())) => EXIT_OK,
        // The error was printed when it happened: see `report`.
        (None, Err(ClientError::Call(status))) => exit_code(&status),
        (None, Err(error)) => {
            say(error.to_string());
            EXIT_FAILURE
        }
    }
}

/// The exit code of `--drain`. Another worker may have finished an item that has failed here, so this reads them all.
async fn exit_code_of_drain(
    client: &Client,
    queue: &str,
    unfinished: BTreeSet<String>,
    was_stopped: bool,
) -> u8 {
    let read = async |id: String| {
        let mut daemons = client.daemons();
        find_item(&mut daemons, queue, &id).await.map_err(|status| (status, daemons))
    };
    let mut items = stream::iter(unfinished).map(read).buffer_unordered(PARALLEL_READS);
    let mut dead = 0;
    let mut waiting = 0;
    while let Some(item) = items.next().await {
        match item.map(|item| item.map(|item| item.state())) {
            Ok(None | Some(v1::ItemState::Done)) => {}
            Ok(Some(v1::ItemState::Dead)) => dead += 1,
            Ok(Some(_)) => waiting += 1,
            Err((status, daemons)) => {
                say(format!(
                    "can't read what became of the failed jobs: {}",
                    explain(&status, daemons.address())
                ));
                return exit_code(&status);
            }
        }
    }
    if waiting > 0 {
        say(format!("failed jobs that wait for a retry: {waiting}. Run the worker again later"));
    } else if was_stopped {
        say("the worker was stopped before it had drained the queue. Run it again");
    }
    if dead > 0 {
        say(format!("failed jobs that are dead: {dead}. To list them: majorityd queue dead {queue:?}"));
        EXIT_FAILURE
    } else if waiting > 0 || was_stopped {
        EXIT_TRY_LATER
    } else {
        EXIT_OK
    }
}

/// Says when the queue is paused, and when it is resumed. Otherwise an idle worker looks as if the
/// queue were empty.
async fn report_pauses(queue: &str, daemons: Daemons, clock: &dyn Clock) {
    let mut was_paused = false;
    let mut pause = FIRST_LOOK;
    loop {
        clock.sleep_until(clock.now() + pause).await;
        pause = NEXT_LOOK;
        let message = v1::GetQueueRequest { queue: queue.to_owned() };
        let call = |mut client: QueueStub, message| async move { client.get_queue(message).await };
        let answer = match ask(&mut daemons.clone(), message, call).await {
            Ok(answer) => answer,
            // A worker may lack the right to read the queue.
            Err(status) if status.code() == Code::PermissionDenied => return pending().await,
            Err(_) => continue,
        };
        let is_paused = answer.queue.and_then(|queue| queue.settings).is_some_and(|settings| settings.paused);
        match (was_paused, is_paused) {
            (false, true) => say(format!(
                "the queue {queue:?} is paused: no items are delivered until `majorityd queue resume {queue:?}`"
            )),
            (true, false) => say(format!("the queue {queue:?} is no longer paused")),
            (true, true) | (false, false) => {}
        }
        was_paused = is_paused;
    }
}

/// Prints what happened to the worker.
fn report(event: WorkEvent) {
    say(match event {
        WorkEvent::Disconnected { address, status, in_flight } => {
            format!(
                "disconnected with {in_flight} items in flight, trying again: {}",
                explain_retry(&status, &address)
            )
        }
        WorkEvent::Reconnected { address } => format!("connected again, to {address}"),
        WorkEvent::Failed { address, status } => explain(&status, &address),
        WorkEvent::ExtensionFailed { address, status } => {
            format!("can't extend leases: {}", explain_retry(&status, &address))
        }
        WorkEvent::ExtensionResumed => "leases are extended again".to_owned(),
        WorkEvent::NotStarted { id } => {
            format!("the lease of {id:?} expired before its command was started: the item {COMES_AGAIN}")
        }
        WorkEvent::LeaseEnded { id, outcome: v1::LeaseOutcome::LeaseLost, was_done: true } => {
            format!("{id:?} is done, but its lease was lost before the ack: the item {COMES_AGAIN}")
        }
        WorkEvent::LeaseEnded { id, outcome: v1::LeaseOutcome::AlreadyDone, was_done: true } => {
            format!("{id:?} was cancelled or purged before its ack, so it has no result and no effects")
        }
        WorkEvent::LeaseEnded { id, outcome, .. } => format!("{id:?}: {}", outcome_text(outcome)),
        WorkEvent::NotSettled { id, address, status, was_done } => {
            let what = if was_done { "is done but could not be acked" } else { "could not be returned" };
            format!("{id:?} {what}: the item {COMES_AGAIN}. {}", explain_retry(&status, &address))
        }
    });
}
