//! Tests of how the scripts are built, and tables of cases for their pure files.

use std::collections::BTreeSet;

use super::*;
use crate::node::embedded;
use crate::node::key_loss::KeyLoss;

fn names_in(text: &str) -> BTreeSet<&str> {
    let code = text.lines().filter(|line| !line.trim_start().starts_with("--"));
    code.flat_map(|line| line.split(|letter| !is_in_name(letter))).collect()
}

/// The value of a Lua expression, as text, after these files.
fn value_of(files: &[&str], expression: &str) -> String {
    let included: String = files.iter().map(|name| format!("include('{name}')\n")).collect();
    let text = format!("local byte = string.byte\n{included}return tostring(({expression}))");
    let value = embedded::eval(&with_constants(&joined(&text), &[]), &[], &[]).unwrap();
    String::from_utf8(value.into()).unwrap()
}

#[test]
fn constants_are_written_where_they_are_used() {
    let text = joined("-- Don't READ.\nreturn f(READ, MEMBERS, 'READ', READS, INDEX)");
    assert_eq!(with_constants(&text, &[("INDEX", "2".into())]), "return f(1, 'm:', 'READ', READS, 2)\n");
}

#[test]
fn first_lines_name_only_what_is_used() {
    let taken = |text| declared(text, "Needs").chain(declared(text, "Changes"));
    let needed: BTreeSet<_> = FILES.iter().flat_map(|(_, text)| taken(text)).collect();
    let mut offered = BTreeSet::new();
    for (file, text) in FILES {
        let unused: Vec<_> = taken(text).filter(|name| !names_in(text).contains(name)).collect();
        assert!(unused.is_empty(), "{file}.lua does not use {unused:?}");
        let twice: Vec<_> = declared(text, "Offers").filter(|name| !offered.insert(*name)).collect();
        assert!(twice.is_empty(), "{file}.lua offers {twice:?}, as another file does");
    }
    let odd: Vec<_> = offered.symmetric_difference(&needed).collect();
    assert!(odd.is_empty(), "these are only offered, or only needed: {odd:?}");
    let constants = constants::in_lua().into_iter().map(|(name, _)| name);
    let unused: Vec<_> =
        constants.filter(|name| FILES.iter().all(|(_, text)| !names_in(text).contains(name))).collect();
    assert!(unused.is_empty(), "no script uses {unused:?}");
}

/// Otherwise the name would be a global, and only the batch that comes to that line would fail.
#[test]
fn files_come_after_those_that_they_need() {
    fn check(name: &str, mut known: Vec<(usize, &'static str)>) {
        let text = file(name);
        let mut own = BTreeSet::new();
        // The names that a file offers are declared before its block, so its included files see them.
        known.extend(declared(text, "Offers").map(|name| (0, name)));
        for line in text.lines() {
            let code = line.trim_start();
            let depth = line.len() - line.trim_start().len();
            known.retain(|(from, _)| code.is_empty() || *from <= depth);
            if let Some(name) = code.strip_prefix("include('").and_then(|rest| rest.strip_suffix("')")) {
                check(name, known.iter().map(|(_, name)| (0, *name)).collect());
                known.extend(declared(file(name), "Offers").map(|name| (depth, name)));
                own.extend(declared(file(name), "Offers"));
            }
        }
        own.extend(known.iter().map(|(_, name)| *name));
        let taken = declared(text, "Needs").chain(declared(text, "Changes"));
        let missing: Vec<_> = taken.filter(|name| !own.contains(name)).collect();
        assert!(missing.is_empty(), "{name}.lua is included where {missing:?} are unknown");
    }
    check("batch", Vec::new());
}

#[test]
fn statistics_show_lost_keys() {
    // The run, the policy, and the counts of evictions, CONFIG SET, all commands and CONFIG RESETSTAT. Then the count
    // of migrations, in cluster mode.
    type Statistics = (&'static str, &'static str, [u32; 4], Option<u32>);
    let in_lua = |(run, policy, [evicted, changes, commands, resets], migrated): Statistics| {
        let migrated = migrated.map_or("false".to_owned(), |count| count.to_string());
        format!("{{ '{run}', 0, {evicted}, {migrated}, {changes}, {commands}, '{policy}', {resets} }}")
    };
    let of = |policy, counts| ("first", policy, counts, None);
    let restarted = |policy, counts| ("second", policy, counts, None);
    let clustered = |run, migrated| (run, "noeviction", [0; 4], Some(migrated));
    let evicted = Some(KeyLoss::Evicted);
    let reset = Some(KeyLoss::StatisticsReset);
    for (was, new, loss) in [
        (of("noeviction", [0, 0, 5, 0]), of("noeviction", [0, 9, 9, 0]), None),
        (of("allkeys", [3, 0, 5, 0]), of("allkeys", [3, 0, 9, 0]), None),
        (of("allkeys", [3, 0, 5, 0]), of("allkeys", [4, 0, 9, 0]), evicted),
        (of("noeviction", [0, 0, 5, 0]), of("noeviction", [1, 2, 9, 0]), evicted),
        (of("volatile", [0, 0, 5, 0]), of("volatile", [7, 1, 9, 0]), None),
        (of("volatile", [0, 0, 5, 0]), of("noeviction", [7, 1, 9, 0]), None),
        (of("volatile", [0, 0, 5, 0]), of("allkeys", [7, 1, 9, 0]), evicted),
        (of("volatile", [0, 0, 5, 0]), of("volatile", [7, 2, 9, 0]), evicted),
        (of("noeviction", [0, 0, 5, 0]), of("noeviction", [0, 0, 9, 1]), reset),
        (of("noeviction", [0, 0, 5, 1]), of("noeviction", [0, 0, 4, 1]), reset),
        (of("noeviction", [0, 3, 5, 1]), of("noeviction", [0, 2, 9, 1]), reset),
        (of("volatile", [7, 0, 5, 1]), of("volatile", [6, 0, 9, 1]), reset),
        (of("noeviction", [0, 4, 5, 1]), restarted("noeviction", [0, 0, 1, 0]), None),
        (of("allkeys", [0, 0, 5, 0]), restarted("noeviction", [0, 0, 1, 0]), Some(KeyLoss::Restarted)),
        (of("volatile", [9, 0, 5, 0]), restarted("volatile", [2, 0, 1, 0]), None),
        (of("volatile", [9, 0, 5, 0]), restarted("volatile", [2, 1, 1, 0]), evicted),
        (clustered("first", 2), clustered("first", 2), None),
        (clustered("first", 2), clustered("first", 3), Some(KeyLoss::Migrated)),
        (clustered("first", 2), clustered("second", 0), Some(KeyLoss::Restarted)),
    ] {
        let found = value_of(&["key_loss"], &format!("loss_between({}, {})", in_lua(was), in_lua(new)));
        assert_eq!(KeyLoss::of(found.parse().unwrap_or(0)), loss, "{was:?}, then {new:?}");
    }
}

#[test]
fn kind_state_and_guard_say_when_a_record_is_due() {
    // The guard is in units of 256 ms.
    for (kind, state, guard, seconds) in [
        ('l', "0", 0, "5"),
        ('l', "2", 0, "5"),
        ('l', "LISTED", 125, "32"),
        ('k', "LISTED", 0, "nil"),
        ('k', "2", 125, "32"),
        ('c', "LISTED", 125, "nil"),
        ('q', "ITEM_FLAG + READY", 0, "nil"),
        ('q', "ITEM_FLAG + DELAYED + COPIED", 125, "32"),
        ('q', "ITEM_FLAG + DONE", 0, "5"),
    ] {
        let record = format!("string.rep('x', STATE - 1) .. string.char({state}, 0, 0, 0, {guard}, 0)");
        assert_eq!(
            value_of(&["scores"], &format!("wait_of('{kind}', {record})")),
            seconds,
            "{kind}, {state}"
        );
    }
}
