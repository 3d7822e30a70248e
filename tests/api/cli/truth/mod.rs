//! Success means that all of it has happened. `table.rs` checks that for every command, method and function of the
//! Rust client. This file runs the table.

mod causes;
mod table;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use clap::CommandFactory as _;
use futures::future::LocalBoxFuture;
use harness::in_process::InProcess;
use majorityd::cli::Cli;
use majorityd::client::Client;
use majorityd::grpc::methods;
use majorityd::types::limits;
use serde_json::{Value, json};
use tempfile::TempDir;

use self::table::TABLE;
use super::{daemon, no_daemon, runtime};

/// One more than the page that commands ask for.
const MANY: usize = limits::PAGE_SIZE_MAX + 1;
const MANY_QUEUES: usize = limits::PAGE_SIZE_DEFAULT + 1;
const MANY_SCHEDULES: usize = limits::SCHEDULES_PAGE_SIZE_MAX + 1;

/// A script runs in `sh -e`, where `m` is the binary.
#[derive(Clone, Copy, Debug)]
enum Check {
    /// The script ends with this exit code, and prints this text.
    Ends(&'static str, i32, &'static str),
    /// The script, whose last command prints, fails if stdout is full.
    Prints(&'static str),
    /// The command fails if no daemon answers.
    Calls(&'static str),
    /// The script prints exactly these bytes.
    Exact(&'static str, &'static [u8]),
    /// The command prints this many names with `many`, as text and as JSON.
    Lists(&'static str, usize),
    /// The method answers this request with this HTTP status, and this text. A stream has its error in the text.
    Answers(&'static str, u16, &'static str),
    /// The pages for this request have this many entries in this field.
    Pages(&'static str, &'static str, usize),
    /// The function's result, in its debug form, has this text.
    Returns(fn(Client) -> LocalBoxFuture<'static, String>, &'static str),
    /// The function fails if no daemon answers.
    Fails(fn(Client) -> LocalBoxFuture<'static, String>),
    /// It has no result of its own, but passes on those of this row.
    Like(&'static str),
}

#[test]
fn every_command_method_and_function_has_a_row() {
    let rows: BTreeSet<_> =
        TABLE.iter().filter(|(_, checks)| !checks.is_empty()).map(|row| row.0.to_owned()).collect();
    let methods = methods::all().filter_map(|method| method.path.strip_prefix("/majority.v1."));
    let mut all: BTreeSet<_> = methods.map(str::to_owned).collect();
    add_commands(&Cli::command(), "", &mut all);
    add_functions(&Path::new(env!("CARGO_MANIFEST_DIR")).join("clients/rust/src"), &mut all);
    let odd: Vec<_> = all.symmetric_difference(&rows).collect();
    assert!(odd.is_empty(), "add or remove these rows in truth/table.rs: {odd:?}");
}

fn add_commands(command: &clap::Command, path: &str, all: &mut BTreeSet<String>) {
    for below in command.get_subcommands() {
        add_commands(below, format!("{path} {}", below.get_name()).trim_start(), all);
    }
    if !command.has_subcommands() {
        all.insert(path.to_owned());
    }
}

/// The functions that call a daemon.
fn add_functions(path: &Path, all: &mut BTreeSet<String>) {
    if let Ok(entries) = path.read_dir() {
        return entries.for_each(|entry| add_functions(&entry.unwrap().path(), all));
    }
    let mut owner = None;
    for line in std::fs::read_to_string(path).unwrap().lines() {
        let name = |rest: &str| rest.split([' ', '<', '(']).next().unwrap().to_owned();
        if let Some(rest) = line.strip_prefix("impl") {
            owner = Some(name(rest.trim_start()))
                .filter(|name| ["Client", "Lock", "WorkerBuilder"].contains(&&**name));
        } else if let (Some(owner), Some(rest)) = (&owner, line.strip_prefix("    pub async fn ")) {
            all.insert(format!("{owner}::{}", name(rest)));
        }
    }
}

#[test]
fn success_means_that_all_has_happened() {
    let stage = Stage::new();
    let kept = stage.kept();
    // Most checks wait for a process, so a few run side by side. Each row has names of its own.
    let rows = parking_lot::Mutex::new(TABLE.iter());
    let problems = parking_lot::Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while let Some((subject, checks)) = { rows.lock().next() } {
                    for check in *checks {
                        if let Err(found) = stage.check(subject, *check) {
                            problems.lock().push(format!("{subject}: {check:?}\n  {found:.600}"));
                        }
                    }
                }
            });
        }
    });
    assert!(problems.lock().is_empty(), "{}", problems.lock().join("\n"));
    assert_eq!(stage.kept(), kept, "a call with an empty argument has changed data");
}

struct Stage {
    daemon: InProcess,
    folder: TempDir,
}

impl Stage {
    /// Has more than a page of things of each kind, and things with the name `kept`, which no row may change.
    fn new() -> Self {
        let stage = Self { daemon: daemon(), folder: TempDir::new().unwrap() };
        let names: Vec<_> = (0..MANY).map(|number| format!("many/{number}")).collect();
        let call = |method, request: Value| {
            let (status, answer) = stage.post(method, &request.to_string());
            assert_eq!(status, 200, "{method}: {answer:.600}");
            answer
        };
        for names in names.chunks(500) {
            let each = |entry: fn(&String) -> Value| Value::from_iter(names.iter().map(entry));
            call("KvService/BatchSet", json!({"items": each(|key| json!({"key": key, "text": ""}))}));
            for queue in ["ready", "dead"] {
                call(
                    "QueueService/Put",
                    json!({"queue": queue, "items": each(|id| json!({"id": id, "text": ""}))}),
                );
            }
        }
        for name in &names[..MANY_QUEUES] {
            call("QueueService/ConfigureQueue", json!({"queue": name, "maxAttempts": 3}));
        }
        for names in names.chunks(limits::LOCKS_TOGETHER_MAX) {
            call("LockService/AcquireAll", json!({"names": names, "ttl": "300s"}));
        }
        for name in &names[..MANY_SCHEDULES] {
            let schedule = json!({"name": name, "queue": "s", "cron": "0 0 29 2 *", "item": {"text": ""}});
            call("ScheduleService/PutSchedule", schedule);
        }
        let mut dead = 0;
        while dead < MANY {
            let answer =
                call("QueueService/Reserve", json!({"queue": "dead", "maxItems": 500, "leaseTtl": "300s"}));
            let answer: Value = serde_json::from_str(&answer).unwrap();
            let nack = |item: &Value| json!({"id": item["id"], "leaseId": item["leaseId"], "dead": true});
            let nacks: Vec<_> = answer["items"].as_array().unwrap().iter().map(nack).collect();
            dead += nacks.len();
            call("QueueService/Nack", json!({"queue": "dead", "items": nacks}));
        }
        call("LockService/Acquire", json!({"name": "kept", "owner": "alice", "ttl": "300s"}));
        let script = "m kv set kept 1; m schedule put kept --queue kept --cron '0 0 29 2 *'
            m queue put kept x --id dead; m queue nack kept dead $(lease kept) --dead --reason why
            m queue put kept x --id ready; m queue configure full --max-items 1; m queue put full x --id first";
        assert!(stage.script(script).status().unwrap().success());
        stage
    }

    fn kept(&self) -> Vec<u8> {
        let script = "m kv get kept; m schedule ls kept; m queue items kept; m queue dead kept
            m lock get kept | grep token";
        self.script(script).output().unwrap().stdout
    }

    fn script(&self, script: &str) -> Command {
        let functions = r#"m() { "$BINARY" "$@"; }
            lease() { m queue reserve "$1" --ttl 5m | sed -n 's/^lease id: *//p'; }"#;
        let mut command = Command::new("sh");
        command.arg("-ec").arg(format!("{functions}\n{script}")).current_dir(&self.folder);
        command.env_clear().env("PATH", std::env::var_os("PATH").unwrap()).env("HOME", self.folder.path());
        command.env("BINARY", harness::majorityd().get_program()).env("NO_SERVER", super::no_server());
        command.env("MAJORITYD_ENDPOINT", format!("http://{}", self.daemon.address));
        command.stdin(std::process::Stdio::null()).stdout(std::process::Stdio::piped());
        command
    }

    /// The HTTP status and the body.
    fn post(&self, method: &str, request: &str) -> (u16, String) {
        let path = format!("/majority.v1.{method}");
        let streams = methods::all().any(|method| method.path == path && method.server_streams);
        let (kind, body) = if streams {
            ("connect+json", harness::raw_http2::message(request.as_bytes()).to_vec())
        } else {
            ("json", request.into())
        };
        let head = format!(
            "POST {path} HTTP/1.1\r\nconnection: close\r\nconnect-timeout-ms: 60000\r\n\
             content-type: application/{kind}\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        let mut connection = TcpStream::connect(self.daemon.address).unwrap();
        connection.write_all(&[head.as_bytes(), &body].concat()).unwrap();
        let mut answer = Vec::new();
        connection.read_to_end(&mut answer).unwrap();
        let answer = String::from_utf8_lossy(&answer);
        (answer[9..12].parse().unwrap(), answer.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    /// The error says what has happened instead.
    fn check(&self, subject: &str, check: Check) -> Result<(), String> {
        let require = |holds: bool, found: String| if holds { Ok(()) } else { Err(found) };
        let run = |command: &mut Command, holds: &dyn Fn(i32, &str) -> bool| {
            let output = command.output().unwrap();
            let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
            require(holds(output.status.code().unwrap(), &text), format!("{}: {text}", output.status))
        };
        let result_of = |function: fn(_) -> LocalBoxFuture<'static, String>, endpoint: String| {
            runtime().block_on(async { function(Client::new([endpoint]).unwrap()).await })
        };
        match check {
            Check::Ends(script, code, part) => {
                run(&mut self.script(script), &|found, text| found == code && text.contains(part))
            }
            Check::Prints(script) => {
                let full = File::options().write(true).open("/dev/full").unwrap();
                let script = script.rsplit_once("; ").map_or(script.to_owned(), |(before, last)| {
                    format!("{{ {before}; }} >/dev/null; {last}")
                });
                run(self.script(&script).stdout(full), &|code, text| {
                    code != 0 && text.contains("No space left")
                })
            }
            Check::Calls(script) => {
                run(self.script(script).env("MAJORITYD_ENDPOINT", no_daemon()), &|code, text| {
                    code != 0 && text.contains("Connection refused")
                })
            }
            Check::Exact(script, bytes) => {
                let output = self.script(script).output().unwrap();
                require(output.status.success() && output.stdout == bytes, format!("{output:?}"))
            }
            Check::Lists(script, count) => ["text", "json"].into_iter().try_for_each(|form| {
                run(&mut self.script(&format!("{script} --output {form}")), &|code, text| {
                    code == 0 && text.matches("many/").count() == count
                })
            }),
            Check::Answers(request, status, part) => {
                let (found, answer) = self.post(subject, request);
                require(found == status && answer.contains(part), format!("{found}: {answer}"))
            }
            Check::Pages(request, field, expected) => {
                let mut request: Value = serde_json::from_str(request).unwrap();
                let mut count = 0;
                while request["pageToken"] != "" {
                    let (status, answer) = self.post(subject, &request.to_string());
                    require(status == 200, answer.clone())?;
                    let mut page: Value = serde_json::from_str(&answer).unwrap();
                    count += page[field].as_array().unwrap().len();
                    request["pageToken"] = page["nextPageToken"].take();
                }
                require(count == expected, format!("{count} entries"))
            }
            Check::Returns(function, part) => {
                let result = result_of(function, format!("http://{}", self.daemon.address));
                require(result.contains(part), result)
            }
            Check::Fails(function) => {
                let result = result_of(function, no_daemon().to_owned());
                require(result.starts_with("Err("), result)
            }
            Check::Like(other) => require(TABLE.iter().any(|row| row.0 == other), "no such row".to_owned()),
        }
    }
}
