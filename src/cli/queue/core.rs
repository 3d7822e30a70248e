//! What the subcommands of `majorityd queue` share.

use std::convert::Infallible;
use std::time::Duration;

use tonic::{Code, Request, Response, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::client::reason::Reason;
use crate::client::{Attempts, CALL_TIMEOUT, Daemons, Doubt, QueueStub, is_broken, request};
use crate::proto::v1;

/// Time limit of a call that visits all items of a queue.
const SWEEP_TIMEOUT: Duration = Duration::from_secs(600);
/// How often the command shows the queue's counts meanwhile.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
/// How long a process that was killed may still accept connections.
const EXIT_TIME: Duration = Duration::from_millis(500);

/// The result of a command whose calls all succeeded.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum End {
    Done,
    /// Nothing is available now, but may be later. The message says what.
    Nothing(String),
    /// The daemon answered but did not do it. The message says why.
    Refused(String),
    /// Exit with this code. All messages are already printed.
    Code(u8),
}

/// Calls one daemon after the other until one is available.
pub(super) async fn ask<M: Clone, A, F>(
    daemons: &mut Daemons,
    message: M,
    call: impl Fn(QueueStub, Request<M>) -> F,
) -> Result<A, Status>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    daemons.ask(Daemons::queues, message, CALL_TIMEOUT, call).await
}

/// The same for a write to items. The errors in its answer cover only the last attempt, so pass them to the doubt.
pub(super) async fn change_items<M: Clone, A, F>(
    daemons: &mut Daemons,
    message: M,
    call: impl Fn(QueueStub, Request<M>) -> F,
) -> Result<(A, Doubt), Status>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let (answer, doubt) = daemons.ask_with_doubt(Daemons::queues, message, CALL_TIMEOUT, call).await;
    Ok((answer.map_err(|last| doubt.error(last))?, doubt))
}

/// Makes a call that visits all items of a queue. After a cut, the next call does the rest.
pub(super) async fn sweep<M: Clone, A, F>(
    daemons: &mut Daemons,
    queue: &str,
    message: M,
    call: impl Fn(QueueStub, Request<M>) -> F,
) -> Result<A, Status>
where
    F: Future<Output = Result<Response<A>, Status>>,
{
    let mut attempts = Attempts::of_call(SWEEP_TIMEOUT);
    let call =
        |daemons: &Daemons, left| call(daemons.queues(), request(message.clone(), left + CALL_TIMEOUT));
    let progress = show_progress(daemons.clone(), queue);
    let answer = tokio::select! {
        answer = attempts.call(daemons, call) => answer,
        never = progress => match never {},
    };
    if answer.is_ok() && attempts.was_cut() {
        eprintln!(
            "majorityd: the call was cut and repeated; what follows leaves out what it had done before"
        );
    }
    match answer {
        Err(status) if is_broken(&status) => Err(explain_break(daemons, queue, status).await),
        answer => answer,
    }
}

/// A daemon that dies breaks a call just as a port does that is no daemon's. Only the latter breaks a later call, too.
async fn explain_break(daemons: &mut Daemons, queue: &str, status: Status) -> Status {
    crate::runtime::system::runtime().sleep(EXIT_TIME).await;
    if get_queue(daemons, queue).await.is_err_and(|later| is_broken(&later)) {
        return status;
    }
    let message = "the daemon has stopped during the call, or the connection to it is lost. Some items may be \
        changed already; repeat the command to do the rest";
    let details = ErrorDetails::with_error_info(Reason::OutcomeUnknown.as_str(), "majorityd", []);
    Status::with_error_details(Code::Unavailable, message, details)
}

async fn show_progress(mut daemons: Daemons, queue: &str) -> Infallible {
    let clock = crate::runtime::system::clock();
    loop {
        clock.sleep_until(clock.now() + PROGRESS_INTERVAL).await;
        if let Some(state) = state_of(&mut daemons, queue).await {
            let open = state.ready + state.delayed + state.leased + state.blocked();
            let dead = state.dead;
            let done = state.done;
            eprintln!(
                "majorityd: still working; the queue has {open} unfinished, {dead} dead and {done} done items"
            );
        }
    }
}

async fn get_queue(daemons: &mut Daemons, queue: &str) -> Result<v1::GetQueueResponse, Status> {
    let message = v1::GetQueueRequest { queue: queue.to_owned() };
    let call = |mut client: QueueStub, message| async move { client.get_queue(message).await };
    ask(daemons, message, call).await
}

async fn state_of(daemons: &mut Daemons, queue: &str) -> Option<v1::Queue> {
    get_queue(daemons, queue).await.ok()?.queue
}

/// Why a queue has delivered nothing, as far as a daemon says.
pub(super) async fn why_no_item(daemons: &mut Daemons, queue: &str) -> String {
    let state = state_of(daemons, queue).await.unwrap_or_default();
    let settings = state.settings.unwrap_or_default();
    if settings.paused {
        format!("the queue {queue:?} is paused. To resume it: majorityd queue resume {queue:?}")
    } else if state.ready > 0 && settings.max_in_flight.or(settings.rate_limit).is_some() {
        format!(
            "the queue {queue:?} has ready items, but its limits allow no delivery now; --wait waits for one"
        )
    } else if let Some(blocked) = state.blocked {
        format!("the queue {queue:?} has no ready item; blocked by an earlier one of their group: {blocked}")
    } else {
        format!("the queue {queue:?} has no ready item")
    }
}
