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

use super::lists;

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

/// Makes a copy of each command for each of its names.
fn parse<'a>(lines: impl IntoIterator<Item = &'a str>) -> Offer {
    let mut offer = Offer::new();
    for line in lines {
        let (command, arg) = line.split_once(": ").unwrap_or((line, ""));
        let (group, names) = command.rsplit_once(' ').unwrap_or(("", command));
        let words: Vec<String> = arg.split_whitespace().map(str::to_owned).collect();
        for name in names.split('|') {
            let args = offer.entry(format!("{group} {name}").trim_start().to_owned()).or_default();
            if !words.is_empty() {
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

#[test]
fn every_released_command_and_flag_is_accepted() {
    let today = offered();
    let released = lists::read("commands", &today);
    let [released, today] = [released, today].map(|lines| parse(lines.iter().map(String::as_str)));
    assert_eq!(missing(&released, &today), [""; 0], "the last release accepted these");
}

#[test]
fn missing_commands_and_flags_are_found() {
    let released = parse([
        "kv: --json global",
        "kv ls|list: argument-1 default:a",
        "kv ls|list: --prefix value",
        "token",
    ]);
    let today = parse(["kv: --json", "kv ls: argument-1 required default:x", "kv ls: --prefix"]);
    let expected = [
        "kv --json: global",
        "kv list",
        "kv ls --json",
        "kv ls argument-1: default:a",
        "kv ls --prefix: value",
        "kv ls without argument-1",
        "token",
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

    /// The same with `--output json`.
    fn json(&self, arguments: &[&str]) -> Value {
        serde_json::from_str(&self.output(&[arguments, &["--output", "json"]].concat())).unwrap()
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
fn lock_command_lists_shows_and_releases() {
    let stage = Stage::new();
    let script = "echo $MAJORITYD_FENCING_TOKEN; exec sleep 60";
    let mut holder =
        stage.0.command(&["lock", "held", "--owner", "me", "--", "sh", "-c", script]).spawn().unwrap();
    let mut token = String::new();
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut token).unwrap();
    let token = token.trim_end();

    let list = stage.output(&["lock", "ls", "he"]);
    let columns: Vec<&str> = list.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(columns[..4], ["held", "me", "yes", token], "{list}");
    assert_eq!(stage.output(&["lock", "ls", "x"]).lines().count(), 1);
    let found = stage.json(&["lock", "ls"])["locks"][0].take();
    assert_eq!((&found["name"], &found["holders"][0]["owner"]), (&json!("held"), &json!("me")));
    assert_eq!(stage.json(&["lock", "get", "held"])["lock"]["holders"][0]["fencingToken"], token);
    assert_eq!(stage.json(&["lock", "get", "free"])["lock"]["holders"], json!([]));
    assert_eq!(stage.run(&["lock", "release", "held", "--fencing-token", "1"]).0, 1);
    assert_eq!(stage.json(&["lock", "release", "held", "--fencing-token", token]), json!({}));
    assert_eq!(holder.wait().unwrap().code(), Some(76));
}

#[test]
fn json_of_keys_is_that_of_the_api() {
    let stage = Stage::new();
    let version = stage.json(&["kv", "set", "k", "ü"])["keyValue"]["version"].take();
    let found = stage.json(&["kv", "get", "k"])["keyValue"].take();
    assert_eq!(found, json!({ "key": "k", "value": "w7w=", "version": version }));
    assert_eq!(stage.json(&["kv", "incr", "n", "5"])["number"], "5");
    assert_eq!(stage.json(&["kv", "touch", "k"])["found"], true);
    let keys = stage.json(&["kv", "ls", "n", "--values"])["keys"].take();
    assert_eq!((&keys[0]["value"], keys.get(1)), (&json!("NQ=="), None));
    assert_eq!(stage.json(&["kv", "del", "k"])["deleted"], true);
    assert_eq!(stage.json(&["kv", "del", "k"])["deleted"], false);
}

#[test]
fn json_of_queues_is_that_of_the_api() {
    let stage = Stage::new();
    let json = |arguments: &[&str]| stage.json(&[&["queue"], arguments].concat());
    assert_eq!(json(&["put", "q", "hello", "--id", "a"]), json!({ "id": "a", "duplicate": false }));
    let queue = json(&["get", "q"])["queue"].take();
    assert_eq!((&queue["ready"], &queue["settings"]["leaseTtl"]), (&json!("1"), &json!("30s")));
    assert_eq!(json(&["ls"])["queues"][0]["name"], "q");
    let item = json(&["reserve", "q"])["items"][0].take();
    assert_eq!((&item["payload"], &item["attempt"]), (&json!("aGVsbG8="), &json!(1)));
    assert_eq!(json(&["item", "q", "a"])["item"]["state"], "ITEM_STATE_LEASED");
    assert_eq!(json(&["ack", "q", "a", item["leaseId"].as_str().unwrap()])["outcome"], "LEASE_OUTCOME_OK");
    assert_eq!(json(&["dead", "q"])["items"], json!([]));
    assert_eq!(json(&["configure", "q", "--max-attempts", "3"])["settings"]["maxAttempts"], 3);
    assert_eq!(json(&["purge", "q", "--yes"]), json!({ "purged": "0" }));
    assert_eq!(json(&["delete", "q", "--yes", "--forget-ids"]), json!({ "items": "0", "forgotten": "1" }));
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
