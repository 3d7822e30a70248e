//! The settings of a queue, which are in a register of their own. [`table`] describes each of them.

pub(crate) mod cache;
pub mod change;
mod stored;
pub mod table;
pub mod value;

#[cfg(test)]
mod change_tests;
