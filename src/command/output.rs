//! How commands print their results: as text, tables or JSON.

use std::io;
use std::sync::LazyLock;

use clap::ValueEnum;
use majorityd_client::proto::FILE_DESCRIPTOR_SET;
use majorityd_engine::types::ids::{is_bidi_control, is_control};
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use serde::Serialize;
use serde_json::Value;

/// The format of a command's result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Text to read
    #[default]
    Text,
    /// JSON for scripts, in the form of the API
    Json,
}

impl Output {
    /// Prints an answer of the API: as JSON, or as the text that `text` makes of it.
    pub fn print<M: prost::Name>(self, answer: M, text: impl FnOnce(M) -> String) {
        match self {
            Self::Json => print_message(&answer),
            Self::Text => print_line(&text(answer)),
        }
    }
}

/// Prints a value as indented JSON.
pub fn print_json(value: &impl Serialize) {
    let text = serde_json::to_string_pretty(value).expect("all keys are strings");
    print_line(&escaped(&text));
}

/// The same JSON, without characters that could control the terminal or reverse the text next to them.
pub fn escaped(json: &str) -> String {
    let escape = |c| {
        if c != '\n' && (is_control(c) || is_bidi_control(c)) {
            format!("\\u{:04x}", c as u32)
        } else {
            c.into()
        }
    };
    json.chars().map(escape).collect()
}

/// Prints a message of the API as indented JSON.
pub fn print_message<M: prost::Message + prost::Name>(message: &M) {
    print_json(&json_of(message));
}

/// A message of the API as JSON, in the form that the protobuf project defines. That is also what
/// grpcurl prints.
pub fn json_of<M: prost::Message + prost::Name>(message: &M) -> Value {
    // Scripts are simpler if empty lists and zeros are not left out.
    let options = SerializeOptions::new().skip_default_fields(false);
    let json = dynamic(message).serialize_with_options(serde_json::value::Serializer, &options);
    json.expect("a message has a JSON form")
}

/// A message with the names of its fields.
pub fn dynamic<M: prost::Message + prost::Name>(message: &M) -> DynamicMessage {
    static POOL: LazyLock<DescriptorPool> =
        LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).expect("the build has checked them"));
    let descriptor = POOL.get_message_by_name(&M::full_name()).expect("the message is part of the API");
    DynamicMessage::decode(descriptor, &*message.encode_to_vec()).expect("it was just encoded")
}

/// Writes bytes to stdout unchanged. A closed pipe is not an error.
pub fn print_bytes(bytes: &[u8]) {
    use io::Write as _;
    let _ = io::stdout().lock().write_all(bytes);
}

/// Prints a line. A closed pipe is not an error.
pub fn print_line(text: &str) {
    use io::Write as _;
    let _ = writeln!(io::stdout().lock(), "{text}");
}

/// A value as printable text, or its length if it is not UTF-8.
pub fn text_of(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) => printable(text),
        Err(_) => format!("<{} bytes, not text>", value.len()),
    }
}

/// An error with its causes, on one line.
pub fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

/// Replaces characters that could control the terminal or reverse the text next to them. For text
/// from other machines.
pub fn printable(text: &str) -> String {
    let is_harmless = |c| c == '\n' || !(is_control(c) || is_bidi_control(c));
    text.chars().map(|c| if is_harmless(c) { c } else { char::REPLACEMENT_CHARACTER }).collect()
}

/// Aligns columns under their titles, two spaces apart.
pub fn table(titles: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([titles[column].len()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..titles.len()).map(width).collect();
    let line = |cells: Vec<&str>| {
        let padded = cells.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
        padded.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    let mut lines = vec![line(titles.to_vec())];
    lines.extend(rows.iter().map(|row| line(row.iter().map(String::as_str).collect())));
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use majorityd_client::proto::v1;

    use super::*;

    #[test]
    fn messages_have_the_json_form_of_the_api() {
        let key = v1::KeyValue {
            key: "k".into(),
            value: b"\xff".as_slice().into(),
            version: 7,
            remaining: None,
            text: None,
        };
        let json = json_of(&v1::GetResponse { key_value: Some(key), version: 7 });
        // 64-bit numbers are text, bytes are base64, and empty fields are shown.
        assert_eq!(
            json,
            serde_json::json!({ "keyValue": { "key": "k", "value": "/w==", "version": "7" }, "version": "7" })
        );
        assert_eq!(json_of(&v1::ListLocksResponse::default())["locks"], serde_json::json!([]));
    }

    #[test]
    fn text_neither_controls_the_terminal_nor_reorders_it() {
        assert_eq!(printable("a\u{202e}b\u{1b}[31m\n"), "a\u{fffd}b\u{fffd}[31m\n");
        assert_eq!(printable("نمی‌دانم 👩‍💻"), "نمی‌دانم 👩‍💻");
    }

    #[test]
    fn table_aligns_columns() {
        let rows = [vec!["a".to_owned(), "long one".to_owned()], vec!["bcdef".to_owned(), String::new()]];
        assert_eq!(table(&["NAME", "X"], &rows), "NAME   X\na      long one\nbcdef");
    }
}
