//! Authorization over the wire: every method for every kind of caller, every field of a request
//! that contains a name, and rule changes during calls and streams.

use std::path::PathBuf;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes};
use harness::certificates::Authority;
use majorityd::config::ClientAuth;
use majorityd::grpc::method::{Entrance, Method};
use majorityd::grpc::methods;
use majorityd::proto::v1;
use majorityd::proto::v1::cluster_service_client::ClusterServiceClient;
use majorityd::proto::v1::kv_service_client::KvServiceClient;
use majorityd::proto::v1::lock_service_client::LockServiceClient;
use majorityd::proto::v1::queue_service_client::QueueServiceClient;
use majorityd::security::access::{Need, Right, Service, bearer};
use tempfile::TempDir;
use tokio_stream::StreamExt;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Code, Request, Status};

use super::metrics::{Scrape, scraped};
use super::stage::*;

const SERVICES: [Service; 4] = [Service::Locks, Service::Queues, Service::Keys, Service::Cluster];
const RIGHTS: [Right; 4] = [Right::Read, Right::Use, Right::Force, Right::Admin];

/// A cluster whose access rules are in a file.
pub struct Guarded {
    pub cluster: Cluster,
    folder: TempDir,
}

impl Guarded {
    pub fn new(rules: &str) -> Self {
        let mut cluster = Cluster::new();
        let folder = tempfile::tempdir().unwrap();
        cluster.settings.access.file = Some(folder.path().join("access.toml"));
        let guarded = Self { cluster, folder };
        guarded.write(rules);
        guarded
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("access.toml")
    }

    fn write(&self, rules: &str) {
        std::fs::write(self.path(), rules).unwrap();
    }

    /// Writes other rules and waits until the daemon uses them.
    pub async fn change(&self, served: &Served, rules: &str) {
        let done = [("what", "access"), ("outcome", "done")];
        let before = Scrape::of(served).await.sum("majorityd_reloads_total", &done);
        self.write(rules);
        scraped(served, |now| now.sum("majorityd_reloads_total", &done) > before).await;
    }
}

/// An identity whose token is its name.
pub fn identity(name: &str, grants: &[&str]) -> String {
    let hash = bearer::hash_text(&bearer::hash(name));
    let grants = grants.join(", ");
    format!("[[identity]]\nname = \"{name}\"\ntoken_sha256 = [\"{hash}\"]\ngrants = [{grants}]\n")
}

pub fn grant(services: &str, prefixes: &str, rights: &str) -> String {
    format!("{{ services = [{services}], prefixes = [{prefixes}], rights = [{rights}] }}")
}

/// Sends a token with each call; none if it is empty.
#[derive(Clone)]
pub struct Bearer(String);

impl tonic::service::Interceptor for Bearer {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if !self.0.is_empty() {
            let value = format!("Bearer {}", self.0).parse().unwrap();
            request.metadata_mut().insert("authorization", value);
        }
        Ok(request)
    }
}

pub type Known = InterceptedService<Channel, Bearer>;

pub async fn known(served: &Served, token: &str) -> Known {
    InterceptedService::new(served.channel().await, Bearer(token.to_owned()))
}

/// Requests as bytes. Answers are ignored.
#[derive(Clone, Copy, Default)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = ();
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = ();
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<()>, Status> {
        buffer.advance(buffer.remaining());
        Ok(Some(()))
    }
}

/// A request for any method with this name in it. The name is in the first field of each request.
/// In batches of writes and in messages that open a stream, it is in the first field of the first
/// field.
fn naming(path: &str, name: &str) -> Bytes {
    let text = |inner: &[u8]| {
        let mut field = vec![0x0a, u8::try_from(inner.len()).unwrap()];
        field.extend_from_slice(inner);
        field
    };
    let named = text(name.as_bytes());
    match path.rsplit('/').next().unwrap() {
        "BatchSet" | "Consume" => text(&named),
        "GetStatus" | "WatchStatus" | "BootstrapCluster" | "UpgradeCluster" | "GetRecovery" | "Export"
        | "Import" => Vec::new(),
        _ => named,
    }
    .into()
}

/// Calls a method and returns its status. Uses the path for streams, which also works for unary
/// methods. A permitted stream may never send anything, so it gets a deadline.
async fn call(client: &Known, path: &'static str, name: &str, let_in: bool) -> Result<(), Status> {
    let mut client = tonic::client::Grpc::new(client.clone());
    within(client.ready()).await.unwrap();
    let mut request = Request::new(tokio_stream::iter([naming(path, name)]));
    if let_in {
        request.set_timeout(Duration::from_millis(300));
    }
    let path = http::uri::PathAndQuery::from_static(path);
    let mut answers = within(client.streaming(request, path, Raw)).await?.into_inner();
    within(answers.next()).await.transpose().map(drop)
}

fn is_refusal(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
}

fn name_of(need: Need) -> String {
    format!("{}-{}", need.service, need.right)
}

/// An identity for each combination of service and right, on names that start with `mine/`.
fn all_identities() -> (String, Vec<Need>) {
    let mut rules = String::new();
    let mut needs = Vec::new();
    for need in SERVICES.iter().flat_map(|service| RIGHTS.map(|right| Need { service: *service, right })) {
        let one = grant(&format!("\"{}\"", need.service), "\"mine/\"", &format!("\"{}\"", need.right));
        let one = identity(&name_of(need), &[&one]);
        if majorityd::security::access::Rules::parse(&one).is_ok() {
            rules += &one;
            needs.push(need);
        }
    }
    (rules, needs)
}

/// Calls each method with each right on a granted and on another name, without a credential, and
/// with an unknown one.
#[tokio::test]
async fn every_method_requires_its_right_on_the_name() {
    let (rules, needs) = all_identities();
    let served = Guarded::new(&rules).cluster.daemon().await;
    let anonymous = known(&served, "").await;
    let stranger = known(&served, "unknown").await;
    let mut clients = Vec::new();
    for need in needs {
        clients.push((need, known(&served, &name_of(need)).await));
    }
    let mut asked = 0;
    for Method { path, entrance, .. } in methods::all() {
        let Entrance::Needs(wanted) = entrance else { continue };
        let status = call(&anonymous, path, "mine/a", false).await.unwrap_err();
        assert_eq!(
            (status.code(), reason(&status).as_str()),
            (Code::Unauthenticated, "NO_CREDENTIALS"),
            "{path}"
        );
        let status = call(&stranger, path, "mine/a", false).await.unwrap_err();
        let expected = (Code::Unauthenticated, "UNKNOWN_CREDENTIALS");
        assert_eq!((status.code(), reason(&status).as_str()), expected, "{path}");
        for (need, client) in &clients {
            if need == wanted {
                let answer = call(client, path, "mine/a", true).await;
                assert!(!answer.as_ref().is_err_and(is_refusal), "{path} {need:?}: {answer:?}");
                asked += 1;
                // There is only one cluster, and it has no name.
                if need.service == Service::Cluster {
                    continue;
                }
            }
            let name = if need == wanted { "yours" } else { "mine/a" };
            let status = call(client, path, name, false).await.unwrap_err();
            let found =
                (status.code(), reason(&status), metadata(&status, "identity"), metadata(&status, "right"));
            let expected = (
                Code::PermissionDenied,
                "ACCESS_DENIED".to_owned(),
                name_of(*need),
                wanted.right.to_string(),
            );
            assert_eq!(found, expected, "{path} {need:?}");
            assert_eq!(metadata(&status, "service"), wanted.service.to_string(), "{path}");
            if need == wanted {
                let info = tonic_types::StatusExt::get_details_error_info(&status).unwrap().metadata;
                assert_eq!(
                    info.get("name").or(info.get("prefix")).map(String::as_str),
                    Some("yours"),
                    "{path}"
                );
            }
        }
    }
    let methods = methods::all().filter(|method| matches!(method.entrance, Entrance::Needs(_))).count();
    assert_eq!(asked, methods, "each method was called with its right");
    let scrape = Scrape::of(&served).await;
    for label in ["no_credentials", "unknown_credentials"] {
        let count = scrape.sum("majorityd_access_refusals_total", &[("reason", label)]);
        assert_eq!(count, methods as f64);
    }
    assert!(scrape.sum("majorityd_access_refusals_total", &[("reason", "access_denied")]) > 300.0);
}

/// Checks that the call was refused because of this name.
fn denied<T: std::fmt::Debug>(answer: Result<T, Status>, name: &str) {
    let status = answer.unwrap_err();
    assert_eq!(
        (status.code(), reason(&status).as_str()),
        (Code::PermissionDenied, "ACCESS_DENIED"),
        "{status:?}"
    );
    let info = tonic_types::StatusExt::get_details_error_info(&status).unwrap().metadata;
    assert_eq!(info.get("name").or(info.get("prefix")).map(String::as_str), Some(name));
    assert!(status.message().contains(&format!("\"{name}\"")), "{}", status.message());
}

fn set(key: &str) -> v1::SetRequest {
    let content = Some(v1::set_request::Content::Text("x".to_owned()));
    v1::SetRequest { key: key.to_owned(), content, ..Default::default() }
}

fn fenced(lock: &str) -> Option<v1::Fence> {
    Some(v1::Fence { lock: lock.to_owned(), token: 7 })
}

#[tokio::test]
async fn every_name_in_a_request_is_checked() {
    let rules = [
        identity(
            "keeper",
            &[
                &grant("\"keys\"", "\"mine/\"", "\"read\", \"use\""),
                &grant("\"keys\"", "\"written/\"", "\"use\""),
                &grant("\"locks\"", "\"mine/\"", "\"read\""),
            ],
        ),
        identity("locker", &[&grant("\"locks\"", "\"mine/\"", "\"use\"")]),
        identity("all", &[&grant("\"keys\", \"locks\", \"queues\"", "\"\"", "\"read\", \"use\"")]),
    ];
    let served = Guarded::new(&rules.concat()).cluster.daemon().await;
    let mut kv = KvServiceClient::new(known(&served, "keeper").await);
    let mut all = KvServiceClient::new(known(&served, "all").await);
    for key in ["mine/a", "yours", "min", "mine0"] {
        within(all.set(set(key))).await.unwrap();
    }

    // Batches are refused as a whole if any name is not granted, wherever it is.
    let get =
        |keys: &[&str]| v1::BatchGetRequest { keys: keys.iter().map(|key| (*key).to_owned()).collect() };
    assert_eq!(within(kv.batch_get(get(&["mine/a", "mine/b"]))).await.unwrap().get_ref().entries.len(), 2);
    denied(within(kv.batch_get(get(&["mine/a", "mine/b", "yours"]))).await, "yours");
    let batch = |keys: &[&str]| v1::BatchSetRequest { items: keys.iter().map(|key| set(key)).collect() };
    denied(within(kv.batch_set(batch(&["mine/new", "yours"]))).await, "yours");
    let looked = within(kv.get(v1::GetRequest { key: "mine/new".to_owned() })).await.unwrap();
    assert_eq!(looked.into_inner().key_value, None);

    let mut locks = LockServiceClient::new(known(&served, "locker").await);
    let names = ["mine/a", "yours"].map(str::to_owned).to_vec();
    denied(within(locks.acquire_all(v1::AcquireAllRequest { names, ..Default::default() })).await, "yours");

    // Fences, too, in single writes and batches: an error would reveal the lock's highest token.
    within(kv.set(v1::SetRequest { fence: fenced("mine/l"), ..set("mine/f") })).await.unwrap();
    denied(within(kv.set(v1::SetRequest { fence: fenced("yours"), ..set("mine/f") })).await, "yours");
    let key = || "mine/f".to_owned();
    let delete = v1::DeleteRequest { key: key(), fence: fenced("yours"), ..Default::default() };
    denied(within(kv.delete(delete)).await, "yours");
    let increment = v1::IncrementRequest { key: key(), fence: fenced("yours"), ..Default::default() };
    denied(within(kv.increment(increment)).await, "yours");
    let touch = v1::TouchRequest { key: key(), fence: fenced("yours"), ..Default::default() };
    denied(within(kv.touch(touch)).await, "yours");
    let item = v1::SetRequest { fence: fenced("yours"), ..set("mine/f") };
    denied(within(kv.batch_set(v1::BatchSetRequest { items: vec![set("mine/g"), item] })).await, "yours");

    // Returning the previous value needs the right to read.
    within(kv.set(set("written/a"))).await.unwrap();
    let previous = v1::SetRequest { return_previous: true, ..set("written/a") };
    denied(within(kv.set(previous)).await, "written/a");
    let previous =
        v1::DeleteRequest { key: "written/a".to_owned(), return_previous: true, ..Default::default() };
    denied(within(kv.delete(previous)).await, "written/a");

    // Lists and watches are limited to granted prefixes.
    let list = |prefix: &str| v1::ListKeysRequest { prefix: prefix.to_owned(), ..Default::default() };
    for (prefix, found) in [("mine/", 2), ("mine/a", 1)] {
        let listed = within(kv.list_keys(list(prefix))).await.unwrap().into_inner();
        assert_eq!(listed.keys.len(), found, "{prefix}");
        assert!(listed.keys.iter().all(|key| key.key.starts_with("mine/")));
    }
    for prefix in ["", "min", "mine", "m", "yours"] {
        denied(within(kv.list_keys(list(prefix))).await, prefix);
        let target = Some(v1::watch_request::Target::Prefix(prefix.to_owned()));
        denied(within(kv.watch(v1::WatchRequest { target, ..Default::default() })).await, prefix);
    }
    let target = Some(v1::watch_request::Target::Key("yours".to_owned()));
    denied(within(kv.watch(v1::WatchRequest { target, ..Default::default() })).await, "yours");
    // A page token of another list can't be used to see more.
    let page = v1::ListKeysRequest { prefix: String::new(), page_size: 3, ..Default::default() };
    let page_token = within(all.list_keys(page)).await.unwrap().into_inner().next_page_token;
    let page = v1::ListKeysRequest { prefix: "mine/".to_owned(), page_token, ..Default::default() };
    let answer = within(kv.list_keys(page)).await;
    let seen = answer.map(|page| page.into_inner().keys).unwrap_or_default();
    assert!(seen.iter().all(|key| key.key.starts_with("mine/")), "{seen:?}");
    // An invalid request for a name that is not granted reveals neither.
    denied(within(kv.get(v1::GetRequest { key: String::new() })).await, "");
}

#[tokio::test]
async fn backups_require_rights_on_their_data() {
    use v1::backup_record::Record;
    let grants = [
        grant("\"cluster\"", "\"\"", "\"read\", \"admin\""),
        grant("\"locks\", \"queues\", \"keys\"", "\"mine/\"", "\"read\", \"use\""),
        grant("\"queues\"", "\"mine/\"", "\"admin\""),
    ];
    let served = Guarded::new(&identity("me", &grants.each_ref().map(String::as_str))).cluster.daemon().await;
    let mut client = v1::backup_service_client::BackupServiceClient::new(known(&served, "me").await);
    for (name, is_refused) in [("mine/a", false), ("mine", true), ("other/a", true)] {
        let name = || name.to_owned();
        for export in [
            v1::ExportRequest { lock_prefix: Some(name()), ..Default::default() },
            v1::ExportRequest { queue_prefix: Some(name()), ..Default::default() },
            v1::ExportRequest { key_prefix: Some(name()), ..Default::default() },
        ] {
            let result = client.export(export.clone()).await;
            assert_eq!(result.is_err_and(|status| is_refusal(&status)), is_refused, "{export:?}");
        }
        for record in [
            Record::Lock(v1::BackupLock { name: name(), ..Default::default() }),
            Record::Key(v1::BackupKey { name: name(), ..Default::default() }),
            Record::Queue(v1::BackupQueue { name: name(), ..Default::default() }),
            Record::Item(v1::BackupItem { queue: name(), ..Default::default() }),
        ] {
            let records = vec![v1::BackupRecord { record: Some(record.clone()) }];
            let result = client.import(v1::ImportRequest { records, overwrite: false }).await;
            assert_eq!(result.is_err_and(|status| is_refusal(&status)), is_refused, "{record:?}");
        }
    }
}

#[tokio::test]
async fn consume_requires_a_grant() {
    let rules = identity("worker", &[&grant("\"queues\"", "\"mine/\"", "\"use\"")]);
    let served = Guarded::new(&rules).cluster.daemon().await;
    let mut client = QueueServiceClient::new(known(&served, "worker").await);
    let open = |queue: &str| {
        let open = v1::consume_request::Open { queue: queue.to_owned(), ..Default::default() };
        v1::ConsumeRequest { command: Some(v1::consume_request::Command::Open(open)), ..Default::default() }
    };
    let mut stream = within(client.consume(tokio_stream::iter([open("yours")]))).await.unwrap().into_inner();
    denied(within(stream.message()).await, "yours");
    assert!(within(stream.next()).await.is_none());
    // A later message can't name another queue.
    let later = tokio_stream::iter([open("mine/q"), open("yours")]);
    let mut stream = within(client.consume(later)).await.unwrap().into_inner();
    let status = within(stream.message()).await.unwrap_err();
    assert_eq!(reason(&status), "INVALID_COMMAND");
}

#[tokio::test]
async fn only_health_checks_need_no_credential() {
    use tonic_health::pb::HealthCheckRequest;
    use tonic_health::pb::health_client::HealthClient;
    let rules = identity("unprivileged", &[]);
    let guarded = Guarded::new(&rules);
    let served = guarded.cluster.daemon().await;
    let anonymous = known(&served, "").await;
    let unprivileged = known(&served, "unprivileged").await;
    within(HealthClient::new(anonymous.clone()).check(HealthCheckRequest::default())).await.unwrap();
    let reflection = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let status = call(&anonymous, reflection, "", false).await.unwrap_err();
    assert_eq!(reason(&status), "NO_CREDENTIALS");
    let status = call(&unprivileged, reflection, "", false).await.unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument, "the request is empty");
    // An identity without any grant may use reflection, but nothing else.
    denied_wholly(call(&unprivileged, "/majority.v1.LockService/GetLock", "x", false).await);
    guarded.change(&served, &format!("open_reflection = true\n{rules}")).await;
    assert_eq!(call(&anonymous, reflection, "", false).await.unwrap_err().code(), Code::InvalidArgument);
}

fn denied_wholly(answer: Result<(), Status>) {
    assert_eq!(answer.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn anonymous_callers_have_their_own_grants() {
    let anonymous = format!("[anonymous]\ngrants = [{}]\n", grant("\"locks\"", "\"public/\"", "\"read\""));
    let served = Guarded::new(&anonymous).cluster.daemon().await;
    let mut client = served.client().await;
    get(&mut client, "public/x").await;
    let other = v1::GetLockRequest { name: "x".to_owned() };
    let status = within(client.get_lock(other)).await.unwrap_err();
    assert_eq!(
        (status.code(), metadata(&status, "identity")),
        (Code::PermissionDenied, "anonymous".to_owned())
    );
    let mut client = LockServiceClient::new(known(&served, "wrong").await);
    let status =
        within(client.get_lock(v1::GetLockRequest { name: "public/x".to_owned() })).await.unwrap_err();
    assert_eq!(
        status.code(),
        Code::Unauthenticated,
        "a wrong credential is refused even if callers without one are permitted"
    );
}

#[tokio::test]
async fn token_takes_precedence_over_certificate() {
    let ours = Authority::new("ours");
    let clients = Authority::new("clients");
    let own = grant("\"locks\"", "\"billing/\"", "\"use\", \"read\"");
    let billing = format!(
        "[[identity]]\nname = \"billing\"\ncertificates = [\"spiffe://x/billing\", \"billing.example\"]\ngrants = [{own}]\n"
    );
    let rules = billing + &identity("ops", &[&grant("\"locks\"", "\"\"", "\"read\"")]);
    let mut guarded = Guarded::new(&rules);
    let tls = &mut guarded.cluster.settings.grpc.tls;
    let (certificate, key) = ours.server().write(guarded.folder.path(), "server");
    (tls.cert_file, tls.key_file) = (Some(certificate), Some(key));
    std::fs::write(guarded.folder.path().join("ca.crt"), &clients.pem).unwrap();
    (tls.client_ca_file, tls.client_auth) =
        (Some(guarded.folder.path().join("ca.crt")), ClientAuth::Optional);
    let served = guarded.cluster.daemon().await;
    let connect = async |names: Option<&[&str]>, token: &str| {
        let mut tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&ours.pem));
        if let Some(names) = names {
            let shown = clients.client(names);
            tls = tls.identity(Identity::from_pem(shown.certificate, shown.key));
        }
        let endpoint = Endpoint::from_shared(format!("https://{}", served.address)).unwrap();
        let channel = within(endpoint.tls_config(tls).unwrap().connect()).await.unwrap();
        LockServiceClient::new(InterceptedService::new(channel, Bearer(token.to_owned())))
    };
    let code = async |names: Option<&[&str]>, token: &str, name: &str| {
        let request = v1::GetLockRequest { name: name.to_owned() };
        let answer = within(connect(names, token).await.get_lock(request)).await;
        answer.map(drop).map_err(|status| (status.code(), reason(&status)))
    };
    let refused = |code: Code, reason: &str| Err((code, reason.to_owned()));
    assert_eq!(code(Some(&["spiffe://x/billing"]), "", "billing/1").await, Ok(()));
    assert_eq!(code(Some(&["other.example", "Billing.example"]), "", "billing/1").await, Ok(()));
    let found = code(Some(&["spiffe://x/billing"]), "", "orders").await;
    assert_eq!(found, refused(Code::PermissionDenied, "ACCESS_DENIED"));
    assert_eq!(code(Some(&["spiffe://x/billing"]), "ops", "orders").await, Ok(()));
    let found = code(Some(&["spiffe://x/billing"]), "wrong", "billing/1").await;
    assert_eq!(found, refused(Code::Unauthenticated, "UNKNOWN_CREDENTIALS"));
    let found = code(Some(&["spiffe://x/other"]), "", "billing/1").await;
    assert_eq!(found, refused(Code::Unauthenticated, "UNKNOWN_CREDENTIALS"));
    let found = code(None, "", "billing/1").await;
    assert_eq!(found, refused(Code::Unauthenticated, "NO_CREDENTIALS"));
    assert_eq!(code(None, "ops", "orders").await, Ok(()));
}

/// The steps of docs/guides/security.md: add the new hash next to the old one, change the callers,
/// remove the old hash.
#[tokio::test]
async fn token_rotation_under_load_fails_no_call() {
    let grants = grant("\"locks\"", "\"\"", "\"use\"");
    let hash = |text: &str| bearer::hash_text(&bearer::hash(text));
    let with = |tokens: &[&str]| {
        let hashes: Vec<String> = tokens.iter().map(|text| format!("\"{}\"", hash(text))).collect();
        let hashes = hashes.join(", ");
        format!("[[identity]]\nname = \"a\"\ntoken_sha256 = [{hashes}]\ngrants = [{grants}]\n")
    };
    let guarded = Guarded::new(&with(&["old"]));
    let served = guarded.cluster.daemon().await;
    let (tell, reported) = tokio::sync::watch::channel("old");
    let mut callers = Vec::new();
    for number in 0..8 {
        let channel = served.channel().await;
        let reported = reported.clone();
        callers.push(start(async move {
            let client = |token: &str| {
                LockServiceClient::new(InterceptedService::new(channel.clone(), Bearer(token.to_owned())))
            };
            let request = asking(&format!("lock {number}"), "holder");
            let mut lease = match client("old").acquire(request).await.unwrap().into_inner().outcome {
                Some(v1::acquire_response::Outcome::Lease(lease)) => lease,
                other => panic!("{other:?}"),
            };
            let mut seen = "old";
            let mut calls = 0;
            while seen != "stop" {
                seen = *reported.borrow();
                let token = if seen == "old" { "old" } else { "new" };
                let request = v1::ExtendRequest { name: lease.name, lease_id: lease.lease_id, ttl: None };
                let extended = client(token).extend(request).await.expect("no call fails");
                lease = extended.into_inner().lease.unwrap();
                calls += 1;
            }
            calls
        }));
    }
    guarded.change(&served, &with(&["old", "new"])).await;
    tell.send_replace("new");
    // The old token is unused once each caller has made a call with the new one.
    for _ in 0..20 {
        pause().await;
    }
    let mut last = LockServiceClient::new(known(&served, "new").await);
    let release = || v1::ReleaseRequest { name: "x".to_owned(), lease_id: "0".repeat(32) };
    within(last.release(release())).await.unwrap();
    tell.send_replace("stop");
    for caller in callers {
        assert!(within(caller).await.unwrap() > 0);
    }
    guarded.change(&served, &with(&["new"])).await;
    let mut old = LockServiceClient::new(known(&served, "old").await);
    assert_eq!(within(old.release(release())).await.unwrap_err().code(), Code::Unauthenticated);
    within(last.release(release())).await.unwrap();
    let refusals = Scrape::of(&served).await.sum("majorityd_access_refusals_total", &[]);
    assert_eq!(refusals, 1.0, "only the last call is refused");
}

#[tokio::test]
async fn streams_end_when_their_rights_are_revoked() {
    let rights = "\"read\", \"use\"";
    let everything = "\"locks\", \"queues\", \"keys\", \"cluster\"";
    let stays = identity("stays", &[&grant(everything, "\"\"", rights)]);
    let goes = identity("goes", &[&grant(everything, "\"\"", rights)]);
    let guarded = Guarded::new(&format!("{stays}{goes}"));
    let served = guarded.cluster.daemon().await;
    let channel = known(&served, "goes").await;
    let mut staying = LockServiceClient::new(known(&served, "stays").await);
    let mut stays_held = within(staying.hold(holding("other", "s"))).await.unwrap().into_inner();
    super::stage::held(&mut stays_held).await;

    let mut locks = LockServiceClient::new(channel.clone());
    let mut held = within(locks.hold(holding("x", "g"))).await.unwrap().into_inner();
    super::stage::held(&mut held).await;
    let watch = v1::WatchLockRequest { name: "x".to_owned(), ..Default::default() };
    let mut watched = within(locks.watch_lock(watch)).await.unwrap().into_inner();
    let target = Some(v1::watch_request::Target::Prefix("k".to_owned()));
    let request = v1::WatchRequest { target, ..Default::default() };
    let mut keys = within(KvServiceClient::new(channel.clone()).watch(request)).await.unwrap().into_inner();
    let mut cluster = ClusterServiceClient::new(channel.clone());
    let mut status =
        within(cluster.watch_status(v1::WatchStatusRequest::default())).await.unwrap().into_inner();
    let open = v1::consume_request::Open { queue: "q".to_owned(), ..Default::default() };
    let open =
        v1::ConsumeRequest { command: Some(v1::consume_request::Command::Open(open)), ..Default::default() };
    let commands = tokio_stream::iter([open]).chain(tokio_stream::pending());
    let mut items = within(QueueServiceClient::new(channel).consume(commands)).await.unwrap().into_inner();

    // A change that removes no right ends no stream.
    let wider = identity("more", &[]);
    guarded.change(&served, &format!("{stays}{goes}{wider}")).await;
    within(locks.get_lock(v1::GetLockRequest { name: "x".to_owned() })).await.unwrap();
    guarded.change(&served, &stays).await;

    async fn ended<T>(stream: &mut tonic::Streaming<T>) -> Code {
        within(async {
            loop {
                match stream.message().await {
                    Ok(Some(_)) => {}
                    Ok(None) => return Code::Ok,
                    Err(status) => return status.code(),
                }
            }
        })
        .await
    }
    assert_eq!(ended(&mut held).await, Code::Unauthenticated);
    assert_eq!(ended(&mut watched).await, Code::Unauthenticated);
    assert_eq!(ended(&mut keys).await, Code::Unauthenticated);
    assert_eq!(ended(&mut status).await, Code::Unauthenticated);
    assert_eq!(ended(&mut items).await, Code::Unauthenticated);
    // The lease stays as its disconnect policy says, and expires by itself.
    let lock = within(staying.get_lock(v1::GetLockRequest { name: "x".to_owned() })).await.unwrap();
    assert_eq!(lock.into_inner().lock.unwrap().holders.pop().unwrap().owner, "g");
    let lock = within(staying.get_lock(v1::GetLockRequest { name: "other".to_owned() })).await.unwrap();
    assert_eq!(lock.into_inner().lock.unwrap().holders.pop().unwrap().owner, "s");
    assert!(futures::poll!(std::pin::pin!(stays_held.message())).is_pending());
}

/// Waits for a lock and for an item. What another client releases must not go to a caller without
/// rights, and nothing may be left behind.
#[tokio::test]
async fn waiting_calls_end_when_their_rights_are_revoked() {
    let all = grant("\"locks\", \"queues\"", "\"\"", "\"read\", \"use\"");
    let narrow = grant("\"locks\", \"queues\"", "\"other\"", "\"read\", \"use\"");
    let stays = identity("stays", &[&all]);
    let token_goes = identity("token", &[&all]);
    let name_goes = identity("name", &[&all]);
    let guarded = Guarded::new(&format!("{stays}{token_goes}{name_goes}"));
    let served = guarded.cluster.daemon().await;
    let staying = known(&served, "stays").await;
    let mut holder = LockServiceClient::new(staying.clone());
    let held = within(holder.acquire(asking("x", "s"))).await.unwrap().into_inner();
    let Some(v1::acquire_response::Outcome::Lease(held)) = held.outcome else { panic!("{held:?}") };
    let reserve =
        || v1::ReserveRequest { queue: "q".to_owned(), wait_timeout: seconds(600), ..Default::default() };
    let mut waiting = Vec::new();
    for name in ["token", "name", "stays"] {
        let channel = known(&served, name).await;
        let mut locks = LockServiceClient::new(channel.clone());
        let request = super::stage::waiting("x", name);
        let acquired = start(async move { locks.acquire(request).await });
        let reserved = start(async move { QueueServiceClient::new(channel).reserve(reserve()).await });
        waiting.push((acquired, reserved));
    }
    let in_line = |count: u32| {
        let mut holder = holder.clone();
        within(async move {
            loop {
                let request = v1::GetLockRequest { name: "x".to_owned() };
                let lock = holder.get_lock(request).await.unwrap().into_inner().lock.unwrap();
                if lock.waiters == count {
                    return;
                }
                pause().await;
            }
        })
    };
    in_line(3).await;

    guarded.change(&served, &format!("{stays}{}", identity("name", &[&narrow]))).await;
    let (acquired, reserved) = waiting.remove(0);
    for status in [within(acquired).await.unwrap().unwrap_err(), within(reserved).await.unwrap().unwrap_err()]
    {
        assert_eq!((status.code(), reason(&status).as_str()), (Code::Unauthenticated, "UNKNOWN_CREDENTIALS"));
    }
    let (acquired, reserved) = waiting.remove(0);
    for status in [within(acquired).await.unwrap().unwrap_err(), within(reserved).await.unwrap().unwrap_err()]
    {
        assert_eq!((status.code(), reason(&status).as_str()), (Code::PermissionDenied, "ACCESS_DENIED"));
    }
    // The waiter that keeps its rights is next, and gets both.
    in_line(1).await;
    let name = held.name;
    let lease_id = held.lease_id;
    within(holder.release(v1::ReleaseRequest { name, lease_id })).await.unwrap();
    let (acquired, reserved) = waiting.remove(0);
    let acquired = within(acquired).await.unwrap().unwrap().into_inner().outcome;
    assert!(matches!(acquired, Some(v1::acquire_response::Outcome::Lease(lease)) if lease.owner == "stays"));
    let item =
        v1::NewItem { content: Some(v1::new_item::Content::Text("i".to_owned())), ..Default::default() };
    let put = v1::PutRequest { queue: "q".to_owned(), items: vec![item] };
    within(QueueServiceClient::new(staying).put(put)).await.unwrap();
    assert_eq!(within(reserved).await.unwrap().unwrap().into_inner().items.len(), 1);
}

#[tokio::test]
async fn invalid_new_rules_are_reported_and_not_used() {
    let rules = identity("a", &[&grant("\"locks\"", "\"\"", "\"read\"")]);
    let guarded = Guarded::new(&rules);
    let served = guarded.cluster.daemon().await;
    let mut client = LockServiceClient::new(known(&served, "a").await);
    let failed = [("what", "access"), ("outcome", "failed")];
    for (at, bad) in ["nonsense", "[[identity]]\nname = \"b\"\n", ""].iter().enumerate() {
        if bad.is_empty() {
            std::fs::remove_file(guarded.path()).unwrap();
        } else {
            guarded.write(bad);
        }
        let now =
            scraped(&served, |now| now.sum("majorityd_reloads_total", &failed) == at as f64 + 1.0).await;
        assert_eq!(now.sum("majorityd_reload_stale", &[("what", "access")]), 1.0);
        within(client.get_lock(v1::GetLockRequest { name: "x".to_owned() })).await.unwrap();
    }
    guarded.change(&served, "# none").await;
    let status = within(client.get_lock(v1::GetLockRequest { name: "x".to_owned() })).await.unwrap_err();
    assert_eq!(
        status.code(),
        Code::Unauthenticated,
        "a file with only a comment is valid and permits nothing"
    );
    assert_eq!(Scrape::of(&served).await.sum("majorityd_reload_stale", &[]), 0.0);
}

#[tokio::test]
async fn effects_and_schedules_need_the_rights_of_their_targets() {
    use majorityd::client::Then;
    let rules = identity("ann", &[&grant("\"queues\"", "\"mine/\"", "\"use\", \"admin\"")]);
    let served = Guarded::new(&rules).cluster.daemon().await;
    let ann = known(&served, "ann").await;
    let mut queues = v1::queue_service_client::QueueServiceClient::new(ann.clone());
    let then = || Then::default().put("mine/b", "");
    for (then, is_allowed) in [
        (then(), true),
        (then().put("yours", ""), false),
        (then().set("mine/k", ""), false),
        (then().increment("mine/k", 1), false),
        (then().delete("mine/k"), false),
    ] {
        let request = then.request("mine/a", v1::ItemLease { id: "i".into(), lease_id: "0".repeat(32) });
        let code = within(queues.ack_then(request)).await.err().map(|status| status.code());
        assert_eq!(code, (!is_allowed).then_some(Code::PermissionDenied));
    }
    let mut schedules = v1::schedule_service_client::ScheduleServiceClient::new(ann);
    for (queue, code) in
        [("mine/a", None), ("yours", Some(Code::PermissionDenied)), ("", Some(Code::InvalidArgument))]
    {
        let request = v1::PutScheduleRequest {
            name: "mine/s".into(),
            queue: queue.into(),
            cron: "@yearly".into(),
            ..Default::default()
        };
        assert_eq!(within(schedules.put_schedule(request)).await.err().map(|status| status.code()), code);
    }
}

#[tokio::test]
async fn run_and_resume_need_the_right_to_put() {
    use v1::schedule_service_client::ScheduleServiceClient;

    use super::console::{post, with_token};
    let rights = |prefix| grant(r#""queues""#, prefix, r#""read", "use", "admin""#);
    let mut guarded =
        Guarded::new(&(identity("ann", &[&rights(r#""mine/""#)]) + &identity("root", &[&rights(r#""""#)])));
    guarded.cluster.settings.http.actions = true;
    let served = guarded.cluster.daemon().await;
    let mut ann = ScheduleServiceClient::new(known(&served, "ann").await);
    let mut root = ScheduleServiceClient::new(known(&served, "root").await);
    let name = || "mine/s".to_owned();
    for (queue, is_allowed) in [("mine/a", true), ("yours", false)] {
        let put = v1::PutScheduleRequest {
            name: name(),
            queue: queue.into(),
            cron: "@yearly".into(),
            ..Default::default()
        };
        within(root.put_schedule(put)).await.unwrap();
        within(ann.pause_schedule(v1::PauseScheduleRequest { name: name() })).await.unwrap();
        let page = with_token(&served, "/schedules?prefix=mine/", "ann").await.body;
        let run = within(ann.run_schedule(v1::RunScheduleRequest { name: name() })).await.err();
        let resume = within(ann.resume_schedule(v1::ResumeScheduleRequest { name: name() })).await.err();
        for (action, error) in [("run-schedule", run), ("resume-schedule", resume)] {
            assert_eq!(
                error.map(|status| status.code()),
                (!is_allowed).then_some(Code::PermissionDenied),
                "{action}"
            );
            assert_eq!(page.contains(action), is_allowed, "the button for {action}");
            let code = post(&served, action, "ann", "name=mine%2Fs").await.code;
            assert_eq!(code, if is_allowed { 303 } else { 403 }, "{action}");
        }
        let stored = within(root.get_schedule(v1::GetScheduleRequest { name: name() })).await.unwrap();
        assert_eq!(stored.into_inner().schedule.unwrap().paused, !is_allowed);
        let mut queues = QueueServiceClient::new(known(&served, "root").await);
        assert_eq!(
            within(queues.get_queue(v1::GetQueueRequest { queue: queue.into() })).await.is_ok(),
            is_allowed
        );
    }
}
