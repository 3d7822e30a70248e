//! [`Attempts`]: goes on with a stream or a long call after a cut.
//!
//! Proxies end calls that are silent or old. That is routine, so the client comes back at once and
//! reports nothing. A call that breaks soon after it began is a failure. Pauses follow those, so no
//! loop is busy.

use std::time::Duration;

use tonic::{Response, Status};
use tonic_types::StatusExt as _;

use super::call::{CALL_TIMEOUT, is_broken, may_succeed_elsewhere};
use super::daemons::Daemons;
use super::doubt::{Doubt, is_read};
use crate::runtime::{Moment, Runtime, system};

/// How often a silent stream shows a sign of life. By default, proxies cut it after 15 to 60 s.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// No proxy has a shorter time limit than this. It is also the pause between failures.
const CUT_AFTER_MIN: Duration = Duration::from_millis(500);
/// How long no daemon may answer before a call that was under way fails. Enough for a proxy to
/// restart, or to find another daemon.
const PATIENCE: Duration = Duration::from_secs(10);

/// Whether a call that has lasted this long was cut.
pub(crate) fn is_cut(status: &Status, lasted: Duration) -> bool {
    lasted >= CUT_AFTER_MIN && is_broken(status)
}

/// Repeats a short call once if it breaks: a proxy may close a connection just when a call begins.
pub(crate) async fn repeat_if_broken<T, F>(call: impl Fn() -> F) -> Result<T, Status>
where
    F: Future<Output = Result<T, Status>>,
{
    match call().await {
        Err(status) if is_broken(&status) => call().await,
        answer => answer,
    }
}

/// What follows an attempt that has ended with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "released")]
pub enum AttemptEnd {
    /// Try again. There is nothing to report.
    Cut,
    /// Try again. The daemon is unreachable or unavailable.
    Failed,
    /// Don't try again.
    Final,
}

/// The attempts at one stream or long call that is safe to repeat.
///
/// At first, each daemon is called once. When the call is under way, it goes on until no daemon has
/// answered for ten seconds.
pub struct Attempts {
    runtime: Runtime,
    /// The end of the wait; [`Moment::FAR`] for a stream.
    until: Moment,
    /// When this attempt began.
    began: Moment,
    /// This attempt is a stream, and its first message has not arrived yet.
    awaits_message: bool,
    /// Failures since the last cut.
    failures: usize,
    /// When a daemon was last known to answer; `None` until the call is under way.
    heard_at: Option<Moment>,
    was_cut: bool,
}

impl Attempts {
    /// For a stream without an end. Call [`Attempts::on_message`] for each message.
    pub fn of_stream() -> Self {
        Self { until: Moment::FAR, awaits_message: true, ..Self::of_call(Duration::ZERO) }
    }

    /// For a call that may wait this long in all.
    pub fn of_call(wait: Duration) -> Self {
        let runtime = system::runtime();
        let began = runtime.clock.now();
        let until = began + wait;
        Self { runtime, until, began, awaits_message: false, failures: 0, heard_at: None, was_cut: false }
    }

    /// Records that a message has arrived on the stream.
    pub fn on_message(&mut self) {
        self.awaits_message = false;
    }

    /// Whether an attempt was cut. It may have been applied, in whole or in part.
    pub fn was_cut(&self) -> bool {
        self.was_cut
    }

    /// Makes a call until it is answered. `call` gets the rest of the wait, and should allow
    /// [`CALL_TIMEOUT`] more for the answer.
    ///
    /// # Errors
    /// The error of the last attempt; for a write, as [`Doubt::error`] reports it.
    pub async fn call<A, F>(
        &mut self,
        daemons: &mut Daemons,
        call: impl Fn(&Daemons, Duration) -> F,
    ) -> Result<A, Status>
    where
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let mut doubt = Doubt::default();
        loop {
            let status = match call(daemons, self.until.since(self.began)).await {
                Ok(answer) => return Ok(answer.into_inner()),
                Err(status) => status,
            };
            if !is_read::<A>() {
                doubt.note(&status);
            }
            if self.on_error(daemons, &status).await == AttemptEnd::Final {
                return Err(doubt.error(status));
            }
        }
    }

    /// Ends an attempt. Unless that was the last one, moves on to the next daemon, after a pause if
    /// all have failed.
    pub async fn on_error(&mut self, daemons: &mut Daemons, status: &Status) -> AttemptEnd {
        let status = &daemons.unless_renewed(status.clone());
        let end = self.judge(status, daemons.count(), self.runtime.clock.now());
        if end == AttemptEnd::Final {
            return end;
        }
        daemons.advance(status);
        if self.failures >= daemons.count().max(2) {
            self.runtime.sleep(CUT_AFTER_MIN).await;
        }
        self.began = self.runtime.clock.now();
        end
    }

    fn judge(&mut self, status: &Status, daemons: usize, now: Moment) -> AttemptEnd {
        let is_stream = self.until == Moment::FAR;
        let awaited_message = std::mem::replace(&mut self.awaits_message, is_stream);
        if !may_succeed_elsewhere(status) {
            return AttemptEnd::Final;
        }
        // Until then, the time limit that has passed is not the caller's.
        let is_in_time = now < self.until + CALL_TIMEOUT;
        if !awaited_message && self.began < self.until && is_in_time && is_cut(status, now.since(self.began))
        {
            (self.failures, self.heard_at, self.was_cut) = (0, Some(now), true);
            return AttemptEnd::Cut;
        }
        self.failures += 1;
        let reason = status.get_details_error_info().map(|info| info.reason);
        // Another daemon may answer at the same address.
        let is_replaced = reason.as_deref() == Some("SHUTTING_DOWN");
        if is_replaced || (is_stream && !awaited_message) {
            self.heard_at.get_or_insert(now);
        }
        if reason.is_some() {
            self.heard_at = self.heard_at.map(|_| now);
        }
        let is_under_way = self.heard_at.is_some_and(|heard_at| now < self.until.min(heard_at + PATIENCE));
        let may_be_chance = self.failures == 1 && is_in_time && is_broken(status);
        if self.failures < daemons || is_under_way || may_be_chance {
            AttemptEnd::Failed
        } else {
            AttemptEnd::Final
        }
    }
}

#[cfg(test)]
mod tests {

    use tonic::{Code, ConnectError};

    use super::AttemptEnd::{Cut, Failed, Final};
    use super::*;
    use crate::doubt::tests::from_daemon;

    fn refused() -> Status {
        Status::from_error(Box::new(ConnectError("connection refused".into())))
    }

    /// Ends an attempt at the only daemon. The time is in milliseconds.
    fn end(attempts: &mut Attempts, status: &Status, millis: u64) -> AttemptEnd {
        let now = attempts.began + Duration::from_millis(millis);
        let end = attempts.judge(status, 1, now);
        attempts.began = now;
        end
    }

    #[tokio::test]
    async fn proxies_cut_with_many_codes_and_no_reason() {
        for code in
            [Code::Internal, Code::Cancelled, Code::Unknown, Code::Unavailable, Code::DeadlineExceeded]
        {
            let mut attempts = Attempts::of_call(Duration::from_secs(60));
            assert_eq!(end(&mut attempts, &Status::new(code, ""), 15_000), Cut, "{code:?}");
            let mut attempts = Attempts::of_call(Duration::from_secs(60));
            assert_eq!(end(&mut attempts, &from_daemon(code, "NO_QUORUM"), 15_000), Final, "{code:?}");
        }
    }

    #[tokio::test]
    async fn call_that_never_began_fails_soon() {
        assert_eq!(end(&mut Attempts::of_call(Duration::from_secs(60)), &refused(), 5_000), Final);
        // A proxy that has no daemon.
        let mut attempts = Attempts::of_stream();
        assert_eq!(
            [3_000; 2].map(|millis| end(&mut attempts, &Status::unavailable(""), millis)),
            [Failed, Final]
        );
    }

    #[tokio::test]
    async fn own_time_limit_is_no_cut() {
        let mut attempts = Attempts::of_call(Duration::from_secs(60));
        assert_eq!(end(&mut attempts, &Status::cancelled("Timeout expired"), 70_000), Final);
    }

    #[tokio::test]
    async fn stream_goes_on_while_daemons_answer() {
        let mut attempts = Attempts::of_stream();
        attempts.on_message();
        assert_eq!(end(&mut attempts, &Status::internal(""), 15_000), Cut);
        for _ in 0..10 {
            assert_eq!(end(&mut attempts, &from_daemon(Code::Unavailable, "NO_QUORUM"), 5_000), Failed);
        }
        assert_eq!([6_000; 2].map(|millis| end(&mut attempts, &refused(), millis)), [Failed, Final]);
    }

    #[tokio::test]
    async fn stream_that_always_breaks_at_once_fails() {
        let mut attempts = Attempts::of_stream();
        let ends = [(); 30].map(|()| {
            attempts.on_message();
            end(&mut attempts, &Status::internal(""), 400)
        });
        assert!(ends[0] == Failed && ends[29] == Final && !ends.contains(&Cut), "{ends:?}");
    }
}
