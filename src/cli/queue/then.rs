//! `majorityd queue then`: a command under `queue work` says what follows its item.
//!
//! It appends an encoded `AckThenRequest` to a file whose name the worker has given it. Protobuf reads
//! messages that follow each other as one: effects add up in their order, and the last result counts.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use majorityd_command::failure::Failed;
use prost::Message as _;
use prost::bytes::Bytes;

use super::core::End;
use super::put::ItemFlags;
use crate::cli::input::read_all;
use crate::client::{Then, to_proto};
use crate::proto::v1;
use crate::proto::v1::effect::{self, Effect};
use crate::runtime::Entropy;
use crate::types::limits;

/// The environment variable with the name of the file.
pub(super) const FILE_VARIABLE: &str = "MAJORITYD_THEN_FILE";

#[derive(Debug, Subcommand)]
pub(super) enum ThenCommand {
    /// Put an item into any queue
    #[command(after_help = "\
Example:
  majorityd queue then put ship order-7 --group customer-3")]
    Put {
        /// The queue
        queue: String,
        /// The payload, or - to read it from stdin
        payload: String,
        /// Id of the item; if the queue already has it, or had it recently, nothing is put [default: a
        /// unique one]
        #[arg(long)]
        id: Option<String>,
        /// The other properties of the item.
        #[command(flatten)]
        item: ItemFlags,
    },
    /// Set a key
    #[command(after_help = "\
Example:
  majorityd queue then set order-7/state paid")]
    Set {
        /// The key, and how long its value lasts.
        #[command(flatten)]
        key: KeyFlags,
        /// The value, or - to read it from stdin
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Add a number to a key
    #[command(
        visible_alias = "increment",
        after_help = "\
Example:
  majorityd queue then incr words 250"
    )]
    Incr {
        /// The key, and how long its value lasts.
        #[command(flatten)]
        key: KeyFlags,
        /// The number to add
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        number: i64,
    },
    /// Remove a key
    #[command(
        visible_alias = "rm",
        after_help = "\
Example:
  majorityd queue then delete cart/7"
    )]
    Delete {
        /// The key
        key: String,
    },
    /// Keep a result for `queue item --result`, for the queue's `done retention`
    #[command(after_help = "\
Example:
  wc -w | majorityd queue then result -")]
    Result {
        /// The result, or - to read it from stdin
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct KeyFlags {
    /// The key
    key: String,
    /// Remove the key after this time
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    ttl: Option<Duration>,
}

impl ThenCommand {
    pub(super) fn run(self) -> Result<End, Failed> {
        let Some(path) = std::env::var_os(FILE_VARIABLE).map(PathBuf::from) else {
            return Err(Failed::Usage(format!(
                "`queue then` works only in a command that `queue work` runs: {FILE_VARIABLE} is not set. For an item from `queue reserve`, use the flags of `queue ack`"
            )));
        };
        let note = v1::AckThenRequest { lease: None, ..self.then()?.request("", v1::ItemLease::default()) };
        Ok(match append(&path, &note) {
            Ok(()) => End::Done,
            Err(error) => End::Refused(format!(
                "can't write to {path:?}: {error}. Start `queue work` with TMPDIR set to a folder that its command can write to"
            )),
        })
    }

    fn then(self) -> Result<Then, Failed> {
        let then = Then::default();
        Ok(match self {
            Self::Put { queue, payload, id, item } => {
                let item = v1::NewItem { id, ..item.item(v1::new_item::Content::Payload(read(payload)?)) };
                then.effect(Effect::Put(effect::Put { queue, item: Some(item) }))
            }
            Self::Set { key: KeyFlags { key, ttl }, value } => {
                let content = Some(effect::set::Content::Value(read(value)?));
                then.effect(Effect::Set(effect::Set { key, content, ttl: ttl.map(to_proto) }))
            }
            Self::Incr { key: KeyFlags { key, ttl }, number } => {
                then.effect(Effect::Increment(effect::Increment {
                    key,
                    delta: Some(number),
                    ttl: ttl.map(to_proto),
                }))
            }
            Self::Delete { key } => then.delete(&key),
            Self::Result { value } => then.result(read(value)?),
        })
    }
}

/// The bytes of an argument, or of stdin for `-`.
fn read(argument: String) -> Result<Bytes, Failed> {
    if argument != "-" {
        return Ok(argument.into());
    }
    let bytes =
        read_all(io::stdin().lock()).map_err(|error| Failed::Usage(format!("can't read stdin: {error}")))?;
    Ok(bytes.into())
}

/// One write, so that the notes of commands that run side by side don't mix.
fn append(path: &Path, note: &v1::AckThenRequest) -> io::Result<()> {
    File::options().append(true).create(true).mode(0o600).open(path)?.write_all(&note.encode_to_vec())
}

/// The file for one run of a command. It exists once the command has written to it, and until this is dropped.
pub(super) struct ThenFile(PathBuf);

impl ThenFile {
    /// Other users can't guess the name, so they can't create the file first.
    pub(super) fn new(entropy: &dyn Entropy) -> Self {
        let path = std::env::temp_dir().join(format!("majorityd-then-{:032x}", entropy.next_u128()));
        // The command may change its folder.
        Self(std::path::absolute(&path).unwrap_or(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// The effects and the result. `None` if the command has given none.
    ///
    /// # Errors
    /// A message for the user.
    pub(super) fn read(&self) -> Result<Option<v1::AckThenRequest>, String> {
        let problem = |what: &dyn std::fmt::Display| {
            format!("can't read what `queue then` wrote to {:?}: {what}", self.0)
        };
        // A TMPDIR that can't be used must not fail the commands that don't need it.
        if !self.0.exists() {
            return Ok(None);
        }
        let bytes = File::open(&self.0).and_then(read_all).map_err(|error| problem(&error))?;
        if bytes.len() > limits::VALUE_BYTES_CEILING {
            let max = limits::EFFECTS_BYTES_MAX;
            return Err(format!("its effects and its result are too large: at most {max} bytes are allowed"));
        }
        v1::AckThenRequest::decode(Bytes::from(bytes)).map(Some).map_err(|error| problem(&error))
    }
}

impl Drop for ThenFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}
