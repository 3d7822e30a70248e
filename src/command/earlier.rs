//! The JSON of the release d32b218, for scripts that were written for it: `MAJORITYD_JSON=0` and
//! `majorityd locks`.
//!
//! Names are in snake case, 64-bit numbers are numbers, values and payloads are text, durations are
//! milliseconds, and no object is wrapped in another one.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MapKey, ReflectMessage as _, Value as Content};
use serde_json::{Map, Value, json};

/// Fields that had another name.
const RENAMED: [(&str, &str); 4] = [
    ("key_value", "value"),
    ("acquire_time", "acquired"),
    ("measure_time", "measured"),
    ("start_time", "started"),
];
/// Fields that are missing if they have no value, as are the settings of a queue. Others are null or empty.
const OPTIONAL: [&str; 12] = [
    "forgotten",
    "estimated_bytes",
    "remaining",
    "previous",
    "expires_in",
    "group",
    "result",
    "blocked",
    "ending",
    "effects_pending",
    "left_out_effects",
    "oldest_blocked_age",
];
/// Fields that this form does not have.
const LEFT_OUT: [&str; 5] = [
    "majority.v1.KeyValue.text",
    "majority.v1.ReservedItem.text",
    "majority.v1.Item.text",
    "majority.v1.Item.result_text",
    "majority.v1.WatchResponse.heartbeat",
];
/// Texts that were null instead of empty.
const NULL_IF_EMPTY: [&str; 2] = ["problem", "server_version"];
/// Durations in microseconds.
const MICROSECONDS: [&str; 2] = ["round_trip", "clock_offset"];
/// Answers whose keys had no `value`, and whose items had no `payload`.
const WITHOUT_BYTES: [&str; 2] = ["SetResponse", "ListItemsResponse"];

const DURATION: &str = "google.protobuf.Duration";
const TIMESTAMP: &str = "google.protobuf.Timestamp";

/// Whether the environment asks for this form.
pub fn is_wanted() -> bool {
    std::env::var_os("MAJORITYD_JSON").is_some_and(|form| form == "0")
}

/// A message of the API in this form, with the parts of the request that were printed with it.
pub fn earlier_json(message: &DynamicMessage, request: Value) -> Value {
    let descriptor = message.descriptor();
    // The first field of most answers is all that was printed.
    let is_wrapped = |field: &FieldDescriptor| {
        !is_choice(field) && (field.is_list() || matches!(field.kind(), Kind::Message(_)))
    };
    let mut json = match descriptor.get_field(1).filter(is_wrapped) {
        Some(field) => value_of(&field, &message.get_field(&field)),
        None => object_of(message).into(),
    };
    if WITHOUT_BYTES.contains(&descriptor.name()) {
        drop_empty_bytes(&mut json);
    }
    if let (Value::Object(json), Value::Object(request)) = (&mut json, request) {
        json.extend(request);
    }
    json
}

fn drop_empty_bytes(json: &mut Value) {
    match json {
        Value::Array(list) => list.iter_mut().for_each(drop_empty_bytes),
        Value::Object(object) => {
            object.retain(|name, value| !matches!(name.as_str(), "value" | "payload") || *value != "");
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Whether a message has only one of this field and others.
fn is_choice(field: &FieldDescriptor) -> bool {
    field.containing_oneof().is_some_and(|choice| !choice.is_synthetic())
}

fn object_of(message: &DynamicMessage) -> Map<String, Value> {
    let mut object = Map::new();
    for field in message.descriptor().fields().filter(|field| !LEFT_OUT.contains(&field.full_name())) {
        let content = message.get_field(&field);
        let is_missing = field.supports_presence() && !message.has_field(&field);
        let is_optional =
            OPTIONAL.contains(&field.name()) || field.parent_message().name() == "QueueSettings";
        match &*content {
            _ if is_missing && (is_choice(&field) || is_optional) => {}
            Content::List(list) if list.is_empty() && is_optional => {}
            Content::Message(chosen) if is_choice(&field) => {
                if field.containing_oneof().is_some_and(|choice| choice.name() == "event") {
                    object.insert("event".to_owned(), field.name().into());
                }
                object.extend(object_of(chosen));
            }
            content => {
                let name = field.name();
                let earlier = RENAMED.iter().find(|(today, _)| *today == name);
                let name = earlier.map_or(name, |(_, earlier)| earlier);
                let value = if is_missing { Value::Null } else { value_of(&field, content) };
                object.insert(format!("{name}{}", unit_of(&field, content)), value);
            }
        }
    }
    // A lock had one holder at most.
    if let Some(holders) = object.get("holders") {
        object.insert("holder".to_owned(), holders.get(0).cloned().unwrap_or_default());
    }
    // The daemon's settings were one object.
    if let Some(Value::Array(settings)) = object.get("settings") {
        let entry = |one: &Value| (one["key"].as_str().unwrap_or_default().to_owned(), one["value"].clone());
        let settings: Value = settings.iter().map(entry).collect();
        object.insert("settings".to_owned(), settings);
    }
    object
}

/// The end of a field's name: the unit of a duration, or the encoding of bytes.
fn unit_of(field: &FieldDescriptor, content: &Content) -> &'static str {
    match content {
        Content::Bytes(bytes) if std::str::from_utf8(bytes).is_err() => "_base64",
        Content::Message(message) if message.descriptor().full_name() == DURATION => {
            if MICROSECONDS.contains(&field.name()) { "_us" } else { "_ms" }
        }
        _ => "",
    }
}

fn value_of(field: &FieldDescriptor, content: &Content) -> Value {
    match content {
        Content::Bool(value) => json!(value),
        Content::I32(value) => json!(value),
        Content::I64(value) => json!(value),
        Content::U32(value) => json!(value),
        Content::U64(value) => json!(value),
        Content::F32(value) => json!(value),
        Content::F64(value) => json!(value),
        Content::String(text) if text.is_empty() && NULL_IF_EMPTY.contains(&field.name()) => Value::Null,
        Content::String(text) => json!(text),
        Content::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => json!(text),
            Err(_) => json!(BASE64.encode(bytes)),
        },
        Content::EnumNumber(number) => json!(word_of(field, *number)),
        Content::Message(message) => match message.descriptor().full_name() {
            DURATION => json!(length_of(message, MICROSECONDS.contains(&field.name()))),
            TIMESTAMP => {
                let time: Option<prost_types::Timestamp> = message.transcode_to().ok();
                json!(time.map(|time| time.to_string()))
            }
            _ => object_of(message).into(),
        },
        Content::List(list) => list.iter().map(|one| value_of(field, one)).collect(),
        Content::Map(map) => {
            let name = |key: &MapKey| key.as_str().unwrap_or_default().to_owned();
            map.iter().map(|(key, one)| (name(key), value_of(field, one))).collect()
        }
    }
}

/// In microseconds or milliseconds.
fn length_of(length: &DynamicMessage, is_fine: bool) -> i64 {
    let length: prost_types::Duration = length.transcode_to().unwrap_or_default();
    let per_second = if is_fine { 1_000_000 } else { 1_000 };
    let rest = i64::from(length.nanos) * per_second / 1_000_000_000;
    length.seconds.saturating_mul(per_second).saturating_add(rest)
}

/// A value of an enum without the start that all its values share: `ITEM_STATE_READY` is `ready`.
fn word_of(field: &FieldDescriptor, number: i32) -> String {
    let Kind::Enum(names) = field.kind() else { return number.to_string() };
    let unknown = names.default_value();
    let start = unknown.name().trim_end_matches("UNSPECIFIED");
    let value = names.get_value(number).unwrap_or_else(|| unknown.clone());
    value.name().strip_prefix(start).unwrap_or_default().to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use majorityd_client::proto::v1;
    use majorityd_client::proto::v1::watch_response::{Event, Removed, Synced, Value as Changed};

    use super::*;
    use crate::output::dynamic;

    #[test]
    fn events_of_a_watch_are_flat() {
        let key = v1::KeyValue {
            key: "k".into(),
            value: b"\xff".as_slice().into(),
            version: 7,
            remaining: None,
            text: None,
        };
        for (event, expected) in [
            (
                Event::Value(Changed { key_value: Some(key), missed: 1 }),
                json!({ "event": "value", "missed": 1, "value": { "key": "k", "version": 7, "value_base64": "/w==" } }),
            ),
            (
                Event::Removed(Removed { key: "k".into(), version: 9, missed: 0 }),
                json!({ "event": "removed", "key": "k", "version": 9, "missed": 0 }),
            ),
            (Event::Synced(Synced {}), json!({ "event": "synced" })),
        ] {
            let message = dynamic(&v1::WatchResponse { event: Some(event), heartbeat: None });
            assert_eq!(earlier_json(&message, Value::Null), expected);
        }
    }
}
