//! The version, shell completions and manual pages that the binary prints about itself.

use std::process::Command;

use harness::in_process::told;

use super::majorityd;

fn run(arguments: &[&str]) -> (i32, String, String) {
    told(majorityd(arguments).output().unwrap())
}

#[test]
fn version_names_the_commit() {
    let (code, out, err) = run(&["--version"]);
    assert_eq!((code, err.as_str()), (0, ""));
    // Hash and date, as in `git log -1 --format='%h %cs'`, or `unknown commit`.
    let start = format!("majorityd {} (", env!("CARGO_PKG_VERSION"));
    let rest = out.strip_prefix(&start).unwrap_or_else(|| panic!("{out}"));
    assert_eq!(rest.trim_end().strip_suffix(')').unwrap().split(' ').count(), 2, "{out}");
    assert_eq!(run(&["-V"]).1, out);
}

#[test]
fn version_of_a_checkout_is_one_of_its_commits() {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").args(arguments).current_dir(env!("CARGO_MANIFEST_DIR")).output();
        output.ok().filter(|output| output.status.success()).map(|output| output.stdout)
    };
    if git(&["rev-parse", "--show-prefix"]).is_none_or(|prefix| prefix != b"\n") {
        harness::skipped("this is no checkout");
        return;
    }
    let version = run(&["--version"]).1;
    let commit = version.split(['(', ' ']).nth(3).unwrap();
    assert!(git(&["cat-file", "-e", commit]).is_some(), "{version}");
}

#[test]
fn completions_contain_the_commands() {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let (code, out, err) = run(&["completions", shell]);
        assert_eq!((code, err.as_str()), (0, ""), "{shell}");
        for word in ["serve", "queue", "configure", "log-filter"] {
            assert!(out.contains(word), "{shell} does not know {word}");
        }
    }
    assert_eq!(run(&["completions", "cmd"]).0, 64);
}

#[test]
fn bash_completes_a_command() {
    let script = format!(
        "source <('{}' completions bash) && COMP_WORDS=(majorityd stat) && COMP_CWORD=1 && \
         _majorityd majorityd stat majorityd && echo \"${{COMPREPLY[*]}}\"",
        env!("CARGO_BIN_EXE_majorityd")
    );
    let output = Command::new("bash").args(["--norc", "-c", &script]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), "status\n", "{output:?}");
}

#[test]
fn manual_has_a_page_for_each_command() {
    let (code, out, err) = run(&["man"]);
    assert_eq!((code, err.as_str()), (0, ""));
    assert!(out.contains(".TH majorityd 1") && out.contains("majorityd\\-status(1)"), "{out}");

    let directory = tempfile::tempdir().unwrap();
    let to = directory.path().join("man1");
    assert_eq!(run(&["man", "--all", to.to_str().unwrap()]), (0, String::new(), String::new()));
    for page in ["majorityd.1", "majorityd-lock.1", "majorityd-queue-work.1", "majorityd-man.1"] {
        let text = std::fs::read_to_string(to.join(page)).unwrap_or_else(|error| panic!("{page}: {error}"));
        assert!(text.contains(".SH SYNOPSIS"), "{page}");
    }
    let lock = std::fs::read_to_string(to.join("majorityd-lock.1")).unwrap();
    assert!(lock.contains("MAJORITYD_FENCING_TOKEN") && lock.contains("Exit codes"), "{lock}");

    let file = directory.path().join("file");
    std::fs::write(&file, "").unwrap();
    let (code, _, err) = run(&["man", "--all", file.to_str().unwrap()]);
    assert!(code == 1 && err.contains("can't write to"), "{code} {err}");
}
