//! A program that uses everything that the crate `majorityd_client` added in version 1fd34dd, with the
//! same types. It must compile, and run. The program for 6917baf has the rest.

use std::time::Duration;

use bytes::Bytes;
use majorityd_client::proto::v1;
use majorityd_client::proto::v1::backup_service_client::BackupServiceClient;
use majorityd_client::proto::v1::effect::{self, Effect};
use majorityd_client::{Client, Connection, LockOptions, Refused, ScheduleStub, Then, text, to_proto};
use tonic::{Code, Status};

const MINUTE: Duration = Duration::from_secs(60);

/// Runs the program with the daemon at `http://HOST:PORT`.
pub async fn run(endpoint: &str) {
    let client = Client::new([endpoint]).unwrap();
    use_effects(&client).await;
    use_result(&client).await;
    use_groups(&client).await;
    use_limits(&client).await;
    use_schedules(&client).await;
    use_backup(&client).await;
    use_text();
    for shared in [false, true] {
        let lock = client.lock("report", LockOptions { shared, ..LockOptions::default() }).await.unwrap();
        let is_exclusive: bool = lock.is_exclusive();
        assert_eq!((is_exclusive, lock.release().await), (!shared, true));
    }
}

fn item(id: &str, group: Option<&str>) -> v1::NewItem {
    v1::NewItem {
        id: Some(id.to_owned()),
        content: Some(v1::new_item::Content::Text(id.to_owned())),
        group: group.map(str::to_owned),
        ..v1::NewItem::default()
    }
}

async fn reserve(client: &Client, queue: &str) -> Vec<v1::ReservedItem> {
    let request = v1::ReserveRequest { queue: queue.to_owned(), max_items: Some(10), ..Default::default() };
    client.queues().reserve(request).await.unwrap().into_inner().items
}

async fn get(client: &Client, key: &str) -> Option<Bytes> {
    let answer = client.keys().get(v1::GetRequest { key: key.to_owned() }).await.unwrap();
    answer.into_inner().key_value.map(|found| found.value)
}

async fn use_effects(client: &Client) {
    client.put("charge", vec![item("order", None)]).await.unwrap();
    client.update("cart", |_| b"full".to_vec()).await.unwrap();
    let order = reserve(client, "charge").await.remove(0);
    let mail = Effect::Put(effect::Put { queue: "mail".to_owned(), item: Some(item("bill", Some("ann"))) });
    let then: Then = Then::default()
        .set("state", "paid")
        .increment("charged", 2_i64)
        .delete("cart")
        .put("ship", order.payload.clone())
        .effect(mail);
    let outcome: Result<v1::LeaseOutcome, Status> = client.ack_then("charge", &order, then.clone()).await;
    assert_eq!(outcome.unwrap(), v1::LeaseOutcome::Ok);

    let lease = v1::ItemLease { id: order.id, lease_id: order.lease_id };
    let again: v1::AckThenRequest = then.request("charge", lease);
    let answer: v1::AckThenResponse = client.queues().ack_then(again).await.unwrap().into_inner();
    assert_eq!(answer.outcome(), v1::LeaseOutcome::AlreadyDone);
    let keys = [get(client, "state").await, get(client, "charged").await, get(client, "cart").await];
    assert_eq!(keys, [Some("paid".into()), Some("2".into()), None]);
    assert_eq!((reserve(client, "ship").await.len(), reserve(client, "mail").await.len()), (1, 1));
}

async fn use_result(client: &Client) {
    client.put("length", vec![item("question", None)]).await.unwrap();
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
        let item: Result<v1::Item, Status> = client.wait_for_item("length", "question", MINUTE).await;
        let item = item.unwrap();
        assert_eq!((item.state(), item.result), (v1::ItemState::Done, Some(Bytes::from("8"))));
    };
    client.work("length", 1, handler, answered).await.unwrap();
}

async fn use_groups(client: &Client) {
    client.put("events", vec![item("ordered", Some("7")), item("paid", Some("7"))]).await.unwrap();
    let get = v1::GetItemRequest { queue: "events".to_owned(), id: "paid".to_owned() };
    let second = client.queues().get_item(get).await.unwrap().into_inner().item.unwrap();
    assert_eq!((second.state(), second.group.as_deref()), (v1::ItemState::Blocked, Some("7")));
    for id in ["ordered", "paid"] {
        let items = reserve(client, "events").await;
        let [item] = &items[..] else { panic!("{items:?}") };
        assert_eq!((item.id.as_str(), item.group.as_deref()), (id, Some("7")));
        client.ack_then("events", item, Then::default()).await.unwrap();
    }
}

async fn use_limits(client: &Client) {
    let configure = v1::ConfigureQueueRequest {
        queue: "limited".to_owned(),
        max_in_flight: Some(1_u32),
        rate_limit: Some(600_u32),
        rate_period: Some(to_proto(MINUTE)),
        idle_expiry: Some(to_proto(60 * MINUTE)),
        ..Default::default()
    };
    client.queues().configure_queue(configure).await.unwrap();
    client.put("limited", vec![item("1", None), item("2", None)]).await.unwrap();
    assert_eq!((reserve(client, "limited").await.len(), reserve(client, "limited").await.len()), (1, 0));
}

async fn use_schedules(client: &Client) {
    let (mut schedules, _): (ScheduleStub, ScheduleStub) = (client.schedules(), client.daemons().schedules());
    let name = || "nightly".to_owned();
    let put = v1::PutScheduleRequest {
        name: name(),
        queue: "reports".to_owned(),
        item: Some(v1::NewItem { id: None, ..item("report", None) }),
        cron: "0 3 * * *".to_owned(),
        zone: "Europe/Berlin".to_owned(),
        skip_missed: true,
        ..Default::default()
    };
    let schedule: v1::Schedule = schedules.put_schedule(put).await.unwrap().into_inner().schedule.unwrap();
    assert_eq!((schedule.next_times.len(), schedule.next_local_times.len()), (5, 5));
    let paused = schedules.pause_schedule(v1::PauseScheduleRequest { name: name() }).await.unwrap();
    assert!(paused.into_inner().schedule.unwrap().paused);
    let id: String =
        schedules.run_schedule(v1::RunScheduleRequest { name: name() }).await.unwrap().into_inner().id;
    assert!(reserve(client, "reports").await.iter().any(|item| item.id == id && item.payload == "report"));
    schedules.resume_schedule(v1::ResumeScheduleRequest { name: name() }).await.unwrap();
    let listed = schedules.list_schedules(v1::ListSchedulesRequest::default()).await.unwrap();
    assert_eq!(listed.into_inner().schedules.len(), 1);
    schedules.delete_schedule(v1::DeleteScheduleRequest { name: name() }).await.unwrap();
    let missing = schedules.get_schedule(v1::GetScheduleRequest { name: name() }).await.unwrap_err();
    assert_eq!(missing.code(), Code::NotFound);
}

async fn use_backup(client: &Client) {
    let mut backup: BackupServiceClient<Connection> = client.daemons().backup();
    let export = v1::ExportRequest { key_prefix: Some("state".to_owned()), ..Default::default() };
    let mut stream = backup.export(export).await.unwrap().into_inner();
    let (mut records, mut is_complete) = (Vec::<v1::BackupRecord>::new(), false);
    while let Some(response) = stream.message().await.unwrap() {
        records.extend(response.record);
        is_complete = response.last;
    }
    assert!(is_complete);
    client.update("state", |_| b"wrong".to_vec()).await.unwrap();
    let mut import = v1::ImportRequest { records, ..Default::default() };
    let kept: v1::ImportResponse = backup.import(import.clone()).await.unwrap().into_inner();
    assert_eq!((kept.existing, kept.expired), (1_u64, 0_u64));
    import.overwrite = true;
    let replaced = backup.import(import).await.unwrap().into_inner();
    assert_eq!((replaced.stored, get(client, "state").await), (kept.stored + 1, Some("paid".into())));
}

fn use_text() {
    let mark: &[u8] = text::BYTE_ORDER_MARK;
    let normal: Vec<u8> = text::normalize(&[mark, b"a\r\n"].concat());
    let decoded: Result<String, &'static str> = text::decode(&normal);
    assert_eq!(text::only_line(&decoded.unwrap()), Some("a"));
    let read: std::io::Result<String> = text::read(std::path::Path::new(""));
    read.unwrap_err();
}
