//! The sample file and the tables of settings are made from `src/config/settings.rs`. After a change there,
//! `SETTINGS=rewrite tests/run settings:: repository` rewrites both.

use std::fs;
use std::path::Path;

use majorityd::config::{Declaration, Settings};
use serde_json::Value;

/// The sample file of 1.2.0 sets `cluster.fast_creation`, so the daemon accepts it. It has no effect.
fn documented() -> Vec<Declaration> {
    let mut settings = Settings::default().declarations();
    settings.retain(|setting| setting.name != "cluster.fast_creation");
    settings
}

fn default_of(setting: &Declaration) -> Value {
    let defaults = serde_json::to_value(Settings::default()).unwrap();
    defaults.pointer(&format!("/{}", setting.name.replace('.', "/"))).unwrap().clone()
}

fn without_markdown(text: &str) -> String {
    let mut parts = text.split("](");
    let first = parts.next().unwrap().to_owned();
    parts.fold(first, |text, part| text + part.split_once(')').unwrap().1).replace(['[', '`'], "")
}

fn in_sample(setting: &Declaration) -> String {
    let key = setting.name.rsplit('.').next().unwrap();
    let line = match (setting.name.as_str(), setting.example) {
        ("nodes.addresses", _) => {
            r#"addresses = ["redis://redis-1:6379", "redis://redis-2:6379", "redis://redis-3:6379"]"#
                .to_owned()
        }
        // Otherwise it would override the systemd unit.
        ("healing.linger_max", _) => format!("# {key} = {}", default_of(setting)),
        (_, Some(example)) => format!("# {key} = {example}"),
        (_, None) => format!("{key} = {}", default_of(setting)),
    };
    let mut help = vec![without_markdown(setting.help[0])];
    help.extend(setting.help[1..].iter().map(|line| (*line).to_owned()));
    if !setting.allowed.is_empty() {
        help.push(format!(" Allowed: {}.", without_markdown(&setting.allowed)));
    }
    format!("#{}\n{line}\n", help.join("\n#"))
}

fn in_table(setting: &Declaration) -> String {
    let default = match (setting.name.as_str(), default_of(setting)) {
        ("nodes.addresses", _) => "required".to_owned(),
        _ if setting.example == Some("[]") => "`[]`".to_owned(),
        (_, Value::Null) => "–".to_owned(),
        (_, value) => format!("`{}`", value.to_string().trim_matches('"')),
    };
    let meaning = setting.help[0].trim().trim_end_matches('.');
    format!("| `{}` | {default} | {} | {meaning} |\n", setting.name, setting.allowed).replace("|  |", "| |")
}

pub fn compare(file: &str, make: impl FnOnce(&str) -> String) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let found = fs::read_to_string(&path).unwrap();
    let made = make(&found);
    if std::env::var("SETTINGS").is_ok_and(|mode| mode == "rewrite") {
        return fs::write(path, made).unwrap();
    }
    assert!(found == made, "{file} is out of date: run SETTINGS=rewrite tests/run _shows_the_ repository");
}

/// The text above the first section is written by hand.
#[test]
fn sample_file_shows_the_declarations() {
    compare("deploy/majorityd.toml", |found| {
        let mut text = found[..found.find("\n[").unwrap()].to_owned();
        let section = |setting: &Declaration| setting.name.rsplit_once('.').unwrap().0.to_owned();
        for settings in documented().chunk_by(|a, b| section(a) == section(b)) {
            let entries: Vec<_> = settings.iter().map(in_sample).collect();
            text += &format!("\n[{}]\n{}", section(&settings[0]), entries.join("\n"));
        }
        text
    });
}

/// The first row of a section stands for all of them.
#[test]
fn reference_shows_the_declarations() {
    compare("docs/reference/configuration.md", |found| {
        let mut left = documented();
        let mut rows = |section: &str| -> String {
            let is_inside = |setting: &mut Declaration| setting.name.split('.').next() == Some(section);
            left.extract_if(.., is_inside).map(|setting| in_table(&setting)).collect()
        };
        let lines =
            found.lines().map(|line| match line.strip_prefix("| `").and_then(|row| row.split_once('.')) {
                Some((section, _)) => rows(section),
                None => format!("{line}\n"),
            });
        let text = lines.collect();
        assert!(left.is_empty(), "add a table with a row for {}", left[0].name);
        text
    });
}
