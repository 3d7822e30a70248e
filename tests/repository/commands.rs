//! The reference of commands is made from their help. `SETTINGS=rewrite tests/run commands:: repository` rewrites it.

use clap::{Arg, Command, CommandFactory as _};
use majorityd::cli::Cli;

use crate::settings::compare;

/// Whether a flag means the same in all commands that have it. The page shows such flags once.
fn is_common(flag: &Arg) -> bool {
    let help = flag.get_long_help().or(flag.get_help()).map(ToString::to_string);
    flag.get_help_heading() == Some("Connection") || help.as_deref() == Some("Output format")
}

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

/// The help of a command as a block of code, with only some of its flags.
fn help(command: Command, is_shown: impl Fn(&Arg) -> bool) -> String {
    let mut shown = command.mut_args(|flag| {
        let is_hidden = flag.is_hide_set() || flag.get_id() == "help" || !is_shown(&flag);
        flag.hide(is_hidden).hide_env_values(true)
    });
    let help = shown.render_long_help().to_string();
    let lines: Vec<_> = help.trim().lines().map(wrapped).collect();
    format!("```text\n{}\n```\n", lines.join("\n").replace("\n\n  ", "\n  "))
}

/// The section on the common flags, taken from a command that has them all.
fn common_flags(cli: &Command) -> String {
    let get = cli.find_subcommand("kv").and_then(|kv| kv.find_subcommand("get")).unwrap().clone();
    format!("\n## Common flags\n\n{}", help(get.help_template("{all-args}"), is_common))
}

/// Names the common flags that a command takes.
fn note_on_common_flags(command: &Command) -> &'static str {
    let common = || command.get_arguments().filter(|flag| is_common(flag) && !flag.is_hide_set());
    let has_output = common().any(|flag| flag.get_long() == Some("output"));
    let has_connection = common().any(|flag| flag.get_long() == Some("endpoint"));
    match (has_output, has_connection) {
        (true, true) => "\n[Common flags](#common-flags): all.\n",
        (true, false) => "\n[Common flags](#common-flags): output.\n",
        (false, true) => "\n[Common flags](#common-flags): connection.\n",
        (false, false) => "",
    }
}

/// The help of a command and of those below it.
fn sections(command: &Command, name: &str) -> String {
    let level = if name.contains(' ') { "###" } else { "##" };
    let help = help(command.clone(), |flag| !is_common(flag));
    let own = format!("\n{level} {name}\n\n{help}{}", note_on_common_flags(command));
    visible(command).fold(own, |text, below| text + &sections(below, &format!("{name} {}", below.get_name())))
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
        text += &common_flags(&cli);
        visible(&cli).fold(text, |text, command| text + &sections(command, command.get_name()))
    });
}

/// A daemon refuses a variable that spells a setting. It may share its environment with commands.
#[test]
fn no_variable_of_a_command_spells_a_setting() {
    let mut commands = vec![Cli::command()];
    while let Some(command) = commands.pop() {
        let variables = command.get_arguments().filter_map(Arg::get_env);
        let environment: Vec<_> = variables.map(|name| (name.to_owned(), "x".into())).collect();
        assert_eq!(majorityd::config::load::ignored_variables(&environment), []);
        commands.extend(command.get_subcommands().cloned());
    }
}

/// For a Service named majorityd-grpc, Kubernetes sets MAJORITYD_GRPC_PORT, MAJORITYD_GRPC_PORT_7480_TCP,
/// MAJORITYD_GRPC_SERVICE_HOST and so on. A setting with such a name would stop all daemons of that namespace.
#[test]
fn no_variable_of_kubernetes_spells_a_setting() {
    for setting in majorityd::config::load::SETTINGS.iter() {
        let words = format!("_{}_", setting.replace('.', "_"));
        assert!(!words.contains("_port_") && !words.ends_with("_service_host_"), "{setting}");
    }
}
