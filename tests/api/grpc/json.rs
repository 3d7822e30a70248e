//! JSON over HTTP/1.1. `tests/scripts/stock-clients` tries the same with clients that others wrote.

use std::time::Duration;

use majorityd::grpc::method::Entrance;
use majorityd::grpc::methods;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::access::{Guarded, identity};
use super::metrics::scraped;
use super::stage::*;

const JSON: &str = "content-type: application/json\r\n";
const STREAM: &str = "content-type: application/connect+json\r\n";
const END_OF_STREAM: u8 = 2;
const ACQUIRE: &str = "/majority.v1.LockService/Acquire";
const SET: &str = "/majority.v1.KvService/Set";

/// A connection that stays open between calls.
struct Http(BufReader<TcpStream>);

struct Answer {
    code: u16,
    head: String,
    body: Value,
}

impl Http {
    async fn to(served: &Served) -> Self {
        Self(BufReader::new(TcpStream::connect(served.address).await.unwrap()))
    }

    async fn write(&mut self, bytes: &[u8]) {
        within(self.0.write_all(bytes)).await.unwrap();
    }

    async fn send(&mut self, path: &str, headers: &str, body: &[u8]) {
        let head = format!("POST {path} HTTP/1.1\r\n{headers}content-length: {}\r\n\r\n", body.len());
        self.write(&[head.as_bytes(), body].concat()).await;
    }

    async fn line(&mut self) -> String {
        let mut line = String::new();
        assert!(within(self.0.read_line(&mut line)).await.unwrap() > 0, "the connection has ended");
        line
    }

    async fn head(&mut self) -> String {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            head += &self.line().await;
        }
        head
    }

    async fn answer(&mut self) -> Answer {
        let head = self.head().await;
        let body = serde_json::from_str(&self.line().await).unwrap();
        Answer { code: head[9..12].parse().unwrap(), head, body }
    }

    async fn call(&mut self, path: &str, request: Value) -> Answer {
        self.send(path, JSON, request.to_string().as_bytes()).await;
        self.answer().await
    }

    async fn open(&mut self, path: &str, request: Value) {
        self.send(path, STREAM, &harness::raw_http2::message(request.to_string().as_bytes())).await;
        assert!(self.head().await.starts_with("HTTP/1.1 200 "));
    }

    /// The flags and the first message of the next chunk. A stream that fails at once has no chunks.
    async fn event(&mut self) -> (u8, Value) {
        let chunk = match within(self.0.fill_buf()).await.unwrap()[0] {
            END_OF_STREAM => None,
            _ => Some(usize::from_str_radix(self.line().await.trim(), 16).unwrap() + "\r\n".len()),
        };
        let flags = self.0.read_u8().await.unwrap();
        let length = self.0.read_u32().await.unwrap() as usize;
        let mut rest = vec![0; chunk.map_or(length, |chunk| chunk - 5)];
        within(self.0.read_exact(&mut rest)).await.unwrap();
        (flags, serde_json::from_slice(&rest[..length]).unwrap())
    }
}

impl Answer {
    /// The HTTP status and the reason, which is the same in the headers and in the body.
    fn refusal(&self) -> (u16, &str) {
        let reason = self.body["reason"].as_str().unwrap_or_else(|| panic!("{}", self.body));
        assert!(self.head.contains(&format!("majorityd-reason: {reason}\r\n")), "{}", self.head);
        assert!(
            self.body["details"].as_array().unwrap().iter().any(|detail| detail["debug"]["reason"] == reason)
        );
        (self.code, reason)
    }
}

#[tokio::test]
async fn lock_from_json_is_the_same_as_from_grpc() {
    let (_cluster, served, mut client) = alone().await;
    let mut http = Http::to(&served).await;
    let lease = http.call(ACQUIRE, json!({"name": "report", "ttl": "300s"})).await.body["lease"].take();
    let holder = contention(&mut client, asking("report", "other")).await.holder.unwrap();
    assert_eq!(lease["fencingToken"], holder.fencing_token.to_string());
    let release = json!({"name": "report", "lease_id": lease["leaseId"]});
    for released in [true, false] {
        let answer = http.call("/majority.v1.LockService/Release", release.clone()).await;
        assert_eq!(answer.body, json!({"released": released}));
    }
    let lost = http.call("/majority.v1.LockService/Extend", release).await;
    assert_eq!(lost.refusal(), (400, "LEASE_LOST"));
    assert_eq!(
        (&lost.body["code"], &lost.body["outcome"]),
        (&json!("failed_precondition"), &json!("not-applied"))
    );
    for (method, code, calls) in [("Release", "OK", 2.0), ("Extend", "FAILED_PRECONDITION", 1.0)] {
        let labels = [("method", method), ("code", code)];
        scraped(&served, |now| now.sum("majorityd_grpc_calls_total", &labels) == calls).await;
    }
}

/// A new method needs no line for JSON.
#[tokio::test]
async fn every_method_is_served_and_needs_its_right() {
    let guarded = Guarded::new(&identity("a", &[]));
    let open = guarded.cluster.daemon().await;
    let (_cluster, served, _) = alone().await;
    for method in methods::all() {
        let mut http = Http::to(&served).await;
        let mut stranger = Http::to(&open).await;
        if method.client_streams {
            assert_eq!(http.call(method.path, json!({})).await.refusal(), (501, "NOT_SUPPORTED"));
        } else if method.server_streams {
            http.open(method.path, json!({"nonsense": 1})).await;
            let (flags, end) = http.event().await;
            assert_eq!(
                (flags, &end["metadata"]["majorityd-reason"]),
                (END_OF_STREAM, &json!(["INVALID_MESSAGE"]))
            );
            stranger.open(method.path, json!({})).await;
            let reason = stranger.event().await.1["error"]["reason"].take();
            assert_eq!(reason == "NO_CREDENTIALS", method.entrance != Entrance::Open, "{}", method.path);
        } else {
            let answer = http.call(method.path, json!({})).await;
            assert!(answer.code == 200 || answer.refusal().1 != "INVALID_MESSAGE", "{}", answer.body);
            assert!(answer.code < 500, "{}: {}", method.path, answer.body);
            let expected = if method.entrance == Entrance::Open { 200 } else { 401 };
            assert_eq!(stranger.call(method.path, json!({})).await.code, expected, "{}", method.path);
        }
    }
}

#[tokio::test]
async fn errors_inside_an_answer_have_their_details() {
    let (_cluster, served, _client) = alone().await;
    let batch = json!({"items": [{"key": "k", "text": "x", "present": true}]});
    let answer = Http::to(&served).await.call("/majority.v1.KvService/BatchSet", batch).await;
    assert_eq!(answer.body["results"][0]["error"]["details"][0]["reason"], "PRECONDITION_FAILED");
}

#[tokio::test]
async fn batch_has_an_error_status_if_an_entry_has_failed() {
    let (_cluster, served, _client) = alone().await;
    let mut http = Http::to(&served).await;
    let path = "/majority.v1.QueueService/Put";
    http.call("/majority.v1.QueueService/ConfigureQueue", json!({"queue": "q", "maxItems": 1})).await;
    let put = |ids: [&str; 2]| json!({"queue": "q", "items": ids.map(|id| json!({"id": id, "text": ""}))});
    let some = http.call(path, put(["a", "b"])).await;
    assert!(some.head.contains("majorityd-final: true"), "{}", some.head);
    let error = &some.body["results"][1]["error"];
    assert_eq!(
        (some.refusal(), &error["reason"], &error["outcome"]),
        ((422, "PARTIAL_FAILURE"), &json!("QUEUE_FULL"), &json!("not-applied"))
    );
    assert_eq!(
        (&some.body["outcome"], &some.body["results"][0]["put"]["id"]),
        (&json!("unknown"), &json!("a"))
    );

    let all = http.call(path, put(["b", "c"])).await;
    assert_eq!((all.refusal(), &all.body["results"][1]["error"]), ((429, "QUEUE_FULL"), error));

    http.send(
        path,
        &format!("{JSON}connect-protocol-version: 1\r\n"),
        put(["b", "c"]).to_string().as_bytes(),
    )
    .await;
    let of_library = http.answer().await;
    assert_eq!((of_library.code, of_library.body["results"][0]["error"].get("reason")), (200, None));
}

#[tokio::test]
async fn ack_may_put_an_id_that_a_full_queue_knows() {
    let (_cluster, served, _client) = alone().await;
    let mut http = Http::to(&served).await;
    let mut call =
        async |method, request| http.call(&format!("/majority.v1.QueueService/{method}"), request).await;
    call("ConfigureQueue", json!({"queue": "full", "maxItems": 1})).await;
    for queue in ["full", "q"] {
        call("Put", json!({"queue": queue, "items": [{"id": "known", "text": ""}]})).await;
    }
    let item = call("Reserve", json!({"queue": "q"})).await.body["items"][0].take();
    for (id, code) in [("new", 429), ("known", 200)] {
        let put = json!({"put": {"queue": "full", "item": {"id": id, "text": ""}}});
        let ack =
            json!({"queue": "q", "lease": {"id": "known", "leaseId": item["leaseId"]}, "effects": [put]});
        let answer = call("AckThen", ack).await;
        assert_eq!(answer.code, code, "{}", answer.body);
    }
}

#[tokio::test]
async fn acked_id_counts_as_new_without_a_retention() {
    let (_cluster, served, _client) = alone().await;
    let mut http = Http::to(&served).await;
    let mut call =
        async |method, request| http.call(&format!("/majority.v1.QueueService/{method}"), request).await;
    call("ConfigureQueue", json!({"queue": "q", "maxItems": 1, "doneRetention": "0s"})).await;
    call("Put", json!({"queue": "q", "items": [{"id": "a", "text": ""}]})).await;
    let item = call("Reserve", json!({"queue": "q"})).await.body["items"][0].take();
    let puts = ["a", "b"].map(|id| json!({"put": {"queue": "q", "item": {"id": id, "text": ""}}}));
    let ack = json!({"queue": "q", "lease": {"id": "a", "leaseId": item["leaseId"]}, "effects": puts});
    assert_eq!(call("AckThen", ack).await.refusal(), (429, "QUEUE_FULL"));
}

#[tokio::test]
async fn version_zero_stands_for_a_missing_key() {
    let (_cluster, served, _client) = alone().await;
    let mut http = Http::to(&served).await;
    let mut call =
        async |method, request| http.call(&format!("/majority.v1.KvService/{method}"), request).await;
    let missing = call("Get", json!({"key": "k"})).await.body["version"].take();
    assert_eq!(
        (&missing, call("Delete", json!({"key": "k", "version": missing})).await.code),
        (&json!("0"), 200)
    );
    let write = json!({"key": "k", "text": "x", "version": missing});
    let version = call("Set", write.clone()).await.body["keyValue"]["version"].take();
    assert_eq!(call("Set", write).await.refusal(), (400, "PRECONDITION_FAILED"));
    assert_eq!(
        call("Delete", json!({"key": "k", "version": 0})).await.refusal(),
        (400, "PRECONDITION_FAILED")
    );
    assert_eq!(call("Get", json!({"key": "k"})).await.body["version"], version);
    let entries = call("BatchGet", json!({"keys": ["k", "other"]})).await.body["entries"].take();
    assert_eq!([&entries[0]["version"], &entries[1]["version"]], [&version, &missing]);
}

#[tokio::test]
async fn client_that_stops_sending_gets_its_answer_unless_it_waits() {
    let (_cluster, served, client) = alone().await;
    for number in 0..20 {
        let mut http = Http::to(&served).await;
        http.send(ACQUIRE, JSON, json!({"name": number.to_string(), "ttl": "300s"}).to_string().as_bytes())
            .await;
        http.0.shutdown().await.unwrap();
        assert!(http.answer().await.body["lease"].is_object());
    }
    for rest in ["", "\r\n"] {
        let mut http = Http::to(&served).await;
        http.send(ACQUIRE, JSON, json!({"name": "0", "waitTimeout": "600s"}).to_string().as_bytes()).await;
        http.write(rest.as_bytes()).await;
        until(&client, "0", |lock| lock.waiters == 1).await;
        drop(http);
        until(&client, "0", |lock| lock.waiters == 0).await;
    }
}

#[tokio::test]
async fn requests_that_are_no_calls_change_nothing() {
    let (_cluster, served, _client) = alone().await;
    let set = json!({"key": "k", "text": "x"}).to_string();
    for (path, headers, expected) in [
        (SET, format!("{JSON}origin: http://localhost:7480\r\n"), (403, "ACCESS_DENIED")),
        (SET, "content-type: text/plain\r\norigin: null\r\n".into(), (403, "ACCESS_DENIED")),
        (SET, "content-type: application/x-www-form-urlencoded\r\n".into(), (415, "INVALID_MESSAGE")),
        (SET, "content-type: text/plain; application/json\r\n".into(), (415, "INVALID_MESSAGE")),
        (SET, STREAM.into(), (415, "INVALID_MESSAGE")),
        (SET, "content-type: application/grpc\r\n".into(), (505, "NOT_SUPPORTED")),
        (SET, format!("{JSON}content-encoding: br\r\n"), (501, "NOT_SUPPORTED")),
        (SET, format!("{JSON}content-encoding: gzip\r\n"), (400, "INVALID_MESSAGE")),
        (SET, format!("{JSON}connect-timeout-ms: 5s\r\n"), (400, "INVALID_MESSAGE")),
        (SET, format!("{JSON}large: {}\r\n", "x".repeat(20_000)), (429, "TOO_LARGE")),
        ("/majority.v1.KvService/set", JSON.into(), (404, "NOT_SUPPORTED")),
    ] {
        let mut http = Http::to(&served).await;
        http.send(path, &headers, set.as_bytes()).await;
        assert_eq!(http.answer().await.refusal(), expected, "{headers:.100}");
    }
    let mut http = Http::to(&served).await;
    http.write(format!("GET {SET} HTTP/1.1\r\n{JSON}\r\n").as_bytes()).await;
    assert_eq!(http.answer().await.refusal(), (405, "NOT_SUPPORTED"));
    assert_eq!(super::kv::text(&mut served.kv().await, "k").await, None);
}

#[tokio::test]
async fn large_requests_are_refused_with_a_reason() {
    let (_cluster, served, _client) = alone().await;
    let mut announced = Http::to(&served).await;
    announced
        .write(format!("POST {SET} HTTP/1.1\r\n{JSON}content-length: 99999999999\r\n\r\n").as_bytes())
        .await;
    assert_eq!(announced.answer().await.refusal(), (429, "TOO_LARGE"));

    // This client reads nothing before it has sent all.
    let mut sent = Http::to(&served).await;
    sent.send(SET, JSON, &vec![b' '; 20 << 20]).await;
    assert_eq!(sent.answer().await.refusal(), (429, "TOO_LARGE"));

    let mut endless = Http::to(&served).await;
    endless
        .write(
            format!("POST {SET} HTTP/1.1\r\n{JSON}transfer-encoding: chunked\r\n\r\nfffffff\r\n").as_bytes(),
        )
        .await;
    endless.write(&vec![b' '; 11 << 20]).await;
    assert_eq!(endless.answer().await.refusal(), (429, "TOO_LARGE"));

    let many = json!({"queue": "q", "items": vec![json!({}); 100_000]});
    let answer = Http::to(&served).await.call("/majority.v1.QueueService/Put", many).await;
    assert_eq!(answer.refusal(), (429, "TOO_LARGE"));

    // Decoded, these empty items would need 600 MB.
    let mut http = Http::to(&served).await;
    let items = b"\x12\x00".repeat(2_000_000);
    http.send("/majority.v1.QueueService/Put", "content-type: application/proto\r\n", &items).await;
    let answer = http.answer().await;
    assert_eq!(answer.refusal(), (400, "TOO_LARGE"));
    assert!(answer.body["message"].as_str().unwrap().starts_with("items has too many entries"));
}

#[tokio::test]
async fn request_must_arrive_in_time() {
    let mut cluster = Cluster::new();
    cluster.grpc.arrival_timeout = Duration::from_millis(200);
    let served = cluster.daemon().await;
    let mut http = Http::to(&served).await;
    http.write(format!("POST {SET} HTTP/1.1\r\n{JSON}content-length: 100\r\n\r\n{{").as_bytes()).await;
    assert_eq!(http.answer().await.refusal(), (504, "DEADLINE_EXCEEDED"));
}

#[tokio::test]
async fn wait_ends_with_its_deadline_its_connection_or_the_daemon() {
    let (_cluster, served, mut client) = alone().await;
    lease(&mut client, asking("report", "holder")).await;
    let wait = json!({"name": "report", "waitTimeout": "600s"}).to_string();

    let mut http = Http::to(&served).await;
    http.send(ACQUIRE, &format!("{JSON}connect-timeout-ms: 1000\r\n"), wait.as_bytes()).await;
    assert_eq!(http.answer().await.body["contention"]["holder"]["owner"], "holder");
    until(&client, "report", |lock| lock.waiters == 0).await;

    http.send(ACQUIRE, JSON, wait.as_bytes()).await;
    until(&client, "report", |lock| lock.waiters == 1).await;
    drop(http);
    until(&client, "report", |lock| lock.waiters == 0).await;

    let mut http = Http::to(&served).await;
    let _idle = Http::to(&served).await;
    http.send(ACQUIRE, JSON, wait.as_bytes()).await;
    until(&client, "report", |lock| lock.waiters == 1).await;
    served.stop.send(()).unwrap();
    assert_eq!(http.answer().await.refusal(), (503, "SHUTTING_DOWN"));
    within(served.task).await.unwrap().unwrap();
}

#[tokio::test]
async fn stream_has_events_heartbeats_and_an_end() {
    let (_cluster, served, _client) = alone().await;
    let mut watch = Http::to(&served).await;
    let mut http = Http::to(&served).await;
    watch.open("/majority.v1.KvService/Watch", json!({"prefix": "", "heartbeatInterval": "0.1s"})).await;
    while watch.event().await != (0, json!({"heartbeat": {}})) {}
    http.call(SET, json!({"key": "k", "text": "grüß"})).await;
    while watch.event().await.1["value"]["keyValue"]["text"] != "grüß" {}
    served.stop.send(()).unwrap();
    let end = loop {
        if let (END_OF_STREAM, end) = watch.event().await {
            break end;
        }
    };
    assert_eq!(
        (&end["error"]["code"], &end["error"]["reason"]),
        (&json!("unavailable"), &json!("SHUTTING_DOWN"))
    );
}

#[tokio::test]
async fn hold_needs_a_client_that_extends() {
    let (_cluster, served, mut client) = alone().await;
    let mut refused = Http::to(&served).await;
    let mut held = Http::to(&served).await;
    refused.open("/majority.v1.LockService/Hold", json!({"name": "report"})).await;
    assert_eq!(refused.event().await.1["error"]["reason"], "NOT_SUPPORTED");
    held.open("/majority.v1.LockService/Hold", json!({"name": "report", "clientExtends": true})).await;
    let token = held.event().await.1["acquired"]["fencingToken"].as_str().unwrap().parse().unwrap();
    force(&mut client, "report", token).await.unwrap();
    assert_eq!(held.event().await, (0, json!({"lost": {"reason": "LOST_REASON_FORCED"}})));
}
