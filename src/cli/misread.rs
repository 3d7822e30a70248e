//! Warns of arguments that are valid, but that people often misread.

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::time::Duration;

use clap::{ArgMatches, Command};
use majorityd_command::output::printable;

use crate::config::duration::misreading;

/// Prints a warning to stderr. A closed pipe is not an error.
pub fn print_warning(text: &str) {
    let _ = writeln!(io::stderr().lock(), "majorityd: warning: {}", printable(text));
}

/// The warnings for all arguments whose type is a duration, whichever command has them.
pub fn duration_warnings(command: &Command, matches: &ArgMatches) -> BTreeSet<String> {
    let mut warnings = BTreeSet::new();
    for argument in command.get_arguments() {
        let id = argument.get_id().as_str();
        if let Ok(Some(_)) = matches.try_get_one::<Duration>(id) {
            let name = argument.get_long().map_or(id.to_uppercase(), |long| format!("--{long}"));
            let texts = matches.get_raw(id).into_iter().flatten().filter_map(|text| text.to_str());
            warnings.extend(texts.filter_map(|text| Some(format!("{name} {text:?} {}", misreading(text)?))));
        }
    }
    if let Some((name, matches)) = matches.subcommand()
        && let Some(command) = command.find_subcommand(name)
    {
        warnings.append(&mut duration_warnings(command, matches));
    }
    warnings
}
