//! Reads settings: defaults < TOML file < environment < flags. Later sources override earlier ones.
//!
//! Each setting of each source is first tried alone against the defaults. So one run reports every
//! mistake, unknown names included. Then all are merged and [`validate`](super::validate)d
//! together.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use config::{Config, ConfigError, Environment, File, FileFormat, Source, Value, ValueKind};

use super::duration::misreading;
use super::validate::{NodesFrom, validate};
use super::{Problem, Problems, Secret, Settings};
use crate::client::text;
use crate::security::access::{BadRules, Rules};
use crate::security::revocations::Revocations;
use crate::security::tls::{self, Part, Unfit};

/// An environment variable is a setting if it starts with `MAJORITYD__`. Kubernetes creates
/// variables such as `MAJORITYD_PORT` for a service called `majorityd`; the double underscore keeps
/// them apart.
const PREFIX: &str = "MAJORITYD";
const SEPARATOR: &str = "__";

/// Replaces the default of `healing.linger_max`. The files in `deploy/` set it for long-running daemons. They
/// can't use the setting's own variable: that would override the user's file.
const DEFAULT_LINGER_MAX: &str = "MAJORITYD_DEFAULT_LINGER_MAX";

/// Settings that may contain a password. Messages never quote their values.
const SECRETIVE: [&str; 3] = ["nodes.addresses", "nodes.password", "tracing.otlp_endpoint"];

/// Where settings come from. With no sources, all settings have their defaults.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// A TOML file.
    pub file: Option<PathBuf>,
    /// All environment variables. Those without the prefix are ignored.
    pub environment: Vec<(OsString, OsString)>,
    /// Settings from the command line.
    pub flags: Vec<Flag>,
}

/// A setting from the command line.
#[derive(Clone, Debug)]
pub struct Flag {
    /// The flag as the user typed it, for messages.
    pub flag: String,
    /// `section.key`.
    pub setting: String,
    /// The value, in the form of an environment variable.
    pub value: String,
}

/// One setting from one source.
struct Leaf {
    setting: String,
    value: Value,
    origin: String,
}

/// The names of all settings, `section.key`.
pub static SETTINGS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let mut names: Vec<_> =
        Settings::default().declarations().into_iter().map(|setting| setting.name).collect();
    names.sort();
    names
});

/// Reads, merges and validates all settings, including the password file.
///
/// # Errors
/// [`Problems`] lists everything that is wrong in any source.
pub fn load(sources: &Sources, nodes: NodesFrom) -> Result<Settings, Problems> {
    load_and_warn(sources, nodes, drop)
}

/// The same. Passes to `warn` each duration that people often misread, with how it is read.
///
/// # Errors
/// As for [`load`].
pub fn load_and_warn(
    sources: &Sources,
    nodes: NodesFrom,
    warn: impl FnMut(Problem),
) -> Result<Settings, Problems> {
    let mut problems = Vec::new();
    let mut leaves: Vec<Leaf> = default_linger_max(&sources.environment).into_iter().collect();
    if let Some(path) = &sources.file {
        read_file(path, &mut leaves, &mut problems);
    }
    read_environment(&sources.environment, &mut leaves, &mut problems);
    leaves.extend(sources.flags.iter().map(read_flag));

    let (good, mut wrong): (Vec<Leaf>, _) = sort_out(leaves);
    misread_durations(&good).into_iter().for_each(warn);
    problems.append(&mut wrong);
    let mut settings = merge(&good);
    let origins: BTreeMap<&str, &str> =
        good.iter().map(|leaf| (leaf.setting.as_str(), leaf.origin.as_str())).collect();

    // If a setting could not be parsed, do not also report that its default breaks a rule.
    let unread: Vec<String> = problems.iter().map(|problem| problem.setting.clone()).collect();
    // Every client of such a daemon may do everything anyway, and its data is for trying things out.
    let has_open_console = nodes != NodesFrom::Addresses && settings.has_local_console_for_all();
    settings.http.actions |= has_open_console && !origins.contains_key("http.actions");
    let mut broken = validate(&settings, nodes);
    broken.retain(|problem| !has_open_console || problem.setting != "http.actions");
    broken.extend(read_password_file(&mut settings));
    broken.extend(try_files(&settings));
    broken.retain(|problem| !unread.contains(&problem.setting));
    for mut problem in broken {
        problem.origin = origins.get(problem.setting.as_str()).map(|&origin| origin.to_owned());
        problems.push(problem);
    }
    if problems.is_empty() {
        return Ok(settings);
    }
    // One of these may be why another setting is missing.
    problems.extend(ignored_variables(&sources.environment));
    Err(Problems(problems))
}

fn misread_durations(leaves: &[Leaf]) -> Vec<Problem> {
    let defaults = serde_json::to_value(Settings::default()).expect("settings serialize to JSON");
    let latest: BTreeMap<_, _> = leaves.iter().map(|leaf| (&leaf.setting, leaf)).collect();
    let misread = |leaf: &Leaf| {
        // The default shows the type. A password may look like a duration, too.
        let default = defaults.pointer(&format!("/{}", leaf.setting.replace('.', "/")))?;
        humantime::parse_duration(default.as_str()?).ok()?;
        let text = leaf.value.clone().into_string().ok()?;
        let setting = leaf.setting.clone();
        let origin = Some(leaf.origin.clone());
        Some(Problem { setting, value: Some(format!("{text:?}")), rule: misreading(&text)?, origin })
    };
    latest.into_values().filter_map(misread).collect()
}

/// Environment variables that were meant as settings but are none, because there is one underscore
/// after the prefix. The caller decides whether they stop the command.
pub fn ignored_variables(environment: &[(OsString, OsString)]) -> Vec<Problem> {
    let names = environment.iter().filter_map(|(name, _)| name.to_str());
    names.filter(|name| !is_setting(name)).filter_map(misspelt).collect()
}

fn is_setting(variable: &str) -> bool {
    variable.to_ascii_uppercase().starts_with(&format!("{PREFIX}{SEPARATOR}"))
}

fn default_linger_max(environment: &[(OsString, OsString)]) -> Option<Leaf> {
    let (_, value) = environment.iter().find(|(name, _)| name.to_str() == Some(DEFAULT_LINGER_MAX))?;
    Some(Leaf {
        setting: "healing.linger_max".to_owned(),
        value: Value::new(None, ValueKind::String(value.to_string_lossy().into_owned())),
        origin: format!("from the environment variable {DEFAULT_LINGER_MAX}"),
    })
}

fn read_file(path: &Path, leaves: &mut Vec<Leaf>, problems: &mut Vec<Problem>) {
    let origin = format!("from {}", path.display());
    let whole = |rule| Problem { setting: String::new(), value: None, rule, origin: None };
    let text = match text::read(path) {
        Ok(text) => text,
        Err(error) => {
            problems.push(whole(format!(
                "can't read the configuration file {}: {error}",
                text::shown_path(path)
            )));
            return;
        }
    };
    match File::from_str(&text, FileFormat::Toml).collect() {
        Ok(sections) => flatten("", Value::new(None, ValueKind::Table(sections)), &origin, leaves),
        Err(error) => {
            problems.push(whole(format!("{} is not TOML: {}", path.display(), explain_toml(&error))))
        }
    }
}

/// The parser's message without the quoted line, which may contain a password.
fn explain_toml(error: &ConfigError) -> String {
    let text = match error {
        ConfigError::FileParse { cause, .. } => cause.to_string(),
        other => other.to_string(),
    };
    let lines: Vec<&str> = text
        .lines()
        .map(str::trim)
        .filter(|line| !line.trim_start_matches(|c: char| c.is_ascii_digit()).trim_start().starts_with('|'))
        .collect();
    lines.join(": ")
}

fn flatten(prefix: &str, value: Value, origin: &str, leaves: &mut Vec<Leaf>) {
    match value.kind {
        ValueKind::Table(section) if prefix.is_empty() || !section.is_empty() => {
            // Sorted, because the order in a table is random and messages should be
            // stable.
            for (key, value) in section.into_iter().collect::<BTreeMap<_, _>>() {
                flatten(&join(prefix, &key), value, origin, leaves);
            }
        }
        kind => leaves.push(Leaf {
            setting: prefix.to_owned(),
            value: Value::new(None, kind),
            origin: origin.to_owned(),
        }),
    }
}

fn join(prefix: &str, key: &str) -> String {
    if prefix.is_empty() { key.to_owned() } else { format!("{prefix}.{key}") }
}

fn read_environment(
    environment: &[(OsString, OsString)],
    leaves: &mut Vec<Leaf>,
    problems: &mut Vec<Problem>,
) {
    let mut names = BTreeMap::new();
    let mut variables = config::Map::new();
    for (name, value) in environment {
        let Some(name) = name.to_str().filter(|name| is_setting(name)) else { continue };
        if let Some(problem) = misspelt(name) {
            problems.push(problem);
            continue;
        }
        let setting = name[PREFIX.len() + SEPARATOR.len()..].to_lowercase().replace(SEPARATOR, ".");
        let origin = format!("from the environment variable {name}");
        match value.to_str() {
            Some(value) => {
                // A value that was read from a file may have its line end.
                variables.insert(name.to_owned(), value.trim_end_matches(['\r', '\n']).to_owned());
                names.insert(setting, origin);
            }
            None => problems.push(Problem {
                setting,
                value: None,
                rule: "must be UTF-8".into(),
                origin: Some(origin),
            }),
        }
    }
    let source = Environment::with_prefix(PREFIX)
        .prefix_separator(SEPARATOR)
        .separator(SEPARATOR)
        .source(Some(variables));
    let read = source.collect().expect("all variables were checked to be UTF-8");
    for (setting, value) in read.into_iter().collect::<BTreeMap<_, _>>() {
        let origin = names.get(&setting).cloned().unwrap_or_default();
        leaves.push(Leaf { setting, value: Value::new(None, value.kind), origin });
    }
}

/// Says how to write a variable that has too few or too many underscores for a setting.
fn misspelt(name: &str) -> Option<Problem> {
    let words = |text: &str| -> Vec<String> {
        let words = text.split(['_', '.']).filter(|word| !word.is_empty());
        words.map(str::to_ascii_uppercase).collect()
    };
    let found = words(name);
    let (prefix, rest) = found.split_first()?;
    let setting = SETTINGS.iter().find(|setting| prefix == PREFIX && words(setting) == rest)?;
    let variable = format!("{PREFIX}{SEPARATOR}{}", setting.to_ascii_uppercase().replace('.', SEPARATOR));
    (!name.eq_ignore_ascii_case(&variable)).then(|| Problem {
        setting: setting.clone(),
        value: None,
        rule: format!("write {variable}: two underscores before each part"),
        origin: Some(format!("from the environment variable {name}")),
    })
}

fn read_flag(flag: &Flag) -> Leaf {
    Leaf {
        setting: flag.setting.clone(),
        value: Value::new(None, ValueKind::String(flag.value.clone())),
        origin: format!("from {}", flag.flag),
    }
}

/// Tries to apply each setting alone. Returns those that work, and a problem for each that does
/// not.
fn sort_out(leaves: Vec<Leaf>) -> (Vec<Leaf>, Vec<Problem>) {
    let mut good = Vec::new();
    let mut problems = Vec::new();
    for leaf in leaves {
        match try_leaf(&leaf) {
            Ok(()) => good.push(leaf),
            Err(problem) => problems.push(problem),
        }
    }
    // An empty section sets nothing.
    good.retain(|leaf| !matches!(&leaf.value.kind, ValueKind::Table(section) if section.is_empty()));
    (good, problems)
}

fn try_leaf(leaf: &Leaf) -> Result<(), Problem> {
    let problem = |value, rule| Problem {
        setting: leaf.setting.clone(),
        value,
        rule,
        origin: Some(leaf.origin.clone()),
    };
    let known =
        SETTINGS.iter().any(|name| *name == leaf.setting || name.starts_with(&format!("{}.", leaf.setting)));
    if !known {
        return Err(problem(None, suggest(&leaf.setting)));
    }
    let tried = Config::builder()
        .set_override(&leaf.setting, leaf.value.clone())
        .and_then(|builder| builder.build())
        .and_then(Config::try_deserialize::<Settings>);
    match tried {
        Ok(_) => Ok(()),
        Err(error) => Err(problem(show(leaf), explain(&error))),
    }
}

/// The value as written in the source; `None` if it may contain a password.
fn show(leaf: &Leaf) -> Option<String> {
    fn show_value(value: &Value) -> String {
        match &value.kind {
            ValueKind::Array(list) => {
                let list: Vec<String> = list.iter().map(show_value).collect();
                format!("[{}]", list.join(", "))
            }
            ValueKind::String(text) => format!("{text:?}"),
            ValueKind::Table(_) => "{…}".into(),
            other => other.to_string(),
        }
    }
    let shown = show_value(&leaf.value);
    // A server address with a password may have been written to the wrong setting.
    let may_be_secret = SECRETIVE.contains(&leaf.setting.as_str()) || shown.contains('@');
    (!may_be_secret).then_some(shown)
}

/// Turns a deserialization error into a rule.
fn explain(error: &ConfigError) -> String {
    match error {
        ConfigError::Type { expected, .. } if expected.contains("unsigned") => {
            "must be a whole number, zero or more".into()
        }
        ConfigError::Type { expected, .. } => format!("must be {expected}"),
        ConfigError::At { error, .. } => explain(error),
        ConfigError::Message(text) => text.clone(),
        other => other.to_string(),
    }
}

fn suggest(setting: &str) -> String {
    let section = setting.split('.').next().unwrap_or_default();
    let marker = format!("{section}.");
    let nearby: Vec<&str> =
        SETTINGS.iter().filter(|name| name.starts_with(&marker)).map(String::as_str).collect();
    if nearby.is_empty() {
        let mut sections: Vec<&str> = SETTINGS.iter().filter_map(|name| name.split('.').next()).collect();
        sections.dedup();
        format!("unknown setting; the sections are {}", sections.join(", "))
    } else {
        format!("unknown setting; this section has {}", nearby.join(", "))
    }
}

fn merge(good: &[Leaf]) -> Settings {
    let mut builder = Config::builder();
    for leaf in good {
        builder = builder
            .set_override(&leaf.setting, leaf.value.clone())
            .expect("the name was found among the settings");
    }
    let merged = builder.build().and_then(Config::try_deserialize);
    merged.expect("each setting was tried alone, and none depends on another")
}

/// Sets `nodes.password` to the content of `nodes.password_file`.
fn read_password_file(settings: &mut Settings) -> Option<Problem> {
    let path = settings.nodes.password_file.clone()?;
    let problem = |rule: String| Problem {
        setting: "nodes.password_file".into(),
        value: Some(format!("{:?}", text::shown_path(&path))),
        rule,
        origin: None,
    };
    let text = match text::read(&path) {
        Ok(text) => text,
        Err(error) => return Some(problem(format!("can't read this file: {error}"))),
    };
    let Some(password) = text::only_line(&text) else {
        return Some(problem("must be a file that contains the password on a single line".into()));
    };
    // If both are set, `validate` has reported it.
    settings.nodes.password.get_or_insert_with(|| Secret::new(password));
    None
}

/// Checks that the certificates, keys and access rules can be read and used.
fn try_files(settings: &Settings) -> Vec<Problem> {
    let mut files = Tried::default();
    let grpc = &settings.grpc.tls;
    files.try_tls(
        ["grpc.tls.cert_file", "grpc.tls.key_file", "grpc.tls.client_ca_file"],
        [&grpc.cert_file, &grpc.key_file, &grpc.client_ca_file],
    );
    let revoked = grpc.client_crl_file.as_deref();
    if let (Some(path), Some(text)) = (revoked, files.read("grpc.tls.client_crl_file", revoked))
        && let Err(Unfit { rule, .. }) = Revocations::parse(&text)
    {
        files.push("grpc.tls.client_crl_file", path, rule);
    }
    let nodes = &settings.nodes.tls;
    files.try_tls(
        ["nodes.tls.cert_file", "nodes.tls.key_file", "nodes.tls.ca_file"],
        [&nodes.cert_file, &nodes.key_file, &nodes.ca_file],
    );
    let path = settings.tracing.ca_file.as_deref();
    if let (Some(path), Some(text)) = (path, files.read("tracing.ca_file", path))
        && let Err(Unfit { rule, .. }) = tls::roots(&text)
    {
        files.push("tracing.ca_file", path, rule);
    }
    let path = settings.access.file.as_deref();
    if let (Some(path), Some(text)) = (path, files.read("access.file", path)) {
        match text::decode(&text) {
            Ok(text) => {
                let wrong = Rules::parse(&text).err().map(|BadRules(wrong)| wrong).unwrap_or_default();
                wrong.into_iter().for_each(|rule| files.push("access.file", path, rule));
            }
            Err(rule) => files.push("access.file", path, rule),
        }
    }
    files.problems
}

#[derive(Default)]
struct Tried {
    problems: Vec<Problem>,
}

impl Tried {
    fn push(&mut self, setting: &str, path: &Path, rule: String) {
        let value = Some(format!("{:?}", text::shown_path(path)));
        self.problems.push(Problem { setting: setting.to_owned(), value, rule, origin: None });
    }

    fn read(&mut self, setting: &str, path: Option<&Path>) -> Option<Vec<u8>> {
        let path = path?;
        match text::read_bytes(path) {
            Ok(text) => Some(text),
            Err(error) => {
                self.push(setting, path, format!("can't read this file: {error}"));
                None
            }
        }
    }

    /// Checks a certificate with its key, and CA certificates.
    fn try_tls(&mut self, settings: [&str; 3], paths: [&Option<PathBuf>; 3]) {
        let [certificate, key, authorities] =
            [0, 1, 2].map(|at| self.read(settings[at], paths[at].as_deref()));
        let text = |read: &Option<Vec<u8>>| read.clone().unwrap_or_default();
        let mut unfit = tls::pair(&text(&certificate), &text(&key)).err().unwrap_or_default();
        unfit.extend(authorities.as_deref().and_then(|text| tls::roots(text).err()));
        for Unfit { part, rule } in unfit {
            let (at, read) = match part {
                Part::Certificate => (0, certificate.is_some()),
                Part::Key => (1, key.is_some()),
                Part::Authorities | Part::Revoked => (2, true),
            };
            // A missing file has been reported by `read`.
            if let (Some(path), true) = (paths[at], read) {
                self.push(settings[at], path, rule);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::{LogFormat, NodeAddress};

    const SAMPLE: &str = include_str!("../../deploy/majorityd.toml");

    /// Writes `text` to a file and loads it with these variables and flags.
    fn load_all(
        text: &str,
        variables: &[(&str, &str)],
        flags: &[(&str, &str)],
    ) -> Result<Settings, Vec<String>> {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("majorityd.toml");
        std::fs::write(&path, text).expect("writes");
        let sources = Sources {
            file: Some(path),
            environment: variables.iter().map(|(name, value)| (name.into(), value.into())).collect(),
            flags: flags
                .iter()
                .map(|(setting, value)| Flag {
                    flag: "--set".into(),
                    setting: (*setting).into(),
                    value: (*value).into(),
                })
                .collect(),
        };
        load(&sources, NodesFrom::Embedded)
            .map_err(|problems| problems.0.iter().map(ToString::to_string).collect())
    }

    #[test]
    fn sample_file_has_the_defaults() {
        let settings = load_all(SAMPLE, &[], &[]).expect("the sample is good");
        let mut defaults = Settings::default();
        defaults.nodes.addresses = ["redis-1", "redis-2", "redis-3"]
            .map(|host| NodeAddress::parse(&format!("redis://{host}:6379")).expect("good"))
            .into();
        assert_eq!(settings, defaults);
    }

    #[test]
    fn sample_file_lists_every_setting() {
        // Settings without a default are commented out there.
        let uncommented: Vec<&str> = SAMPLE
            .lines()
            .map(|line| match line.strip_prefix("# ") {
                Some(rest) if rest.split_once(" = ").is_some_and(|(key, _)| is_key(key)) => rest,
                _ => line,
            })
            .collect();
        let whole = File::from_str(&uncommented.join("\n"), FileFormat::Toml).collect().expect("is TOML");
        let mut leaves = Vec::new();
        flatten("", Value::new(None, ValueKind::Table(whole)), "the sample", &mut leaves);
        let mut found: Vec<&str> = leaves.iter().map(|leaf| leaf.setting.as_str()).collect();
        let mut expected: Vec<&str> = SETTINGS.iter().map(String::as_str).collect();
        // It has no effect.
        expected.retain(|setting| *setting != "cluster.fast_creation");
        found.sort_unstable();
        expected.sort_unstable();
        assert_eq!(found, expected);
        assert!(sort_out(leaves).1.is_empty());
    }

    fn is_key(text: &str) -> bool {
        !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase() || b == b'_')
    }

    #[test]
    fn later_sources_override_earlier_ones() {
        let file = "[locks]\nttl_min = \"2s\"\nttl_default = \"20s\"\nttl_max = \"1m\"\n[nodes.tls]\n[log]";
        let variables = [
            ("MAJORITYD__LOCKS__TTL_DEFAULT", "21s"),
            ("MAJORITYD__LOCKS__TTL_MAX", "2m"),
            ("MAJORITYD__NODES__ADDRESSES", "redis://a, redis://b,redis://c"),
            ("MAJORITYD__CLUSTER__BOOTSTRAP", "true"),
            ("MAJORITYD__LOCKS__WAITERS_MAX", "5000"),
            ("MAJORITYD_PORT", "tcp://10.0.0.1:7480"),
            ("PATH", "/bin"),
        ];
        let settings = load_all(file, &variables, &[("locks.ttl_max", "3m")]).expect("good");
        assert_eq!(settings.locks.ttl_min, Duration::from_secs(2));
        assert_eq!(settings.locks.ttl_default, Duration::from_secs(21));
        assert_eq!(settings.locks.ttl_max, Duration::from_secs(180));
        assert_eq!(settings.locks.waiters_max, 5000);
        assert_eq!(settings.nodes.addresses.len(), 3);
        assert!(settings.cluster.bootstrap);
    }

    #[test]
    fn file_overrides_the_default_linger_max_of_a_deployment() {
        let linger_max = |file: &str, variables: &[(&str, &str)]| {
            load_all(file, variables, &[]).expect("good").healing.linger_max.as_secs()
        };
        let service = [(DEFAULT_LINGER_MAX, "0s")];
        assert_eq!(linger_max(SAMPLE, &[]), 600);
        assert_eq!(linger_max(SAMPLE, &service), 0);
        assert_eq!(linger_max("[healing]\nlinger_max = \"1m\"", &service), 60);
        let problems = load_all("", &[(DEFAULT_LINGER_MAX, "soon")], &[]).expect_err("no duration");
        assert!(problems[0].contains(DEFAULT_LINGER_MAX), "{problems:?}");
    }

    #[test]
    fn files_may_be_saved_on_any_system() {
        let file = "[log]\nformat = \"json\"\n[locks]\nttl_max = \"2m\"";
        for end in ["\n", "\r\n", "\r"] {
            for mark in ["", "\u{feff}"] {
                let saved = format!("{mark}{}", file.replace('\n', end));
                let settings =
                    load_all(&saved, &[], &[]).unwrap_or_else(|wrong| panic!("{saved:?}: {wrong:?}"));
                assert_eq!(settings.locks.ttl_max, Duration::from_secs(120), "{saved:?}");
            }
        }
        // A shell that reads variables from such a file keeps the CR.
        let settings = load_all("", &[("MAJORITYD__LOG__FORMAT", "json\r")], &[]).expect("good");
        assert_eq!(settings.log.format, LogFormat::Json);
    }

    #[test]
    fn fixed_words_may_be_in_upper_case() {
        let words = [
            ("log.format", "JSON"),
            ("log.filter", "INFO,majorityd=Debug"),
            ("cluster.bootstrap", "True"),
            ("healing.recovery", "Available"),
            ("http.listen", "OFF"),
            ("grpc.tls.client_auth", "Required"),
        ];
        let settings = load_all("", &[], &words).expect("good");
        assert_eq!((settings.log.format, settings.http.listen), (LogFormat::Json, None));
    }

    #[test]
    fn misspelt_variable_is_named_with_its_right_spelling() {
        let is_named = |problem: &str, wrong, right| problem.contains(wrong) && problem.contains(right);
        let misspelt = ("MAJORITYD__GRPC_LISTEN", "MAJORITYD__GRPC__LISTEN");
        let problems = load_all("", &[(misspelt.0, "x")], &[]).expect_err("an unknown setting");
        assert!(is_named(&problems[0], misspelt.0, misspelt.1), "{problems:?}");

        // One underscore after the prefix: loading ignores it, and the caller decides.
        for (wrong, right) in [
            ("MAJORITYD_NODES_ADDRESSES", "MAJORITYD__NODES__ADDRESSES"),
            ("majorityd_grpc_tls_cert_file", "MAJORITYD__GRPC__TLS__CERT_FILE"),
        ] {
            let variable = (wrong, "redis://me:hunter2@a");
            load_all("", &[variable], &[]).expect("it is ignored");
            let ignored = ignored_variables(&[(variable.0.into(), variable.1.into())]);
            let [problem] = ignored.as_slice() else { panic!("{wrong}: {ignored:?}") };
            let problem = problem.to_string();
            assert!(is_named(&problem, wrong, right) && !problem.contains("hunter2"), "{problem}");
            let problems = load_all("surprise = 1", &[variable], &[]).expect_err("unknown");
            assert!(is_named(problems.last().expect("some"), wrong, right), "{problems:?}");
        }
        // Variables of a Kubernetes service, and those that the CLI commands read.
        let others = [
            "MAJORITYD_SERVICE_HOST",
            "MAJORITYD_PORT_7480_TCP_ADDR",
            "MAJORITYD_TLS_CA",
            "MAJORITYD_CONFIG",
        ];
        let others = others.map(|name| (name.into(), "x".into()));
        assert_eq!(ignored_variables(&others), []);
    }

    #[test]
    fn all_problems_are_reported_at_once() {
        let file = r#"
            surprise = 1
            [cluster]
            name = "Main"
            bootstrap = "perhaps"
            [nodes]
            addresses = ["redis://me:hunter2@a:0", "redis://a", "http://me:hunter2@b"]
            password = ["hunter2"]
            [locks]
            ttl_min = 5
            ttl_maximum = "1m"
            waiters_max = -1
            [unknown]
            [grpc]
            listen = "localhost"
            [log]
            format = "xml"
        "#;
        let variables = [
            ("MAJORITYD__QUORUM__PATIENCE", "soon"),
            ("MAJORITYD__QUORUM__PATIENTS", "3"),
            ("MAJORITYD__X Y[__Z", "1"),
        ];
        let problems = load_all(file, &variables, &[("grpc.port", "1")]).expect_err("wrong");
        let all = problems.join("\n");
        for (expected, also) in [
            ("surprise: unknown setting", "cluster, grpc"),
            ("cluster.name = \"Main\": ", "a-z"),
            ("cluster.bootstrap = \"perhaps\": must be a boolean", "majorityd.toml"),
            ("nodes.addresses: address 1 of 3 has port 0", "address 3 of 3 has an unknown scheme"),
            ("nodes.password: must be a string", "majorityd.toml"),
            ("locks.ttl_min = 5: must be a duration", "majorityd.toml"),
            ("locks.ttl_maximum: unknown setting", "locks.ttl_max"),
            ("locks.waiters_max = -1: must be a whole number", "majorityd.toml"),
            ("unknown: unknown setting", "majorityd.toml"),
            ("grpc.listen = \"localhost\": ", "IP address"),
            ("log.format = \"xml\": must be", "json"),
            ("quorum.patience = \"soon\": must be a duration", "MAJORITYD__QUORUM__PATIENCE"),
            ("quorum.patients: unknown setting", "MAJORITYD__QUORUM__PATIENTS"),
            ("x y[.z: unknown setting", "MAJORITYD__X Y[__Z"),
            ("grpc.port: unknown setting", "from --set"),
        ] {
            let found = problems.iter().any(|line| line.starts_with(expected) && line.contains(also));
            assert!(found, "{expected} … {also}\n\n{all}");
        }
        assert_eq!(problems.len(), 15, "{all}");
        assert!(!all.contains("hunter2"), "{all}");
    }

    #[test]
    fn unreadable_file_is_named_but_not_quoted() {
        let sources = Sources { file: Some("/nonexistent/majorityd.toml".into()), ..Sources::default() };
        let missing = load(&sources, NodesFrom::Embedded).expect_err("missing").to_string();
        assert!(missing.contains("/nonexistent/majorityd.toml"), "{missing}");

        let broken =
            load_all("[nodes]\npassword = \"hunt\"er2\"\n", &[], &[]).expect_err("broken").join("\n");
        assert!(broken.contains("line 2"), "{broken}");
        assert!(!broken.contains("er2"), "{broken}");
    }

    #[test]
    fn password_file_has_one_line() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("password");
        let setting = path.to_str().expect("UTF-8").to_owned();
        let load_with = |content: &str| {
            std::fs::write(&path, content).expect("writes");
            load_all("", &[], &[("nodes.password_file", &setting)])
        };
        for content in
            ["hunter2", "hunter2\n", "hunter2\r\n", "\u{feff}hunter2\r\n", "hunter2\r", "hunter2\n\n"]
        {
            let settings = load_with(content).expect("good");
            assert_eq!(settings.nodes.password.expect("read").expose(), "hunter2", "{content:?}");
        }
        for content in ["", "\n", "hunter2\nhunter3\n"] {
            let problems = load_with(content).expect_err("wrong").join("\n");
            assert!(problems.starts_with("nodes.password_file = "), "{problems}");
            assert!(!problems.contains("hunter"), "{problems}");
        }
    }

    #[test]
    fn all_problems_with_files_are_reported_at_once() {
        let folder = tempfile::tempdir().expect("a folder");
        let write = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).expect("writes");
            path.to_str().expect("UTF-8").to_owned()
        };
        let made = |name: &str| {
            let made = rcgen::generate_simple_self_signed([name.to_owned()]).expect("a certificate");
            let certificate = write(&format!("{name}.crt"), &made.cert.pem());
            (certificate, write(&format!("{name}.key"), &made.signing_key.serialize_pem()))
        };
        let (certificate, key) = made("a");
        let (_, other) = made("b");
        let rules = write("access.toml", "[[identity]]\nname = \"a b\"\n");
        let empty = write("empty", "");
        let problems = load_all(
            "",
            &[],
            &[
                ("grpc.tls.cert_file", &certificate),
                ("grpc.tls.key_file", &other),
                ("grpc.tls.client_ca_file", &empty),
                ("grpc.tls.client_crl_file", &key),
                ("nodes.tls.cert_file", &empty),
                ("nodes.tls.key_file", "/nonexistent/key"),
                ("nodes.tls.ca_file", &key),
                ("tracing.otlp_endpoint", "https://a:1"),
                ("tracing.ca_file", &empty),
                ("access.file", &rules),
            ],
        )
        .expect_err("wrong");
        for (setting, rule) in [
            ("grpc.tls.key_file", "must be the key of the certificate"),
            ("grpc.tls.client_ca_file", "must have a certificate"),
            ("grpc.tls.client_crl_file", "must have a list in PEM"),
            ("nodes.tls.cert_file", "must have a certificate"),
            ("nodes.tls.key_file", "can't read this file"),
            ("nodes.tls.ca_file", "must have a certificate"),
            ("tracing.ca_file", "must have a certificate"),
            ("access.file", "name must have"),
            ("access.file", "must have token_sha256"),
        ] {
            let found = problems.iter().filter(|line| line.starts_with(setting) && line.contains(rule));
            assert_eq!(found.count(), 1, "{setting} {rule}: {problems:#?}");
        }
        assert_eq!(problems.len(), 9, "{problems:#?}");
        let good = [
            ("grpc.tls.cert_file", &*certificate),
            ("grpc.tls.key_file", &key),
            ("grpc.listen", "0.0.0.0:1"),
            ("access.allow_anyone", "true"),
        ];
        load_all("", &[], &good).expect("good");
    }

    #[test]
    fn missing_files_are_reported() {
        let settings = [
            "nodes.password_file",
            "nodes.tls.ca_file",
            "nodes.tls.cert_file",
            "nodes.tls.key_file",
            "grpc.tls.cert_file",
            "grpc.tls.key_file",
            "grpc.tls.client_ca_file",
            "grpc.tls.client_crl_file",
            "tracing.ca_file",
            "access.file",
        ];
        for setting in settings {
            let missing = load_all("", &[], &[(setting, "/nonexistent/x")]).expect_err("missing");
            let expected = format!("{setting} = \"/nonexistent/x\": can't read this file");
            assert!(missing.iter().any(|line| line.starts_with(&expected)), "{missing:?}");
        }
    }

    #[test]
    fn only_dev_on_loopback_has_buttons_by_default() {
        let has_buttons = |nodes, settings: &[(&str, &str)]| {
            let flag = |&(setting, value): &(&str, &str)| Flag {
                flag: "--set".into(),
                setting: setting.into(),
                value: value.into(),
            };
            super::load(&Sources { flags: settings.iter().map(flag).collect(), ..Sources::default() }, nodes)
                .unwrap()
                .http
                .actions
        };
        assert!(has_buttons(NodesFrom::Embedded, &[]));
        assert!(!has_buttons(NodesFrom::Embedded, &[("http.actions", "false")]));
        assert!(!has_buttons(
            NodesFrom::Embedded,
            &[("http.listen", "0.0.0.0:7481"), ("http.allow_remote", "true")]
        ));
        assert!(!has_buttons(NodesFrom::Addresses, &[("nodes.addresses", "redis://a")]));
    }
}
