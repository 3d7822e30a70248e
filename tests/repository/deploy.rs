//! The files in `deploy/`: daemons accept their settings, and scripts report missing tools.

use std::ffi::OsString;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;

use clap::Parser as _;
use majorityd::cli::Cli;
use majorityd::config::validate::NodesFrom;
use majorityd::config::{Settings, Sources, load};

fn path_of(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(file)
}

fn settings(file: Option<&str>, environment: Vec<(OsString, OsString)>) -> Settings {
    let sources = Sources { file: file.map(path_of), environment, flags: Vec::new() };
    load(&sources, NodesFrom::Addresses).unwrap_or_else(|problems| panic!("{problems:?}"))
}

/// Settings from an environment, with generated files where Secrets would be mounted.
fn settings_with_secrets(file: Option<&str>, mut environment: Vec<(OsString, OsString)>) -> Settings {
    let folder = tempfile::tempdir().unwrap();
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    for (_, value) in &mut environment {
        let path = PathBuf::from(&*value);
        if !path.starts_with("/etc") {
            continue;
        }
        let content = match path.extension().and_then(|extension| extension.to_str()) {
            Some("key") => made.signing_key.serialize_pem(),
            Some("crt") => made.cert.pem(),
            Some("toml") => "# No identities.\n".to_owned(),
            _ => "password".to_owned(),
        };
        let place = folder.path().join(path.file_name().unwrap());
        fs::write(&place, content).unwrap();
        *value = place.into();
    }
    settings(file, environment)
}

fn kubernetes_settings() -> Settings {
    let text = fs::read_to_string(path_of("deploy/kubernetes/majorityd.yaml")).unwrap();
    let lines: Vec<&str> = text.lines().map(str::trim).collect();
    let variable = |pair: &[&str]| {
        let name = pair[0].strip_prefix("- name: ").filter(|name| name.starts_with("MAJORITYD__"))?;
        let value = pair[1].strip_prefix("value: ")?;
        Some((name.into(), value.trim_matches('"').into()))
    };
    let environment: Vec<(OsString, OsString)> = lines.windows(2).filter_map(variable).collect();
    settings_with_secrets(Some("deploy/kubernetes/majorityd.toml"), environment)
}

#[test]
fn kubernetes_settings_are_valid() {
    let settings = kubernetes_settings();
    assert_eq!(settings.nodes.addresses.len(), 3);
    assert!(!settings.grpc.allow_plaintext && settings.grpc.tls.cert_file.is_some());
    assert!(!settings.access.allow_anyone && settings.access.file.is_some());
}

#[test]
fn compose_with_tls_settings_are_valid() {
    let environment: Vec<_> =
        compose("docker-compose.yml").into_iter().chain(compose("deploy/compose.tls.yml")).collect();
    assert_eq!(environment.len(), 5 + 3);
    let settings = settings_with_secrets(None, environment);
    assert!(!settings.grpc.allow_plaintext && settings.grpc.tls.cert_file.is_some());
}

#[test]
fn production_settings_found_no_cluster_by_themselves() {
    for settings in [settings(Some("deploy/majorityd.toml"), Vec::new()), kubernetes_settings()] {
        let cluster = &settings.cluster;
        assert!(cluster.founding == majorityd::config::FoundingPolicy::Manual && !cluster.bootstrap);
    }
}

/// The environment that a Compose file gives to daemons if the user sets no variable.
fn compose(file: &str) -> Vec<(OsString, OsString)> {
    let text = fs::read_to_string(path_of(file)).unwrap().replace("${MAJORITYD_BIND:-}", "");
    let lines = text.lines().map(|line| line.trim().trim_start_matches("- "));
    let pairs = lines.filter_map(|line| line.split_once('=').or_else(|| line.split_once(": ")));
    let ours = pairs.filter(|(name, _)| name.starts_with("MAJORITYD__"));
    // The default value in `${NAME:-value}`.
    let plain = |value: &str| value.rsplit(":-").next().unwrap_or(value).trim_matches(['"', '}']).to_owned();
    ours.map(|(name, value)| (name.into(), plain(value).into())).collect()
}

#[test]
fn compose_settings_are_valid() {
    let environment = compose("docker-compose.yml");
    assert_eq!(environment.len(), 5);
    let settings = settings(None, environment);
    assert_eq!(settings.nodes.addresses.len(), 3);
    assert!(settings.cluster.bootstrap && settings.grpc.allow_plaintext && settings.access.allow_anyone);
}

/// Their time limits for stopping are shorter than the default of `healing.linger_max`.
#[test]
fn services_do_not_linger() {
    for (file, line) in [
        ("deploy/systemd/majorityd.service", "Environment=MAJORITYD_DEFAULT_LINGER_MAX=0s"),
        ("docker-compose.yml", "    - MAJORITYD_DEFAULT_LINGER_MAX=0s"),
    ] {
        let text = fs::read_to_string(path_of(file)).unwrap();
        assert!(text.lines().any(|found| found == line), "{file} lacks the line {line:?}");
    }
}

#[test]
fn image_and_unit_run_commands_that_exist() {
    let image = fs::read_to_string(path_of("deploy/Dockerfile")).unwrap();
    let health_check = image.split("CMD ").last().unwrap().trim();
    let health_check: Vec<String> = serde_json::from_str(health_check).unwrap();

    let unit = fs::read_to_string(path_of("deploy/systemd/majorityd.service")).unwrap();
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    let start = start.split(' ').map(str::to_owned).collect();

    for command in [health_check, start] {
        assert!(Cli::try_parse_from(&command).is_ok(), "{command:?}");
    }
}

#[test]
fn stand_in_images_reports_missing_debootstrap() {
    // A search path with a Docker without images, and without debootstrap.
    let tools = tempfile::tempdir().unwrap();
    for (name, program) in [("docker", "false"), ("bash", "bash"), ("mktemp", "mktemp"), ("rm", "rm")] {
        symlink(PathBuf::from("/bin").join(program), tools.path().join(name)).unwrap();
    }
    let script = path_of("tests/deploy/stand-in-images");
    let output = Command::new(script).env("PATH", tools.path()).output().unwrap();
    let reported = String::from_utf8(output.stderr).unwrap();
    assert!(!output.status.success() && reported.contains("apt-get install debootstrap"), "{reported}");
    assert_eq!(reported.lines().count(), 1, "{reported}");
}

#[test]
fn package_reports_missing_tools() {
    let tools = tempfile::tempdir().unwrap();
    for (name, program) in [("bash", "bash"), ("dirname", "dirname"), ("uname", "uname"), ("rustc", "false")]
    {
        symlink(PathBuf::from("/bin").join(program), tools.path().join(name)).unwrap();
    }
    let output = Command::new(path_of("deploy/package")).env("PATH", tools.path()).output().unwrap();
    let reported = String::from_utf8(output.stderr).unwrap();
    let commands: Vec<&str> = reported.lines().skip(1).collect();
    assert!(!output.status.success(), "{reported}");
    assert_eq!(commands.len(), 7, "{reported}");
    assert!(commands[0].contains("install Rust"), "{reported}");
    assert!(commands[1] == "apt-get install musl-tools" && commands[2].starts_with("rustup target add"));
}

/// Cargo.toml has the version. These files can't read it from there.
#[test]
fn version_is_the_same_everywhere() {
    let version = env!("CARGO_PKG_VERSION");
    for (file, line) in [
        ("clients/python/pyproject.toml", format!("version = \"{version}\"")),
        ("deploy/helm/majorityd/Chart.yaml", format!("version: {version}")),
        ("deploy/helm/majorityd/Chart.yaml", format!("appVersion: {version}")),
        ("deploy/helm/majorityd/charts/majorityd-sidecar/Chart.yaml", format!("version: {version}")),
        ("deploy/helm/example/values.yaml", format!("  image: majorityd:{version}")),
        ("deploy/kubernetes/kustomization.yaml", format!("    newTag: {version}")),
        ("docs/CHANGELOG.md", format!("## {version}")),
    ] {
        let text = std::fs::read_to_string(path_of(file)).unwrap();
        assert!(text.lines().any(|found| found == line), "{file} lacks the line {line:?}");
    }
}
