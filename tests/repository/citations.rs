//! Follows the citations between the code and the documents.
//!
//! * A comment cites a page by its path from the top folder, and a section by its anchor, as in
//!   `docs/internals/protocol.md#expiry`.
//! * The protocol and its design notes name code and tests in paragraphs that begin with "Code: ". `tidy.rs`
//!   checks the paths in them, and this file the names of the tests.

use std::fs;

use crate::documents::{documents, has_heading, top};
use crate::tidy::{assert_none, files_under};

/// The folders and the kinds of files whose comments are checked.
const FOLDERS: &[&str] = &["clients/rust/src", "deploy", "proto", "src", "tests"];
const EXTENSIONS: &[&str] = &["lua", "proto", "rs", "toml", "yaml", "yml"];

/// Where the path of a page starts. Other paths may be those of other projects.
const PAGE_STARTS: &[&str] = &["docs/", "src/", "tests/"];

/// Parts of citations that name a section by its title. No test could follow those.
const BY_TITLE: &[&str] = &["(protocol, ", "Section: ", "\" in `docs/", "\" of `docs/"];

/// Returns the text of a file by its path from the top folder.
type Read = fn(&str) -> Option<String>;

fn read_file(path: &str) -> Option<String> {
    fs::read_to_string(top().join(path)).ok()
}

/// The pages and sections that a comment cites.
fn citations(comment: &str) -> Vec<&str> {
    let words = comment.split(|c: char| !c.is_ascii_alphanumeric() && !"/#._-".contains(c));
    let paths = words.filter(|word| PAGE_STARTS.iter().any(|start| word.starts_with(start)));
    paths.filter(|path| path.contains(".md")).map(|path| path.trim_end_matches('.')).collect()
}

fn is_there(citation: &str, read: Read) -> bool {
    match citation.split_once('#') {
        Some((page, anchor)) => read(page).is_some_and(|text| has_heading(&text, anchor)),
        None => read(citation).is_some(),
    }
}

/// The citations in the comments of a file that lead nowhere, or have another form.
fn broken_citations(file: &str, text: &str, read: Read) -> Vec<String> {
    let mut complaints = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if !["//", "--", "#"].iter().any(|start| line.trim_start().starts_with(start)) {
            continue;
        }
        let number = index + 1;
        if BY_TITLE.iter().any(|part| line.contains(part)) {
            complaints.push(format!("{file}:{number}: cite the section by its path and anchor"));
        }
        for citation in citations(line) {
            if !is_there(citation, read) {
                complaints.push(format!("{file}:{number} cites {citation}, which is not there"));
            }
        }
    }
    complaints
}

/// The tests that a page names, and that are in none of the files of their paragraph.
fn missing_tests(page: &str, text: &str, read: Read) -> Vec<String> {
    let mut complaints = Vec::new();
    for paragraph in text.split("\n\n").filter(|paragraph| paragraph.starts_with("Code: ")) {
        let quoted = paragraph.split('`').skip(1).step_by(2);
        let (paths, tests): (Vec<&str>, Vec<&str>) = quoted.partition(|span| span.contains('/'));
        let files: Vec<String> = paths.into_iter().filter_map(read).collect();
        for test in tests {
            let definition = format!("fn {test}(");
            if !files.iter().any(|file| file.contains(definition.as_str())) {
                complaints.push(format!("{page} names the test {test}, which is not in the files beside it"));
            }
        }
    }
    complaints
}

#[test]
fn comments_cite_sections_that_exist() {
    let mut complaints = Vec::new();
    for path in FOLDERS.iter().flat_map(|folder| files_under(&top().join(folder))) {
        let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
        if EXTENSIONS.contains(&extension) {
            let file = path.strip_prefix(top()).unwrap().display().to_string();
            complaints.extend(broken_citations(&file, &fs::read_to_string(&path).unwrap(), read_file));
        }
    }
    assert_none(&complaints);
}

#[test]
fn design_notes_name_tests_that_exist() {
    let mut complaints = Vec::new();
    for (page, text) in documents() {
        complaints.extend(missing_tests(&page, &text, read_file));
    }
    assert_none(&complaints);
}

// ---------------------------------------------------------------------------------------------------------------------
// The checks can fail

fn read_example(path: &str) -> Option<String> {
    match path {
        "docs/a.md" => Some("# Page\n\n## The rule\n".to_owned()),
        "src/a.rs" => Some("fn rule_holds() {}\n".to_owned()),
        _ => None,
    }
}

#[test]
fn broken_citations_are_found() {
    for (text, expected) in [
        ("//! See `docs/a.md#the-rule`, and docs/a.md.", 0),
        ("let page = \"docs/gone.md\";", 0),
        ("/// See `docs/a.md#another-rule`.", 1),
        ("  -- The rule (`docs/gone.md#the-rule`).", 1),
        ("# docs/gone.md explains it.", 1),
        ("//! See \"The rule\" in `docs/a.md`.", 1),
    ] {
        assert_eq!(broken_citations("src/b.rs", text, read_example).len(), expected, "{text}");
    }
}

#[test]
fn missing_tests_in_design_notes_are_found() {
    for (text, expected) in [
        ("A `rule`.\n\nCode: `src/b.rs`. Test:\n`rule_holds` in `src/a.rs`.", 0),
        ("Code: `src/b.rs`. Test: `rule_fails` in `src/a.rs`.", 1),
        ("Code: `src/b.rs`. Test: `rule_holds` in `src/b.rs`.", 1),
    ] {
        assert_eq!(missing_tests("docs/b.md", text, read_example).len(), expected, "{text}");
    }
}
