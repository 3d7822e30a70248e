//! [`Supervisor`]: keeps the worker's server running, and ends it when a handler has to end.

use std::cell::RefCell;
use std::convert::Infallible;
use std::fs::File;
use std::io::{self, ErrorKind, PipeReader};
use std::rc::Rc;
use std::time::Duration;

use futures::future::OptionFuture;
use majorityd_command::exit_code::EXIT_FAILURE;
use majorityd_command::message::say;
use majorityd_command::watchdog::{Launch, Watchdog};
use rustix::process::Signal;
use tokio::sync::watch;

use super::address::JobUrl;
use super::ready::Readiness;
use super::run::{Ending, POLL, ServerRun};
use crate::cli::leased_command::start::{self, StartProblem};
use crate::cli::leased_command::{End, KILL_AFTER, LeasedCommand};
use crate::cli::queue::item_command::Commands;
use crate::cli::queue::stderr_tail::StderrTail;
use crate::client::LeaseState;
use crate::runtime::Moment;

/// The pause before a restart doubles from the first to the second, until a server answers or lasts for the second.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));
/// After a server that has answered nothing, the next one idles for this long. If it dies by itself, no item is blamed.
const PROBATION: Duration = Duration::from_secs(2);
/// An idle server needs no lease. Each request brings its own.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

pub(super) struct Supervisor<'a> {
    pub commands: &'a Commands,
    pub url: JobUrl,
    pub readiness: Readiness,
    /// How long the server may take until it is ready, with all restarts.
    pub start_timeout: Duration,
    pub current: RefCell<Option<Rc<ServerRun>>>,
}

impl Supervisor<'_> {
    /// Runs until the worker stops and the server has ended. Stops the worker if the server can't serve.
    pub async fn run(&self) {
        let address = self.url.address();
        let problem = match self.restart_until_stopped().await {
            Ok(()) => return,
            Err(error) if error.kind() == ErrorKind::AddrInUse => {
                format!(
                    "another program uses {address}; stop it, or give this worker and its server another address"
                )
            }
            Err(error) if error.kind() == ErrorKind::TimedOut => {
                format!("the server {}", self.readiness.complaint(self.start_timeout))
            }
            Err(error) => format!("can't use {address}: {error}"),
        };
        self.commands.fail(&problem, EXIT_FAILURE);
    }

    /// The server, if it takes requests.
    pub fn serving(&self) -> Option<Rc<ServerRun>> {
        self.current.borrow().clone().filter(|run| run.takes_requests())
    }

    /// Whether the server after `run` gets ready. If `run` has answered nothing, that includes the probation.
    pub async fn successor_works(&self, run: &Rc<ServerRun>) -> bool {
        loop {
            match self.current.borrow().as_ref().filter(|current| !Rc::ptr_eq(current, run)) {
                Some(next) if next.was_ready.get() => return true,
                Some(next) if next.retired.initialized() => return false,
                Some(_) | None => {}
            }
            self.commands.runtime.sleep(POLL).await;
        }
    }

    async fn restart_until_stopped(&self) -> io::Result<()> {
        let commands = self.commands;
        let _reserved = self.url.reserve()?;
        let mut pause = BACKOFF.0;
        let mut give_up = self.now() + self.start_timeout;
        while !commands.is_stopping() {
            self.url.clear().await?;
            if commands.is_stopping() {
                break;
            }
            let started = self.now();
            let Some((server, stderr)) = self.start(give_up).await else {
                self.wait_until(started + Duration::from_secs(1)).await;
                continue;
            };
            let run = self.watch(server, stderr, give_up).await;
            let was_sound = run.has_answered() || self.now().since(started) > BACKOFF.1;
            pause = if was_sound { BACKOFF.0 } else { BACKOFF.1.min(2 * pause) };
            if commands.is_stopping() {
                break;
            }
            let end = run.describe_end().await;
            if run.was_ready.get() {
                give_up = self.now() + pause + self.start_timeout;
            } else if self.now() + pause >= give_up {
                say(end);
                return Err(ErrorKind::TimedOut.into());
            }
            say(format!("{end}; starting it again in {} s", pause.as_secs_f64()));
            self.wait_until(self.now() + pause).await;
        }
        Ok(())
    }

    async fn start(&self, give_up: Moment) -> Option<(LeasedCommand, Option<PipeReader>)> {
        let Commands { words, runtime, rules, .. } = self.commands;
        let (_, lease) = watch::channel(LeaseState {
            ttl: CENTURY,
            until: self.now() + CENTURY,
            is_confirmed: true,
            loss: None,
        });
        let start = async {
            let mut launch = Launch { stdin: Some(File::open("/dev/null")?.into()), ..Launch::new(words) };
            let stderr = rules.pipe_stderr(&mut launch)?;
            Ok((
                LeasedCommand::start(Watchdog::start(None)?, launch, runtime.clock.clone(), lease).await?,
                stderr,
            ))
        };
        let report = |error: &io::Error| match StartProblem::of(error, self.current.borrow().is_some()) {
            StartProblem::Passing if self.now() < give_up => say(start::explain(&words[0], error)),
            StartProblem::Passing | StartProblem::Lasting | StartProblem::TooLong => {
                self.commands.fail_to_start(error)
            }
        };
        start.await.inspect_err(report).ok()
    }

    /// Returns when all processes of the server have ended.
    async fn watch(
        &self,
        mut server: LeasedCommand,
        stderr: Option<PipeReader>,
        give_up: Moment,
    ) -> Rc<ServerRun> {
        let runtime = &self.commands.runtime;
        let run = Rc::new(ServerRun::new(server.processes()));
        server.keep_exit_status();
        let tail = stderr.and_then(|stderr| StderrTail::start(stderr).ok());
        let last = self.current.replace(Some(run.clone()));
        // The stop may have come while the server was being started.
        if self.commands.is_stopping() {
            run.retire("the worker stops");
        }
        // Handlers may run in children of a process that has ended.
        let waits_for_children = |_| {
            run.note_exit();
            true
        };
        let ended = server.wait_for_group(None, "the server", waits_for_children);
        let (end, _) = tokio::select! {
            end = self.commands.signalling(run.processes.clone(), ended) => end,
            never = self.serve(&run, last, give_up) => match never {},
        };
        run.note_exit();
        let output =
            OptionFuture::from(tail.map(|tail| tail.end_and_hand_over(runtime))).await.unwrap_or_default();
        let crash = match end {
            End::Exited(status) => run.crash_in(status),
            End::LeaseLost | End::Abandoned => Some("unknown exit status".to_owned()),
        };
        let _ = run.ended.set(Ending { crash, output });
        run
    }

    async fn serve(&self, run: &ServerRun, last: Option<Rc<ServerRun>>, give_up: Moment) -> Infallible {
        let runtime = &self.commands.runtime;
        let is_on_probation = last.is_some_and(|last| !last.has_answered());
        let get_ready = async {
            if !self.readiness.wait(runtime, give_up).await {
                return run.retire("it was not ready in time");
            }
            if self.commands.rules.detach.leave_detached {
                run.spare_what_jobs_detach(runtime).await;
            }
            if is_on_probation {
                runtime.sleep(PROBATION).await;
            }
            run.was_ready.set(true);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            _ = run.retired.wait() => {}
            () = get_ready => {}
        }
        while run.open.get() > 0 && !run.is_signalled() {
            runtime.sleep(POLL).await;
        }
        run.end_with(Signal::TERM);
        runtime.sleep(KILL_AFTER).await;
        run.end_with(Signal::KILL);
        std::future::pending().await
    }

    /// A stop ends the wait.
    async fn wait_until(&self, moment: Moment) {
        while self.now() < moment && !self.commands.is_stopping() {
            self.commands.runtime.sleep(POLL).await;
        }
    }

    fn now(&self) -> Moment {
        self.commands.runtime.clock.now()
    }
}
