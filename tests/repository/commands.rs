//! The reference of commands is made from their help. `SETTINGS=rewrite tests/run commands:: repository` rewrites it.

use clap::{Command, CommandFactory as _};
use majorityd::cli::Cli;

use crate::settings::compare;

/// The flags under this heading are the same for all commands, so only the first one shows them.
const SHARED: &str = "Connection";

fn visible(command: &Command) -> impl Iterator<Item = &Command> {
    command.get_subcommands().filter(|below| !below.is_hide_set() && below.get_name() != "help")
}

/// Pages don't wrap a block of code, as a terminal would. Examples stay on one line.
fn wrapped(line: &str) -> String {
    let line = line.trim_end();
    let indent = &line[..line.len() - line.trim_start().len()];
    let spaces = line.match_indices(' ').map(|(at, _)| at);
    match spaces.filter(|at| (indent.len()..=100).contains(at)).max() {
        Some(at) if line.len() > 100 && indent.len() != 2 => {
            format!("{}\n{}", line[..at].trim_end(), wrapped(&format!("{indent}{}", line[at..].trim_start())))
        }
        Some(_) | None => line.to_owned(),
    }
}

/// The help of a command and of those below it.
fn sections(command: &Command, name: &str, has_shown_shared: &mut bool) -> String {
    let is_shared = |flag: &clap::Arg| flag.get_help_heading() == Some(SHARED);
    let mut shown = command.clone().mut_args(|flag| {
        let is_hidden =
            flag.is_hide_set() || flag.get_id() == "help" || (is_shared(&flag) && *has_shown_shared);
        flag.hide(is_hidden).hide_env_values(true)
    });
    *has_shown_shared |= command.get_arguments().any(is_shared);
    let help = shown.render_long_help().to_string();
    let lines: Vec<_> = help.trim().lines().map(wrapped).collect();
    let level = if name.contains(' ') { "###" } else { "##" };
    let own = format!("\n{level} {name}\n\n```text\n{}\n```\n", lines.join("\n").replace("\n\n  ", "\n  "));
    visible(command).fold(own, |text, below| {
        text + &sections(below, &format!("{name} {}", below.get_name()), has_shown_shared)
    })
}

/// The text above the table is written by hand.
#[test]
fn reference_shows_the_help() {
    let mut cli = Cli::command();
    cli.build();
    compare("docs/reference/commands.md", |found| {
        let mut text =
            found[..found.find("| Command |").unwrap()].to_owned() + "| Command | Purpose |\n| --- | --- |\n";
        for command in visible(&cli) {
            text += &format!("| [`{0}`](#{0}) | {1} |\n", command.get_name(), command.get_about().unwrap());
        }
        let mut has_shown_shared = false;
        visible(&cli)
            .fold(text, |text, command| text + &sections(command, command.get_name(), &mut has_shown_shared))
    });
}
