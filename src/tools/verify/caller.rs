//! [`Caller`]: makes the calls of one client, and notes how long it got no answer.
//!
//! It repeats nothing by itself: the checks need the outcome of each attempt.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{self, Either};
use majorityd_client::reason::{CallOutcome, Reason};
use majorityd_client::{Daemons, request, request_id};
use majorityd_command::failure::{reason, reason_name};
use majorityd_runtime::system;
use tonic::{Request, Response, Status};

use super::call::{Outcome, Seen, SeenCall, Time};
use super::run::Run;

/// After this time without an answer, a client moves on to the next daemon.
pub const TIMEOUT: Duration = Duration::from_secs(3);
/// The pause after the first failure. It doubles with each further one.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(10);
/// About the number of clients. If all fail, each gets this part of the rate.
const CLIENTS: u32 = 25;

/// A request, and how the checks read its answer.
pub trait Question: Sized {
    type Answer;

    /// The request for people.
    fn text(&self) -> String;

    /// How long the daemon is asked to wait. That is no gap.
    fn wait(&self) -> Duration {
        Duration::ZERO
    }

    /// The error of the only item in an answer counts as that of the call.
    async fn send(request: Request<Self>, daemons: &Daemons) -> Result<Self::Answer, Status>;

    /// The answer for people.
    fn describe(answer: &Self::Answer) -> String;
}

pub struct Caller<'a> {
    pub run: &'a Run,
    pub random: fastrand::Rng,
    pub daemons: Daemons,
    /// Whether the time without an answer counts as a gap.
    pub has_gaps: bool,
    /// Whether it gets answers that a power cut may take back.
    pub gets_unsynced_answers: bool,
    /// When the first call was sent that has got no answer yet, less what it asked to wait.
    silent_since: Option<Time>,
    /// Since the last answer.
    failures: u32,
}

impl<'a> Caller<'a> {
    pub fn new(run: &'a Run, daemons: Daemons) -> Self {
        Self {
            run,
            random: run.random(),
            daemons,
            has_gaps: true,
            gets_unsynced_answers: false,
            silent_since: None,
            failures: 0,
        }
    }

    /// Waits until the rate allows a call. The checks must note their state after this, right before
    /// [`Caller::call`].
    pub async fn pace(&self) {
        // A client that gets no answer tries again soon, or its gap would only measure the rate.
        let pause = match self.failures {
            0 => self.run.take_turn(),
            failures => (PAUSE_AFTER_FAILURE * (1 << (failures - 1).min(10)))
                .min(Duration::from_secs(CLIENTS.into()) / self.run.plan.rate),
        };
        self.run.sleep(pause).await;
    }

    pub async fn paced<Q: Question>(&mut self, question: Q) -> Seen<Q::Answer> {
        self.pace().await;
        self.call(question).await
    }

    /// Makes one attempt. After a failure, the next one goes to the next daemon.
    pub async fn call<Q: Question>(&mut self, question: Q) -> Seen<Q::Answer> {
        let text = question.text();
        let wait = question.wait();
        let daemon = format!("daemon {}", self.run.short(self.daemons.address()));
        let sent = self.run.now();
        let result = {
            let sending = pin!(Q::send(request(question, TIMEOUT + wait), &self.daemons));
            // The time limit in the request does not cover an answer that stops halfway.
            match future::select(sending, pin!(self.run.sleep(TIMEOUT + wait))).await {
                Either::Left((result, _)) => result,
                Either::Right(_) => Err(Status::deadline_exceeded("no answer in time")),
            }
        };
        let result = self.unless_unsynced(sent, result).await;
        let answered = self.run.now();
        self.silent_since.get_or_insert((sent + wait).min(answered));
        let (outcome, answer) = match result {
            Ok(answer) => {
                self.note_answer(answered);
                let text = Q::describe(&answer);
                (Outcome::Done(answer), text)
            }
            Err(status) => self.note_error(status, answered),
        };
        (outcome, Rc::new(SeenCall { sent, answered, daemon, request: text, answer }))
    }

    /// Drops an answer that may depend on unsynced writes, as if the power cut had come first. The checks allow
    /// the loss of a call whose outcome is unknown.
    async fn unless_unsynced<A>(&self, sent: Time, result: Result<A, Status>) -> Result<A, Status> {
        if self.gets_unsynced_answers || self.run.was_synced_since(sent) {
            return result;
        }
        while !self.run.was_synced_since(self.run.now()) {
            self.run.sleep(PAUSE_AFTER_FAILURE).await;
        }
        Err(Status::unavailable("`verify` has held the answer back until the power cut"))
    }

    fn note_error<A>(&mut self, status: Status, at: Time) -> (Outcome<A>, String) {
        let reason = reason(&status);
        let name = reason_name(&status).unwrap_or_else(|| "no answer".to_owned());
        let text = format!("{name}: {}", status.message());
        match reason {
            Some(
                Reason::PreconditionFailed | Reason::LeaseLost | Reason::NoSuchItem | Reason::TokenNotHeld,
            ) => {
                self.note_answer(at);
            }
            _ => {
                self.run.timeline.borrow_mut().add_failure(at, name);
                self.daemons.advance(&status);
                self.failures = self.failures.saturating_add(1);
            }
        }
        match reason.map(Reason::outcome) {
            Some(CallOutcome::NotApplied) => (Outcome::Refused(status), format!("not applied, {text}")),
            Some(CallOutcome::Unknown) | None => (Outcome::Unknown, format!("outcome unknown, {text}")),
        }
    }

    fn note_answer(&mut self, at: Time) {
        self.run.timeline.borrow_mut().add_answer(at);
        self.failures = 0;
        self.end_gap(at);
    }

    /// The client has an answer, or wants none any more.
    pub fn end_gap(&mut self, at: Time) {
        if let Some(since) = self.silent_since.take().filter(|_| self.has_gaps) {
            self.run.timeline.borrow_mut().add_gap(at, at.saturating_sub(since));
        }
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        self.end_gap(self.run.now());
    }
}

/// The message of an answer.
pub async fn inner<A>(call: impl Future<Output = Result<Response<A>, Status>>) -> Result<A, Status> {
    call.await.map(Response::into_inner)
}

/// The daemons, with the one at this position as the current one.
pub fn starting_at(daemons: &Daemons, position: usize) -> Daemons {
    let mut daemons = daemons.clone();
    (0..position).for_each(|_| daemons.advance(&Status::ok("")));
    daemons
}

/// Whether a call was refused for this reason.
pub fn is_refused<A>(outcome: &Outcome<A>, wanted: Reason) -> bool {
    matches!(outcome, Outcome::Refused(status) if reason(status) == Some(wanted))
}

/// A UUID that does not depend on the seed.
pub fn new_id() -> String {
    request_id(&*system::runtime().entropy)
}
