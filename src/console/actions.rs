//! What the buttons on the pages do. Each action needs `http.actions`, an access token with the right
//! for it (except under `dev`), and a request from an own page. All of them are logged.

use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Extension, Form, Path, State};
use axum::response::Response;
use http::{HeaderMap, StatusCode};
use serde::Deserialize;

use super::Console;
use super::pages::{self, Tab, link};
use super::responses::{HTML, TEXT, redirect, respond};
use super::viewer::{Denial, Viewer};
use crate::lock::LockError;
use crate::queue::{Edited, ItemState, QueueError};
use crate::security::access::{AccessScope, Need, Right, Service};
use crate::telemetry::audit::{self, AuditLine};
use crate::types::ids::{ItemId, LockName, QueueName, ScheduleName};
use crate::types::token::Token;
use crate::workflow::WorkflowError;

/// The fields of all actions.
#[derive(Debug, Deserialize)]
pub(super) struct ActionForm {
    /// The lock, queue or schedule.
    name: String,
    /// The item, for actions on one.
    #[serde(default)]
    id: String,
    /// The fencing token of the holder whose lease ends.
    #[serde(default)]
    token: u64,
    /// The list that the reader sees.
    #[serde(default)]
    state: String,
}

/// The title of a page about an action that changed nothing.
const NOT_DONE: &str = "This was not done";
/// How long an action may take that changes many items. The connection ends soon after.
const BULK_TIMEOUT: Duration = Duration::from_secs(8);

/// To resume or run a schedule also needs this right for its queue.
pub(super) const PUT_ITEMS: Need = Need { service: Service::Queues, right: Right::Use };

/// An action, by the last part of its path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Ends the lease of one holder of a lock.
    Release,
    Pause,
    Resume,
    RedriveAll,
    PurgeDead,
    Redrive,
    DeliverNow,
    Delete,
    PauseSchedule,
    ResumeSchedule,
    RunSchedule,
}

impl FromStr for Action {
    type Err = ();

    fn from_str(path: &str) -> Result<Self, ()> {
        Ok(match path {
            "release" => Self::Release,
            "pause" => Self::Pause,
            "resume" => Self::Resume,
            "redrive-all" => Self::RedriveAll,
            "purge-dead" => Self::PurgeDead,
            "redrive" => Self::Redrive,
            "deliver-now" => Self::DeliverNow,
            "delete" => Self::Delete,
            "pause-schedule" => Self::PauseSchedule,
            "resume-schedule" => Self::ResumeSchedule,
            "run-schedule" => Self::RunSchedule,
            _ => return Err(()),
        })
    }
}

/// The text for the notice that a link names. Links can't contain texts of their own.
pub(super) fn notice(name: &str) -> Option<&'static str> {
    match name {
        "changed" => Some("Done."),
        "unchanged" => Some("Nothing was changed: the lock or item has changed in the meantime."),
        _ => None,
    }
}

/// Why an action failed.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    Name(String),
    /// The viewer may not put items into the queue of a schedule.
    #[error("{0}")]
    Denied(String),
    #[error(transparent)]
    Lock(#[from] LockError),
    #[error(transparent)]
    Queue(#[from] QueueError),
    #[error(transparent)]
    Workflow(#[from] WorkflowError),
}

impl Failure {
    /// The HTTP code, a title and an explanation. The title must not say that nothing happened if
    /// something may have.
    fn explained(&self) -> (StatusCode, &'static str, String) {
        let is_unknown = match self {
            Self::Name(error) => return (StatusCode::BAD_REQUEST, NOT_DONE, format!("This name {error}.")),
            Self::Denied(text) => return (StatusCode::FORBIDDEN, NOT_DONE, text.clone()),
            Self::Lock(error) => error.is_outcome_unknown(),
            Self::Queue(error) => error.is_outcome_unknown(),
            Self::Workflow(error) => error.is_outcome_unknown(),
        };
        let (title, text) = if is_unknown {
            (
                "This may be done, wholly or in part",
                "Too few nodes have answered. Go back and look, and repeat the action if necessary."
                    .to_owned(),
            )
        } else {
            (NOT_DONE, format!("The reason: {self}."))
        };
        (StatusCode::SERVICE_UNAVAILABLE, title, text)
    }
}

impl Action {
    /// The right that it needs.
    pub fn need(self) -> Need {
        let (service, right) = match self {
            Action::Release => (Service::Locks, Right::Force),
            Action::Pause
            | Action::Resume
            | Action::PauseSchedule
            | Action::ResumeSchedule
            | Action::RunSchedule => (Service::Queues, Right::Admin),
            Action::DeliverNow | Action::Delete => (Service::Queues, Right::Use),
            Action::RedriveAll | Action::PurgeDead | Action::Redrive => (Service::Queues, Right::Force),
        };
        Need { service, right }
    }

    /// The start of its line in the audit log, in the words of the call that does the same.
    fn audit_line(self, form: &ActionForm) -> AuditLine {
        let item = Some(audit::items(std::slice::from_ref(&form.id)));
        let dead = Some("all dead items".to_owned());
        let (method, what) = match self {
            Action::Release => ("ForceRelease", Some(audit::holder(form.token))),
            Action::Pause => ("PauseQueue", None),
            Action::Resume => ("ResumeQueue", None),
            Action::RedriveAll => ("Redrive", dead),
            Action::PurgeDead => ("Purge", dead),
            Action::Redrive => ("Redrive", item),
            Action::DeliverNow => ("Reschedule", item),
            Action::Delete => ("Cancel", item),
            Action::PauseSchedule => ("PauseSchedule", None),
            Action::ResumeSchedule => ("ResumeSchedule", None),
            Action::RunSchedule => ("RunSchedule", None),
        };
        AuditLine {
            method,
            what,
            name: Some(form.name.clone()),
            item: Some(form.id.clone()),
            ..AuditLine::default()
        }
    }

    /// Returns how many things were changed.
    async fn run(self, console: &Console, viewer: &Viewer, form: &ActionForm) -> Result<u64, Failure> {
        let is_bulk = matches!(self, Action::RedriveAll | Action::PurgeDead);
        let deadline = if is_bulk { console.runtime.clock.now() + BULK_TIMEOUT } else { console.deadline() };
        if self == Action::Release {
            return release(console, form).await.map(u64::from);
        }
        let queue = QueueName::parse(&form.name).map_err(|error| Failure::Name(error.to_string()))?;
        let item = || ItemId::parse(&form.id).map_err(|error| Failure::Name(error.to_string()));
        let schedule = || ScheduleName::parse(&form.name).map_err(|error| Failure::Name(error.to_string()));
        let may_put = |queue: &QueueName| {
            let allowed = viewer.may(PUT_ITEMS, AccessScope::Name(queue.as_str()));
            allowed.map_err(|(Denial::SignIn(text) | Denial::Forbidden(text))| Failure::Denied(text))
        };
        let queues = &console.queues;
        let schedules = &console.workflows.schedules;
        Ok(match self {
            Action::Release => unreachable!("handled above"),
            Action::Pause => queues.set_paused(&queue, true, deadline).await.map(|()| 1)?,
            Action::Resume => queues.set_paused(&queue, false, deadline).await.map(|()| 1)?,
            Action::PauseSchedule => schedules.pause(&schedule()?, deadline).await.map(|_| 1)?,
            Action::ResumeSchedule => schedules.resume(&schedule()?, may_put, deadline).await?.map(|_| 1)?,
            Action::RunSchedule => schedules.run(&schedule()?, may_put, deadline).await?.map(|_| 1)?,
            Action::RedriveAll => queues.redrive(&queue, &[], deadline).await?,
            Action::PurgeDead => queues.purge(&queue, &[ItemState::Dead], deadline).await?,
            Action::Redrive => queues.redrive(&queue, &[item()?], deadline).await?,
            Action::DeliverNow => {
                let delivered = queues.reschedule(&queue, vec![item()?], Duration::ZERO, deadline).await;
                is_changed(delivered)?.into()
            }
            Action::Delete => {
                is_changed(queues.cancel(&queue, vec![item()?], false, deadline).await?)?.into()
            }
        })
    }
}

async fn release(console: &Console, form: &ActionForm) -> Result<bool, Failure> {
    let lock = LockName::parse(&form.name).map_err(|error| Failure::Name(error.to_string()))?;
    let Some(token) = Token::new(form.token) else { return Ok(false) };
    match console.locks.force_release(&lock, token, console.deadline()).await {
        Ok(()) => Ok(true),
        Err(LockError::TokenNotHeld { .. }) => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Whether the only item was changed.
fn is_changed(results: Vec<Result<Edited, QueueError>>) -> Result<bool, QueueError> {
    match results.into_iter().next() {
        Some(Ok(edited)) => Ok(edited.is_changed),
        Some(Err(QueueError::NoSuchItem { .. })) | None => Ok(false),
        Some(Err(error)) => Err(error),
    }
}

/// Handles `POST /actions/…`.
pub(super) async fn act(
    State(console): State<Arc<Console>>,
    Path(path): Path<String>,
    Extension(peer): Extension<SocketAddr>,
    headers: HeaderMap,
    Form(form): Form<ActionForm>,
) -> Response {
    let Ok(action) = Action::from_str(&path) else {
        return respond(StatusCode::NOT_FOUND, TEXT, "there is no such action\n");
    };
    let (page, field, tab) = match action {
        Action::Release => ("../lock", "name", Tab::Locks),
        Action::PauseSchedule | Action::ResumeSchedule | Action::RunSchedule => {
            ("../schedules", "prefix", Tab::Schedules)
        }
        _ => ("../queue", "name", Tab::Queues),
    };
    let back = |more: &[(&str, &str)]| {
        let state = Some(("state", form.state.as_str())).filter(|(_, state)| !state.is_empty());
        link(page, &[&[(field, form.name.as_str())], state.as_slice(), more].concat())
    };
    let viewer = console.access.viewer(&headers);
    let frame = console.frame(tab, &viewer, "");
    let explain =
        |code, title, text: &str| respond(code, HTML, pages::failure(&frame, title, text, &back(&[])));
    let line = AuditLine { action: Some(path), peer: peer.to_string(), ..action.audit_line(&form) };
    let identity = match console.access.may_act(&headers, action.need(), &form.name) {
        Ok(identity) => identity,
        Err(Denial::SignIn(text)) => return explain(StatusCode::UNAUTHORIZED, NOT_DONE, &text),
        Err(Denial::Forbidden(text)) => {
            if let Some(identity) = viewer.name() {
                AuditLine { identity: Some(identity.to_owned()), outcome: "ACCESS_DENIED", ..line }.write();
            }
            return explain(StatusCode::FORBIDDEN, NOT_DONE, &text);
        }
    };
    let line = AuditLine { identity, ..line };
    match action.run(&console, &viewer, &form).await {
        Ok(changed) => {
            AuditLine { changed: Some(changed), outcome: "OK", ..line }.write();
            redirect(&back(&[("did", if changed > 0 { "changed" } else { "unchanged" })]))
        }
        Err(error) => {
            let (code, title, text) = error.explained();
            let outcome = match error {
                Failure::Denied(_) => "ACCESS_DENIED",
                _ if title == NOT_DONE => "NOT_APPLIED",
                _ => "OUTCOME_UNKNOWN",
            };
            AuditLine { outcome, error: Some(error.to_string()), ..line }.write();
            explain(code, title, &text)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_outcomes_are_not_reported_as_failures() {
        for (failure, title) in [
            (
                Failure::Lock(crate::consensus::register::RegisterError::OutcomeUnknown.into()),
                "This may be done, wholly or in part",
            ),
            (
                Failure::Queue(crate::consensus::register::RegisterError::OutcomeUnknown.into()),
                "This may be done, wholly or in part",
            ),
            (Failure::Lock(LockError::ShuttingDown), NOT_DONE),
            (Failure::Name("is empty".to_owned()), NOT_DONE),
        ] {
            assert_eq!(failure.explained().1, title, "{failure}");
        }
    }
}
