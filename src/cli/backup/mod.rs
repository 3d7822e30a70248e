//! `majorityd export` and `majorityd import`. `format.rs` has the lines of their files.

mod export;
mod format;
mod import;
mod progress;

pub use export::ExportArgs;
pub use import::ImportArgs;
