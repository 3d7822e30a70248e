//! Reports the daemon's state to the service manager, if it asked for that (`Type=notify` in
//! systemd; see `sd_notify(3)`): ready, stopping, a status line, and a sign of life for the
//! watchdog.
//!
//! The daemon reports ready when a quorum can serve or it waits for `majorityd cluster bootstrap`, and
//! otherwise after [`START_PATIENCE`]: the missing servers don't come back if systemd kills and
//! restarts the daemon. The reports are sent from the runtime that serves calls, so a daemon that
//! hangs misses its watchdog. `sd_notify::notify` would block that runtime while the manager does not
//! read, so the socket here is non-blocking.

use std::convert::Infallible;
use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{self, BoxFuture};
use sd_notify::NotifyState;
use tokio::sync::watch;

use crate::consensus::{ClusterStatus, Observer};
use crate::console::STOPPING;
use crate::runtime::{Clock, Moment, Runtime};

/// How long a starting daemon waits for a quorum before it reports ready.
const START_PATIENCE: Duration = Duration::from_secs(60);
/// How often the state is checked, in addition to the moments when it changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The state of the daemon at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
struct DaemonState {
    has_started: bool,
    /// The state of the cluster in one line, as in `majorityd status`.
    summary: String,
    stopping: bool,
}

impl DaemonState {
    fn new(status: ClusterStatus, stopping: bool) -> Self {
        let has_started = status.counting >= status.size.quorum() || status.awaits_bootstrap;
        Self { has_started, summary: status.summary, stopping }
    }
}

/// When to report what.
#[derive(Clone, Copy, Debug)]
struct ReportTimes {
    /// The daemon reports ready at this moment even without a quorum.
    ready_by: Moment,
    /// Time between two signs of life; `None` without a watchdog.
    alive_interval: Option<Duration>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Notice {
    Ready,
    Stopping,
    Status(String),
    Alive,
}

/// What has been reported so far.
#[derive(Debug, Default)]
struct Reporter {
    ready: bool,
    status: String,
    alive_at: Option<Moment>,
}

impl Reporter {
    /// Returns the notices that are due now, and records them as sent.
    fn due(&mut self, times: &ReportTimes, state: DaemonState, now: Moment) -> Vec<Notice> {
        let mut notices = Vec::new();
        if !self.ready && !state.stopping && (state.has_started || now >= times.ready_by) {
            self.ready = true;
            notices.push(Notice::Ready);
        }
        // `report_stopping` has sent the last status line.
        if state.summary != self.status && !state.stopping {
            notices.push(Notice::Status(state.summary.clone()));
            self.status = state.summary;
        }
        if let Some(interval) = times.alive_interval
            && self.alive_at.is_none_or(|last| now >= last + interval)
        {
            self.alive_at = Some(now);
            notices.push(Notice::Alive);
        }
        notices
    }

    /// When the next notice may be due if the state does not change.
    fn next_check(&self, times: &ReportTimes, now: Moment) -> Moment {
        let alive =
            times.alive_interval.zip(self.alive_at).map_or(Moment::FAR, |(interval, last)| last + interval);
        let ready = if self.ready { Moment::FAR } else { times.ready_by.max(now) };
        alive.min(ready).min(now + CHECK_INTERVAL)
    }
}

/// Reports to the service manager for as long as it is polled. Does nothing if no service manager
/// asked for reports.
pub(super) async fn report<T: Send + Sync>(
    observer: Arc<Observer>,
    runtime: Runtime,
    mut serving: watch::Receiver<T>,
    mut stopping: watch::Receiver<bool>,
) -> Infallible {
    if std::env::var_os("NOTIFY_SOCKET").is_none() {
        future::pending::<()>().await;
    }
    let clock: Arc<dyn Clock> = runtime.clock;
    // Half the watchdog's time limit, as `sd_watchdog_enabled(3)` recommends.
    let alive_interval = sd_notify::watchdog_enabled().map(|limit| limit / 2);
    let times = ReportTimes { ready_by: clock.now() + START_PATIENCE, alive_interval };
    let mut reporter = Reporter::default();
    loop {
        let state = DaemonState::new(observer.status(), *stopping.borrow_and_update());
        serving.mark_unchanged();
        let now = clock.now();
        warn_if_failed(send(&reporter.due(&times, state, now)).await);
        let next_check = clock.sleep_until(reporter.next_check(&times, now));
        let changed = future::select(changed(&mut serving), changed(&mut stopping));
        future::select(changed, next_check).await;
    }
}

/// Reports that the daemon is stopping. Sent at once: without running calls, the daemon may end
/// before the next check.
pub(super) fn report_stopping() {
    let status = Notice::Status(STOPPING.to_owned());
    if std::env::var_os("NOTIFY_SOCKET").is_some() {
        warn_if_failed(
            connect().and_then(|socket| socket.send(&message(&[Notice::Stopping, status]))).map(drop),
        );
    }
}

/// Completes at the next change; never, if the sender is gone.
fn changed<T: Send + Sync>(value: &mut watch::Receiver<T>) -> BoxFuture<'_, ()> {
    async move {
        if value.changed().await.is_err() {
            future::pending().await
        }
    }
    .boxed()
}

/// Waits until the service manager has room for the message.
async fn send(notices: &[Notice]) -> io::Result<()> {
    if !notices.is_empty() {
        tokio::net::UnixDatagram::from_std(connect()?)?.send(&message(notices)).await?;
    }
    Ok(())
}

fn connect() -> io::Result<UnixDatagram> {
    let socket = UnixDatagram::unbound()?;
    socket.set_nonblocking(true)?;
    socket.connect(std::env::var_os("NOTIFY_SOCKET").unwrap_or_default())?;
    Ok(socket)
}

fn message(notices: &[Notice]) -> Vec<u8> {
    let states = notices.iter().map(|notice| match notice {
        Notice::Ready => NotifyState::Ready,
        Notice::Stopping => NotifyState::Stopping,
        Notice::Status(text) => NotifyState::Status(text),
        Notice::Alive => NotifyState::Watchdog,
    });
    states.map(|state| format!("{state}\n")).collect::<String>().into_bytes()
}

fn warn_if_failed(sent: io::Result<()>) {
    if let Err(error) = sent {
        tracing::warn!(error = &error as &dyn std::error::Error, "could not notify the service manager");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(1_000 + seconds))
    }

    /// A cluster of three with this many available nodes.
    fn state(available: usize) -> DaemonState {
        DaemonState { has_started: available >= 2, summary: available.to_string(), stopping: false }
    }

    fn status(available: usize) -> Notice {
        Notice::Status(available.to_string())
    }

    #[test]
    fn ready_is_reported_once_and_status_when_it_changes() {
        let times = ReportTimes { ready_by: at(60), alive_interval: None };
        let mut reporter = Reporter::default();
        assert_eq!(reporter.due(&times, state(0), at(0)), [status(0)]);
        assert_eq!(reporter.due(&times, state(0), at(1)), []);
        assert_eq!(reporter.due(&times, state(2), at(2)), [Notice::Ready, status(2)]);
        assert_eq!(reporter.due(&times, state(3), at(3)), [status(3)]);
        assert_eq!(reporter.due(&times, state(0), at(4)), [status(0)]);
        assert_eq!(reporter.due(&times, state(2), at(5)), [status(2)], "not ready again");
        let stopping = DaemonState { stopping: true, ..state(1) };
        assert_eq!(reporter.due(&times, stopping, at(6)), [], "`report_stopping` sent the last status");
    }

    #[test]
    fn ready_is_reported_without_a_quorum_after_a_minute() {
        let times = ReportTimes { ready_by: at(60), alive_interval: None };
        let mut reporter = Reporter::default();
        reporter.due(&times, state(1), at(0));
        assert_eq!(reporter.next_check(&times, at(58)), at(60));
        assert_eq!(reporter.due(&times, state(1), at(59)), []);
        assert_eq!(reporter.due(&times, state(1), at(60)), [Notice::Ready]);
        assert_eq!(reporter.next_check(&times, at(60)), at(60) + CHECK_INTERVAL);
    }

    #[test]
    fn stopping_daemon_never_reports_ready() {
        let times = ReportTimes { ready_by: at(60), alive_interval: None };
        let stopping = DaemonState { stopping: true, ..state(3) };
        assert!(!Reporter::default().due(&times, stopping, at(100)).contains(&Notice::Ready));
    }

    #[test]
    fn watchdog_gets_regular_signs_of_life() {
        let times = ReportTimes { ready_by: at(60), alive_interval: Some(Duration::from_secs(2)) };
        let mut reporter = Reporter::default();
        assert!(reporter.due(&times, state(3), at(0)).contains(&Notice::Alive));
        assert_eq!(reporter.next_check(&times, at(1)), at(2));
        assert_eq!(reporter.due(&times, state(3), at(1)), []);
        assert_eq!(reporter.due(&times, state(3), at(2)), [Notice::Alive]);
        let stopping = DaemonState { stopping: true, ..state(3) };
        assert!(reporter.due(&times, stopping, at(9)).contains(&Notice::Alive));
    }
}
