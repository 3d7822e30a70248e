//! `majorityd export` and `majorityd import`. `format.rs` has the lines of their files.

mod export;
mod format;
mod import;
mod line;
mod progress;
mod source;

pub use export::ExportArgs;
pub use import::ImportArgs;
