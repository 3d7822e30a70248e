//! Builds two scripts from the Lua files in `lua/`: one runs batches of operations, the other does the handshake.
//!
//! A script in Redis can't load modules, and a table of functions would be made anew for each batch. So the files
//! are joined, in two steps:
//!
//! * `include('NAME')` on a line of its own becomes the text of that file, in a block. Its first lines name the
//!   variables that it `Needs` from earlier files, those that it also `Changes`, and those that it `Offers`. Only
//!   the last ones outlive the block. luacheck refuses all other names (`.luacheckrc`).
//! * The names in `constants.rs` become their values. Cluster, number of nodes and index are constants, too. So the
//!   digest of a script differs for each cluster and node, and a daemon can't run the wrong one by mistake.

use std::collections::HashMap;

use super::{DaemonIdentity, constants, keyspace};
use crate::runtime::mutant::{self, ScriptKind};
use crate::types::ids::NodeIndex;

macro_rules! files {
    ($($name:ident)*) => {
        const FILES: &[(&str, &str)] =
            &[$((stringify!($name), include_str!(concat!("lua/", stringify!($name), ".lua")))),*];
    };
}

files! {
    ages announce answers batch bulk census claim clock due duty excess gate hello hints idle index join jumps key_loss
    lost_keys maintenance open others queue_scores queue_timers quick quick_write record records registers reminders
    report run scores sizes statistics turns wake_ups
}

/// The script that runs batches.
pub fn batch(identity: &DaemonIdentity, index: NodeIndex) -> String {
    build(ScriptKind::Batch, "batch", identity, index)
}

/// The same script under another digest, for a server that has not passed the handshake. With an empty batch,
/// it notes whether the server has lost keys.
pub fn batch_without_handshake(identity: &DaemonIdentity, index: NodeIndex) -> String {
    batch(identity, index) + "\n"
}

/// The script of the handshake.
pub fn hello(identity: &DaemonIdentity, index: NodeIndex) -> String {
    build(ScriptKind::Hello, "hello", identity, index)
}

fn build(kind: ScriptKind, name: &str, identity: &DaemonIdentity, index: NodeIndex) -> String {
    let DaemonIdentity { cluster, nodes, .. } = identity;
    // The configuration allows a cluster only letters, digits and hyphens, so nothing in it can end
    // the quotes.
    debug_assert!(cluster.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-'));
    let own = [
        ("CLUSTER", format!("'{cluster}'")),
        ("INDEX", index.0.to_string()),
        ("NODES", nodes.to_string()),
        ("CHANGES_CHANNEL", format!("'{}'", keyspace::changes_channel(cluster))),
        ("DAEMON_CHANNELS", format!("'{}'", keyspace::daemon_channel(cluster, ""))),
    ];
    finished(mutant::lua(kind, joined(file(name))), own)
}

#[cfg(not(debug_assertions))]
fn finished(text: String, own: [(&'static str, String); 5]) -> String {
    with_constants(&text, &own)
}

/// Tests start thousands of daemons with a few different scripts, and would spend most of their time here.
#[cfg(debug_assertions)]
fn finished(text: String, own: [(&'static str, String); 5]) -> String {
    type Known = std::collections::BTreeMap<([(&'static str, String); 5], String), String>;
    static KNOWN: parking_lot::Mutex<Known> = parking_lot::Mutex::new(Known::new());
    KNOWN.lock().entry((own, text)).or_insert_with_key(|(own, text)| with_constants(text, own)).clone()
}

fn file(name: &str) -> &'static str {
    FILES.iter().find(|(own, _)| *own == name).expect("each included file is in the list").1
}

/// The names after a word such as `Offers` in the first lines of a file.
fn declared<'a>(text: &'a str, word: &'a str) -> impl Iterator<Item = &'a str> {
    let head = text.lines().map_while(|line| line.strip_prefix("--"));
    let lists = head.filter_map(move |line| line.trim_start().strip_prefix(word)?.strip_prefix(": "));
    lists.flat_map(|names| names.split(", "))
}

/// The text with the files that it includes, and without comments.
fn joined(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for line in text.lines().map(str::trim_start).filter(|line| !line.starts_with("--")) {
        match line.strip_prefix("include('").and_then(|rest| rest.strip_suffix("')")).map(file) {
            Some(included) => {
                declared(included, "Offers").for_each(|name| out.extend(["local ", name, "\n"]));
                out.extend(["do\n", &joined(included), "end\n"]);
            }
            None => out.extend([line, "\n"]),
        }
    }
    out
}

fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

/// Writes the values of constants where their names are.
fn with_constants(text: &str, own: &[(&'static str, String)]) -> String {
    let values: HashMap<_, _> = constants::in_lua().into_iter().chain(own.iter().cloned()).collect();
    let mut out = String::with_capacity(text.len());
    // Every second part is within quotes. No string in the scripts contains a quote.
    for (part, is_quoted) in text.split('\'').zip([false, true].into_iter().cycle()) {
        if is_quoted {
            out.extend(["'", part, "'"]);
            continue;
        }
        for piece in part.split_inclusive(|letter| !is_in_name(letter)) {
            let (name, after) = piece.split_at(piece.trim_end_matches(|letter| !is_in_name(letter)).len());
            out.extend([values.get(name).map_or(name, String::as_str), after]);
        }
    }
    out
}

#[cfg(test)]
#[path = "script_tests.rs"]
mod tests;
