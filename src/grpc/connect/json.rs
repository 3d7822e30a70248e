//! Translates messages between JSON and protobuf, by their descriptions in the `.proto` files.

use std::io::Read as _;

use bytes::Bytes;
use prost::Message;
use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage, SerializeOptions, Value};
use serde_path_to_error::Track;
use tonic::Status;

use super::refusals::{check_base64, refusal};
use crate::client::text::decoded;
use crate::grpc::descriptions::POOL;
use crate::grpc::status;

/// Most values in one request. The largest valid batch has about 40,000. A value needs 2 bytes in JSON, but
/// about 100 in memory.
const VALUES_MAX: usize = 100_000;
/// Fields with bytes, and the field beside each that has them as text.
const TEXTS: [(&str, &str); 3] = [("value", "text"), ("payload", "text"), ("result", "result_text")];

/// Translates a request to protobuf. An empty text counts as `{}`.
///
/// # Errors
/// The answer, which names the field. It repeats no value, because that may be a secret.
pub(in crate::grpc) fn decode(message: &MessageDescriptor, body: &[u8]) -> Result<Bytes, Status> {
    let mut text = Vec::with_capacity(body.len());
    decoded(body).and_then(|mut body| body.read_to_end(&mut text)).expect("a slice can be read");
    if text.is_empty() {
        return Ok(Bytes::new());
    }
    if has_too_many_values(&text) {
        return Err(status::too_many_values(VALUES_MAX));
    }
    let mut parser = serde_json::Deserializer::from_slice(&text);
    let mut track = Track::new();
    let tracked = serde_path_to_error::Deserializer::new(&mut parser, &mut track);
    let parsed = DynamicMessage::deserialize(message.clone(), tracked);
    match parsed.and_then(|parsed| parser.end().map(|()| parsed)) {
        Ok(parsed) => {
            if has_bytes(&parsed) {
                check_base64(message, &serde_json::from_slice(&text).unwrap_or_default(), "")?;
            }
            Ok(parsed.encode_to_vec().into())
        }
        Err(error) if error.is_data() => Err(refusal(message, &track.path(), &error.to_string())),
        Err(error) => Err(status::malformed("", &format!("is not JSON: {error}"))),
    }
}

fn has_bytes(message: &DynamicMessage) -> bool {
    message.fields().any(|(_, value)| match value {
        Value::List(values) => values.iter().filter_map(Value::as_message).any(has_bytes),
        value => value.as_bytes().is_some() || value.as_message().is_some_and(has_bytes),
    })
}

/// Each value but the first follows a comma or a bracket.
fn has_too_many_values(text: &[u8]) -> bool {
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut separators = text.iter().filter(|byte| {
        let was_escaped = std::mem::take(&mut is_escaped);
        match byte {
            b'"' if !was_escaped => is_in_string = !is_in_string,
            b'\\' if !was_escaped => is_escaped = true,
            _ => {}
        }
        !is_in_string && matches!(byte, b',' | b'[' | b'{')
    });
    text.len() > VALUES_MAX && separators.nth(VALUES_MAX).is_some()
}

/// Translates an answer to JSON, with a line break for terminals.
///
/// # Errors
/// The daemon has built a message that has no JSON form, which is a bug.
pub(super) fn encode(message: &MessageDescriptor, encoded: Bytes) -> Result<Vec<u8>, Status> {
    text_of(&answer(message, encoded)?)
}

/// The first half of [`encode`].
pub(super) fn answer(message: &MessageDescriptor, encoded: Bytes) -> Result<DynamicMessage, Status> {
    let mut decoded =
        DynamicMessage::decode(message.clone(), encoded).map_err(|error| failed(message, &error))?;
    add_texts(&mut decoded);
    Ok(decoded)
}

/// The second half.
pub(super) fn text_of(answer: &DynamicMessage) -> Result<Vec<u8>, Status> {
    let mut writer = serde_json::Serializer::new(Vec::new());
    let options = SerializeOptions::new().skip_default_fields(false);
    answer
        .serialize_with_options(&mut writer, &options)
        .map_err(|error| failed(&answer.descriptor(), &error))?;
    let mut text = writer.into_inner();
    text.push(b'\n');
    Ok(text)
}

fn failed(message: &MessageDescriptor, error: &dyn std::error::Error) -> Status {
    tracing::error!(message = message.full_name(), %error, "an answer has no JSON form");
    status::panicked()
}

/// Shows bytes that are UTF-8 as text, too. If a message has only one of the two, it gets the text.
fn add_texts(message: &mut DynamicMessage) {
    for (_, value) in message.fields_mut() {
        match value {
            Value::List(values) => values.iter_mut().filter_map(Value::as_message_mut).for_each(add_texts),
            value => value.as_message_mut().into_iter().for_each(add_texts),
        }
    }
    let descriptor = message.descriptor();
    for (bytes, text) in TEXTS {
        let fields = descriptor.get_field_by_name(bytes).zip(descriptor.get_field_by_name(text));
        let Some((bytes, text)) = fields else { continue };
        // Empty bytes may stand for a value that the answer leaves out. A consumer always gets the payload.
        if !message.has_field(&bytes) && descriptor.name() != "ReservedItem" {
            continue;
        }
        let value = message.get_field(&bytes);
        if let Some(value) = value.as_bytes().and_then(|value| str::from_utf8(value).ok()).map(str::to_owned)
        {
            message.set_field(&text, Value::String(value));
        }
    }
}

/// A detail of an error as JSON; `None` if its type is unknown.
pub(super) fn detail(name: &str, encoded: &[u8]) -> Option<serde_json::Value> {
    serde_json::to_value(DynamicMessage::decode(POOL.get_message_by_name(name)?, encoded).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use prost_reflect::Kind;
    use serde_json::json;

    use super::*;
    use crate::proto::v1;

    fn message(name: &str) -> MessageDescriptor {
        POOL.get_message_by_name(&format!("majority.v1.{name}")).unwrap()
    }

    fn shown<M: prost::Name>(answer: M) -> serde_json::Value {
        serde_json::from_slice(&encode(&message(M::NAME), answer.encode_to_vec().into()).unwrap()).unwrap()
    }

    #[test]
    fn both_spellings_are_read() {
        for text in [r#"{"name":"a","leaseId":"b"}"#, "\u{feff}{\"name\": \"a\",\r\n\"lease_id\": \"b\"}\r\n"]
        {
            let request =
                v1::ReleaseRequest::decode(decode(&message("ReleaseRequest"), text.as_bytes()).unwrap());
            assert_eq!(request.unwrap(), v1::ReleaseRequest { name: "a".into(), lease_id: "b".into() });
        }
    }

    #[test]
    fn refusal_names_the_field_and_no_value() {
        let deep = format!(r#"{{"items":{}"#, "[".repeat(50_000));
        for (text, expected) in [
            (r#"{"qeue":"secret"}"#, "qeue is unknown; PutRequest has queue, items"),
            (r#"{"items":[{},{"it's":1}]}"#, "items[1].it's is unknown; NewItem has id, payload, text, "),
            (
                r#"{"items":[{"delay":"5m"}]}"#,
                "items[0].delay must be a duration in seconds, such as \"30s\"",
            ),
            (r#"{"items":[{"expires_after":5}]}"#, "items[0].expires_after must be a duration"),
            (r#"{"items":[{"payload":"a secret"}]}"#, "items[0].payload must be base64; plain text"),
            (r#"{"items":[{"payload":"","text":""}]}"#, "items[0] may have only one of payload, text"),
            (r#"{"items":[{"priority":1e10}]}"#, "items[0].priority must be a whole number of 32 bits"),
            (r#"{"items":[{"attributes":{"id":1}}]}"#, "items[0].attributes.id must be a string"),
            (r#"{"items":[{"attributes":[]}]}"#, "items[0].attributes must be an object"),
            (r#"{"items":"secret"}"#, "items must be an array"),
            (r#"{"items":["secret"]}"#, "items[0] must be an object"),
            (&deep, "items[0] must be an object"),
            (r#""secret""#, "the request must be an object"),
            ("{queue: secret}", "the request is not JSON: key must be a string at line 1 column 2"),
            ("{} secret", "the request is not JSON: trailing characters"),
        ] {
            let refusal = decode(&message("PutRequest"), text.as_bytes()).unwrap_err();
            assert!(refusal.message().starts_with(expected), "{}", refusal.message());
            assert!(!String::from_utf8_lossy(refusal.details()).contains("secret"), "{}", refusal.message());
        }
    }

    #[test]
    fn unknown_field_gets_a_hint() {
        for (request, text, expected) in [
            ("ReserveRequest", r#"{"ttl":"1s"}"#, "Did you mean leaseTtl?"),
            ("AcquireRequest", r#"{"wait":"1s"}"#, "Did you mean waitTimeout?"),
            ("AcquireRequest", r#"{"onwer":"a"}"#, "Did you mean owner?"),
            ("NackRequest", r#"{"leases":[]}"#, "Did you mean items?"),
            ("AckRequest", r#"{"items":[]}"#, "Did you mean leases?"),
            ("NackRequest", r#"{"reason":""}"#, "It belongs inside each entry of items"),
            ("PutRequest", r#"{"items":[{"queue":""}]}"#, "It belongs at the top of the request"),
            ("SetRequest", r#"{"token":1}"#, "It belongs inside fence"),
            ("PurgeRequest", r#"{"ids":[]}"#, "has queue, states, forgetIds"),
            ("GetRequest", r#"{"colour":1}"#, "GetRequest has key"),
        ] {
            let refusal = decode(&message(request), text.as_bytes()).unwrap_err();
            assert!(refusal.message().ends_with(expected), "{}", refusal.message());
        }
    }

    #[test]
    fn only_base64_that_an_encoder_writes_is_taken() {
        let put = |text| {
            decode(&message("PutRequest"), json!({"items": [{}, {"payload": text}]}).to_string().as_bytes())
        };
        for good in ["", "QQ==", "QQ", "QUI=", "QUJD", "_w", "/w=="] {
            assert!(put(good).is_ok(), "{good}");
        }
        for bad in ["42", "on", "2027-01-31", "QR==", "QUJ="] {
            assert!(
                put(bad).unwrap_err().message().starts_with("items[1].payload must be base64; plain text"),
                "{bad}"
            );
        }
    }

    #[test]
    fn only_separators_outside_of_strings_count() {
        let commas = ",".repeat(2 * VALUES_MAX);
        assert!(!has_too_many_values(format!(r#"{{"text":"\"{commas}"}}"#).as_bytes()));
        assert!(has_too_many_values(format!(r#"{{"text":"\\"{commas}"#).as_bytes()));
    }

    #[test]
    fn answers_show_zero_and_false() {
        let expected = json!({"highest": false, "held": false, "highestFencingToken": "0"});
        assert_eq!(shown(v1::CheckTokenResponse::default()), expected);
    }

    #[test]
    fn only_utf8_is_shown_as_text() {
        let with = |value: &'static [u8]| v1::KeyValue { value: value.into(), ..Default::default() };
        let keys = shown(v1::ListKeysResponse {
            keys: vec![with("ä".as_bytes()), with(b"\xff")],
            ..Default::default()
        });
        assert_eq!((&keys["keys"][0]["text"], &keys["keys"][0]["value"]), (&json!("ä"), &json!("w6Q=")));
        assert_eq!((keys["keys"][1].get("text"), &keys["keys"][1]["value"]), (None, &json!("/w==")));
        let without = shown(v1::Item::default());
        assert_eq!((without.get("text"), without.get("resultText")), (None, None));
        assert_eq!(shown(v1::ReservedItem::default())["text"], "");
        assert_eq!(shown(v1::Item { result: Some("ok".into()), ..Default::default() })["resultText"], "ok");
    }

    #[test]
    fn all_bytes_can_be_text() {
        for message in POOL.all_messages().filter(|message| message.package_name() == "majority.v1") {
            for field in message.fields().filter(|field| field.kind() == Kind::Bytes) {
                let text = TEXTS.iter().find(|(bytes, _)| *bytes == field.name());
                let text = text.and_then(|(_, text)| message.get_field_by_name(text));
                // A backup is for `Import`.
                assert!(text.is_some() || message.name() == "BackupItem", "{}", field.full_name());
            }
        }
    }
}
