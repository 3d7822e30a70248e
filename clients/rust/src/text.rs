//! Text as people save it: with or without a byte order mark, with the line ends of any system, and with or
//! without one at the end.

use std::io::{self, BufRead as _, BufReader, Read};
use std::path::Path;

use encoding_rs_io::DecodeReaderBytesBuilder;

/// A byte order mark after decoding. Each of several joined files may begin with one.
const MARK: &[u8] = "\u{feff}".as_bytes();

/// The input without its byte order mark. After a mark for UTF-16, it is converted to UTF-8. Otherwise its bytes
/// stay as they are, whether or not they are UTF-8.
///
/// # Errors
/// The first byte can't be read.
pub fn decoded<'a>(mut input: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
    let mut first = Vec::new();
    input.by_ref().take(1).read_to_end(&mut first)?;
    // The decoder waits for three bytes, which would hold back a short first line of a pipe. No mark is ASCII.
    let is_ascii = first.is_ascii();
    let input = io::Cursor::new(first).chain(input);
    if is_ascii {
        return Ok(Box::new(input));
    }
    Ok(Box::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)))
}

/// The lines of a [`decoded`] input. They end with LF, CRLF or CR, and the last one needs no end.
pub struct Lines<'a> {
    input: BufReader<Box<dyn Read + 'a>>,
    line_bytes_max: usize,
    number: u64,
    /// The last line ended with CR, so an LF that follows belongs to it. Waiting for that LF would
    /// delay the line.
    is_after_cr: bool,
}

impl<'a> Lines<'a> {
    /// Reads up to `buffer_size` bytes at a time.
    ///
    /// # Errors
    /// The first byte can't be read.
    pub fn new(input: impl Read + 'a, buffer_size: usize, line_bytes_max: usize) -> io::Result<Self> {
        let input = BufReader::with_capacity(buffer_size, decoded(input)?);
        Ok(Self { input, line_bytes_max, number: 0, is_after_cr: false })
    }

    /// The number of the line that was returned last, from 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The next line without its end, or `None` at the end of the input.
    ///
    /// # Errors
    /// The input can't be read, or the line is too long ([`io::ErrorKind::FileTooLarge`]).
    pub fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        loop {
            let bytes = match self.input.fill_buf() {
                Ok([]) if line.is_empty() || line == MARK => return Ok(None),
                Ok([]) => break,
                Ok(bytes) => bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            if std::mem::take(&mut self.is_after_cr) && bytes[0] == b'\n' {
                self.input.consume(1);
                continue;
            }
            let end = bytes.iter().position(is_line_end);
            line.extend_from_slice(&bytes[..end.unwrap_or(bytes.len())]);
            self.is_after_cr = end.is_some_and(|end| bytes[end] == b'\r');
            let used = end.map_or(bytes.len(), |end| end + 1);
            self.input.consume(used);
            if line.len() > self.line_bytes_max {
                let problem = format!("it has more than {} bytes", self.line_bytes_max);
                return Err(io::Error::new(io::ErrorKind::FileTooLarge, problem));
            }
            if end.is_some() {
                break;
            }
        }
        if line.starts_with(MARK) {
            line.drain(..MARK.len());
        }
        self.number += 1;
        Ok(Some(line))
    }

    /// Whether [`next_line`](Self::next_line) returns a line without blocking.
    pub fn has_buffered_line(&self) -> bool {
        let bytes = self.input.buffer();
        let skipped = usize::from(self.is_after_cr && bytes.first() == Some(&b'\n'));
        bytes[skipped..].iter().any(is_line_end)
    }
}

fn is_line_end(byte: &u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

/// The [`Lines`] of a text, each with LF at its end.
pub fn normalize(text: &[u8]) -> Vec<u8> {
    let mut lines = Lines::new(text, 8 << 10, usize::MAX).expect("a slice can be read");
    let mut normal = Vec::with_capacity(text.len() + 1);
    while let Some(line) = lines.next_line().expect("a slice can be read") {
        normal.extend(line);
        normal.push(b'\n');
    }
    normal
}

/// Reads and [normalizes](normalize) a small text file.
///
/// # Errors
/// The file can't be read, or is not UTF-8.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&read_bytes(path)?).map_err(|rule| io::Error::new(io::ErrorKind::InvalidData, rule))
}

/// Reads a file of settings, rules, tokens or certificates.
///
/// # Errors
/// The file can't be read, or has more than 16 MiB: a wrong path must not fill the memory. Revocation lists may
/// be larger.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    const BYTES_MAX: usize = 16 << 20;
    const LIST: &[u8] = b"-----BEGIN X509 CRL-----";
    let mut file = std::fs::File::open(path)?;
    let mut bytes = Vec::new();
    if (&file).take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)? > BYTES_MAX {
        if !bytes.windows(LIST.len()).any(|text| text == LIST) {
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, "it has more than 16 MiB"));
        }
        file.read_to_end(&mut bytes)?;
    }
    Ok(bytes)
}

/// The same in another thread, for a file that is read again and again. Its disk may hang.
///
/// # Errors
/// See [`read_bytes`].
pub async fn reread(path: &Path) -> io::Result<Vec<u8>> {
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || read_bytes(&path)).await?
}

/// [Normalizes](normalize) the content of a text file.
///
/// # Errors
/// The text is not UTF-8. The message continues a sentence that begins with "the file".
pub fn decode(text: &[u8]) -> Result<String, String> {
    String::from_utf8(normalize(text)).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(is_line_end).count();
        format!("is not UTF-8 text in line {line}; save it as UTF-8")
    })
}

/// The only line of a [normalized](normalize) text. Empty lines at the end don't count.
pub fn only_line(text: &str) -> Option<&str> {
    let line = text.trim_end_matches('\n');
    (!line.is_empty() && !line.contains('\n')).then_some(line)
}

/// A path for a message. A variable that should name a file may have the secret itself, so a text that shows no sign
/// of a path is left out.
pub fn shown_path(path: &Path) -> String {
    const ENDINGS: [&str; 10] =
        ["pem", "crt", "cer", "key", "crl", "toml", "txt", "token", "password", "conf"];
    let text = path.to_string_lossy();
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "/._-".contains(c);
    let is_path = path.exists()
        || path.parent().is_some_and(|folder| folder.parent().is_some() && folder.is_dir())
        || path.extension().is_some_and(|ending| ENDINGS.iter().any(|known| ending == *known))
        || text.starts_with('/') && text.chars().all(is_plain);
    if is_path && !text.contains(char::is_control) {
        text.into_owned()
    } else {
        "(not shown: it may be a secret instead of the name of a file)".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_all_systems_have_the_same_text() {
        for saved in ["a\n\nb\n", "a\r\n\r\nb\r\n", "a\r\rb\r", "\u{feff}a\n\nb\n", "\u{feff}a\r\n\r\nb\r\n"]
        {
            assert_eq!(decode(saved.as_bytes()).as_deref(), Ok("a\n\nb\n"), "{saved:?}");
        }
        assert_eq!(decode(b"\xff\xfea\0").as_deref(), Ok("a\n"));
        assert!(decode(b"a\r\ngr\xf6\xdfe").is_err_and(|rule| rule.contains("not UTF-8 text in line 2")));
    }

    fn lines(text: &[u8], buffer_size: usize) -> Vec<Vec<u8>> {
        let mut lines = Lines::new(text, buffer_size, 100).unwrap();
        std::iter::from_fn(|| lines.next_line().unwrap()).collect()
    }

    #[test]
    fn lines_of_all_systems_are_the_same() {
        let expected: [&[u8]; 4] = [b"\xe4\0", b"", b"b\xff", b"last"];
        for end in [&b"\n"[..], b"\r\n", b"\r"] {
            for mark in [&b""[..], MARK] {
                for last_end in [&b""[..], end] {
                    let saved = [mark, &expected.join(end), last_end].concat();
                    for buffer_size in [1, 2, 3, 5, 100] {
                        assert_eq!(lines(&saved, buffer_size), expected, "{saved:?} {buffer_size}");
                    }
                }
            }
        }
        assert!(lines(MARK, 100).is_empty());
    }

    #[test]
    fn joined_files_may_each_have_a_mark() {
        // In UTF-16, the first letter has the byte of an LF.
        let joined = "\u{feff}上海\r\n\u{feff}🔒\n\u{feff}";
        let utf_16 = |order: fn(u16) -> [u8; 2]| joined.encode_utf16().flat_map(order).collect();
        for saved in [Vec::from(joined), utf_16(u16::to_le_bytes), utf_16(u16::to_be_bytes)] {
            for buffer_size in [1, 2, 3, 5, 100] {
                assert_eq!(lines(&saved, buffer_size), ["上海", "🔒"].map(str::as_bytes), "{saved:?}");
            }
        }
    }

    #[test]
    fn line_is_returned_before_more_arrives() {
        struct Silent;
        impl Read for Silent {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                panic!("this read would block")
            }
        }
        for sent in [&b"a\n"[..], b"a\r", b"\xef\xbb\xbfa\r", b"\xff\xfea\0\n\0"] {
            let mut lines = Lines::new(sent.chain(Silent), 100, 100).unwrap();
            assert_eq!(lines.next_line().unwrap(), Some(b"a".to_vec()), "{sent:?}");
            assert!(!lines.has_buffered_line());
        }
        let mut lines = Lines::new(b"a\r\n".chain(Silent), 100, 100).unwrap();
        assert_eq!(lines.next_line().unwrap(), Some(b"a".to_vec()));
        assert!(!lines.has_buffered_line(), "an LF after a CR is no empty line");
    }

    #[test]
    fn secrets_are_no_paths() {
        for path in ["Cargo.toml", "src/missing", "billing.token", "/run/secrets/missing"] {
            assert_eq!(shown_path(Path::new(path)), path);
        }
        for secret in
            ["mjd_abc", "hunter2", "/Zm9v", "/Zm9v/YmFy", "eyJh.eyJz.c2ln", "-----BEGIN\nAA/A\na.key"]
        {
            assert!(shown_path(Path::new(secret)).starts_with("(not shown"), "{secret}");
        }
    }

    #[test]
    fn only_line_needs_no_line_end() {
        for text in ["a b ", "a b \n", "a b \n\n"] {
            assert_eq!(only_line(text), Some("a b "), "{text:?}");
        }
        for text in ["", "\n", "a\nb\n", "\na\n"] {
            assert_eq!(only_line(text), None, "{text:?}");
        }
    }
}
