//! One item of a queue: `value` is what its register stores, and `change` and `put` say how that
//! changes. These are pure. `store` sends the changes to the nodes.

pub(crate) mod change;
mod invariants;
mod put;
pub(crate) mod rules;
mod store;
mod stored;
mod trail;
pub(crate) mod value;

#[cfg(test)]
mod change_tests;
#[cfg(test)]
mod workflow_tests;

pub use change::ItemKind;
pub(crate) use change::{Delay, ItemAnswer, ItemChange, TurnStep};
pub(crate) use put::GroupStep;
pub(crate) use store::{GroupWork, Items, persist};
pub use trail::{ConsumerName, Trail};
pub use value::{Draft, Item, ItemValue, Link, NewLease, PutItem, StoredState, Timer};
pub(crate) use value::{ITEM_BYTES, Standing};
pub(crate) use value::{blocked_position, name_of, parse_member, parse_order, split};
