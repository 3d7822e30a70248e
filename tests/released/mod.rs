//! Uses majorityd in the ways that the last release documents. README.md has the rules.

mod backups;
mod client;
mod commands;
mod lists;
mod pages;
mod services;
mod settings;
