//! The content of an item, from the put to its consumer and to operators.

use std::time::Duration;

use bytes::Bytes;

use crate::client::reason::Reason;
use crate::grpc::fields::Fields;
use crate::proto::v1;
use crate::queue::{ItemContent, NewItem};
use crate::types::ids::GroupName;
use crate::types::limits;

impl Fields<'_> {
    pub(in crate::grpc) fn new_item(&mut self, item: v1::NewItem) -> Option<NewItem> {
        let id = match &item.id {
            None => Some(None),
            Some(id) => self.item_id("id", id).map(Some),
        };
        let payload = self.payload(item.content);
        let delay = self.delay_within("delay", item.delay.as_ref(), limits::ITEM_DELAY_MAX);
        let expiry = (limits::EXPIRY_MIN, limits::DELAY_MAX);
        let expires_after = self.time_within("expires_after", item.expires_after.as_ref(), expiry);
        let attributes = self.attributes(item.attributes);
        let group = match &item.group {
            None => Some(None),
            Some(group) => self.name_of("group", group, GroupName::parse).map(Some),
        };
        let content = ItemContent {
            payload: payload?,
            group: group?,
            attributes: attributes?,
            priority: item.priority,
            expires_after: expires_after?.map(whole_milliseconds),
        };
        Some(NewItem { id: id?, content, delay: delay?.unwrap_or_default() })
    }

    fn payload(&mut self, content: Option<v1::new_item::Content>) -> Option<Bytes> {
        use v1::new_item::Content;
        let (field, data) = match content {
            // A slice would keep the whole request in memory for as long as the item is cached.
            Some(Content::Payload(payload)) => ("payload", Bytes::copy_from_slice(&payload)),
            Some(Content::Text(text)) => ("text", text.into()),
            None => {
                let text = "is missing: set `payload` or `text` (an empty value is allowed)".to_owned();
                return self.refuse("payload", Reason::InvalidValue, text, vec![]);
            }
        };
        let names = ["payload_bytes", "payload_bytes_max"];
        self.bytes_within(field, data.len(), self.limits.payload_bytes_max, names)?;
        Some(data)
    }
}

/// The bytes that an item adds to its batch.
pub(super) fn size_of(item: &v1::NewItem) -> usize {
    use v1::new_item::Content;
    let content = match &item.content {
        Some(Content::Payload(payload)) => payload.len(),
        Some(Content::Text(text)) => text.len(),
        None => 0,
    };
    let attributes: usize = item.attributes.iter().map(|(key, value)| key.len() + value.len()).sum();
    item.id.as_ref().map_or(0, String::len)
        + item.group.as_ref().map_or(0, String::len)
        + content
        + attributes
}

pub(super) fn whole_milliseconds(length: Duration) -> Duration {
    Duration::new(length.as_secs(), length.subsec_millis() * 1_000_000)
}

/// The content for a consumer, in a message without anything else.
pub(super) fn reserved_item(content: ItemContent) -> v1::ReservedItem {
    let ItemContent { payload, attributes, priority, group, expires_after: _ } = content;
    let group = group.as_ref().map(GroupName::to_string);
    v1::ReservedItem {
        payload,
        attributes: attributes.into_iter().collect(),
        group,
        priority,
        ..Default::default()
    }
}

/// The content for operators, in a message without anything else.
pub(super) fn listed_item(content: ItemContent) -> v1::Item {
    let ItemContent { payload, attributes, priority, group, expires_after: _ } = content;
    let group = group.as_ref().map(GroupName::to_string);
    v1::Item { payload, attributes: attributes.into_iter().collect(), group, priority, ..Default::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::fields::ValidationLimits;
    use crate::grpc::fields::testing::{named, paths, wire};
    use crate::grpc::violation::Invalid;
    use crate::types::ids::ItemId;
    use v1::new_item::Content;

    const DAY: i64 = 86_400;

    fn item(id: &str) -> v1::NewItem {
        let content = Some(Content::Text("x".to_owned()));
        v1::NewItem { id: Some(id.to_owned()), content, ..Default::default() }
    }

    fn parse(item: v1::NewItem) -> Result<NewItem, Invalid> {
        let limits = ValidationLimits::default();
        let mut fields = Fields::new(&limits);
        let parsed = fields.new_item(item);
        fields.finish(parsed)
    }

    #[test]
    fn absent_fields_of_an_item_get_their_defaults() {
        let bare = v1::NewItem { id: None, ..item("") };
        let expected = NewItem {
            id: None,
            content: ItemContent { payload: Bytes::from_static(b"x"), ..ItemContent::default() },
            delay: Duration::ZERO,
        };
        assert_eq!(parse(bare), Ok(expected));
    }

    #[test]
    fn all_fields_of_an_item_are_parsed() {
        let full = v1::NewItem {
            content: Some(Content::Payload(Bytes::new())),
            priority: i32::MIN,
            delay: wire(366 * DAY, 0),
            expires_after: wire(1, 0),
            attributes: [("kind".to_owned(), "bulk".to_owned())].into(),
            ..item("i-7")
        };
        let expected = NewItem {
            id: ItemId::parse("i-7").ok(),
            content: ItemContent {
                payload: Bytes::new(),
                attributes: vec![("kind".to_owned(), "bulk".to_owned())],
                priority: i32::MIN,
                expires_after: Some(Duration::from_secs(1)),
                group: None,
            },
            delay: Duration::from_secs(366 * 86_400),
        };
        assert_eq!(parse(full), Ok(expected));
    }

    #[test]
    fn invalid_fields_of_an_item_are_refused() {
        let good = || item("i");
        let large = Some(Content::Payload(vec![0; (1 << 20) + 1].into()));
        let long = Some(Content::Text("x".repeat((1 << 20) + 1)));
        let attribute = |key: &str, value: &str| [(key.to_owned(), value.to_owned())].into();
        let cases: Vec<(v1::NewItem, &str, Reason)> = vec![
            (item(""), "id", Reason::InvalidItemId),
            (item("a\n"), "id", Reason::InvalidItemId),
            (item(&"x".repeat(513)), "id", Reason::InvalidItemId),
            (v1::NewItem { content: None, ..good() }, "payload", Reason::InvalidValue),
            (v1::NewItem { content: large, ..good() }, "payload", Reason::TooLarge),
            (v1::NewItem { content: long, ..good() }, "text", Reason::TooLarge),
            (v1::NewItem { delay: wire(366 * DAY, 1), ..good() }, "delay", Reason::InvalidDelay),
            (v1::NewItem { delay: wire(-1, 0), ..good() }, "delay", Reason::InvalidDelay),
            (v1::NewItem { delay: wire(1, -1), ..good() }, "delay", Reason::InvalidDelay),
            (
                v1::NewItem { expires_after: wire(0, 999_999_999), ..good() },
                "expires_after",
                Reason::InvalidDelay,
            ),
            (
                v1::NewItem { attributes: attribute("", "x"), ..good() },
                "attributes",
                Reason::InvalidAttributes,
            ),
            (
                v1::NewItem { attributes: attribute("a", &"x".repeat(4096)), ..good() },
                "attributes",
                Reason::TooLarge,
            ),
        ];
        for (item, path, reason) in cases {
            assert_eq!(paths(parse(item)), [named(path, reason)]);
        }
        let edge = v1::NewItem {
            content: Some(Content::Payload(vec![0; 1 << 20].into())),
            ..item(&"ü".repeat(256))
        };
        assert!(parse(edge).is_ok());
    }
}
