//! Says why an expression or a zone is refused, and how times that people often misread are read. Pure.

use std::time::Duration;

use super::cron::{CronTimes, needs_both_days};
use crate::types::duration::duration_as_text;

const DAY_S: u64 = 86_400;
const FIVE_FIELDS: &str = "minute, hour, day, month and weekday";
const WORDS: &str = "@hourly, @daily, @midnight, @weekly, @monthly, @yearly or @annually";

/// One of the five fields of an expression.
struct Field {
    name: &'static str,
    first: u32,
    /// Sunday may also be written as 7.
    last: u32,
    /// Of the values from the first one on.
    names: &'static [&'static str],
    /// After which its values start again.
    cycle: &'static str,
}

const MONTHS: [&str; 12] =
    ["JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC"];
const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];
const FIELDS: [Field; 5] = [
    Field { name: "minute", first: 0, last: 59, names: &[], cycle: "hour" },
    Field { name: "hour", first: 0, last: 23, names: &[], cycle: "day" },
    Field { name: "day", first: 1, last: 31, names: &[], cycle: "month" },
    Field { name: "month", first: 1, last: 12, names: &MONTHS, cycle: "year" },
    Field { name: "weekday", first: 0, last: 6, names: &WEEKDAYS, cycle: "week" },
];

/// Why [`CronTimes::parse`] refuses an expression, and what to write. The text follows the name of a field.
pub(super) fn expression_problem(expression: &str) -> String {
    let words: Vec<_> = expression.split(' ').filter(|word| !word.is_empty()).collect();
    let first = words.first().map(|word| word.to_ascii_lowercase()).unwrap_or_default();
    let is_foreign = |c: &char| !(c.is_ascii_graphic() || *c == ' ') || ['"', '\''].contains(c);
    if let Some(character) = expression.chars().find(is_foreign) {
        return format!(
            "has the character {character:?}: use only ASCII letters, digits, spaces and * , - /"
        );
    }
    match (first.as_str(), &words[..]) {
        ("@reboot", _) => "is @reboot, but a cluster has no time of booting: use `schedule run`".to_owned(),
        ("@every", _) => "has @every, which cron lacks: set `every` to the interval instead".to_owned(),
        (word, _) if word.starts_with("tz=") || word.starts_with("cron_tz=") => {
            "has a time zone: remove it, and set `zone` instead".to_owned()
        }
        (word, _) if word.starts_with('@') => format!("must be just one of {WORDS} if it begins with @"),
        (_, [_, _, _, _, _]) => {
            let problem = FIELDS.iter().zip(&words).find_map(|(field, text)| field.problem(text));
            problem.unwrap_or_else(|| format!("must have {FIVE_FIELDS}, such as \"0 3 * * *\""))
        }
        _ => count_problem(&words),
    }
}

/// For an expression that does not have five fields.
fn count_problem(words: &[&str]) -> String {
    let joined = words.join(" ").replace(", ", ",").replace(" ,", ",");
    if joined.split(' ').count() == 5 && CronTimes::parse(&joined).is_ok() {
        return format!("has a space in a list: write {joined:?}");
    }
    format!("must have five fields ({FIVE_FIELDS}), not {}: {}", words.len(), longer_advice(words))
}

/// Names five fields only if they mean the same as the input, whichever scheduler that comes from.
fn longer_advice(words: &[&str]) -> String {
    let valid = |five: &[&str]| Some(five.join(" ")).filter(|five| CronTimes::parse(five).is_ok());
    let is_field = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_digit() || "*?".contains(c)) || FIELDS[4].accepts(word)
    };
    let example = || "for 3:00 each day, write \"0 3 * * *\"".to_owned();
    let (second, five, year) = match *words {
        // A line of a crontab.
        [_, _, _, _, _, command, ..] if !is_field(command) => {
            return valid(&words[..5])
                .map_or_else(example, |five| format!("without the rest, write {five:?}"));
        }
        // EventBridge has no seconds, and always a question mark for the day or the weekday.
        [_, _, day, _, weekday, year]
            if day == "?" || weekday == "?" || year.parse().is_ok_and(|year: u32| year > 7) =>
        {
            ("0", &words[..5], year)
        }
        [second, _, _, _, _, _] => (second, &words[1..], "*"),
        [second, _, _, _, _, _, year] => (second, &words[1..6], year),
        _ => return example(),
    };
    let (day, weekday) = (five[2], five[4]);
    let has_numbers =
        |entry: &str| entry.split('#').next().is_some_and(|days| days.contains(|c: char| c.is_ascii_digit()));
    let difference = if second.parse() != Ok(0) {
        "cron has no seconds; for an interval, set `every`"
    } else if year != "*" {
        "cron has no years"
    } else if weekday.split(',').any(has_numbers) {
        "remove seconds and year, and write the weekdays as names, such as MON-FRI: Sunday is 0 here, and 1 in \
         Quartz and EventBridge"
    } else if !needs_both_days(day, weekday) {
        "remove seconds and year; with both a day and a weekday, cron runs if either matches"
    } else {
        return valid(five).map_or_else(example, |five| format!("without seconds or year, write {five:?}"));
    };
    difference.to_owned()
}

impl Field {
    fn accepts(&self, text: &str) -> bool {
        let fields = FIELDS.each_ref().map(|field| if field.name == self.name { text } else { "*" });
        CronTimes::parse(&fields.join(" ")).is_ok()
    }

    fn problem(&self, text: &str) -> Option<String> {
        let entry = text.split(',').find(|entry| !self.accepts(entry))?;
        let (problem, spelling) = self.entry_problem(entry);
        let shown = if entry.is_empty() { text } else { entry };
        let advice = match spelling.filter(|spelling| self.accepts(spelling)) {
            Some(spelling) => format!("write {spelling:?}"),
            None => self.forms(),
        };
        Some(format!("has {shown:?} in its {}, but {problem}: {advice}", self.name))
    }

    /// The fault in one entry of a list, and a spelling that its author may have meant.
    fn entry_problem(&self, entry: &str) -> (String, Option<String>) {
        let (range, step) = entry.split_once('/').map_or((entry, None), |(range, step)| (range, Some(step)));
        let (start, end) = range.split_once('-').map_or((range, None), |(start, end)| (start, Some(end)));
        let name = self.name;
        let first = self.first;
        let last = self.last;
        let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
        let bounds = || [start].into_iter().chain(end);
        let is_long_name = |text: &&str| {
            text.len() > 3
                && text.bytes().all(|byte| byte.is_ascii_alphabetic())
                && self.named(&text[..3]).is_some()
        };
        let short =
            bounds().filter(is_long_name).fold(entry.to_owned(), |all, long| all.replace(long, &long[..3]));
        if short != entry {
            return ("names have three letters".to_owned(), Some(short));
        }
        if let Some(number) = bounds().find(|text| is_number(text) && self.value(text).is_none()) {
            let wraps = first == 0 && entry == (last + 1).to_string();
            return (format!("there is no {name} {number}"), wraps.then(|| "0".to_owned()));
        }
        let step = match step.map(str::parse::<u16>) {
            Some(Ok(0) | Err(_)) => return (format!("a step must be a number from 1 to {last}"), None),
            Some(Ok(step)) => Some(step),
            None => None,
        };
        match (self.value(start), end.and_then(|end| self.value(end)), step) {
            _ if entry.is_empty() => ("a list can't have an empty entry".to_owned(), None),
            (_, _, Some(step)) if range.is_empty() => {
                ("a step needs a range before it".to_owned(), Some(format!("*/{step}")))
            }
            (Some(_), None, Some(step)) if end.is_none() => {
                ("a step needs a range before it".to_owned(), Some(format!("{start}-{last}/{step}")))
            }
            (Some(from), Some(to), step) if from > to => {
                let has_names = !is_number(start);
                ("a range can't run backwards".to_owned(), Some(self.wrapped(from, to, step, has_names)))
            }
            _ => ("cron does not know this form".to_owned(), (entry == "?").then(|| "*".to_owned())),
        }
    }

    /// The values from `from` over the end of the field to `to`.
    fn wrapped(&self, from: u32, to: u32, step: Option<u16>, has_names: bool) -> String {
        let text = |value: u32| match self.names.get((value - self.first) as usize) {
            Some(name) if has_names => (*name).to_owned(),
            Some(_) | None => value.to_string(),
        };
        let parts = [from..=self.last, self.first..=to].into_iter().filter(|part| !part.is_empty());
        let range = |(from, to)| if from == to { text(from) } else { format!("{}-{}", text(from), text(to)) };
        let entries: Vec<_> = match step {
            Some(step) => parts.flatten().step_by(step.into()).map(text).collect(),
            None => parts.map(|part| range(part.into_inner())).collect(),
        };
        entries.join(",")
    }

    fn named(&self, text: &str) -> Option<u32> {
        (self.first..)
            .zip(self.names)
            .find_map(|(value, name)| name.eq_ignore_ascii_case(text).then_some(value))
    }

    fn highest(&self) -> u32 {
        if self.names == WEEKDAYS { 7 } else { self.last }
    }

    fn value(&self, text: &str) -> Option<u32> {
        self.named(text).or(text.parse().ok()).filter(|value| (self.first..=self.highest()).contains(value))
    }

    fn forms(&self) -> String {
        let names = match self.names {
            [first, .., last] => format!(" or {first} to {last}"),
            _ => String::new(),
        };
        format!("use {} to {}{names}, in forms such as 1,3 or 1-5 or */2", self.first, self.highest())
    }

    /// People take `*/N` for an interval, but it starts again with each cycle of its field.
    fn step_warning(&self, text: &str) -> Option<String> {
        let (range, step) = text.split_once('/')?;
        let step = step.parse::<u32>().ok()?;
        let size = self.last - self.first + 1;
        let Self { name, cycle, first, last, .. } = *self;
        // Months differ in length, so no step fits them.
        let is_even = step == 1 || (size.is_multiple_of(step) && name != "day");
        if is_even || range.contains(',') || (range != "*" && step < size) {
            return None;
        }
        let start = self.value(range.split('-').next()?).unwrap_or(first);
        let values: Vec<_> =
            (start..=last.max(start)).step_by(step as usize).map(|value| value.to_string()).collect();
        let values = values.join(",");
        let unit = if name == "weekday" { "day" } else { name };
        let instead = if name == "month" { "" } else { "; for an interval, set `every` instead" };
        Some(format!(
            "{text:?} does not mean every {step} {unit}s: the step starts again each {cycle}, so it matches \
             the {name} {values}{instead}"
        ))
    }
}

/// How the parts of a valid expression are read that people often misread.
pub(super) fn expression_warnings(expression: &str) -> Vec<String> {
    let words: Vec<_> = expression.split(' ').collect();
    let [_, _, day, _, weekday] = words[..] else { return Vec::new() };
    let either = (!needs_both_days(day, weekday)).then(|| {
        format!(
            "it runs on the day {day:?} and also on the weekday {weekday:?}: either is enough; to require \
             both, write \"+{weekday}\""
        )
    });
    FIELDS.iter().zip(words).filter_map(|(field, text)| field.step_warning(text)).chain(either).collect()
}

/// People expect long intervals to follow the calendar.
pub(super) fn interval_warning(interval: Duration) -> Option<String> {
    let every = format!("every {}", duration_as_text(interval));
    if interval.as_secs().is_multiple_of(7 * DAY_S) {
        Some(format!(
            "{every} counts from 1970, so it runs on Thursdays at 0:00 UTC; for another weekday, set `cron`, \
             such as \"0 0 * * MON\""
        ))
    } else if interval.as_secs() >= 28 * DAY_S {
        Some(format!(
            "{every} counts from 1970 and does not follow the calendar; for months or years, set `cron`, such \
             as \"@monthly\" or \"@yearly\""
        ))
    } else {
        None
    }
}

/// The name of the zone that a user may mean by a city, or by an offset such as `UTC+2`.
pub(super) fn similar_zone(text: &str) -> Option<String> {
    let text = text.trim().replace(' ', "_").to_ascii_lowercase();
    let offset = text.trim_start_matches("utc").trim_start_matches("gmt").trim_end_matches(":00");
    // The database counts these offsets westwards.
    let city = match offset.parse::<i8>() {
        Ok(hours) => format!("GMT{:+}", -i16::from(hours)),
        Err(_) => text.rsplit('/').next()?.to_owned(),
    };
    let names = jiff::tz::db().available().map(|name| name.as_str().to_owned());
    names.filter(|name| name.rsplit('/').next().is_some_and(|last| last.eq_ignore_ascii_case(&city))).min()
}
