//! Each file that majorityd reads gives the same result in every form that editors and shells save.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use harness::certificates::Authority;
use harness::in_process::{InProcess, told};
use majorityd::config::validate::NodesFrom;
use majorityd::config::{ClientAuth, Settings, Sources, load};
use majorityd::security::access::bearer;
use serde_json::Value;

use super::daemon;

/// Not ASCII. In UTF-16, one letter has the byte of an LF, and one needs two units.
const TEXT: &str = "größe-上-🔒";

#[derive(Clone, Copy, Debug)]
enum Encoding {
    Utf8,
    Utf8WithMark,
    Utf16Le,
    Utf16Be,
}

#[derive(Clone, Copy, Debug)]
struct Form {
    encoding: Encoding,
    line_end: &'static str,
    has_last_end: bool,
}

const CLEAN: Form = Form { encoding: Encoding::Utf8, line_end: "\n", has_last_end: true };

const FORMS: [Form; 9] = [
    CLEAN,
    Form { line_end: "\r\n", ..CLEAN },
    Form { line_end: "\r", ..CLEAN },
    Form { has_last_end: false, ..CLEAN },
    Form { encoding: Encoding::Utf8WithMark, ..CLEAN },
    Form { encoding: Encoding::Utf16Be, ..CLEAN },
    // Notepad.
    Form { encoding: Encoding::Utf8WithMark, line_end: "\r\n", has_last_end: false },
    Form { encoding: Encoding::Utf16Le, line_end: "\r\n", has_last_end: false },
    // `>` in Windows PowerShell.
    Form { encoding: Encoding::Utf16Le, line_end: "\r\n", has_last_end: true },
];

impl Form {
    fn of(self, text: &str) -> Vec<u8> {
        let lines: Vec<_> = text.lines().collect();
        let text = lines.join(self.line_end) + if self.has_last_end { self.line_end } else { "" };
        let marked = format!("\u{feff}{text}");
        match self.encoding {
            Encoding::Utf8 => text.into(),
            Encoding::Utf8WithMark => marked.into(),
            Encoding::Utf16Le => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            Encoding::Utf16Be => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        }
    }

    /// Returns the path.
    fn save(self, folder: &Path, name: &str, text: &str) -> String {
        let path = folder.join(name);
        fs::write(&path, self.of(text)).unwrap();
        path.to_str().unwrap().to_owned()
    }

    /// The output of a command, which has to succeed.
    fn run(self, command: &mut Command) -> String {
        let (code, out, err) = told(command.output().unwrap());
        assert_eq!(code, 0, "{self:?}: {command:?}: {err}");
        out
    }
}

fn value_of(daemon: &InProcess, key: &str) -> Vec<u8> {
    daemon.command(&["kv", "get", key, "--raw"]).output().unwrap().stdout
}

#[test]
fn lines_become_the_same_items() {
    let daemon = daemon();
    let folder = tempfile::tempdir().unwrap();
    let lines = [TEXT, "", " a\tb ", "last"];
    for (number, form) in FORMS.into_iter().enumerate() {
        let queue = format!("q{number}");
        let file = File::open(form.save(folder.path(), "lines", &lines.join("\n"))).unwrap();
        let ids = form.run(daemon.command(&["queue", "put", &queue, "--lines"]).stdin(file));
        let backup = form.run(&mut daemon.command(&["export", "--prefix", &queue]));
        let records: Vec<Value> = backup.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let text_of = |id| &records.iter().find(|record| record["item"]["id"] == id).unwrap()["item"]["text"];
        assert_eq!(ids.lines().map(text_of).collect::<Vec<_>>(), lines, "{form:?}");
    }
}

#[test]
fn values_keep_their_bytes() {
    let daemon = daemon();
    let folder = tempfile::tempdir().unwrap();
    for form in FORMS {
        let file = File::open(form.save(folder.path(), "value", "a\nb")).unwrap();
        form.run(daemon.command(&["kv", "set", "key", "-"]).stdin(file));
        assert_eq!(value_of(&daemon, "key"), form.of("a\nb"), "{form:?}");
    }
}

#[test]
fn backup_passes_its_checksum() {
    let daemon = daemon();
    let folder = tempfile::tempdir().unwrap();
    CLEAN.run(&mut daemon.command(&["kv", "set", "key", TEXT]));
    let backup = CLEAN.run(&mut daemon.command(&["export"]));
    for form in FORMS {
        form.run(&mut daemon.command(&["kv", "del", "key"]));
        form.run(&mut daemon.command(&["import", &form.save(folder.path(), "backup", &backup)]));
        assert_eq!(value_of(&daemon, "key"), TEXT.as_bytes(), "{form:?}");
    }
}

#[test]
fn error_in_a_backup_names_file_and_line() {
    let daemon = daemon();
    let folder = tempfile::tempdir().unwrap();
    for form in FORMS {
        let file = form.save(folder.path(), "backup", "{\"backup\":{\"format\":1}}\n\n{\"key\":7}");
        let (code, _, err) = told(daemon.command(&["import", &file]).output().unwrap());
        assert!(code == 1 && err.contains(&format!("{file:?}: line 3: `key` must be")), "{form:?}: {err}");
    }
}

#[test]
fn json_body_sets_the_same_value() {
    let daemon = daemon();
    for (number, form) in FORMS.into_iter().enumerate() {
        let key = format!("key{number}");
        let body = form.of(&format!("{{\n  \"key\": \"{key}\",\n  \"text\": \"{TEXT}\"\n}}"));
        let head = format!(
            "POST /majority.v1.KvService/Set HTTP/1.1\r\ncontent-type: application/json\r\n\
             connection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let mut connection = TcpStream::connect(daemon.address).unwrap();
        connection.write_all(&[head.into_bytes(), body].concat()).unwrap();
        let mut answer = String::new();
        connection.read_to_string(&mut answer).unwrap();
        assert_eq!(value_of(&daemon, &key), TEXT.as_bytes(), "{form:?}: {answer}");
    }
}

#[test]
fn configuration_and_password_are_the_same() {
    let folder = tempfile::tempdir().unwrap();
    for form in FORMS {
        let password = form.save(folder.path(), "password", TEXT);
        let text = format!("[nodes]\n# {TEXT}\npassword_file = {password:?}\n\n[locks]\nttl_max = \"2m\"");
        let file = form.save(folder.path(), "majorityd.toml", &text);
        let sources = Sources { file: Some(file.into()), ..Sources::default() };
        let settings =
            load(&sources, NodesFrom::Embedded).unwrap_or_else(|wrong| panic!("{form:?}: {wrong}"));
        assert_eq!(settings.nodes.password.unwrap().expose(), TEXT, "{form:?}");
        assert_eq!(settings.locks.ttl_max, Duration::from_secs(120), "{form:?}");
    }
}

#[test]
fn certificates_rules_and_token_give_the_same_access() {
    const TOKEN: &str = "mjd_hunter2";
    let [ours, clients, others] = ["ours", "clients", "others"].map(Authority::new);
    let server = ours.server();
    let [valid, revoked] = [1, 2].map(|number| clients.numbered_client(&["ops.example"], number));
    let rules = format!(
        "# {TEXT}\n[[identity]]\nname = \"ops\"\ncertificates = [\"ops.example\"]\ntoken_sha256 = [\"{}\"]\n\
         grants = [{{ services = [\"cluster\"], rights = [\"read\"] }}]",
        bearer::hash_text(&bearer::hash(TOKEN))
    );
    for form in FORMS {
        let folder = tempfile::tempdir().unwrap();
        let save = |name, text: &str| form.save(folder.path(), name, text);
        let mut settings = Settings::default();
        let tls = &mut settings.grpc.tls;
        tls.cert_file = Some(save("server.crt", &server.certificate).into());
        tls.key_file = Some(save("server.key", &server.key).into());
        // The last section of each file decides.
        tls.client_ca_file = Some(save("clients.crt", &(others.pem.clone() + &clients.pem)).into());
        let lists = others.revoking(&[]) + &clients.revoking(&[]) + &clients.revoking(&[2]);
        tls.client_crl_file = Some(save("clients.crl", &lists).into());
        tls.client_auth = ClientAuth::Optional;
        settings.access.file = Some(save("access.toml", &rules).into());
        let daemon = InProcess::embedded(&settings);

        let trusted = save("ours.crt", &(others.pem.clone() + &ours.pem));
        let status = |flags: &[&str]| {
            let mut command = daemon.command(&["cluster", "ls", "--tls-ca", &trusted]);
            command.args(flags).env("MAJORITYD_ENDPOINT", format!("https://{}", daemon.address));
            told(command.output().unwrap())
        };
        let (code, _, err) = status(&["--token-file", &save("token", TOKEN)]);
        assert_eq!(code, 0, "{form:?}: {err}");
        for (client, is_served) in [(&valid, true), (&revoked, false)] {
            let certificate = save("client.crt", &client.certificate);
            let (code, _, err) =
                status(&["--tls-cert", &certificate, "--tls-key", &save("client.key", &client.key)]);
            assert_eq!(code == 0, is_served, "{form:?}: {err}");
        }
    }
}
