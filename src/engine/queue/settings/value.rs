//! The settings of a queue, and the value of their register. Pure.

use std::time::Duration;

use super::table::{IfAbsent, SECOND, with_queue_settings};
use crate::node::operation::Stamp;
use crate::types::limits;
use crate::types::token::Token;

macro_rules! types {
    ($($(#[$help:meta])* $name:ident: $type:ident = $default:expr, $check:ident $bounds:tt, $tag:tt, $if_absent:ident;)*) => {
        /// The settings of one queue. They are stored in the cluster, so they are the same for all daemons.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct QueueOptions {
            $($(#[$help])* pub $name: $type,)*
            /// Whether items stay in the queue instead of going to consumers.
            pub is_paused: bool,
        }

        impl Default for QueueOptions {
            fn default() -> Self {
                Self { $($name: $default,)* is_paused: false }
            }
        }

        impl QueueOptions {
            /// The settings, without those whose absence means their present value, the default.
            pub fn in_use(&self) -> QueueOptionsPatch {
                QueueOptionsPatch {
                    $($name: (IfAbsent::$if_absent == IfAbsent::Zero || self.$name != $default).then_some(self.$name),)*
                }
            }
        }

        /// A change of some [`QueueOptions`]. `None` leaves a setting as it is.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct QueueOptionsPatch {
            $($(#[$help])* pub $name: Option<$type>,)*
        }

        impl QueueOptionsPatch {
            /// These settings with the changes.
            pub fn applied_to(&self, old: QueueOptions) -> QueueOptions {
                QueueOptions { $($name: self.$name.unwrap_or(old.$name),)* is_paused: old.is_paused }
            }
        }
    };
}
with_queue_settings!(types);

impl QueueOptions {
    /// Whether each delivery has to pass the limiter.
    pub(crate) fn is_limited(&self) -> bool {
        self.max_in_flight > 0 || self.rate_limit > 0
    }

    /// Whether the queue is deleted when it is empty and not in use.
    pub(crate) fn can_expire(&self) -> bool {
        !self.idle_expiry.is_zero()
    }

    /// Whether items may go to consumers without the dispatcher.
    pub(crate) fn allows_shortcuts(&self) -> bool {
        !self.is_paused && !self.is_limited()
    }
}

/// The settings of a queue. The default is a queue that does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueValue {
    /// `None` if the queue does not exist.
    pub options: Option<QueueOptions>,
    /// The last use of a queue that can expire.
    pub used: Option<Stamp>,
    /// The token of the last change by a client, until its call has waited for all daemons.
    pub spreading: Option<Token>,
}
