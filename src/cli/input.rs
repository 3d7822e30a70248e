//! Parses arguments and reads stdin and files.

use std::io;

use crate::types::limits;

/// Parses `key=value`. The value may be empty and may contain equals signs.
pub fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE".to_owned()),
    }
}

/// Reads up to one byte more than the largest value that any daemon accepts, so that the daemon
/// rejects an input that is too large, with its own limit in the message.
pub fn read_all(input: impl io::Read) -> io::Result<Vec<u8>> {
    use io::Read as _;
    let mut bytes = Vec::new();
    input.take(limits::VALUE_BYTES_CEILING as u64 + 1).read_to_end(&mut bytes)?;
    Ok(bytes)
}
