//! Two identities share a daemon, and one takes all that it can get.

use majorityd::proto::v1;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::types::memory::MemoryBudget;
use tonic::Status;

use super::access::{Guarded, Known, grant, identity, known};
use super::metrics::{Scrape, scraped};
use super::stage::*;

fn team(name: &str) -> String {
    identity(name, &[&grant("\"locks\", \"keys\"", "\"\"", "\"read\", \"use\"")])
}

fn teams() -> Guarded {
    Guarded::new(&(team("greedy") + &team("modest")))
}

async fn look(channel: &Known) -> Result<(), Status> {
    let request = v1::GetLockRequest { name: "x".into() };
    within(LockServiceClient::new(channel.clone()).get_lock(request)).await.map(drop)
}

#[tokio::test]
async fn leaked_connections_leave_room_and_end_with_their_identity() {
    let mut guarded = teams();
    guarded.cluster.grpc.connections_max = 37;
    let served = guarded.cluster.daemon().await;
    let mut leaked = vec![known(&served, "greedy").await];
    let mut locks = LockServiceClient::new(leaked[0].clone());
    let acquired = within(locks.acquire(asking("own", "greedy"))).await.unwrap().into_inner();
    let Some(v1::acquire_response::Outcome::Lease(lease)) = acquired.outcome else { panic!("it is free") };
    let (refusal, refused) = loop {
        let channel = known(&served, "greedy").await;
        match look(&channel).await {
            Ok(()) => leaked.push(channel),
            Err(refusal) => break (refusal, channel),
        }
    };
    assert_eq!((leaked.len(), reason(&refusal).as_str()), (28, "RATE_LIMITED"), "of 32 that may stay");
    look(&known(&served, "modest").await).await.unwrap();
    let extend = v1::ExtendRequest { name: lease.name, lease_id: lease.lease_id, ttl: None };
    within(LockServiceClient::new(refused).extend(extend)).await.expect("a holder can extend");

    let now = Scrape::of(&served).await;
    let greedy = ("identity", "greedy");
    assert_eq!(now.sum("majorityd_identity_connections", &[greedy]), 28.0);
    assert_eq!(now.sum("majorityd_identity_calls_total", &[greedy]), 30.0);
    assert_eq!(now.sum("majorityd_identity_refusals_total", &[greedy, ("reason", "limited")]), 1.0);
    assert_eq!(now.sum("majorityd_grpc_connections_refused_total", &[("reason", "full")]), 1.0);
    guarded.change(&served, &team("modest")).await;
    scraped(&served, |now| now.sum("majorityd_grpc_connections", &[]) <= 2.0).await;
}

#[tokio::test]
async fn waiters_leave_room() {
    let mut guarded = teams();
    (guarded.cluster.settings.locks.waiters_max, guarded.cluster.settings.locks.waiters_per_name_max) =
        (8, 8);
    guarded.cluster.grpc.waiters_max = 8;
    let served = guarded.cluster.daemon().await;
    let mut greedy = LockServiceClient::new(known(&served, "greedy").await);
    let mut holder = within(greedy.hold(holding("x", "first"))).await.unwrap().into_inner();
    held(&mut holder).await;
    let wait = |mut locks: LockServiceClient<Known>, owner: String| {
        start(async move { locks.acquire(waiting("x", &owner)).await })
    };
    let _waiters = Vec::from_iter((0..7).map(|owner| wait(greedy.clone(), owner.to_string())));
    scraped(&served, |now| now.sum("majorityd_waiters", &[]) == 7.0).await;
    assert_eq!(reason(&within(greedy.acquire(waiting("x", "more"))).await.unwrap_err()), "TOO_MANY_WAITERS");
    let _modest = wait(LockServiceClient::new(known(&served, "modest").await), "modest".to_owned());
    scraped(&served, |now| now.sum("majorityd_waiters", &[]) == 8.0).await;
}

#[tokio::test]
async fn writes_to_silent_nodes_leave_room() {
    let mut guarded = teams();
    guarded.cluster.settings.memory.bytes_max = 128 << 20;
    guarded.cluster.settings.quorum.patience = LIMIT;
    guarded.cluster.settings.grpc.default_timeout = LIMIT;
    let served = guarded.cluster.daemon_behind_network().await;
    let greedy = known(&served, "greedy").await;
    let modest = known(&served, "modest").await;
    guarded.cluster.set_network(&[0, 1, 2], Network::Mute);
    let set = |channel: &Known, key: usize| {
        let content = Some(v1::set_request::Content::Value(vec![0; 1_000_000].into()));
        let mut keys = KvServiceClient::new(channel.clone());
        let request = v1::SetRequest { key: key.to_string(), content, ..Default::default() };
        start(async move { keys.set(request).await })
    };
    let written = |megabytes: f64| {
        scraped(&served, move |now| now.sum("majorityd_writes_bytes", &[]) >= megabytes * 1e6)
    };
    let _writes = Vec::from_iter((0..7).map(|key| set(&greedy, key)));
    written(7.0).await;
    let refusal = within(set(&greedy, 7)).await.unwrap().unwrap_err();
    assert_eq!(metadata(&refusal, "limit"), "written_bytes_per_client_max");
    let _modest = set(&modest, 8);
    written(8.0).await;
}

#[tokio::test]
async fn watches_stay_within_their_memory_and_leave_room() {
    let mut guarded = teams();
    guarded.cluster.grpc.memory = MemoryBudget::new(32 << 20);
    let served = guarded.cluster.daemon().await;
    let [mut greedy, mut modest] =
        [known(&served, "greedy").await, known(&served, "modest").await].map(KvServiceClient::new);
    let item = |key: usize| v1::SetRequest {
        key: format!("{key:0500}"),
        content: Some(v1::set_request::Content::Text(String::new())),
        ttl: seconds(3_600),
        ..Default::default()
    };
    within(greedy.batch_set(v1::BatchSetRequest { items: (0..400).map(item).collect() })).await.unwrap();
    let watch = async |keys: &mut KvServiceClient<Known>| {
        let target = Some(v1::watch_request::Target::Prefix("0".into()));
        let mut stream = keys.watch(v1::WatchRequest { target, ..Default::default() }).await?.into_inner();
        while !matches!(
            within(stream.message()).await?.and_then(|it| it.event),
            Some(v1::watch_response::Event::Synced(_))
        ) {}
        Ok::<_, Status>(stream)
    };
    let mut watches = Vec::new();
    let refusal = loop {
        match watch(&mut greedy).await {
            Ok(stream) if watches.len() < 16 => watches.push(stream),
            other => break other.map(drop).expect_err("each watch needs half a megabyte, of eight"),
        }
    };
    assert_eq!((watches.len(), reason(&refusal).as_str()), (14, "RATE_LIMITED"));
    watch(&mut modest).await.unwrap();
}
