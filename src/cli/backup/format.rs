//! The lines of a backup file: a header, the records, and an end that counts them. `docs/guides/backup.md`
//! describes them for users.

use std::io::{self, BufRead, Read as _, Write};

use prost_reflect::{DynamicMessage, MessageDescriptor, ReflectMessage as _};
use serde::{Deserialize, Serialize};

use crate::cli::output::dynamic;
use crate::proto::v1;
use crate::types::limits;

/// Changes only if later versions can't keep the meaning of a field.
pub(super) const FORMAT: u32 = 1;
/// JSON needs up to six characters for a byte of text.
const LINE_BYTES_MAX: u64 = 7 * limits::VALUE_BYTES_CEILING as u64;

/// The first line and the last one.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Frame {
    Backup {
        format: u32,
        #[serde(default)]
        time: String,
    },
    End {
        records: u64,
    },
}

pub(super) fn write_line(out: &mut impl Write, line: &impl Serialize) -> io::Result<()> {
    serde_json::to_writer(&mut *out, line)?;
    out.write_all(b"\n")
}

/// Reads the records of a file.
pub(super) struct BackupReader<R> {
    input: R,
    descriptor: MessageDescriptor,
    /// The number of the line that was read last, from 1.
    pub(super) line: u64,
    /// The number of records since the header; `None` before a header and after an end.
    records: Option<u64>,
    has_ended: bool,
}

impl<R: BufRead> BackupReader<R> {
    pub(super) fn new(input: R) -> Self {
        let descriptor = dynamic(&v1::BackupRecord::default()).descriptor();
        Self { input, descriptor, line: 0, records: None, has_ended: false }
    }

    /// The next record; `None` after a proper end. Several backups may follow each other.
    ///
    /// # Errors
    /// The problem, with the number of the line.
    pub(super) fn next(&mut self) -> Result<Option<v1::BackupRecord>, String> {
        loop {
            let mut line = Vec::new();
            let read = self.input.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut line);
            match read.map_err(|error| format!("can't read line {}: {error}", self.line + 1))? {
                0 if self.has_ended => return Ok(None),
                0 => {
                    return Err(format!(
                        "the backup is incomplete: it stops after {} lines, without its `end`",
                        self.line
                    ));
                }
                _ => self.line += 1,
            }
            let text = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&line).trim_ascii();
            if !text.is_empty()
                && let Some(record) =
                    self.parse(text).map_err(|problem| format!("line {}: {problem}", self.line))?
            {
                return Ok(Some(record));
            }
        }
    }

    fn parse(&mut self, text: &[u8]) -> Result<Option<v1::BackupRecord>, String> {
        match (serde_json::from_slice(text), self.records) {
            (Ok(Frame::Backup { format: FORMAT, .. }), None) => {
                (self.records, self.has_ended) = (Some(0), false)
            }
            (Ok(Frame::Backup { format, .. }), None) => {
                return Err(format!(
                    "the backup has format {format}, which needs a later version of majorityd"
                ));
            }
            (Ok(Frame::Backup { .. }), Some(_)) => {
                return Err("a backup begins, but the one before has no `end`".to_owned());
            }
            (_, None) if text.starts_with(&[0xff, 0xfe]) => {
                return Err("the file is UTF-16; convert it to UTF-8".to_owned());
            }
            (_, None) => {
                return Err(
                    "this is not the first line of a backup; a compressed file must be unpacked first"
                        .to_owned(),
                );
            }
            (Ok(Frame::End { records }), Some(found)) if records == found => {
                (self.records, self.has_ended) = (None, true)
            }
            (Ok(Frame::End { records }), Some(found)) => {
                return Err(format!("the backup had {records} records, but the file has {found}"));
            }
            (Err(_), Some(found)) => {
                self.records = Some(found + 1);
                return self.record(text).map(Some);
            }
        }
        Ok(None)
    }

    fn record(&self, text: &[u8]) -> Result<v1::BackupRecord, String> {
        let mut json = serde_json::Deserializer::from_slice(text);
        let message = DynamicMessage::deserialize(self.descriptor.clone(), &mut json)
            .and_then(|message| json.end().map(|()| message));
        // The parser's messages quote values, which may be secret.
        let message = message.map_err(|error| match error.is_data() {
            true => format!(
                "the field before column {} is invalid, or needs a later version of majorityd",
                error.column()
            ),
            false => format!("the JSON is damaged at column {}", error.column()),
        })?;
        message.transcode_to().map_err(|error| error.to_string())
    }
}
