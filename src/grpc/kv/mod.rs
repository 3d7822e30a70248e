//! `KvService`, over [`Keys`](crate::kv::Keys). This file has the fields and answers that several methods
//! share.

pub mod read;
pub mod watch;
pub mod write;

use super::fields::{Fields, duration};
use crate::client::reason::Reason;
use crate::kv::Entry;
use crate::proto::v1;
use crate::types::ids::Key;
use crate::types::token::Token;

/// Most keys of one batch that are read or written at the same time: half of what one call to a
/// node carries, so that other calls have space in it.
const CONCURRENT_KEYS_MAX: usize = 64;

impl Fields<'_> {
    pub(super) fn key(&mut self, text: &str) -> Option<Key> {
        self.name_of("key", text, Key::parse)
    }

    /// Zero stands for a key without a value.
    fn version(&mut self, value: u64) -> Option<Token> {
        if value == 0 {
            return Some(Token::default());
        }
        self.token("version", Reason::InvalidVersion, ["version", "version_max"], value)
    }
}

fn key_value(key: &Key, entry: Entry) -> v1::KeyValue {
    v1::KeyValue {
        key: key.as_str().to_owned(),
        value: entry.data,
        version: entry.version.get(),
        remaining: entry.remaining.map(duration),
        text: None,
    }
}
