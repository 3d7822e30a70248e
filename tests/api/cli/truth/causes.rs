//! Messages name the true cause.

use std::collections::HashMap;
use std::fs;
use std::future::pending;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::routing::post;
use harness::embedded::Cluster;
use harness::in_process::told;
use harness::waiting::eventually;
use http_body_util::BodyExt as _;
use majorityd::client::to_proto;
use majorityd::node::embedded::After;
use majorityd::proto::v1;
use majorityd::proto::v1::acquire_response::Outcome;
use prost::Message as _;
use rustix::process::Signal;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::cli::{daemon, expect, majorityd, no_daemon, runtime, serve, signal};

/// The transport reports a daemon that is killed like this.
async fn death() -> http::Response<Body> {
    Status::cancelled("operation was canceled: connection closed").into_http()
}

#[test]
fn purge_says_that_its_daemon_has_stopped() {
    let answer = async || {
        let details = ErrorDetails::with_error_info("NO_SUCH_QUEUE", "majorityd", HashMap::new());
        Status::with_error_details(Code::NotFound, "", details).into_http::<Body>()
    };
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

#[test]
fn incomplete_export_is_kept_beside_the_old_file() {
    let answer = async || {
        let record = v1::BackupRecord { record: Some(v1::backup_record::Record::HighestToken(7)) };
        let first = v1::ExportResponse { record: Some(record), ..Default::default() };
        let details = ErrorDetails::with_error_info("EXPORT_INCOMPLETE", "majorityd", HashMap::new());
        let mut trailers = http::HeaderMap::new();
        Status::with_error_details(Code::FailedPrecondition, "", details).add_header(&mut trailers).unwrap();
        let body = Body::from(harness::raw_http2::message(&first.encode_to_vec()));
        let body = body.with_trailers(async { Some(Ok(trailers)) });
        ([("content-type", "application/grpc")], Body::new(body))
    };
    let (address, _runtime) = serve(Router::new().fallback(answer).into());
    let folder = tempfile::tempdir().unwrap();
    let (file, partial) = (folder.path().join("b.jsonl"), folder.path().join("b.jsonl.partial"));
    fs::write(&file, "old").unwrap();
    let export = |to: &str| majorityd(&["export", to, &format!("--endpoint=http://{address}")]);
    expect(export(file.to_str().unwrap()), 1, "b.jsonl.partial");
    assert_eq!((fs::read(&file).unwrap(), fs::read_dir(&folder).unwrap().count()), (b"old".into(), 2));
    let daemon = daemon();
    expect(daemon.command(&["import", partial.to_str().unwrap()]), 0, "");
    // A pipe has no name that could warn, so its text has no end.
    let (code, text, _) = told(export("-").output().unwrap());
    fs::write(&file, text).unwrap();
    assert_eq!(code, 1);
    expect(daemon.command(&["import", file.to_str().unwrap()]), 1, "Nothing is imported");
}

#[test]
fn stopped_export_leaves_no_file() {
    let (address, _runtime) = serve(Router::new().fallback(pending::<()>).into());
    let folder = tempfile::tempdir().unwrap();
    let mut export = majorityd(&["export", "b.jsonl", &format!("--endpoint=http://{address}")]);
    let export = export.current_dir(&folder).spawn().unwrap();
    let files = || fs::read_dir(&folder).unwrap().count();
    runtime().block_on(eventually("the file", || (files() == 1).then_some(())));
    signal(&export, Signal::TERM);
    assert_eq!((told(export.wait_with_output().unwrap()).0, files()), (128 + 15, 0));
}

#[test]
fn put_does_not_blame_the_id_for_its_own_repeat() {
    let daemon = daemon();
    expect(daemon.command(&["queue", "put", "q", "x", "--id=i"]), 0, "");
    expect(daemon.command(&["queue", "cancel", "q", "i"]), 0, "");
    // For all that the client knows, this daemon has stored the item.
    let (broken, _runtime) = serve(Router::new().fallback(death).into());
    for (first, code) in [(format!("http://{broken}"), 0), (no_daemon().to_owned(), 1)] {
        let endpoints = format!("--endpoint={first},http://{}", daemon.address);
        expect(majorityd(&["queue", "put", "q", "x", "--id=i", &endpoints]), code, "");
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
