//! Messages name the true cause.

use std::collections::HashMap;
use std::future::pending;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use harness::embedded::Cluster;
use harness::in_process::told;
use majorityd::client::to_proto;
use majorityd::node::embedded::After;
use majorityd::proto::v1;
use majorityd::proto::v1::acquire_response::Outcome;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::cli::{majorityd, serve};

#[test]
fn purge_says_that_its_daemon_has_stopped() {
    let answer = async || {
        let details = ErrorDetails::with_error_info("NO_SUCH_QUEUE", "majorityd", HashMap::new());
        Status::with_error_details(Code::NotFound, "", details).into_http::<Body>()
    };
    // The transport reports a daemon that is killed like this.
    let death = async || Status::cancelled("operation was canceled: connection closed").into_http::<Body>();
    let routes = Router::new().route("/majority.v1.QueueService/GetQueue", post(answer)).fallback(death);
    let (address, _runtime) = serve(routes.into());
    let endpoint = format!("--endpoint=http://{address}");
    for words in [["purge", "q", "--yes"], ["delete", "q", "--yes"], ["redrive", "q", "--all"]] {
        let (code, _, said) = told(majorityd(&["queue", &endpoint]).args(words).output().unwrap());
        assert!(
            code == 69 && said.contains("the daemon has stopped") && !said.contains("gRPC port"),
            "{said}"
        );
    }
}

#[tokio::test]
async fn wait_that_ends_in_the_pause_of_a_recovery_says_so() {
    // On a busy machine, a short wait ends before the recovery does.
    for seconds in [3, 30] {
        let cluster = Cluster::new();
        let served = cluster.daemon_behind_network().await;
        let mut client = served.client().await;
        let snapshots: Vec<_> = cluster.servers.iter().map(|server| server.keyspace()).collect();
        let request = |wait| v1::AcquireRequest {
            name: "report".to_owned(),
            ttl: Some(to_proto(Duration::from_secs(300))),
            wait_timeout: Some(to_proto(Duration::from_secs(wait))),
            ..Default::default()
        };
        client.acquire(request(0)).await.unwrap();
        let mut observer = client.clone();
        let lose_the_holder = async {
            let name = v1::GetLockRequest { name: "report".to_owned() };
            while observer.get_lock(name.clone()).await.unwrap().into_inner().lock.unwrap().waiters == 0 {}
            cluster
                .servers
                .iter()
                .zip(snapshots)
                .for_each(|(server, old)| server.restart(After::Replaced(old)));
            cluster.reconnect();
            pending().await
        };
        let answer = tokio::select! {
            answer = client.acquire(request(seconds)) => answer,
            never = lose_the_holder => never,
        };
        match answer.map(|answer| answer.into_inner().outcome.unwrap()) {
            Ok(Outcome::Contention(contention)) => {
                assert!(contention.holder.is_some(), "no other client waits")
            }
            Ok(Outcome::Lease(lease)) => panic!("{lease:?}"),
            Err(status) if status.get_details_error_info().unwrap().reason == "RECOVERING" => return,
            Err(_) => {}
        }
    }
    panic!("no wait has ended with RECOVERING");
}
