//! The repository itself: the structure of the source, the documents, and the files for deployment.

#![expect(clippy::unwrap_used, reason = "a test that can't go on fails")]

mod citations;
mod commands;
mod deploy;
mod documents;
mod reasons;
mod settings;
mod tidy;
