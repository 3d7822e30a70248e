//! `Fields` parses the fields of requests, and the functions below convert values to and from the types of
//! protobuf. The modules behind `grpc` get only valid values.
//!
//! A request is parsed as a whole: each invalid field becomes a violation, and the caller learns about all of
//! them at once.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use super::violation::{Invalid, Violation};
use crate::client::reason::Reason;
use crate::types::duration::duration_as_text;
use crate::types::ids::{Attributes, InvalidName, LeaseId, LockName, is_control};
use crate::types::limits;
use crate::types::token::Token;

/// The longest page token that is decoded, in bytes: base64 of the longest name, and some spare.
const PAGE_TOKEN_BYTES_MAX: usize = 1024;
/// The largest page, in bytes of its entries: by default gRPC clients refuse messages above 4 MiB.
pub const PAGE_BYTES_MAX: usize = 3 << 20;
/// The longest `google.protobuf.Duration`, in seconds. Its definition says 10,000 years.
pub const WIRE_SECONDS_MAX: i64 = 315_576_000_000;

/// The limits that requests must keep to. The defaults are those of [`crate::types::limits`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValidationLimits {
    /// Shortest TTL of a lease.
    pub ttl_min: Duration,
    /// Longest TTL of a lease.
    pub ttl_max: Duration,
    /// TTL of a lease if the request has none.
    pub ttl_default: Duration,
    /// Longest name and prefix, in bytes. A value above [`limits::NAME_BYTES_MAX`] has no effect.
    pub name_bytes_max: usize,
    /// Longest owner, in bytes. A value above [`limits::OWNER_BYTES_MAX`] has no effect.
    pub owner_bytes_max: usize,
    /// Most attributes of a lock or an item.
    pub attributes_max: usize,
    /// Most bytes of all attribute keys and values together.
    pub attributes_bytes_max: usize,
    /// Most entries of a page. A caller that asks for more gets this many.
    pub page_size_max: usize,
    /// Entries of a page if the request has no size.
    pub page_size_default: usize,
    /// Shortest TTL of a key.
    pub key_ttl_min: Duration,
    /// Longest TTL of a key.
    pub key_ttl_max: Duration,
    /// Largest value of a key, in bytes.
    pub value_bytes_max: usize,
    /// Largest payload of an item, in bytes.
    pub payload_bytes_max: usize,
    /// Most items of a batch.
    pub batch_items_max: usize,
    /// Most bytes of a batch: of keys and values, or of items.
    pub batch_bytes_max: usize,
    /// Longest wait for a lock or an item. A caller that asks for more waits this long. This limits
    /// calls without a deadline.
    pub wait_max: Duration,
}

impl Default for ValidationLimits {
    fn default() -> Self {
        Self {
            ttl_min: limits::TTL_MIN,
            ttl_max: limits::TTL_MAX,
            ttl_default: limits::TTL_DEFAULT,
            name_bytes_max: limits::NAME_BYTES_MAX,
            owner_bytes_max: limits::OWNER_BYTES_MAX,
            attributes_max: limits::ATTRIBUTES_MAX,
            attributes_bytes_max: limits::ATTRIBUTES_BYTES_MAX,
            page_size_max: limits::PAGE_SIZE_MAX,
            page_size_default: limits::PAGE_SIZE_DEFAULT,
            key_ttl_min: limits::TTL_MIN,
            key_ttl_max: limits::KEY_TTL_MAX_DEFAULT,
            value_bytes_max: limits::VALUE_BYTES_MAX,
            payload_bytes_max: limits::PAYLOAD_BYTES_MAX,
            batch_items_max: limits::BATCH_ITEMS_MAX,
            batch_bytes_max: limits::BATCH_BYTES_TOTAL_MAX,
            wait_max: Duration::from_secs(86_400),
        }
    }
}

/// A request for a page of names, parsed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListRequest {
    /// Only names with this prefix are listed.
    pub prefix: String,
    /// Most entries of the page.
    pub page_size: usize,
    /// The page starts after this name; empty for the first page.
    pub after: String,
}

/// Parses the fields of a request one by one and collects the violations.
pub(super) struct Fields<'a> {
    pub(super) limits: &'a ValidationLimits,
    /// The list and the position of the element that is being parsed.
    element: Option<(&'static str, usize)>,
    /// See [`Violation::parent`].
    parent: &'static str,
    violations: Vec<Violation>,
}

impl<'a> Fields<'a> {
    pub(super) fn new(limits: &'a ValidationLimits) -> Self {
        Self { limits, element: None, parent: "", violations: Vec::new() }
    }

    /// The parsed request, or all violations. `parsed` is `None` only if a field was refused.
    pub(super) fn finish<T>(self, parsed: Option<T>) -> Result<T, Invalid> {
        match parsed {
            Some(parsed) if self.violations.is_empty() => Ok(parsed),
            Some(_) | None => Err(Invalid::new(self.violations)),
        }
    }

    pub(super) fn refuse<T>(
        &mut self,
        field: &'static str,
        reason: Reason,
        description: String,
        values: Vec<(&'static str, String)>,
    ) -> Option<T> {
        self.violations.push(Violation {
            element: self.element,
            parent: self.parent,
            field,
            reason,
            description,
            values,
        });
        None
    }

    pub(super) fn refuse_name<T>(
        &mut self,
        field: &'static str,
        reason: Reason,
        error: &InvalidName,
    ) -> Option<T> {
        let values = match error {
            InvalidName::Empty => vec![],
            InvalidName::TooLong { bytes, max } => {
                let [name, name_max] = match reason {
                    Reason::InvalidOwner => ["owner_bytes", "owner_bytes_max"],
                    Reason::InvalidItemId => ["id_bytes", "id_bytes_max"],
                    _ => ["name_bytes", "name_bytes_max"],
                };
                vec![(name, bytes.to_string()), (name_max, max.to_string())]
            }
            InvalidName::ControlCharacter { character, offset } => {
                vec![("character", format!("U+{character:04X}")), ("offset", offset.to_string())]
            }
        };
        self.refuse(field, reason, error.to_string(), values)
    }

    /// A name that keeps to the configured length and to the rules of its type.
    pub(super) fn name_of<T>(
        &mut self,
        field: &'static str,
        text: &str,
        parse: impl FnOnce(&str) -> Result<T, InvalidName>,
    ) -> Option<T> {
        match within(text, self.limits.name_bytes_max).and_then(parse) {
            Ok(name) => Some(name),
            Err(error) => self.refuse_name(field, Reason::InvalidName, &error),
        }
    }

    pub(super) fn name(&mut self, text: &str) -> Option<LockName> {
        self.name_of("name", text, LockName::parse)
    }

    /// A prefix follows the rules for names, but may be empty.
    pub(super) fn prefix(&mut self, text: &str) -> Option<String> {
        if text.is_empty() {
            return Some(String::new());
        }
        self.name_of("prefix", text, |text| LockName::parse(text).map(|name| name.as_str().to_owned()))
    }

    /// `None` if the field is invalid, `Some(None)` if it is absent.
    pub(super) fn duration(
        &mut self,
        field: &'static str,
        reason: Reason,
        value: Option<&prost_types::Duration>,
    ) -> Option<Option<Duration>> {
        let Some(value) = value else { return Some(None) };
        match duration_from_wire(value) {
            Ok(length) => Some(Some(length)),
            Err(rule) => self.refuse(
                field,
                reason,
                format!("{rule}, but has {} s and {} ns", value.seconds, value.nanos),
                vec![("seconds", value.seconds.to_string()), ("nanos", value.nanos.to_string())],
            ),
        }
    }

    /// `None` if the field is invalid, `Some(None)` if it is absent. The names are those of the
    /// value, the minimum and the maximum in the metadata.
    pub(super) fn duration_within(
        &mut self,
        (field, reason): (&'static str, Reason),
        value: Option<&prost_types::Duration>,
        (min, max): (Duration, Duration),
        [name, name_min, name_max]: [&'static str; 3],
    ) -> Option<Option<Duration>> {
        let Some(length) = self.duration(field, reason, value)? else { return Some(None) };
        if (min..=max).contains(&length) {
            return Some(Some(length));
        }
        let [is, from, to] = [length, min, max].map(duration_as_text);
        self.refuse(
            field,
            reason,
            format!("is {is}, but must be from {from} to {to}"),
            vec![
                (name, format!("{length:?}")),
                (name_min, format!("{min:?}")),
                (name_max, format!("{max:?}")),
            ],
        )
    }

    /// `None` if the field is invalid, `Some(None)` if it is absent.
    pub(super) fn ttl_within(
        &mut self,
        field: &'static str,
        value: Option<&prost_types::Duration>,
        range: (Duration, Duration),
    ) -> Option<Option<Duration>> {
        self.duration_within((field, Reason::InvalidTtl), value, range, ["ttl", "ttl_min", "ttl_max"])
    }

    /// The TTL of a lease, of a lock or of an item.
    pub(super) fn lease_ttl(
        &mut self,
        field: &'static str,
        value: Option<&prost_types::Duration>,
    ) -> Option<Option<Duration>> {
        self.ttl_within(field, value, (self.limits.ttl_min, self.limits.ttl_max))
    }

    pub(super) fn wait(&mut self, value: Option<&prost_types::Duration>) -> Option<Duration> {
        let wait = self.duration("wait_timeout", Reason::InvalidWaitTimeout, value)?.unwrap_or_default();
        Some(wait.min(self.limits.wait_max))
    }

    /// The violation does not repeat the value: it may be a secret with a typing error.
    pub(super) fn lease_id(&mut self, field: &'static str, text: &str) -> Option<LeaseId> {
        match LeaseId::parse(text) {
            Some(id) => Some(id),
            None => self.refuse(
                field,
                Reason::InvalidLeaseId,
                "must be 32 hexadecimal digits".to_owned(),
                vec![("lease_id_digits", "32".to_owned())],
            ),
        }
    }

    pub(super) fn attributes(&mut self, given: BTreeMap<String, String>) -> Option<Attributes> {
        let count = given.len();
        let max = self.limits.attributes_max;
        if count > max {
            return self.refuse(
                "attributes",
                Reason::InvalidAttributes,
                format!("has {count} entries, but at most {max} are allowed"),
                vec![("attributes", count.to_string()), ("attributes_max", max.to_string())],
            );
        }
        let bytes: usize = given.iter().map(|(key, value)| key.len() + value.len()).sum();
        let bytes_max = self.limits.attributes_bytes_max;
        if bytes > bytes_max {
            let names = ["attributes_bytes", "attributes_bytes_max"];
            return self.too_large("attributes", "bytes of keys and values", bytes, bytes_max, names);
        }
        if given.contains_key("") {
            let text = "must not have an empty key".to_owned();
            return self.refuse("attributes", Reason::InvalidAttributes, text, vec![]);
        }
        // Terminals and the console show the attributes.
        let has_control = |text: &str| text.chars().any(is_control);
        if let Some((key, _)) = given.iter().find(|(key, value)| has_control(key) || has_control(value)) {
            let key = key.escape_debug().to_string();
            return self.refuse(
                "attributes",
                Reason::InvalidAttributes,
                format!("must not have control characters, but the entry {key} has one"),
                vec![("attribute", key)],
            );
        }
        Some(given.into_iter().collect())
    }

    /// A number that the daemon may have issued. The names are those of the value and the maximum
    /// in the metadata.
    pub(super) fn token(
        &mut self,
        field: &'static str,
        reason: Reason,
        [name, name_max]: [&'static str; 2],
        value: u64,
    ) -> Option<Token> {
        match Token::new(value).filter(|token| *token != Token::ZERO) {
            Some(token) => Some(token),
            None => {
                let max = Token::MAX.to_string();
                self.refuse(
                    field,
                    reason,
                    format!("is {value}, but must be from 1 to {max}"),
                    vec![(name, value.to_string()), (name_max, max)],
                )
            }
        }
    }

    pub(super) fn fencing_token(&mut self, field: &'static str, value: u64) -> Option<Token> {
        self.token(field, Reason::InvalidFencingToken, ["fencing_token", "fencing_token_max"], value)
    }

    pub(super) fn page_size(&mut self, value: i32) -> Option<usize> {
        match usize::try_from(value) {
            Ok(0) => Some(self.limits.page_size_default),
            Ok(size) => Some(size.min(self.limits.page_size_max)),
            Err(_) => self.refuse(
                "page_size",
                Reason::InvalidPageSize,
                format!("is {value}, but must not be negative"),
                vec![("page_size", value.to_string())],
            ),
        }
    }

    /// The page starts after this name; empty for the first page.
    pub(super) fn page_token(&mut self, text: &str, prefix: &str) -> Option<String> {
        if text.is_empty() {
            return Some(String::new());
        }
        match page_token_to_name(text).filter(|name| name.as_str().starts_with(prefix)) {
            Some(name) => Some(name.as_str().to_owned()),
            None => self.refuse_page_token("must be the `next_page_token` of a page with the same prefix"),
        }
    }

    pub(super) fn list(&mut self, prefix: &str, page_size: i32, page_token: &str) -> Option<ListRequest> {
        let prefix = self.prefix(prefix);
        let page_size = self.page_size(page_size);
        let after = self.page_token(page_token, prefix.as_deref().unwrap_or_default());
        Some(ListRequest { prefix: prefix?, page_size: page_size?, after: after? })
    }

    pub(super) fn refuse_page_token<T>(&mut self, rule: &str) -> Option<T> {
        self.refuse("page_token", Reason::InvalidPageToken, rule.to_owned(), vec![])
    }

    /// `unit` says what was counted. The names are those of the number and the maximum in the
    /// metadata.
    pub(super) fn too_large<T>(
        &mut self,
        field: &'static str,
        unit: &str,
        found: usize,
        max: usize,
        [name, name_max]: [&'static str; 2],
    ) -> Option<T> {
        self.refuse(
            field,
            Reason::TooLarge,
            format!("has {found} {unit}, but at most {max} are allowed"),
            vec![(name, found.to_string()), (name_max, max.to_string())],
        )
    }

    /// Checks the length of a text or of bytes.
    pub(super) fn bytes_within(
        &mut self,
        field: &'static str,
        bytes: usize,
        max: usize,
        names: [&'static str; 2],
    ) -> Option<()> {
        if bytes <= max { Some(()) } else { self.too_large(field, "bytes", bytes, max, names) }
    }

    /// Checks the number of elements of a batch.
    pub(super) fn count(&mut self, field: &'static str, count: usize) -> Option<()> {
        let max = self.limits.batch_items_max;
        if count <= max {
            return Some(());
        }
        self.too_large(field, "entries", count, max, ["batch_items", "batch_items_max"])
    }

    /// Checks the size of a batch.
    pub(super) fn batch_bytes(&mut self, unit: &str, bytes: usize) -> Option<()> {
        let max = self.limits.batch_bytes_max;
        if bytes <= max {
            return Some(());
        }
        self.too_large("items", unit, bytes, max, ["batch_bytes", "batch_bytes_max"])
    }

    /// Parses the fields of an inner message. `parent` is its path, with a dot at the end.
    pub(super) fn inside<T>(&mut self, parent: &'static str, parse: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::replace(&mut self.parent, parent);
        let parsed = parse(self);
        self.parent = outer;
        parsed
    }

    /// Parses each element of a list. A violation names the position of its element.
    pub(super) fn each<T, P>(
        &mut self,
        list: &'static str,
        elements: Vec<T>,
        mut parse: impl FnMut(&mut Self, T) -> Option<P>,
    ) -> Option<Vec<P>> {
        let mut parsed = Vec::with_capacity(elements.len());
        for (at, element) in elements.into_iter().enumerate() {
            parsed.push(self.at(list, at, |fields| parse(fields, element)));
        }
        parsed.into_iter().collect()
    }

    /// Parses the element of a list that is at this position.
    pub(super) fn at<T>(&mut self, list: &'static str, at: usize, parse: impl FnOnce(&mut Self) -> T) -> T {
        self.element = Some((list, at));
        let parsed = parse(self);
        self.element = None;
        parsed
    }
}

/// Checks the configured maximum, which may be below that of the type.
pub(super) fn within(text: &str, max: usize) -> Result<&str, InvalidName> {
    if text.len() > max { Err(InvalidName::TooLong { bytes: text.len(), max }) } else { Ok(text) }
}

/// A duration of zero or more. The error is the broken rule.
pub(super) fn duration_from_wire(value: &prost_types::Duration) -> Result<Duration, &'static str> {
    let prost_types::Duration { seconds, nanos } = *value;
    let mixed = (seconds > 0 && nanos < 0) || (seconds < 0 && nanos > 0);
    if mixed || nanos.unsigned_abs() >= 1_000_000_000 || seconds.unsigned_abs() > WIRE_SECONDS_MAX as u64 {
        return Err("must be a valid duration");
    }
    match (u64::try_from(seconds), u32::try_from(nanos)) {
        (Ok(seconds), Ok(nanos)) => Ok(Duration::new(seconds, nanos)),
        (Err(_), _) | (_, Err(_)) => Err("must not be negative"),
    }
}

pub(super) fn page_token_from(position: &str) -> String {
    URL_SAFE_NO_PAD.encode(position)
}

pub(super) fn page_token_to_position(text: &str) -> Option<String> {
    if text.len() > PAGE_TOKEN_BYTES_MAX {
        return None;
    }
    String::from_utf8(URL_SAFE_NO_PAD.decode(text).ok()?).ok()
}

pub(super) fn page_token_to_name(text: &str) -> Option<LockName> {
    LockName::parse(&page_token_to_position(text)?).ok()
}

/// A duration that is too long for protobuf becomes the longest possible one.
pub(super) fn duration(length: Duration) -> prost_types::Duration {
    let seconds = i64::try_from(length.as_secs()).unwrap_or(i64::MAX).min(WIRE_SECONDS_MAX);
    let nanos = i32::try_from(length.subsec_nanos()).expect("nanoseconds are below one second");
    prost_types::Duration { seconds, nanos }
}

pub(super) fn timestamp(unix_ms: u64) -> prost_types::Timestamp {
    let seconds = i64::try_from(unix_ms / 1000).expect("a thousandth of a u64 fits an i64");
    let nanos = i32::try_from(unix_ms % 1000).expect("a remainder of 1000 fits") * 1_000_000;
    prost_types::Timestamp { seconds, nanos }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_of_durations_are_readable() {
        let limits = ValidationLimits::default();
        let mut fields = Fields::new(&limits);
        let ttl = Some(prost_types::Duration { seconds: 366 * 86_400, nanos: 0 });
        assert_eq!(fields.ttl_within("ttl", ttl.as_ref(), (limits.key_ttl_min, limits.key_ttl_max)), None);
        assert_eq!(fields.violations[0].description, "is 366days, but must be from 1s to 365days");
    }
}

#[cfg(test)]
pub(super) mod testing {
    use super::*;

    pub fn wire(seconds: i64, nanos: i32) -> Option<prost_types::Duration> {
        Some(prost_types::Duration { seconds, nanos })
    }

    /// The field and reason of each violation.
    pub fn refused<T: std::fmt::Debug>(result: Result<T, Invalid>) -> Vec<(&'static str, Reason)> {
        result
            .expect_err("refused")
            .violations()
            .iter()
            .map(|violation| (violation.field, violation.reason))
            .collect()
    }

    /// The path and reason of each violation.
    pub fn paths<T: std::fmt::Debug>(result: Result<T, Invalid>) -> Vec<(String, Reason)> {
        let invalid = result.expect_err("refused");
        invalid.violations().iter().map(|v| (v.path().into_owned(), v.reason)).collect()
    }

    /// A path and a reason, to compare with those of [`paths`].
    pub fn named(path: &str, reason: Reason) -> (String, Reason) {
        (path.to_owned(), reason)
    }
}
