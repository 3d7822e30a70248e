//! The worker of the Rust client: what happens to a handler when its daemon hangs or disconnects.

use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use harness::fake_queue::FakeQueue;
use majorityd::client::Client;
use majorityd::proto::v1;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::stage::within;

/// Length of a lease.
const TTL: Duration = Duration::from_secs(2);

fn client(address: std::net::SocketAddr) -> Client {
    Client::new([format!("http://{address}")]).unwrap()
}

#[test]
fn handler_ends_with_its_lease_if_daemon_hangs() {
    let runtime = Runtime::new().unwrap();
    let (fake, address) = FakeQueue::serve(TTL, &runtime);
    fake.not_extending.store(true, Ordering::SeqCst);
    fake.put("a", "x");
    let (guard, gone) = oneshot::channel::<()>();
    let guard = Mutex::new(Some(guard));
    let handler = |_: v1::ReservedItem| {
        let guard = guard.lock().unwrap().take();
        async move {
            let _guard = guard;
            std::future::pending().await
        }
    };
    runtime.block_on(async {
        let stop = async { assert!(gone.await.is_err(), "the handler was dropped") };
        within(client(address).work("mail", 1, handler, stop)).await.unwrap();
    });
    assert!(!fake.is_done("a"));
}

#[test]
fn handler_continues_after_its_stream_ends() {
    let runtime = Runtime::new().unwrap();
    let (fake, address) = FakeQueue::serve(TTL, &runtime);
    fake.put("a", "x");
    let (finish, finished) = oneshot::channel::<()>();
    let (stop, stopped) = oneshot::channel::<()>();
    let finished = Mutex::new(Some(finished));
    let worker = runtime.spawn(async move {
        let handler = |_: v1::ReservedItem| {
            let finished = finished.lock().unwrap().take().expect("the item is delivered once");
            async move { finished.await.map_err(|_| "the test has ended".into()) }
        };
        client(address).work("mail", 1, handler, async { drop(stopped.await) }).await
    });
    fake.until("a lease", |fake| fake.item("a").lease_id.is_some());
    fake.break_streams();
    // Longer than one lease. Each is extended after a third of its time.
    fake.until("extensions by calls", |fake| fake.extensions.load(Ordering::SeqCst) >= 4);
    finish.send(()).unwrap();
    fake.until("the item to be done", |fake| fake.is_done("a"));
    assert_eq!(fake.item("a").attempts, 1);
    stop.send(()).unwrap();
    runtime.block_on(async { within(worker).await }).unwrap().unwrap();
}

/// The worker believes that a lease has expired, and the daemon has kept it alive.
#[test]
fn worker_returns_the_items_that_it_gives_up() {
    let runtime = Runtime::new().unwrap();
    let (fake, address) = FakeQueue::serve(TTL, &runtime);
    fake.not_extending.store(true, Ordering::SeqCst);
    fake.put("a", "x");
    let (stop, stopped) = oneshot::channel::<()>();
    let worker = runtime.spawn(async move {
        let handler = |item: v1::ReservedItem| async move {
            if item.attempt == 1 { std::future::pending().await } else { Ok(()) }
        };
        client(address).work("mail", 1, handler, async { drop(stopped.await) }).await
    });
    fake.until("the item to be done in its second attempt", |fake| fake.is_done("a"));
    assert_eq!((fake.item("a").attempts, fake.item("a").delay), (2, Some(Duration::ZERO)));
    stop.send(()).unwrap();
    runtime.block_on(async { within(worker).await }).unwrap().unwrap();
}
