//! How commands print their results: as text, tables or JSON.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::AsFd as _;
use std::sync::{LazyLock, OnceLock};

use clap::ValueEnum;
use majorityd_client::proto::FILE_DESCRIPTOR_SET;
use majorityd_engine::types::ids::{is_bidi_control, is_control};
use prost_reflect::{DescriptorPool, DynamicMessage, SerializeOptions};
use rustix::process::Signal;
use serde::Serialize;
use serde_json::Value;

use crate::exit_code::{EXIT_FAILURE, EXIT_OK};
use crate::signals::signal_code;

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
        if c != '\n' && is_unprintable(c) { format!("\\u{:04x}", c as u32) } else { c.into() }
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

/// Why a write to stdout has failed.
static WRITE_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Writes bytes to stdout unchanged. After an error it writes nothing, and [`exit_code_after_output`] fails the command.
pub fn print_bytes(bytes: &[u8]) {
    let stdout = io::stdout().lock();
    // `Stdout` reports success if its file is not open for writing.
    let write = || File::from(stdout.as_fd().try_clone_to_owned()?).write_all(bytes);
    if !has_failed()
        && let Err(error) = write()
    {
        note_write_error(error);
    }
}

/// Prints a line, as [`print_bytes`] does.
pub fn print_line(text: &str) {
    print_bytes(format!("{text}\n").as_bytes());
}

/// For text that a library has written to stdout.
pub fn note_write_error(error: io::Error) {
    WRITE_ERROR.get_or_init(|| error);
}

/// Whether some output is lost. A command that prints without an end must stop then.
pub fn has_failed() -> bool {
    WRITE_ERROR.get().is_some()
}

/// The exit code of a command that has ended with `code`. It is not 0 if output is lost.
pub fn exit_code_after_output(code: u8) -> u8 {
    let Some(error) = WRITE_ERROR.get() else { return code };
    let failure = if error.kind() == io::ErrorKind::BrokenPipe {
        // Like other programs before `| head`.
        signal_code(Signal::PIPE)
    } else {
        let advice = "The output is incomplete. Any change that the command has made stays.";
        // Stderr may be the same file.
        let _ = writeln!(io::stderr(), "majorityd: can't write to stdout: {error}\n  {advice}");
        EXIT_FAILURE
    };
    if code == EXIT_OK { failure } else { code }
}

/// A value for a table or a line of text. If it can't stand there as it is, it is in double quotes, with the escapes
/// `\n`, `\t`, `\r`, `\"`, `\\` and `\xNN`. So no byte is lost, and none controls the terminal.
pub fn quoted_if_needed(value: &[u8]) -> String {
    match std::str::from_utf8(value) {
        Ok(text) if !text.starts_with('"') && text.trim() == text => one_line(text),
        Ok(_) | Err(_) => quoted(value),
    }
}

/// The text, or its [quoted](quoted_if_needed) form if it has line breaks or other control characters.
pub fn one_line(text: &str) -> String {
    if text.contains(is_unprintable) { quoted(text.as_bytes()) } else { text.to_owned() }
}

fn quoted(value: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in value.utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_unprintable(c) || matches!(c, '"' | '\\') {
                text.extend(c.encode_utf8(&mut [0; 4]).as_bytes().escape_ascii().map(char::from));
            } else {
                text.push(c);
            }
        }
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    text + "\""
}

fn is_unprintable(c: char) -> bool {
    is_control(c) || is_bidi_control(c)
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
    let is_harmless = |c| c == '\n' || !is_unprintable(c);
    text.chars().map(|c| if is_harmless(c) { c } else { char::REPLACEMENT_CHARACTER }).collect()
}

/// Aligns columns under their titles, two spaces apart.
pub fn table(titles: &[&str], rows: &[Vec<String>]) -> String {
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| one_line(cell)).collect()).collect();
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([titles[column].len()]).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..titles.len()).map(width).collect();
    let line = |cells: Vec<&str>| {
        // `format!` panics at a width above 65,535.
        let pad =
            |(cell, width): (&&str, &usize)| cell.to_string() + &" ".repeat(width - cell.chars().count());
        let padded = cells.iter().zip(&widths).map(pad);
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
    fn quoted_values_lose_no_byte() {
        for (value, shown) in [
            (r#"{"größe": "a\nb"}"#.as_bytes(), r#"{"größe": "a\nb"}"#),
            (b"", ""),
            (b"a\tb\\n\n", r#""a\tb\\n\n""#),
            (b"\"a\"", r#""\"a\"""#),
            (b"a ", r#""a ""#),
            (b"\xff\x1b[2J", r#""\xff\x1b[2J""#),
            ("ä\u{202e}".as_bytes(), r#""ä\xe2\x80\xae""#),
        ] {
            assert_eq!(quoted_if_needed(value), shown);
        }
    }

    #[test]
    fn table_aligns_columns() {
        let rows = [vec!["a".to_owned(), "long one".to_owned()], vec!["bcdef".to_owned(), String::new()]];
        assert_eq!(table(&["NAME", "X"], &rows), "NAME   X\na      long one\nbcdef");
    }
}
