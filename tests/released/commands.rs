//! Commands with their flags, exit codes and output.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{BufRead as _, BufReader};

use clap::{Arg, ArgAction, Command, CommandFactory as _};
use harness::in_process::{InProcess, told};
use majorityd::cli::Cli;
use majorityd::client::Client;
use majorityd::config::Settings;
use majorityd::proto::v1;
use serde_json::{Value, json};

use super::lists::{self, Section};

/// The arguments of each command, by its path. Of an argument, the first word is its name.
type Offer = BTreeMap<String, Vec<Vec<String>>>;

/// All commands of the current version, in the form of `lists/commands.txt`.
fn offered() -> BTreeSet<String> {
    fn list(command: &Command, path: &str, lines: &mut BTreeSet<String>) {
        for subcommand in command.get_subcommands().filter(|subcommand| subcommand.get_name() != "help") {
            let names = [subcommand.get_name()].into_iter().chain(subcommand.get_all_aliases());
            let path = format!("{path}{}", names.collect::<Vec<_>>().join("|"));
            lines.insert(path.clone());
            let is_inherited = |arg: &Arg| {
                command.get_arguments().any(|other| other.is_global_set() && other.get_id() == arg.get_id())
            };
            for arg in subcommand.get_arguments().filter(|arg| arg.get_id() != "help" && !is_inherited(arg)) {
                lines.insert(format!("{path}: {}", describe(arg)));
            }
            list(subcommand, &format!("{path} "), lines);
        }
    }
    let mut command = Cli::command();
    command.build();
    let mut lines = BTreeSet::new();
    list(&command, "", &mut lines);
    lines
}

fn describe(arg: &Arg) -> String {
    let mut words = vec![match (arg.get_long(), arg.get_index()) {
        (Some(long), _) => format!("--{long}"),
        (None, index) => format!("argument-{}", index.expect("it has a position")),
    }];
    words.extend(arg.get_short().map(|short| format!("-{short}")));
    words.extend(arg.get_all_aliases().into_iter().flatten().map(|alias| format!("--{alias}")));
    let has_value = arg.get_action().takes_values();
    let traits = [
        ("value", has_value && !arg.is_positional()),
        ("repeatable", matches!(arg.get_action(), ArgAction::Append)),
        ("required", arg.is_required_set()),
        ("global", arg.is_global_set()),
    ];
    words.extend(traits.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| (*name).to_owned()));
    if has_value {
        words.extend(arg.get_env().map(|name| format!("env:{}", name.display())));
        let defaults = arg.get_default_values().iter().filter(|value| !value.is_empty());
        words.extend(defaults.map(|value| format!("default:{}", value.display())));
        words.extend(arg.get_possible_values().iter().map(|value| format!("choice:{}", value.get_name())));
    }
    words.join(" ")
}

/// Makes a copy of each command for each of its names. Of two lines for one argument, the later counts.
fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Offer {
    let mut offer = Offer::new();
    for line in lines {
        let (command, arg) = line.split_once(": ").unwrap_or((line, ""));
        let (group, names) = command.rsplit_once(' ').unwrap_or(("", command));
        let words: Vec<String> = arg.split_whitespace().map(str::to_owned).collect();
        for name in names.split('|') {
            let args = offer.entry(format!("{group} {name}").trim_start().to_owned()).or_default();
            if let Some(name) = words.first() {
                args.retain(|earlier| earlier[0] != *name);
                args.push(words.clone());
            }
        }
    }
    // Global flags of a group also work after its commands. The map has each group before its commands.
    for path in offer.keys().cloned().collect::<Vec<_>>() {
        let of_group = path.rsplit_once(' ').and_then(|(group, _)| offer.get(group)).into_iter().flatten();
        let global: Vec<_> =
            of_group.filter(|arg| arg.iter().any(|word| word == "global")).cloned().collect();
        offer.entry(path).or_default().splice(..0, global);
    }
    offer
}

/// Lists flags of a release that are missing in `today`, and new required ones.
fn missing(released: &Offer, today: &Offer) -> Vec<String> {
    let mut missing = Vec::new();
    for (path, args) in released {
        let Some(found) = today.get(path) else {
            missing.push(path.clone());
            continue;
        };
        for arg in args {
            match found.iter().find(|found| found.contains(&arg[0])) {
                None => missing.push(format!("{path} {}", arg[0])),
                Some(found) => {
                    let lost = arg.iter().filter(|word| *word != "required" && !found.contains(word));
                    missing.extend(lost.map(|word| format!("{path} {}: {word}", arg[0])));
                }
            }
        }
        let is_required = |arg: &&Vec<String>| arg.iter().any(|word| word == "required");
        let was_required = |name: &String| args.iter().filter(is_required).any(|arg| arg.contains(name));
        let required = found.iter().filter(is_required).filter(|arg| !was_required(&arg[0]));
        missing.extend(required.map(|arg| format!("{path} without {}", arg[0])));
    }
    missing
}

/// The first release that offered more than `today`, and what that is.
fn first_broken<'a>(list: &'a [Section], today: &Offer) -> Option<(&'a str, Vec<String>)> {
    list.iter().enumerate().find_map(|(index, section)| {
        let released = parse(list[..=index].iter().flat_map(|section| &section.lines).map(String::as_str));
        let missing = missing(&released, today);
        (!missing.is_empty()).then_some((section.release.as_str(), missing))
    })
}

#[test]
fn every_released_command_and_flag_is_accepted() {
    let today = offered();
    let list = lists::read("commands", &today);
    let broken = first_broken(&list, &parse(today.iter().map(String::as_str)));
    assert_eq!(broken, None, "a release accepted what majorityd does not accept any more");
}

#[test]
fn each_release_counts_with_its_own_arguments() {
    let list = lists::parse("[a]\nls\nls: --all -a required\n[b]\nls: --all\n");
    let broken = |today| first_broken(&list, &parse([today]));
    assert_eq!(broken("ls: --all -a"), None);
    assert_eq!(broken("ls: --all"), Some(("a", vec!["ls --all: -a".to_owned()])));
    assert_eq!(broken("ls: --all -a required"), Some(("b", vec!["ls without --all".to_owned()])));
}

#[test]
fn missing_commands_and_flags_are_found() {
    let released = parse([
        "kv: --json global",
        "kv ls|list: argument-1 default:a",
        "kv ls|list: --prefix value",
        "locks",
    ]);
    let today = parse(["kv: --json", "kv ls: argument-1 required default:x", "kv ls: --prefix"]);
    let expected = [
        "kv --json: global",
        "kv list",
        "kv ls --json",
        "kv ls argument-1: default:a",
        "kv ls --prefix: value",
        "kv ls without argument-1",
        "locks",
    ];
    assert_eq!(missing(&released, &today), expected);
    assert_eq!(missing(&released, &released), [""; 0]);
}

/// A daemon, and commands that call it.
struct Stage(InProcess);

impl Stage {
    fn new() -> Self {
        Self(InProcess::embedded(&Settings::default()))
    }

    /// Returns the exit code, stdout and stderr.
    fn run(&self, arguments: &[&str]) -> (i32, String, String) {
        told(self.0.command(arguments).output().unwrap())
    }

    /// The output of a command that succeeds.
    fn output(&self, arguments: &[&str]) -> String {
        let (code, out, err) = self.run(arguments);
        assert_eq!(code, 0, "{arguments:?}: {err}");
        out
    }

    /// The JSON that d32b218 printed.
    fn earlier_json(&self, arguments: &[&str]) -> Value {
        let (code, out, err) = told(self.0.command(arguments).env("MAJORITYD_JSON", "0").output().unwrap());
        assert!(code == 0 && !out.is_empty(), "{arguments:?}: {code} {err}");
        serde_json::from_str(&out).unwrap()
    }
}

#[test]
fn lock_can_have_the_name_of_a_subcommand() {
    let stage = Stage::new();
    for (arguments, name) in [
        ("list", "list"),
        ("run", "run"),
        ("release --wait 1s -q", "release"),
        ("--owner me help", "help"),
        ("run get", "get"),
        ("alice bob", "alice"),
    ] {
        let mut command = vec!["lock"];
        command.extend(arguments.split(' '));
        command.extend(["--", "sh", "-c", "echo $MAJORITYD_LOCK_NAME; exit 3"]);
        let (code, out, err) = stage.run(&command);
        assert_eq!((code, out.trim_end()), (3, name), "{arguments}: {err}");
    }
}

#[test]
fn locks_command_lists_shows_and_releases() {
    let stage = Stage::new();
    let script = "echo $MAJORITYD_FENCING_TOKEN; exec sleep 60";
    let mut holder =
        stage.0.command(&["lock", "held", "--owner", "me", "--", "sh", "-c", script]).spawn().unwrap();
    let mut token = String::new();
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut token).unwrap();
    let token = token.trim_end();

    assert_eq!(stage.run(&["locks", "get", "free"]).0, 0);
    let list = stage.output(&["locks", "list", "--prefix", "he"]);
    let columns: Vec<&str> = list.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(columns[..3], ["held", "me", token], "{list}");
    assert_eq!(stage.output(&["locks", "list", "--prefix", "x"]).lines().count(), 1);
    let json = |arguments: &[&str]| -> Value {
        let out = stage.output(&[&["locks"], arguments, &["--output", "json"]].concat());
        serde_json::from_str(&out).unwrap()
    };
    let found = json(&["list"])[0].clone();
    assert_eq!((&found["name"], &found["holder"]["owner"]), (&json!("held"), &json!("me")));
    assert_eq!(json(&["get", "held"])["holder"]["fencing_token"].to_string(), token);
    assert_eq!(json(&["get", "free"])["holder"], Value::Null);
    assert_eq!(stage.run(&["locks", "release", "held", "--fencing-token", "1"]).0, 1);
    let released = json(&["release", "held", "--fencing-token", token]);
    assert_eq!(released, json!({ "name": "held", "released": token.parse::<u64>().unwrap() }));
    assert_eq!(holder.wait().unwrap().code(), Some(76));
}

#[test]
fn earlier_json_of_keys() {
    let stage = Stage::new();
    let json = |arguments: &[&str]| stage.earlier_json(&[&["kv"], arguments, &["--output", "json"]].concat());
    let set = json(&["set", "k", "ü", "--ttl", "1h"]);
    assert!(set["remaining_ms"].as_u64().is_some_and(|left| left > 3_500_000), "{set}");
    assert_eq!((&set["key"], set.get("value")), (&json!("k"), None));
    let mut found = json(&["get", "k"]);
    found.as_object_mut().unwrap().remove("remaining_ms").expect("it has a TTL");
    assert_eq!(found, json!({ "key": "k", "value": "ü", "version": set["version"] }));
    assert_eq!(json(&["incr", "n", "5"])["number"], 5);
    assert_eq!(json(&["incr", "n"])["key"], "n");
    assert_eq!(json(&["touch", "k"])["found"], true);
    let list = json(&["list", "--values"]);
    assert_eq!((&list[0]["key"], &list[1]["value"]), (&json!("k"), &json!("6")));
    assert_eq!(json(&["delete", "k"])["deleted"], true);
    assert_eq!(json(&["delete", "k"])["key"], "k");
}

#[test]
fn earlier_json_of_queues() {
    let stage = Stage::new();
    let json = |arguments: &[&str]| stage.earlier_json(&[&["queue"], arguments, &["--json"]].concat());
    assert_eq!(json(&["put", "q", "hello", "--id", "a"]), json!({ "id": "a", "duplicate": false }));
    let stats = json(&["stats", "q"]);
    assert_eq!(
        (&stats["name"], &stats["ready"], &stats["settings"]["lease_ttl_ms"]),
        (&json!("q"), &json!(1), &json!(30_000))
    );
    assert_eq!(json(&["list"])[0]["dead"], 0);
    let item = json(&["reserve", "q"])[0].clone();
    assert_eq!(
        (&item["payload"], &item["attempt"], &item["ttl_ms"]),
        (&json!("hello"), &json!(1), &json!(30_000))
    );
    assert_eq!(json(&["item", "q", "a"])["state"], "leased");
    let lease = item["lease_id"].as_str().unwrap();
    assert_eq!(json(&["extend", "q", "a", lease])["ttl_ms"], 30_000);
    assert_eq!(json(&["ack", "q", "a", lease]), json!({ "id": "a", "outcome": "ok" }));
    assert_eq!(json(&["dead", "q"]), json!([]));
    assert_eq!(json(&["configure", "q", "--max-attempts", "3"])["max_attempts"], 3);
    assert_eq!(json(&["purge", "q", "--yes"]), json!({ "purged": 0 }));
    assert_eq!(json(&["delete", "q", "--yes"]), json!({ "queue": "q", "items": 0 }));
}

#[test]
fn earlier_json_of_the_status() {
    let status = Stage::new().earlier_json(&["status", "--json"]);
    let summary =
        [&status["serves"], &status["grants_locks"], &status["counting"], &status["tolerates"]["stops"]];
    assert_eq!(summary, [&json!(true), &json!(true), &json!(3), &json!(1)]);
    let node = &status["nodes"][0];
    assert_eq!(
        (&node["connection"], &node["member"], &node["problem"]),
        (&json!("ready"), &json!("member"), &Value::Null)
    );
    assert!(node["round_trip_us"].is_u64() && node["measured"].is_string(), "{node}");
    assert_eq!(status["events"][0]["kind"], "founded");
    assert!(status["daemon"]["settings"].is_object() && status["daemon"]["started"].is_string(), "{status}");
}

#[test]
fn keys_can_be_listed_with_a_prefix_flag() {
    let stage = Stage::new();
    for key in ["a/1", "b/1"] {
        stage.output(&["kv", "set", key, "x"]);
    }
    let list = stage.output(&["kv", "list", "--prefix", "a/"]);
    assert!(list.contains("a/1") && !list.contains("b/1"), "{list}");
}

#[test]
fn all_dead_items_are_listed() {
    let stage = Stage::new();
    stage.output(&["queue", "configure", "q", "--max-attempts", "1", "--backoff-min", "0s"]);
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let client = Client::new([format!("http://{}", stage.0.address)]).unwrap();
        let content = Some(v1::new_item::Content::Text("x".to_owned()));
        let item = v1::NewItem { content, ..Default::default() };
        client.put("q", vec![item.clone(); 1_000]).await.unwrap();
        client.put("q", vec![item]).await.unwrap();
        loop {
            let reserve =
                v1::ReserveRequest { queue: "q".into(), max_items: Some(500), ..Default::default() };
            let items = client.queues().reserve(reserve).await.unwrap().into_inner().items;
            if items.is_empty() {
                break;
            }
            let nack = |item: v1::ReservedItem| v1::ItemNack {
                id: item.id,
                lease_id: item.lease_id,
                ..Default::default()
            };
            let items = items.into_iter().map(nack).collect();
            client.queues().nack(v1::NackRequest { queue: "q".into(), items }).await.unwrap();
        }
    });
    // With the titles.
    assert_eq!(stage.output(&["queue", "dead", "q"]).lines().count(), 1_002);
}
