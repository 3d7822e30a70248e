//! Uses majorityd in the ways that released versions offered. README.md has the rules.
#![expect(clippy::unwrap_used, reason = "a test that can't go on fails")]

mod backups;
mod clients;
mod commands;
mod daemon;
mod lists;
mod pages;
mod services;
mod settings;
