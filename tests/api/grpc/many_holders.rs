//! Semaphores, shared locks, several locks at once, and delays, through the API.

use majorityd::proto::v1;
use majorityd::proto::v1::acquire_all_response::Outcome;
use tonic::Code;

use super::refusals::{refused, wire};
use super::stage::*;

fn limited(name: &str, owner: &str, limit: u32) -> v1::AcquireRequest {
    v1::AcquireRequest { limit: Some(limit), ..asking(name, owner) }
}

fn shared(name: &str, owner: &str) -> v1::AcquireRequest {
    v1::AcquireRequest { shared: true, ..asking(name, owner) }
}

#[tokio::test]
async fn semaphore_has_as_many_holders_as_its_limit() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let first = lease(&mut one, limited("gpu", "ann", 2)).await;
    let second = lease(&mut two, limited("gpu", "bob", 2)).await;
    assert!(second.fencing_token > first.fencing_token);
    let full = contention(&mut one, limited("gpu", "cy", 2)).await;
    assert_eq!((full.holders, full.limit, full.waiters), (2, 2, 0));
    let lock = get(&mut two, "gpu").await;
    let owners: Vec<_> = lock.holders.iter().map(|holder| holder.owner.as_str()).collect();
    assert_eq!((owners, lock.limit), (vec!["ann", "bob"], 2));

    // A waiter gets the first slot that is free, and the other lease goes on.
    let waiter = acquiring(&one, v1::AcquireRequest { limit: Some(2), ..waiting("gpu", "cy") });
    until(&two, "gpu", |lock| lock.waiters == 1).await;
    assert!(release(&mut two, &first).await);
    let third = within(waiter).await.unwrap();
    assert!(third.fencing_token > second.fencing_token);
    extend(&mut one, &second).await.unwrap();
    assert!(release(&mut one, &second).await && release(&mut one, &third).await);
    assert_eq!(get(&mut one, "gpu").await.limit, 0, "the lock is free");
}

#[tokio::test]
async fn other_limit_is_refused_while_the_lock_is_in_use() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let held = lease(&mut one, limited("gpu", "ann", 3)).await;
    let requests =
        [asking("gpu", "bob"), limited("gpu", "bob", 4), shared("gpu", "bob"), waiting("gpu", "bob")];
    for request in requests {
        let status = within(two.acquire(request)).await.unwrap_err();
        assert_eq!((status.code(), reason(&status).as_str()), (Code::FailedPrecondition, "LIMIT_MISMATCH"));
        assert_eq!(
            (metadata(&status, "current_limit").as_str(), metadata(&status, "lock").as_str()),
            ("3", "gpu")
        );
    }
    assert!(release(&mut one, &held).await);
    lease(&mut two, limited("gpu", "bob", 4)).await;
}

#[tokio::test]
async fn readers_share_and_a_writer_comes_next() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let readers =
        [lease(&mut one, shared("config", "r1")).await, lease(&mut two, shared("config", "r2")).await];
    let writer = acquiring(&one, waiting("config", "writer"));
    until(&two, "config", |lock| lock.waiters == 1).await;
    // A reader that comes now waits behind the writer.
    assert_eq!(contention(&mut two, shared("config", "late")).await.holders, 2);
    // Extending one lease does not extend the other.
    extend(&mut one, &readers[0]).await.unwrap();
    for reader in &readers {
        assert!(release(&mut one, reader).await);
    }
    let writer = within(writer).await.unwrap();
    assert!(!get(&mut two, "config").await.holders[0].shared);
    assert_eq!(contention(&mut two, shared("config", "late")).await.holders, 1);
    assert!(release(&mut two, &writer).await);
}

#[tokio::test]
async fn hold_stream_takes_the_same_terms() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let request = |owner| v1::HoldRequest { limit: Some(2), ..holding("gpu", owner) };
    let mut first = hold(&mut one, request("ann")).await;
    let mut second = hold(&mut two, request("bob")).await;
    let tokens = [held(&mut first).await.fencing_token, held(&mut second).await.fencing_token];
    assert_ne!(tokens[0], tokens[1]);
    assert_eq!(contention(&mut one, limited("gpu", "cy", 2)).await.limit, 2);
}

#[tokio::test]
async fn released_slot_stays_kept_for_min_hold() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let request = v1::AcquireRequest { min_hold: seconds(3_600), ..asking("nightly", "ann") };
    let held = lease(&mut one, request).await;
    assert!(release(&mut one, &held).await);
    let holder = contention(&mut two, asking("nightly", "bob")).await.holder.unwrap();
    assert!(holder.released && holder.owner == "ann", "{holder:?}");
    assert!(length(&holder.remaining).as_secs() > 3_000);
    // An operator can free it.
    force(&mut two, "nightly", held.fencing_token).await.unwrap();
    lease(&mut two, asking("nightly", "bob")).await;
}

#[tokio::test]
async fn forced_lock_stays_reserved_for_lost_delay() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let request = v1::AcquireRequest { lost_delay: seconds(3_600), ..asking("disk", "ann") };
    let held = lease(&mut one, request.clone()).await;
    assert!(release(&mut one, &held).await, "a release is no loss");
    let held = lease(&mut one, request).await;
    force(&mut two, "disk", held.fencing_token).await.unwrap();
    assert!(contention(&mut two, asking("disk", "bob")).await.holder.unwrap().released);
    assert_eq!(reason(&extend(&mut one, &held).await.unwrap_err()), "LEASE_LOST");
}

#[tokio::test]
async fn release_after_expiry_ends_lost_delay() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let request = v1::AcquireRequest { ttl: seconds(1), lost_delay: seconds(3_600), ..asking("disk", "ann") };
    let held = lease(&mut one, request).await;
    until(&two, "disk", |lock| lock.holders.iter().any(|holder| holder.released)).await;
    contention(&mut two, asking("disk", "bob")).await;
    assert!(release(&mut one, &held).await, "the release found nothing to end");
    lease(&mut two, asking("disk", "bob")).await;
}

// ---- Several locks at once

fn names(names: &[&str]) -> Vec<String> {
    names.iter().map(|name| (*name).to_owned()).collect()
}

fn all(list: &[&str], owner: &str) -> v1::AcquireAllRequest {
    v1::AcquireAllRequest {
        names: names(list),
        owner: Some(owner.to_owned()),
        ttl: seconds(300),
        ..Default::default()
    }
}

async fn acquire_all(client: &mut Client, request: v1::AcquireAllRequest) -> Outcome {
    within(client.acquire_all(request)).await.unwrap().into_inner().outcome.unwrap()
}

#[tokio::test]
async fn several_locks_are_held_under_one_lease() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let Outcome::Lease(lease) = acquire_all(&mut one, all(&["c", "a", "b"], "ann")).await else {
        panic!("the locks were free")
    };
    let locked: Vec<_> = lease.locks.iter().map(|lock| lock.name.as_str()).collect();
    assert_eq!(locked, ["a", "b", "c"]);
    for lock in &lease.locks {
        let holder = get(&mut two, &lock.name).await.holders.pop().unwrap();
        assert_eq!((holder.owner.as_str(), holder.fencing_token), ("ann", lock.fencing_token));
    }
    let names = names(&["a", "b", "c"]);
    let lease_id = lease.lease_id.clone();
    let extend = v1::ExtendAllRequest { names: names.clone(), lease_id: lease_id.clone(), ttl: seconds(60) };
    let extended = within(two.extend_all(extend.clone())).await.unwrap().into_inner().lease.unwrap();
    assert_eq!((extended.ttl, &extended.locks), (seconds(60), &lease.locks));

    // Another client has none of its locks if one is held.
    let Outcome::Contended(contended) = acquire_all(&mut two, all(&["0", "b"], "bob")).await else {
        panic!("b is held")
    };
    assert_eq!(
        (contended.name.as_str(), contended.contention.unwrap().holder.unwrap().owner.as_str()),
        ("b", "ann")
    );
    until(&one, "0", |lock| lock.holders.is_empty()).await;

    force(&mut two, "b", lease.locks[1].fencing_token).await.unwrap();
    let lost = within(one.extend_all(extend)).await.unwrap_err();
    assert_eq!((reason(&lost).as_str(), metadata(&lost, "lock").as_str()), ("LEASE_LOST", "b"));
    let release = v1::ReleaseAllRequest { names, lease_id };
    let released = within(two.release_all(release.clone())).await.unwrap().into_inner().released;
    assert_eq!(released, ["a", "c"]);
    assert!(within(two.release_all(release)).await.unwrap().into_inner().released.is_empty());
}

#[tokio::test]
async fn call_for_several_locks_waits_for_all() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let held = lease(&mut one, asking("b", "ann")).await;
    let request = v1::AcquireAllRequest { wait_timeout: seconds(600), ..all(&["a", "b"], "bob") };
    let waiter = start(async move { acquire_all(&mut two, request).await });
    until(&one, "b", |lock| lock.waiters == 1).await;
    assert_eq!(get(&mut one, "a").await.holders[0].owner, "bob");
    assert!(release(&mut one, &held).await);
    assert!(matches!(within(waiter).await.unwrap(), Outcome::Lease(_)));
}

#[tokio::test]
async fn invalid_list_of_locks_is_refused() {
    let (_cluster, _served, mut client) = alone().await;
    let numbers: Vec<String> = (0..65).map(|number| number.to_string()).collect();
    let numbers: Vec<&str> = numbers.iter().map(String::as_str).collect();
    for (list, field, reason) in [
        (&[][..], "names", "INVALID_COUNT"),
        (&numbers, "names", "INVALID_COUNT"),
        (&["a", "b", "a"], "names[2]", "DUPLICATE_LOCK"),
        (&["a", ""], "names[1]", "INVALID_NAME"),
    ] {
        let lease_id = "0".repeat(32);
        let ttl = None;
        let extend = v1::ExtendAllRequest { names: names(list), lease_id: lease_id.clone(), ttl };
        let release = v1::ReleaseAllRequest { names: names(list), lease_id };
        refused(within(client.acquire_all(all(list, "ann"))).await, &[(field, reason)]);
        refused(within(client.extend_all(extend)).await, &[(field, reason)]);
        refused(within(client.release_all(release)).await, &[(field, reason)]);
    }
    let request = v1::AcquireAllRequest { limit: Some(0), min_hold: wire(-1, 0), ..all(&["a"], "ann") };
    let expected = [("limit", "INVALID_LIMIT"), ("min_hold", "INVALID_DELAY")];
    refused(within(client.acquire_all(request)).await, &expected);
    assert!(get(&mut client, "a").await.holders.is_empty());
    assert!(matches!(acquire_all(&mut client, all(&numbers[..64], "ann")).await, Outcome::Lease(_)));
}
