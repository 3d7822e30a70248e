//! Parses one line of a backup, and says what is wrong with it. The messages of the JSON parsers quote values,
//! which may be secret. These name only the field and its form.

use std::sync::LazyLock;

use majorityd_command::output::dynamic;
use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, ReflectMessage as _};
use serde_json::{Map, Value, json};

use crate::proto::v1;

static RECORD: LazyLock<MessageDescriptor> =
    LazyLock::new(|| dynamic(&v1::BackupRecord::default()).descriptor());

/// The record in a line.
///
/// # Errors
/// The problem, for people.
pub(super) fn record(text: &[u8]) -> Result<v1::BackupRecord, String> {
    let mut json = serde_json::Deserializer::from_slice(text);
    match DynamicMessage::deserialize(RECORD.clone(), &mut json)
        .and_then(|message| json.end().map(|()| message))
    {
        Ok(message) => message.transcode_to().map_err(|error| error.to_string()),
        Err(error) => {
            let fields = object(text)?;
            let problem = frame_problem(&fields).or_else(|| problem_in(&RECORD, &fields, ""));
            Err(problem
                .unwrap_or_else(|| format!("the field before column {} is there twice", error.column())))
        }
    }
}

/// Why this line does not begin a backup.
pub(super) fn not_a_header(text: &[u8]) -> String {
    let expected = r#"this is not the first line of a backup, which is like {"backup":{"format":1}}"#;
    match object(text) {
        Ok(fields) => frame_problem(&fields).unwrap_or_else(|| expected.to_owned()),
        Err(problem) => format!("{expected}: {problem}"),
    }
}

/// A name from the file, for a message.
pub(super) fn quoted(name: &str) -> String {
    const CHARACTERS_MAX: usize = 100;
    match name.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{:?}…", &name[..end]),
        None => format!("{name:?}"),
    }
}

fn object(text: &[u8]) -> Result<Map<String, Value>, String> {
    let problem = match (text, serde_json::from_slice(text)) {
        (_, Ok(Value::Object(fields))) => return Ok(fields),
        ([b'#', ..] | [b'/', b'/', ..], _) => "a backup can't have comments; remove the line",
        ([b'[', ..], _) => "each line must be one JSON object, not an array; convert it with `jq -c '.[]'`",
        (b"{", _) => "each JSON object must be on one line; convert the file with `jq -c .`",
        ([b'{', ..], Err(error)) => return Err(format!("the JSON is damaged at column {}", error.column())),
        _ => {
            "each line must be one JSON object, as `majorityd export` writes it: in UTF-8, and not compressed"
        }
    };
    Err(problem.to_owned())
}

/// The problem of a line that is meant as the first or last one.
fn frame_problem(line: &Map<String, Value>) -> Option<String> {
    let frames = [("backup", "format", &["time", "checksum"][..]), ("end", "records", &["sha256"])];
    let (frame, number, texts) = frames.into_iter().find(|(frame, ..)| line.contains_key(*frame))?;
    let fields = &line[frame];
    if line.len() > 1 {
        return Some(format!("`{frame}` must be the only field of its line"));
    }
    if !fields[number].is_u64() {
        return Some(format!(
            "`{frame}.{number}` must be a whole number without quotes or a point, such as 1"
        ));
    }
    let wrong = texts.iter().find(|name| fields.get(**name).is_some_and(|value| !value.is_string()))?;
    Some(format!("`{frame}.{wrong}` must be a string"))
}

/// The first field that the parser refuses. `path` is empty or ends with a dot.
fn problem_in(message: &MessageDescriptor, fields: &Map<String, Value>, path: &str) -> Option<String> {
    let mut earlier: Vec<FieldDescriptor> = Vec::new();
    for (name, value) in fields {
        let Some(field) = message.get_field_by_json_name(name).or_else(|| message.get_field_by_name(name))
        else {
            let known: Vec<_> = message.fields().map(|field| field.json_name().to_owned()).collect();
            let name = quoted(&format!("{path}{name}"));
            let known = known.join(", ");
            return Some(format!(
                "the field {name} is unknown; use one of {known}, or a later version of majorityd"
            ));
        };
        if DynamicMessage::deserialize(message.clone(), json!({ name: value })).is_err() {
            return Some(problem_of(&field, value, &format!("{path}{name}")));
        }
        let oneof = field.containing_oneof();
        if let Some(other) = earlier.iter().find(|other| oneof.is_some() && other.containing_oneof() == oneof)
        {
            return Some(format!(
                "`{path}{}` and `{path}{name}` exclude each other; remove one",
                other.json_name()
            ));
        }
        earlier.push(field);
    }
    None
}

/// The problem of a field's value, or of a field inside it.
fn problem_of(field: &FieldDescriptor, value: &Value, path: &str) -> String {
    if field.is_map() {
        return format!(r#"`{path}` must be an object with strings, such as {{"to":"bob"}}"#);
    }
    let kind = field.kind();
    let inside = |value: &Value, path: String| {
        let message = kind.as_message().filter(|message| message.package_name() == RECORD.package_name())?;
        problem_in(message, value.as_object()?, &path)
    };
    if field.is_list() {
        let mut elements = value.as_array().into_iter().flatten().enumerate();
        let problem = elements.find_map(|(at, element)| inside(element, format!("{path}[{at}].")));
        return problem
            .unwrap_or_else(|| format!("`{path}` must be an array, and each element {}", form_of(&kind)));
    }
    inside(value, format!("{path}.")).unwrap_or_else(|| format!("`{path}` must be {}", form_of(&kind)))
}

fn form_of(kind: &Kind) -> String {
    let range = |min: i128, max: i128| format!("a whole number from {min} to {max}");
    match kind {
        Kind::String => "a string".to_owned(),
        Kind::Bytes => "a string in base64".to_owned(),
        Kind::Bool => "true or false".to_owned(),
        Kind::Double | Kind::Float => "a number".to_owned(),
        Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => range(i32::MIN.into(), i32::MAX.into()),
        Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 => range(i64::MIN.into(), i64::MAX.into()),
        Kind::Uint32 | Kind::Fixed32 => range(0, u32::MAX.into()),
        Kind::Uint64 | Kind::Fixed64 => range(0, u64::MAX.into()),
        Kind::Enum(choices) => {
            // The first value of each enum means that none is set.
            let names: Vec<_> = choices.values().skip(1).map(|value| value.name().to_owned()).collect();
            format!("one of {}", names.join(", "))
        }
        Kind::Message(message) => match message.full_name() {
            "google.protobuf.Timestamp" => {
                r#"a time such as "2025-01-31T03:00:00Z" or "2025-01-31T04:00:00+01:00""#
            }
            "google.protobuf.Duration" => r#"a duration in seconds, such as "90s" or "0.5s""#,
            _ => "an object",
        }
        .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_of_a_record_names_the_field_and_its_form() {
        for (line, expected) in [
            (r#"{"key":{"expireTime":"2026-12-25 18:39:39Z"}}"#, "`key.expireTime` must be a time such as"),
            (r#"{"item":{"due_time":"2026-12-25T18:39:39+0000"}}"#, "`item.due_time` must be a time such as"),
            (
                r#"{"key":{"name":"k","colour":"secret"}}"#,
                r#""key.colour" is unknown; use one of name, value,"#,
            ),
            (r#"{"stream":{}}"#, r#""stream" is unknown; use one of highestToken,"#),
            (r#"{"key":{"version":"secret"}}"#, "`key.version` must be a whole number from 0 to"),
            (r#"{"key":{"value":"secret!"}}"#, "`key.value` must be a string in base64"),
            (r#"{"key":{"text":7}}"#, "`key.text` must be a string"),
            (r#"{"key":{"text":"secret","value":""}}"#, "exclude each other"),
            (r#"{"key":{"text":"secret","text":""}}"#, "is there twice"),
            (r#"{"key":{"fences":[{},{"token":-1}]}}"#, "`key.fences[1].token` must be a whole number"),
            (r#"{"key":{"fences":{}}}"#, "`key.fences` must be an array, and each element an object"),
            (r#"{"key":"secret"}"#, "`key` must be an object"),
            (r#"{"item":{"state":"ready"}}"#, "`item.state` must be one of ITEM_STATE_READY,"),
            (r#"{"item":{"attributes":{"secret":1}}}"#, "`item.attributes` must be an object with strings"),
            (r#"{"queue":{"settings":{"leaseTtl":"5m"}}}"#, "`queue.settings.leaseTtl` must be a duration"),
            (r#"{"end":{"records":"5"}}"#, "`end.records` must be a whole number"),
            (r#"{"end":{"records":5,"sha256":1}}"#, "`end.sha256` must be a string"),
            (r#"{"key":{"text":"secret"#, "the JSON is damaged at column 22"),
            ("// secret", "can't have comments"),
        ] {
            let problem = record(line.as_bytes()).unwrap_err();
            assert!(problem.contains(expected) && !problem.contains("secret"), "{line}: {problem}");
        }
    }

    #[test]
    fn problem_of_a_first_line_names_the_form() {
        for (line, expected) in [
            (&b"\x1f\x8b\x08"[..], "not compressed"),
            (b"REDIS0010", "as `majorityd export` writes it"),
            (b"# last night", "can't have comments"),
            (br#"[{"backup":{"format":1}}]"#, "not an array"),
            (b"{", "on one line"),
            (br#"{"backup":{"format":"1"}}"#, "`backup.format` must be a whole number"),
            (br#"{"backup":{"format":1.0}}"#, "`backup.format` must be a whole number"),
            (br#"{"backup":{"format":1,"time":5}}"#, "`backup.time` must be a string"),
            (br#"{"key":{}}"#, "not the first line of a backup"),
        ] {
            let problem = not_a_header(line);
            assert!(problem.contains(expected), "{expected}: {problem}");
        }
    }
}
