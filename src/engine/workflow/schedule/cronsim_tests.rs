//! Compares generated expressions in all zones with cronsim, an independent implementation of Debian's cron.
//! `tests/foreign/cron.py` generates the cases, and explains where cronsim differs from Debian.

use std::process::{Command, Stdio};

use jiff::Timestamp;
use jiff::tz::TimeZone;
use serde_json::json;

use super::timing::Timing;

const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/foreign/cron.py");

/// Each zone with its offset at the start of 2026 and its changes for twelve years. The script needs them
/// because the database of the machine may have other rules.
fn zones() -> serde_json::Value {
    let [start, end] =
        ["2026-01-01T00:00Z", "2038-01-01T00:00Z"].map(|time| time.parse::<Timestamp>().unwrap());
    let zones = jiff::tz::db().available().filter_map(|name| {
        let zone = TimeZone::get(name.as_str()).ok()?;
        let changes = zone.following(start).take_while(|change| change.timestamp() < end);
        let changes = changes.map(|change| (change.timestamp().as_second(), change.offset().seconds()));
        Some(json!([zone.iana_name()?, zone.to_offset(start).seconds(), changes.collect::<Vec<_>>()]))
    });
    zones.collect()
}

#[test]
fn occurrences_are_those_of_cronsim() {
    let mut script = Command::new(SCRIPT).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    serde_json::to_writer(script.stdin.take().unwrap(), &zones()).unwrap();
    let output = script.wait_with_output().unwrap();
    assert!(output.status.success(), "{SCRIPT} failed; it needs Python 3 with venv, and PyPI once");
    let cases: Vec<(String, String, u64, Vec<u64>)> = serde_json::from_slice(&output.stdout).unwrap();
    assert!(cases.len() > 1_000, "only {} cases", cases.len());

    let mut differences = Vec::new();
    for (expression, zone, from, expected) in cases {
        let timing = Timing::cron(&expression, &zone).unwrap_or_else(|error| panic!("{expression} {error}"));
        let found = std::iter::successors(timing.after(from), |last| timing.after(*last));
        if let Some((found, expected)) =
            found.map(Some).chain([None]).zip(expected).find(|(a, b)| *a != Some(*b))
        {
            let from = timing.local_time(from);
            let expected = timing.local_time(expected);
            let found = found.map_or("nothing".to_owned(), |time| timing.local_time(time));
            differences.push(format!("{expression:?} in {zone} after {from}: {found}, not {expected}"));
        }
    }
    assert!(differences.is_empty(), "{} differences:\n{}", differences.len(), differences.join("\n"));
}
