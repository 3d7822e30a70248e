//! `Set`, `Delete`, `Increment`, `Touch` and `BatchSet`.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use tonic::Status;

use super::{CONCURRENT_KEYS_MAX, key_value};
use crate::client::reason::{Reason, Retry};
use crate::grpc::call::{Call, failed_with};
use crate::grpc::fields::{Fields, ValidationLimits};
use crate::grpc::status;
use crate::grpc::violation::Invalid;
use crate::kv::{Entry, Fence, Mutation, Precondition, Write, WriteResult, Written};
use crate::proto::v1;
use crate::runtime::Moment;
use crate::types::ids::{Key, LockName, RequestId};
use crate::types::token::Token;

/// Sets the value of a key.
pub async fn set(call: Call<'_>, request: v1::SetRequest) -> Result<v1::SetResponse, Status> {
    let write = call.parse(request, parse_set)?;
    set_one(call, write, call.deadline()).await
}

/// Removes a key.
pub async fn delete(call: Call<'_>, request: v1::DeleteRequest) -> Result<v1::DeleteResponse, Status> {
    let (key, mutation) = call.parse(request, parse_delete)?;
    let written = write(call, &key, mutation, call.deadline()).await?;
    Ok(was_deleted(&key, written))
}

/// Adds to a number.
pub async fn increment(
    call: Call<'_>,
    request: v1::IncrementRequest,
) -> Result<v1::IncrementResponse, Status> {
    let (key, mutation) = call.parse(request, parse_increment)?;
    Ok(was_incremented(&write(call, &key, mutation, call.deadline()).await?))
}

/// Changes when a key expires.
pub async fn touch(call: Call<'_>, request: v1::TouchRequest) -> Result<v1::TouchResponse, Status> {
    let (key, mutation) = call.parse(request, parse_touch)?;
    Ok(was_touched(&write(call, &key, mutation, call.deadline()).await?))
}

/// Sets the values of several keys.
pub async fn batch_set(call: Call<'_>, request: v1::BatchSetRequest) -> Result<v1::BatchSetResponse, Status> {
    let writes = call.parse(request, parse_batch_set)?;
    let deadline = call.deadline();
    let results = stream::iter(writes)
        .map(|write| set_one(call, write, deadline))
        .buffered(CONCURRENT_KEYS_MAX)
        .map(batch_result);
    Ok(v1::BatchSetResponse { results: results.collect().await })
}

async fn set_one(
    call: Call<'_>,
    (key, mutation): (Key, Mutation),
    deadline: Moment,
) -> Result<v1::SetResponse, Status> {
    let written = write(call, &key, mutation, deadline).await?;
    Ok(was_set(&key, written, call.now().since(call.time.arrived)))
}

async fn write(call: Call<'_>, key: &Key, mutation: Mutation, deadline: Moment) -> Result<Written, Status> {
    let failed = failed_with(retry_of(&mutation));
    let mutation = Mutation { is_repeat: call.is_repeat, ..mutation };
    call.api.keys.write(key, mutation, deadline).await.map_err(failed)
}

/// A request id identifies a write, so a retry does not apply it twice. A version has the same
/// effect, because it changes with the write. The other preconditions do not: another client may
/// have written or removed the value in between.
fn retry_of(mutation: &Mutation) -> Retry {
    let has_version = match &mutation.write {
        Write::Set { precondition, .. } => matches!(precondition, Precondition::Version(_)),
        Write::Delete { version } => version.is_some(),
        Write::Increment { .. } | Write::Touch { .. } => false,
    };
    if has_version || mutation.request.is_some() { Retry::Safe } else { Retry::Unsafe }
}

fn parse_set(request: v1::SetRequest, limits: &ValidationLimits) -> Result<(Key, Mutation), Invalid> {
    let mut fields = Fields::new(limits);
    let parsed = fields.set(request);
    fields.finish(parsed)
}

fn parse_delete(request: v1::DeleteRequest, limits: &ValidationLimits) -> Result<(Key, Mutation), Invalid> {
    let mut fields = Fields::new(limits);
    let key = fields.key(&request.key);
    let version = match request.version {
        None => Some(None),
        Some(version) => fields.version(version).map(Some),
    };
    let id = fields.request_id(request.request_id.as_deref());
    let fence = fields.fence(request.fence.as_ref());
    let parsed = || {
        let write = Write::Delete { version: version? };
        Some((
            key?,
            Mutation { request: id?, fence: fence?, previous: request.return_previous, ..write.into() },
        ))
    };
    fields.finish(parsed())
}

fn parse_increment(
    request: v1::IncrementRequest,
    limits: &ValidationLimits,
) -> Result<(Key, Mutation), Invalid> {
    let mut fields = Fields::new(limits);
    let key = fields.key(&request.key);
    let ttl = fields.key_ttl(request.ttl.as_ref());
    let id = fields.request_id(request.request_id.as_deref());
    let fence = fields.fence(request.fence.as_ref());
    let parsed = || {
        let delta = request.delta.unwrap_or(1);
        let initial = request.initial;
        let write = Write::Increment { delta, initial, ttl: ttl? };
        Some((key?, Mutation { request: id?, fence: fence?, ..write.into() }))
    };
    fields.finish(parsed())
}

fn parse_touch(request: v1::TouchRequest, limits: &ValidationLimits) -> Result<(Key, Mutation), Invalid> {
    let mut fields = Fields::new(limits);
    let key = fields.key(&request.key);
    let ttl = fields.key_ttl(request.ttl.as_ref());
    let id = fields.request_id(request.request_id.as_deref());
    let fence = fields.fence(request.fence.as_ref());
    let parsed = || {
        let write = Write::Touch { ttl: ttl? };
        Some((key?, Mutation { request: id?, fence: fence?, ..write.into() }))
    };
    fields.finish(parsed())
}

pub fn parse_batch_set(
    request: v1::BatchSetRequest,
    limits: &ValidationLimits,
) -> Result<Vec<(Key, Mutation)>, Invalid> {
    let mut fields = Fields::new(limits);
    let fits = fields.count("items", request.items.len());
    let bytes = || request.items.iter().map(bytes_of).sum();
    let fits = fits.and_then(|()| fields.batch_bytes("bytes of keys and values", bytes()));
    let mut seen = BTreeSet::new();
    let items = fits.and_then(|()| {
        fields.each("items", request.items, |fields, item| {
            if item.return_previous {
                let text = "is not supported in a batch: the previous values might not fit into the answer"
                    .to_owned();
                fields.refuse::<()>("return_previous", Reason::InvalidReturnPrevious, text, vec![]);
            }
            let (key, mutation) = fields.set(item)?;
            if seen.insert(key.clone()) {
                return Some((key, mutation));
            }
            let text = format!(
                "is {key}, which an earlier item sets, too; a batch is applied in no particular order"
            );
            fields.refuse("key", Reason::DuplicateKey, text, vec![("key", key.as_str().to_owned())])
        })
    });
    fields.finish(items)
}

impl Fields<'_> {
    /// `None` if the field is invalid, `Some(None)` if it is absent. The nodes store whole
    /// milliseconds.
    pub(in crate::grpc) fn key_ttl(
        &mut self,
        value: Option<&prost_types::Duration>,
    ) -> Option<Option<Duration>> {
        let ttl = self.ttl_within("ttl", value, (self.limits.key_ttl_min, self.limits.key_ttl_max))?;
        let whole = |ttl: Duration| Duration::new(ttl.as_secs(), ttl.subsec_millis() * 1_000_000);
        Some(ttl.map(whole))
    }

    pub(in crate::grpc) fn content(&mut self, content: Option<v1::set_request::Content>) -> Option<Bytes> {
        use v1::set_request::Content;
        let (field, data) = match content {
            // A slice would keep the whole request in memory for as long as the value is cached.
            Some(Content::Value(value)) => ("value", Bytes::copy_from_slice(&value)),
            Some(Content::Text(text)) => ("text", text.into()),
            None => {
                let text = "is missing: set `value` or `text` (an empty value is allowed)".to_owned();
                return self.refuse("value", Reason::InvalidValue, text, vec![]);
            }
        };
        let names = ["value_bytes", "value_bytes_max"];
        self.bytes_within(field, data.len(), self.limits.value_bytes_max, names)?;
        Some(data)
    }

    fn precondition(&mut self, given: Option<v1::set_request::Precondition>) -> Option<Precondition> {
        use v1::set_request::Precondition as Given;
        let unclear = |field| (field, "must be true or absent: the meaning of false is not clear");
        let (field, rule) = match given {
            None => return Some(Precondition::None),
            Some(Given::Absent(true) | Given::Version(0)) => return Some(Precondition::Absent),
            Some(Given::Present(true)) => return Some(Precondition::Present),
            Some(Given::Version(version)) => return self.version(version).map(Precondition::Version),
            Some(Given::Absent(false)) => unclear("absent"),
            Some(Given::Present(false)) => unclear("present"),
        };
        self.refuse(field, Reason::InvalidPrecondition, rule.to_owned(), vec![])
    }

    /// `None` if the field is invalid, `Some(None)` if it is absent.
    fn request_id(&mut self, text: Option<&str>) -> Option<Option<RequestId>> {
        let Some(text) = text else { return Some(None) };
        match RequestId::parse(text) {
            Some(id) => Some(Some(id)),
            None => self.refuse(
                "request_id",
                Reason::InvalidRequestId,
                "must be a UUID: 32 hexadecimal digits, with or without hyphens".to_owned(),
                vec![("request_id_digits", "32".to_owned())],
            ),
        }
    }

    /// `None` if the field is invalid, `Some(None)` if it is absent.
    fn fence(&mut self, fence: Option<&v1::Fence>) -> Option<Option<Fence>> {
        let Some(fence) = fence else { return Some(None) };
        let lock = self.name_of("fence.lock", &fence.lock, LockName::parse);
        let token = self.fencing_token("fence.token", fence.token);
        Some(Some(Fence { lock: lock?, token: token? }))
    }

    fn set(&mut self, request: v1::SetRequest) -> Option<(Key, Mutation)> {
        let key = self.key(&request.key);
        let data = self.content(request.content);
        let ttl = self.key_ttl(request.ttl.as_ref());
        let precondition = self.precondition(request.precondition);
        let id = self.request_id(request.request_id.as_deref());
        let fence = self.fence(request.fence.as_ref());
        let write = Write::Set { data: data?, ttl: ttl?, precondition: precondition? };
        Some((
            key?,
            Mutation { request: id?, fence: fence?, previous: request.return_previous, ..write.into() },
        ))
    }
}

fn bytes_of(item: &v1::SetRequest) -> usize {
    use v1::set_request::Content;
    let content = match &item.content {
        Some(Content::Value(value)) => value.len(),
        Some(Content::Text(text)) => text.len(),
        None => 0,
    };
    item.key.len() + content
}

fn number_of(version: Option<Token>) -> u64 {
    version.map_or(0, Token::get)
}

/// The answer to a `Set` that arrived `elapsed` ago.
fn was_set(key: &Key, written: Written, elapsed: Duration) -> v1::SetResponse {
    let WriteResult::Set { version, ttl } = written.result else { unreachable!("the result of a set") };
    // It is not known when a repeated write was first applied, so its value may expire at any
    // moment.
    let left = |ttl: Duration| if written.repeated { Duration::ZERO } else { ttl.saturating_sub(elapsed) };
    let entry = Entry { data: Bytes::new(), version, remaining: ttl.map(left) };
    v1::SetResponse {
        key_value: Some(key_value(key, entry)),
        previous: written.previous.map(|previous| key_value(key, previous)),
        repeated: written.repeated,
    }
}

/// The answer to a `Delete`.
fn was_deleted(key: &Key, written: Written) -> v1::DeleteResponse {
    let WriteResult::Deleted { version } = written.result else { unreachable!("the result of a delete") };
    v1::DeleteResponse {
        deleted: version.is_some(),
        version: number_of(version),
        previous: written.previous.map(|previous| key_value(key, previous)),
        repeated: written.repeated,
    }
}

/// The answer to an `Increment`.
fn was_incremented(written: &Written) -> v1::IncrementResponse {
    let WriteResult::Counted { number, version } = written.result else {
        unreachable!("the result of an increment")
    };
    v1::IncrementResponse { number, version: version.get(), repeated: written.repeated }
}

/// The answer to a `Touch`.
fn was_touched(written: &Written) -> v1::TouchResponse {
    let WriteResult::Touched { version, .. } = written.result else { unreachable!("the result of a touch") };
    v1::TouchResponse { found: version.is_some(), version: number_of(version), repeated: written.repeated }
}

/// The result for one item of a `BatchSet`.
fn batch_result(set: Result<v1::SetResponse, Status>) -> v1::batch_set_response::Result {
    use v1::batch_set_response::result::Outcome;
    let outcome = match set {
        Ok(set) => Outcome::Set(set),
        Err(status) => Outcome::Error(status::as_message(&status)),
    };
    v1::batch_set_response::Result { outcome: Some(outcome) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::fields::testing::{paths, refused, wire};
    use v1::set_request::{Content, Precondition as Given};

    const ID: &str = "01234567-89ab-cdef-fedc-ba9876543210";

    fn valid(key: &str) -> v1::SetRequest {
        let content = Some(Content::Text("x".to_owned()));
        v1::SetRequest { key: key.to_owned(), content, ..Default::default() }
    }

    fn parse(request: v1::SetRequest) -> Result<(Key, Mutation), Invalid> {
        parse_set(request, &ValidationLimits::default())
    }

    #[test]
    fn absent_fields_get_their_defaults() {
        let (key, mutation) = parse(valid("orders")).unwrap();
        let write =
            Write::Set { data: Bytes::from_static(b"x"), ttl: None, precondition: Precondition::None };
        assert_eq!((key.as_str(), mutation), ("orders", Mutation::from(write)));
    }

    #[test]
    fn all_fields_of_a_set_are_parsed() {
        let request = v1::SetRequest {
            content: Some(Content::Value(Bytes::new())),
            ttl: wire(2, 1_999_999),
            precondition: Some(Given::Version(7)),
            return_previous: true,
            request_id: Some(ID.to_owned()),
            fence: Some(v1::Fence { lock: "l".to_owned(), token: 9 }),
            ..valid("orders")
        };
        let (_, mutation) = parse(request).unwrap();
        let token = |value| Token::new(value).unwrap();
        let precondition = Precondition::Version(token(7));
        // The nodes store whole milliseconds.
        let ttl = Some(Duration::from_millis(2_001));
        let expected = Mutation {
            is_repeat: false,
            write: Write::Set { data: Bytes::new(), ttl, precondition },
            request: RequestId::parse(ID),
            fence: Some(Fence { lock: LockName::parse("l").unwrap(), token: token(9) }),
            previous: true,
        };
        assert_eq!(mutation, expected);
    }

    #[test]
    fn invalid_fields_of_a_set_are_refused() {
        let fence = |lock: &str, token| Some(v1::Fence { lock: lock.to_owned(), token });
        let id = |text: &str| Some(text.to_owned());
        let large = Some(Content::Value(vec![0; (1 << 20) + 1].into()));
        let long = Some(Content::Text("x".repeat((1 << 20) + 1)));
        let good = || valid("orders");
        let cases: Vec<(v1::SetRequest, &[(&str, Reason)])> = vec![
            (valid(""), &[("key", Reason::InvalidName)]),
            (valid("a\n"), &[("key", Reason::InvalidName)]),
            (valid(&"x".repeat(513)), &[("key", Reason::InvalidName)]),
            (v1::SetRequest { content: None, ..good() }, &[("value", Reason::InvalidValue)]),
            (v1::SetRequest { content: large, ..good() }, &[("value", Reason::TooLarge)]),
            (v1::SetRequest { content: long, ..good() }, &[("text", Reason::TooLarge)]),
            (v1::SetRequest { ttl: wire(0, 999_999_999), ..good() }, &[("ttl", Reason::InvalidTtl)]),
            (v1::SetRequest { ttl: wire(365 * 86_400, 1), ..good() }, &[("ttl", Reason::InvalidTtl)]),
            (v1::SetRequest { ttl: wire(-1, 0), ..good() }, &[("ttl", Reason::InvalidTtl)]),
            (
                v1::SetRequest { precondition: Some(Given::Absent(false)), ..good() },
                &[("absent", Reason::InvalidPrecondition)],
            ),
            (
                v1::SetRequest { precondition: Some(Given::Present(false)), ..good() },
                &[("present", Reason::InvalidPrecondition)],
            ),
            (
                v1::SetRequest { precondition: Some(Given::Version(1 << 53)), ..good() },
                &[("version", Reason::InvalidVersion)],
            ),
            (v1::SetRequest { request_id: id(""), ..good() }, &[("request_id", Reason::InvalidRequestId)]),
            (
                v1::SetRequest { request_id: id(&ID[1..]), ..good() },
                &[("request_id", Reason::InvalidRequestId)],
            ),
            (
                v1::SetRequest { fence: fence("", 0), ..good() },
                &[("fence.lock", Reason::InvalidName), ("fence.token", Reason::InvalidFencingToken)],
            ),
            (
                v1::SetRequest { fence: fence("l", 1 << 53), ..good() },
                &[("fence.token", Reason::InvalidFencingToken)],
            ),
        ];
        for (request, expected) in cases {
            assert_eq!(refused(parse(request)), expected);
        }
        let edge = v1::SetRequest {
            content: Some(Content::Value(vec![0; 1 << 20].into())),
            ttl: wire(365 * 86_400, 0),
            ..valid(&"ü".repeat(256))
        };
        assert!(parse(edge).is_ok());
    }

    #[test]
    fn other_writes_get_their_defaults() {
        let limits = ValidationLimits::default();
        let key = || "n".to_owned();
        let (_, counted) =
            parse_increment(v1::IncrementRequest { key: key(), ..Default::default() }, &limits).unwrap();
        assert_eq!(counted.write, Write::Increment { delta: 1, initial: 0, ttl: None });
        let zero = v1::IncrementRequest { key: key(), delta: Some(0), initial: -7, ..Default::default() };
        let (_, counted) = parse_increment(zero, &limits).unwrap();
        assert_eq!(counted.write, Write::Increment { delta: 0, initial: -7, ttl: None });
        let (_, touched) =
            parse_touch(v1::TouchRequest { key: key(), ..Default::default() }, &limits).unwrap();
        assert_eq!(touched.write, Write::Touch { ttl: None });
        let (_, deleted) =
            parse_delete(v1::DeleteRequest { key: key(), ..Default::default() }, &limits).unwrap();
        assert_eq!(deleted.write, Write::Delete { version: None });
        let never = v1::DeleteRequest { key: key(), version: Some(1 << 53), ..Default::default() };
        assert_eq!(refused(parse_delete(never, &limits)), [("version", Reason::InvalidVersion)]);
    }

    #[test]
    fn violations_in_a_batch_name_their_position() {
        let limits =
            ValidationLimits { batch_items_max: 4, batch_bytes_max: 40, ..ValidationLimits::default() };
        let batch = |items| parse_batch_set(v1::BatchSetRequest { items }, &limits);
        assert_eq!(batch(vec![]).unwrap(), []);
        assert_eq!(batch(vec![valid("a"), valid("b")]).unwrap().len(), 2);
        let items = vec![
            valid("a"),
            v1::SetRequest { ttl: wire(0, 1), ..valid("") },
            v1::SetRequest { return_previous: true, ..valid("b") },
            valid("a"),
        ];
        let named = |path: &str, reason| (path.to_owned(), reason);
        let expected = [
            named("items[1].key", Reason::InvalidName),
            named("items[1].ttl", Reason::InvalidTtl),
            named("items[2].return_previous", Reason::InvalidReturnPrevious),
            named("items[3].key", Reason::DuplicateKey),
        ];
        assert_eq!(paths(batch(items)), expected);
        let many = (0..5).map(|n: u32| valid(&n.to_string())).collect();
        assert_eq!(paths(batch(many)), [named("items", Reason::TooLarge)]);
        // Each item has 20 bytes of key and one of text, so two items are two bytes too large.
        let large = ["a", "b"].map(|name| valid(&name.repeat(20)));
        assert_eq!(paths(batch(large.to_vec())), [named("items", Reason::TooLarge)]);
    }

    #[test]
    fn remaining_time_of_a_repeated_set_is_zero() {
        let key = Key::parse("k").unwrap();
        let version = Token::new(5).unwrap();
        let second = Duration::from_secs;
        let left = |ttl: Option<u64>, repeated, elapsed| {
            let result = WriteResult::Set { version, ttl: ttl.map(second) };
            let sent = was_set(&key, Written { result, previous: None, repeated }, second(elapsed));
            sent.key_value.expect("a set has a value").remaining
        };
        assert_eq!(left(Some(30), false, 2), wire(28, 0));
        assert_eq!(left(Some(30), false, 31), wire(0, 0));
        assert_eq!(left(Some(30), true, 0), wire(0, 0));
        assert_eq!(left(None, true, 0), None);
    }
}
