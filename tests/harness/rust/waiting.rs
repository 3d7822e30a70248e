//! Time and tasks. Tests wait for events, and fail if one does not come.

#![expect(clippy::disallowed_methods, reason = "servers and daemons under test run in real time")]

use std::time::{Duration, Instant};

/// Longest wait: far longer than anything here takes.
pub const PATIENCE: Duration = Duration::from_secs(60);

/// Waits in real time.
pub async fn pause(length: Duration) {
    tokio::time::sleep(length).await;
}

/// Current time of the test's own clock.
pub fn now() -> Instant {
    Instant::now()
}

/// Waits for the result. Panics after [`PATIENCE`].
pub async fn in_time<T>(what: &str, future: impl Future<Output = T>) -> T {
    tokio::time::timeout(PATIENCE, future).await.unwrap_or_else(|_| panic!("timed out waiting for: {what}"))
}

/// Runs a task in the background.
pub fn beside<T: Send + 'static>(
    future: impl Future<Output = T> + Send + 'static,
) -> tokio::task::JoinHandle<T> {
    tokio::spawn(future)
}

/// Polls until `look` returns something.
pub async fn seen<T, F: Future<Output = Option<T>>>(what: &str, mut look: impl FnMut() -> F) -> T {
    in_time(what, async {
        loop {
            if let Some(found) = look().await {
                return found;
            }
            pause(Duration::from_millis(20)).await;
        }
    })
    .await
}

/// Waits for the result. The test fails after [`PATIENCE`].
#[track_caller]
pub fn within<T>(what: impl Future<Output = T>) -> impl Future<Output = T> {
    let caller = std::panic::Location::caller();
    let limited = tokio::time::timeout(PATIENCE, what);
    async move { limited.await.unwrap_or_else(|_| panic!("nothing came; waited for at {caller}")) }
}

/// Like [`seen`], for a check that does not wait.
pub async fn eventually<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    seen(what, || std::future::ready(look())).await
}
