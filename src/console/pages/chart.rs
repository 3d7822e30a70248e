//! Small charts of the last hour, as SVG.

use maud::{Html, html};

use crate::console::history::SPAN;
use crate::runtime::Moment;

/// Width and height of the drawing. The style sheet stretches it.
const WIDTH: f64 = 240.0;
const HEIGHT: f64 = 40.0;
/// A longer gap between samples interrupts the line.
const GAP: f64 = 8.0;

/// Draws values over the last hour, up to `now`. `label` describes the chart for screen readers.
pub(super) fn chart(label: &str, now: Moment, values: impl Iterator<Item = (Moment, f64)>) -> Html {
    let values: Vec<(f64, f64)> = values
        .filter(|(at, _)| now.since(*at) <= SPAN)
        .map(|(at, value)| (WIDTH * (1.0 - now.since(at).as_secs_f64() / SPAN.as_secs_f64()), value))
        .collect();
    let highest = values.iter().map(|(_, value)| *value).fold(0.0, f64::max);
    let y = |value: f64| HEIGHT - 1.0 - (HEIGHT - 3.0) * if highest > 0.0 { value / highest } else { 0.0 };
    let mut lines: Vec<Vec<(f64, f64)>> = Vec::new();
    for (x, value) in values {
        match lines.last_mut() {
            Some(line) if line.last().is_some_and(|(last, _)| x - last <= GAP) => line.push((x, y(value))),
            Some(_) | None => lines.push(vec![(x, y(value))]),
        }
    }
    html! {
        svg.chart viewBox=(format!("0 0 {WIDTH} {HEIGHT}")) preserveAspectRatio="none" role="img"
            aria-label=(format!("{label} over the last hour, at most {}", short(highest))) {
            @for line in &lines {
                @if let (Some(first), Some(last)) = (line.first(), line.last()) {
                    polygon.area points=(format!("{:.1},{HEIGHT} {} {:.1},{HEIGHT}", first.0, points(line), last.0)) {}
                    // A single point would be invisible without a second one.
                    polyline.line points=(format!("{} {:.1},{:.1}", points(line), last.0 + 0.5, last.1)) {}
                }
            }
        }
    }
}

fn points(line: &[(f64, f64)]) -> String {
    line.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect::<Vec<_>>().join(" ")
}

/// A number with about three digits.
pub(super) fn short(value: f64) -> String {
    match value {
        value if value >= 1_000_000.0 => format!("{:.1} M", value / 1_000_000.0),
        value if value >= 10_000.0 => format!("{:.0} k", value / 1_000.0),
        value if value >= 100.0 || value == value.trunc() => format!("{value:.0}"),
        value if value >= 0.1 => format!("{value:.1}"),
        value => format!("{value:.2}"),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> Moment {
        Moment::from_start(Duration::from_secs(seconds))
    }

    #[test]
    fn line_is_interrupted_where_samples_are_missing() {
        let drawn = |seconds: &[u64]| {
            let values = seconds.iter().map(|second| (at(*second), 5.0));
            chart("ready", at(7_200), values).into_string().matches("<polyline").count()
        };
        assert_eq!(drawn(&[]), 0);
        assert_eq!(drawn(&[7_200]), 1);
        assert_eq!(drawn(&[5_000, 5_015, 5_030]), 1);
        assert_eq!(drawn(&[5_000, 5_015, 6_500]), 2);
        assert_eq!(drawn(&[100]), 0, "older than an hour");
    }

    #[test]
    fn numbers_are_short() {
        for (value, text) in [
            (0.0, "0"),
            (0.05, "0.05"),
            (1.25, "1.2"),
            (7.0, "7"),
            (432.1, "432"),
            (99_999.0, "100 k"),
            (2.5e6, "2.5 M"),
        ] {
            assert_eq!(short(value), text);
        }
    }
}
