//! TLS, client certificates and tokens on the command line: runs the binary against a daemon with
//! access rules in the test's process.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use harness::certificates::Authority;
use harness::in_process::{InProcess, told};
use majorityd::config::{ClientAuth, Settings};
use majorityd::security::access::bearer;
use tempfile::TempDir;

use super::majorityd;

const TOKEN: &str = "mjd_hunter2";

struct Stage {
    daemon: InProcess,
    folder: TempDir,
}

impl Stage {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let at = |name: &str| folder.path().join(name);
        let ours = Authority::new("ours");
        let clients = Authority::new("clients");
        let others = Authority::new("others");
        let mut settings = Settings::default();
        let (certificate, key) = ours.server().write(folder.path(), "server");
        (settings.grpc.tls.cert_file, settings.grpc.tls.key_file) = (Some(certificate), Some(key));
        (settings.grpc.tls.client_ca_file, settings.grpc.tls.client_auth) =
            (Some(at("clients.crt")), ClientAuth::Optional);
        settings.access.file = Some(at("access.toml"));
        for (name, text) in [
            ("ours.crt", &ours.pem),
            ("clients.crt", &clients.pem),
            ("others.crt", &others.pem),
            ("token", &format!("{TOKEN}\n")),
            ("wrong", &"mjd_somebody".to_owned()),
            ("empty", &"\n".to_owned()),
        ] {
            std::fs::write(at(name), text).unwrap();
        }
        clients.client(&["ops.example"]).write(folder.path(), "ops");
        let rules = format!(
            "[[identity]]\nname = \"billing\"\ntoken_sha256 = [\"{}\"]\n\
             grants = [{{ services = [\"keys\", \"locks\"], prefixes = [\"billing/\"], rights = [\"read\", \"use\"] }}]\n\
             [[identity]]\nname = \"ops\"\ncertificates = [\"ops.example\"]\n\
             grants = [{{ services = [\"cluster\"], rights = [\"read\"] }}]\n",
            bearer::hash_text(&bearer::hash(TOKEN))
        );
        std::fs::write(at("access.toml"), rules).unwrap();
        Self { daemon: InProcess::embedded(&settings), folder }
    }

    fn command(&self, scheme: &str, arguments: &[&str], files: &[(&str, &str)]) -> Command {
        let mut command = self.daemon.command(arguments);
        command.env("MAJORITYD_ENDPOINT", format!("{scheme}://{}", self.daemon.address));
        for (variable, name) in files {
            command.env(variable, self.folder.path().join(name));
        }
        command
    }

    /// Passes files in environment variables, as a deployment does.
    fn run(&self, arguments: &[&str], files: &[(&str, &str)]) -> (i32, String, String) {
        told(self.command("https", arguments, files).output().unwrap())
    }
}

const TRUST: (&str, &str) = ("MAJORITYD_TLS_CA", "ours.crt");

#[test]
fn token_file_and_client_certificate_authenticate() {
    let stage = Stage::new();
    let with_token = [TRUST, ("MAJORITYD_TOKEN_FILE", "token")];
    let set = stage.run(&["kv", "set", "billing/a", "1"], &with_token);
    assert_eq!(set.0, 0, "{set:?}");
    let (code, out, _) = stage.run(&["kv", "get", "billing/a"], &with_token);
    assert_eq!((code, out.trim()), (0, "1"));
    let held = stage.run(&["lock", "billing/l", "--", "true"], &with_token);
    assert_eq!(held.0, 0, "{held:?}");
    // The token itself can be in the environment.
    let mut command = stage.command("https", &["kv", "get", "billing/a"], &[TRUST]);
    assert_eq!(told(command.env("MAJORITYD_TOKEN", TOKEN).output().unwrap()).0, 0);
    let shown = [TRUST, ("MAJORITYD_TLS_CERT", "ops.crt"), ("MAJORITYD_TLS_KEY", "ops.key")];
    let status = stage.run(&["status"], &shown);
    assert_eq!(status.0, 0, "{status:?}");
    // Flags work too.
    let path = |name: &str| stage.folder.path().join(name).to_str().unwrap().to_owned();
    let flags = ["kv", "get", "billing/a", "--tls-ca", &path("ours.crt"), "--token-file", &path("token")];
    assert_eq!(stage.run(&flags, &[]).0, 0);
}

#[test]
fn refusals_have_advice_but_never_the_token() {
    let stage = Stage::new();
    let get = &["kv", "get", "billing/a"][..];
    let token = ("MAJORITYD_TOKEN_FILE", "token");
    for (arguments, files, exit, expected) in [
        (get, &[TRUST][..], 1, &["NO_CREDENTIALS", "--token-file"][..]),
        (get, &[TRUST, ("MAJORITYD_TOKEN_FILE", "wrong")], 1, &["UNKNOWN_CREDENTIALS", "access.file"]),
        (
            &["kv", "get", "orders"],
            &[TRUST, token],
            1,
            &["ACCESS_DENIED", "billing lacks the permission", "\"orders\""],
        ),
        (&["lock", "ls"], &[TRUST, token], 1, &["ACCESS_DENIED", "all names with the prefix \"\""]),
        (&["status"], &[TRUST, token], 1, &["ACCESS_DENIED", "read for cluster"]),
        (get, &[("MAJORITYD_TLS_CA", "others.crt"), token], 69, &["UnknownIssuer", "--tls-ca"]),
        (get, &[("MAJORITYD_TLS_CA", "token"), token], 64, &["must have a certificate in PEM"]),
        (get, &[("MAJORITYD_TLS_CA", "missing"), token], 64, &["can't read", "missing"]),
        (get, &[TRUST, ("MAJORITYD_TOKEN_FILE", "missing")], 64, &["can't read the token file"]),
        (get, &[TRUST, ("MAJORITYD_TOKEN_FILE", "empty")], 64, &["one line"]),
        (get, &[TRUST, ("MAJORITYD_TLS_CERT", "ops.crt")], 64, &["--tls-cert needs --tls-key"]),
        (
            get,
            &[TRUST, ("MAJORITYD_TLS_CERT", "ops.crt"), ("MAJORITYD_TLS_KEY", "server.key")],
            64,
            &["server.key must be the key of the certificate"],
        ),
    ] {
        let (code, out, err) = stage.run(arguments, files);
        assert_eq!(code, exit, "{arguments:?} {files:?}: {err}");
        for part in expected {
            assert!(err.contains(part), "{part}: {err}");
        }
        assert!(!format!("{out}{err}").contains("hunter2") && !err.contains("mjd_somebody"), "{err}");
    }
}

#[test]
fn plaintext_call_to_a_tls_port_has_advice() {
    let stage = Stage::new();
    let (code, _, err) = told(stage.command("http", &["kv", "get", "billing/a"], &[]).output().unwrap());
    assert_eq!(code, 69, "{err}");
    assert!(err.contains("https://"), "{err}");
    let (code, _, err) = told(stage.command("http", &["kv", "get", "billing/a"], &[TRUST]).output().unwrap());
    assert_eq!(code, 64, "{err}");
    assert!(err.contains("is not encrypted"), "{err}");
}

fn majorityd_token(arguments: &[&str]) -> (i32, String, String) {
    told(majorityd(&[&["token"], arguments].concat()).output().unwrap())
}

/// The line of a token, as a file of rules has it.
fn line_of(token: &str) -> String {
    format!("token_sha256 = [\"{}\"]", bearer::hash_text(&bearer::hash(token)))
}

#[test]
fn token_prints_the_token_and_its_configuration_line() {
    let (code, out, err) = majorityd_token(&[]);
    assert_eq!((code, err.as_str()), (0, ""));
    let [token, line] = out.lines().collect::<Vec<_>>()[..] else { panic!("{out}") };
    assert!(token.starts_with("mjd_") && token.len() == 47, "{token}");
    assert_eq!(line, line_of(token));
    assert_ne!(majorityd_token(&[]).1, out);
}

#[test]
fn token_file_is_private_and_never_overwritten() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("token");
    let path = file.to_str().unwrap();
    let (code, out, _) = majorityd_token(&["--write", path]);
    let token = std::fs::read_to_string(&file).unwrap();
    assert_eq!((code, out.trim()), (0, line_of(token.trim()).as_str()));
    assert_eq!(Path::new(path).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    // An existing file is not overwritten.
    let (code, _, err) = majorityd_token(&["--write", path]);
    assert!(code == 1 && err.contains(path), "{err}");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), token);
    assert_eq!(majorityd_token(&["--hash", path]).1, out);
}

#[test]
fn import_without_the_right_stops_and_blames_no_line() {
    let stage = Stage::new();
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/data/backup-1fd34dd.jsonl");
    let (code, out, err) = stage.run(&["import", file], &[TRUST, ("MAJORITYD_TOKEN_FILE", "token")]);
    assert_eq!((code, out.as_str()), (1, "Records: 0 stored, 0 existed already, 0 expired.\n"), "{err}");
    assert_eq!(err.matches("ACCESS_DENIED").count(), 1, "{err}");
}

/// Linux connects 0.0.0.0 to this machine, but a client can't rely on that.
#[test]
fn secrets_are_not_sent_unencrypted_to_other_machines() {
    let daemon = InProcess::embedded(&Settings::default());
    let remote = daemon.address.to_string().replace("127.0.0.1", "0.0.0.0");
    let run = |arguments: &[&str], variables: &[(&str, &str)]| {
        let mut command = daemon.command(arguments);
        command.env("MAJORITYD_ENDPOINT", format!("{},{remote}", daemon.address));
        told(command.envs(variables.iter().copied()).output().unwrap())
    };
    let assert_refused = |arguments: &[&str], variables: &[(&str, &str)]| {
        let (code, _, errors) = run(arguments, variables);
        let parts = [remote.as_str(), "https://", "--allow-plaintext-token"];
        assert!(
            code == 64 && parts.iter().all(|part| errors.contains(part)),
            "{arguments:?}: {code}: {errors}"
        );
        assert!(!errors.contains(TOKEN), "{errors}");
    };
    let token = ("MAJORITYD_TOKEN", TOKEN);
    let set = ["kv", "set", "a", "1"];
    for arguments in
        [&set[..], &["status"], &["lock", "a", "--", "true"], &["queue", "work", "a", "--", "true"]]
    {
        assert_refused(arguments, &[token]);
    }
    assert_refused(&set, &[token, ("MAJORITYD_ALLOW_PLAINTEXT_TOKEN", "false")]);
    assert_refused(&["cluster", "add", "127.0.0.1:1", "--redis-password-file", "/dev/null"], &[]);

    assert_eq!(run(&set, &[]).0, 0, "a call without a token");
    assert_eq!(run(&set, &[token, ("MAJORITYD_ALLOW_PLAINTEXT_TOKEN", "true")]).0, 0);
    assert_eq!(run(&["kv", "set", "a", "1", "--allow-plaintext-token"], &[token]).0, 0);
}

#[test]
fn variable_with_single_underscores_stops_serve_and_check() {
    // A daemon that accepts its settings ends at once, because its port is taken.
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let listen = taken.local_addr().unwrap().to_string();
    let run = |name: &str, variables: &[&str]| {
        let mut command = harness::majorityd();
        command.args([name, "--listen", &listen, "--set", "nodes.addresses=/nonexistent/redis.sock"]);
        let (code, out, errors) =
            told(command.envs(variables.iter().map(|name| (name, TOKEN))).output().unwrap());
        (code, out + &errors)
    };
    for name in ["serve", "check"] {
        let (code, printed) = run(name, &["MAJORITYD_ACCESS_FILE"]);
        assert!(code == 2 && printed.contains("write MAJORITYD__ACCESS__FILE"), "{name}: {code}: {printed}");
        assert!(!printed.contains(TOKEN), "{printed}");
    }
    // Kubernetes sets the first ones for Services named majorityd and majorityd-grpc.
    let others =
        ["MAJORITYD_PORT", "MAJORITYD_GRPC_SERVICE_HOST", "MAJORITYD_GRPC_PORT_7480_TCP", "MAJORITYD_TOKEN"];
    let (code, printed) = run("serve", &others);
    assert!(code == 1 && printed.contains("can't listen"), "{code}: {printed}");
}
