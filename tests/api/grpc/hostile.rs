//! Malicious and broken clients: the answers that they get, and that other clients are served
//! meanwhile. Tests that measure the memory of a process or need thousands of connections are in
//! `tests/servers/hostile.rs`.

use std::time::Duration;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use harness::raw_http2::*;
use majorityd::proto::v1;
use prost::Message;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tonic::{Code, Status};

use super::metrics::scraped;
use super::stage::*;

const GET_LOCK: &str = "/majority.v1.LockService/GetLock";
const CONSUME: &str = "/majority.v1.QueueService/Consume";

/// Checks that a normal client on another connection is served.
pub async fn others_are_served(served: &Served) {
    get(&mut served.client().await, "orders").await;
}

/// A connection on which the test makes raw HTTP/2 calls. Pings are answered.
async fn by_hand(served: &Served) -> SendRequest<Bytes> {
    let stream = TcpStream::connect(served.address).await.unwrap();
    let (sender, connection) = h2::client::handshake(stream).await.unwrap();
    start(async move { drop(connection.await) });
    sender
}

/// Starts a call with these bytes. The request stays open unless `end` is set.
pub async fn begin(
    sender: &SendRequest<Bytes>,
    path: &str,
    headers: &[(&'static str, &'static str)],
    bytes: Vec<u8>,
    end: bool,
) -> (ResponseFuture, h2::SendStream<Bytes>) {
    let mut request = http::Request::post(format!("http://localhost{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let mut sender = within(sender.clone().ready()).await.unwrap();
    let (answer, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
    body.send_data(bytes.into(), end).unwrap();
    (answer, body)
}

/// The status of an answer, from its headers or its trailers.
pub async fn status_of(answer: ResponseFuture) -> Status {
    let answer = within(answer).await.unwrap();
    if let Some(status) = Status::from_header_map(answer.headers()) {
        return status;
    }
    let mut body = answer.into_body();
    while let Some(data) = within(body.data()).await {
        data.unwrap();
    }
    let trailers = within(body.trailers()).await.unwrap().expect("trailers");
    Status::from_header_map(&trailers).expect("a status")
}

async fn answer_to(
    served: &Served,
    path: &str,
    headers: &[(&'static str, &'static str)],
    bytes: Vec<u8>,
) -> Status {
    let sender = by_hand(served).await;
    let (answer, _body) = begin(&sender, path, headers, bytes, true).await;
    status_of(answer).await
}

#[tokio::test]
async fn connections_without_http2_are_closed() {
    let (_cluster, served, _client) = alone().await;
    let noise: Vec<u8> =
        (0..100_000_u32).map(|number| (number.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
    let requests: [&[u8]; 3] = [
        b"\r\nGET / HTTP/1.1\r\nHost: localhost\r\n\r\n",
        // The start of a TLS handshake.
        &[
            0x16, 0x03, 0x01, 0x02, 0x00, 0x01, 0x00, 0x01, 0xfc, 0x03, 0x03, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,
            0, 0, 0, 0,
        ],
        &noise,
    ];
    for request in requests {
        let mut raw = Raw::connect(served.address).await;
        raw.send(request).await;
        // A reset also counts as a close.
        let mut answer = Vec::new();
        let _ = within(raw.0.read_to_end(&mut answer)).await;
        assert!(answer.len() < 1_000 && !answer.starts_with(b"HTTP/1"), "{answer:?}");
        others_are_served(&served).await;
    }
}

const GET: &[u8] = b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n";
/// Starts like the HTTP/2 preface, but is shorter.
const POST: &[u8] = b"POST / HTTP/1.1\r\nConnection: close\r\n\r\n";

/// Sends these bytes in pieces and returns the whole answer.
async fn answer_to_bytes(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), pieces: &[&[u8]]) -> String {
    for piece in pieces {
        stream.write_all(piece).await.unwrap();
        stream.flush().await.unwrap();
        pause().await;
    }
    let mut answer = Vec::new();
    within(stream.read_to_end(&mut answer)).await.unwrap();
    String::from_utf8(answer).unwrap()
}

/// Mechanism: the daemon writes nothing before it knows the client's protocol.
#[tokio::test]
async fn http1_client_gets_an_explanation() {
    let mut cluster = Cluster::new();
    cluster.grpc.operators = Some("127.0.0.1:7481".parse().unwrap());
    let socket = tempfile::tempdir().unwrap();
    let socket = socket.path().join("m.sock");
    let served = cluster.daemon_on(tokio::net::UnixListener::bind(&socket).unwrap()).await;
    let large = [POST, &[b'x'; 200_000]].concat();
    let single: Vec<&[u8]> = POST.chunks(1).collect();
    for pieces in
        [&[GET][..], &[POST], &[&GET[..1], &GET[1..]], &[&POST[..1], &POST[1..]], &single, &[&large]]
    {
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        let answer = answer_to_bytes(&mut stream, pieces).await;
        assert!(answer.starts_with("HTTP/1.1 404 "), "{answer}");
        assert!(answer.contains("a path looks like /majority.v1."), "{answer}");
        assert!(answer.contains("are at http://127.0.0.1:7481/."), "{answer}");
        others_are_served(&served).await;
    }
    let mut unix = tokio::net::UnixStream::connect(&socket).await.unwrap();
    assert!(answer_to_bytes(&mut unix, &[GET]).await.starts_with("HTTP/1.1 404 "));
}

/// Mechanism: the daemon waits only briefly for a client to close its side.
#[tokio::test]
async fn http1_connection_is_closed_after_the_answer() {
    let mut cluster = Cluster::new();
    cluster.grpc.opening_timeout = Duration::from_millis(300);
    let served = cluster.daemon().await;
    let mut stream = TcpStream::connect(served.address).await.unwrap();
    let answer = answer_to_bytes(&mut stream, &[GET]).await;
    assert!(answer.starts_with("HTTP/1.1 404 "), "{answer}");
    scraped(&served, |now| now.sum("majorityd_grpc_connections", &[]) == 0.0).await;
}

/// Mechanism: a timeout for the HTTP/2 preface.
#[tokio::test]
async fn connection_without_preface_is_closed() {
    let mut cluster = Cluster::new();
    cluster.grpc.opening_timeout = Duration::from_millis(300);
    let served = cluster.daemon().await;
    // Only the daemon can end these connections.
    let mut silent = Raw::connect(served.address).await;
    let mut slow = Raw::connect(served.address).await;
    let quick = served.client().await;
    let trickle = async {
        for byte in &PREFACE[..PREFACE.len() - 1] {
            if slow.0.write_all(&[*byte]).await.is_err() {
                return;
            }
            pause().await;
        }
        within(slow.until_closed()).await;
    };
    let (_, frames) = tokio::join!(trickle, within(silent.until_closed()));
    assert!(frames.iter().all(|frame| frame.kind == SETTINGS || frame.kind == GOAWAY), "{frames:?}");
    // After the preface a client may be silent for any time.
    get(&mut quick.clone(), "orders").await;
    others_are_served(&served).await;
}

/// Mechanism: a client that stops in the middle of a frame can't answer a ping.
#[tokio::test]
async fn connection_stuck_in_its_headers_is_closed() {
    let mut cluster = Cluster::new();
    cluster.grpc.keepalive_interval = Duration::from_millis(200);
    cluster.grpc.keepalive_timeout = Duration::from_millis(200);
    let served = cluster.daemon().await;
    let block = call_headers(GET_LOCK);
    for cut in [frame(HEADERS, 0, 1, &block), frame(HEADERS, END_HEADERS, 1, &block)[..20].to_vec()] {
        let mut raw = Raw::open(served.address).await;
        raw.send(&cut).await;
        within(raw.until_closed()).await;
        others_are_served(&served).await;
    }
}

/// Mechanism: a request must arrive within a time limit, even if its client answers pings and set a
/// deadline of an hour.
#[tokio::test]
async fn incomplete_request_times_out() {
    let mut cluster = Cluster::new();
    cluster.grpc.arrival_timeout = Duration::from_millis(300);
    let served = cluster.daemon().await;
    let sender = by_hand(&served).await;
    let whole = message(&v1::GetLockRequest { name: "orders".into() }.encode_to_vec());
    let parts = [vec![], whole[..3].to_vec(), whole[..7].to_vec(), whole];
    let mut begun = Vec::new();
    for part in parts {
        begun.push(begin(&sender, GET_LOCK, &[("grpc-timeout", "1H")], part, false).await);
    }
    // In a stream, a message that has been started.
    let open = v1::ConsumeRequest::default().encode_to_vec();
    let half = [message(&open), message(&[1; 100])[..50].to_vec()].concat();
    begun.push(begin(&sender, CONSUME, &[], half, false).await);
    let last = begun.pop();
    for (answer, _body) in begun {
        let status = status_of(answer).await;
        assert_eq!((status.code(), reason(&status).as_str()), (Code::DeadlineExceeded, "DEADLINE_EXCEEDED"));
        assert_eq!(metadata(&status, "arrival_timeout"), "300ms");
    }
    // Its first message is not a valid first message.
    let (answer, _body) = last.unwrap();
    assert_eq!(reason(&status_of(answer).await), "INVALID_COMMAND");
    others_are_served(&served).await;
}

/// A stream may be silent between two messages for any time, but not within one.
#[tokio::test]
async fn incomplete_stream_message_ends_the_stream() {
    let mut cluster = Cluster::new();
    cluster.grpc.arrival_timeout = Duration::from_millis(200);
    let served = cluster.daemon().await;
    let sender = by_hand(&served).await;
    let open =
        v1::consume_request::Open { queue: "jobs".into(), max_in_flight: Some(1), ..Default::default() };
    let open =
        v1::ConsumeRequest { command: Some(v1::consume_request::Command::Open(open)), ..Default::default() };
    let (answer, mut body) = begin(&sender, CONSUME, &[], message(&open.encode_to_vec()), false).await;
    let answer = within(answer).await.unwrap();
    for _ in 0..50 {
        pause().await;
    }
    body.send_data(message(&[1; 100])[..50].to_vec().into(), false).unwrap();
    let mut events = answer.into_body();
    while let Some(data) = within(events.data()).await {
        data.unwrap();
    }
    let trailers = within(events.trailers()).await.unwrap().expect("trailers");
    let status = Status::from_header_map(&trailers).expect("a status");
    assert_eq!(metadata(&status, "arrival_timeout"), "200ms");
}

/// A web page can make the browser of its visitor send requests with the browser's client
/// certificate.
#[tokio::test]
async fn browser_requests_are_refused() {
    let (_cluster, served, _client) = alone().await;
    let set = message(&super::kv::setting("k", "x").encode_to_vec());
    let origin = ("origin", "https://evil.example");
    let plain = ("content-type", "text/plain");
    let grpc = ("content-type", "application/grpc");
    for (headers, http_code, reason_then) in [
        (&[plain, origin][..], 403, "ACCESS_DENIED"),
        (&[grpc, origin], 200, "ACCESS_DENIED"),
        (&[plain], 415, "INVALID_MESSAGE"),
        (&[], 415, "INVALID_MESSAGE"),
    ] {
        let mut request = http::Request::post("http://localhost/majority.v1.KvService/Set");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let mut sender = within(by_hand(&served).await.ready()).await.unwrap();
        let (answer, mut body) = sender.send_request(request.body(()).unwrap(), false).unwrap();
        body.send_data(set.clone().into(), true).unwrap();
        let answer = within(answer).await.unwrap();
        let status = Status::from_header_map(answer.headers()).expect("a status");
        assert_eq!(
            (answer.status().as_u16(), reason(&status).as_str()),
            (http_code, reason_then),
            "{headers:?}"
        );
    }
    assert_eq!(super::kv::text(&mut served.kv().await, "k").await, None);
}

/// This is the client's fault, so it must not be reported as an internal error.
#[tokio::test]
async fn unreadable_message_is_an_invalid_argument() {
    let (_cluster, served, _client) = alone().await;
    // Field 1 is a string of two bytes that are not UTF-8.
    let no_text = vec![0x0a, 0x02, 0xff, 0xfe];
    let no_field = vec![0xff; 20];
    let cut_short = vec![0x0a, 0x7f, b'x'];
    for bytes in [&no_text, &no_field, &cut_short] {
        let status = answer_to(&served, GET_LOCK, &[], message(bytes)).await;
        assert_eq!((status.code(), reason(&status).as_str()), (Code::InvalidArgument, "INVALID_MESSAGE"));
    }
    let mut too_short = message(&no_text);
    too_short.truncate(7);
    let mut compressed = message(&no_text);
    compressed[0] = 1;
    let mut nonsense = message(&no_text);
    nonsense[0] = 77;
    for bytes in [too_short, compressed, nonsense] {
        let status = answer_to(&served, GET_LOCK, &[], bytes.clone()).await;
        assert_eq!(
            (status.code(), reason(&status).as_str()),
            (Code::InvalidArgument, "INVALID_MESSAGE"),
            "{bytes:?}"
        );
        let status = answer_to(&served, CONSUME, &[], bytes).await;
        assert_eq!((status.code(), reason(&status).as_str()), (Code::InvalidArgument, "INVALID_MESSAGE"));
    }
    let status = answer_to(&served, CONSUME, &[], message(&no_field)).await;
    assert_eq!(reason(&status), "INVALID_MESSAGE");
}

#[tokio::test]
async fn unknown_compression_is_refused_unread() {
    let (_cluster, served, _client) = alone().await;
    let mut compressed = message(&[0x1f; 1_000]);
    compressed[0] = 1;
    for encoding in ["deflate", "zstd", "br"] {
        let status = answer_to(&served, GET_LOCK, &[("grpc-encoding", encoding)], compressed.clone()).await;
        assert_eq!(status.code(), Code::Unimplemented, "{encoding}");
        assert_eq!(status.metadata().get("grpc-accept-encoding").unwrap(), "gzip,identity");
    }
}

#[tokio::test]
async fn gzip_is_unpacked_up_to_the_limit_of_its_method() {
    let (_cluster, served, _client) = alone().await;
    let packed = |bytes: &[u8]| {
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut encoder, bytes).unwrap();
        [&[1], &message(&encoder.finish().unwrap())[1..]].concat()
    };
    let gzip = [("grpc-encoding", "gzip")];
    let get = packed(&v1::GetLockRequest { name: "x".into() }.encode_to_vec());
    assert_eq!(answer_to(&served, GET_LOCK, &gzip, get).await.code(), Code::Ok);
    for (method, bytes_max) in
        [(GET_LOCK, 5 << 20), ("/majority.v1.LockService/Hold", 64 << 10), (CONSUME, 64 << 10)]
    {
        let status = answer_to(&served, method, &gzip, packed(&vec![0; bytes_max + 1])).await;
        assert_eq!(
            (reason(&status), metadata(&status, "bytes_max")),
            ("TOO_LARGE".into(), bytes_max.to_string())
        );
    }
}

/// gRPC libraries send these for a Unix socket and for a list of addresses.
#[tokio::test]
async fn any_authority_is_accepted() {
    let (_cluster, served, _client) = alone().await;
    let request = message(&v1::GetLockRequest { name: "x".into() }.encode_to_vec());
    for authority in
        ["/run/majorityd.sock", "run%2Fmajorityd.sock", "10.0.0.1:7480,10.0.0.2:7480", &"ä ".repeat(200)]
    {
        let pseudo =
            [(":authority", authority), (":method", "POST"), (":scheme", "http"), (":path", GET_LOCK)];
        let headers = pseudo.into_iter().chain([("content-type", "application/grpc")]);
        let headers: Vec<u8> = headers.flat_map(|(name, value)| header(name, value)).collect();
        let mut raw = Raw::open(served.address).await;
        raw.send(&[frame(HEADERS, END_HEADERS, 1, &headers), frame(DATA, END_STREAM, 1, &request)].concat())
            .await;
        loop {
            match within(raw.next()).await.expect("the connection stays").kind {
                DATA => break,
                kind => assert_ne!(kind, RST_STREAM, "{authority}"),
            }
        }
    }
}

#[tokio::test]
async fn oversized_message_is_refused_by_its_header() {
    let (_cluster, served, _client) = alone().await;
    let sender = by_hand(&served).await;
    for length in [(5_u32 << 20) + 1, u32::MAX] {
        let announced = [&[0][..], &length.to_be_bytes()].concat();
        for method in [GET_LOCK, "/majority.v1.LockService/Hold", "/majority.v1.QueueService/Consume"] {
            let (answer, _body) = begin(&sender, method, &[], announced.clone(), false).await;
            let status = status_of(answer).await;
            let found = (status.code(), reason(&status));
            assert_eq!(found, (Code::ResourceExhausted, "TOO_LARGE".to_owned()), "{method}, {length}");
        }
    }
}

/// Mechanism: a limit on connections. Clients of gRPC wait for SETTINGS before they make calls, and try
/// the next address if the connection ends before.
#[tokio::test]
async fn connections_above_the_limit_are_refused() {
    let mut cluster = Cluster::new();
    cluster.grpc.connections_max = 3;
    let served = cluster.daemon().await;
    let mut first = served.client().await;
    let second = Raw::open(served.address).await;
    let third = Raw::connect(served.address).await;
    let mut refused = Vec::new();
    for _ in 0..200 {
        refused.push(Raw::open(served.address).await);
    }
    for mut refused in refused {
        let frames = within(refused.until_closed()).await;
        assert!(frames.is_empty(), "{frames:?}");
    }
    // Some clients make a call at once. They learn that it was not carried out.
    let mut refused = Raw::connect(served.address).await;
    let call = frame(HEADERS, END_HEADERS, 1, &call_headers(GET_LOCK));
    refused.send(&[PREFACE, &frame(SETTINGS, 0, 0, &[]), &call].concat()).await;
    let frames = within(refused.until_closed()).await;
    assert_eq!(frames.iter().map(|frame| frame.kind).collect::<Vec<_>>(), [SETTINGS, GOAWAY]);
    assert_eq!(frames[1].goaway(), Some(REFUSED_STREAM));
    let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", served.address)).unwrap();
    let mut lazy = majorityd::proto::v1::lock_service_client::LockServiceClient::new(endpoint.connect_lazy());
    within(async {
        loop {
            let refused = lazy.get_lock(v1::GetLockRequest { name: "orders".into() }).await.unwrap_err();
            // On a slow machine, its call may come too late for an answer.
            if refused.code() == Code::Unavailable {
                break assert!(format!("{refused:?}").contains("(3, grpc.max_connections)"), "{refused:?}");
            }
        }
    })
    .await;
    // Open connections are served, and closing one makes room for another.
    get(&mut first, "orders").await;
    drop((second, third));
    within(async {
        while lazy.get_lock(v1::GetLockRequest { name: "orders".into() }).await.is_err() {
            pause().await;
        }
    })
    .await;
}
