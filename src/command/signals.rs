//! Signals that this process catches, and signals to process groups.

use std::io;
use std::time::Duration;

use majorityd_runtime::{Moment, system};
use rustix::process::{Pid, Signal};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;

use crate::message::say;
use crate::os;

/// They ask a program to end.
const REQUESTS: [Signal; 4] = [Signal::INT, Signal::TERM, Signal::HUP, Signal::QUIT];
/// They would end this process, too, but mean something to its command. Real-time signals are not
/// caught.
const MESSAGES: [Signal; 9] = [
    Signal::USR1,
    Signal::USR2,
    Signal::ALARM,
    Signal::VTALARM,
    Signal::PROF,
    Signal::ABORT,
    Signal::IO,
    Signal::XCPU,
    Signal::XFSZ,
];
/// They would suspend this process, which then could not extend its leases.
const SUSPENSIONS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];
/// A signal that is repeated within this time is the same request.
const REPEATED_WITHIN: Duration = Duration::from_secs(1);

/// The signals that end or suspend other programs. They are caught from the moment of
/// [`Signals::listen`].
pub struct Signals {
    received: mpsc::Receiver<Signal>,
    has_stopped: bool,
}

impl Signals {
    /// Starts to catch signals. Those that were ignored at the start stay ignored, as `nohup` wants.
    ///
    /// # Errors
    /// The operating system refuses it.
    pub fn listen() -> io::Result<Self> {
        let (sender, received) = mpsc::channel(16);
        let spawner = system::runtime().spawner;
        let all = [&REQUESTS[..], &MESSAGES, os::MORE_SIGNALS, &SUSPENSIONS].concat();
        let ignored = os::ignored_signals(&Vec::from_iter(all.iter().map(|name| name.as_raw())));
        for name in all.into_iter().filter(|name| !ignored.contains(&name.as_raw())) {
            let mut caught = signal(SignalKind::from_raw(name.as_raw()))?;
            let sender = sender.clone();
            spawner.spawn(Box::pin(async move {
                while caught.recv().await.is_some() && sender.send(name).await.is_ok() {}
            }));
        }
        Ok(Self { received, has_stopped: false })
    }

    /// Waits for the next signal that ends other programs.
    pub async fn next(&mut self) -> Signal {
        loop {
            match self.next_or_suspension().await {
                Signal::TSTP => say("not suspended: the lease could not be extended"),
                Signal::TTIN | Signal::TTOU => {}
                signal => return signal,
            }
        }
    }

    /// Waits for the next signal, which can also be one that suspends other programs.
    pub async fn next_or_suspension(&mut self) -> Signal {
        let Some(signal) = self.received.recv().await else { return std::future::pending().await };
        self.has_stopped |= is_stop(signal);
        signal
    }

    /// Whether any signal so far [was a stop](is_stop).
    pub fn has_stopped(&self) -> bool {
        self.has_stopped
    }

    /// Cleans up after the signal `first`, unless a second request to end comes.
    pub async fn unless_urged(&mut self, first: Signal, clean_up: impl Future<Output = ()>) {
        let mut requests = Requests::default();
        let clock = system::clock();
        let mut clean_up = std::pin::pin!(clean_up);
        requests.count(first, clock.now());
        while self.unless(&mut clean_up).await.is_err_and(|next| requests.count(next, clock.now()).is_none())
        {
        }
    }

    /// Waits for `work`, unless a signal comes first.
    ///
    /// # Errors
    /// The signal.
    pub async fn unless<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Signal> {
        tokio::select! {
            biased;
            signal = self.next() => Err(signal),
            done = work => Ok(done),
        }
    }
}

/// Whether this signal asks a program to end.
pub fn is_request_to_end(signal: Signal) -> bool {
    REQUESTS.contains(&signal)
}

/// The same without SIGHUP, which asks many services only to reload their settings.
pub fn is_stop(signal: Signal) -> bool {
    is_request_to_end(signal) && signal != Signal::HUP
}

/// The exit code of a process that was ended by this signal, as in a shell.
pub fn signal_code(signal: Signal) -> u8 {
    128 + u8::try_from(signal.as_raw()).unwrap_or(0)
}

/// Sends a signal to a process group. This fails if no process is left, or if all have changed
/// their user.
pub fn send_signal(group: Pid, signal: Signal) {
    let _ = rustix::process::kill_process_group(group, signal);
}

/// Counts requests to end.
#[derive(Default)]
pub struct Requests {
    count: u32,
    last: Option<(Signal, Moment)>,
}

impl Requests {
    /// The number of requests so far. `None` if this signal is not a new one: `timeout` signals the
    /// process and then its group, and a shell and its terminal do the same when they are closed.
    pub fn count(&mut self, signal: Signal, now: Moment) -> Option<u32> {
        let is_repeated =
            self.last.is_some_and(|(last, at)| last == signal && now.since(at) < REPEATED_WITHIN);
        if !is_request_to_end(signal) || is_repeated {
            return None;
        }
        self.last = Some((signal, now));
        self.count += 1;
        Some(self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_signal_is_one_request() {
        let at = |ms| Moment::from_start(Duration::from_millis(ms));
        let mut requests = Requests::default();
        assert_eq!(requests.count(Signal::TERM, at(0)), Some(1));
        assert_eq!(requests.count(Signal::TERM, at(900)), None);
        assert_eq!(requests.count(Signal::USR1, at(900)), None);
        assert_eq!(requests.count(Signal::INT, at(901)), Some(2));
        assert_eq!(requests.count(Signal::INT, at(2_000)), Some(3));
    }
}
