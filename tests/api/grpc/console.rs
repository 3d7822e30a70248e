//! The console over HTTP: the content of its pages, and access to them. `tests/scripts/console` tests it in a
//! browser.

use majorityd::proto::v1;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;

use super::access::{Guarded, grant, identity, known};
use super::operators::{Answer, get, send, send_from_afar};
use super::queue::item;
use super::stage::*;

pub async fn with_token(served: &Served, path: &str, token: &str) -> Answer {
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer {token}\r\n\r\n");
    send(served.http, &request).await
}

pub async fn post(served: &Served, action: &str, token: &str, form: &str) -> Answer {
    let authorization =
        if token.is_empty() { String::new() } else { format!("Authorization: Bearer {token}\r\n") };
    let request = format!(
        "POST /actions/{action} HTTP/1.1\r\nHost: x\r\n{authorization}Content-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {}\r\n\r\n{form}",
        form.len()
    );
    send(served.http, &request).await
}

#[tokio::test]
async fn pages_show_locks_and_queues() {
    let (_cluster, served, mut client) = alone().await;
    lease(&mut client, asking("reports/<1>", "ann")).await;
    let mut queues = QueueServiceClient::new(served.channel().await);
    let put = v1::PutRequest { queue: "mail".to_owned(), items: vec![item("i-1", "to: <bob>")] };
    within(queues.put(put)).await.unwrap();
    let items = ["o&1", "o&2"].map(|id| v1::NewItem { group: Some("<ann>".into()), ..item(id, "") }).into();
    within(queues.put(v1::PutRequest { queue: "orders".to_owned(), items })).await.unwrap();
    for (path, parts) in [
        ("/", &["The cluster is healthy", "Locks in use"][..]),
        ("/locks", &["reports/&lt;1&gt;", "ann"]),
        ("/locks?prefix=other", &["No lock with this prefix"]),
        ("/lock?name=reports/%3C1%3E", &["ann", "No client waits."]),
        ("/lock?name=", &["A name must not be empty."]),
        ("/queues", &["mail"]),
        ("/queue?name=mail", &["i-1", "to: &lt;bob&gt;"]),
        ("/queue?name=mail&id=i-1", &["to: &lt;bob&gt;"]),
        ("/queue?name=mail&id=other", &["No items."]),
        ("/queue?name=mail&due=x", &["i-1"]),
        ("/queue?name=orders&state=blocked", &["group <code>&lt;ann&gt;", "name=orders&amp;id=o%261"]),
        ("/queue?name=none", &["There is no such queue."]),
        ("/cluster", &["embedded:0", "This daemon"]),
    ] {
        let page = get(served.http, path).await;
        assert_eq!(page.code, 200, "{path}");
        parts.iter().for_each(|part| assert!(page.body.contains(part), "{path}: {part}: {}", page.body));
        assert!(!page.body.contains("<form method"), "{path}: there are no actions by default");
    }
    // The daemon has reported to the nodes.
    within(async {
        while !get(served.http, "/cluster").await.body.contains("(this one)") {
            pause().await;
        }
    })
    .await;
}

#[tokio::test]
async fn largest_queue_is_shown_whatever_its_name() {
    let (mut cluster, served, _) = alone().await;
    let mut queues = QueueServiceClient::new(served.channel().await);
    for (queue, bytes) in [("first", 1), ("last", 100_000)] {
        let put = v1::PutRequest { queue: queue.to_owned(), items: vec![item("1", &"x".repeat(bytes))] };
        within(queues.put(put)).await.unwrap();
    }
    for (is_by_size, expected) in [(false, "first"), (true, "last")] {
        cluster.settings.http.queue_metrics_max = 1;
        cluster.settings.http.queue_metrics_by_size = is_by_size;
        let served = cluster.daemon().await;
        let metrics = get(served.http, "/metrics").await.body;
        assert!(
            metrics.contains(&format!("majorityd_queue_estimated_bytes{{queue=\"{expected}\"}}")),
            "{metrics}"
        );
        assert!(metrics.contains("majorityd_queues_left_out 1"));
        let overview = get(served.http, "/").await.body;
        assert!(overview.find("name=last").unwrap() < overview.find("name=first").unwrap(), "{overview}");
    }
}

/// An image or a script of another web site must not keep the nodes busy.
#[tokio::test]
async fn other_web_sites_cannot_embed_pages() {
    let (_cluster, served, _client) = alone().await;
    let code = async |mode| {
        let request = format!(
            "GET /locks HTTP/1.1\r\nHost: localhost\r\nSec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: {mode}\r\n\r\n"
        );
        send(served.http, &request).await.code
    };
    assert_eq!((code("no-cors").await, code("navigate").await), (403, 200));
}

/// Names and payloads are as secret here as over gRPC.
#[tokio::test]
async fn pages_follow_the_access_rules() {
    let all = grant(r#""locks", "queues""#, r#""""#, r#""read", "use", "force", "admin""#);
    let some = grant(r#""locks""#, r#""a/""#, r#""read""#);
    let rules = [identity("ops", &[&all]), identity("reader", &[&some])].concat();
    let mut guarded = Guarded::new(&rules);
    guarded.cluster.settings.http.actions = true;
    let served = guarded.cluster.daemon().await;
    let mut locks = LockServiceClient::new(known(&served, "ops").await);
    let acquired = within(locks.acquire(asking("a/secret", "ann"))).await.unwrap().into_inner();
    let Some(v1::acquire_response::Outcome::Lease(lease)) = acquired.outcome else { panic!("{acquired:?}") };

    for path in ["/locks", "/lock?name=a/secret", "/locks?prefix=a/"] {
        let page = get(served.http, path).await;
        assert!(page.body.contains("Sign in with an access token") && !page.body.contains("ann"), "{path}");
        assert!(with_token(&served, path, "ops").await.body.contains("ann"), "{path}");
    }
    assert!(with_token(&served, "/locks", "reader").await.body.contains("reader lacks the permission read"));
    assert!(with_token(&served, "/locks?prefix=a/", "reader").await.body.contains("ann"));
    let mut queues = QueueServiceClient::new(known(&served, "ops").await);
    let put = v1::PutRequest { queue: "b/secret".to_owned(), items: vec![item("i-1", "x")] };
    within(queues.put(put)).await.unwrap();
    assert!(with_token(&served, "/metrics", "ops").await.body.contains("majorityd_queues_withheld 0"));
    let scraped = get(served.http, "/metrics").await;
    assert!(scraped.body.contains("majorityd_queues_withheld 1"));
    assert!(scraped.body.contains("majorityd_build_info") && !scraped.body.contains("secret"));
    assert!(with_token(&served, "/metrics", "ops").await.body.contains("queue=\"b/secret\""));

    let asks = get(served.http, "/sign-in?ask=now").await;
    assert!(asks.code == 401 && asks.head.contains("www-authenticate: basic"), "{}", asks.head);
    assert_eq!(with_token(&served, "/sign-in", "ops").await.code, 303);

    let form = format!("name=a%2Fsecret&token={}", lease.fencing_token);
    for (token, code) in [("", 401), ("wrong", 401), ("reader", 403)] {
        assert_eq!(post(&served, "release", token, &form).await.code, code, "{token}");
    }
    let done = post(&served, "release", "ops", &form).await;
    assert!(done.code == 303 && done.head.contains("did=changed"), "{}", done.head);
    let again = post(&served, "release", "ops", &form).await;
    assert!(again.head.contains("did=unchanged"), "{}", again.head);
    assert_eq!(post(&served, "nonsense", "ops", &form).await.code, 404);
    assert_eq!(post(&served, "pause", "ops", "name=").await.code, 400);
}

async fn from_afar(served: &Served, start: &str, headers: &str) -> Answer {
    send_from_afar(served.http, &format!("{start} HTTP/1.1\r\nHost: x\r\n{headers}\r\n")).await
}

#[tokio::test]
async fn other_machines_get_only_probes_and_metrics() {
    let (mut cluster, served, mut client) = alone().await;
    lease(&mut client, asking("report", "ann")).await;
    for path in ["/livez", "/readyz", "/readiness", "/metrics"] {
        assert_ne!(from_afar(&served, &format!("GET {path}"), "").await.code, 403, "{path}");
    }
    let pages = [
        "/",
        "/locks",
        "/lock?name=report",
        "/queues",
        "/queue?name=a",
        "/schedules",
        "/cluster",
        "/sign-in",
    ];
    for start in pages.map(|path| format!("GET {path}")).into_iter().chain(["POST /actions/pause".to_owned()])
    {
        let Answer { code, body, .. } = from_afar(&served, &start, "X-Forwarded-For: 127.0.0.1\r\n").await;
        assert_eq!(code, 403, "{start}");
        assert!(body.contains("access.file") && body.contains("access.allow_anyone"), "{start}: {body}");
    }
    cluster.settings.access.allow_anyone = true;
    let open = cluster.daemon().await;
    assert!(from_afar(&open, "GET /cluster", "").await.body.contains("embedded:0"));
    assert_eq!(from_afar(&open, "GET /locks", "").await.code, 200);
}

#[tokio::test]
async fn other_machines_sign_in_to_see_the_cluster() {
    let reader = identity("reader", &[&grant(r#""locks""#, r#""a/""#, r#""read""#)]);
    let anonymous = |grant: &str| format!("{reader}[anonymous]\ngrants = [{grant}]\n");
    for (rules, headers, is_shown) in [
        (reader.clone(), "", false),
        (reader.clone(), "Authorization: Bearer wrong\r\n", false),
        (reader.clone(), "Authorization: Bearer reader\r\n", true),
        (anonymous(&grant(r#""locks""#, r#""a/""#, r#""read""#)), "", false),
        (anonymous(r#"{ services = ["cluster"], rights = ["read"] }"#), "", true),
    ] {
        let guarded = Guarded::new(&rules);
        let served = guarded.cluster.daemon().await;
        for (path, part) in [("/", "Locks in use"), ("/cluster", "embedded:0")] {
            let page = from_afar(&served, &format!("GET {path}"), headers).await.body;
            assert_eq!(
                page.contains("to see this from another machine"),
                !is_shown,
                "{path} {headers}{rules}"
            );
            assert!(is_shown || !page.contains(part), "{path} {headers}{rules}");
            assert!(
                !get(served.http, path).await.body.contains("another machine"),
                "{path} from this machine"
            );
        }
    }
}
