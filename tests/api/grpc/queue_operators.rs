//! Operating queues: counts, settings, dead items, and removal.

use std::time::Duration;

use majorityd::proto::v1;
use majorityd::proto::v1::{ItemState, LeaseOutcome};
use tonic::{Code, Status};

use super::queue::*;
use super::stage::*;

pub async fn get(client: &mut QueueClient, queue: &str) -> Result<v1::Queue, Status> {
    let request = v1::GetQueueRequest { queue: queue.to_owned() };
    within(client.get_queue(request)).await.map(|answer| answer.into_inner().queue.expect("always there"))
}

/// Reads a queue until it has these numbers of ready, delayed, leased, dead and done items. Counts
/// are approximate until every node has the latest changes.
#[track_caller]
pub fn until_counts(
    client: &QueueClient,
    queue: &str,
    counts: [u64; 5],
) -> impl Future<Output = v1::Queue> + use<> {
    let mut client = client.clone();
    let queue = queue.to_owned();
    within(async move {
        loop {
            let shown = get(&mut client, &queue).await.unwrap();
            if [shown.ready, shown.delayed, shown.leased, shown.dead, shown.done] == counts {
                return shown;
            }
            pause().await;
        }
    })
}

async fn configure(client: &mut QueueClient, request: v1::ConfigureQueueRequest) -> v1::QueueSettings {
    let answer = within(client.configure_queue(request)).await.unwrap();
    answer.into_inner().settings.expect("always there")
}

fn configuring(queue: &str) -> v1::ConfigureQueueRequest {
    v1::ConfigureQueueRequest { queue: queue.to_owned(), ..Default::default() }
}

fn listing(queue: &str, state: ItemState) -> v1::ListItemsRequest {
    v1::ListItemsRequest { queue: queue.to_owned(), state: state.into(), ..Default::default() }
}

/// All items in a state, from all pages.
async fn list(client: &mut QueueClient, state: ItemState, page_size: i32) -> Vec<v1::Item> {
    let mut found = Vec::new();
    let mut token = String::new();
    loop {
        let request = v1::ListItemsRequest { page_size, page_token: token, ..listing("mail", state) };
        let page = within(client.list_items(request)).await.unwrap().into_inner();
        assert!(page.items.len() <= page_size as usize);
        found.extend(page.items);
        token = page.next_page_token;
        if token.is_empty() {
            return found;
        }
    }
}

async fn redrive(client: &mut QueueClient, queue: &str, ids: &[&str]) -> Result<u64, Status> {
    let ids: Vec<_> = ids.iter().map(|id| (*id).to_owned()).collect();
    let request = v1::RedriveRequest { queue: queue.to_owned(), all: ids.is_empty(), ids };
    within(client.redrive(request)).await.map(|answer| answer.into_inner().redriven)
}

pub async fn purge(client: &mut QueueClient, queue: &str, states: &[ItemState]) -> Result<u64, Status> {
    let states = states.iter().map(|state| i32::from(*state)).collect();
    let request = v1::PurgeRequest { queue: queue.to_owned(), states, ..Default::default() };
    within(client.purge(request)).await.map(|answer| answer.into_inner().purged)
}

async fn delete(client: &mut QueueClient, queue: &str) -> Result<u64, Status> {
    let request = v1::DeleteQueueRequest { queue: queue.to_owned(), ..Default::default() };
    within(client.delete_queue(request)).await.map(|answer| answer.into_inner().items)
}

#[track_caller]
fn not_found<T: std::fmt::Debug>(answer: Result<T, Status>, why: &str) -> Status {
    let status = answer.expect_err(why);
    assert_eq!((status.code(), reason(&status).as_str()), (Code::NotFound, why), "{status:?}");
    status
}

/// Puts these items into a queue that permits one attempt, and lets them fail.
async fn bury(client: &mut QueueClient, items: &[&str]) {
    configure(client, v1::ConfigureQueueRequest { max_attempts: Some(1), ..configuring("mail") }).await;
    put(client, "mail", items.iter().map(|id| item(id, "body")).collect()).await;
    let leased = reserve(client, reserving("mail", 1_000)).await;
    assert_eq!(leased.len(), items.len());
    let nacks = leased.iter().map(|item| nack_of(item, None)).collect();
    assert!(nack(client, "mail", nacks).await.iter().all(|outcome| *outcome == LeaseOutcome::Buried));
}

#[tokio::test]
async fn queue_reports_item_counts_by_state() {
    let (_cluster, _served, [mut one, two]) = queue_pair().await;
    configure(&mut one, v1::ConfigureQueueRequest { max_attempts: Some(1), ..configuring("mail") }).await;
    let shown = until_counts(&two, "mail", [0; 5]).await;
    assert_eq!((shown.name.as_str(), shown.oldest_ready_age), ("mail", None));
    put(&mut one, "mail", ["a", "b", "c", "d", "e"].map(|id| item(id, "x")).into()).await;
    let later = v1::NewItem { delay: seconds(3_600), ..item("later", "x") };
    put(&mut one, "mail", vec![later]).await;
    let shown = until_counts(&two, "mail", [5, 1, 0, 0, 0]).await;
    assert!(shown.oldest_ready_age.is_some());
    let leased = reserve(&mut one, reserving("mail", 3)).await;
    until_counts(&two, "mail", [2, 1, 3, 0, 0]).await;
    ack(&mut one, "mail", &leased[0]).await;
    nack(&mut one, "mail", vec![nack_of(&leased[1], None)]).await;
    until_counts(&two, "mail", [2, 1, 1, 1, 1]).await;
}

#[tokio::test]
async fn queue_settings_apply_at_every_daemon() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    not_found(get(&mut two, "mail").await, "NO_SUCH_QUEUE");
    let made = configure(&mut one, configuring("mail")).await;
    let defaults = v1::QueueSettings {
        lease_ttl: seconds(30),
        max_attempts: 10,
        backoff_min: seconds(1),
        backoff_max: seconds(300),
        max_items: 0,
        done_retention: seconds(60),
        paused: false,
        ..Default::default()
    };
    assert_eq!(made, defaults);
    let asked = v1::ConfigureQueueRequest {
        lease_ttl: seconds(20),
        max_items: Some(7),
        done_retention: seconds(0),
        ..configuring("mail")
    };
    let changed =
        v1::QueueSettings { lease_ttl: seconds(20), max_items: 7, done_retention: seconds(0), ..defaults };
    assert_eq!(configure(&mut one, asked).await, changed);
    let more = v1::ConfigureQueueRequest { max_attempts: Some(0), ..configuring("mail") };
    let changed = v1::QueueSettings { max_attempts: 0, ..changed };
    assert_eq!(configure(&mut two, more).await, changed);
    assert_eq!(get(&mut one, "mail").await.unwrap().settings, Some(changed));

    // Daemons use new settings within some seconds.
    put(&mut one, "mail", vec![item("a", "x")]).await;
    within(async {
        loop {
            let asked = v1::ReserveRequest { queue: "mail".to_owned(), ..Default::default() };
            let items = reserve(&mut two, patiently(asked)).await;
            if length(&items[0].ttl) == Duration::from_secs(20) {
                return;
            }
            nack(&mut two, "mail", vec![nack_of(&items[0], seconds(0))]).await;
        }
    })
    .await;
}

#[tokio::test]
async fn full_queue_accepts_items_after_acks() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    configure(&mut one, v1::ConfigureQueueRequest { max_items: Some(2), ..configuring("mail") }).await;
    put(&mut one, "mail", vec![item("a", "x")]).await;
    put(&mut one, "mail", vec![item("b", "x")]).await;
    until_counts(&one, "mail", [2, 0, 0, 0, 0]).await;
    let full = (i32::from(Code::ResourceExhausted), "QUEUE_FULL".to_owned());
    assert_eq!(not_put(&mut one, "mail", item("c", "x")).await, full);
    // Leased items still count.
    let leased = next(&mut two, "mail").await;
    assert_eq!(not_put(&mut one, "mail", item("c", "x")).await, full);
    ack(&mut two, "mail", &leased).await;
    until_counts(&one, "mail", [1, 0, 0, 0, 1]).await;
    let put = put(&mut one, "mail", vec![item("c", "x")]).await;
    assert!(!put[0].duplicate);
}

#[tokio::test]
async fn dead_items_can_be_redriven() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    bury(&mut one, &["a", "b", "c", "d", "e"]).await;
    assert_eq!(reserve(&mut two, reserving("mail", 10)).await, []);
    until_counts(&two, "mail", [0, 0, 0, 5, 0]).await;
    for page_size in [1, 2, 5, 500] {
        let found = list(&mut two, ItemState::Dead, page_size).await;
        let names: Vec<&str> = found.iter().map(|item| item.id.as_str()).collect();
        assert_eq!(names, ["a", "b", "c", "d", "e"], "pages of {page_size}");
        for item in found {
            assert_eq!((item.state(), item.attempts, item.payload.len()), (ItemState::Dead, 1, 0));
            assert_eq!(item.reason, "broke");
        }
    }
    let shown = read(&mut one, "mail", "a").await.unwrap();
    assert_eq!((shown.state(), shown.payload.as_ref()), (ItemState::Dead, &b"body"[..]));
    assert!(put(&mut one, "mail", vec![item("a", "other")]).await[0].duplicate, "the dead item still exists");

    assert_eq!(redrive(&mut two, "mail", &["b", "nothing", "b"]).await.unwrap(), 1);
    let again = next(&mut one, "mail").await;
    assert_eq!((again.id.as_str(), again.attempt), ("b", 1));
    assert_eq!(redrive(&mut two, "mail", &["b"]).await.unwrap(), 0, "a leased item can't be redriven");
    assert_eq!(redrive(&mut two, "mail", &[]).await.unwrap(), 4);
    assert_eq!(redrive(&mut two, "mail", &[]).await.unwrap(), 0);
    assert_eq!(ids(&reserve(&mut one, reserving("mail", 10)).await), ["a", "c", "d", "e"]);
    assert_eq!(list(&mut one, ItemState::Dead, 10).await, []);
}

/// No client nacks the item, because its consumer has died.
#[tokio::test]
async fn item_is_dead_after_its_last_lease_expires() {
    let (cluster, _served, [mut one, two]) = queue_pair().await;
    configure(&mut one, v1::ConfigureQueueRequest { max_attempts: Some(1), ..configuring("mail") }).await;
    put(&mut one, "mail", vec![item("a", "x")]).await;
    next(&mut one, "mail").await;
    let waiter = waiting_for_one(&two, "mail");
    cluster.advance(PAST_EVERY_LEASE);
    put(&mut one, "mail", vec![item("b", "x")]).await;
    assert_eq!(within(waiter).await.unwrap().id, "b");
    let state = within(async {
        loop {
            let state = read(&mut one, "mail", "a").await.unwrap().state();
            if state != ItemState::Leased {
                return state;
            }
            pause().await;
        }
    });
    assert_eq!(state.await, ItemState::Dead);
}

#[tokio::test]
async fn purged_items_count_as_done() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    let delayed = v1::NewItem { delay: seconds(3_600), ..item("delayed", "x") };
    put(&mut one, "mail", vec![item("leased", "x"), item("ready", "x"), delayed]).await;
    let leased = next(&mut one, "mail").await;
    until_counts(&two, "mail", [1, 1, 1, 0, 0]).await;
    assert_eq!(purge(&mut two, "mail", &[ItemState::Dead]).await.unwrap(), 0);
    assert_eq!(purge(&mut two, "mail", &[ItemState::Delayed]).await.unwrap(), 1);
    assert_eq!(read(&mut one, "mail", "delayed").await.unwrap().state(), ItemState::Done);
    assert_eq!(read(&mut one, "mail", "ready").await.unwrap().state(), ItemState::Ready);
    let states = [ItemState::Ready, ItemState::Leased];
    assert_eq!(purge(&mut two, "mail", &states).await.unwrap(), 2);
    assert_eq!(ack(&mut one, "mail", &leased).await, LeaseOutcome::AlreadyDone);
    assert!(put(&mut one, "mail", vec![item("ready", "x")]).await[0].duplicate);
    until_counts(&two, "mail", [0, 0, 0, 0, 3]).await;
}

#[tokio::test]
async fn deleted_queue_loses_all_items() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    bury(&mut one, &["dead"]).await;
    put(&mut one, "mail", vec![item("ready", "x"), item("leased", "x")]).await;
    until_counts(&two, "mail", [2, 0, 0, 1, 0]).await;
    assert_eq!(delete(&mut two, "mail").await.unwrap(), 3);
    let status = not_found(get(&mut one, "mail").await, "NO_SUCH_QUEUE");
    assert_eq!(metadata(&status, "queue"), "mail");
    for queue in ["mail", "never"] {
        not_found(within(one.list_items(listing(queue, ItemState::Dead))).await, "NO_SUCH_QUEUE");
        let pause = v1::PauseQueueRequest { queue: queue.to_owned() };
        not_found(within(one.pause_queue(pause)).await, "NO_SUCH_QUEUE");
        let resume = v1::ResumeQueueRequest { queue: queue.to_owned() };
        not_found(within(one.resume_queue(resume)).await, "NO_SUCH_QUEUE");
        not_found(redrive(&mut one, queue, &[]).await, "NO_SUCH_QUEUE");
        not_found(redrive(&mut one, queue, &["dead"]).await, "NO_SUCH_QUEUE");
        not_found(purge(&mut one, queue, &[ItemState::Ready]).await, "NO_SUCH_QUEUE");
        not_found(delete(&mut one, queue).await, "NO_SUCH_QUEUE");
        let status = not_found(read(&mut one, queue, "never").await, "NO_SUCH_ITEM");
        assert_eq!(
            (metadata(&status, "queue"), metadata(&status, "id")),
            (queue.to_owned(), "never".to_owned())
        );
        assert_eq!(reserve(&mut one, reserving(queue, 1)).await, []);
    }
    // The next put creates the queue again, with default settings.
    assert!(!put(&mut one, "mail", vec![item("new", "x")]).await[0].duplicate);
    let settings = get(&mut two, "mail").await.unwrap().settings.expect("always there");
    assert_eq!(settings.max_attempts, 10);
}

#[tokio::test]
async fn queue_pages_are_sorted_by_name() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    let names = ["a/1", "a/2", "a/3", "b", "k:", "ü"];
    for name in names {
        put(&mut one, name, vec![item("i", "x")]).await;
    }
    let mut list = async |prefix: &str, page_size: i32| {
        let mut found: Vec<v1::Queue> = Vec::new();
        let mut page_token = String::new();
        loop {
            let request = v1::ListQueuesRequest { prefix: prefix.to_owned(), page_size, page_token };
            let page = within(two.list_queues(request)).await.unwrap().into_inner();
            found.extend(page.queues);
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return found;
            }
        }
    };
    for page_size in [1, 2, 0] {
        let found = list("", page_size).await;
        let found: Vec<&str> = found.iter().map(|queue| queue.name.as_str()).collect();
        assert_eq!(found, names, "pages of {page_size}");
    }
    let found = list("a/", 2).await;
    assert_eq!(found.len(), 3);
    assert!(found.iter().all(|queue| queue.settings.is_some() && queue.name.starts_with("a/")));
    assert_eq!(list("c", 0).await, []);
}

/// Names of queues and items with a special meaning in Lua, Redis, MessagePack or glob patterns
/// work like others.
#[tokio::test]
async fn special_characters_in_names_are_harmless() {
    let (_cluster, served, mut client) = queue_alone().await;
    let long = "ü".repeat(256);
    let mut names = [&ODD_NAMES[..], &[&long]].concat();
    names.sort_unstable();
    for queue in &names {
        put(&mut client, queue, names.iter().map(|id| item(id, id)).collect()).await;
    }
    let mut keys = served.kv().await;
    for queue in &names {
        let found = reserve(&mut client, reserving(queue, 100)).await;
        assert_eq!(ids(&found), names, "{queue}");
        assert!(found.iter().all(|item| item.payload == item.id));
        let leases = found.iter().map(lease_of).collect();
        assert_eq!(ack_all(&mut client, queue, leases).await, vec![LeaseOutcome::Ok; names.len()]);
        assert_eq!(read(&mut client, queue, queue).await.unwrap().state(), ItemState::Done);
        assert_eq!(super::kv::read(&mut keys, queue).await, None, "a key is another thing");
    }
    let listed = within(client.list_queues(v1::ListQueuesRequest::default())).await.unwrap().into_inner();
    let listed: Vec<&str> = listed.queues.iter().map(|queue| queue.name.as_str()).collect();
    assert_eq!(listed, names);
}

/// Whether an item was changed and its state after the call, or the error.
type Edited = Result<(bool, ItemState), String>;

/// Ids and results.
fn results(results: Vec<v1::ItemResult>) -> Vec<(String, Edited)> {
    use v1::item_result::Result as Sent;
    let result = |result| match result {
        Some(Sent::Found(found)) => Ok((found.changed, found.state())),
        Some(Sent::Error(error)) => Err(error.message),
        None => panic!("always there"),
    };
    results.into_iter().map(|one| (one.id, result(one.result))).collect()
}

#[tokio::test]
async fn items_are_listed_by_state() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    let delayed = |id: &str, hours: i64| v1::NewItem { delay: seconds(3_600 * hours), ..item(id, "later") };
    let soon = ["i1", "i2", "i3", "i4", "i5"].map(|id| item(id, "now"));
    put(&mut one, "mail", soon.into()).await;
    // Those that were put last are due first.
    let later: Vec<_> = (1..=7_i64).map(|n| delayed(&format!("d{n}"), 10 - n)).collect();
    put(&mut one, "mail", later).await;
    reserve(&mut one, reserving("mail", 2)).await;
    until_counts(&two, "mail", [3, 7, 2, 0, 0]).await;
    let ids = |items: Vec<v1::Item>| items.into_iter().map(|item| item.id).collect::<Vec<_>>();
    for page_size in [1, 2, 3, 100] {
        assert_eq!(ids(list(&mut two, ItemState::Ready, page_size).await), ["i3", "i4", "i5"]);
        let delayed = ids(list(&mut two, ItemState::Delayed, page_size).await);
        assert_eq!(delayed, ["d7", "d6", "d5", "d4", "d3", "d2", "d1"], "pages of {page_size}");
        assert_eq!(ids(list(&mut two, ItemState::Leased, page_size).await).len(), 2);
    }
    let with_payloads = v1::ListItemsRequest { with_payloads: true, ..listing("mail", ItemState::Ready) };
    let page = within(two.list_items(with_payloads)).await.unwrap().into_inner();
    assert!(page.items.iter().all(|item| item.payload.as_ref() == b"now"));
}

#[tokio::test]
async fn paused_queue_keeps_its_items() {
    let (_cluster, _served, [mut one, two]) = queue_pair().await;
    put(&mut one, "mail", vec![item("a", "x"), item("b", "x")]).await;
    let held = next(&mut one, "mail").await;
    for _ in 0..2 {
        let pause = v1::PauseQueueRequest { queue: "mail".to_owned() };
        within(one.pause_queue(pause)).await.unwrap();
    }
    assert!(get(&mut one, "mail").await.unwrap().settings.unwrap().paused);
    assert_eq!(
        reserve(&mut one, reserving("mail", 1)).await,
        [],
        "an item is ready, but the queue is paused"
    );
    assert_eq!(ack(&mut one, "mail", &held).await, LeaseOutcome::Ok);
    let waiter = waiting_for_one(&two, "mail");
    put(&mut one, "mail", vec![item("c", "x")]).await;
    assert_eq!(reserve(&mut one, reserving("mail", 1)).await, []);
    let resume = v1::ResumeQueueRequest { queue: "mail".to_owned() };
    within(one.resume_queue(resume)).await.unwrap();
    // The other daemon may have read its settings before the pause, so either can get the first.
    let mut got = [within(waiter).await.unwrap().id, next(&mut one, "mail").await.id];
    got.sort();
    assert_eq!(got, ["b", "c"]);
}

#[tokio::test]
async fn items_can_be_cancelled_and_rescheduled() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    let later = v1::NewItem { delay: seconds(3_600), ..item("later", "x") };
    put(&mut one, "mail", vec![item("leased", "x"), item("ready", "x"), later]).await;
    let leased = next(&mut one, "mail").await;
    let reschedule = |ids: &[&str], delay| v1::RescheduleRequest {
        queue: "mail".to_owned(),
        ids: ids.iter().map(|id| (*id).to_owned()).collect(),
        delay,
    };
    let all = ["leased", "ready", "later", "none"];
    let answer = within(two.reschedule(reschedule(&all, seconds(60)))).await.unwrap().into_inner();
    let [leased_is, ready_is, later_is, none] = <[_; 4]>::try_from(results(answer.results)).unwrap();
    assert_eq!(leased_is, ("leased".to_owned(), Ok((false, ItemState::Leased))));
    assert_eq!((ready_is.1, later_is.1), (Ok((true, ItemState::Delayed)), Ok((true, ItemState::Delayed))));
    assert!(none.1.is_err_and(|why| why.contains("none")), "there is no such item");
    within(two.reschedule(reschedule(&["later"], None))).await.unwrap();
    assert_eq!(next(&mut one, "mail").await.id, "later");

    let cancel = |ids: &[&str], even_if_leased| v1::CancelRequest {
        queue: "mail".to_owned(),
        ids: ids.iter().map(|id| (*id).to_owned()).collect(),
        even_if_leased,
        forget_ids: false,
    };
    let answer = within(two.cancel(cancel(&["leased", "ready"], false))).await.unwrap().into_inner();
    let found: Vec<_> = results(answer.results).into_iter().map(|(_, result)| result).collect();
    assert_eq!(found, [Ok((false, ItemState::Leased)), Ok((true, ItemState::Done))]);
    within(two.cancel(cancel(&["leased"], true))).await.unwrap();
    assert_eq!(ack(&mut one, "mail", &leased).await, LeaseOutcome::AlreadyDone);
}

#[tokio::test]
async fn put_says_that_its_id_was_removed_until_that_is_forgotten() {
    let (_cluster, _served, [mut one, mut two]) = queue_pair().await;
    let items = || vec![item("plain", "x"), v1::NewItem { group: Some("g".into()), ..item("grouped", "x") }];
    let cancelled = Some(v1::ItemEnding::Cancelled.into());
    put(&mut one, "mail", items()).await;
    for (forget_ids, expected) in [(false, (true, cancelled)), (true, (false, None)), (true, (false, None))] {
        let ids = vec!["plain".into(), "grouped".into()];
        let cancel = v1::CancelRequest { queue: "mail".into(), ids, forget_ids, ..Default::default() };
        within(two.cancel(cancel)).await.unwrap();
        for answer in put(&mut one, "mail", items()).await {
            assert_eq!((answer.duplicate, answer.ending), expected, "{}", answer.id);
        }
    }
}

#[tokio::test]
async fn expired_item_is_not_delivered() {
    let (cluster, _served, [mut one, two]) = queue_pair().await;
    let brief = v1::NewItem { expires_after: seconds(60), ..item("brief", "x") };
    put(&mut one, "mail", vec![brief]).await;
    assert!(read(&mut one, "mail", "brief").await.unwrap().expires_in.is_some());
    cluster.advance(PAST_EVERY_LEASE);
    let waiter = waiting_for_one(&two, "mail");
    put(&mut one, "mail", vec![item("lasting", "x")]).await;
    assert_eq!(within(waiter).await.unwrap().id, "lasting");
}

/// The client refuses messages above 4 MiB.
#[tokio::test]
async fn pages_of_large_items_are_accepted() {
    let (_cluster, _served, [mut client, _]) = queue_pair().await;
    let large = v1::NewItem {
        content: Some(v1::new_item::Content::Payload(vec![7; 5_600].into())),
        attributes: [("a".to_owned(), "x".repeat(4_095))].into(),
        ..Default::default()
    };
    for _ in 0..2 {
        put(&mut client, "mail", vec![large.clone(); 250]).await;
    }
    let mut request =
        v1::ListItemsRequest { page_size: 500, with_payloads: true, ..listing("mail", ItemState::Ready) };
    let mut found = 0;
    loop {
        let page = within(client.list_items(request.clone())).await.unwrap().into_inner();
        found += page.items.len();
        if page.next_page_token.is_empty() {
            break;
        }
        request.page_token = page.next_page_token;
    }
    assert_eq!(found, 500);
}

#[tokio::test]
async fn only_forget_ids_ends_the_retention() {
    let (_cluster, _served, [mut client, _]) = queue_pair().await;
    let keep = v1::ConfigureQueueRequest { done_retention: seconds(3_600), ..configuring("mail") };
    configure(&mut client, keep).await;
    let items = |ids: &[&str]| ids.iter().map(|id| item(id, "x")).collect();
    put(&mut client, "mail", items(&["a", "b"])).await;
    purge(&mut client, "mail", &[ItemState::Ready]).await.unwrap();
    put(&mut client, "mail", items(&["a", "c"])).await;
    until_counts(&client, "mail", [1, 0, 0, 0, 2]).await;

    let request = v1::PurgeRequest {
        queue: "mail".to_owned(),
        states: vec![ItemState::Ready.into()],
        forget_ids: true,
    };
    let answer = within(client.purge(request)).await.unwrap().into_inner();
    assert_eq!((answer.purged, answer.forgotten), (1, Some(2)));
    put(&mut client, "mail", items(&["a", "b", "c"])).await;
    assert_eq!(purge(&mut client, "mail", &[ItemState::Ready]).await.unwrap(), 3);

    delete(&mut client, "mail").await.unwrap();
    let request = v1::DeleteQueueRequest { queue: "mail".to_owned(), forget_ids: true };
    assert_eq!(within(client.delete_queue(request.clone())).await.unwrap().into_inner().forgotten, Some(3));
    not_found(within(client.delete_queue(request)).await, "NO_SUCH_QUEUE");
}
