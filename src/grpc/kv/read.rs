//! `Get`, `BatchGet` and `ListKeys`.

use bytes::Bytes;
use futures::{StreamExt, stream};
use prost::Message;
use tonic::Status;

use super::{CONCURRENT_KEYS_MAX, key_value};
use crate::grpc::call::{Call, failed};
use crate::grpc::fields::{Fields, ListRequest, PAGE_BYTES_MAX, ValidationLimits, page_token_from};
use crate::grpc::status;
use crate::grpc::violation::Invalid;
use crate::kv::{Entry, KeyPage, ListedKey};
use crate::proto::v1;
use crate::types::ids::Key;

/// Most bytes of values that one `BatchGet` reads at the same time: several times what fits into
/// its answer.
const READ_AHEAD_BYTES: usize = 16 << 20;

/// The value of a key.
pub async fn get(call: Call<'_>, request: v1::GetRequest) -> Result<v1::GetResponse, Status> {
    let key = call.parse(request, parse_get)?;
    let entry = call.api.keys.get(&key, call.deadline()).await.map_err(failed)?;
    let version = entry.as_ref().map_or(0, |entry| entry.version.get());
    Ok(v1::GetResponse { key_value: entry.map(|entry| key_value(&key, entry)), version })
}

/// The values of several keys.
pub async fn batch_get(call: Call<'_>, request: v1::BatchGetRequest) -> Result<v1::BatchGetResponse, Status> {
    let keys = call.parse(request, parse_batch_get)?;
    let count = keys.len();
    let deadline = call.deadline();
    // The sizes of the values are not known before.
    let concurrent = READ_AHEAD_BYTES / call.api.limits.value_bytes_max.max(1);
    let mut reads = stream::iter(keys)
        .map(|key| async move {
            let read = call.api.keys.get(&key, deadline).await;
            (key, read.map_err(failed))
        })
        .buffered(concurrent.clamp(1, CONCURRENT_KEYS_MAX));
    let mut entries = BatchEntries::default();
    while let Some((key, read)) = reads.next().await {
        if !entries.add(&key, read) {
            break;
        }
    }
    Ok(entries.finish(count))
}

/// The keys with a prefix.
pub async fn list_keys(call: Call<'_>, request: v1::ListKeysRequest) -> Result<v1::ListKeysResponse, Status> {
    let with_values = request.with_values;
    let ListRequest { prefix, page_size, after } = call.parse(request, parse_list)?;
    let page = call.api.keys.list(&prefix, page_size, &after, call.deadline()).await;
    Ok(key_page(page.map_err(failed)?, with_values))
}

fn parse_get(request: v1::GetRequest, limits: &ValidationLimits) -> Result<Key, Invalid> {
    let mut fields = Fields::new(limits);
    let key = fields.key(&request.key);
    fields.finish(key)
}

fn parse_batch_get(request: v1::BatchGetRequest, limits: &ValidationLimits) -> Result<Vec<Key>, Invalid> {
    let mut fields = Fields::new(limits);
    let fits = fields.count("keys", request.keys.len());
    let keys = fits.and_then(|()| {
        fields.each("keys", request.keys, |fields, text| fields.name_of("", &text, Key::parse))
    });
    fields.finish(keys)
}

fn parse_list(request: v1::ListKeysRequest, limits: &ValidationLimits) -> Result<ListRequest, Invalid> {
    let mut fields = Fields::new(limits);
    let parsed = fields.list(&request.prefix, request.page_size, &request.page_token);
    fields.finish(parsed)
}

/// Builds the answer to a `BatchGet`: entries in the order of the keys, until the answer is full.
#[derive(Debug, Default)]
struct BatchEntries {
    entries: Vec<v1::batch_get_response::Entry>,
    bytes: usize,
}

impl BatchEntries {
    /// Adds the entry of one key. Returns `false` if it does not fit.
    fn add(&mut self, key: &Key, read: Result<Option<Entry>, Status>) -> bool {
        use v1::batch_get_response::entry::{Absent, Outcome};
        let version = read.iter().flatten().next().map_or(0, |entry| entry.version.get());
        let outcome = match read {
            Ok(Some(entry)) => Outcome::KeyValue(key_value(key, entry)),
            Ok(None) => Outcome::Absent(Absent {}),
            Err(status) => Outcome::Error(status::as_message(&status)),
        };
        let entry = v1::batch_get_response::Entry { outcome: Some(outcome), version };
        let bytes = self.bytes + entry.encoded_len();
        if bytes > PAGE_BYTES_MAX && !self.entries.is_empty() {
            return false;
        }
        self.bytes = bytes;
        self.entries.push(entry);
        true
    }

    /// The answer for this many keys. Those without an entry get an error: they did not fit.
    fn finish(mut self, keys: usize) -> v1::BatchGetResponse {
        use v1::batch_get_response::entry::Outcome;
        let full = Outcome::Error(status::as_message(&status::answer_full(PAGE_BYTES_MAX)));
        self.entries.resize(keys, v1::batch_get_response::Entry { outcome: Some(full), version: 0 });
        v1::BatchGetResponse { entries: self.entries }
    }
}

/// A page of `ListKeys`. It ends early if it would be larger than clients accept.
fn key_page(page: KeyPage, with_values: bool) -> v1::ListKeysResponse {
    let found = page.keys.len();
    let mut bytes = 0;
    let mut keys = Vec::with_capacity(found);
    for ListedKey { key, mut entry } in page.keys {
        if !with_values {
            entry.data = Bytes::new();
        }
        let key_value = key_value(&key, entry);
        bytes += key_value.encoded_len();
        // The first entry is always in the page, however large its value is: otherwise the list
        // could never continue.
        if bytes > PAGE_BYTES_MAX && !keys.is_empty() {
            break;
        }
        keys.push(key_value);
    }
    let last = keys.last().map(|last| last.key.clone());
    let next = if keys.len() < found { last } else { page.next };
    v1::ListKeysResponse { keys, next_page_token: next.as_deref().map(page_token_from).unwrap_or_default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::reason::Reason;
    use crate::grpc::fields::page_token_to_name;
    use crate::grpc::fields::testing::{named, paths};
    use crate::types::token::Token;

    fn listed(name: &str, bytes: usize) -> ListedKey {
        let entry = Entry { data: vec![7; bytes].into(), version: Token::new(5).unwrap(), remaining: None };
        ListedKey { key: Key::parse(name).unwrap(), entry }
    }

    #[test]
    fn large_page_ends_early_and_can_be_continued() {
        let mebibyte = 1 << 20;
        let page = |sizes: &[usize], next: Option<&str>| {
            let keys = sizes.iter().enumerate().map(|(n, bytes)| listed(&format!("k{n}"), *bytes)).collect();
            KeyPage { keys, next: next.map(str::to_owned) }
        };
        let shown = |page: KeyPage, with_values| {
            let sent = key_page(page, with_values);
            assert!(sent.encoded_len() < 4 * mebibyte || sent.keys.len() == 1);
            let next = page_token_to_name(&sent.next_page_token).map(|name| name.as_str().to_owned());
            (sent.keys.len(), next)
        };
        let k = |n: usize| Some(format!("k{n}"));
        assert_eq!(shown(page(&[mebibyte; 5], Some("k9")), true), (2, k(1)));
        assert_eq!(shown(page(&[mebibyte; 2], Some("k9")), true), (2, k(9)));
        assert_eq!(shown(page(&[mebibyte; 5], None), false), (5, None));
        // This is larger than an answer should be, but the list must be able to continue.
        assert_eq!(shown(page(&[5 * mebibyte, 1], None), true), (1, k(0)));
        assert_eq!(shown(page(&[], Some("k9")), true), (0, k(9)));
    }

    #[test]
    fn keys_that_do_not_fit_get_an_error() {
        use v1::batch_get_response::entry::Outcome;
        let mut entries = BatchEntries::default();
        let ListedKey { key, entry } = listed("k", 1 << 20);
        assert!(entries.add(&key, Ok(Some(entry.clone()))));
        assert!(entries.add(&key, Ok(None)));
        assert!(entries.add(&key, Ok(Some(entry.clone()))));
        assert!(!entries.add(&key, Ok(Some(entry))));
        let sent = entries.finish(1_000);
        assert!(sent.encoded_len() < 4 << 20);
        assert_eq!(sent.entries.len(), 1_000);
        let outcome = |at: usize| sent.entries[at].outcome.clone().expect("set");
        assert!(matches!((outcome(0), outcome(1)), (Outcome::KeyValue(_), Outcome::Absent(_))));
        for at in [3, 999] {
            let Outcome::Error(error) = outcome(at) else { panic!("{at}") };
            assert_eq!(error.code, i32::from(tonic::Code::ResourceExhausted));
            assert_eq!(error.details.len(), 1, "ErrorInfo");
        }
    }

    #[test]
    fn names_in_a_batch_are_checked_one_by_one() {
        let limits = ValidationLimits { batch_items_max: 4, ..ValidationLimits::default() };
        let keys = |keys: &[&str]| {
            let keys = keys.iter().map(|key| (*key).to_owned()).collect();
            parse_batch_get(v1::BatchGetRequest { keys }, &limits)
        };
        assert_eq!(keys(&["a", "a"]).unwrap().len(), 2);
        assert_eq!(paths(keys(&["a", "\t"])), [named("keys[1]", Reason::InvalidName)]);
        assert_eq!(paths(keys(&["a"; 5])), [named("keys", Reason::TooLarge)]);
    }
}
