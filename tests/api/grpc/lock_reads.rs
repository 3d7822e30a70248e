//! Reading locks: GetLock, ListLocks, WatchLock, CheckToken. And ForceRelease.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::StreamExt;
use majorityd::proto::v1;
use tonic::{Code, Streaming};

use super::acquire::shows;
use super::stage::*;

#[tokio::test]
async fn unknown_name_is_a_free_lock() {
    let (_cluster, _served, mut client) = alone().await;
    let lock = get(&mut client, "never used").await;
    assert_eq!((lock.name.as_str(), lock.holders.len(), lock.waiters), ("never used", 0, 0));
    assert!(lock.nodes.len() >= 2 && lock.nodes.iter().all(|node| *node < 3), "{lock:?}");
}

#[tokio::test]
async fn lease_id_is_shown_only_to_the_holder() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let watching = v1::WatchLockRequest { name: "orders".to_owned(), ..Default::default() };
    let mut watch = within(two.watch_lock(watching)).await.unwrap().into_inner();
    assert_eq!(holder(&mut watch).await, None);
    let held = lease(&mut one, asking("orders", "ann")).await;
    let waiter = acquiring(&one, waiting("orders", "bob"));
    until(&two, "orders", |lock| lock.waiters == 1).await;
    let id = &held.lease_id;
    for client in [&mut one, &mut two] {
        assert!(!shows(&get(client, "orders").await, id));
        assert!(!shows(&contention(client, asking("orders", "carl")).await, id));
        let list = within(client.list_locks(v1::ListLocksRequest::default())).await.unwrap().into_inner();
        assert!(list.locks.len() == 1 && !shows(&list, id));
    }
    assert!(!shows(&within(watch.message()).await.unwrap().expect("an event"), id));
    let wrong = force(&mut one, "orders", held.fencing_token - 1).await.unwrap_err();
    assert!(!format!("{wrong:?}").contains(id.as_str()));
    assert!(!format!("{held:?}").contains(id.as_str()), "not even to a log of the client");
    waiter.abort();
}

async fn page(client: &mut Client, prefix: &str, page_size: i32, token: &str) -> v1::ListLocksResponse {
    let prefix = prefix.to_owned();
    let page_token = token.to_owned();
    within(client.list_locks(v1::ListLocksRequest { prefix, page_size, page_token }))
        .await
        .unwrap()
        .into_inner()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_pages_list_every_lock_once_in_order() {
    let (_cluster, _served, [one, mut two]) = pair().await;
    let mut names: Vec<String> = (0..500).map(|number| format!("job/{number}")).collect();
    // A prefix of a name, names next to the prefix, and a name that is not ASCII.
    names.extend(["job/", "job", "jobs", "job0", "job/ü", "a", "z"].map(str::to_owned));
    let taken = futures::stream::iter(names.clone()).map(|name| {
        let mut client = one.clone();
        async move { lease(&mut client, asking(&name, "ann")).await }
    });
    let leases: Vec<_> = taken.buffer_unordered(50).collect().await;
    assert_eq!(leases.len(), names.len());

    let mut expected: Vec<&String> = names.iter().filter(|name| name.starts_with("job/")).collect();
    expected.sort();
    for page_size in [7, 1_000, 0] {
        let mut listed = Vec::new();
        let mut token = String::new();
        loop {
            let page = page(&mut two, "job/", page_size, &token).await;
            let most = if page_size == 0 { 100 } else { page_size as usize };
            assert!(page.locks.len() <= most);
            assert!(page.locks.iter().all(|lock| lock.holders.first().is_some_and(|h| h.owner == "ann")));
            listed.extend(page.locks.into_iter().map(|lock| lock.name));
            token = page.next_page_token;
            if token.is_empty() {
                break;
            }
        }
        assert_eq!(listed.iter().collect::<Vec<_>>(), expected, "page size {page_size}");
    }
    let all: Vec<String> = page(&mut two, "", 1_000, "").await.locks.into_iter().map(|l| l.name).collect();
    assert!(all.is_sorted() && all.len() == names.len());

    // A page token belongs to its prefix.
    let first = page(&mut two, "job/", 7, "").await;
    let prefix = "other/".to_owned();
    let page_token = first.next_page_token;
    let status = two.list_locks(v1::ListLocksRequest { prefix, page_size: 7, page_token }).await.unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::InvalidArgument, "INVALID_PAGE_TOKEN"));
}

#[tokio::test]
async fn list_contains_only_held_or_awaited_locks() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut leases = Vec::new();
    for name in ["a", "b", "c", "d"] {
        leases.push(lease(&mut one, asking(name, "ann")).await);
    }
    let waiter = acquiring(&two, waiting("c", "bob"));
    until(&one, "c", |lock| lock.waiters == 1).await;
    assert!(release(&mut one, &leases[1]).await);
    force(&mut one, "d", leases[3].fencing_token).await.unwrap();
    contention(&mut two, asking("a", "bob")).await;
    get(&mut two, "looked at").await;
    let listed = page(&mut two, "", 0, "").await;
    let shown: Vec<_> = listed.locks.iter().map(|lock| (lock.name.as_str(), lock.waiters)).collect();
    assert_eq!(shown, [("a", 0), ("c", 1)]);
    assert_eq!(listed.next_page_token, "");
    // An expired lease is listed until another client takes the lock, because it can still be
    // extended.
    waiter.abort();
    until(&one, "c", |lock| lock.waiters == 0).await;
    assert!(release(&mut one, &leases[2]).await);
    assert!(release(&mut one, &leases[0]).await);
    assert!(page(&mut one, "", 0, "").await.locks.is_empty());
}

/// Fencing token of the holder in the next event.
async fn holder(watch: &mut Streaming<v1::WatchLockResponse>) -> Option<u64> {
    let event = within(watch.message()).await.unwrap().expect("a watch does not end");
    event.holder.map(|holder| holder.fencing_token)
}

#[tokio::test]
async fn lock_watch_reports_every_holder() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut watches = Vec::new();
    for client in [&mut one, &mut two] {
        let watching = v1::WatchLockRequest { name: "leader".to_owned(), ..Default::default() };
        watches.push(within(client.watch_lock(watching)).await.unwrap().into_inner());
    }
    for watch in &mut watches {
        assert_eq!(holder(watch).await, None);
    }
    let mut highest = 0;
    for round in 0..6 {
        let (client, other) = if round % 2 == 0 { (&mut one, &mut two) } else { (&mut two, &mut one) };
        let held = lease(client, asking("leader", &format!("candidate {round}"))).await;
        assert!(held.fencing_token > highest);
        highest = held.fencing_token;
        for watch in &mut watches {
            assert_eq!(holder(watch).await, Some(highest));
        }
        // Changes other than a new holder are not reported: the next event is that of the end.
        extend(other, &held).await.unwrap();
        let again = lease(other, asking("leader", &format!("candidate {round}"))).await;
        match round % 3 {
            0 => assert!(release(other, &again).await),
            _ => force(other, "leader", highest).await.unwrap(),
        }
        for watch in &mut watches {
            assert_eq!(holder(watch).await, None);
        }
    }
    // A new watch starts with the current holder.
    let held = lease(&mut one, asking("leader", "ann")).await;
    let watching = v1::WatchLockRequest { name: "leader".to_owned(), ..Default::default() };
    let mut late = within(two.watch_lock(watching)).await.unwrap().into_inner();
    assert_eq!(holder(&mut late).await, Some(held.fencing_token));
}

#[tokio::test]
async fn lock_watch_reports_handover_between_holders() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut current = lease(&mut one, asking("leader", "first")).await;
    let watching = v1::WatchLockRequest { name: "leader".to_owned(), ..Default::default() };
    let mut watch = within(two.watch_lock(watching)).await.unwrap().into_inner();
    assert_eq!(holder(&mut watch).await, Some(current.fencing_token));
    for number in 0..5 {
        let waiter = acquiring(&two, waiting("leader", &format!("waiter {number}")));
        until(&two, "leader", |lock| lock.waiters == 1).await;
        assert!(release(&mut one, &current).await);
        let next = within(waiter).await.unwrap();
        // The watch may or may not report that the lock was free between two holders.
        let seen = match holder(&mut watch).await {
            None => holder(&mut watch).await,
            seen => seen,
        };
        assert_eq!(seen, Some(next.fencing_token));
        assert!(next.fencing_token > current.fencing_token);
        current = next;
    }
}

#[tokio::test]
async fn force_release_needs_the_current_token() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let held = lease(&mut one, asking("orders", "ann")).await;
    for wrong in [1, held.fencing_token - 1, held.fencing_token + 1, (1 << 53) - 1] {
        let status = force(&mut two, "orders", wrong).await.unwrap_err();
        assert_eq!((status.code(), reason(&status).as_str()), (Code::FailedPrecondition, "TOKEN_NOT_HELD"));
        assert_eq!(metadata(&status, "fencing_token"), wrong.to_string());
        assert_eq!(metadata(&status, "highest_fencing_token"), held.fencing_token.to_string());
    }
    assert_eq!(get(&mut one, "orders").await.holders.pop().unwrap().owner, "ann");

    force(&mut two, "orders", held.fencing_token).await.unwrap();
    assert_eq!(get(&mut one, "orders").await.holders, []);
    assert_eq!(reason(&extend(&mut one, &held).await.unwrap_err()), "LEASE_LOST");
    assert!(!release(&mut one, &held).await);
    // A repeated force release does not affect the next holder.
    let next = lease(&mut one, asking("orders", "bob")).await;
    assert!(next.fencing_token > held.fencing_token);
    let status = force(&mut two, "orders", held.fencing_token).await.unwrap_err();
    assert_eq!(reason(&status), "TOKEN_NOT_HELD");
    assert_eq!(get(&mut one, "orders").await.holders.pop().unwrap().fencing_token, next.fencing_token);
}

#[tokio::test]
async fn force_released_lock_goes_to_the_waiter() {
    let (_cluster, _served, [mut one, two]) = pair().await;
    let held = lease(&mut one, asking("orders", "ann")).await;
    let waiter = acquiring(&two, waiting("orders", "bob"));
    until(&one, "orders", |lock| lock.waiters == 1).await;
    force(&mut one, "orders", held.fencing_token).await.unwrap();
    assert!(within(waiter).await.unwrap().fencing_token > held.fencing_token);
}

#[tokio::test]
async fn check_token_detects_a_newer_holder() {
    let (cluster, _served, [mut one, mut two]) = pair().await;
    let answer = |highest, held, highest_fencing_token| v1::CheckTokenResponse {
        highest,
        held,
        highest_fencing_token,
    };
    assert_eq!(check_token(&mut one, "orders", 5).await, answer(false, false, 0));

    let short = v1::AcquireRequest { ttl: seconds(1), ..asking("orders", "ann") };
    let first = lease(&mut one, short).await;
    let token = first.fencing_token;
    // `held` may be up to a second old.
    let check = check_token(&mut two, "orders", token).await;
    assert_eq!((check.highest, check.highest_fencing_token), (true, token));
    extend_for(&mut one, &first, seconds(300)).await.unwrap();
    assert_eq!(check_token(&mut two, "orders", token).await, answer(true, true, token));
    assert_eq!(check_token(&mut two, "orders", token - 1).await, answer(false, false, token));
    assert_eq!(check_token(&mut two, "orders", token + 1).await, answer(false, false, token));

    // The lease has expired, but no other client has had the lock.
    cluster.advance(Duration::from_secs(400));
    within(async {
        while check_token(&mut two, "orders", token).await.held {
            pause().await;
        }
    })
    .await;
    assert_eq!(check_token(&mut two, "orders", token).await, answer(true, false, token));

    let second = lease(&mut two, waiting("orders", "bob")).await;
    let next = second.fencing_token;
    assert_eq!(check_token(&mut one, "orders", token).await, answer(false, false, next));
    assert_eq!(check_token(&mut one, "orders", next).await, answer(true, true, next));
    assert!(release(&mut two, &second).await);
    assert_eq!(check_token(&mut one, "orders", next).await, answer(true, false, next));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_rise_across_daemons() {
    let (_cluster, _served, clients) = pair().await;
    let workers = (0..8).map(|number| {
        let mut client = clients[number % 2].clone();
        start(async move {
            let mut tokens = Vec::new();
            for _ in 0..10 {
                let held = lease(&mut client, waiting("orders", &format!("worker {number}"))).await;
                tokens.push(held.fencing_token);
                let check = check_token(&mut client, "orders", held.fencing_token).await;
                assert!(check.highest && check.held, "{check:?}");
                assert!(release(&mut client, &held).await);
            }
            assert!(tokens.is_sorted());
            tokens
        })
    });
    let mut tokens = BTreeSet::new();
    for worker in workers.collect::<Vec<_>>() {
        for token in within(worker).await.unwrap() {
            assert!(tokens.insert(token), "no token is granted twice");
        }
    }
    assert_eq!(tokens.len(), 80);
}
