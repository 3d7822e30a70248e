//! Commands and the Rust client, after an attempt that may have been applied.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::response::Response;
use majorityd::client::{Client, request_id};
use majorityd::proto::v1;
use majorityd::runtime::system;
use prost::Message as _;
use tonic::transport::Endpoint;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};
use tower::ServiceExt as _;

use super::proxies::{error_page, messages, scripted};
use super::*;

fn refusal(code: Code, reason: &str) -> Status {
    Status::with_error_details(
        code,
        "refused",
        ErrorDetails::with_error_info(reason, "majorityd", HashMap::new()),
    )
}

fn of_item(code: Code, reason: &str) -> tonic_types::pb::Status {
    tonic_types::pb::Status::decode(refusal(code, reason).details()).unwrap()
}

/// Runs a command with two daemons. The first call gets `first`, and all others `later`.
fn expect_after(first: fn() -> Response, later: fn() -> Response, words: &str, code: i32, text: &str) {
    let (endpoint, _runtime) = scripted(move |call| if call == 0 { first() } else { later() });
    let mut words: Vec<_> = words.split(' ').collect();
    words.splice(2..2, [endpoint.as_str(); 2]);
    expect(majorityd(&words), code, text);
}

fn expect_unknown(error: &Status) {
    assert_eq!(error.get_details_error_info().unwrap().reason, "OUTCOME_UNKNOWN", "{error:?}");
    assert_eq!(error.metadata().get("majorityd-reason").unwrap(), "OUTCOME_UNKNOWN");
    assert_eq!(error.metadata().get("majorityd-outcome").unwrap(), "unknown");
}

#[test]
fn refused_repeat_of_a_write_is_unknown() {
    let overloaded = || refusal(Code::ResourceExhausted, "OVERLOADED").into_http();
    for words in [
        "kv incr a",
        "lock a -- true",
        "queue put mail x",
        "queue reserve mail",
        "queue ack mail a 1",
        "queue ack mail a 1 --increment sent",
        "queue purge mail --yes",
        "schedule pause nightly",
    ] {
        let unknown = || refusal(Code::Unavailable, "OUTCOME_UNKNOWN").into_http();
        expect_after(unknown, overloaded, words, 69, "(OUTCOME_UNKNOWN from");
        expect_after(error_page, overloaded, words, 69, "(OUTCOME_UNKNOWN from");
        let not_applied = || refusal(Code::Unavailable, "NO_QUORUM").into_http();
        expect_after(not_applied, overloaded, words, 75, "(OVERLOADED from");
    }
    for read in ["kv get a", "queue stats mail", "queue item mail a --wait 1s"] {
        expect_after(error_page, overloaded, read, 75, "(OVERLOADED from");
    }
}

#[test]
fn refused_item_of_a_repeat_is_unknown() {
    let ack = || {
        let result = Some(v1::settle_result::Result::Error(of_item(Code::Unavailable, "NO_QUORUM")));
        messages(
            &[v1::AckResponse { results: vec![v1::SettleResult { result, ..Default::default() }] }],
            Code::Ok,
        )
    };
    expect_after(error_page, ack, "queue ack mail a 1", 69, "(OUTCOME_UNKNOWN from");
    let cancel = || {
        let result = Some(v1::item_result::Result::Error(of_item(Code::Unavailable, "NO_QUORUM")));
        messages(&[v1::CancelResponse { results: vec![v1::ItemResult { id: "a".into(), result }] }], Code::Ok)
    };
    expect_after(error_page, cancel, "queue cancel mail a", 1, "the outcome is unknown");
}

#[test]
fn put_keeps_a_doubt_for_each_item() {
    let (endpoint, runtime) = scripted(|call| {
        let errors = match call {
            0 => ["OUTCOME_UNKNOWN", "NO_QUORUM"].map(|reason| of_item(Code::Unavailable, reason)),
            _ => ["QUEUE_FULL"; 2].map(|reason| of_item(Code::ResourceExhausted, reason)),
        };
        let result = |error| v1::put_response::Result {
            outcome: Some(v1::put_response::result::Outcome::Error(error)),
        };
        messages(&[v1::PutResponse { results: errors.map(result).into() }], Code::Ok)
    });
    let results = runtime.block_on(async {
        let client = Client::new([endpoint.replace("--endpoint=", "http://")]).unwrap();
        client.put("mail", vec![v1::NewItem::default(); 2]).await.unwrap()
    });
    expect_unknown(results[0].as_ref().unwrap_err());
    assert_eq!(results[1].as_ref().unwrap_err().code(), Code::ResourceExhausted);
}

/// More writes than a key remembers.
const OTHER_WRITES: i64 = 140;

/// A proxy that loses the answer to the first write. Meanwhile, others increment the key `visits`: one caller, or a
/// new one each time. Returns its URL.
fn losing_proxy(daemon: &InProcess, is_one_caller: bool) -> (String, Runtime) {
    let url = format!("http://{}", daemon.address);
    let has_lost = Arc::new(AtomicBool::new(false));
    let relay = move |call: axum::extract::Request| async move {
        let is_read = call.uri().path().ends_with("/Get");
        let channel = Endpoint::from_shared(url.clone()).unwrap().connect_lazy();
        let answer = channel.oneshot(call.map(tonic::body::Body::new)).await.unwrap();
        if is_read || has_lost.swap(true, Ordering::SeqCst) {
            return answer.map(axum::body::Body::new);
        }
        let other = Client::new([url]).unwrap();
        for _ in 0..OTHER_WRITES {
            let request_id = (!is_one_caller).then(|| request_id(&*system::runtime().entropy));
            other
                .write(v1::IncrementRequest { key: "visits".into(), request_id, ..Default::default() })
                .await
                .unwrap();
        }
        error_page()
    };
    let (address, runtime) = serve(axum::Router::new().fallback(relay).into());
    (format!("http://{address}"), runtime)
}

fn expect_counted_once(daemon: &InProcess) {
    expect(daemon.command(&["kv", "get", "visits"]), 0, &format!("{}\n", OTHER_WRITES + 1));
}

#[test]
fn command_counts_once_on_a_busy_key() {
    for (is_one_caller, expected) in [(true, (0, "1\n")), (false, (69, ""))] {
        let daemon = daemon();
        let (url, _runtime) = losing_proxy(&daemon, is_one_caller);
        let (code, out, err) =
            told(majorityd(&["kv", "incr", "visits", "--endpoint", &url]).output().unwrap());
        assert_eq!((code, out.as_str()), expected, "{err}");
        expect_counted_once(&daemon);
    }
}

#[test]
fn client_counts_once_on_a_busy_key() {
    let number = |value: &[u8]| str::from_utf8(value).unwrap().parse::<i64>().unwrap();
    for (is_one_caller, is_update) in [(true, false), (true, true), (false, false), (false, true)] {
        let daemon = daemon();
        let (url, runtime) = losing_proxy(&daemon, is_one_caller);
        let sum = runtime.block_on(async {
            let client = Client::new([url]).unwrap();
            let add = |value: Option<&[u8]>| (value.map_or(0, number) + 1).to_string().into_bytes();
            if is_update {
                client.update("visits", add).await.map(|value| number(&value))
            } else {
                client.increment("visits", 1).await
            }
        });
        if is_one_caller {
            assert_eq!(sum.unwrap(), 1)
        } else {
            expect_unknown(&sum.unwrap_err())
        }
        expect_counted_once(&daemon);
    }
}

#[test]
fn calls_for_keys_move_on_to_the_next_daemon() {
    let daemon = daemon();
    let urls = [no_daemon().to_owned(), format!("http://{}", daemon.address)];
    // `boxed` needs futures that can move between threads.
    runtime().block_on(futures::FutureExt::boxed(async {
        let client = Client::new(urls).unwrap();
        let version = client.set("a", "5").await.unwrap();
        assert_eq!(client.get("a").await.unwrap().unwrap().version, version);
        assert_eq!(client.increment("a", -2).await.unwrap(), 3);
        assert_eq!(client.update("a", |value| value.unwrap().repeat(2)).await.unwrap(), b"33");
        assert!(client.delete("a").await.unwrap() && !client.delete("a").await.unwrap());
        assert_eq!(client.get("a").await.unwrap(), None);
    }));
}
