//! The flags for the settings of a queue. Their table is in the engine: [`with_queue_settings`].

use std::time::Duration;

use clap::{Args, value_parser};

use crate::client::to_proto;
use crate::proto::v1;
use crate::queue::settings::table::{time_or_count, with_queue_settings};

macro_rules! flags {
    ($($(#[$help:meta])* $name:ident: $type:ident = $default:expr, $check:ident $bounds:tt, $tag:tt, $if_absent:ident;)*) => {
        #[derive(Debug, Args)]
        #[group(required = true, multiple = true)]
        pub(super) struct Settings {
            $(
                $(#[$help])*
                #[arg(long, value_name = time_or_count!($type, "DURATION", "COUNT"))]
                #[arg(value_parser = time_or_count!($type, humantime::parse_duration, value_parser!($type)))]
                $name: Option<$type>,
            )*
        }

        impl Settings {
            pub(super) fn request(self, queue: String) -> v1::ConfigureQueueRequest {
                v1::ConfigureQueueRequest { queue, $($name: time_or_count!($type, self.$name.map(to_proto), self.$name),)* }
            }
        }
    };
}
with_queue_settings!(flags);
