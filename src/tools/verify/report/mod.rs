//! The result of a run: for the terminal, as JSON, and as a page.

pub mod page;
pub mod screen;
mod summary;

pub use summary::Report;
