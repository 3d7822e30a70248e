//! Keeps the documents true: runs every command of the README, the tutorial and the guides to curl,
//! backups and resizing, parses the commands in the other guides, and checks links and settings.
//!
//! In the documents that are run, a block that starts with ```` ```sh ```` is for the reader's
//! main terminal. A block that starts with ```` ```sh daemon ```` is for another terminal and runs
//! until the next such block, or until the end: the reader stops it with Ctrl-C, and this test does
//! the same. A block ```` ```sh install ```` makes the Python client and pytest available, without pip. A Python
//! block that starts with the comment `# NAME.py` is saved under that name.
//!
//! Each terminal has only the variables that the page sets there. Guides may assume that `majorityd` is installed.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use clap::Parser as _;
use harness::has_program;
use harness::ports::free_ports;
use majorityd::cli::Cli;

const README: &str = include_str!("../../README.md");
const TUTORIAL: &str = include_str!("../../docs/tutorial.md");

/// The ports that the documents name. The test replaces each by a free one.
const PORTS: &[&str] = &["7480", "7481", "7490", "6391", "6392", "6393", "6394", "6395", "6396"];

/// Defines `in_daemon_terminal`, which stops the command that it started before, starts another
/// one, and waits until it serves, or waits for the reader. At the end everything is stopped, Redis
/// servers included.
const PRELUDE: &str = r#"
set -eu
SANDBOX=$PWD first_path=$PATH daemon=
stop_daemon() {
  [ -z "$daemon" ] || { kill -TERM -- "-$daemon" && wait "$daemon"; } 2>/dev/null || true
  daemon=
}
in_daemon_terminal() {
  stop_daemon
  set -m
  env -i HOME="$HOME" PATH="$first_path" bash -eu -c "cd '$SANDBOX'; $1" > "$SANDBOX/daemon.log" 2>&1 < /dev/null &
  daemon=$!
  set +m
  for _ in $(seq 300); do
    case $("$SANDBOX/target/debug/majorityd" status 2>&1) in
      *HEALTHY* | *"all servers are empty"* | *"may lose acknowledged writes"*) return 0 ;;
    esac
    sleep 0.1
  done
  echo "no daemon after 30 s:"
  cat "$SANDBOX/daemon.log"
  exit 1
}
clean_up() {
  set +e
  stop_daemon
  kill $(jobs -p) 2>/dev/null || true
  find "$SANDBOX" -name '*.pid' | while read -r file; do
    # A server that was stopped a moment ago may remove its file now.
    pid=$(cat "$file" 2>/dev/null) || continue
    ! grep -q "redis-server.*:$(basename "$file" .pid)" "/proc/$pid/cmdline" 2>/dev/null || kill -9 "$pid"
  done
}
trap clean_up EXIT
"#;

/// The program is built already, so `cargo run -- ARGUMENTS` runs it, and `cargo install` has
/// nothing to do. Without `--locked`, it would compile other versions of the dependencies.
const CARGO: &str = "#!/bin/sh
case $1 in
  run) while [ \"$1\" != -- ]; do shift; done; shift; exec target/debug/majorityd \"$@\" ;;
  install) [ \"$*\" = 'install --locked --profile dist --path .' ] ;;
  *) exit 1 ;;
esac
";

/// Moves the program's default ports to free ones. A page's other programs don't see these variables.
const MAJORITYD: &str = r#"#!/bin/sh
export MAJORITYD__GRPC__LISTEN="${MAJORITYD__GRPC__LISTEN-127.0.0.1:7480}"
export MAJORITYD__HTTP__LISTEN="${MAJORITYD__HTTP__LISTEN-127.0.0.1:7481}"
export MAJORITYD_ENDPOINT="${MAJORITYD_ENDPOINT-http://127.0.0.1:7480}"
exec 'BINARY' "$@"
"#;

/// What `pip install clients/python pytest` amounts to.
const PIP_INSTALL: &str = "export PYTHONPATH='TOP/clients/python/src' PYTHONDONTWRITEBYTECODE=1 \
                           PYTEST_DISABLE_PLUGIN_AUTOLOAD=1 PYTEST_PLUGINS=pytest_majorityd\n";

/// A block of code in a document: what follows the opening fence, and the lines.
struct Block {
    info: String,
    text: String,
}

fn blocks(document: &str) -> Vec<Block> {
    let mut blocks = Vec::new();
    let mut lines = document.lines();
    while let Some(line) = lines.next() {
        if let Some(info) = line.strip_prefix("```") {
            let text: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            blocks.push(Block { info: info.to_owned(), text: text.join("\n") });
        }
    }
    blocks
}

pub fn top() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn write_program(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Replaces each of [`PORTS`] by a free one. Goes through a mark, because a free port may contain
/// the digits of a documented one.
fn with_ports(text: String, free: &[u16]) -> String {
    let mark = |index: usize| format!("\0{index}\0");
    let marked = PORTS.iter().enumerate().fold(text, |text, (index, port)| text.replace(port, &mark(index)));
    free.iter().enumerate().fold(marked, |text, (index, port)| text.replace(&mark(index), &port.to_string()))
}

/// Runs all shell blocks of a document in order, as a reader would. Returns what the main terminal
/// shows.
fn run(name: &str, document: &str, tools: &[&str]) -> Option<String> {
    let sandbox = tempfile::tempdir().unwrap();
    let installed = name.starts_with("docs/guides/").then(|| sandbox.path().join("target/debug"));
    let of_system = std::env::var_os("PATH").unwrap_or_default();
    let folders = installed.into_iter().chain([sandbox.path().join("bin"), top().join("target/tools/bin")]);
    let path = std::env::join_paths(folders.chain(std::env::split_paths(&of_system))).unwrap();
    if !tools.iter().all(|tool| has_program(tool)) {
        return None;
    }
    write_program(&sandbox.path().join("bin/cargo"), CARGO);
    // This test is one of those that tests/run would run.
    write_program(&sandbox.path().join("tests/run"), "#!/bin/sh\n");
    let ports: [u16; PORTS.len()] = free_ports();
    let binary = harness::binary().display().to_string();
    let wrapper = with_ports(MAJORITYD.to_owned(), &ports).replace("BINARY", &binary);
    write_program(&sandbox.path().join("target/debug/majorityd"), &wrapper);

    let mut script = PRELUDE.to_owned();
    for block in blocks(document) {
        let text = with_ports(block.text, &ports);
        match block.info.as_str() {
            "sh" => writeln!(script, "{text}").unwrap(),
            "sh daemon" => writeln!(script, "in_daemon_terminal '{}'", text.replace('\'', r"'\''")).unwrap(),
            "sh install" => script += &PIP_INSTALL.replace("TOP", &top().display().to_string()),
            "python" => {
                if let Some(file) = text.lines().next().and_then(|line| line.strip_prefix("# ")) {
                    writeln!(script, "cat > {file} <<'END'\n{text}\nEND").unwrap();
                }
            }
            _ => {}
        }
    }
    let output = Command::new("timeout")
        .args(["150", "bash", "-c", &format!("exec 2>&1\n{script}")])
        .current_dir(sandbox.path())
        .env_clear()
        .env("PATH", path)
        .env("HOME", sandbox.path())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let shown = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{name}: {}\n{shown}", output.status);
    assert!(!shown.contains("never runs"), "{name}: a command ran without its lock\n{shown}");
    Some(shown)
}

fn assert_shows(output: &str, expected: &[&str]) {
    for text in expected {
        assert!(output.contains(text), "{text:?} is missing in\n{output}");
    }
}

#[test]
fn readme_commands_run() {
    let output = run("README.md", README, &[]).unwrap();
    assert_shows(
        &output,
        &["working, fencing token ", "exit code 75", "my turn", "sending: hello alice", "42"],
    );
}

#[test]
fn tutorial_commands_run() {
    let Some(output) = run("docs/tutorial.md", TUTORIAL, &["pytest", "redis-server"]) else { return };
    assert_shows(&output, &["my turn", "FENCED", "attempt 1: hello carol", "still works", "NO_QUORUM"]);
    assert_shows(&output, &["nothing to pay", "KeyError", "billing odd: 700 EUR", "total: 1200", "1 passed"]);
}

#[test]
fn http_commands_run() {
    let guide = include_str!("../../docs/guides/http.md");
    let Some(output) = run("docs/guides/http.md", guide, &["curl", "grpcurl", "jq"]) else { return };
    assert_shows(&output, &[r#""text":"hello""#, "ttl must be a duration in seconds", r#"{"synced":{}}"#]);
    assert_shows(&output, &[r#"{"contention":{"holder":{"owner":"alice-7f3a""#, r#"{"released":true}"#]);
    assert_shows(&output, &[r#""duplicate":false"#, "QUEUE_FULL", "\n429\n", r#""attempt":2"#]);
    assert_shows(&output, &[r#""extended":{"#, r#""ended":"LEASE_OUTCOME_ALREADY_DONE""#, "stop the work"]);
    assert_eq!(output.matches(r#"{"results":[{"id":"a","outcome":"LEASE_OUTCOME_OK"}]}"#).count(), 2);
    assert_shows(&output, &[r#""contention""#, r#""acquired""#, "LEASE_LOST"]);
    assert_shows(&output, &[r#""repeated": true"#, "LEASE_OUTCOME_OK"]);
}

#[test]
fn resizing_commands_run() {
    let guide = include_str!("../../docs/guides/resizing.md");
    let Some(output) = run("docs/guides/resizing.md", guide, &["redis-server"]) else { return };
    assert_shows(&output, &["4 nodes tolerate no more", "still here", "Update nodes.addresses"]);
}

#[test]
fn backup_commands_run() {
    let guide = include_str!("../../docs/guides/backup.md");
    let Some(output) = run("docs/guides/backup.md", guide, &["redis-server"]) else { return };
    assert_shows(
        &output,
        &[
            "restored: hello alice",
            "the rate is 19",
            "the original has: from the files",
            "after the move: from the files",
        ],
    );
}

/// All documents, by their path from the top folder.
pub fn documents() -> BTreeMap<String, String> {
    fn collect(folder: &Path, found: &mut BTreeMap<String, String>) {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let name = path.strip_prefix(top()).unwrap().display().to_string();
            if path.is_dir() && !path.ends_with("target") && !name.contains("/.") {
                collect(&path, found);
            } else if name.ends_with(".md") {
                found.insert(name, fs::read_to_string(&path).unwrap());
            }
        }
    }
    let mut found = BTreeMap::from([("README.md".to_owned(), README.to_owned())]);
    for folder in ["benches", "clients", "deploy", "docs", "examples", "src", "tests"] {
        collect(&top().join(folder), &mut found);
    }
    found
}

#[test]
fn manual_is_all_in_the_site() {
    for (name, _) in documents() {
        if let Some(page) = name.strip_prefix("docs/").filter(|page| *page != "SUMMARY.md") {
            assert!(
                include_str!("../../docs/SUMMARY.md").contains(&format!("]({page})")),
                "SUMMARY.md lacks {page}"
            );
        }
    }
}

/// Splits the first command of a line into words, as a shell does. Stops at a comment, pipe, `&` or
/// redirection.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for c in line.chars() {
        match (quote, c) {
            (Some(open), _) if c == open => quote = None,
            (Some(_), _) => word.get_or_insert_default().push(c),
            (None, '\'' | '"') => {
                quote = Some(c);
                word.get_or_insert_default();
            }
            (None, ' ') => words.extend(word.take()),
            (None, '|' | '&' | '>' | ';') => break,
            (None, '#') if word.is_none() => break,
            (None, _) => word.get_or_insert_default().push(c),
        }
    }
    words.extend(word);
    words
}

#[test]
fn documented_commands_parse() {
    let mut count = 0;
    for (name, document) in documents() {
        for block in blocks(&document).iter().filter(|block| block.info.starts_with("sh")) {
            for line in block.text.replace("\\\n", "").lines().filter(|line| line.starts_with("majorityd ")) {
                count += 1;
                if let Err(error) = Cli::try_parse_from(words(line)) {
                    panic!("{name}: {line}\n{error}");
                }
            }
        }
    }
    assert!(count > 40, "only {count} commands found");
}

/// Nothing of this project is published, so it is installed from a checkout.
#[test]
fn install_lines_work_in_a_checkout() {
    let folder = tempfile::tempdir().unwrap();
    let project = folder.path().join("project");
    symlink(top(), folder.path().join("majorityd")).unwrap();
    let run = |folder: &Path, words: &[String]| {
        let output = Command::new(&words[0]).args(&words[1..]).current_dir(folder).output().unwrap();
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
    };
    run(folder.path(), &["cargo", "new", "--quiet", "--vcs=none", "project"].map(str::to_owned));
    for (name, document) in documents() {
        for block in blocks(&document) {
            assert!(!block.text.contains("git = \""), "{name}: the address of the repository is not known");
            for line in block.text.lines() {
                let words = words(line);
                match words.iter().map(String::as_str).collect::<Vec<_>>()[..] {
                    ["cargo", "add", ..] => run(&project, &words),
                    ["cargo", "install", ..] => {
                        assert_eq!(line, "cargo install --locked --profile dist --path .", "{name}")
                    }
                    // tests/scripts/packages runs this page, which is for a folder outside of a checkout.
                    ["pip", "install", ..] if name.ends_with("guides/testing.md") => {}
                    ["pip", "install", package, "pytest" | "django"] | ["pip", "install", .., package] => {
                        // The reader of the tutorial is in target/tutorial.
                        let package = package.trim_start_matches("../../").trim_end_matches("[celery]");
                        let is_there = top().join(package).join("pyproject.toml").is_file();
                        assert!(is_there, "{name}: {line}: {package} is no folder with a package");
                    }
                    _ => {}
                }
            }
        }
    }
    let manifest = fs::read_to_string(project.join("Cargo.toml")).unwrap();
    assert!(manifest.contains("majorityd-client = "), "{manifest}");
}

/// The anchor that GitHub makes of a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.to_lowercase().replace(' ', "-");
    kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect()
}

pub fn has_heading(document: &str, wanted: &str) -> bool {
    let headings = document.lines().filter(|line| line.starts_with('#'));
    headings.into_iter().any(|line| anchor(line.trim_start_matches('#').trim()) == wanted)
}

#[test]
fn links_lead_to_headings() {
    for (name, document) in documents() {
        for link in document.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            let Some((file, wanted)) = link.split_once('#').filter(|_| !link.contains("://")) else {
                continue;
            };
            let path = top().join(&name);
            let target = fs::read_to_string(if file.is_empty() { path } else { path.with_file_name(file) });
            assert!(has_heading(&target.unwrap_or_default(), wanted), "{name}: {link} leads to no heading");
        }
    }
}

#[test]
fn lines_are_short() {
    // `benches/compare` writes the comparison.
    for (name, document) in documents().into_iter().filter(|(name, _)| !name.ends_with("comparison.md")) {
        let mut is_code = false;
        for (number, line) in document.lines().enumerate() {
            is_code ^= line.starts_with("```");
            let is_free = line.starts_with('|') || is_code;
            assert!(
                is_free || line.chars().count() <= 120,
                "{name}:{}: more than 120 characters",
                number + 1
            );
        }
    }
}
