//! [`Post`]: one request for an item. It returns only when the handler has certainly ended.

use std::cell::Cell;
use std::future::pending;
use std::time::Duration;

use http::StatusCode;
use majorityd_command::message::say;
use majorityd_command::watchdog::Order;
use rustix::process::Signal;
use tokio::sync::watch;

use super::address::Connection;
use super::answer::{self, JobAnswer};
use super::request::JobRequest;
use super::run::ServerRun;
use super::supervisor::Supervisor;
use crate::cli::leased_command::LAG_AFTER_SIGTERM;
use crate::cli::leased_command::shared::SharedGroupLease;
use crate::client::LeaseState;

/// A dying process closes its connections a moment before its parent learns of its end.
const EXIT_LAG: Duration = Duration::from_millis(10);
/// After a broken connection, the server has this long to end by itself. The worker's signal would hide the cause.
const CRASH_LAG: Duration = Duration::from_millis(200);

/// Why a request has no answer.
pub(super) enum Silence {
    TimedOut {
        /// Such as "timed out after 5 s".
        reason: String,
        /// The server has answered nothing else in the second half of that time.
        is_blocked: bool,
    },
    LeaseEnded,
    /// The worker has ended the server because of another item.
    Interrupted,
    /// The server has crashed, has closed the connection, or speaks no HTTP.
    Broken(String),
}

pub(super) struct Post<'a> {
    pub supervisor: &'a Supervisor<'a>,
    pub run: &'a ServerRun,
    pub id: &'a str,
    pub lease: &'a watch::Receiver<LeaseState>,
}

impl Post<'_> {
    pub async fn send(
        &self,
        connection: Box<dyn Connection>,
        request: JobRequest,
    ) -> Result<JobAnswer, Silence> {
        let Self { run, id, .. } = self;
        let clock = &*self.supervisor.commands.runtime.clock;
        let mut shared = SharedGroupLease::new(&run.processes, self.lease.clone());
        let is_expiring = Cell::new(false);
        let enforce = async {
            loop {
                let signal = shared.next_signal(clock).await;
                is_expiring.set(true);
                run.retire(format!("the lease of {id:?} was about to expire"));
                run.end_with(signal);
                if signal == Signal::TERM {
                    run.processes.order(&Order::TerminateOthers);
                } else if let Some(obstacle) = run.processes.obstacle() {
                    say(format!("the lease of {id:?} ends, but the server still runs: {obstacle}"));
                }
            }
        };
        let until_ended = async {
            run.note_post(id);
            run.open.update(|open| open + 1);
            let answer = self.exchange(connection, request).await;
            match &answer {
                Ok(_) => run.note_answer(id, clock.now()),
                Err(silence) => self.retire_server(silence).await,
            }
            run.open.update(|open| open - 1);
            if answer.is_err() {
                run.ended.wait().await;
            }
            answer.map_err(|silence| if is_expiring.get() { Silence::LeaseEnded } else { silence })
        };
        tokio::select! {
            biased;
            never = enforce => never,
            answer = until_ended => answer,
        }
    }

    async fn retire_server(&self, silence: &Silence) {
        let Self { run, id, .. } = self;
        run.retire(match silence {
            Silence::TimedOut { .. } => format!("{id:?} has timed out"),
            Silence::LeaseEnded => format!("the lease of {id:?} has ended"),
            Silence::Interrupted => format!("{id:?} was interrupted"),
            Silence::Broken(error) => format!("{id:?} got no answer ({error})"),
        });
        if let Silence::Broken(_) = silence {
            tokio::select! {
                _ = run.ended.wait() => {}
                () = self.supervisor.commands.runtime.sleep(CRASH_LAG) => {}
            }
        }
    }

    async fn exchange(
        &self,
        connection: Box<dyn Connection>,
        request: JobRequest,
    ) -> Result<JobAnswer, Silence> {
        let Self { run, supervisor: Supervisor { commands, .. }, .. } = self;
        let began = commands.runtime.clock.now();
        let mut lease = self.lease.clone();
        let mut answer = tokio::select! {
            biased;
            answer = self.answer(connection, request) => answer,
            _ = run.ended.wait() => Err("the connection stays open".to_owned()),
            _ = lease.wait_for(|lease| lease.loss.is_some()) => return Err(Silence::LeaseEnded),
            timed_out = self.time_limit() => return Err(timed_out),
        };
        let is_interrupted = run.is_signalled() || commands.has_interrupted.get();
        if answer.as_ref().is_ok_and(|answer| answer.status.is_success() && !answer.has_own_end) {
            commands.runtime.sleep(if commands.is_stopping() { LAG_AFTER_SIGTERM } else { EXIT_LAG }).await;
            if run.has_exited() {
                answer = Err("its end is not marked".to_owned());
            }
        }
        match answer {
            // A proxy has stopped waiting, and the handler behind it may still run.
            Ok(answer)
                if !is_interrupted
                    && answer.status == StatusCode::GATEWAY_TIMEOUT
                    && !answer.is_from_handler() =>
            {
                let waited = commands.runtime.clock.now().since(began);
                Err(self
                    .timed_out(waited, format!("timed out after {} s: HTTP status 504", waited.as_secs())))
            }
            Ok(answer)
                if !is_interrupted
                    || answer.has_own_end && (answer.status.is_success() || answer.is_dead) =>
            {
                Ok(answer)
            }
            Err(error) if !is_interrupted => Err(Silence::Broken(error)),
            Ok(_) | Err(_) => Err(Silence::Interrupted),
        }
    }

    /// A proxy answers 502 if the application behind it has crashed. That is no answer of the handler.
    async fn answer(
        &self,
        connection: Box<dyn Connection>,
        request: JobRequest,
    ) -> Result<JobAnswer, String> {
        let Supervisor { commands, readiness, .. } = self.supervisor;
        let answer =
            answer::send(connection, request, &*commands.runtime.clock).await.map_err(|it| it.to_string())?;
        if answer.status == StatusCode::BAD_GATEWAY
            && !answer.is_from_handler()
            && let Some(lapse) = readiness.lapse(&commands.runtime).await
        {
            return Err(format!("HTTP status 502, and {lapse}"));
        }
        Ok(answer)
    }

    async fn time_limit(&self) -> Silence {
        let commands = self.supervisor.commands;
        let Some(limit) = commands.rules.timeout else { return pending().await };
        commands.runtime.sleep(limit).await;
        self.timed_out(limit, format!("timed out after {} s", limit.as_secs_f64()))
    }

    fn timed_out(&self, waited: Duration, reason: String) -> Silence {
        let now = self.supervisor.commands.runtime.clock.now();
        let is_blocked = self.run.last_answer.get().is_none_or(|last| now.since(last) > waited / 2);
        Silence::TimedOut { reason, is_blocked }
    }
}
