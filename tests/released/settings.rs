//! Settings and environment variables.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use majorityd::config::load::{Flag, SETTINGS};
use majorityd::config::validate::NodesFrom;
use majorityd::config::{Settings, Sources, load};

use super::lists;

/// All settings of the current version: the name, and the default if there is one.
fn offered() -> BTreeMap<String, Option<String>> {
    let defaults: BTreeMap<String, String> = Settings::default().shown().into_iter().collect();
    SETTINGS.iter().map(|name| (name.clone(), defaults.get(name).cloned())).collect()
}

#[test]
fn every_released_setting_is_accepted_with_its_default() {
    let today = offered();
    let lines = today.iter().map(|(name, default)| match default {
        Some(value) => format!("{name} = {value}"),
        None => name.clone(),
    });
    for line in lists::read("settings", &lines.collect()) {
        let Some((name, value)) = line.split_once(" = ") else {
            assert_eq!(today.get(&line), Some(&None), "{line} is gone, or has got a default");
            continue;
        };
        // A setting without an effect has no default, but files that have it must still load.
        if let Some(default) = today.get(name) {
            assert_eq!(default.as_deref(), Some(value), "the default of {name} has changed");
        }
        let flag = Flag { flag: "--set".to_owned(), setting: name.to_owned(), value: value.to_owned() };
        let accepted = load(&Sources { flags: vec![flag], ..Sources::default() }, NodesFrom::Embedded);
        assert!(accepted.is_ok(), "{line}: {accepted:?}");
    }
}

/// A variable that only looks like a setting does not stop `dev`, and the log says how to write it.
#[test]
fn variable_with_one_underscore_is_a_warning() {
    let mut daemon = Command::new(env!("CARGO_BIN_EXE_majorityd"))
        .args(["dev", "--nodes", "1", "--listen", "127.0.0.1:0", "--set", "http.listen=off"])
        .env("MAJORITYD_GRPC_LISTEN", "hunter2")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut log = String::new();
    for line in BufReader::new(daemon.stderr.take().unwrap()).lines().map_while(Result::ok) {
        log += &format!("{line}\n");
        // The greeting follows once the ports are open.
        if line.contains("ALL DATA IS LOST") {
            break;
        }
    }
    daemon.kill().unwrap();
    daemon.wait().unwrap();
    assert!(log.contains("ALL DATA IS LOST"), "it did not start: {log}");
    let warning = log.lines().find(|line| line.contains("MAJORITYD_GRPC_LISTEN")).unwrap_or_default();
    assert!(warning.contains("WARN") && warning.contains("MAJORITYD__GRPC__LISTEN"), "{log}");
    assert!(!log.contains("hunter2"), "{log}");
}
