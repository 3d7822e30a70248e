//! One item of a queue: [`value`] is what its register stores, and [`change`] says how that changes.

pub mod change;
pub(crate) mod rules;
mod stored;
pub mod value;

#[cfg(test)]
mod change_tests;
#[cfg(test)]
mod workflow_tests;
