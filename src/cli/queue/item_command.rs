//! Runs the command for each item of `majorityd queue work`.
//!
//! The command is a [`LeasedCommand`] with the payload on its standard input. Its exit status becomes an
//! ack or a nack. If it has used `queue then`, the ack has its effects and its result.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _, PipeReader};
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::{Either, OptionFuture, abortable, select};
use majorityd_command::exit_code::{EXIT_FAILURE, EXIT_LOST, EXIT_NO_COMMAND, EXIT_NOT_EXECUTABLE, EXIT_OK};
use majorityd_command::failure::{self, exit_code};
use majorityd_command::message::say;
use majorityd_command::output::printable;
use majorityd_command::watchdog::Launch;
use rustix::process::Signal;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tokio::sync::{Notify, broadcast, watch};
use tonic::{Code, Status};

use super::core::ask;
use super::show::{effect_notes, removal_text};
use super::stderr_tail::StderrTail;
use super::then::{FILE_VARIABLE, ThenFile};
use crate::cli::leased_command::pool::WatchdogPool;
use crate::cli::leased_command::start::{self, StartProblem};
use crate::cli::leased_command::{DetachFlag, End, KILL_AFTER, LeasedCommand, Processes, status_code};
use crate::client::{Client, LeaseState, QueueStub, Refused, Settlement, Verdict, consumer_name};
use crate::proto::v1;
use crate::runtime::{Runtime, system};

/// The pause between two attempts to start a command.
const START_PAUSE: Duration = Duration::from_millis(500);
/// How long a command that was there before may be missing, for example during a deployment.
const MISSING_FOR: Duration = Duration::from_secs(60);

/// An item whose lease has ended looks ready until a daemon finds that this was its last attempt.
pub(super) const COMES_AGAIN: &str = "comes again if it has attempts left, and is dead otherwise";

/// The names of all environment variables for attributes start with this.
const ATTRIBUTE_PREFIX: &str = "MAJORITYD_ATTRIBUTE_";

/// Enough for a long stack trace, and half of what the worker has: a secret at that cut is not blanked.
const LOGGED_BYTES_MAX: usize = 8 << 10;

/// If more signals come while a command starts, it gets the last ones.
const KEPT_SIGNALS: usize = 16;

/// As that of `timeout`.
const EXIT_TIMED_OUT: u8 = 124;

/// The flags for commands that fail, hang or are stopped.
#[derive(Debug, clap::Args)]
pub(super) struct CommandRules {
    /// End a job after this time: SIGTERM, and SIGKILL 5 s later. That counts as an attempt
    #[arg(long, value_name = "DURATION", value_parser = parse_timeout)]
    pub(super) timeout: Option<Duration>,
    /// Exit code of COMMAND that makes its item dead at once (repeatable)
    #[arg(long, value_name = "CODE", value_parser = clap::value_parser!(i32).range(1..=255))]
    dead_exit_code: Vec<i32>,
    /// Send SIGTERM to running commands when the worker is stopped
    #[arg(long)]
    signal_at_stop: bool,
    /// Also store the end of stderr, or of the answer, with a failed item. All readers of the queue see it, with any secret in it
    #[arg(long)]
    details: bool,
    /// Don't read COMMAND's stderr at all: it gets that of the worker, and not a pipe
    #[arg(long, conflicts_with = "details")]
    no_details: bool,
    #[command(flatten)]
    pub(super) detach: DetachFlag,
}

impl CommandRules {
    /// Makes stderr a pipe, to learn its end. A terminal stays, because programs behave differently without one.
    pub(super) fn pipe_stderr(&self, launch: &mut Launch) -> io::Result<Option<PipeReader>> {
        if self.no_details || io::stderr().is_terminal() {
            return Ok(None);
        }
        let (reader, writer) = io::pipe()?;
        launch.stderr = Some(writer.into());
        Ok(Some(reader))
    }

    /// A job's output can have secrets. Without `--details`, its item only says where that output is.
    pub(super) fn stored(&self, verdict: Verdict) -> Verdict {
        match verdict.settlement {
            _ if self.details => verdict,
            Settlement::Nack(_) => verdict.with_details(format!(
                "Any output is in the log of the worker {}. With --details, it is also stored here.",
                consumer_name()
            )),
            Settlement::Ack | Settlement::Return(_) | Settlement::Expire => verdict.with_details(""),
        }
    }
}

pub(super) fn parse_timeout(text: &str) -> Result<Duration, String> {
    let timeout = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if timeout.is_zero() { Err("must be more than zero".to_owned()) } else { Ok(timeout) }
}

/// State that the handlers of all items share. They run in one task.
pub(super) struct Commands {
    pub(super) queue: String,
    /// The command and its arguments.
    pub(super) words: Vec<OsString>,
    pub(super) rules: CommandRules,
    /// Several commands may write to stderr at the same time.
    shares_stderr: bool,
    pub(super) runtime: Runtime,
    /// The client of the worker.
    client: Client,
    running: RefCell<Vec<Rc<Processes>>>,
    /// Keeps signals for the commands that are starting. They may run before this process knows it.
    starting: broadcast::Sender<Signal>,
    pub(super) watchdogs: WatchdogPool,
    /// Tells the worker to take no more items.
    pub(super) stop: Notify,
    pub(super) is_stopping: Cell<bool>,
    /// The worker has signalled its commands because it stops.
    pub(super) has_interrupted: Cell<bool>,
    /// Some command was started.
    has_run: Cell<bool>,
    /// The exit code if the command can't be run.
    failure: Cell<Option<u8>>,
    /// The exit code of the last command.
    last: Cell<u8>,
}

/// A command, and the other ends of its pipes.
struct Started {
    command: LeasedCommand,
    stdin: pipe::Sender,
    stderr: Option<PipeReader>,
}

impl Commands {
    pub(super) fn new(
        queue: String,
        words: Vec<OsString>,
        rules: CommandRules,
        concurrency: u16,
        client: Client,
    ) -> Self {
        Self {
            queue,
            words,
            watchdogs: WatchdogPool::new(rules.detach),
            rules,
            shares_stderr: concurrency > 1,
            has_interrupted: Cell::new(false),
            runtime: system::runtime(),
            client,
            running: RefCell::default(),
            starting: broadcast::Sender::new(KEPT_SIGNALS),
            stop: Notify::new(),
            is_stopping: Cell::new(false),
            has_run: Cell::new(false),
            failure: Cell::new(None),
            last: Cell::new(EXIT_OK),
        }
    }

    /// The number of running commands.
    pub(super) fn running(&self) -> usize {
        self.running.borrow().len() + self.starting.receiver_count()
    }

    /// The worker's signals reach these processes until `ended` completes.
    pub(super) async fn signalling<T>(&self, processes: Rc<Processes>, ended: impl Future<Output = T>) -> T {
        self.running.borrow_mut().push(processes.clone());
        let end = ended.await;
        self.running.borrow_mut().retain(|other| !Rc::ptr_eq(other, &processes));
        end
    }

    /// The exit code of the worker if the command can't be run.
    pub(super) fn failure(&self) -> Option<u8> {
        self.failure.get()
    }

    pub(super) fn last_exit_code(&self) -> u8 {
        self.last.get()
    }

    /// Takes no more items.
    pub(super) fn stop(&self) {
        self.is_stopping.set(true);
        self.stop.notify_one();
        if self.rules.signal_at_stop {
            self.interrupt(Signal::TERM);
        }
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.get()
    }

    /// Stops the worker with this exit code.
    pub(super) fn fail(&self, problem: &str, code: u8) {
        say(problem);
        self.failure.set(Some(code));
        self.stop();
    }

    pub(super) fn fail_to_start(&self, error: &io::Error) {
        let code =
            if error.kind() == io::ErrorKind::NotFound { EXIT_NO_COMMAND } else { EXIT_NOT_EXECUTABLE };
        self.fail(&start::explain(&self.words[0], error), code);
    }

    /// Ends all running commands.
    pub(super) fn interrupt(&self, signal: Signal) {
        self.has_interrupted.set(true);
        self.signal(signal);
    }

    /// Sends a signal to all running commands.
    pub(super) fn signal(&self, signal: Signal) {
        self.running.borrow().iter().for_each(|processes| processes.signal(signal));
        let _ = self.starting.send(signal);
    }

    /// Runs the command for one item.
    pub(super) async fn handle(
        &self,
        mut item: v1::ReservedItem,
        lease: watch::Receiver<LeaseState>,
    ) -> Verdict {
        let then = ThenFile::new(&*self.runtime.entropy);
        let Started { command, stdin, stderr } = match self.start(&item, &then, lease).await {
            Ok(started) => started,
            Err(settlement) => return settlement.into(),
        };
        let payload = std::mem::take(&mut item.payload);
        let (feeding, feeder) = abortable(feed(stdin, payload));
        self.runtime.spawner.spawn(Box::pin(feeding.map(|_| ())));
        let mut tail = stderr.and_then(|stderr| StderrTail::start(stderr).ok());
        let (ended, timed_out) = self.signalling(command.processes(), self.wait(command, &item.id)).await;
        feeder.abort();
        // systemd also signals the commands, so any failure during a stop may be due to that stop.
        let was_interrupted = self.is_stopping.get();
        let is_urgent = || timed_out.is_some() || self.is_stopping.get();
        let details = OptionFuture::from(tail.as_mut().map(|tail| tail.end(&self.runtime, is_urgent)))
            .await
            .unwrap_or_default();
        let mut is_dead = false;
        let settlement = match (ended, timed_out) {
            (End::Abandoned, _) => {
                // Each further job would be one more than the worker's concurrency.
                self.fail("taking no more items, because a command still runs without its lease", EXIT_LOST);
                Settlement::Expire
            }
            (End::LeaseLost, _) => {
                let id = &item.id;
                let now = self.whereabouts(id).await;
                say(format!("the command for {id:?} was ended with its lease: {now}"));
                self.last.set(EXIT_LOST);
                Settlement::Expire
            }
            (_, Some(timeout)) => {
                self.last.set(EXIT_TIMED_OUT);
                failed(&item.id, format!("timed out after {} s", timeout.as_secs_f64()))
            }
            (End::Exited(status), None) => {
                self.last.set(status_code(status));
                is_dead = status.code().is_some_and(|code| self.rules.dead_exit_code.contains(&code));
                if status.success() {
                    self.finish(&item, &then).await
                } else if was_interrupted && !is_dead {
                    Settlement::Return(Refused { reason: describe(status), delay: Some(Duration::ZERO) })
                } else {
                    failed(&item.id, describe(status))
                }
            }
        };
        if self.shares_stderr && matches!(settlement, Settlement::Nack(_)) {
            log_output("stderr", &item.id, &details);
        }
        let mut verdict = Verdict::from(settlement).with_details(details);
        verdict.is_dead = is_dead;
        verdict
    }

    /// Waits for the end of a command. Also returns the time limit if that has ended it.
    async fn wait(&self, command: LeasedCommand, id: &str) -> (End, Option<Duration>) {
        let processes = command.processes();
        let subject = format!("the lease of the item {id:?}");
        let is_over = Cell::new(false);
        let is_signalled = |has_failed| {
            is_over.get() || self.has_interrupted.get() || (has_failed && self.is_stopping.get())
        };
        let mut ended = pin!(command.wait_for_group(None, &subject, is_signalled).map(|(end, watchdog)| {
            self.watchdogs.keep(watchdog);
            end
        }));
        let Some(timeout) = self.rules.timeout else { return (ended.await, None) };
        if let Either::Left((ended, _)) = select(&mut ended, self.runtime.sleep(timeout)).await {
            return (ended, None);
        }
        processes.terminate();
        is_over.set(true);
        match select(ended, self.runtime.sleep(KILL_AFTER)).await {
            Either::Left((ended, _)) => (ended, Some(timeout)),
            Either::Right(((), ended)) => {
                processes.signal(Signal::KILL);
                (ended.await, Some(timeout))
            }
        }
    }

    /// Acks the item of a command that has succeeded, if the command has said what follows.
    async fn finish(&self, item: &v1::ReservedItem, then: &ThenFile) -> Settlement {
        let id = &item.id;
        let request = match then.read() {
            Ok(None) => return Settlement::Ack,
            Ok(Some(request)) => request,
            Err(problem) => {
                self.last.set(EXIT_FAILURE);
                return failed(id, problem);
            }
        };
        let lease = Some(v1::ItemLease { id: id.clone(), lease_id: item.lease_id.clone() });
        let request = v1::AckThenRequest { queue: self.queue.clone(), lease, ..request };
        let on_wait =
            |status: &Status| say(format!("{id:?} is done, and its ack waits: {}", status.message()));
        let mut daemons = self.client.daemons();
        match self.client.ack_with_effects(&mut daemons, request.clone(), on_wait).await {
            Ok(answer) => {
                for note in effect_notes(&request, &answer) {
                    say(format!("{id:?} is done, but {note}"));
                }
                Settlement::Ack
            }
            Err(status) => {
                let why = failure::describe(&status, daemons.address());
                say(format!(
                    "the ack of {id:?} is not confirmed; the item is returned unless it is done: {why}"
                ));
                self.last.set(exit_code(&status));
                Settlement::Nack(status.message().into())
            }
        }
    }

    /// Says what has become of an item whose lease was lost.
    pub(super) async fn whereabouts(&self, id: &str) -> String {
        let message = v1::GetItemRequest { queue: self.queue.clone(), id: id.to_owned() };
        let call = |mut client: QueueStub, message| async move { client.get_item(message).await };
        let item = match ask(&mut self.client.daemons(), message, call).await {
            Ok(answer) => answer.item.unwrap_or_default(),
            Err(status) if status.code() == Code::NotFound => return "the item was deleted".to_owned(),
            Err(_) => return format!("unless it was cancelled, the item {COMES_AGAIN}"),
        };
        let now = match item.state() {
            v1::ItemState::Done if item.ending.is_none() => "was cancelled, or another worker has done it",
            v1::ItemState::Done => removal_text(item.ending).unwrap_or("was done by another worker"),
            v1::ItemState::Dead => "is dead",
            v1::ItemState::Ready
            | v1::ItemState::Delayed
            | v1::ItemState::Blocked
            | v1::ItemState::Leased => COMES_AGAIN,
            v1::ItemState::Unspecified => "is in a state that only a newer daemon has",
        };
        format!("the item {now}")
    }

    /// Starts the command for one item. If nothing is wrong with the command, for example if it is just
    /// being replaced, this waits until it can be started.
    async fn start(
        &self,
        item: &v1::ReservedItem,
        then: &ThenFile,
        lease: watch::Receiver<LeaseState>,
    ) -> Result<Started, Settlement> {
        let clock = &self.runtime.clock;
        let missing_until = clock.now() + MISSING_FOR;
        let mut is_waiting = false;
        loop {
            let error = match self.start_once(item, then, &lease).await {
                Ok(started) => {
                    self.has_run.set(true);
                    return Ok(started);
                }
                Err(error) => error,
            };
            let text = start::explain(&self.words[0], &error);
            match StartProblem::of(&error, self.has_run.get() && clock.now() < missing_until) {
                StartProblem::TooLong => return Err(failed(&item.id, text)),
                StartProblem::Lasting => {
                    self.fail_to_start(&error);
                    return Err(Settlement::Return(text.into()));
                }
                StartProblem::Passing if !std::mem::replace(&mut is_waiting, true) => {
                    say(format!("{text}. The item {:?} waits until that is possible", item.id));
                }
                StartProblem::Passing => {}
            }
            clock.sleep_until(clock.now() + START_PAUSE).await;
            if !lease.borrow().is_valid(clock.now()) {
                return Err(Settlement::Expire);
            }
            if self.is_stopping.get() {
                return Err(Settlement::Return(Refused { reason: text, delay: Some(Duration::ZERO) }));
            }
        }
    }

    async fn start_once(
        &self,
        item: &v1::ReservedItem,
        then: &ThenFile,
        lease: &watch::Receiver<LeaseState>,
    ) -> io::Result<Started> {
        let mut missed = self.starting.subscribe();
        let (watchdog, _turn) = self.watchdogs.take().await?;
        let mut launch = Launch::new(&self.words);
        // Remove variables of a lock or a worker that runs this process. They say nothing about
        // this item.
        let is_stale =
            |name: &OsStr| is_attribute(name) || name == "MAJORITYD_LOCK_NAME" || name == "MAJORITYD_GROUP";
        launch.variables.retain(|name, _| !is_stale(name));
        launch.set(FILE_VARIABLE, then.path());
        for (name, value) in environment(&self.queue, item) {
            launch.set(name, value);
        }
        let (reader, writer) = io::pipe()?;
        launch.stdin = Some(reader.into());
        let stdin = pipe::Sender::from_owned_fd(writer.into())?;
        let stderr = self.rules.pipe_stderr(&mut launch)?;
        let command =
            LeasedCommand::start(watchdog, launch, self.runtime.clock.clone(), lease.clone()).await?;
        while !missed.is_empty() {
            missed.try_recv().into_iter().for_each(|signal| command.processes().signal(signal));
        }
        Ok(Started { command, stdin, stderr })
    }
}

fn failed(id: &str, reason: String) -> Settlement {
    say(format!("the command for {id:?} failed: {reason}"));
    Settlement::Nack(Refused { reason, delay: None })
}

/// Logs the end of a job's output under its item's id.
pub(super) fn log_output(source: &str, id: &str, output: &str) {
    let output = output.trim_end();
    let end = &output[output.ceil_char_boundary(output.len().saturating_sub(LOGGED_BYTES_MAX))..];
    if !end.is_empty() {
        // The bar keeps a line of the job from looking like one of the worker.
        let lines: String =
            end.lines().map(|line| format!("\n  | {}", printable(&line.replace('\t', "    ")))).collect();
        say(format!("the end of {source} for {id:?}:{lines}"));
    }
}

pub(super) fn describe(status: ExitStatus) -> String {
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit status {code}"),
        (None, Some(signal)) => format!("killed by signal {signal}"),
        (None, None) => "unknown exit status".to_owned(),
    }
}

/// Writes the payload. A command may end, or close its standard input, without reading all of it.
async fn feed(mut input: pipe::Sender, payload: impl AsRef<[u8]>) {
    let _ = input.write_all(payload.as_ref()).await;
}

/// The environment variables that describe an item. The lease id is secret and not among them.
fn environment(queue: &str, item: &v1::ReservedItem) -> Vec<(String, String)> {
    let mut attributes = BTreeMap::new();
    for (name, value) in &item.attributes {
        let variable = format!("{ATTRIBUTE_PREFIX}{}", variable_name(name));
        if attributes.insert(variable.clone(), value.clone()).is_some() {
            eprintln!(
                "majorityd: warning: several attributes of item {:?} become {variable}; it has {name:?}",
                item.id
            );
        }
    }
    let own = [
        ("MAJORITYD_QUEUE", queue.to_owned()),
        ("MAJORITYD_ITEM_ID", item.id.clone()),
        ("MAJORITYD_ATTEMPT", item.attempt.to_string()),
        ("MAJORITYD_PRIORITY", item.priority.to_string()),
        ("MAJORITYD_FENCING_TOKEN", item.fencing_token.to_string()),
    ];
    own.into_iter()
        .chain(item.group.clone().map(|group| ("MAJORITYD_GROUP", group)))
        .map(|(name, value)| (name.to_owned(), value))
        .chain(attributes)
        .collect()
}

fn is_attribute(name: &OsStr) -> bool {
    name.to_string_lossy().starts_with(ATTRIBUTE_PREFIX)
}

fn variable_name(attribute: &str) -> String {
    let convert = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_uppercase() } else { '_' };
    attribute.chars().map(convert).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environment_has_the_item_but_not_its_lease() {
        let attributes = [("kind", "mail"), ("a-b.c", "x=y"), ("größe", "1")];
        let item = v1::ReservedItem {
            id: "i 1".into(),
            attributes: attributes.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
            priority: -3,
            attempt: 2,
            lease_id: "0123456789abcdef0123456789abcdef".into(),
            fencing_token: 42,
            ..v1::ReservedItem::default()
        };
        let environment = environment("q", &item);
        let pairs: Vec<_> = environment.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(
            pairs,
            [
                ("MAJORITYD_QUEUE", "q"),
                ("MAJORITYD_ITEM_ID", "i 1"),
                ("MAJORITYD_ATTEMPT", "2"),
                ("MAJORITYD_PRIORITY", "-3"),
                ("MAJORITYD_FENCING_TOKEN", "42"),
                ("MAJORITYD_ATTRIBUTE_A_B_C", "x=y"),
                ("MAJORITYD_ATTRIBUTE_GR__E", "1"),
                ("MAJORITYD_ATTRIBUTE_KIND", "mail"),
            ]
        );
    }

    #[test]
    fn exit_status_becomes_the_reason_of_the_nack() {
        assert_eq!(describe(ExitStatus::from_raw(3 << 8)), "exit status 3");
        assert_eq!(describe(ExitStatus::from_raw(15)), "killed by signal 15");
    }
}
