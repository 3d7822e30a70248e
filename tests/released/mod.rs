//! Uses majorityd in the ways that released versions offered. README.md has the rules.

mod backups;
mod clients;
mod commands;
mod lists;
mod pages;
mod services;
mod settings;
