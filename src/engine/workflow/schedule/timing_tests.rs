//! Tests of what expressions and intervals mean, and of the texts about them.

use std::time::Duration;

use jiff::Timestamp;

use super::timing::{InvalidTiming, Timing};
use crate::consensus::register::kind_tests::table;

fn unix_ms(time: &str) -> u64 {
    time.parse::<Timestamp>().unwrap().as_millisecond() as u64
}

/// Day, time and offset of the next occurrences in Berlin.
fn next(expression: &str, from: &str, count: usize) -> Vec<String> {
    let timing = Timing::cron(expression, "europe/berlin").unwrap();
    let first = timing.after(from.parse::<Timestamp>().unwrap().as_millisecond() as u64);
    std::iter::successors(first, |last| timing.after(*last))
        .take(count)
        .map(|time| timing.local_time(time)[8..22].to_owned())
        .collect()
}

#[test]
fn fixed_time_runs_once_when_the_clocks_change() {
    assert_eq!(next("30 2 * * *", "2027-03-27T12:00Z", 2), ["28T03:00:00+02", "29T02:30:00+02"]);
    assert_eq!(next("30 2,14 * * *", "2027-10-30T20:00Z", 2), ["31T02:30:00+02", "31T14:30:00+01"]);
    assert_eq!(next("30 2 * * *", "2027-10-31T01:10Z", 1), ["01T02:30:00+01"]);
}

#[test]
fn wildcard_follows_real_time_when_the_clocks_change() {
    assert_eq!(next("30 * * * *", "2027-03-28T00:00Z", 2), ["28T01:30:00+01", "28T03:30:00+02"]);
    assert_eq!(next("30 * * * *", "2027-10-31T00:00Z", 2), ["31T02:30:00+02", "31T02:30:00+01"]);
}

#[test]
fn occurrences_mean_themselves_when_the_clocks_change() {
    for (zone, days) in [
        ("Europe/Berlin", ["2027-03-27", "2027-10-30"]),
        ("Australia/Lord_Howe", ["2027-04-02", "2027-10-01"]),
        ("America/Santiago", ["2027-04-03", "2027-09-04"]),
        ("Antarctica/Troll", ["2027-03-27", "2027-10-30"]),
    ] {
        for expression in
            ["30 2 * * *", "0,15,45 0-3,23 * * *", "30 * * * *", "*/20 2 * * *", "10 */2 * * *", "@daily"]
        {
            let timing = Timing::cron(expression, zone).unwrap();
            for day in days {
                let from = format!("{day}T00:00Z").parse::<Timestamp>().unwrap().as_millisecond() as u64;
                let times = std::iter::successors(timing.after(from), |last| timing.after(*last));
                for time in times.take_while(|time| *time < from + 3 * 86_400_000) {
                    let local = timing.local_time(time);
                    assert_eq!(timing.meant_by(time), Some(time), "{expression} in {zone} at {local}");
                }
            }
        }
    }
}

#[test]
fn days_are_those_of_crontab() {
    for sunday in ["0 0 * * 0", "0 0 * * 7", "0\t0 * * sun\n", "@weekly"] {
        assert_eq!(next(sunday, "2027-01-01T12:00:00.5Z", 1), ["03T00:00:00+01"], "{sunday}");
    }
    assert_eq!(next("0 0 2 * MON", "2027-01-01T12:00Z", 2), ["02T00:00:00+01", "04T00:00:00+01"]);
}

/// The next days, from Friday, 1 January 2027 on.
#[test]
fn starred_day_or_weekday_requires_both() {
    let days = |[days]: [&str; 1]| {
        let timing = Timing::cron(&format!("0 9 {days}"), "UTC").unwrap();
        let times =
            std::iter::successors(timing.after(unix_ms("2027-01-01T00:00Z")), |last| timing.after(*last));
        times.take(4).map(|time| timing.local_time(time)[5..10].to_owned()).collect::<Vec<_>>().join(" ")
    };
    let rows = "
        either, without a star     | 2,5 * MON    | 01-02 01-04 01-05 01-11
        a full range is no star    | 1-31 * MON   | 01-01 01-02 01-03 01-04
        a step of one              | 1 * */1      | 01-01 02-01 03-01 04-01
        in the day                 | */1 * 1-5    | 01-01 01-04 01-05 01-06
        odd Mondays                | */2 * MON    | 01-11 01-25 02-01 02-15
        a stepped range is no star | 1-31/2 * MON | 01-01 01-03 01-04 01-05
        first Sundays              | 1-7 * */7    | 01-03 02-07 03-07 04-04
        a star begins a list       | */31,2 * MON | 02-01 03-01 08-02 11-01
        a star ends a list         | 2,*/31 * MON | 01-01 01-02 01-04 01-11
        a question mark is a star  | ? * MON      | 01-04 01-11 01-18 01-25
        a plus requires both       | 1-7 * +MON   | 01-04 02-01 03-01 04-05
        Sunday is 7 in a range     | * * 6-7      | 01-02 01-03 01-09 01-10
        a range ends on Sunday     | * * sat-sun  | 01-02 01-03 01-09 01-10
        or is only Sunday          | * * 0-sun    | 01-03 01-10 01-17 01-24
        last days                  | L * *        | 01-31 02-28 03-31 04-30
        second Fridays             | * * FRI#2    | 01-08 02-12 03-12 04-09
    ";
    table(days, rows);
}

#[test]
fn only_a_leading_star_follows_real_time() {
    let times = |[expression, zone, from]: [&str; 3]| {
        let timing = Timing::cron(expression, zone).unwrap();
        let times = std::iter::successors(timing.after(unix_ms(from)), |last| timing.after(*last));
        times.take(3).map(|time| timing.local_time(time)[8..16].to_owned()).collect::<Vec<_>>().join(" ")
    };
    let rows = "
        a stepped range is made up once | 0-30/30 2 * * * | Europe/Berlin | 2027-03-27T12:00Z | 28T03:00 29T02:00 29T02:30
        and not repeated                | 0-30/30 2 * * * | Europe/Berlin | 2027-10-30T12:00Z | 31T02:00 31T02:30 01T02:00
        so is a list with a late star   | 0,*/30 2 * * *  | Europe/Berlin | 2027-10-30T12:00Z | 31T02:00 31T02:30 01T02:00
        a star is not made up           | */30 2 * * *    | Europe/Berlin | 2027-03-27T12:00Z | 29T02:00 29T02:30 30T02:00
        but repeated                    | */30 2 * * *    | Europe/Berlin | 2027-10-30T12:00Z | 31T02:00 31T02:30 31T02:00
        @hourly has a star              | @hourly         | Europe/Berlin | 2027-10-30T23:30Z | 31T02:00 31T02:00 31T03:00
        the gap ends on the next day    | 30 23 * * SAT   | America/Nuuk  | 2027-03-27T12:00Z | 28T00:00 03T23:30 10T23:30
        the gap ends at an occurrence   | 0 2,3 * * *     | Europe/Berlin | 2027-03-27T12:00Z | 28T03:00 29T02:00 29T03:00
    ";
    table(times, rows);
}

#[test]
fn occurrence_of_version_0_4_is_left_out() {
    let meant = |[expression, stored]: [&str; 2]| {
        let timing = Timing::Cron { expression: expression.to_owned(), zone: "Europe/Berlin".to_owned() };
        timing
            .meant_by(unix_ms(stored))
            .map_or("-".to_owned(), |time| timing.local_time(time)[5..16].to_owned())
    };
    let rows = "
        it is still right         | 0 3 1 * */1     | 2027-02-01T03:00+01 | 02-01T03:00
        its day is wrong          | 0 3 1 * */1     | 2027-01-02T03:00+01 | 02-01T03:00
        just after a right one    | 0 * 1 * */1     | 2027-01-02T00:00+01 | 02-01T00:00
        in the repeated hour      | 0-30/30 2 * * * | 2027-10-31T02:00+01 | 11-01T02:00
        other zone rules are kept | 0 3 1 * */1     | 2027-02-01T04:00+01 | 02-01T03:00
        no date is left           | 0 0 30 2 */2    | 2027-02-02T00:00+01 | -
    ";
    table(meant, rows);
}

#[test]
fn refusal_has_the_reason_and_a_spelling() {
    for (expression, expected) in [
        ("0 22-5 * * *", r#""22-5" in its hour, but a range can't run backwards: write "22-23,0-5""#),
        ("0 12,22-5/3 * * *", r#""22-5/3" in its hour, but a range can't run backwards: write "22,1,4""#),
        ("0 9 * * fri-mon", r#"backwards: write "FRI-SAT,SUN-MON""#),
        ("0 9 * * 6-0", r#"backwards: write "6,0""#),
        ("0 9 * * 7-2", r#"backwards: write "0-2""#),
        ("0 9 * NOV-FEB *", r#"backwards: write "NOV-DEC,JAN-FEB""#),
        ("5/10 * * * *", r#"a step needs a range before it: write "5-59/10""#),
        ("/10 * * * *", r#"a step needs a range before it: write "*/10""#),
        ("*/0 * * * *", "a step must be a number from 1 to 59"),
        ("*/5m * * * *", "a step must be a number from 1 to 59"),
        ("0 24 * * *", r#"there is no hour 24: write "0""#),
        ("0-60/5 * * * *", "there is no minute 60: use 0 to 59"),
        ("0 0 0 * *", "there is no day 0: use 1 to 31"),
        ("0 0 * * 8", "there is no weekday 8: use 0 to 7 or SUN to SAT"),
        ("0 0 * * Monday-Friday", r#"names have three letters: write "Mon-Fri""#),
        ("0 0 * MON *", r#""MON" in its month, but cron does not know this form: use 1 to 12 or JAN"#),
        ("H * * * *", "does not know this form: use 0 to 59"),
        ("? * * * *", r#"write "*""#),
        ("0, 3 * * *", r#""0," in its minute, but a list can't have an empty entry"#),
        ("", "five fields (minute, hour, day, month and weekday), not 0"),
        ("* * * *", "not 4: for 3:00 each day"),
        ("0, 30 3 * * *", r#"write "0,30 3 * * *""#),
        ("0 0 3 * * *", r#"not 6: without seconds or year, write "0 3 * * *""#),
        ("0 0 3 ? * MON#2 *", r#"not 7: without seconds or year, write "0 3 ? * MON#2""#),
        ("0 12 * * ? *", r#"not 6: without seconds or year, write "0 12 * * ?""#),
        ("0 0 3 ? * MON 2027", "not 7: cron has no years"),
        ("0 3 * * * 2027", "not 6: cron has no years"),
        ("*/10 * * * * *", "not 6: cron has no seconds"),
        ("0 30 7 ? * 2-6 *", "not 7: remove seconds and year, and write the weekdays as names"),
        ("30 7 ? * 2-6 *", "not 6: remove seconds and year, and write the weekdays as names"),
        ("0 0 18 ? * 6#3", "not 6: remove seconds and year, and write the weekdays as names"),
        ("0 0 3 13 * FRI", "cron runs if either matches"),
        ("0 3 * * * root backup.sh", r#"without the rest, write "0 3 * * *""#),
        ("CRON_TZ=UTC 0 3 * * *", "set `zone` instead"),
        ("@every 5m", "set `every`"),
        ("@reboot", "no time of booting"),
        ("@dayly", "@daily"),
        ("0 9–17 * * *", "the character '–'"),
        ("'0 3 * * *'", r"the character '\''"),
        (&format!("{}1 * * * *", "1,".repeat(300)), "at most 512"),
    ] {
        let problem = Timing::cron(expression, "UTC").unwrap_err().to_string();
        assert!(problem.contains(expected), "{expression}: {problem}");
    }
}

#[test]
fn expression_without_occurrences_is_refused() {
    for expression in ["0 0 30 2 *", "0 0 30 2 */2", "0 0 */31 * MON#2", "*/5 2 25-31 3 */7"] {
        assert_eq!(Timing::cron(expression, "Europe/Berlin"), Err(InvalidTiming::Never), "{expression}");
    }
    let rare = Timing::cron("0 0 29 2 */7", "Europe/Berlin").unwrap();
    assert_eq!(rare.after(unix_ms("2088-03-01T00:00Z")), Some(unix_ms("2128-02-29T00:00+01")));
}

#[test]
fn unknown_zone_gets_a_suggestion() {
    for (zone, meant) in [
        ("Berlin", Some("Europe/Berlin")),
        ("America/New York", Some("America/New_York")),
        ("UTC+2", Some("Etc/GMT-2")),
        ("-05:00", Some("Etc/GMT+5")),
        ("Etc/Unknown", None),
        ("", None),
    ] {
        assert_eq!(
            Timing::cron("@daily", zone),
            Err(InvalidTiming::Zone(meant.map(str::to_owned))),
            "{zone}"
        );
    }
}

#[test]
fn warnings_say_how_the_times_are_read() {
    let cron = |expression: &str| Timing::Cron { expression: expression.to_owned(), zone: "UTC".to_owned() };
    let every = |seconds| Timing::Every(Duration::from_secs(seconds));
    for (timing, expected) in [
        (
            cron("*/90 * * * *"),
            "every 90 minutes: the step starts again each hour, so it matches the minute 0;",
        ),
        (cron("5-59/90 * * * *"), "matches the minute 5;"),
        (cron("*/45 * * * *"), "matches the minute 0,45;"),
        (cron("0 */48 * * *"), "each day, so it matches the hour 0;"),
        (cron("0 0 */14 * *"), "each month, so it matches the day 1,15,29;"),
        (cron("0 0 1 */5 *"), "each year, so it matches the month 1,6,11"),
        (
            cron("0 0 * * */2"),
            "every 2 days: the step starts again each week, so it matches the weekday 0,2,4,6;",
        ),
        (cron("0 0 1-7 * MON"), r#"either is enough; to require both, write "+MON""#),
        (cron("0 0 30 2 */2"), "matches no time"),
        (every(14 * 86_400), "every 14days counts from 1970, so it runs on Thursdays"),
        (every(2_630_016), "every 30days 10h 33m 36s counts from 1970 and does not follow the calendar"),
    ] {
        let warnings = timing.warnings();
        assert!(matches!(&warnings[..], [only] if only.contains(expected)), "{timing:?}: {warnings:?}");
    }
    let plain = [
        "*/15 */6 * */3 *",
        "*/60 */24 */1 * 1-5",
        "0-59/45 * * * *",
        "0 0 1-7 * */7",
        "0 0 1 * +1",
        "@daily",
    ];
    for timing in plain.map(cron).into_iter().chain([every(90), every(86_400)]) {
        assert_eq!(timing.warnings(), [""; 0], "{timing:?}");
    }
}
