//! What clients behind a proxy need: signs of life, and their turn after a cut.

use futures::stream;
use majorityd::proto::v1;
use majorityd::proto::v1::cluster_service_client::ClusterServiceClient;
use majorityd::proto::v1::consume_request::{Command, Open};
use majorityd::proto::v1::hold_response::Event;
use tokio_stream::StreamExt;
use tonic::{Response, Status, Streaming};

use super::stage::*;

const HEARTBEAT: Option<v1::Heartbeat> = Some(v1::Heartbeat {});

/// Reads until this message has come twice.
async fn sends<R: PartialEq>(opened: Result<Response<Streaming<R>>, Status>, heartbeat: R) {
    let heartbeats = opened.unwrap().into_inner().map(Result::unwrap).filter(|message| *message == heartbeat);
    assert_eq!(within(heartbeats.take(2).collect::<Vec<_>>()).await.len(), 2);
}

#[tokio::test]
async fn silent_streams_send_heartbeats() {
    let (_cluster, served, mut client) = alone().await;
    lease(&mut client, asking("orders", "holder")).await;
    let heartbeat_interval = millis(1);
    let hold = v1::HoldRequest { wait_timeout: seconds(600), heartbeat_interval, ..holding("orders", "") };
    sends(client.hold(hold).await, v1::HoldResponse { heartbeat: HEARTBEAT, ..Default::default() }).await;
    let watch = v1::WatchLockRequest { name: "orders".into(), heartbeat_interval };
    sends(client.watch_lock(watch).await, v1::WatchLockResponse { holder: None, heartbeat: HEARTBEAT }).await;
    let watch = v1::WatchStatusRequest { min_interval: seconds(3_600), heartbeat_interval, events_max: None };
    let opened = ClusterServiceClient::new(served.channel().await).watch_status(watch).await;
    sends(opened, v1::WatchStatusResponse { status: None, heartbeat: HEARTBEAT }).await;
    let open = Command::Open(Open { queue: "jobs".into(), heartbeat_interval, ..Default::default() });
    let commands = stream::iter([v1::ConsumeRequest { command: Some(open), ..Default::default() }])
        .chain(stream::pending());
    let opened = served.queues().await.consume(commands).await;
    sends(opened, v1::ConsumeResponse { heartbeat: HEARTBEAT, ..Default::default() }).await;
}

#[tokio::test]
async fn invalid_fields_for_proxies_are_refused() {
    let (_cluster, _served, mut client) = alone().await;
    let hold = holding("orders", "");
    for (request, expected) in [
        (v1::HoldRequest { heartbeat_interval: seconds(-1), ..hold.clone() }, "INVALID_INTERVAL"),
        (v1::HoldRequest { rank: 1 << 53, ..hold.clone() }, "INVALID_RANK"),
        (v1::HoldRequest { client_extends: true, hold_limit: seconds(1), ..hold }, "INVALID_HOLD_LIMIT"),
    ] {
        let refusal = within(client.hold(request)).await.unwrap_err();
        assert_eq!(reason(&refusal), expected);
        assert_eq!(refusal.metadata().get("majorityd-reason").unwrap(), expected);
        assert_eq!(refusal.metadata().get("majorityd-outcome").unwrap(), "not-applied");
    }
    assert_eq!(get(&mut client, "orders").await.holders, []);
}

#[tokio::test]
async fn waiter_keeps_its_turn_with_the_rank_of_a_stream_or_a_call() {
    let (_cluster, _served, [mut one, mut two]) = pair().await;
    let held = lease(&mut one, asking("orders", "holder")).await;
    let mut cut =
        hold(&mut one, v1::HoldRequest { wait_timeout: seconds(600), ..holding("orders", "first") }).await;
    let Some(Ok(Event::Waiting(first))) = event(&mut cut).await else { panic!("the lock is held") };
    let second = contention(&mut one, asking("orders", "second")).await;
    drop(cut);
    until(&one, "orders", |lock| lock.waiters == 0).await;

    let mut waiters = Vec::new();
    for (owner, rank, client) in
        [("third", 0, &one), ("second", second.rank, &two), ("first", first.rank, &two)]
    {
        waiters.push(acquiring(client, v1::AcquireRequest { rank, ..waiting("orders", owner) }));
        until(&one, "orders", |lock| lock.waiters as usize == waiters.len()).await;
    }
    assert!(release(&mut two, &held).await);
    while let Some(next) = waiters.pop() {
        assert!(release(&mut two, &within(next).await.unwrap()).await);
    }
}
