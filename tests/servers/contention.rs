//! Many clients of several daemons, and one lock.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use harness::lock_client::{Client, Held};
use harness::process::DaemonProcess;
use harness::redis_server::servers;
use harness::waiting::{beside, in_time, pause};

const NO_WAIT: Duration = Duration::ZERO;
const MINUTE: Duration = Duration::from_secs(60);

/// What the lock protects: a counter that is read, and written a little later.
#[derive(Default)]
struct Guarded {
    counter: AtomicU64,
    grants: Mutex<Vec<(usize, u64)>>,
}

impl Guarded {
    async fn work(&self, number: usize, held: &Held) {
        self.grants.lock().unwrap().push((number, held.lease.fencing_token));
        let seen = self.counter.load(Ordering::SeqCst);
        pause(Duration::from_millis(1)).await;
        self.counter.store(seen + 1, Ordering::SeqCst);
    }

    fn check(&self) {
        let grants = self.grants.lock().unwrap();
        assert_eq!(self.counter.load(Ordering::SeqCst), grants.len() as u64, "lost updates");
        let grown = grants.windows(2).all(|pair| pair[0].1 < pair[1].1);
        assert!(grown, "tokens do not grow: {grants:?}");
    }
}

/// Mechanisms: one agreed value for each lock, with its wait queue; places by tokens, which order
/// arrivals across daemons; fencing tokens from ballots.
#[tokio::test]
async fn many_clients_get_the_lock_in_arrival_order() {
    const CLIENTS: usize = 64;
    let servers = servers(3);
    let mut clients = Vec::new();
    let mut daemons = Vec::new();
    for _ in 0..3 {
        let daemon = DaemonProcess::serving(&servers).await;
        clients.push(daemon.client().await);
        daemons.push(daemon);
    }
    let guarded = Arc::new(Guarded::default());
    let first = clients[0].must_acquire("x", "first", MINUTE, NO_WAIT).await;
    let mut tasks = Vec::new();
    for number in 0..CLIENTS {
        let client = clients[number % 3].clone();
        let guarded = guarded.clone();
        let asked = client.clone();
        tasks.push(beside(async move {
            let held = client.must_acquire("x", &format!("c{number}"), MINUTE, MINUTE).await;
            guarded.work(number, &held).await;
            assert!(client.release(&held).await.unwrap());
        }));
        // After two more round trips on the same connection the waiter is in the wait queue, and
        // the next one may come.
        pause(Duration::from_millis(5)).await;
        asked.get("elsewhere").await.unwrap();
        asked.get("elsewhere").await.unwrap();
    }
    assert!(clients[1].release(&first).await.unwrap());
    in_time("the turns of all clients", async {
        for task in tasks {
            task.await.unwrap();
        }
    })
    .await;
    guarded.check();
    let order: Vec<usize> = guarded.grants.lock().unwrap().iter().map(|(number, _)| *number).collect();
    assert_eq!(order, (0..CLIENTS).collect::<Vec<_>>(), "not in order of arrival");

    // Now all clients at once, repeatedly.
    let tasks: Vec<_> = (0..CLIENTS)
        .map(|number| {
            let client = clients[number % 3].clone();
            let guarded = guarded.clone();
            beside(async move {
                for _ in 0..2 {
                    let owner = format!("d{number}");
                    let held = client.must_acquire("x", &owner, MINUTE, MINUTE).await;
                    guarded.work(number, &held).await;
                    assert!(client.release(&held).await.unwrap());
                }
            })
        })
        .collect();
    in_time("the turns of all clients", async {
        for task in tasks {
            task.await.unwrap();
        }
    })
    .await;
    guarded.check();
    assert_eq!(guarded.counter.load(Ordering::SeqCst), 3 * CLIENTS as u64);
}

/// One client: acquires at its daemon and releases at another one.
async fn turn(number: usize, client: Client, elsewhere: Client, guarded: Arc<Guarded>) -> bool {
    let Ok(outcome) = client.acquire("x", &format!("k{number}"), Duration::from_secs(15), MINUTE).await
    else {
        return false;
    };
    let held =
        outcome.unwrap_or_else(|contention| panic!("client {number} did not get the lock: {contention:?}"));
    guarded.work(number, &held).await;
    elsewhere.release(&held).await.unwrap();
    true
}

/// Mechanisms: an unused offer expires, and its waiter loses its place; leases expire; every daemon
/// can release every lease.
#[tokio::test]
async fn killed_daemon_does_not_block_other_clients() {
    const CLIENTS: usize = 48;
    let servers = servers(3);
    let mut doomed = DaemonProcess::serving(&servers).await;
    let second = DaemonProcess::serving(&servers).await;
    let third = DaemonProcess::serving(&servers).await;
    let clients = [doomed.client().await, second.client().await, third.client().await];
    let guarded = Arc::new(Guarded::default());
    let first = clients[1].must_acquire("x", "first", MINUTE, NO_WAIT).await;
    let tasks: Vec<_> = (0..CLIENTS)
        .map(|number| beside(turn(number, clients[number % 3].clone(), clients[1].clone(), guarded.clone())))
        .collect();
    pause(Duration::from_millis(300)).await;
    assert!(clients[1].release(&first).await.unwrap());
    in_time("a few turns", async {
        while guarded.grants.lock().unwrap().len() < CLIENTS / 4 {
            pause(Duration::from_millis(2)).await;
        }
    })
    .await;
    doomed.kill();
    let mut turns = 0;
    for (number, task) in tasks.into_iter().enumerate() {
        let had_turn = in_time("the turns of all clients", task).await.unwrap();
        assert!(had_turn || number % 3 == 0, "client {number} of a running daemon did not get the lock");
        turns += u64::from(had_turn);
    }
    guarded.check();
    assert_eq!(guarded.counter.load(Ordering::SeqCst), turns);
}
