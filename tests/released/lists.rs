//! Compares what the releases offered with what is offered today.
//!
//! A file in `lists/` has each line once, below the `[COMMIT]` of the release that it came in.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The lines that a release has added to a list.
pub struct Section {
    pub release: String,
    pub lines: Vec<String>,
}

/// Reads the list `name`, the oldest release first. With `RELEASED=record`, first adds the new lines
/// of `today` for the latest release, unless it has its section.
pub fn read(name: &str, today: &BTreeSet<String>) -> Vec<Section> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released");
    let releases = fs::read_to_string(folder.join("releases")).unwrap();
    let releases: Vec<_> = entries(&releases).map(|line| line.split(' ').next().unwrap()).collect();
    let file = folder.join(format!("lists/{name}.txt"));
    let mut text = fs::read_to_string(&file).unwrap();
    let heading = format!("\n[{}]\n", releases.last().unwrap());
    if std::env::var("RELEASED").is_ok_and(|value| value == "record") && !text.contains(&heading) {
        let known: BTreeSet<_> = text.lines().collect();
        let new = today.iter().filter(|line| !known.contains(line.as_str()));
        text += &new.fold(heading, |section, line| section + line + "\n");
        fs::write(&file, &text).unwrap();
    }
    let sections = parse(&text);
    let recorded: Vec<_> = sections.iter().map(|section| &section.release).collect();
    assert_eq!(recorded, releases, "lists/{name}.txt lacks a release: see tests/released/README.md");
    assert!(!sections[0].lines.is_empty(), "lists/{name}.txt is empty");
    sections
}

fn entries(text: &str) -> impl Iterator<Item = &str> {
    text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'))
}

pub fn parse(text: &str) -> Vec<Section> {
    let mut sections: Vec<Section> = Vec::new();
    for line in entries(text) {
        match line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(release) => sections.push(Section { release: release.to_owned(), lines: Vec::new() }),
            None => sections.last_mut().expect("a list begins with a release").lines.push(line.to_owned()),
        }
    }
    sections
}

/// Checks that `today` has all lines of the list `name`. `needs` turns a line into everything that
/// programs rely on.
pub fn check(name: &str, today: &BTreeSet<String>, needs: impl Fn(&str) -> Vec<String>) {
    let missing = missing(&read(name, today), today, needs);
    assert!(missing.is_empty(), "missing or different, but programs use it:\n{}", missing.join("\n"));
}

fn missing(list: &[Section], today: &BTreeSet<String>, needs: impl Fn(&str) -> Vec<String>) -> Vec<String> {
    let offered: BTreeSet<String> = today.iter().flat_map(|line| needs(line)).collect();
    let mut missing = Vec::new();
    for Section { release, lines } in list {
        let lost = lines.iter().filter(|line| needs(line).iter().any(|need| !offered.contains(need)));
        missing.extend(lost.map(|line| format!("{line}   (since {release})")));
    }
    missing
}

#[test]
fn removal_of_any_line_is_found() {
    let list = parse(include_str!("lists/reasons.txt"));
    let all: BTreeSet<_> = list.iter().flat_map(|section| section.lines.clone()).collect();
    for Section { release, lines } in &list {
        for line in lines {
            let today = all.iter().filter(|other| *other != line).cloned().collect();
            let found = missing(&list, &today, |line| vec![line.to_owned()]);
            assert_eq!(found, [format!("{line}   (since {release})")]);
        }
    }
}
