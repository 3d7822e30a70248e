//! Hold: its events, and how it ends.

use std::time::Duration;

use harness::raw_http2::{DATA, END_HEADERS, END_STREAM, HEADERS, PING, Raw, call_headers, frame, message};
use majorityd::proto::v1;
use majorityd::proto::v1::hold_response::{Ended, Event, Jeopardy, Lost, Waiting};
use majorityd::proto::v1::{DisconnectPolicy, LostReason};
use prost::Message as _;
use tonic::{Code, Request};

use super::stage::*;

/// A short TTL, so that the lease is soon extended or lost.
fn briefly(name: &str, owner: &str) -> v1::HoldRequest {
    v1::HoldRequest { ttl: seconds(3), ..holding(name, owner) }
}

fn releasing(request: v1::HoldRequest) -> v1::HoldRequest {
    v1::HoldRequest { disconnect_policy: DisconnectPolicy::Release.into(), ..request }
}

#[tokio::test]
async fn hold_extends_the_lease() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let attributes = [("host".to_owned(), "a.example".to_owned())];
    let request = v1::HoldRequest { attributes: attributes.clone().into(), ..briefly("orders", "ann") };
    let mut stream = hold(&mut one, v1::HoldRequest { ttl: seconds(1), ..request }).await;
    let acquired = held(&mut stream).await;
    assert_eq!((acquired.owner.as_str(), acquired.ttl), ("ann", seconds(1)));
    assert_eq!(get(&mut two, "orders").await.holders.pop().unwrap().attributes, attributes.into());
    // Longer than the TTL.
    for _ in 0..8 {
        match event(&mut stream).await.unwrap().unwrap() {
            Event::Extended(extended) => {
                assert_eq!(extended.fencing_token, acquired.fencing_token);
                assert_eq!(extended.lease_id, acquired.lease_id);
                assert!(length(&extended.remaining) <= Duration::from_secs(1));
            }
            other => panic!("{other:?}"),
        }
        let contention = contention(&mut two, asking("orders", "bob")).await;
        assert_eq!(contention.holder.unwrap().fencing_token, acquired.fencing_token);
    }
}

#[tokio::test]
async fn held_lock_accepts_extend_and_release() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut stream = hold(&mut one, briefly("orders", "ann")).await;
    let acquired = held(&mut stream).await;
    assert_eq!(extend(&mut two, &acquired).await.unwrap().fencing_token, acquired.fencing_token);
    assert!(release(&mut two, &acquired).await);
    let lost = Lost { reason: LostReason::Replaced.into() };
    assert_eq!(news(&mut stream).await, Event::Lost(lost));
    assert!(event(&mut stream).await.is_none(), "lost is the last event");
}

#[tokio::test]
async fn hold_reports_the_position_while_waiting() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let first = lease(&mut one, asking("orders", "first")).await;
    let in_line = |owner: &str| v1::HoldRequest { wait_timeout: seconds(600), ..holding("orders", owner) };

    let mut second = hold(&mut one, in_line("second")).await;
    assert!(matches!(event(&mut second).await, Some(Ok(Event::Waiting(Waiting { position: 0, .. })))));
    let mut third = hold(&mut two, in_line("third")).await;
    assert!(matches!(event(&mut third).await, Some(Ok(Event::Waiting(Waiting { position: 1, .. })))));

    drop(second);
    assert!(matches!(event(&mut third).await, Some(Ok(Event::Waiting(Waiting { position: 0, .. })))));
    assert!(release(&mut one, &first).await);
    let acquired = held(&mut third).await;
    assert!(acquired.owner == "third" && acquired.fencing_token > first.fencing_token);
    assert_eq!(get(&mut one, "orders").await.waiters, 0);
}

#[tokio::test]
async fn positions_count_down_within_a_daemon() {
    let mut cluster = Cluster::new();
    cluster.settings.locks.look_interval = Duration::from_secs(3600);
    let served = cluster.daemon().await;
    let mut client = served.client().await;
    let mut current = lease(&mut client, asking("orders", "ann")).await;
    let mut streams = Vec::new();
    for number in 0..4u32 {
        let owner = format!("waiter {number}");
        let request = v1::HoldRequest { wait_timeout: seconds(600), ..holding("orders", &owner) };
        let mut stream = hold(&mut client, request).await;
        let mut positions = Vec::new();
        // A new waiter gets its position at once, without a poll.
        while positions.last() != Some(&number) {
            match event(&mut stream).await.unwrap().unwrap() {
                Event::Waiting(Waiting { position, .. }) => positions.push(position),
                other => panic!("{other:?}"),
            }
        }
        streams.push(stream);
    }
    for number in 0..4 {
        assert!(release(&mut client, &current).await);
        let mut stream = streams.remove(0);
        let mut last = number;
        current = loop {
            match event(&mut stream).await.unwrap().unwrap() {
                Event::Waiting(Waiting { position, .. }) => {
                    assert!(position < last, "positions must fall with each event");
                    last = position;
                }
                Event::Acquired(lease) => break lease,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(current.owner, format!("waiter {number}"));
    }
}

#[tokio::test]
async fn hold_times_out_after_its_wait() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let first = lease(&mut one, asking("orders", "ann")).await;
    for wait_timeout in [None, millis(300)] {
        let request = v1::HoldRequest { wait_timeout, ..holding("orders", "bob") };
        let mut stream = hold(&mut two, request).await;
        match news(&mut stream).await {
            Event::TimedOut(contention) => {
                assert_eq!(contention.holder.unwrap().fencing_token, first.fencing_token);
            }
            other => panic!("{other:?}"),
        }
        assert!(event(&mut stream).await.is_none(), "no event may follow");
    }
    until(&one, "orders", |lock| lock.waiters == 0).await;
}

#[tokio::test]
async fn disconnect_policy_keeps_or_releases_the_lease() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut kept = hold(&mut one, v1::HoldRequest { ttl: seconds(1), ..holding("kept", "ann") }).await;
    let mut released = hold(&mut one, releasing(holding("released", "ann"))).await;
    let kept_lease = held(&mut kept).await;
    let released_lease = held(&mut released).await;
    drop((kept, released));
    // The TTL of five minutes has not passed, so the lock was released.
    let next = lease(&mut two, waiting("released", "bob")).await;
    assert!(next.fencing_token > released_lease.fencing_token);
    // The lock is never released: its holder stays until the lease expires, and its name stays a
    // while longer.
    let next = lease(&mut two, waiting("kept", "bob")).await;
    assert!(next.fencing_token > kept_lease.fencing_token);
}

#[tokio::test]
async fn kept_lease_stays_with_its_owner() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut stream = hold(&mut one, holding("orders", "ann")).await;
    let acquired = held(&mut stream).await;
    drop(stream);
    // The daemon ends streams in order, so when this one has ended, the first one has, too.
    let mut marker = hold(&mut one, releasing(holding("marker", "ann"))).await;
    held(&mut marker).await;
    drop(marker);
    until(&one, "marker", |lock| lock.holders.is_empty()).await;
    assert_eq!(get(&mut two, "orders").await.holders.pop().unwrap().fencing_token, acquired.fencing_token);
    assert_eq!(extend(&mut two, &acquired).await.unwrap().fencing_token, acquired.fencing_token);
}

#[tokio::test]
async fn hold_limit_ends_the_stream_but_not_the_lease() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let limited = |name| v1::HoldRequest { hold_limit: millis(300), ..holding(name, "ann") };
    let mut stream = hold(&mut one, limited("kept")).await;
    let acquired = held(&mut stream).await;
    match news(&mut stream).await {
        Event::Ended(Ended { remaining }) => {
            let remaining = length(&remaining);
            assert!(remaining > Duration::from_secs(200) && remaining < Duration::from_secs(300));
        }
        other => panic!("{other:?}"),
    }
    assert!(event(&mut stream).await.is_none(), "no event may follow");
    assert_eq!(extend(&mut two, &acquired).await.unwrap().fencing_token, acquired.fencing_token);

    let mut stream = hold(&mut one, releasing(limited("released"))).await;
    held(&mut stream).await;
    assert_eq!(news(&mut stream).await, Event::Ended(Ended { remaining: seconds(0) }));
    assert_eq!(get(&mut two, "released").await.holders, []);
}

#[tokio::test]
async fn force_release_is_reported_as_forced() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut stream = hold(&mut one, briefly("orders", "ann")).await;
    let acquired = held(&mut stream).await;
    force(&mut two, "orders", acquired.fencing_token).await.unwrap();
    // The same if another client has the lock by then.
    let next = lease(&mut two, asking("orders", "bob")).await;
    assert!(next.fencing_token > acquired.fencing_token);
    assert_eq!(news(&mut stream).await, Event::Lost(Lost { reason: LostReason::Forced.into() }));
    assert!(event(&mut stream).await.is_none());
    assert_eq!(get(&mut one, "orders").await.holders.pop().unwrap().owner, "bob");
}

#[tokio::test]
async fn takeover_by_the_owner_is_reported_as_replaced() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut first = hold(&mut one, releasing(briefly("orders", "ann"))).await;
    let acquired = held(&mut first).await;
    let mut second = hold(&mut two, briefly("orders", "ann")).await;
    let again = held(&mut second).await;
    assert_eq!(again.fencing_token, acquired.fencing_token);
    assert_ne!(again.lease_id, acquired.lease_id);
    let replaced = Event::Lost(Lost { reason: LostReason::Replaced.into() });
    assert_eq!(news(&mut first).await, replaced);
    assert!(event(&mut first).await.is_none());
    // By a plain `Acquire`.
    let third = lease(&mut one, asking("orders", "ann")).await;
    assert_eq!(news(&mut second).await, replaced);
    drop((first, second));
    assert_eq!(extend(&mut one, &third).await.unwrap().fencing_token, acquired.fencing_token);
}

#[tokio::test]
async fn failed_extension_is_reported_as_jeopardy() {
    let cluster = Cluster::new();
    let served = cluster.daemon_behind_network().await;
    let mut client = served.client().await;
    let mut stream =
        hold(&mut client, v1::HoldRequest { ttl: seconds(30), ..holding("orders", "ann") }).await;
    let acquired = held(&mut stream).await;
    cluster.set_network(&[0, 1, 2], Network::Cut);
    match news(&mut stream).await {
        Event::Jeopardy(Jeopardy { remaining }) => {
            let remaining = length(&remaining);
            assert!(remaining > Duration::ZERO && remaining < Duration::from_secs(25), "{remaining:?}");
        }
        other => panic!("{other:?}"),
    }
    cluster.set_network(&[0, 1, 2], Network::Whole);
    let extended = loop {
        match event(&mut stream).await.unwrap().unwrap() {
            Event::Jeopardy(_) => {}
            Event::Extended(lease) => break lease,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(extended.fencing_token, acquired.fencing_token);
    assert!(length(&extended.remaining) > Duration::from_secs(20));
}

#[tokio::test]
async fn lease_expires_if_no_node_is_reachable() {
    let (cluster, _served, mut client) = alone().await;
    let mut stream = hold(&mut client, briefly("orders", "ann")).await;
    held(&mut stream).await;
    cluster.stop_servers(&[0, 1, 2]);
    let mut last = Duration::from_secs(3);
    let mut warnings = 0;
    let lost = loop {
        match news(&mut stream).await {
            Event::Jeopardy(Jeopardy { remaining }) => {
                let remaining = length(&remaining);
                assert!(remaining <= last, "{remaining:?} after {last:?}");
                last = remaining;
                warnings += 1;
            }
            Event::Lost(lost) => break lost,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(lost.reason, i32::from(LostReason::Expired));
    assert!(warnings > 0);
    assert!(event(&mut stream).await.is_none());
}

#[tokio::test]
async fn hold_without_quorum_fails() {
    let cluster = Cluster::new();
    let served = cluster.daemon_behind_network().await;
    let mut client = served.client().await;
    cluster.set_network(&[0, 1], Network::Cut);
    let mut stream = hold(&mut client, holding("orders", "ann")).await;
    let status = event(&mut stream).await.unwrap().unwrap_err();
    assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "NO_QUORUM"));
    assert!(event(&mut stream).await.is_none());
}

/// This client library does not end streams at their deadline, so the daemon must.
#[tokio::test]
async fn deadline_ends_a_hold_like_a_cancellation() {
    let (_cluster, _served, [mut one, two]) = pair().await;
    let mut request = Request::new(releasing(briefly("orders", "ann")));
    request.set_timeout(Duration::from_secs(2));
    let mut stream = within(one.hold(request)).await.unwrap().into_inner();
    held(&mut stream).await;
    let status = within(async {
        loop {
            match event(&mut stream).await.expect("the stream must end with a status") {
                Ok(Event::Extended(_)) => {}
                Ok(other) => panic!("{other:?}"),
                Err(status) => break status,
            }
        }
    });
    let status = status.await;
    assert_eq!((status.code(), reason(&status).as_str()), (Code::DeadlineExceeded, "DEADLINE_EXCEEDED"));
    until(&two, "orders", |lock| lock.holders.is_empty()).await;

    let mut request = Request::new(v1::WatchLockRequest { name: "orders".to_owned(), ..Default::default() });
    request.set_timeout(Duration::from_secs(1));
    let mut watch = within(one.watch_lock(request)).await.unwrap().into_inner();
    assert_eq!(within(watch.message()).await.unwrap().expect("the first").holder, None);
    assert_eq!(within(watch.message()).await.unwrap_err().code(), Code::DeadlineExceeded);
}

#[tokio::test]
async fn waiting_hold_times_out_at_its_deadline() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    lease(&mut one, asking("orders", "ann")).await;
    let waiting = v1::HoldRequest { wait_timeout: seconds(600), ..holding("orders", "bob") };
    let mut request = Request::new(waiting);
    request.set_timeout(Duration::from_secs(3));
    let mut stream = within(two.hold(request)).await.unwrap().into_inner();
    assert!(matches!(news(&mut stream).await, Event::TimedOut(_)));
    assert!(event(&mut stream).await.is_none());
}

#[tokio::test]
async fn shutdown_ends_holds_and_keeps_leases() {
    let (_cluster, served, [mut one, mut two]) = pair().await;
    let mut stream = hold(&mut one, holding("held", "ann")).await;
    let acquired = held(&mut stream).await;
    let other = lease(&mut two, asking("other", "bob")).await;
    let in_line = start({
        let mut one = one.clone();
        async move { one.acquire(waiting("other", "ann")).await }
    });
    until(&two, "other", |lock| lock.waiters == 1).await;
    let watching = v1::WatchLockRequest { name: "other".to_owned(), ..Default::default() };
    let mut watch = within(one.watch_lock(watching)).await.unwrap().into_inner();
    within(watch.message()).await.unwrap().expect("the holder");

    let [first, _second] = served;
    first.stop.send(()).unwrap();
    match news(&mut stream).await {
        Event::Ended(Ended { remaining }) => assert!(length(&remaining) > Duration::from_secs(200)),
        other => panic!("{other:?}"),
    }
    assert!(event(&mut stream).await.is_none());
    for status in [within(in_line).await.unwrap().unwrap_err(), within(watch.message()).await.unwrap_err()] {
        assert_eq!((status.code(), reason(&status).as_str()), (Code::Unavailable, "SHUTTING_DOWN"));
    }
    within(first.task).await.unwrap().unwrap();
    assert_eq!(extend(&mut two, &acquired).await.unwrap().fencing_token, acquired.fencing_token);
    until(&two, "other", |lock| lock.waiters == 0).await;
    assert!(release(&mut two, &other).await);
}

#[tokio::test]
async fn force_release_is_reported_at_once() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    // The next extension is more than a minute away.
    let mut stream = hold(&mut one, holding("orders", "ann")).await;
    let acquired = held(&mut stream).await;
    force(&mut two, "orders", acquired.fencing_token).await.unwrap();
    assert_eq!(news(&mut stream).await, Event::Lost(Lost { reason: LostReason::Forced.into() }));
    assert!(event(&mut stream).await.is_none(), "lost is the last event");
}

#[tokio::test]
async fn takeover_by_the_owner_is_reported_at_once() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let mut first = hold(&mut one, holding("orders", "ann")).await;
    held(&mut first).await;
    let mut second = hold(&mut two, holding("orders", "ann")).await;
    let again = held(&mut second).await;
    let replaced = Event::Lost(Lost { reason: LostReason::Replaced.into() });
    assert_eq!(news(&mut first).await, replaced);
    // By an `Acquire` at the stream's own daemon, whose client extends the lease itself.
    let third = lease(&mut two, asking("orders", "ann")).await;
    assert_eq!(news(&mut second).await, replaced);
    assert_eq!(extend(&mut one, &third).await.unwrap().fencing_token, again.fencing_token);
}

/// A client that has its lock and then answers no pings, like a stopped process.
async fn holds_and_hangs(address: std::net::SocketAddr, request: v1::HoldRequest) -> Raw {
    let mut raw = Raw::open(address).await;
    let headers = call_headers(&format!("/{SERVICE}/Hold"));
    raw.send(&frame(HEADERS, END_HEADERS, 1, &headers)).await;
    raw.send(&frame(DATA, END_STREAM, 1, &message(&request.encode_to_vec()))).await;
    while within(raw.next()).await.expect("the connection stays open").kind != DATA {}
    raw
}

#[tokio::test]
async fn holder_without_ping_replies_loses_its_lock() {
    let mut cluster = Cluster::new();
    // The connection itself stays open meanwhile.
    cluster.grpc.keepalive_interval = Duration::from_secs(3600);
    let served = cluster.daemon().await;
    let mut client = served.client().await;
    let mut raw =
        holds_and_hangs(served.address, v1::HoldRequest { ttl: seconds(1), ..holding("orders", "ann") })
            .await;
    assert_eq!(lease(&mut client, waiting("orders", "bob")).await.owner, "bob");
    // When the client continues, it finds the daemon's pings and then the loss.
    let mut asked = 0;
    loop {
        let frame = within(raw.next()).await.expect("the connection stays open");
        asked += usize::from(frame.kind == PING);
        if frame.kind == DATA {
            let event = v1::HoldResponse::decode(&frame.payload[5..]).unwrap().event.expect("set");
            assert_eq!(event, Event::Lost(Lost { reason: LostReason::Expired.into() }));
            break;
        }
    }
    assert!(asked > 0);
}
