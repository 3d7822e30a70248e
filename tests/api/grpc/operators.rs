//! The HTTP port for operators: its answers, and its protections.

use std::net::SocketAddr;
use std::time::Duration;

use majorityd::config::Settings;
use majorityd::console::HttpLimits;
use majorityd::proto::v1;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;
use majorityd::server::{self, NodesKind, ServeError};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tonic::Code;

use super::queue::item;
use super::stage::*;

/// Status code, headers in lower case, and body.
pub struct Answer {
    pub code: u16,
    pub head: String,
    pub body: String,
}

/// Sends a request and reads until the daemon closes the connection.
pub async fn send(address: SocketAddr, request: &str) -> Answer {
    let mut stream = within(TcpStream::connect(address)).await.unwrap();
    within(stream.write_all(request.as_bytes())).await.unwrap();
    read(stream).await
}

/// Sends a request from the address from which a service mesh forwards those of other machines.
pub async fn send_from_afar(address: SocketAddr, request: &str) -> Answer {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 6], 0).into()).unwrap();
    let mut stream = within(socket.connect(address)).await.unwrap();
    within(stream.write_all(request.as_bytes())).await.unwrap();
    read(stream).await
}

async fn read(mut stream: TcpStream) -> Answer {
    let mut bytes = Vec::new();
    // If the client has sent more than the daemon read, the connection may be reset after the
    // answer.
    let _ = within(stream.read_to_end(&mut bytes)).await;
    let text = String::from_utf8(bytes).unwrap();
    let (head, body) = text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no answer: {text:?}"));
    let code = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a status line");
    Answer { code, head: head.to_lowercase(), body: body.to_owned() }
}

pub async fn get(address: SocketAddr, path: &str) -> Answer {
    send(address, &format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")).await
}

/// Repeats a request until the answer has this code.
#[track_caller]
fn until_code(address: SocketAddr, path: &'static str, code: u16) -> impl Future<Output = Answer> {
    within(async move {
        loop {
            let answer = get(address, path).await;
            if answer.code == code {
                return answer;
            }
            pause().await;
        }
    })
}

#[tokio::test]
async fn readyz_needs_a_quorum_and_livez_does_not() {
    let cluster = Cluster::new();
    let served = cluster.daemon().await;
    let ready = until_code(served.http, "/readyz", 200).await;
    assert!(ready.body.starts_with("HEALTHY: ") || ready.body.starts_with("DEGRADED: "), "{}", ready.body);
    cluster.stop_servers(&[2]);
    assert_eq!(get(served.http, "/readyz").await.code, 200, "two of three are a quorum");
    cluster.stop_servers(&[1]);
    let broken = until_code(served.http, "/readyz", 503).await;
    assert!(broken.body.starts_with("DOWN: 1 of 3 nodes available, 2 needed"), "{}", broken.body);
    let alive = get(served.http, "/livez").await;
    assert_eq!((alive.code, alive.body.as_str()), (200, "ok\n"));
    for path in ["/", "/metrics"] {
        assert_eq!(get(served.http, path).await.code, 200, "{path} must be served");
    }
}

#[tokio::test]
async fn readyz_recovers_after_a_network_cut() {
    let cluster = Cluster::new();
    let served = cluster.daemon_behind_network().await;
    until_code(served.http, "/readyz", 200).await;
    cluster.set_network(&[0, 1], Network::Cut);
    until_code(served.http, "/readyz", 503).await;
    cluster.set_network(&[0, 1], Network::Whole);
    until_code(served.http, "/readyz", 200).await;
}

#[tokio::test]
async fn readyz_fails_during_shutdown() {
    let (_cluster, served, mut client) = alone().await;
    let http = served.http;
    // Shutdown ends a held lock and does not wait for it.
    let mut stream = hold(&mut client, holding("x", "a")).await;
    held(&mut stream).await;
    served.stop.send(()).unwrap();
    let answer = until_code(http, "/readyz", 503).await;
    assert_eq!(answer.body, "STOPPING: running calls are being finished\n");
    assert_eq!(get(http, "/livez").await.code, 200);
    assert!(get(http, "/").await.body.contains("STOPPING"));
}

#[tokio::test]
async fn unknown_paths_and_methods_are_refused() {
    let (_cluster, served, _client) = alone().await;
    for path in ["/metrics/", "/x", "//", "/..", "/%6detrics", "/Metrics", "*"] {
        assert_eq!(get(served.http, path).await.code, 404, "{path}");
    }
    for path in ["/metrics?x=1", "/?", "/readyz?verbose"] {
        assert_eq!(get(served.http, path).await.code, 200, "{path}");
    }
    for method in ["POST", "PUT", "DELETE", "OPTIONS", "TRACE", "PATCH", "QUERY"] {
        for path in ["/", "/metrics", "/livez", "/readyz"] {
            let answer = send(served.http, &format!("{method} {path} HTTP/1.1\r\nHost: x\r\n\r\n")).await;
            assert_eq!(answer.code, 405, "{method} {path}");
            assert!(answer.head.contains("allow: get,head"), "{}", answer.head);
        }
    }
    let head = send(served.http, "HEAD /readyz HTTP/1.1\r\nHost: x\r\n\r\n").await;
    assert_eq!((head.code, head.body.as_str()), (200, ""));
    assert!(!head.head.contains("content-length: 0"), "the length is that of a GET: {}", head.head);
}

#[tokio::test]
async fn pages_have_strict_headers() {
    let (_cluster, served, _client) = alone().await;
    let page = get(served.http, "/cluster").await;
    for header in [
        "content-type: text/html; charset=utf-8",
        "content-security-policy: default-src 'none';",
        "x-content-type-options: nosniff",
        "cache-control: no-store",
        "connection: close",
    ] {
        assert!(page.head.contains(header), "{header}: {}", page.head);
    }
    assert!(page.body.contains("embedded:0") && page.body.contains("grpc.shutdown_grace"), "{}", page.body);
}

/// Mechanism: hyper limits the size of headers, and each connection serves one request.
#[tokio::test]
async fn invalid_http_requests_are_refused() {
    let (_cluster, served, _client) = alone().await;
    let long = "x".repeat(64 << 10);
    let many = "a: b\r\n".repeat(1_000);
    for (request, codes) in [
        (format!("GET /{long} HTTP/1.1\r\nHost: x\r\n\r\n"), &[414, 431][..]),
        (format!("GET / HTTP/1.1\r\nHost: x\r\nX: {long}\r\n\r\n"), &[431]),
        (format!("GET / HTTP/1.1\r\nHost: x\r\n{many}\r\n"), &[431]),
        ("nonsense\r\n\r\n".to_owned(), &[400]),
        ("GET / HTTP/9.9\r\n\r\n".to_owned(), &[400, 505]),
        ("GET / HTTP/1.1\r\nContent-Length: x\r\n\r\n".to_owned(), &[400]),
        ("\0\0\0\0\r\n\r\n".to_owned(), &[400]),
    ] {
        let answer = send(served.http, &request).await;
        let start: String = request.chars().take(40).collect();
        assert!(codes.contains(&answer.code), "{start}…: {}", answer.code);
    }
    // The daemon does not wait for a body, and does not answer a second request.
    let body = "GET /livez HTTP/1.1\r\nHost: x\r\nContent-Length: 1000000\r\n\r\n";
    assert_eq!(send(served.http, body).await.code, 200);
    let twice = "GET /livez HTTP/1.1\r\nHost: x\r\n\r\nGET /livez HTTP/1.1\r\nHost: x\r\n\r\n";
    assert_eq!(send(served.http, twice).await.body, "ok\n");
}

/// Mechanism: if there are too many connections, the oldest is closed.
#[tokio::test]
async fn silent_connections_do_not_delay_probes() {
    let (_cluster, served, _client) = alone().await;
    let mut silent = Vec::new();
    for _ in 0..400 {
        let mut stream = within(TcpStream::connect(served.http)).await.unwrap();
        // Some connections are closed before the write ends.
        let _ = within(stream.write_all(b"GET /livez HTTP/1.1\r\nHost: ")).await;
        silent.push(stream);
    }
    let answered = get(served.http, "/livez");
    // A connection that is not closed in favour of newer ones, and that is much older than the
    // probe.
    let silent_ended = async {
        let mut nothing = Vec::new();
        let ended = silent[300].read_to_end(&mut nothing).await;
        assert!(ended.is_err() || nothing.is_empty(), "{nothing:?}");
    };
    match futures::future::select(Box::pin(answered), Box::pin(silent_ended)).await {
        futures::future::Either::Left((answer, _)) => assert_eq!(answer.body, "ok\n"),
        futures::future::Either::Right(_) => panic!("the probe had to wait for silent connections"),
    }
}

/// Mechanism: one timeout for headers and answer.
#[tokio::test]
async fn silent_http_connection_is_closed() {
    let mut cluster = Cluster::new();
    cluster.http = HttpLimits { connections: 4, time: Duration::from_millis(200) };
    let served = cluster.daemon().await;
    let mut stream = within(TcpStream::connect(served.http)).await.unwrap();
    within(stream.write_all(b"GET /livez HTTP/1.1\r\nHost: ")).await.unwrap();
    let mut nothing = Vec::new();
    let ended = within(stream.read_to_end(&mut nothing)).await;
    assert!(ended.is_err() || nothing.is_empty(), "{nothing:?}");
}

/// Otherwise a web page could read this port by DNS rebinding: the owner of a name can point it at
/// this address.
#[tokio::test]
async fn browsers_may_not_open_pages_under_public_host_names() {
    let mut cluster = Cluster::new();
    cluster.settings.http.allowed_hosts = vec!["status.example.com".to_owned()];
    let served = cluster.daemon().await;
    let items = vec![item("i", "x")];
    within(served.queues().await.put(v1::PutRequest { queue: "secret".into(), items })).await.unwrap();
    let browse = async |host: &str, start: &str| {
        let request = format!("{start} HTTP/1.1\r\nHost: {host}\r\nAccept-Language: en\r\n\r\n");
        send(served.http, &request).await
    };
    for host in ["127.0.0.1:7481", "localhost", "[::1]:7481", "status.example.com:7481"] {
        assert_eq!(browse(host, "GET /queues").await.code, 200, "{host}");
        assert!(browse(host, "GET /metrics").await.body.contains("queue=\"secret\""), "{host}");
    }
    for start in ["GET /", "GET /queues", "GET /queue?name=secret", "POST /actions/pause"] {
        let answer = browse("evil.example:7481", start).await;
        assert_eq!(answer.code, 421, "{start}");
        assert!(answer.body.contains("evil.example") && answer.body.contains("http.allowed_hosts"));
    }
    for path in ["/livez", "/readyz", "/metrics"] {
        let answer = browse("evil.example:7481", &format!("GET {path}")).await;
        assert_eq!(answer.code, 200, "{path}");
        assert!(!answer.body.contains("secret"), "{}", answer.body);
    }
}

/// Calls `server::run` like the binary, with nodes in this process.
#[tokio::test]
async fn operator_port_is_open_until_the_last_call_ends() {
    let taken = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let http = taken.local_addr().unwrap();
    let mut settings = Settings::default();
    settings.cluster.bootstrap = true;
    settings.nodes.allow_data_loss = true;
    settings.grpc.listen = "127.0.0.1:0".parse().ok();
    settings.http.listen = Some(http);

    let refused = server::run(settings.clone(), NodesKind::Embedded(1), |_| (), std::future::pending());
    match within(refused).await {
        Err(error @ ServeError::ListenHttp { .. }) => assert!(error.to_string().contains("http.listen")),
        other => panic!("{other:?}"),
    }

    drop(taken);
    let (stop, stopped) = oneshot::channel::<()>();
    let shutdown = async move {
        let _ = stopped.await;
        server::Stop::Lingering
    };
    let listening =
        |settings: &Settings| assert_ne!(settings.grpc.listen.unwrap().port(), 0, "the real port");
    let daemon = start(server::run(settings, NodesKind::Embedded(1), listening, shutdown));
    let listens = async {
        while TcpStream::connect(http).await.is_err() {
            pause().await;
        }
    };
    within(listens).await;
    until_code(http, "/readyz", 200).await;
    assert!(get(http, "/metrics").await.body.contains("majorityd_build_info"));
    stop.send(()).unwrap();
    within(daemon).await.unwrap().unwrap();
    assert!(TcpStream::connect(http).await.is_err(), "the port is given back");
}

#[tokio::test]
async fn operator_port_is_optional() {
    let mut settings = Settings::default();
    settings.cluster.bootstrap = true;
    settings.nodes.allow_data_loss = true;
    settings.grpc.listen = "127.0.0.1:0".parse().ok();
    settings.http.listen = None;
    within(server::run(
        settings,
        NodesKind::Embedded(1),
        |_| (),
        std::future::ready(server::Stop::Lingering),
    ))
    .await
    .unwrap();
}

#[tokio::test]
async fn largest_configured_values_are_accepted() {
    const BYTES: usize = 16 << 20;
    let mut settings = Settings::default();
    settings.cluster.bootstrap = true;
    settings.nodes.allow_data_loss = true;
    settings.grpc.listen = "127.0.0.1:0".parse().ok();
    settings.http.listen = None;
    settings.queues.payload_bytes_max = BYTES;
    settings.keys.value_bytes_max = BYTES;
    let (port, address) = oneshot::channel();
    let listening = |settings: &Settings| port.send(settings.grpc.listen.unwrap()).unwrap();
    start(server::run(settings, NodesKind::Embedded(1), listening, std::future::pending()));
    let endpoint = format!("http://{}", within(address).await.unwrap());
    let channel = tonic::transport::Endpoint::from_shared(endpoint).unwrap().connect_lazy();

    let item = v1::NewItem {
        id: Some("i".repeat(512)),
        content: Some(v1::new_item::Content::Payload(vec![7; BYTES].into())),
        attributes: [("a".to_owned(), "x".repeat(4_095))].into(),
        ..Default::default()
    };
    let mut queues = QueueServiceClient::new(channel.clone()).max_decoding_message_size(2 * BYTES);
    let put = v1::PutRequest { queue: "mail".into(), items: vec![item] };
    within(async {
        // Until the daemon has founded its cluster.
        while queues
            .put(put.clone())
            .await
            .map_err(|status| assert_eq!(status.code(), Code::Unavailable))
            .is_err()
        {
            pause().await;
        }
    })
    .await;
    let reserve =
        v1::ReserveRequest { queue: "mail".into(), wait_timeout: seconds(60), ..Default::default() };
    assert_eq!(within(queues.reserve(reserve)).await.unwrap().into_inner().items[0].payload.len(), BYTES);

    let content = Some(v1::set_request::Content::Value(vec![7; BYTES].into()));
    let items = vec![v1::SetRequest { key: "k".repeat(512), content, ..Default::default() }];
    let mut keys = KvServiceClient::new(channel);
    let results = within(keys.batch_set(v1::BatchSetRequest { items })).await.unwrap().into_inner().results;
    assert!(
        matches!(results[0].outcome, Some(v1::batch_set_response::result::Outcome::Set(_))),
        "{results:?}"
    );
}
