//! The repository itself: the structure of the source, the documents, and the files for deployment.

mod citations;
mod commands;
mod deploy;
mod documents;
mod reasons;
mod settings;
mod tidy;
