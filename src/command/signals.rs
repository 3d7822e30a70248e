//! Signals that this process catches, and signals to process groups.

use std::io;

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
const STOPS: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

/// The signals that end or suspend other programs. They are caught from the moment of
/// [`Signals::listen`].
pub struct Signals {
    received: mpsc::Receiver<Signal>,
}

impl Signals {
    /// Starts to catch signals. Those that were ignored at the start stay ignored, as `nohup` wants.
    ///
    /// # Errors
    /// The operating system refuses it.
    pub fn listen() -> io::Result<Self> {
        let (sender, received) = mpsc::channel(16);
        let spawner = majorityd_runtime::system::runtime().spawner;
        let all = [&REQUESTS[..], &MESSAGES, os::MORE_SIGNALS, &STOPS].concat();
        let ignored = os::ignored_signals(&Vec::from_iter(all.iter().map(|name| name.as_raw())));
        for name in all.into_iter().filter(|name| !ignored.contains(&name.as_raw())) {
            let mut caught = signal(SignalKind::from_raw(name.as_raw()))?;
            let sender = sender.clone();
            spawner.spawn(Box::pin(async move {
                while caught.recv().await.is_some() && sender.send(name).await.is_ok() {}
            }));
        }
        Ok(Self { received })
    }

    /// Waits for the next signal that ends other programs.
    pub async fn next(&mut self) -> Signal {
        loop {
            match self.next_or_stop().await {
                Signal::TSTP => say("not suspended: the lease could not be extended"),
                Signal::TTIN | Signal::TTOU => {}
                signal => return signal,
            }
        }
    }

    /// Waits for the next signal, which can also be one that suspends other programs.
    pub async fn next_or_stop(&mut self) -> Signal {
        match self.received.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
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

/// The exit code of a process that was ended by this signal, as in a shell.
pub fn signal_code(signal: Signal) -> u8 {
    128 + u8::try_from(signal.as_raw()).unwrap_or(0)
}

/// Sends a signal to a process group. This fails if no process is left, or if all have changed
/// their user. Nothing can be done about either.
pub fn send_signal(group: Pid, signal: Signal) {
    let _ = rustix::process::kill_process_group(group, signal);
}
