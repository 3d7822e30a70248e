//! [`ConfigFlags`]: the daemon's settings from the command line, the environment and a file.

use std::path::PathBuf;

use clap::Args;

use super::input::parse_pair;
use super::misread::print_warning;
use crate::config::load::{Flag, ignored_variables, load_and_warn};
use crate::config::validate::NodesFrom;
use crate::config::{Problems, Settings, Sources};

/// The flags of every command that reads the daemon's settings.
#[derive(Clone, Debug, Default, Args)]
pub struct ConfigFlags {
    /// Configuration file (TOML)
    #[arg(long, value_name = "FILE", env = "MAJORITYD_CONFIG", hide_env_values = true)]
    pub config: Option<PathBuf>,

    /// Override a setting (repeatable)
    ///
    /// Settings can also be set in the environment, as MAJORITYD__SECTION__KEY. Don't pass
    /// passwords here: other users of this machine can read command lines.
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE", value_parser = parse_pair)]
    pub set: Vec<(String, String)>,

    /// Address and port to serve gRPC on, or off (grpc.listen)
    #[arg(long, value_name = "ADDRESS:PORT")]
    pub listen: Option<String>,

    /// Events to log, such as info or info,majorityd=debug (log.filter)
    #[arg(long, value_name = "DIRECTIVES")]
    pub log_filter: Option<String>,

    /// Log format: text or json (log.format)
    #[arg(long, value_name = "FORMAT")]
    pub log_format: Option<String>,
}

impl ConfigFlags {
    /// Reads the settings. These flags override the environment and the file.
    ///
    /// # Errors
    /// [`Problems`] lists every error in the configuration.
    pub fn load(&self, nodes: NodesFrom) -> Result<Settings, Problems> {
        let file = self.config.clone();
        let sources = Sources { file, environment: std::env::vars_os().collect(), flags: self.flags() };
        let settings = load_and_warn(&sources, nodes, |misread| print_warning(&misread.to_string()))?;
        // With MAJORITYD_ACCESS_FILE, a daemon would run without access rules. `dev` only warns.
        let misspelt = ignored_variables(&sources.environment);
        if misspelt.is_empty() || nodes == NodesFrom::Embedded {
            Ok(settings)
        } else {
            Err(Problems(misspelt))
        }
    }

    fn flags(&self) -> Vec<Flag> {
        let mut flags: Vec<Flag> =
            self.set.iter().map(|(setting, value)| flag("--set", setting, value)).collect();
        let named = [
            ("--listen", "grpc.listen", &self.listen),
            ("--log-filter", "log.filter", &self.log_filter),
            ("--log-format", "log.format", &self.log_format),
        ];
        for (name, setting, value) in named {
            flags.extend(value.iter().map(|value| flag(name, setting, value)));
        }
        flags
    }
}

fn flag(flag: &str, setting: &str, value: &str) -> Flag {
    Flag { flag: flag.to_owned(), setting: setting.to_owned(), value: value.to_owned() }
}

/// Prints every error in the configuration.
pub fn print_problems(problems: &Problems) {
    eprintln!("majorityd: invalid configuration:");
    for problem in &problems.0 {
        eprintln!("  {problem}");
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        config: ConfigFlags,
    }

    #[test]
    fn flags_become_settings() {
        let command = Command::try_parse_from([
            "majorityd",
            "--set",
            "locks.ttl_max=2m",
            "--listen",
            "127.0.0.1:1",
            "--log-format=json",
        ]);
        let flags = command.expect("valid").config.flags();
        let flags: Vec<(String, String)> = flags.into_iter().map(|flag| (flag.setting, flag.value)).collect();
        let expected = [("locks.ttl_max", "2m"), ("grpc.listen", "127.0.0.1:1"), ("log.format", "json")];
        assert_eq!(flags, expected.map(|(setting, value)| (setting.to_owned(), value.to_owned())));
    }
}
