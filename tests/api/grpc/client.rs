//! The Rust client, with daemons that stop.

#[path = "../../../examples/rust/client.rs"]
#[allow(dead_code, reason = "its main is not called")]
pub mod example;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt as _;
use harness::relay::{OVERDUE, Relay};
use majorityd::client::{Client, ClientError, Daemons, KeyStub, LockOptions, Loss, Refused, Then};
use majorityd::proto::v1;
use majorityd::proto::v1::ItemState;

use super::queue::{item, put, read};
use super::stage::*;

fn client_of(served: &[&Served]) -> Client {
    Client::new(served.iter().map(|served| format!("http://{}", served.address))).unwrap()
}

#[tokio::test]
async fn guard_keeps_and_releases_the_lock() {
    let (_cluster, served, [mut other, _]) = pair().await;
    let client = client_of(&[&served[0]]);
    let short =
        LockOptions { ttl: Some(Duration::from_secs(3)), owner: Some("ann".into()), ..Default::default() };
    let lock = within(client.lock("orders", short)).await.unwrap();
    // Longer than the first lease.
    let first = get(&mut other, "orders").await.holders.pop().unwrap();
    assert_eq!((first.owner.as_str(), first.fencing_token), ("ann", lock.fencing_token()));
    for _ in 0..350 {
        pause().await;
    }
    assert_eq!((lock.loss(), lock.name()), (None, "orders"));
    let refused = within(client.lock("orders", LockOptions::default())).await.unwrap_err();
    assert!(matches!(refused, ClientError::Contended { .. }), "{refused}");
    assert!(within(lock.release()).await);
    // Dropping the guard releases the lock, too.
    let lock = within(client.lock("orders", LockOptions::default())).await.unwrap();
    assert!(lock.fencing_token() > first.fencing_token);
    // Operators find the holder by its host and process.
    let owner = get(&mut other, "orders").await.holders.pop().unwrap().owner;
    assert!(owner.contains(&format!(":{}:", std::process::id())), "{owner}");
    drop(lock);
    until(&other, "orders", |lock| lock.holders.is_empty()).await;
}

#[tokio::test]
async fn guard_outlasts_a_late_call_of_its_own() {
    let (_cluster, served, [mut other, _]) = pair().await;
    let options = LockOptions { ttl: Some(Duration::from_secs(300)), ..Default::default() };
    let lock = within(client_of(&[&served[0]]).lock("orders", options)).await.unwrap();
    within(lock.confirm()).await.unwrap();
    let mut state = lock.state();
    state.mark_unchanged();
    let owner = get(&mut other, "orders").await.holders.pop().unwrap().owner;
    lease(&mut other, asking("orders", &owner)).await;
    within(state.changed()).await.unwrap();
    assert_eq!(lock.loss(), None);
}

#[tokio::test]
async fn late_grant_gives_no_lock_that_another_client_holds() {
    let (_cluster, served, _) = alone().await;
    let relay = Relay::to(served.address);
    let late = Client::new([relay.url.clone()]).unwrap();
    let other = client_of(&[&served]);
    let short = LockOptions { ttl: Some(Duration::from_secs(2)), ..Default::default() };
    let patient = LockOptions { wait: LIMIT, ..Default::default() };
    let both = async { tokio::join!(late.lock(OVERDUE, short), relay.delay(other.lock(OVERDUE, patient))) };
    let (first, second) = within(both).await;
    assert!(first.is_err() && second.is_ok(), "{first:?}, {second:?}");
}

#[tokio::test]
async fn cancelled_call_releases_a_grant_that_was_on_its_way() {
    let (_cluster, served, _) = alone().await;
    let relay = Relay::to(served.address);
    let client = Client::new([relay.url.clone()]).unwrap();
    let other = client_of(&[&served]);
    tokio::select! {
        biased;
        () = relay.delay(async {}) => {}
        _ = client.lock(OVERDUE, LockOptions { ttl: Some(Duration::from_secs(300)), ..Default::default() }) => unreachable!(),
    }
    within(other.lock(OVERDUE, LockOptions { wait: LIMIT, ..Default::default() })).await.unwrap();
}

#[tokio::test]
async fn lock_is_valid_after_a_wait_longer_than_its_ttl() {
    let (_cluster, served, _) = alone().await;
    let client = client_of(&[&served]);
    let reserved = LockOptions { min_hold: Duration::from_secs(4), ..Default::default() };
    drop(within(client.lock("orders", reserved)).await.unwrap());
    let short = LockOptions { ttl: Some(Duration::from_secs(3)), wait: LIMIT, ..Default::default() };
    let lock = within(client.lock("orders", short)).await.unwrap();
    assert!(lock.state().borrow().is_valid(majorityd::runtime::system::runtime().clock.now()));
}

#[tokio::test]
async fn largest_value_can_be_read() {
    let mut cluster = Cluster::new();
    let bytes = majorityd::types::limits::VALUE_BYTES_CEILING;
    cluster.grpc.limits.value_bytes_max = bytes;
    cluster.grpc.limits.batch_bytes_max = bytes;
    cluster.grpc.message_bytes_max = bytes + (1 << 20);
    let served = cluster.daemon().await;
    let mut daemons = client_of(&[&served]).daemons();
    let set = v1::SetRequest {
        key: "large".into(),
        content: Some(v1::set_request::Content::Value(vec![7; bytes].into())),
        ..Default::default()
    };
    let call = |mut client: KeyStub, request| async move { client.set(request).await };
    within(daemons.ask(Daemons::keys, set, LIMIT, call)).await.unwrap();
    let call = |mut client: KeyStub, request| async move { client.get(request).await };
    let get = v1::GetRequest { key: "large".into() };
    let found = within(daemons.ask(Daemons::keys, get, LIMIT, call)).await.unwrap();
    assert_eq!(found.key_value.unwrap().value.len(), bytes);
}

#[tokio::test]
async fn guard_can_hold_several_locks_or_one_of_many_slots() {
    let (_cluster, served, [mut other, _]) = pair().await;
    let client = client_of(&[&served[0], &served[1]]);
    let names = ["b", "a"].map(str::to_owned);
    let both = within(client.lock_all(&names, LockOptions::default())).await.unwrap();
    let locked: Vec<_> = both.locks().iter().map(|lock| lock.name.as_str()).collect();
    assert_eq!(locked, ["a", "b"]);
    let refused = within(client.lock("b", LockOptions::default())).await.unwrap_err();
    assert!(matches!(&refused, ClientError::Contended { name, .. } if name == "b"), "{refused}");
    assert!(within(both.release()).await);
    assert_eq!(get(&mut other, "a").await.holders, []);

    let slot = || LockOptions { limit: Some(2), ..LockOptions::default() };
    let _two = [
        within(client.lock("gpu", slot())).await.unwrap(),
        within(client.lock("gpu", slot())).await.unwrap(),
    ];
    let full = within(client.lock("gpu", slot())).await.unwrap_err();
    assert!(full.to_string().contains("is held by 2 clients"), "{full}");
}

#[tokio::test]
async fn guard_reports_the_loss_of_its_lock() {
    let (_cluster, served, mut other) = alone().await;
    let lock = within(client_of(&[&served]).lock("orders", LockOptions::default())).await.unwrap();
    force(&mut other, "orders", lock.fencing_token()).await.unwrap();
    let waits = LockOptions { ttl: Some(Duration::from_secs(5)), ..Default::default() };
    let next = within(client_of(&[&served]).lock("orders", waits)).await.unwrap();
    assert!(next.fencing_token() > lock.fencing_token());
    assert_eq!(within(lock.lost()).await, Loss::Taken);
    assert_eq!(lock.loss(), Some(Loss::Taken));
    assert!(!within(lock.release()).await);
    assert_eq!(next.loss(), None);
}

#[tokio::test]
async fn lock_is_lost_after_its_ttl_without_quorum() {
    let cluster = Cluster::new();
    let served = cluster.daemon_behind_network().await;
    let short = LockOptions { ttl: Some(Duration::from_secs(3)), ..Default::default() };
    let lock = within(client_of(&[&served]).lock("orders", short)).await.unwrap();
    cluster.set_network(&[0, 1], Network::Cut);
    let loss = within(lock.lost()).await;
    assert!(matches!(loss, Loss::Expired | Loss::Taken), "{loss:?}");
}

/// The lock keeps its fencing token.
#[tokio::test]
async fn lock_survives_the_death_of_its_daemon() {
    let (_cluster, [first, second], [_, mut other]) = pair().await;
    let client = client_of(&[&first, &second]);
    let short = LockOptions { ttl: Some(Duration::from_secs(3)), ..Default::default() };
    let lock = within(client.lock("orders", short)).await.unwrap();
    first.stop.send(()).unwrap();
    within(first.task).await.unwrap().unwrap();
    for _ in 0..400 {
        pause().await;
    }
    assert_eq!(lock.loss(), None);
    let holder = get(&mut other, "orders").await.holders.pop().unwrap();
    assert_eq!(holder.fencing_token, lock.fencing_token());
    assert!(within(lock.release()).await);
}

#[tokio::test]
async fn worker_continues_at_another_daemon() {
    let (_cluster, [first, second], _) = pair().await;
    let client = client_of(&[&first, &second]);
    let mut queues = second.queues().await;
    put(&mut queues, "mail", ["a", "b"].map(|id| item(id, id)).into()).await;
    let done = Arc::new(Mutex::new(Vec::new()));
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let worker = client.clone();
    let seen = done.clone();
    let task = start(async move {
        let handler = |item: v1::ReservedItem| {
            let seen = seen.clone();
            async move {
                seen.lock().unwrap().push(item.id.clone());
                match item.id.as_str() {
                    "b" => Err(Refused { reason: "no".into(), delay: Some(Duration::from_secs(600)) }),
                    _ => Ok(()),
                }
            }
        };
        worker.work("mail", 2, handler, async { drop(stopped.await) }).await
    });
    let mut queues_of_second = second.queues().await;
    within(async {
        loop {
            let state = read(&mut queues_of_second, "mail", "a").await.unwrap().state();
            let other = read(&mut queues_of_second, "mail", "b").await.unwrap();
            if state == ItemState::Done && other.state() == ItemState::Delayed {
                return;
            }
            pause().await;
        }
    })
    .await;
    first.stop.send(()).unwrap();
    within(first.task).await.unwrap().unwrap();
    put(&mut queues, "mail", vec![item("c", "c")]).await;
    within(async {
        while read(&mut queues_of_second, "mail", "c").await.unwrap().state() != ItemState::Done {
            pause().await;
        }
    })
    .await;
    stop.send(()).unwrap();
    within(task).await.unwrap().unwrap();
    assert_eq!(*done.lock().unwrap(), ["a", "b", "c"]);
}

/// Items that were delivered but not started are returned once they can't be delivered to the same
/// worker again.
#[tokio::test]
async fn stopping_worker_uses_no_attempts() {
    let (_cluster, served, _) = alone().await;
    let client = client_of(&[&served]);
    let mut queues = served.queues().await;
    put(&mut queues, "mail", vec![item("a", "a")]).await;
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let (finish, finished) = tokio::sync::oneshot::channel::<()>();
    let (hears, heard) = tokio::sync::oneshot::channel::<()>();
    let task = start(async move {
        let finished = finished.shared();
        let handler = |item: v1::ReservedItem| {
            let finished = finished.clone();
            async move {
                assert_eq!(item.id, "a");
                finished.await.unwrap();
                Ok(())
            }
        };
        let stop = async {
            stopped.await.unwrap();
            hears.send(()).unwrap();
        };
        client.work("mail", 4, handler, stop).await
    });
    within(async {
        while read(&mut queues, "mail", "a").await.unwrap().state() != ItemState::Leased {
            pause().await;
        }
    })
    .await;
    stop.send(()).unwrap();
    within(heard).await.unwrap();
    put(&mut queues, "mail", ["b", "c"].map(|id| item(id, id)).into()).await;
    // As long as the worker still processes an item.
    for _ in 0..50 {
        pause().await;
    }
    finish.send(()).unwrap();
    within(task).await.unwrap().unwrap();
    assert_eq!(read(&mut queues, "mail", "a").await.unwrap().state(), ItemState::Done);
    for id in ["b", "c"] {
        let rest = read(&mut queues, "mail", id).await.unwrap();
        assert!(rest.state() == ItemState::Ready && rest.attempts <= 1, "{rest:?}");
    }
}

#[tokio::test]
async fn invalid_endpoints_are_refused() {
    assert!(matches!(Client::new(Vec::<String>::new()), Err(ClientError::NoEndpoint)));
    assert!(matches!(Client::new(["not an endpoint"]), Err(ClientError::Endpoint { .. })));
}

#[tokio::test]
async fn rust_example_runs() {
    let (_cluster, served, mut other) = alone().await;
    within(example::run(&client_of(&[&served]))).await.unwrap();
    assert_eq!(get(&mut other, "nightly").await.holders, []);
    let request = v1::GetQueueRequest { queue: "mail".into() };
    let queue = within(served.queues().await.get_queue(request)).await.unwrap().into_inner().queue.unwrap();
    assert_eq!((queue.ready, queue.leased, queue.delayed), (0, 0, 1), "one message could not be sent");
}

#[tokio::test]
async fn updates_of_one_key_are_not_lost() {
    let (_cluster, served, _others) = pair().await;
    let clients = [client_of(&[&served[0]]), client_of(&[&served[1]])];
    let add = |old: Option<&[u8]>| {
        let old: u32 = old.map_or(0, |old| std::str::from_utf8(old).unwrap().parse().unwrap());
        (old + 1).to_string().into_bytes()
    };
    let updates = (0..20).map(|at| clients[at % 2].update("hits", add));
    within(futures::future::try_join_all(updates)).await.unwrap();
    assert_eq!(within(clients[0].update("hits", add)).await.unwrap(), b"21");
}

#[tokio::test]
async fn leader_is_elected_again_after_a_loss() {
    let (_cluster, served, [mut other, _]) = pair().await;
    let client = client_of(&[&served[0], &served[1]]);
    let terms = Arc::new(Mutex::new(Vec::new()));
    let seen = terms.clone();
    let leading = start(async move {
        let work = |token| {
            seen.lock().unwrap().push(token);
            let term = seen.lock().unwrap().len();
            // The first term ends by force, the second by itself.
            async move { if term == 1 { std::future::pending().await } else { token } }
        };
        client.lead("scheduler", LockOptions::default(), work).await.unwrap()
    });
    let first = until(&other, "scheduler", |lock| !lock.holders.is_empty()).await.holders[0].fencing_token;
    force(&mut other, "scheduler", first).await.unwrap();
    let last = within(leading).await.unwrap();
    assert!(last > first);
    assert_eq!(*terms.lock().unwrap(), [first, last]);
    assert_eq!(get(&mut other, "scheduler").await.holders, []);
}

#[tokio::test]
async fn items_without_an_id_are_put_once() {
    let (_cluster, served, _other) = alone().await;
    let client = client_of(&[&served]);
    let put = within(client.put("q", vec![item("", "x"), item("y", "x")])).await.unwrap();
    let ids: Vec<_> = put.into_iter().map(|put| put.unwrap().id).collect();
    assert!(ids[0].len() == 32 && ids[1] == "y", "{ids:?}");
}

#[tokio::test]
async fn handlers_ack_with_effects_and_results() {
    let (_cluster, served, _) = alone().await;
    let client = &client_of(&[&served]);
    client.put("steps", vec![item("first", "first")]).await.unwrap();
    let handler = |step: v1::ReservedItem| async move {
        let mut then = Then::default().increment("steps", 1).result(step.payload.clone());
        if step.id == "first" {
            let put = v1::effect::Put { queue: "steps".into(), item: Some(item("last", "42")) };
            then = then.effect(v1::effect::Effect::Put(put));
        }
        assert_eq!(client.ack_then("steps", &step, then).await.unwrap(), v1::LeaseOutcome::Ok);
        Ok(())
    };
    let answered = async {
        let last = client.wait_for_item("steps", "last", Duration::from_secs(600)).await.unwrap();
        assert_eq!(last.result(), b"42");
    };
    within(client.work("steps", 1, handler, answered)).await.unwrap();
    let count = client.keys().get(v1::GetRequest { key: "steps".into() }).await.unwrap().into_inner();
    assert_eq!(count.key_value.unwrap().value, "2");
}
