//! `majorityd export` and `majorityd import`.

use std::fs;
use std::io::Write as _;
use std::process::{Command, Stdio};

use harness::in_process::{InProcess, told};
use serde_json::{Value, json};

use super::{daemon, expect, majorityd, no_daemon};

const HEADER: &str = r#"{"backup":{"format":1}}"#;

fn file_of(records: &[Value]) -> String {
    let lines: String = records.iter().map(|record| format!("{record}\n")).collect();
    format!("{HEADER}\n{lines}{}\n", json!({"end": {"records": records.len()}}))
}

/// Returns the exit code and all output.
fn import(daemon: &InProcess, text: impl AsRef<[u8]>, flags: &[&str]) -> (i32, String) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    let (code, out, err) = told(daemon.command(&["import"]).arg(file.path()).args(flags).output().unwrap());
    (code, out + &err)
}

/// The same through a pipe.
fn piped(mut command: Command, text: &str) -> (i32, String) {
    let mut child = command.stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    super::printed(child.wait_with_output().unwrap())
}

/// A backup with a checksum, of the keys `a` and `b`.
fn backup_of_two_keys() -> String {
    let daemon = daemon();
    assert_eq!(import(&daemon, file_of(&[key("a", "19"), key("b", "7")]), &[]).0, 0);
    told(daemon.command(&["export"]).output().unwrap()).1
}

/// The exported keys, queues and items, without what an import changes. Of a time only the day is left.
fn exported(daemon: &InProcess, flags: &[&str]) -> Vec<Value> {
    let (code, out, err) = told(daemon.command(&["export"]).args(flags).output().unwrap());
    assert_eq!(code, 0, "{err}");
    comparable(out.lines().map(|line| serde_json::from_str(line).unwrap()).collect())
}

fn comparable(mut records: Vec<Value>) -> Vec<Value> {
    records.retain(|record| ["key", "queue", "item"].iter().any(|kind| record.get(kind).is_some()));
    for fields in records.iter_mut().flat_map(|record| record.as_object_mut().unwrap().values_mut()) {
        fields.as_object_mut().unwrap().retain(|name, value| {
            if name.ends_with("Time") {
                *value = value.as_str().unwrap()[..10].into();
            }
            name != "version"
        });
    }
    records.sort_by_key(Value::to_string);
    records
}

/// Noon, the day after tomorrow.
fn later() -> String {
    let days = majorityd::runtime::system::clock().wall_unix_ms() / 86_400_000 + 2;
    prost_types::Timestamp { seconds: days as i64 * 86_400 + 43_200, nanos: 0 }.to_string()
}

fn key(name: &str, text: &str) -> Value {
    json!({"key": {"name": name, "text": text}})
}

fn item(id: &str, state: &str, mut fields: Value) -> Value {
    let common = json!({"queue": "q", "id": id, "state": format!("ITEM_STATE_{state}"), "putTime": "2025-01-01T00:00:00Z"});
    fields.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
    json!({"item": fields})
}

#[test]
fn every_field_survives_and_nothing_is_added_twice() {
    let settings = json!({"leaseTtl": "9s", "maxAttempts": 7, "backoffMin": "1s", "backoffMax": "2s", "maxItems": "2", "doneRetention": "3s", "paused": true});
    let records = vec![
        json!({"queue": {"name": "q", "settings": settings}}),
        key("empty", ""),
        key("کتاب‌خانه", "a\r\nb\0"),
        key("large", &"\u{1}".repeat(1 << 20)),
        json!({"key": {"name": "bytes", "value": "/wD+", "expireTime": later(), "fences": [{"lock": "l", "token": "5"}]}}),
        item(
            "a",
            "READY",
            json!({"payload": "/w==", "order": "9", "priority": -3, "attributes": {"to": "bob"}}),
        ),
        item(
            "b",
            "DELAYED",
            json!({"text": "", "dueTime": later(), "expiresAfter": "60s", "expireTime": later()}),
        ),
        item("c", "DEAD", json!({"text": "c", "attempts": 7, "fencingToken": "8", "reason": "no such user"})),
        item("d", "DONE", json!({"text": "", "attempts": 1, "dueTime": later()})),
    ];
    let (first, second) = (daemon(), daemon());
    let from_windows = format!("\u{feff}{}\r\n", file_of(&records).replace('\n', "\r\n"));
    assert_eq!(
        import(&first, &from_windows, &[]),
        (0, "Records: 9 stored, 0 existed already, 0 expired.\n".into())
    );
    assert_eq!(
        import(&first, &from_windows, &[]),
        (0, "Records: 0 stored, 9 existed already, 0 expired.\n".into())
    );
    assert_eq!(import(&second, first.command(&["export"]).output().unwrap().stdout, &[]).0, 0);
    assert!(
        exported(&second, &[]) == comparable(records),
        "{:?}",
        exported(&second, &["--service", "queues"])
    );
    assert_eq!(exported(&second, &["--prefix", "em"]), [key("empty", "")]);
    assert_eq!(exported(&second, &["--service", "locks,queues"]).len(), 5);
}

#[test]
fn endings_survive() {
    let done = |ending: &str| {
        let fields =
            json!({"text": "", "attempts": 1, "dueTime": later(), "ending": format!("ITEM_ENDING_{ending}")});
        item(ending, "DONE", fields)
    };
    let mut records = Vec::from(["ACKED", "CANCELLED", "PURGED", "EXPIRED", "REMOVED"].map(done));
    records[0]["item"]["leftOutEffects"] = json!([0, 15]);
    // A file may lack the ending.
    records.push(item("earlier", "DONE", json!({"text": "", "attempts": 1, "dueTime": later()})));
    let daemon = daemon();
    assert_eq!(import(&daemon, file_of(&records), &[]).0, 0);
    let mut items = exported(&daemon, &[]);
    items.retain(|record| record.get("item").is_some());
    assert_eq!(items, comparable(records));
    for (field, value) in [("ending", json!(99)), ("leftOutEffects", json!([16]))] {
        let (code, text) =
            import(&daemon, file_of(&[item("x", "DONE", json!({"text": "", field: value}))]), &[]);
        assert!(code == 1 && (text.contains("is 99") || text.contains("has 16")), "{text}");
    }
}

#[test]
fn items_are_delivered_in_their_order_unless_they_have_expired() {
    let daemon = daemon();
    let past = "2025-01-01T00:00:00Z";
    let records = [
        item("x", "READY", json!({"text": "3", "order": "3"})),
        item("y", "LEASED", json!({"text": "1", "order": "1"})),
        item("z", "DELAYED", json!({"text": "2", "order": "2", "dueTime": past})),
        item("old", "READY", json!({"text": "0", "expiresAfter": "60s", "expireTime": past})),
        json!({"key": {"name": "old", "text": "", "expireTime": past}}),
    ];
    assert!(import(&daemon, file_of(&records), &[]).1.contains("3 stored, 0 existed already, 2 expired"));
    expect(daemon.command(&["queue", "work", "q", "--drain", "--", "cat"]), 0, "123");
    assert!(import(&daemon, file_of(&records), &["--overwrite"]).1.contains("0 stored, 3 existed"));
}

#[test]
fn removed_items_come_back_and_acked_ones_do_not() {
    let daemon = daemon();
    let queue = |words: &str| daemon.command(&[vec!["queue"], words.split(' ').collect()].concat());
    expect(queue("configure q --done-retention 1h --max-attempts 1"), 0, "");
    for id in ["acked", "dead", "cancelled", "purged"] {
        expect(queue(&format!("put q {id}, --id {id}")), 0, "");
    }
    for id in ["first", "second"] {
        expect(queue(&format!("put q {id}, --id {id} --group g")), 0, "");
    }
    let backup = daemon.command(&["export", "--service", "queues"]).output().unwrap().stdout;
    for (verb, id) in [("ack", "acked"), ("nack", "dead")] {
        let lease = super::json_of(queue("reserve q"))["items"][0]["leaseId"].clone();
        expect(queue(&format!("{verb} q {id} {}", lease.as_str().unwrap())), 0, "");
    }
    expect(queue("cancel q cancelled"), 0, "");
    expect(queue("purge q --state ready --state dead --yes"), 0, "");

    let (code, text) = import(&daemon, &backup, &[]);
    assert!(code == 0 && text.contains("7 stored, 2 existed already"), "{text}");
    assert!(text.contains("Items that are done since the backup, and are not delivered again: 1."), "{text}");
    let delivered = told(queue("work q --drain -- cat").output().unwrap()).1;
    assert_eq!(delivered, "dead,cancelled,purged,first,second,");
    let again = import(&daemon, &backup, &["--output", "json"]).1;
    assert_eq!(serde_json::from_str::<Value>(&again).unwrap()["done"], "6", "{again}");
    assert_eq!(told(queue("work q --drain -- cat").output().unwrap()).1, "");
}

#[test]
fn keys_are_replaced_only_on_request_and_get_higher_versions() {
    let daemon = daemon();
    expect(daemon.command(&["kv", "set", "k", "new"]), 0, "");
    let version = || {
        super::json_of(daemon.command(&["kv", "get", "k"]))["keyValue"]["version"]
            .as_str()
            .unwrap()
            .parse::<u64>()
            .unwrap()
    };
    assert_eq!(import(&daemon, file_of(&[key("k", "old")]), &[]).0, 0);
    assert_eq!(exported(&daemon, &[]), [key("k", "new")]);
    expect(daemon.command(&["kv", "set", "k", "newer"]), 0, "");
    let in_an_hour = version() + (3_600_000 << 12);
    let file = file_of(&[json!({"key": {"name": "k", "text": "old", "version": in_an_hour}})]);
    assert_eq!(import(&daemon, file, &["--overwrite"]).0, 0);
    assert_eq!((exported(&daemon, &[]), version() > in_an_hour), (vec![key("k", "old")], true));
}

/// A cluster keeps what it stored before its limits were lowered. These records break the default limits.
#[test]
fn records_from_higher_limits_are_restored() {
    let queue = |name, ttl| {
        let settings =
            json!({"leaseTtl": ttl, "backoffMin": "1s", "backoffMax": "2s", "doneRetention": "3s"});
        json!({"queue": {"name": name, "settings": settings}})
    };
    let records = vec![
        queue("q", "86400s"),
        queue("short", "0.100s"),
        // Larger than other requests may be.
        key("large", &"k".repeat(6 << 20)),
        item("large", "READY", json!({"text": "i".repeat((1 << 20) + 1), "order": "1"})),
    ];
    let daemon = daemon();
    let (code, text) = import(&daemon, file_of(&records), &[]);
    assert_eq!(code, 0, "{text}");
    assert!(exported(&daemon, &[]) == comparable(records), "the export differs");
    expect(daemon.command(&["queue", "configure", "q", "--lease-ttl", "1h"]), 64, "INVALID_TTL");
    let (code, text) = import(&daemon, file_of(&[queue("endless", "86401s")]), &[]);
    assert!(code == 1 && text.contains("lease_ttl is 1day 1s, but must be from 100ms to 1day"), "{text}");
}

#[test]
fn damaged_line_is_named_and_those_before_it_are_imported() {
    let daemon = daemon();
    let cases: [(&[u8], &str); 9] = [
        (br#"{"key":{"name":"x","te"#, "line 4: the JSON is damaged"),
        (b"{\"key\":{\"name\":\"\xff\"}}", "line 4: the JSON is damaged"),
        (br#"{"key":{"name":"x","version":"secret"}}"#, "line 4: `key.version` must be"),
        (br#"{"key":{"name":"x","text":"","colour":1}}"#, "line 4: the field \"key.colour\" is unknown"),
        (br#"{"key":{"name":"","text":""}}"#, "line 4: name"),
        (br#"{"highestToken":"9007199254740991"}"#, "line 4: highest_token"),
        (b"{}", "line 4: record is missing"),
        (br#"{"end":{"records":3}}"#, "line 4: the backup had 3 records, but the file has 2"),
        (b"", "the backup is incomplete"),
    ];
    for (number, (line, expected)) in cases.into_iter().enumerate() {
        let before = ["a", "b"].map(|name| key(&format!("{number}/{name}"), ""));
        let (code, text) = import(
            &daemon,
            [format!("{HEADER}\n{}\n{}\n", before[0], before[1]).as_bytes(), line].concat(),
            &[],
        );
        assert!(code == 1 && text.contains(expected) && !text.contains("secret"), "{expected}: {text}");
        assert_eq!(exported(&daemon, &["--prefix", &format!("{number}/")]), before);
    }
    for (text, expected) in [
        ("", "incomplete"),
        ("hello", "line 1: this is not"),
        (r#"{"backup":{"format":2}}"#, "later version"),
    ] {
        assert!(matches!(import(&daemon, text, &[]), (1, text) if text.contains(expected)), "{expected}");
    }
}

#[test]
fn bad_lines_are_named_and_all_others_are_imported() {
    let daemon = daemon();
    let mut records: Vec<Value> = (0..40).map(|number| key(&format!("{number:02}"), "")).collect();
    let good = comparable([&records[1..7], &records[9..30], &records[31..39]].concat());
    records[0] = key("a\n", "");
    records[7] = json!({"key": {"name": "late", "text": "", "expireTime": "2026-12-25 18:39:39Z"}});
    records[8] = item("i", "READY", json!({}));
    records[30] = json!({"key": {"name": "ahead", "text": "", "version": "9007199254740991"}});
    records[39] =
        json!({"schedule": {"name": "s", "queue": "q", "cron": "0 3 * * *", "zone": "Mars/Olympus"}});
    let (code, text) = import(&daemon, file_of(&records), &[]);
    assert_eq!((code, exported(&daemon, &[])), (1, good), "{text}");
    let mut rest = text.as_str();
    for expected in [
        "Records: 35 stored, 0 existed already, 0 expired, 5 left out.",
        "line 2: name",
        r#"Left out: the key "a\n"."#,
        "line 9: `key.expireTime` must be a time",
        "line 10: payload is missing",
        r#"Left out: the item "i" of the queue "q"."#,
        "line 32: version is",
        r#"Left out: the key "ahead"."#,
        "line 41: zone",
        r#"Left out: the schedule "s"."#,
        "--edited",
    ] {
        rest = rest.split_once(expected).unwrap_or_else(|| panic!("{expected} is missing in {text}")).1;
    }
    let (code, text) = import(&daemon, file_of(&records), &["--output", "json"]);
    let summary: Value = serde_json::Deserializer::from_str(&text).into_iter().next().unwrap().unwrap();
    assert_eq!((code, &summary["leftOutLines"]), (1, &json!([2, 9, 10, 32, 41])));
}

#[test]
fn changed_file_is_imported_only_on_request() {
    let backup = backup_of_two_keys();
    let without =
        |part: &str| backup.split_inclusive('\n').filter(|line| !line.contains(part)).collect::<String>();
    for (text, problem, code_if_edited, keys) in [
        (backup.replace(r#""19""#, r#""91""#), "does not match", 0, vec![key("a", "91"), key("b", "7")]),
        (without(r#""name":"a""#), "had 4 records, but the file has 3", 0, vec![key("b", "7")]),
        (without(r#""end""#), "incomplete", 1, vec![key("a", "19"), key("b", "7")]),
    ] {
        let daemon = daemon();
        for (code, said) in [import(&daemon, &text, &[]), piped(daemon.command(&["import", "-"]), &text)] {
            let is_clear =
                [problem, "Nothing is imported", "--edited"].iter().all(|part| said.contains(part));
            assert!(code == 1 && is_clear, "{problem}: {said}");
        }
        assert_eq!(exported(&daemon, &[]), [] as [Value; 0], "{problem}");
        let (code, said) = piped(daemon.command(&["import", "-", "--edited"]), &text);
        assert_eq!((code, exported(&daemon, &[])), (code_if_edited, keys), "{said}");
    }
}

#[test]
fn pipe_is_checked_afterwards_if_there_is_no_folder_for_its_copy() {
    let daemon = daemon();
    let backup = backup_of_two_keys();
    let folder = tempfile::tempdir().unwrap();
    for (text, expected) in [(backup.clone(), 0), (backup.replace(r#""19""#, r#""91""#), 1)] {
        let mut command = daemon.command(&["import", "-"]);
        command.env("TMPDIR", folder.path().join("missing"));
        let (code, said) = piped(command, &text);
        assert!(code == expected && said.contains("TMPDIR"), "{said}");
    }
    assert_eq!(exported(&daemon, &[]), [key("a", "19"), key("b", "7")]);
}

#[test]
fn removed_line_of_a_file_without_a_checksum_needs_no_new_count() {
    let daemon = daemon();
    let records = [key("a", ""), key("b", "")];
    let text = file_of(&records).replace(&records[0].to_string(), "");
    assert!(matches!(import(&daemon, &text, &[]), (1, said) if said.contains("add --edited")));
    assert_eq!(import(&daemon, &text, &["--edited"]).0, 0);
}

#[test]
fn failed_export_leaves_the_old_file() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.jsonl");
    fs::write(&file, "old").unwrap();
    expect(majorityd(&["export", file.to_str().unwrap(), "--endpoint", no_daemon()]), 69, "no new backup");
    assert_eq!(
        (fs::read_to_string(&file).unwrap(), fs::read_dir(&folder).unwrap().count()),
        ("old".into(), 1)
    );
    expect(daemon().command(&["export", "/dev/full"]), 1, "can't write");
}

/// Later versions must read this file, too.
#[test]
fn file_in_the_guide_is_imported() {
    let guide = include_str!("../../../docs/reference/backup.md");
    let file = guide.split_once("```json\n").unwrap().1.split_once("```").unwrap().0;
    assert_eq!(
        import(&daemon(), file, &[]),
        (0, "Records: 5 stored, 0 existed already, 0 expired.\n".into())
    );
}
