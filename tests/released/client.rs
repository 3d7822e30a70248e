//! A program that uses every documented function of the crate `majorityd_client`, as the manual of the last release
//! describes it. It names types and variants on purpose: a change that stops it from compiling breaks users' programs.

#![expect(clippy::needless_update, reason = "the manual asks for it, because messages may get new fields")]

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use harness::whole::Daemon;
use majorityd_client::proto::v1;
use majorityd_client::proto::v1::backup_service_client::BackupServiceClient;
use majorityd_client::proto::v1::effect::{self, Effect};
use majorityd_client::runtime::{Moment, system};
use majorityd_client::tonic::service::Interceptor as _;
use majorityd_client::tonic::{Code, Request, Status};
use majorityd_client::{
    Bearer, CALL_TIMEOUT, Client, ClientCertificate, ClientError, ClusterStub, Connection, Daemons,
    FINAL_HEADER, KeyRequest, KeyStub, LeaseState, Lock, LockEvent, LockOptions, LockStub, Loss, PutResults,
    QueueStub, RECOVERY_HEADER, REPEAT_HEADER, Refused, Released, ScheduleStub, Security, Session,
    Settlement, Then, TlsFiles, Verdict, WorkContext, WorkEvent, WorkOptions, WorkerBuilder, consumer_name,
    from_proto, item_error, limits, parse_address, proto, recovery_id, request, request_id, to_proto,
};
use tokio::sync::watch;

const MINUTE: Duration = Duration::from_secs(60);

/// The daemon stops when it is dropped.
async fn start() -> (Daemon, Client) {
    let daemon = Daemon::start().await;
    let client = Client::new([daemon.url()]).unwrap();
    (daemon, client)
}

// --------------------------------------------------------------------------------
// Connections

#[tokio::test]
async fn connects_with_a_token_or_with_files() {
    let daemon = Daemon::start().await;
    let security = Security {
        authorities: None::<Vec<u8>>,
        certificate: None::<ClientCertificate>,
        server_name: None::<String>,
        token: Some("first".to_owned()),
        allow_plaintext_token: false,
    };
    let client: Client = Client::secured([daemon.url()], &security).unwrap();
    client.set_token("second").unwrap();
    client.set_token_if_known("third").await.unwrap();
    assert_eq!(text_of(client.set_token("two\nlines").unwrap_err()), "token");
    assert_eq!(client.clone().get("absent").await.unwrap(), None);

    assert!(security.tls_config().is_ok());
    let certificate = ClientCertificate { chain: b"nothing".to_vec(), key: Vec::new() };
    assert!(Security { certificate: Some(certificate), ..security }.tls_config().is_err());
    assert!(Bearer::default().call(Request::new(())).unwrap().metadata().is_empty());

    let connect = |files| Client::with_tls_files([daemon.url()], &Security::default(), files, |_: String| {});
    let absent = TlsFiles::default().authorities("absent.pem").certificate("absent.pem", "absent.key");
    assert!(matches!(connect(absent), Err(ClientError::Unfit { .. })));
    assert_eq!(connect(TlsFiles::default()).unwrap().get("absent").await.unwrap(), None);

    assert_eq!(text_of(Client::new(Vec::<String>::new()).err().unwrap()), "no endpoint");
    assert_eq!(text_of(parse_address("nonsense").unwrap_err()), "nonsense");
    assert_eq!(parse_address(&daemon.url()).unwrap().uri().scheme_str(), Some("http"));
}

/// Names every kind of error.
fn text_of(error: ClientError) -> String {
    let _: &(dyn std::error::Error + Send + Sync) = &error;
    match error {
        ClientError::NoEndpoint => "no endpoint".to_owned(),
        ClientError::Token => "token".to_owned(),
        ClientError::Endpoint { endpoint } => endpoint,
        ClientError::Unfit { endpoint, why } => endpoint + &why,
        ClientError::Contended { name, contention } => {
            let contention: Box<v1::Contention> = contention;
            name + " is held by " + &contention.holder.unwrap().owner
        }
        ClientError::Call(status) => {
            let status: Box<Status> = status;
            ClientError::from(*status).to_string()
        }
    }
}

#[tokio::test]
async fn fails_over_to_another_daemon() {
    let daemon = Daemon::start().await;
    let folder = tempfile::tempdir().unwrap();
    let absent = format!("unix://{}/absent.sock", folder.path().display());
    let client = Client::new([absent.clone(), daemon.url()]).unwrap();
    let mut daemons: Daemons = client.daemons().with_new_connections();
    assert_eq!((daemons.count(), daemons.address(), daemons.unencrypted_address()), (2, &*absent, None));

    let call = |mut cluster: ClusterStub, message| async move { cluster.get_status(message).await };
    let answer = daemons.ask(Daemons::cluster, v1::GetStatusRequest::default(), CALL_TIMEOUT, call).await;
    assert!(answer.unwrap().status.unwrap().serves);
    assert_eq!(daemons.address(), daemon.url());

    let get = v1::GetRequest { key: "absent".into(), ..Default::default() };
    let call = |mut keys: KeyStub, message| async move { keys.get(message).await };
    assert_eq!(
        daemons.ask_or_repeat(Daemons::keys, get.clone(), MINUTE, call).await.unwrap().key_value,
        None
    );
    let (answer, doubt) = daemons.ask_with_doubt(Daemons::keys, get, MINUTE, call).await;
    assert_eq!((answer.unwrap().key_value, doubt.exists()), (None, false));

    let _: (LockStub, QueueStub, ScheduleStub) = (daemons.locks(), daemons.queues(), daemons.schedules());
    let connections: Vec<Connection> =
        Client::new([daemon.url()]).unwrap().daemons().connect(2).await.unwrap();
    assert_eq!(connections.len(), 2);
    daemons.advance(&Status::unavailable("stopped"));
    assert_eq!(daemons.address(), absent);
}

#[test]
fn helpers_build_requests() {
    let length = Duration::from_millis(1_500);
    assert_eq!((from_proto(Some(to_proto(length))), from_proto(None)), (length, Duration::ZERO));
    assert!(request("message", length).metadata().contains_key("grpc-timeout"));
    assert_eq!(
        [REPEAT_HEADER, FINAL_HEADER, RECOVERY_HEADER],
        ["majorityd-repeat", "majorityd-final", "majorityd-recovery"]
    );
    assert_eq!(recovery_id(&Status::unavailable("no recovery")), None::<String>);
    assert_eq!((limits::BATCH_ITEMS_MAX, limits::VALUE_BYTES_CEILING), (1_000_usize, 16_usize << 20));
    assert!(prost_reflect::DescriptorPool::decode(proto::FILE_DESCRIPTOR_SET).is_ok());
    let groups = proto::grouped(futures::stream::iter([1_u8, 2]), |_: &u8| 1_usize);
    assert_eq!(futures::StreamExt::collect::<Vec<_>>(groups).now_or_never().unwrap(), [[1, 2]]);
}

// --------------------------------------------------------------------------------
// Locks

#[tokio::test]
async fn holds_a_lock() {
    let (_daemon, client) = start().await;
    let options = LockOptions {
        owner: Some("ann".to_owned()),
        ttl: Some(MINUTE),
        wait: MINUTE,
        limit: None::<u32>,
        shared: false,
        min_hold: Duration::ZERO,
        lost_delay: Duration::ZERO,
        attributes: BTreeMap::from([("job".to_owned(), "7".to_owned())]),
    };
    let lock: Lock = client.lock("report", options).await.unwrap();
    let token: u64 = lock.fencing_token();
    let locks: &[v1::LockToken] = lock.locks();
    assert_eq!((lock.name(), locks[0].fencing_token, lock.is_exclusive()), ("report", token, true));
    assert_eq!(lock.confirm().await, Ok::<(), Loss>(()));
    let state: watch::Receiver<LeaseState> = lock.state();
    let LeaseState { ttl, until, is_confirmed, loss } = *state.borrow();
    let now: Moment = system::runtime().clock.now();
    assert!(is_confirmed && now < until && state.borrow().is_valid(now));
    assert_eq!((ttl, loss, lock.loss(), lock.lost().now_or_never()), (MINUTE, None, None, None));
    let refused = client.lock("report", LockOptions::default()).await.unwrap_err();
    assert_eq!(text_of(refused), "report is held by ann");
    assert!(lock.release().await);

    // A guard that is dropped releases its lock long before the lease expires.
    let patient = LockOptions { ttl: Some(4 * MINUTE), wait: MINUTE, ..LockOptions::default() };
    drop(client.lock("report", patient.clone()).await.unwrap());
    assert!(client.lock("report", patient).await.unwrap().fencing_token() > token);
}

#[tokio::test]
async fn holds_several_locks_and_shares_them() {
    let (_daemon, client) = start().await;
    let both = client.lock_all(&["a".to_owned(), "b".to_owned()], LockOptions::default()).await.unwrap();
    assert_eq!(both.locks().len(), 2);
    match both.finish().await {
        Released::Yes => {}
        released @ (Released::WasLost | Released::Unknown) => panic!("{released:?}"),
    }
    let semaphore = LockOptions { limit: Some(2), ..LockOptions::default() };
    let shared = LockOptions { shared: true, ..LockOptions::default() };
    for (name, options, has_third) in [("gpu", semaphore, false), ("config", shared, true)] {
        let first = client.lock(name, options.clone()).await.unwrap();
        let second = client.lock(name, options.clone()).await.unwrap();
        assert!(!first.is_exclusive() && !second.is_exclusive());
        assert_eq!(client.lock(name, options).await.is_ok(), has_third, "{name}");
    }
}

#[tokio::test]
async fn notices_a_lost_lock() {
    let (_daemon, client) = start().await;
    let events = Arc::new(Mutex::new(Vec::new()));
    let seen = events.clone();
    let on_event = move |event: LockEvent| seen.lock().unwrap().push(name_of(event));
    let names = ["report".to_owned()];
    let lock = client
        .lock_with_events(&mut client.daemons(), &names, LockOptions::default(), on_event)
        .await
        .unwrap();
    let force = v1::ForceReleaseRequest {
        name: "report".into(),
        fencing_token: lock.fencing_token(),
        ..Default::default()
    };
    client.locks().force_release(force).await.unwrap();
    match lock.lost().await {
        Loss::Taken => {}
        Loss::Expired => panic!("the lock was released by force"),
    }
    assert_eq!(*events.lock().unwrap(), ["forced"]);
    assert!(!lock.release().await);
}

/// Names every event of a lock.
fn name_of(event: LockEvent) -> &'static str {
    match event {
        LockEvent::Waiting { position } => {
            let _: u32 = position;
            "waiting"
        }
        LockEvent::DaemonFailed { address, status }
        | LockEvent::LeaseLost { address, status }
        | LockEvent::ReleaseFailed { address, status } => {
            let _: (String, Status) = (address, status);
            "failed"
        }
        LockEvent::ExtensionFailed { address, status, remaining } => {
            let _: (String, Status, Duration) = (address, status, remaining);
            "not extended"
        }
        LockEvent::ExtensionResumed => "extended",
        LockEvent::TakenOver => "taken",
        LockEvent::ForceReleased => "forced",
    }
}

#[tokio::test]
async fn leads() {
    let (_daemon, client) = start().await;
    let term = |token: u64| async move { token };
    let first: u64 = client.lead("scheduler", LockOptions::default(), term).await.unwrap();
    assert!(client.lead("scheduler", LockOptions::default(), term).await.unwrap() > first);
}

// --------------------------------------------------------------------------------
// Queues

/// An item whose id is its text.
fn item(text: &str) -> v1::NewItem {
    let content = Some(v1::new_item::Content::Text(text.to_owned()));
    v1::NewItem { id: Some(text.to_owned()), content, ..Default::default() }
}

async fn reserve(client: &Client, queue: &str) -> Vec<v1::ReservedItem> {
    let request = v1::ReserveRequest { queue: queue.to_owned(), max_items: Some(10), ..Default::default() };
    client.queues().reserve(request).await.unwrap().into_inner().items
}

async fn stored(client: &Client, queue: &str, id: &str) -> v1::Item {
    client.daemons().wait_for_item(queue, id, Duration::ZERO).await.unwrap()
}

fn lease_of(item: &v1::ReservedItem) -> v1::ItemLease {
    v1::ItemLease { id: item.id.clone(), lease_id: item.lease_id.clone(), ..Default::default() }
}

#[tokio::test]
async fn puts_items_and_works_on_them() {
    let (_daemon, client) = start().await;
    let results: PutResults = client.put("mail", vec![item("ann"), item("bob")]).await.unwrap();
    assert!(results.iter().all(|put| !put.as_ref().unwrap().duplicate));
    assert!(client.daemons().put("mail", vec![item("ann")]).await.unwrap().remove(0).unwrap().duplicate);

    let (count, mut counted) = watch::channel(0);
    let send = |item: v1::ReservedItem| {
        count.send_modify(|count| *count += 1);
        async move {
            if item.payload == "ann" {
                return Ok(());
            }
            Err(Refused { reason: "no such user".to_owned(), delay: Some(60 * MINUTE) })
        }
    };
    let stop = async { drop(counted.wait_for(|count| *count == 2).await) };
    client.work("mail", 2_u16, send, stop).await.unwrap();
    assert_eq!(stored(&client, "mail", "ann").await.state(), v1::ItemState::Done);
    let refused = stored(&client, "mail", "bob").await;
    assert_eq!((refused.state(), refused.reason.as_str()), (v1::ItemState::Delayed, "no such user"));
}

#[tokio::test]
async fn works_with_options_and_events() {
    let (_daemon, client) = start().await;
    client.put("parcels", vec![item("1"), item("2")]).await.unwrap();
    let options = WorkOptions {
        max_in_flight: 2,
        lease_ttl: Some(MINUTE),
        max_items: Some(1),
        drain: true,
        fail_without_daemon: true,
        handler_watches_lease: true,
    };
    let handler = |item: v1::ReservedItem, lease: watch::Receiver<LeaseState>| async move {
        match (item.id.as_str(), lease.borrow().loss) {
            ("1", None) => Settlement::Ack,
            ("1", Some(_)) => Settlement::Expire,
            (_, None) => Settlement::Return(Refused::from("beyond max_items")),
            (_, Some(_)) => Settlement::Nack(Refused::from("lost")),
        }
    };
    client.work_with_events("parcels", options, handler, unexpected, pending()).await.unwrap();
    assert_eq!(stored(&client, "parcels", "1").await.state(), v1::ItemState::Done);
    assert_eq!(stored(&client, "parcels", "2").await.state(), v1::ItemState::Ready);
}

/// Names every event of a worker.
fn unexpected(event: WorkEvent) {
    match event.clone() {
        WorkEvent::Disconnected { address, status, in_flight } => {
            let _: (String, Status, usize) = (address, status, in_flight);
        }
        WorkEvent::Reconnected { address } => drop::<String>(address),
        WorkEvent::Failed { address, status } | WorkEvent::ExtensionFailed { address, status } => {
            let _: (String, Status) = (address, status);
        }
        WorkEvent::ExtensionResumed => {}
        WorkEvent::NotStarted { id } => drop::<String>(id),
        WorkEvent::LeaseEnded { id, outcome, was_done } => {
            let _: (String, v1::LeaseOutcome, bool) = (id, outcome, was_done);
        }
        WorkEvent::NotSettled { id, address, status, was_done } => {
            let _: (String, String, Status, bool) = (id, address, status, was_done);
        }
    }
    panic!("{event:?}");
}

#[tokio::test]
async fn worker_fails_an_item_for_good() {
    let Verdict { settlement, is_dead, details, .. } = Settlement::Ack.into();
    assert_eq!((settlement, is_dead, details), (Settlement::Ack, false, String::new()));
    assert!(!Verdict::from(Refused::from("later")).is_dead);

    let (_daemon, client) = start().await;
    client.put("mail", vec![item("a")]).await.unwrap();
    let handler = |_: v1::ReservedItem, WorkContext { lease, stopping, .. }| async move {
        assert!(lease.borrow().loss.is_none() && !*stopping.borrow());
        Verdict::dead("no such user").with_details("line 7")
    };
    let worker: WorkerBuilder<'_> = client.worker("mail", WorkOptions { drain: true, ..Default::default() });
    let on_event = |event| match event {
        WorkEvent::LeaseEnded { outcome: v1::LeaseOutcome::Buried, was_done: false, .. } => {}
        event => unexpected(event),
    };
    worker.timeout(10 * MINUTE).run(handler, on_event, pending()).await.unwrap();
    let item = stored(&client, "mail", "a").await;
    assert_eq!(
        (item.state(), item.details(), item.consumer()),
        (v1::ItemState::Dead, "line 7", &*consumer_name())
    );
}

#[tokio::test]
async fn acks_with_effects() {
    let (_daemon, client) = start().await;
    client.put("charge", vec![item("order")]).await.unwrap();
    client.set("cart", "full").await.unwrap();
    let order = reserve(&client, "charge").await.remove(0);
    let bill = effect::Put { queue: "mail".to_owned(), item: Some(item("bill")), ..Default::default() };
    let then: Then = Then::default()
        .set("state", "paid")
        .increment("charged", 2_i64)
        .delete("cart")
        .put("ship", order.payload.clone())
        .effect(Effect::Put(bill));
    assert_eq!(client.ack_then("charge", &order, then.clone()).await.unwrap(), v1::LeaseOutcome::Ok);

    let again: v1::AckThenRequest = then.request("charge", lease_of(&order));
    let answer = client.ack_with_effects(&mut client.daemons(), again, |_: &Status| {}).await.unwrap();
    assert_eq!(answer.outcome(), v1::LeaseOutcome::AlreadyDone);
    let keys = [value(&client, "state").await, value(&client, "charged").await, value(&client, "cart").await];
    assert_eq!(keys, [Some("paid".into()), Some("2".into()), None]);
    assert_eq!((reserve(&client, "ship").await.len(), reserve(&client, "mail").await.len()), (1, 1));
}

#[tokio::test]
async fn waits_for_a_result() {
    let (_daemon, client) = start().await;
    client.put("length", vec![item("question")]).await.unwrap();
    let worker = client.clone();
    let handler = move |item: v1::ReservedItem| {
        let client = worker.clone();
        async move {
            let then = Then::default().result(item.payload.len().to_string());
            client.ack_then("length", &item, then).await.map_err(|error| error.to_string())?;
            Ok::<(), Refused>(())
        }
    };
    let answered = async {
        let item: v1::Item = client.wait_for_item("length", "question", MINUTE).await.unwrap();
        assert_eq!((item.state(), item.result), (v1::ItemState::Done, Some(Bytes::from("8"))));
    };
    client.work("length", 1, handler, answered).await.unwrap();
    let missing = client.wait_for_item("length", "absent", Duration::ZERO).await.unwrap_err();
    assert_eq!(missing.code(), Code::NotFound);
}

#[tokio::test]
async fn runs_a_schedule() {
    let (_daemon, client) = start().await;
    let mut schedules: ScheduleStub = client.schedules();
    let put = v1::PutScheduleRequest {
        name: "nightly".to_owned(),
        queue: "reports".to_owned(),
        item: Some(v1::NewItem { id: None, ..item("sales") }),
        cron: "0 3 * * *".to_owned(),
        zone: "Europe/Berlin".to_owned(),
        ..Default::default()
    };
    let schedule = schedules.put_schedule(put).await.unwrap().into_inner().schedule.unwrap();
    assert_eq!(schedule.next_times.len(), 5);
    let run = v1::RunScheduleRequest { name: schedule.name, ..Default::default() };
    let id = schedules.run_schedule(run).await.unwrap().into_inner().id;
    assert!(reserve(&client, "reports").await.iter().any(|item| item.id == id && item.payload == "sales"));
}

// --------------------------------------------------------------------------------
// Keys

async fn value(client: &Client, key: &str) -> Option<Bytes> {
    client.get(key).await.unwrap().map(|found| found.value)
}

#[tokio::test]
async fn reads_and_writes_keys() {
    let (_daemon, client) = start().await;
    let version: u64 = client.set("visits", "40").await.unwrap();
    let found: v1::KeyValue = client.get("visits").await.unwrap().unwrap();
    assert_eq!((found.value, found.version), ("40".into(), version));
    assert_eq!(client.increment("visits", 2).await.unwrap(), 42_i64);
    assert!(client.delete("visits").await.unwrap());
    assert_eq!(value(&client, "visits").await, None);

    let longer = |value: Option<&[u8]>| [value.unwrap_or_default(), b"x"].concat();
    assert_eq!(client.update("runs", longer).await.unwrap(), b"x");
    assert_eq!(client.update("runs", longer).await.unwrap(), b"xx");
}

#[tokio::test]
async fn writes_whole_requests() {
    async fn write<R: KeyRequest>(client: &Client, message: R) -> R::Response {
        client.write(message).await.unwrap()
    }
    let (_daemon, client) = start().await;
    let key = || "jobs".to_owned();
    let set = v1::SetRequest {
        key: key(),
        content: Some(v1::set_request::Content::Text("1".into())),
        precondition: Some(v1::set_request::Precondition::Absent(true)),
        ..Default::default()
    };
    write(&client, set.clone()).await;
    assert_eq!(client.write(set.clone()).await.unwrap_err().code(), Code::FailedPrecondition);
    let batch = v1::BatchSetRequest { items: vec![set], ..Default::default() };
    let outcome = client.keys().batch_set(batch).await.unwrap().into_inner().results.remove(0).outcome;
    let Some(v1::batch_set_response::result::Outcome::Error(error)) = outcome else { panic!("{outcome:?}") };
    assert_eq!(item_error(&error).code(), Code::FailedPrecondition);

    let request_id = Some(request_id(&*system::runtime().entropy));
    let once = v1::IncrementRequest { key: key(), request_id, ..Default::default() };
    assert_eq!([write(&client, once.clone()).await.number, write(&client, once).await.number], [2, 2]);
    let touch = v1::TouchRequest { key: key(), ttl: Some(to_proto(MINUTE)), ..Default::default() };
    assert!(write(&client, touch).await.found);
    let delete = v1::DeleteRequest { key: key(), ..Default::default() };
    assert!(client.daemons().write(delete).await.unwrap().deleted);
}

#[tokio::test]
async fn exports_and_imports() {
    let (_daemon, client) = start().await;
    client.set("state", "paid").await.unwrap();
    let mut backup: BackupServiceClient<Connection> = client.daemons().backup();
    let export = v1::ExportRequest { key_prefix: Some("state".to_owned()), ..Default::default() };
    let mut stream = backup.export(export).await.unwrap().into_inner();
    let mut records = Vec::new();
    while let Some(response) = stream.message().await.unwrap() {
        records.extend(response.record);
    }
    client.set("state", "wrong").await.unwrap();
    backup.import(v1::ImportRequest { records, overwrite: true, ..Default::default() }).await.unwrap();
    assert_eq!(value(&client, "state").await, Some("paid".into()));
}

// --------------------------------------------------------------------------------
// Sessions

#[tokio::test]
async fn session_holds_a_lock() {
    let (_daemon, client) = start().await;
    let session = Session::over(client.daemons().connection(), &system::runtime()).await.unwrap();
    let name = || "report".to_owned();
    let acquire = v1::AcquireRequest { name: name(), ..Default::default() };
    let outcome = session.acquire(acquire, CALL_TIMEOUT).await.unwrap().outcome;
    let Some(v1::acquire_response::Outcome::Lease(lease)) = outcome else { panic!("{outcome:?}") };
    let extend = v1::ExtendRequest { name: name(), lease_id: lease.lease_id.clone(), ..Default::default() };
    let extended = session.extend(extend, CALL_TIMEOUT).await.unwrap().lease.unwrap();
    assert_eq!(extended.fencing_token, lease.fencing_token);
    let release = v1::ReleaseRequest { name: name(), lease_id: lease.lease_id, ..Default::default() };
    assert!(session.release(release, CALL_TIMEOUT).await.unwrap().released());
}

#[tokio::test]
async fn session_works_on_items() {
    let (_daemon, client) = start().await;
    let session: Session = Session::open(&client).await.unwrap().clone();
    let queue = || "mail".to_owned();
    let put = v1::PutRequest { queue: queue(), items: vec![item("1"), item("2")], ..Default::default() };
    assert_eq!(session.put(put, CALL_TIMEOUT).await.unwrap().results.len(), 2);
    let reserve = v1::ReserveRequest { queue: queue(), max_items: Some(2), ..Default::default() };
    let items = session.reserve(reserve, CALL_TIMEOUT).await.unwrap().items;
    let [first, second] = &items[..] else { panic!("{items:?}") };
    let beat: v1::session_answer::Beat = session.heartbeat(CALL_TIMEOUT).await.unwrap();
    assert_eq!((beat.extended, beat.failures.len()), (2, 0));

    let leases = vec![lease_of(first), lease_of(second)];
    let extend = v1::QueueServiceExtendRequest { queue: queue(), leases, ..Default::default() };
    assert_eq!(session.extend_items(extend, CALL_TIMEOUT).await.unwrap().results.len(), 2);
    let ack = v1::AckRequest { queue: queue(), leases: vec![lease_of(first)], ..Default::default() };
    session.ack(ack, CALL_TIMEOUT).await.unwrap();
    let nack = v1::ItemNack {
        id: second.id.clone(),
        lease_id: second.lease_id.clone(),
        delay: Some(to_proto(60 * MINUTE)),
        ..Default::default()
    };
    let nack = v1::NackRequest { queue: queue(), items: vec![nack], ..Default::default() };
    session.nack(nack, CALL_TIMEOUT).await.unwrap();
    assert_eq!(stored(&client, "mail", &first.id).await.state(), v1::ItemState::Done);
    assert_eq!(stored(&client, "mail", &second.id).await.state(), v1::ItemState::Delayed);
}
