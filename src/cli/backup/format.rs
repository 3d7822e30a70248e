//! The lines of a backup file: a header, the records, and an end with their number and a checksum.
//! `docs/reference/backup.md` describes them for users.

use std::io::{self, Read, Write};

use majorityd_command::output::dynamic;
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize};

use super::line;
use crate::client::text::Lines;
use crate::proto::v1;
use crate::types::limits;

/// Changes only if later versions can't keep the meaning of a field.
const FORMAT: u32 = 1;
/// JSON needs up to six characters for a byte of text.
const LINE_BYTES_MAX: usize = 7 * limits::VALUE_BYTES_CEILING;

/// The first line and the last one. The checksum may be absent from both.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Frame {
    Backup {
        format: u32,
        #[serde(default)]
        time: String,
        /// Announces the field of the end, so that a file that has lost it does not pass as one without.
        checksum: Option<String>,
    },
    End {
        records: u64,
        sha256: Option<String>,
    },
}

/// Of all lines before the end, each with LF and without other white space around it. So it stays the same if
/// another system converts the line ends.
#[derive(Clone)]
struct Checksum(Context);

impl Checksum {
    fn of(header: &[u8]) -> Self {
        let mut checksum = Self(Context::new(&SHA256));
        checksum.add(header);
        checksum
    }

    fn add(&mut self, line: &[u8]) {
        self.0.update(line);
        self.0.update(b"\n");
    }

    fn hex(&self) -> String {
        self.0.clone().finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Writes the lines of one backup.
pub(super) struct BackupWriter<W> {
    out: W,
    checksum: Checksum,
    pub(super) records: u64,
}

impl<W: Write> BackupWriter<W> {
    pub(super) fn begin(mut out: W, time: String) -> io::Result<Self> {
        let header = Frame::Backup { format: FORMAT, time, checksum: Some("sha256".to_owned()) };
        let checksum = Checksum::of(&write_line(&mut out, &header)?);
        Ok(Self { out, checksum, records: 0 })
    }

    pub(super) fn add(&mut self, record: &v1::BackupRecord) -> io::Result<()> {
        self.checksum.add(&write_line(&mut self.out, &dynamic(record))?);
        self.records += 1;
        Ok(())
    }

    /// Returns the number of records.
    pub(super) fn end(mut self) -> io::Result<u64> {
        write_line(&mut self.out, &Frame::End { records: self.records, sha256: Some(self.checksum.hex()) })?;
        self.out.flush()?;
        Ok(self.records)
    }
}

/// Returns the line without its end.
fn write_line(out: &mut impl Write, line: &impl Serialize) -> io::Result<Vec<u8>> {
    let text = serde_json::to_vec(line)?;
    out.write_all(&text)?;
    out.write_all(b"\n")?;
    Ok(text)
}

/// Why the rest of a file can't be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum FileError {
    #[error("can't read line {0}: {1}")]
    Read(u64, io::Error),
    /// With the number of the line.
    #[error("line {0}: {1}")]
    Invalid(u64, String),
    /// The end does not fit the lines before it.
    #[error("line {0}: {1}")]
    Changed(u64, String),
    #[error("the backup is incomplete: it stops after {0} lines, without its `end`")]
    Incomplete(u64),
}

/// Finds the lines with records in a file.
pub(super) struct BackupReader<'a> {
    lines: Lines<'a>,
    /// Accept any number of records, and any checksum.
    is_edited: bool,
    /// `None` before a header and after an end.
    open: Option<OpenBackup>,
    has_ended: bool,
}

struct OpenBackup {
    records: u64,
    checksum: Checksum,
    has_checksum: bool,
}

impl<'a> BackupReader<'a> {
    pub(super) fn new(input: impl Read + 'a, is_edited: bool) -> Result<Self, FileError> {
        let lines = Lines::new(input, 64 << 10, LINE_BYTES_MAX).map_err(|error| FileError::Read(1, error))?;
        Ok(Self { lines, is_edited, open: None, has_ended: false })
    }

    /// The number of the line that was read last, from 1.
    pub(super) fn line(&self) -> u64 {
        self.lines.number()
    }

    /// The text of the next record; `None` after a proper end. Several backups may follow each other.
    pub(super) fn next(&mut self) -> Result<Option<Vec<u8>>, FileError> {
        while let Some(text) = self.next_line()? {
            match (serde_json::from_slice(&text), &mut self.open) {
                (Ok(Frame::Backup { format: FORMAT, checksum, .. }), None) => {
                    let has_checksum = checksum.is_some();
                    self.open = Some(OpenBackup { records: 0, checksum: Checksum::of(&text), has_checksum });
                }
                (Ok(Frame::Backup { format, .. }), None) => {
                    return Err(self.invalid(format!(
                        "the backup has format {format}, but this version of majorityd reads format {FORMAT}; \
                         use a later version"
                    )));
                }
                (Ok(Frame::Backup { .. }), Some(_)) => {
                    return Err(self.invalid("a backup begins, but the one before has no `end`".to_owned()));
                }
                (_, None) => return Err(self.invalid(line::not_a_header(&text))),
                (Ok(Frame::End { records, sha256 }), Some(open)) => {
                    open.has_checksum |= sha256.is_some();
                    if !self.is_edited {
                        open.check(records, sha256)
                            .map_err(|problem| FileError::Changed(self.lines.number(), problem))?;
                    }
                    (self.open, self.has_ended) = (None, true);
                }
                (Err(_), Some(open)) => {
                    open.records += 1;
                    open.checksum.add(&text);
                    return Ok(Some(text));
                }
            }
        }
        if self.has_ended && self.open.is_none() { Ok(None) } else { Err(FileError::Incomplete(self.line())) }
    }

    /// Reads up to the end or the first error. Returns that only if it is in a backup with a checksum: no line
    /// of such a backup can be trusted.
    pub(super) fn verify(mut self) -> Result<(), FileError> {
        loop {
            match self.next() {
                Ok(Some(_)) => {}
                Err(error @ FileError::Read(..)) => return Err(error),
                Err(error) if self.open.as_ref().is_some_and(|open| open.has_checksum) => return Err(error),
                Ok(None) | Err(_) => return Ok(()),
            }
        }
    }

    /// The next line that is not empty, without white space around it.
    fn next_line(&mut self) -> Result<Option<Vec<u8>>, FileError> {
        loop {
            let number = self.line() + 1;
            match self.lines.next_line() {
                Ok(Some(line)) if line.trim_ascii().is_empty() => {}
                Ok(line) => return Ok(line.map(|line| line.trim_ascii().to_vec())),
                Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
                    return Err(FileError::Invalid(number, format!("{error}, which no record has")));
                }
                Err(error) => return Err(FileError::Read(number, error)),
            }
        }
    }

    fn invalid(&self, problem: String) -> FileError {
        FileError::Invalid(self.line(), problem)
    }
}

impl OpenBackup {
    /// Compares the lines so far with what the end says.
    fn check(&self, records: u64, sha256: Option<String>) -> Result<(), String> {
        if records != self.records {
            return Err(format!("the backup had {records} records, but the file has {}", self.records));
        }
        match sha256 {
            Some(stated) if stated != self.checksum.hex() => {
                Err("the checksum in `end.sha256` does not match the lines before it".to_owned())
            }
            None if self.has_checksum => Err("the checksum in `end.sha256` is missing".to_owned()),
            Some(_) | None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::v1::backup_record::Record;

    fn backup() -> Vec<u8> {
        let mut file = Vec::new();
        let mut writer = BackupWriter::begin(&mut file, "2025-01-01T03:00:00Z".to_owned()).unwrap();
        for token in [41, 42] {
            writer.add(&v1::BackupRecord { record: Some(Record::HighestToken(token)) }).unwrap();
        }
        assert_eq!(writer.end().unwrap(), 2);
        file
    }

    /// Whether an import would store a record.
    fn is_imported(file: &[u8]) -> bool {
        let reader = || BackupReader::new(file, false).unwrap();
        reader().verify().is_ok() && matches!(reader().next(), Ok(Some(_)))
    }

    #[test]
    fn any_flipped_bit_and_any_cut_is_found() {
        let file = backup();
        assert!(is_imported(&file));
        // The last byte only ends the last line.
        for at in 0..file.len() - 1 {
            assert!(!is_imported(&file[..at]), "cut after {at} bytes");
            for bit in 0..8 {
                let mut damaged = file.clone();
                damaged[at] ^= 1 << bit;
                assert!(!is_imported(&damaged), "{}", String::from_utf8_lossy(&damaged));
            }
        }
    }

    #[test]
    fn checksum_ignores_how_lines_end() {
        let text = String::from_utf8(backup()).unwrap();
        for saved in [
            format!("\u{feff}{}", text.replace('\n', "\r\n\r\n")),
            text.trim_end().to_owned(),
            text.repeat(2),
        ] {
            assert!(is_imported(saved.as_bytes()), "{saved}");
        }
    }
}
