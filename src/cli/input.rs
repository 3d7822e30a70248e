//! Parses arguments and reads stdin and files.

use std::io::{self, BufRead as _, BufReader};

use crate::client::text;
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

/// Reads lines that end with LF, CRLF or CR. Ignores a byte order mark. The last line needs no end.
pub struct LineReader<R> {
    input: BufReader<R>,
    /// The number of lines read so far.
    count: usize,
    /// The last line ended with CR, so an LF that follows belongs to it. Waiting for that LF would
    /// delay the line.
    is_after_cr: bool,
}

impl<R: io::Read> LineReader<R> {
    /// Reads from `input`, up to `buffer_size` bytes at a time.
    pub fn new(input: R, buffer_size: usize) -> Self {
        Self { input: BufReader::with_capacity(buffer_size, input), count: 0, is_after_cr: false }
    }

    /// Returns the next line without its end, or `None` at the end of the input.
    ///
    /// # Errors
    /// A message for the user.
    pub fn next_line(&mut self) -> Result<Option<Vec<u8>>, String> {
        let mut line = Vec::new();
        loop {
            let bytes = match self.input.fill_buf() {
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(format!("can't read stdin: {error}")),
            };
            if bytes.is_empty() {
                let last = self.checked(line)?;
                return Ok(Some(last).filter(|line| !line.is_empty()));
            }
            if std::mem::take(&mut self.is_after_cr) && bytes[0] == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = bytes.iter().position(is_line_end);
            line.extend_from_slice(&bytes[..end.unwrap_or(bytes.len())]);
            self.is_after_cr = end.is_some_and(|end| bytes[end] == b'\r');
            let used = end.map_or(bytes.len(), |end| end + 1);
            self.input.consume(used);
            if end.is_some() || line.len() > limits::VALUE_BYTES_CEILING {
                let line = self.checked(line)?;
                self.count += 1;
                return Ok(Some(line));
            }
        }
    }

    /// Whether [`next_line`](Self::next_line) returns a line without blocking.
    pub fn has_buffered_line(&self) -> bool {
        let bytes = self.input.buffer();
        let skipped = usize::from(self.is_after_cr && bytes.first() == Some(&b'\n'));
        bytes[skipped..].iter().any(is_line_end)
    }

    fn checked(&self, mut line: Vec<u8>) -> Result<Vec<u8>, String> {
        if line.len() > limits::VALUE_BYTES_CEILING {
            return Err(format!("line {} is longer than the largest allowed item", self.count + 1));
        }
        if self.count == 0 {
            if line.starts_with(GZIP_START) {
                return Err("stdin is compressed. Unpack it first: gzip -dc".to_owned());
            }
            if is_utf16(&line) || has_utf16_line_end(&line, self.input.buffer()) {
                return Err("stdin is UTF-16 text. Convert it first: iconv -f UTF-16 -t UTF-8".to_owned());
            }
        }
        // Each of several joined files may begin with one.
        if line.starts_with(text::BYTE_ORDER_MARK) {
            line.drain(..text::BYTE_ORDER_MARK.len());
        }
        Ok(line)
    }
}

/// What UTF-16 text begins with. No line of it could be used.
const UTF_16_MARKS: [&[u8]; 2] = [b"\xff\xfe", b"\xfe\xff"];

const GZIP_START: &[u8] = b"\x1f\x8b\x08";

/// Without a byte order mark, every other byte of Latin text is zero.
fn is_utf16(line: &[u8]) -> bool {
    let has_zeros_at = |parity| line.iter().enumerate().all(|(at, byte)| (*byte == 0) == (at % 2 == parity));
    UTF_16_MARKS.iter().any(|mark| line.starts_with(mark))
        || line.len() > 1 && (has_zeros_at(0) || has_zeros_at(1))
}

/// In other scripts, only the line ends have zeros. An earlier end of the `first` line may be half of a letter.
fn has_utf16_line_end(first: &[u8], rest: &[u8]) -> bool {
    let start = [first, b"\n", &rest[..rest.len().min(4_096)]].concat();
    let count = |end: &[u8; 2]| start.as_chunks().0.iter().filter(|unit| *unit == end).count();
    let ends = count(b"\n\0").max(count(b"\0\n"));
    // In binary lines, few ends are beside a zero.
    ends > 0 && 3 * ends >= start.iter().filter(|byte| **byte == b'\n').count()
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &[u8], buffer_size: usize) -> Result<Vec<Vec<u8>>, String> {
        let mut reader = LineReader::new(text, buffer_size);
        std::iter::from_fn(|| reader.next_line().transpose()).collect()
    }

    #[test]
    fn lines_of_all_systems_are_the_same() {
        let expected: [&[u8]; 4] = [b"a", b"", b"b\xff", b"last"];
        for end in [&b"\n"[..], b"\r\n", b"\r"] {
            for mark in [&b""[..], text::BYTE_ORDER_MARK] {
                for last_end in [&b""[..], end] {
                    let saved = [mark, &expected.join(end), last_end].concat();
                    for buffer_size in [1, 2, 3, 5, 100] {
                        assert_eq!(lines(&saved, buffer_size).unwrap(), expected, "{saved:?} {buffer_size}");
                    }
                }
            }
        }
        assert_eq!(lines(text::BYTE_ORDER_MARK, 100), Ok(vec![]));
        assert!(lines(b"\xff\xfea\0\n\0", 100).is_err_and(|why| why.contains("UTF-16")));
    }

    #[test]
    fn line_is_returned_before_the_lf_of_its_crlf_arrives() {
        let mut reader = LineReader::new(&b"a\r\nb"[..], 2);
        assert_eq!(reader.next_line(), Ok(Some(b"a".to_vec())));
        assert!(!reader.has_buffered_line());
        let mut reader = LineReader::new(&b"a\r\nb\r"[..], 3);
        assert_eq!(reader.next_line(), Ok(Some(b"a".to_vec())));
        assert!(!reader.has_buffered_line(), "an LF after a CR is no empty line");
    }

    #[test]
    fn utf16_is_refused_in_any_script() {
        for text in ["привет\nмир\n", "上海\r\n北京"] {
            for order in [u16::to_le_bytes, u16::to_be_bytes] {
                let bytes: Vec<u8> = text.encode_utf16().flat_map(order).collect();
                assert!(
                    LineReader::new(&bytes[..], 100).next_line().unwrap_err().contains("UTF-16"),
                    "{text}"
                );
            }
        }
    }
}
