//! Compares what the last release offered with what is offered today.
//!
//! A file in `lists/` has one line of comment, and then one line for each thing that programs may use.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Reads the list `name`. With `RELEASED=record`, first replaces its lines with those of `today`.
pub fn read(name: &str, today: &BTreeSet<String>) -> BTreeSet<String> {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/released/lists/{name}.txt"));
    let mut text = fs::read_to_string(&file).unwrap();
    if std::env::var("RELEASED").is_ok_and(|value| value == "record") {
        let comment = text.lines().next().unwrap();
        text = today.iter().fold(format!("{comment}\n"), |text, line| text + line + "\n");
        fs::write(&file, &text).unwrap();
    }
    let lines: BTreeSet<_> = text.lines().skip(1).map(str::to_owned).collect();
    assert!(!lines.is_empty(), "lists/{name}.txt is empty");
    lines
}

/// Checks that `today` has all lines of the list `name`.
pub fn check(name: &str, today: &BTreeSet<String>) {
    let missing: Vec<_> = read(name, today).difference(today).cloned().collect();
    assert!(missing.is_empty(), "missing or different, but programs use it:\n{}", missing.join("\n"));
}
