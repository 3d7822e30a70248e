//! Text files as people save them: with or without a byte order mark, with the line ends of any
//! system, and with or without one at the end.

use std::io::{self, Read as _};
use std::path::Path;

/// What Windows editors put before UTF-8 text.
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The text without a byte order mark, and with LF at the end of each line.
pub fn normalize(text: &[u8]) -> Vec<u8> {
    let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
    let mut normal = Vec::with_capacity(text.len());
    let mut previous = 0;
    for &byte in text {
        match (previous, byte) {
            (b'\r', b'\n') => {}
            (_, b'\r') => normal.push(b'\n'),
            _ => normal.push(byte),
        }
        previous = byte;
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
pub fn decode(text: &[u8]) -> Result<String, &'static str> {
    String::from_utf8(normalize(text)).map_err(|_| "is not UTF-8 text")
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
        assert!(decode(b"\xff\xfea\0").is_err());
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
