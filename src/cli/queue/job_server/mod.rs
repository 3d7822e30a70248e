//! [`JobServer`]: `queue work --url`, which posts each item to a server that the worker has started.
//!
//! Closing a connection ends no handler. So a request without an answer keeps its lease until the server has ended,
//! and the server ends before any such lease expires. `docs/reference/http-workers.md` has the rules.
//!
//! ```text
//! flags, address   what the user has chosen
//! request, answer  HTTP
//! supervisor       starts and ends the server; `run` is one life of it, and `ready` awaits its start
//! post             posts an item once, under its lease
//! isolation        finds the item that harms the server
//! ```

mod address;
mod answer;
mod flags;
mod isolation;
mod post;
mod ready;
mod request;
mod run;
mod supervisor;

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use majorityd_command::message::say;
use tokio::sync::{RwLock, watch};

use self::address::{Connection, is_refused};
use self::answer::JobAnswer;
pub(super) use self::flags::ServerFlags;
use self::isolation::{HarmfulItems, Isolation};
use self::post::{Post, Silence};
use self::ready::Readiness;
use self::request::Requests;
use self::run::{POLL, ServerRun};
use self::supervisor::Supervisor;
use super::item_command::{Commands, log_output};
use crate::cli::leased_command::shared::SharedGroupLease;
use crate::client::{LeaseState, Refused, Settlement, Verdict};
use crate::proto::v1;
use crate::runtime::Moment;

/// An item that can't be posted for this long goes back to its queue, where another worker may wait.
const HOLD_MAX: Duration = Duration::from_secs(5);
/// An item that a handler returns without an attempt would otherwise spin.
const RETURN_DELAY_MIN: Duration = Duration::from_secs(1);

pub(super) struct JobServer<'a> {
    commands: &'a Commands,
    supervisor: Supervisor<'a>,
    requests: Requests,
    /// An isolated item takes this for itself.
    turn: RwLock<()>,
    harmful: RefCell<HarmfulItems>,
    /// The worker stops after a number of items, and a returned one would count.
    counts_items: bool,
}

/// How the delivery of an item ends, after any number of requests.
enum Outcome {
    Answered(JobAnswer),
    /// It has no answer, by its own fault.
    Failed {
        reason: String,
        details: String,
    },
    LeaseEnded,
    /// The worker stops, or has no server for it.
    Returned {
        was_posted: bool,
    },
}

impl<'a> JobServer<'a> {
    /// `None` without `--url`.
    pub(super) fn new(commands: &'a Commands, flags: &ServerFlags, counts_items: bool) -> Option<Self> {
        let url = flags.url.clone()?;
        let requests = Requests::new(&url, flags.headers());
        let readiness = Readiness::new(url.clone(), flags.ready_path.as_ref().map(|path| requests.get(path)));
        let start_timeout = flags.start_timeout;
        Some(Self {
            commands,
            supervisor: Supervisor { commands, url, readiness, start_timeout, current: RefCell::default() },
            requests,
            turn: RwLock::default(),
            harmful: RefCell::default(),
            counts_items,
        })
    }

    /// Starts `work` when the server is ready, and ends the server after it. `None` if the worker has stopped before.
    pub(super) async fn run_for<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let work = async {
            while self.supervisor.serving().is_none() && !self.commands.is_stopping() {
                self.commands.runtime.sleep(POLL).await;
            }
            let result = if self.commands.is_stopping() { None } else { Some(work.await) };
            self.commands.is_stopping.set(true);
            self.supervisor.current.borrow().iter().for_each(|run| run.retire("the worker stops"));
            result
        };
        futures::join!(work, self.supervisor.run()).0
    }

    pub(super) fn open_requests(&self) -> usize {
        self.supervisor.current.borrow().as_ref().map_or(0, |run| run.open.get())
    }

    pub(super) async fn handle(&self, item: v1::ReservedItem, lease: watch::Receiver<LeaseState>) -> Verdict {
        let id = &item.id;
        match self.deliver(&item, &lease).await {
            Outcome::Answered(answer) => self.verdict(id, answer).await,
            Outcome::Failed { reason, details } => {
                say(format!("the request for {id:?} failed: {reason}"));
                Verdict::from(Refused::from(reason)).with_details(self.requests.without_secrets(details))
            }
            Outcome::LeaseEnded => {
                let now = self.commands.whereabouts(id).await;
                say(format!("the server was ended with the lease of {id:?}: {now}"));
                Settlement::Expire.into()
            }
            Outcome::Returned { was_posted: true } => {
                returned("its job was interrupted before the answer".to_owned(), None).into()
            }
            Outcome::Returned { was_posted: false } => {
                returned("its worker could not post it".to_owned(), None).into()
            }
        }
    }

    /// Posts an item, again for as long as something else may have kept it from an answer.
    async fn deliver(&self, item: &v1::ReservedItem, lease: &watch::Receiver<LeaseState>) -> Outcome {
        let id = &item.id;
        let mut isolation = self.harmful.borrow().isolation_of(id);
        let mut own_turn = None;
        let mut was_posted = false;
        let mut may_block = false;
        loop {
            let ready = async {
                let shared_turn =
                    if isolation == Isolation::None { Some(self.turn.read().await) } else { None };
                if shared_turn.is_none() && own_turn.is_none() {
                    own_turn = Some(self.turn.write().await);
                }
                (shared_turn, self.connect(id, lease, isolation).await)
            };
            let Some((_shared_turn, (run, connection))) = self.while_wanted(lease, isolation, ready).await
            else {
                return Outcome::Returned { was_posted };
            };
            was_posted = true;
            let post = Post { supervisor: &self.supervisor, run: &run, id, lease };
            let silence = match post.send(connection, self.requests.post(&self.commands.queue, item)).await {
                Ok(answer) => {
                    self.harmful.borrow_mut().forget(id);
                    return Outcome::Answered(answer);
                }
                Err(silence) => silence,
            };
            let was_alone = isolation != Isolation::None || run.unanswered.borrow().len() == 1;
            match silence {
                Silence::LeaseEnded => return Outcome::LeaseEnded,
                Silence::Interrupted => {}
                Silence::TimedOut { is_blocked, .. } if !was_alone => {
                    isolation = Isolation::Alone;
                    may_block = is_blocked;
                }
                Silence::TimedOut { reason, .. } => {
                    if may_block {
                        self.harmful.borrow_mut().remember(id, Isolation::Alone);
                    }
                    return Outcome::Failed { reason, details: String::new() };
                }
                Silence::Broken(_) if !was_alone => isolation = Isolation::Alone,
                Silence::Broken(_) if isolation != Isolation::FreshServer => {
                    isolation = Isolation::FreshServer
                }
                // A server that dies without any item, too, is broken. A signal to all processes may also reach it first.
                Silence::Broken(error) => {
                    if self.while_wanted(lease, isolation, self.supervisor.successor_works(&run)).await
                        == Some(true)
                    {
                        self.harmful.borrow_mut().remember(id, isolation);
                        return crashed(&run, &error).await;
                    }
                }
            }
        }
    }

    /// `None` if the item has to go back to its queue first.
    async fn while_wanted<T>(
        &self,
        lease: &watch::Receiver<LeaseState>,
        isolation: Isolation,
        wait: impl Future<Output = T>,
    ) -> Option<T> {
        let runtime = &self.commands.runtime;
        let is_kept = isolation != Isolation::None || self.counts_items;
        let until = if is_kept { Moment::FAR } else { runtime.clock.now() + HOLD_MAX };
        let is_wanted = |now| now < until && lease.borrow().is_valid(now) && !self.commands.is_stopping();
        let unwanted = async {
            while is_wanted(runtime.clock.now()) {
                runtime.sleep(POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = unwanted => None,
            result = wait => Some(result),
        }
    }

    /// Waits until the item may be posted.
    async fn connect(
        &self,
        id: &str,
        lease: &watch::Receiver<LeaseState>,
        isolation: Isolation,
    ) -> (Rc<ServerRun>, Box<dyn Connection>) {
        let runtime = &self.commands.runtime;
        let mut is_reported = false;
        let may_begin = || {
            !self.commands.is_stopping()
                && SharedGroupLease::allows_work(&lease.borrow(), runtime.clock.now())
        };
        loop {
            match self.supervisor.serving().filter(|_| may_begin()) {
                Some(run) if isolation == Isolation::FreshServer && run.posted.get() > 0 => {
                    run.retire(format!("{id:?} has crashed a server, and gets one of its own"));
                }
                Some(run) => match self.supervisor.url.connect().await {
                    Ok(connection) if run.takes_requests() && may_begin() => return (run, connection),
                    Err(error) if is_refused(&error) => run.retire("it no longer listened"),
                    Err(error) if !std::mem::replace(&mut is_reported, true) => {
                        say(format!("an item waits for a connection to the server: {error}"));
                    }
                    Ok(_) | Err(_) => {}
                },
                None => {}
            }
            runtime.sleep(POLL).await;
        }
    }

    async fn verdict(&self, id: &str, answer: JobAnswer) -> Verdict {
        // A handler that asks to get the item again has not done it, even if it has forgotten the status.
        if answer.status.is_success() && !answer.is_without_attempt {
            return Settlement::Ack.into();
        }
        // The handler's own reason may have a token, so only the item gets it.
        let status = format!("HTTP status {}", answer.status.as_u16());
        let reason = self.requests.without_secrets(answer.reason.unwrap_or_else(|| status.clone()));
        let details = self.requests.without_secrets(answer.details);
        log_output("the answer", id, &details);
        let settlement = if answer.is_without_attempt && !answer.is_dead {
            say(format!("the server has returned {id:?} without an attempt: {status}"));
            self.postpone(reason, answer.retry_after).await
        } else if self.commands.is_stopping() && !answer.is_dead {
            // As with commands, any failure during a stop may be due to that stop.
            returned(reason, answer.retry_after)
        } else {
            say(format!("the request for {id:?} failed: {status}"));
            Settlement::Nack(Refused { reason, delay: answer.retry_after })
        };
        let mut verdict = Verdict::from(settlement).with_details(details);
        verdict.is_dead = answer.is_dead;
        verdict
    }

    async fn postpone(&self, reason: String, retry_after: Option<Duration>) -> Settlement {
        // Only the daemon knows the back-off, which may be zero.
        if retry_after.is_none() {
            self.commands.runtime.sleep(RETURN_DELAY_MIN).await;
        }
        Settlement::Return(Refused { reason, delay: retry_after.map(|delay| delay.max(RETURN_DELAY_MIN)) })
    }
}

async fn crashed(run: &ServerRun, error: &str) -> Outcome {
    let ending = run.ended.wait().await;
    let reason = match &ending.crash {
        Some(crash) => format!("no answer ({error}); the server has ended: {crash}"),
        None => format!("no answer ({error}); the worker has restarted the server"),
    };
    Outcome::Failed { reason, details: ending.output.clone() }
}

fn returned(reason: String, delay: Option<Duration>) -> Settlement {
    Settlement::Return(Refused { reason, delay: Some(delay.unwrap_or_default()) })
}
