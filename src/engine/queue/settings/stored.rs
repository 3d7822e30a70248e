//! The bytes of a [`QueueValue`].

use std::time::Duration;

use bytes::Bytes;
use prost::Message;

use super::table::{IfAbsent, time_or_count, with_queue_settings};
use super::value::{QueueOptions, QueueValue};
use crate::consensus::register::stored::{self, StoredForm};
use crate::node::operation::Record;
use crate::types::duration::millis;
use crate::types::token::Token;

macro_rules! stored_form {
    ($($(#[$help:meta])* $name:ident: $type:ident = $default:expr, $check:ident $bounds:tt, $tag:tt, $if_absent:ident;)*) => {
        /// Times are in milliseconds.
        #[derive(Clone, Copy, PartialEq, Message)]
        struct StoredOptions {
            $(#[prost(uint64, optional, tag = $tag)] $name: Option<u64>,)*
            #[prost(bool, tag = "7")]
            is_paused: bool,
            #[prost(uint64, optional, tag = "12")]
            spreading: Option<u64>,
        }

        impl StoredOptions {
            fn of(options: &QueueOptions) -> Self {
                let mut stored = Self { is_paused: options.is_paused, ..Self::default() };
                let in_use = options.in_use();
                $(
                    let number = in_use.$name.map(time_or_count!($type, millis, u64::from));
                    stored.$name = number.filter(|number| *number > 0 || IfAbsent::$if_absent == IfAbsent::Default);
                )*
                stored
            }

            fn load(self) -> QueueOptions {
                let mut options = QueueOptions { is_paused: self.is_paused, ..QueueOptions::default() };
                $(if let Some(number) = self.$name.or((IfAbsent::$if_absent == IfAbsent::Zero).then_some(0)) {
                    options.$name = time_or_count!($type, Duration::from_millis(number), number as $type);
                })*
                options
            }
        }
    };
}
with_queue_settings!(stored_form);

impl QueueValue {
    /// The stored bytes.
    pub fn encode(&self) -> Bytes {
        let Some(options) = &self.options else { return Bytes::new() };
        stored::write(&StoredOptions {
            spreading: self.spreading.map(Token::get),
            ..StoredOptions::of(options)
        })
    }

    /// Reads the value in a record.
    ///
    /// # Errors
    /// A description of the damage, for log and error messages.
    pub fn decode(record: &Record) -> Result<Self, String> {
        let stored: Option<StoredOptions> = stored::read(record, "a queue's settings")?;
        Ok(Self {
            options: stored.map(StoredOptions::load),
            used: StoredForm::of(record).stamp(0),
            spreading: stored.and_then(|stored| Token::new(stored.spreading?)),
        })
    }
}
