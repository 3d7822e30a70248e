//! Operations on many keys: BatchGet, BatchSet, ListKeys.

use majorityd::proto::v1;
use majorityd::proto::v1::batch_get_response::entry::Outcome as Got;
use majorityd::proto::v1::batch_set_response::result::Outcome as Done;
use majorityd::proto::v1::set_request::{Content, Precondition};
use prost::Message;
use tonic::Code;
use tonic_types::RpcStatusExt;

use super::kv::*;
use super::stage::*;

/// Default limit of gRPC clients for the size of a message.
const ANSWER_BYTES_MAX: usize = 4 << 20;

async fn batch_set(client: &mut KvClient, items: Vec<v1::SetRequest>) -> Vec<Done> {
    let answer = within(client.batch_set(v1::BatchSetRequest { items })).await.unwrap().into_inner();
    answer.results.into_iter().map(|result| result.outcome.expect("set")).collect()
}

async fn batch_get(client: &mut KvClient, keys: &[&str]) -> Vec<Got> {
    let keys = keys.iter().map(|key| (*key).to_owned()).collect();
    let answer = within(client.batch_get(v1::BatchGetRequest { keys })).await.unwrap().into_inner();
    assert!(answer.encoded_len() < ANSWER_BYTES_MAX);
    answer.entries.into_iter().map(|entry| entry.outcome.expect("set")).collect()
}

fn reason_in(error: &tonic_types::Status) -> String {
    error.get_error_details().error_info().expect("ErrorInfo").reason.clone()
}

#[tokio::test]
async fn batch_items_succeed_or_fail_separately() {
    let (_cluster, _served, [mut one, mut two]) = kv_pair().await;
    let before = set(&mut one, setting("b", "before")).await;
    let absent =
        |key| v1::SetRequest { precondition: Some(Precondition::Absent(true)), ..setting(key, "new") };
    let named = v1::SetRequest { request_id: request_id(1), ..setting("c", "new") };
    let items = vec![absent("a"), absent("b"), named];
    let results = batch_set(&mut one, items.clone()).await;
    assert!(matches!((&results[0], &results[2]), (Done::Set(_), Done::Set(_))), "{results:?}");
    let Done::Error(error) = &results[1] else { panic!("{results:?}") };
    assert_eq!(
        (error.code, reason_in(error).as_str()),
        (Code::FailedPrecondition.into(), "PRECONDITION_FAILED")
    );
    let details = error.get_error_details();
    assert_eq!(details.error_info().unwrap().metadata["current_version"], before.to_string());

    let again = batch_set(&mut two, items).await;
    assert!(matches!((&again[0], &again[1]), (Done::Error(_), Done::Error(_))), "{again:?}");
    assert!(matches!(&again[2], Done::Set(set) if set.repeated), "{again:?}");

    let entries = batch_get(&mut two, &["c", "nothing", "b", "a", "c"]).await;
    let values = entries.iter().map(|entry| match entry {
        Got::KeyValue(found) => String::from_utf8(found.value.to_vec()).unwrap(),
        Got::Absent(_) => "-".to_owned(),
        Got::Error(error) => panic!("{error:?}"),
    });
    assert_eq!(values.collect::<Vec<_>>(), ["new", "-", "before", "new", "new"]);
    assert!(batch_get(&mut one, &[]).await.is_empty() && batch_set(&mut one, vec![]).await.is_empty());
}

#[tokio::test]
async fn batch_without_quorum_fails_for_every_key() {
    let cluster = Cluster::new();
    let served = cluster.daemon_behind_network().await;
    let mut client = served.kv().await;
    set(&mut client, setting("a", "x")).await;
    cluster.set_network(&[0, 1], Network::Cut);
    for entry in batch_get(&mut client, &["a", "b"]).await {
        let Got::Error(error) = entry else { panic!("{entry:?}") };
        assert_eq!((error.code, reason_in(&error).as_str()), (Code::Unavailable.into(), "NO_QUORUM"));
    }
    for result in batch_set(&mut client, vec![setting("a", "y"), setting("b", "y")]).await {
        let Done::Error(error) = result else { panic!("{result:?}") };
        assert_eq!((error.code, reason_in(&error).as_str()), (Code::Unavailable.into(), "NO_QUORUM"));
    }
    cluster.set_network(&[0, 1], Network::Whole);
    assert_eq!(text(&mut client, "a").await.as_deref(), Some("x"));
}

/// All pages of a list. Each must fit into the limit of a client.
async fn list(client: &mut KvClient, prefix: &str, page_size: i32, with_values: bool) -> Vec<v1::KeyValue> {
    let mut listed = Vec::new();
    let mut page_token = String::new();
    loop {
        let prefix = prefix.to_owned();
        let request = v1::ListKeysRequest { prefix, page_size, page_token, with_values };
        let page = within(client.list_keys(request)).await.unwrap().into_inner();
        assert!(page.encoded_len() < ANSWER_BYTES_MAX);
        let most = if page_size == 0 { 100 } else { page_size.min(1_000) };
        assert!(page.keys.len() <= most as usize);
        listed.extend(page.keys);
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return listed;
        }
    }
}

#[tokio::test]
async fn large_batch_reads_are_split() {
    let (_cluster, _served, [mut one, mut two]) = kv_pair().await;
    let names: Vec<String> = (0..7).map(|number| format!("large/{number}")).collect();
    for (name, fill) in names.iter().zip(0..) {
        let content = Some(Content::Value(vec![fill; 1 << 20].into()));
        set(&mut one, v1::SetRequest { content, ..setting(name, "") }).await;
    }
    let whole = |listed: &[v1::KeyValue]| {
        listed.iter().zip(0..).all(|(found, fill)| found.value == vec![fill; 1 << 20])
    };
    let listed = list(&mut two, "large/", 0, true).await;
    assert_eq!(listed.iter().map(|found| &found.key).collect::<Vec<_>>(), names.iter().collect::<Vec<_>>());
    assert!(whole(&listed));
    let bare = list(&mut two, "large/", 0, false).await;
    assert!(bare.len() == 7 && bare.iter().all(|found| found.value.is_empty() && found.version > 0));

    let mut left: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut found = Vec::new();
    while !left.is_empty() {
        let entries = batch_get(&mut two, &left).await;
        let full = entries.iter().position(|entry| matches!(entry, Got::Error(_))).unwrap_or(left.len());
        assert!(full > 0, "every answer has something");
        for entry in &entries[full..] {
            let Got::Error(error) = entry else { panic!("nothing after what did not fit") };
            assert_eq!(
                (error.code, reason_in(error).as_str()),
                (Code::ResourceExhausted.into(), "ANSWER_FULL")
            );
        }
        found.extend(entries.into_iter().take(full).filter_map(|entry| match entry {
            Got::KeyValue(found) => Some(found),
            Got::Absent(_) | Got::Error(_) => None,
        }));
        left.drain(..full);
    }
    assert!(found.len() == 7 && whole(&found));

    // Four values fit into a batch, but not together with their names.
    let item = |number: usize, bytes| {
        let content = Some(Content::Value(vec![7; bytes].into()));
        v1::SetRequest { content, ..setting(&format!("l{number}"), "") }
    };
    let answer =
        within(one.batch_set(v1::BatchSetRequest { items: (0..4).map(|n| item(n, 1 << 20)).collect() }));
    super::refusals::refused(answer.await, &[("items", "TOO_LARGE")]);
    let fits = batch_set(&mut one, (0..4).map(|n| item(n, (1 << 20) - 2)).collect()).await;
    assert!(fits.iter().all(|result| matches!(result, Done::Set(_))));
}

/// If values may be larger than a client's default limit, a client with a higher limit gets them
/// all.
#[tokio::test]
async fn oversized_values_are_returned_one_by_one() {
    const BYTES: usize = 5 << 20;
    let mut cluster = Cluster::new();
    cluster.grpc.limits.value_bytes_max = BYTES;
    cluster.grpc.message_bytes_max = BYTES + (1 << 20);
    let served = cluster.daemon().await;
    let mut client = served.kv().await.max_decoding_message_size(BYTES + (1 << 20));
    let of = |name: &str, bytes| {
        let content = Some(Content::Value(vec![7; bytes].into()));
        v1::SetRequest { content, ..setting(name, "") }
    };
    let names = ["a", "b"];
    for name in names {
        set(&mut client, of(name, BYTES)).await;
    }
    super::refusals::refused(try_set(&mut client, of("c", BYTES + 1)).await, &[("value", "TOO_LARGE")]);
    let keys = names.map(str::to_owned).to_vec();
    let entries = within(client.batch_get(v1::BatchGetRequest { keys })).await.unwrap().into_inner().entries;
    let [Some(Got::KeyValue(first)), Some(Got::Error(full))] = [&entries[0].outcome, &entries[1].outcome]
    else {
        panic!("one fits")
    };
    assert_eq!((first.value.len(), reason_in(full).as_str()), (BYTES, "ANSWER_FULL"));
    let mut page_token = String::new();
    for name in names {
        let request = v1::ListKeysRequest { page_token, with_values: true, ..Default::default() };
        let page = within(client.list_keys(request)).await.unwrap().into_inner();
        let found: Vec<_> = page.keys.iter().map(|found| (found.key.as_str(), found.value.len())).collect();
        assert_eq!(found, [(name, BYTES)]);
        page_token = page.next_page_token;
    }
    assert_eq!(page_token, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn key_pages_list_every_key_once_in_order() {
    let (_cluster, _served, [mut one, mut two]) = kv_pair().await;
    let mut names: Vec<String> = (0..2_000).map(|number| format!("job/{number}")).collect();
    // A prefix of a name, names next to the prefix, and a name that is not ASCII.
    names.extend(["job/", "job", "jobs", "job0", "job/ü", "a", "z"].map(str::to_owned));
    for names in names.chunks(100) {
        let results = batch_set(&mut one, names.iter().map(|name| setting(name, name)).collect()).await;
        assert!(results.iter().all(|result| matches!(result, Done::Set(_))));
    }
    let mut expected: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| name.starts_with("job/")).collect();
    expected.sort_unstable();
    let names_of = |listed: &[v1::KeyValue]| listed.iter().map(|found| found.key.clone()).collect::<Vec<_>>();
    for page_size in [0, 333, 1_000, i32::MAX] {
        assert_eq!(
            names_of(&list(&mut two, "job/", page_size, false).await),
            expected,
            "page size {page_size}"
        );
    }
    let all = list(&mut one, "", 1_000, true).await;
    assert!(all.len() == names.len() && all.is_sorted_by_key(|found| found.key.clone()));
    assert!(all.iter().all(|found| found.value == found.key.as_bytes()));

    // Removed keys are not listed, and a page token belongs to its prefix.
    for name in ["job/7", "job/8"] {
        let request = v1::DeleteRequest { key: name.to_owned(), ..Default::default() };
        within(one.delete(request)).await.unwrap();
    }
    expected.retain(|name| !["job/7", "job/8"].contains(name));
    assert_eq!(names_of(&list(&mut two, "job/", 1_000, false).await), expected);
    let first = v1::ListKeysRequest { prefix: "job/".to_owned(), page_size: 7, ..Default::default() };
    let page_token = within(two.list_keys(first)).await.unwrap().into_inner().next_page_token;
    let other = v1::ListKeysRequest { prefix: "other/".to_owned(), page_token, ..Default::default() };
    super::refusals::refused(within(two.list_keys(other)).await, &[("page_token", "INVALID_PAGE_TOKEN")]);
}
