//! The repository itself: the structure of the source, the documents, the files for deployment, and
//! the model of the protocol.

#![expect(clippy::unwrap_used, reason = "a test that can't go on fails")]

mod citations;
mod deploy;
mod documents;
mod model;
mod reasons;
mod settings;
mod tidy;
