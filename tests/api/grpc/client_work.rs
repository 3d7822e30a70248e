//! The worker of the Rust client: what happens when its daemon hangs, disconnects or refuses.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use harness::fake_queue::FakeQueue;
use harness::relay::{OVERDUE, Relay};
use majorityd::client::{
    Client, ClientError, LeaseState, Refused, Security, Settlement, Then, WorkEvent, WorkOptions,
};
use majorityd::node::embedded::Shortage;
use majorityd::proto::v1;
use majorityd::runtime::system;
use tokio::runtime::Runtime;
use tokio::sync::{oneshot, watch};

use super::access::{Guarded, grant, identity};
use super::queue::{item, put, queue_alone};
use super::stage::{pause, seconds, within};

/// Length of a lease.
const TTL: Duration = Duration::from_secs(5);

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

/// The daemon may give the item to another worker a few milliseconds after the lease.
#[test]
fn handler_takes_no_steps_after_its_lease() {
    let runtime = Runtime::new().unwrap();
    let (fake, address) = FakeQueue::serve(TTL, &runtime);
    fake.not_extending.store(true, Ordering::SeqCst);
    fake.put("a", "x");
    let late_steps = AtomicU32::new(0);
    let handler = async |_, lease: watch::Receiver<LeaseState>| {
        let clock = system::clock();
        loop {
            clock.sleep_until(clock.now() + Duration::from_millis(5)).await;
            late_steps.fetch_add((!lease.borrow().is_valid(clock.now())).into(), Ordering::SeqCst);
        }
    };
    let client = runtime.block_on(async { client(address) });
    let work = client.work_with_events("mail", only(1), handler, drop, std::future::pending());
    runtime.block_on(async { within(work).await }).unwrap();
    // The lease can end while a step is being scheduled, however busy the machine is.
    assert!(late_steps.load(Ordering::SeqCst) <= 1, "{late_steps:?}");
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

fn only(max_items: u64) -> WorkOptions {
    WorkOptions { max_items: Some(max_items), ..WorkOptions::default() }
}

fn no_event(event: WorkEvent) {
    panic!("{event:?}");
}

#[tokio::test]
async fn late_item_does_not_start_after_its_ack() {
    let (_cluster, served, mut queues) = queue_alone().await;
    put(&mut queues, "mail", vec![item("a", OVERDUE)]).await;
    let relay = Relay::to(served.address);
    let runs = AtomicU32::new(0);
    let late = Client::new([relay.url.clone()]).unwrap();
    let other = client(served.address);
    let handler = |_, _| {
        runs.fetch_add(1, Ordering::SeqCst);
        async { Settlement::Ack }
    };
    let short = WorkOptions { lease_ttl: Some(Duration::from_secs(2)), drain: true, ..only(1) };
    let first = late.work_with_events("mail", short, handler, drop, std::future::pending());
    let second = other.work_with_events("mail", only(1), handler, drop, std::future::pending());
    within(async { tokio::try_join!(first, relay.delay(second)) }).await.unwrap();
    assert_eq!(runs.load(Ordering::SeqCst), 1);
}

/// After a silence, one answer starts several handlers. The first of them blocks for longer than the leases.
#[test]
fn handler_does_not_start_on_an_expired_lease() {
    let runtime = Runtime::new().unwrap();
    let (fake, address) = FakeQueue::serve(TTL, &runtime);
    let runs = AtomicU32::new(0);
    let client = runtime.block_on(async { client(address) });
    let stop = tokio::sync::Notify::new();
    let handler = async |_, _| {
        if runs.fetch_add(1, Ordering::SeqCst) == 0 {
            fake.not_extending.store(true, Ordering::SeqCst);
            std::thread::sleep(TTL);
            stop.notify_one();
        }
        std::future::pending().await
    };
    fake.not_extending.store(true, Ordering::SeqCst);
    let resume = |_| fake.not_extending.store(false, Ordering::SeqCst);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            fake.until("a stream", |fake| fake.streams.load(Ordering::SeqCst) > 0);
            std::thread::sleep(TTL / 2);
            ["a", "b"].into_iter().for_each(|id| fake.put(id, "x"));
        });
        let options = WorkOptions { max_in_flight: 2, ..only(2) };
        let work = client.work_with_events("mail", options, handler, resume, stop.notified());
        runtime.block_on(async { within(work).await }).unwrap();
    });
    assert_eq!(runs.load(Ordering::SeqCst), 1);
}

/// An answer after four fifths of the lease starts no handler either.
#[test]
fn item_that_has_not_started_does_not_count() {
    let runtime = Runtime::new().unwrap();
    let (fake, address) = FakeQueue::serve(TTL, &runtime);
    *fake.extension_delay.lock().unwrap() = TTL * 4 / 5;
    let shared = fake.clone();
    let worker = runtime.spawn(async move {
        let handler = |_, _| async { Settlement::Ack };
        let speed_up = |event| {
            if matches!(event, WorkEvent::NotStarted { .. }) {
                *shared.extension_delay.lock().unwrap() = Duration::ZERO;
            }
        };
        client(address).work_with_events("mail", only(1), handler, speed_up, std::future::pending()).await
    });
    fake.until("a stream", |fake| fake.streams.load(Ordering::SeqCst) > 0);
    std::thread::sleep(TTL / 2);
    fake.put("a", "x");
    runtime.block_on(async { within(worker).await }).unwrap().unwrap();
    assert!(fake.extension_delay.lock().unwrap().is_zero(), "it has started at the end of its lease");
    assert!(fake.is_done("a"));
}

#[test]
fn only_the_first_item_after_a_silence_is_extended_first() {
    let runtime = Runtime::new().unwrap();
    let (fake, address) = FakeQueue::serve(TTL, &runtime);
    let worker = runtime.spawn(async move {
        let handler = |_, _| async { Settlement::Ack };
        client(address).work_with_events("mail", only(20), handler, drop, std::future::pending()).await
    });
    fake.until("a stream", |fake| fake.streams.load(Ordering::SeqCst) > 0);
    *fake.extension_delay.lock().unwrap() = TTL * 3 / 10;
    std::thread::sleep(TTL);
    (0..20).for_each(|id| fake.put(&id.to_string(), "x"));
    runtime.block_on(async { within(worker).await }).unwrap().unwrap();
    assert!((0..20).all(|id| fake.is_done(&id.to_string())));
    // The first extension leaves less than half of the lease. A stall of this process is a silence, too.
    assert!((2..15).contains(&fake.extensions.load(Ordering::SeqCst)));
}

#[tokio::test]
async fn delay_that_daemons_refuse_is_shortened() {
    let (_cluster, served, mut queues) = queue_alone().await;
    put(&mut queues, "mail", vec![item("a", "x"), item("b", "x")]).await;
    let client = client(served.address);
    let handler =
        async |_, _| Settlement::Nack(Refused { reason: String::new(), delay: Some(Duration::MAX) });
    within(client.work_with_events("mail", only(2), handler, no_event, std::future::pending()))
        .await
        .unwrap();
    let returned = client.wait_for_item("mail", "a", Duration::ZERO).await.unwrap();
    assert_eq!(returned.state(), v1::ItemState::Delayed);
}

#[tokio::test]
async fn handler_runs_once_while_its_effects_have_no_room() {
    let (cluster, served, mut queues) = queue_alone().await;
    put(&mut queues, "charge", vec![item("a", "x")]).await;
    let client = &client(served.address);
    let runs = &AtomicU32::new(0);
    let waits = &AtomicU32::new(0);
    let full = v1::ConfigureQueueRequest { queue: "ship".into(), max_items: Some(1), ..Default::default() };
    within(queues.configure_queue(full)).await.unwrap();
    put(&mut queues, "ship", vec![item("earlier", "x")]).await;
    let set_shortage = |shortage| cluster.servers.iter().for_each(|server| server.set_shortage(shortage));
    let handler = async |order: v1::ReservedItem, mut lease: tokio::sync::watch::Receiver<_>| {
        runs.fetch_add(1, Ordering::SeqCst);
        let count_extensions = async {
            while lease.changed().await.is_ok() {
                waits.fetch_add(1, Ordering::SeqCst);
            }
            std::future::pending().await
        };
        tokio::select! {
            outcome = client.ack_then("charge", &order, Then::default().put("ship", vec![0; 50_000])) => outcome.unwrap(),
            never = count_extensions => never,
        };
        Settlement::Ack
    };
    let make_room = async {
        // For longer than one lease.
        while waits.load(Ordering::SeqCst) < 4 {
            pause().await;
        }
        set_shortage(Shortage::Memory);
        let cancel =
            v1::CancelRequest { queue: "ship".into(), ids: vec!["earlier".into()], ..Default::default() };
        queues.cancel(cancel).await.unwrap();
        while waits.load(Ordering::SeqCst) < 6 {
            pause().await;
        }
        set_shortage(Shortage::None);
    };
    let options = WorkOptions { lease_ttl: Some(TTL), ..only(1) };
    let working = client.work_with_events("charge", options, handler, no_event, std::future::pending());
    within(async { tokio::join!(working, make_room) }).await.0.unwrap();
    let done = client.wait_for_item("charge", "a", Duration::ZERO).await.unwrap();
    assert_eq!((done.state(), runs.load(Ordering::SeqCst)), (v1::ItemState::Done, 1));
}

#[tokio::test]
async fn worker_does_not_wait_for_room_in_its_own_queue() {
    let (_cluster, served, mut queues) = queue_alone().await;
    let max_items = Some(2);
    let max_attempts = Some(1);
    let full = v1::ConfigureQueueRequest { queue: "q".into(), max_items, max_attempts, ..Default::default() };
    within(queues.configure_queue(v1::ConfigureQueueRequest { backoff_min: seconds(60), ..full }))
        .await
        .unwrap();
    put(&mut queues, "q", vec![item("a", "x"), item("b", "x")]).await;
    let client = &client(served.address);
    let handler = async |item: v1::ReservedItem, _| {
        let refusal =
            client.ack_then("q", &item, Then::default().put("q", "1").put("q", "2")).await.unwrap_err();
        Settlement::Nack(refusal.message().into())
    };
    within(client.work_with_events("q", only(1), handler, no_event, std::future::pending())).await.unwrap();
    let returned = client.wait_for_item("q", "a", Duration::ZERO).await.unwrap();
    assert_eq!((returned.state(), returned.attempts), (v1::ItemState::Delayed, 0));
}

#[tokio::test]
async fn draining_worker_fails_if_it_may_not_count() {
    let guarded = Guarded::new(&identity("ann", &[&grant("\"queues\"", "\"mail\"", "\"use\"")]));
    let served = guarded.cluster.daemon().await;
    let security = Security { token: Some("ann".into()), ..Default::default() };
    let client = Client::secured([format!("http://{}", served.address)], &security).unwrap();
    let options = WorkOptions { drain: true, ..WorkOptions::default() };
    let working =
        client.work_with_events("mail", options, async |_, _| Settlement::Ack, drop, std::future::pending());
    let Err(ClientError::Call(status)) = within(working).await else { panic!("it has counted") };
    assert_eq!(status.code(), tonic::Code::PermissionDenied);
}

#[tokio::test(flavor = "multi_thread")]
async fn handler_that_blocks_its_thread_keeps_its_item() {
    let (_cluster, served, mut queues) = queue_alone().await;
    put(&mut queues, "mail", vec![item("a", "x")]).await;
    let options = WorkOptions { lease_ttl: Some(TTL), max_items: Some(1), ..WorkOptions::default() };
    let other = client(served.address);
    let handler = |_, _| async {
        std::thread::sleep(TTL * 2);
        Settlement::Ack
    };
    let worker = client(served.address);
    let rival = harness::waiting::beside(async move {
        harness::waiting::pause(TTL * 3 / 2).await;
        let message = v1::ReserveRequest { queue: "mail".into(), ..Default::default() };
        other.queues().reserve(message).await.unwrap().into_inner().items
    });
    let on_event = |event| panic!("{event:?}");
    within(worker.work_with_events("mail", options, handler, on_event, std::future::pending()))
        .await
        .unwrap();
    assert_eq!(within(rival).await.unwrap(), []);
}

#[tokio::test]
async fn handlers_fail_for_good_time_out_and_learn_of_a_stop() {
    use majorityd::client::{Verdict, WorkContext};
    let (_cluster, served, mut queues) = queue_alone().await;
    let slow =
        v1::ConfigureQueueRequest { queue: "q".into(), backoff_min: seconds(300), ..Default::default() };
    within(queues.configure_queue(slow)).await.unwrap();
    put(&mut queues, "q", vec![item("declined", "x"), item("hangs", "x")]).await;
    put(&mut queues, "deployed", vec![item("long", "x")]).await;
    let client = client(served.address);
    let stop = tokio::sync::Notify::new();
    let handler = async |item: v1::ReservedItem, mut context: WorkContext| match &*item.id {
        "declined" => Verdict::dead("no money").with_details("line 7"),
        "hangs" => std::future::pending().await,
        _ => {
            stop.notify_one();
            context.stopping.wait_for(|is_stopping| *is_stopping).await.unwrap();
            Settlement::Return("later".into()).into()
        }
    };
    let limited = client.worker("q", only(2)).timeout(Duration::from_millis(100));
    within(limited.run(&handler, drop, std::future::pending())).await.unwrap();
    within(client.worker("deployed", WorkOptions::default()).run(&handler, drop, stop.notified()))
        .await
        .unwrap();
    let stored = async |queue, id| client.wait_for_item(queue, id, Duration::ZERO).await.unwrap();
    let declined = stored("q", "declined").await;
    let hung = stored("q", "hangs").await;
    assert_eq!((declined.state(), declined.details()), (v1::ItemState::Dead, "line 7"));
    assert_eq!((hung.attempts, &*hung.reason), (1, "timed out after 0.1 s"));
    assert_eq!(stored("deployed", "long").await.attempts, 0);
}
