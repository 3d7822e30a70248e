//! Explains what is wrong with a request in JSON. No message repeats a value, because that may be a secret.

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::Value;
use serde_path_to_error::{Path, Segment};
use tonic::Status;

use crate::grpc::status;

/// A name with less in common with a field is no typo of it. 1 means equal.
const LIKENESS_MIN: f64 = 0.5;
/// Comparing names takes time in proportion to their length.
const NAME_CHARS_MAX: usize = 64;

/// Explains an error of the parser at this path. The parser has only texts for its errors.
pub(super) fn refusal(request: &MessageDescriptor, path: &Path, error: &str) -> Status {
    let (kind, container) = kind_at(request, path);
    let place = if path.iter().len() == 0 { String::new() } else { path.to_string() };
    let inside = |name: &str| if place.is_empty() { name.to_owned() } else { format!("{place}.{name}") };
    let quoted = error.split_once('\'').and_then(|(_, rest)| Some(rest.rsplit_once('\'')?.0));
    match (&kind, quoted) {
        (Kind::Message(message), Some(name)) if error.starts_with("unrecognized field name") => {
            let known = names(message.fields());
            let known = if known.is_empty() { "no fields" } else { &known };
            let hint = hint(request, message, name).map(|hint| format!(". {hint}")).unwrap_or_default();
            status::malformed(&inside(name), &format!("is unknown; {} has {known}{hint}", message.name()))
        }
        (Kind::Message(message), Some(name)) if error.starts_with("multiple fields") => {
            let rivals = message.oneofs().filter(|oneof| oneof.name() == name);
            let rivals = names(rivals.flat_map(|oneof| oneof.fields().collect::<Vec<_>>()));
            status::malformed(&place, &format!("may have only one of {rivals}"))
        }
        _ => status::malformed(
            &place,
            &format!("must be {}", container.map_or_else(|| form(&kind), str::to_owned)),
        ),
    }
}

/// Says what an unknown field of `message`, a part of `request`, may have been meant as.
fn hint(request: &MessageDescriptor, message: &MessageDescriptor, name: &str) -> Option<String> {
    let plain = |name: &str| {
        name.chars().take(NAME_CHARS_MAX).filter(|c| *c != '_').collect::<String>().to_lowercase()
    };
    let name = plain(name);
    let has = |message: &MessageDescriptor| message.fields().any(|field| plain(field.name()) == name);
    let part_with = |field: &FieldDescriptor| {
        !field.is_map()
            && field.kind().as_message().is_some_and(|it| it.package_name() == "majority.v1" && has(it))
    };
    if let Some(part) = message.fields().find(part_with).filter(|_| !has(message)) {
        let each = if part.is_list() { "each entry of " } else { "" };
        return Some(format!("It belongs inside {each}{}", part.json_name()));
    }
    let is_entry = request.fields().any(|field| field.kind().as_message() == Some(message));
    if message != request && has(request) {
        return Some(format!(
            "It belongs {}",
            if is_entry { "at the top of the request" } else { "further out" }
        ));
    }
    let likeness = |field: &FieldDescriptor| {
        let own = plain(field.name());
        let is_part = name.len().min(own.len()) >= 2 && (own.contains(&name) || name.contains(&own));
        // A caller that names `ids` wants to purge less, and not more.
        let is_part = is_part && !(own == "forgetids" && name.starts_with("id"));
        // `leases` and `items` are both the list of a batch.
        let is_batch = [&name, &own].iter().all(|name| matches!(name.as_str(), "leases" | "items"));
        let likeness = strsim::normalized_damerau_levenshtein(&name, &own);
        likeness + if is_part || is_batch { LIKENESS_MIN } else { 0.0 }
    };
    let nearest = message.fields().max_by(|one, other| likeness(one).total_cmp(&likeness(other)))?;
    (likeness(&nearest) >= LIKENESS_MIN).then(|| format!("Did you mean {}?", nearest.json_name()))
}

/// Refuses base64 whose last character has bits that no encoder sets. It is plain text, such as "42".
pub(super) fn check_base64(message: &MessageDescriptor, json: &Value, place: &str) -> Result<(), Status> {
    for (name, value) in json.as_object().into_iter().flatten() {
        let Some(field) = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name))
        else {
            continue;
        };
        match (field.kind(), value) {
            (Kind::Bytes, Value::String(text)) if !is_canonical(text) => {
                return Err(status::malformed(
                    &format!("{place}{name}"),
                    &format!("must be {}", form(&Kind::Bytes)),
                ));
            }
            (Kind::Message(inner), Value::Array(all)) => {
                let check = |(at, one)| check_base64(&inner, one, &format!("{place}{name}[{at}]."));
                all.iter().enumerate().try_for_each(check)?;
            }
            (Kind::Message(inner), _) if !field.is_map() => {
                check_base64(&inner, value, &format!("{place}{name}."))?
            }
            _ => {}
        }
    }
    Ok(())
}

/// Padding is optional.
fn is_canonical(base64: &str) -> bool {
    let digits = base64.trim_end_matches('=');
    match digits.len() % 4 {
        2 => digits.ends_with(['A', 'Q', 'g', 'w']),
        3 => digits.ends_with(|last| "AEIMQUYcgkosw048".contains(last)),
        _ => true,
    }
}

fn names(fields: impl Iterator<Item = FieldDescriptor>) -> String {
    fields.map(|field| field.json_name().to_owned()).collect::<Vec<_>>().join(", ")
}

/// The type at a path, and the list or map that it has to be in.
fn kind_at(request: &MessageDescriptor, path: &Path) -> (Kind, Option<&'static str>) {
    let mut kind = Kind::Message(request.clone());
    let mut container = None;
    for segment in path.iter() {
        let (Segment::Map { key }, None, Some(message)) = (segment, container.take(), kind.as_message())
        else {
            continue;
        };
        let Some(field) = message.get_field_by_json_name(key).or_else(|| message.get_field_by_name(key))
        else {
            break;
        };
        (kind, container) = match field.kind() {
            Kind::Message(entry) if field.is_map() => {
                (entry.map_entry_value_field().kind(), Some("an object"))
            }
            kind => (kind, field.is_list().then_some("an array")),
        };
    }
    (kind, container)
}

/// How a value of this type is written, for people.
fn form(kind: &Kind) -> String {
    let form = match kind {
        Kind::Message(message) => match message.full_name() {
            "google.protobuf.Duration" => "a duration in seconds, such as \"30s\" or \"0.5s\"",
            "google.protobuf.Timestamp" => "a time such as \"2027-01-31T03:00:00Z\"",
            _ => "an object",
        },
        Kind::Enum(values) => {
            let names: Vec<_> = values.values().map(|value| value.name().to_owned()).collect();
            return format!("one of {}", names.join(", "));
        }
        Kind::String => "a string",
        Kind::Bytes => "base64; plain text belongs in `text` (for a result, `resultText`)",
        Kind::Bool => "true or false",
        Kind::Double | Kind::Float => "a number",
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => "a whole number of 32 bits",
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => "a whole number of 64 bits",
        Kind::Uint32 | Kind::Fixed32 => "a whole number of 32 bits, not negative",
        Kind::Uint64 | Kind::Fixed64 => "a whole number of 64 bits, not negative",
    };
    form.to_owned()
}
