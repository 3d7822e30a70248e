//! Durations that people misread, in settings and on the command line.

use crate::types::duration::duration_as_text;

/// How a valid duration is read, if many expect something else. The text follows the duration.
pub fn misreading(text: &str) -> Option<String> {
    let length = duration_as_text(humantime::parse_duration(text).ok()?);
    let has_unit = |unit| text.split(|c: char| !c.is_alphabetic()).any(|word| word == unit);
    let words: Vec<_> = text.split_whitespace().collect();
    let is_digit = |c: char| c.is_ascii_digit();
    let why = if has_unit("M") {
        "M means months of 30.44 days. For minutes, write m"
    } else if has_unit("month") || has_unit("months") {
        "a month counts as 30.44 days, whatever the calendar says. Write days, such as 30d"
    } else if words.windows(2).any(|pair| pair[0].ends_with(is_digit) && pair[1].starts_with(is_digit)) {
        "digits with a space between them are one number. Give each number a unit"
    } else {
        return None;
    };
    Some(format!("is read as {length}: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn months_and_split_numbers_are_explained() {
        for (text, expected) in [
            ("5M", "is read as 152days 4h 48m: M means months"),
            ("1h 30 M", "For minutes, write m"),
            ("1month", "is read as 30days 10h 33m 36s: a month counts as"),
            ("1.5months", "a month counts as"),
            ("1 30m", "is read as 2h 10m: digits"),
        ] {
            assert!(misreading(text).is_some_and(|found| found.contains(expected)), "{text}");
        }
        for text in ["5m", "5ms", "5 min", "1h 30m", "30d", "2weeks", "1y", "0", "M", "5MB"] {
            assert_eq!(misreading(text), None, "{text}");
        }
    }
}
