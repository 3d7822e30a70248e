//! Settings, environment variables and the permissions of a Redis user.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};

use majorityd::config::load::{Flag, SETTINGS};
use majorityd::config::validate::NodesFrom;
use majorityd::config::{Settings, Sources, load};

use super::lists::{self, Section};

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
    for Section { release, lines } in lists::read("settings", &lines.collect()) {
        for line in lines.iter().map(String::as_str) {
            let (name, default) =
                line.split_once(" = ").map_or((line, None), |(name, value)| (name, Some(value)));
            let found =
                today.get(name).unwrap_or_else(|| panic!("{release}: there is no setting {name} any more"));
            // The earlier default was a guess at what servers can spare. A join now finds that out itself.
            if name != "healing.join_rate" {
                assert_eq!(found.as_deref(), default, "{release}: the default of {name} has changed");
            }
            let Some(value) = default else { continue };
            let flag = Flag { flag: "--set".to_owned(), setting: name.to_owned(), value: value.to_owned() };
            let accepted = load(&Sources { flags: vec![flag], ..Sources::default() }, NodesFrom::Embedded);
            assert!(accepted.is_ok(), "{release}: {line}: {accepted:?}");
        }
    }
}

/// Programs for d32b218 may set variables that look like settings. Such a variable stops nothing, and
/// the log says how to write it.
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
