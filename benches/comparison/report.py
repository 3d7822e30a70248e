"""Prints the results as tables and as a chart."""

import math
import statistics
from collections.abc import Iterator

from comparison.cases import CASES
from comparison.measure import Measurement

# The measurements of all rounds, by case and system. The other system comes last.
Results = dict[str, dict[str, list[Measurement]]]

COLOURS = {
    "majorityd": "#2b6cb0",
    "etcd": "#d69e2e",
    "rslock": "#9b2c2c",
    "postgres": "#6b46c1",
    "nats-3": "#2f855a",
    "rabbitmq-3": "#c05621",
}


def tables(results: Results) -> str:
    all_lines = [list(table(results)) for table in (_rates, _latencies, _gaps, _changes)]
    return "\n\n".join("\n".join(lines) for lines in all_lines if lines[2:])


def _median(rounds: list[Measurement], field: str) -> float:
    return float(statistics.median(getattr(measured, field) for measured in rounds))


def _spread(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):,.{digits}f} ({min(values):,.{digits}f}–{max(values):,.{digits}f})"


def _ratio(ours: list[Measurement], theirs: list[Measurement]) -> str:
    rounds = zip(ours, theirs, strict=True)
    return _spread([one.rate / other.rate if other.rate else math.inf if one.rate else 1 for one, other in rounds], 2)


def _rates(results: Results) -> Iterator[str]:
    yield "| Work | Against | Per second | Ratio | p99, ms | CPU, µs |"
    yield "| --- | --- | --: | --- | --: | --: |"
    for name, systems in _at_full_speed(results).items():
        case = CASES[name]
        for system, ours in systems.items():
            if system == case.other:
                continue
            both = [ours, systems[case.other]] if case.other else [ours]
            cpu = [statistics.median(one.cpu_us[group] for one in ours) for group in ("daemons", "Redis")]
            cells = [
                case.title + ("" if system == "majorityd" else f" ({system})"),
                case.other or "",
                "/".join(f"{_median(rounds, 'rate'):,.0f}" for rounds in both),
                _ratio(ours, both[-1]) if case.other else "",
                "/".join(f"{_median(rounds, 'p99_ms'):.1f}" for rounds in both),
                "+".join(f"{micros:.0f}" for micros in cpu),
            ]
            yield f"| {' | '.join(cells)} |"


def _latencies(results: Results) -> Iterator[str]:
    yield "| Work | System | Median, ms | p99, ms |"
    yield "| --- | --- | --: | --: |"
    for case, systems in results.items():
        for system, rounds in systems.items() if CASES[case].rate and not CASES[case].fault else ():
            median, p99 = _spread([one.p50_ms for one in rounds], 1), _spread([one.p99_ms for one in rounds], 1)
            yield f"| {CASES[case].title} | {system} | {median} | {p99} |"


def _gaps(results: Results) -> Iterator[str]:
    yield "| Work | System | Syncs | Longest gap, ms | Failed calls |"
    yield "| --- | --- | --- | --: | --: |"
    for case, systems in results.items():
        for system, rounds in systems.items() if CASES[case].fault else ():
            gaps, failed = _spread([one.gap_ms for one in rounds], 0), _spread([one.failed for one in rounds], 0)
            yield f"| {CASES[case].title} | {system} | {rounds[0].syncs} | {gaps} | {failed} |"


def _changes(results: Results) -> Iterator[str]:
    yield "| Against the earlier build | Rate | p99 | CPU time |"
    yield "| --- | --- | --- | --- |"
    for case, systems in _at_full_speed(results).items():
        if "earlier" in systems:
            rounds = list(zip(systems["majorityd"], systems["earlier"], strict=True))
            p99 = _spread([new.p99_ms / old.p99_ms for new, old in rounds], 2)
            cpu = _spread([_cpu_us(new) / _cpu_us(old) for new, old in rounds], 2)
            yield f"| {case} | {_ratio(systems['majorityd'], systems['earlier'])} | {p99} | {cpu} |"


def _cpu_us(measured: Measurement) -> float:
    return measured.cpu_us["daemons"] + measured.cpu_us["Redis"]


def _at_full_speed(results: Results) -> Results:
    return {case: systems for case, systems in results.items() if not CASES[case].fault and not CASES[case].rate}


def chart(results: Results) -> str:
    """Draws operations per second as bars. The scale is logarithmic, because results differ by a factor of 100."""
    results = _at_full_speed(results)
    rates = [_median(rounds, "rate") for systems in results.values() for rounds in systems.values()]
    top = 10 ** math.ceil(math.log10(max([100, *rates])))
    left, width, height, gap = 320, 420, 16, 10
    parts, y = [], 30
    for case, systems in results.items():
        y += gap
        parts.append(f'<text x="{left - 10}" y="{y + 12}" text-anchor="end">{CASES[case].title}</text>')
        for system, rounds in systems.items():
            rate, colour = _median(rounds, "rate"), COLOURS.get(system, "#718096")
            length = width * math.log10(max(rate, 10) / 10) / math.log10(top / 10)
            parts.append(f'<rect x="{left}" y="{y}" width="{length:.0f}" height="{height - 3}" fill="{colour}"/>')
            parts.append(f'<text x="{left + length + 6:.0f}" y="{y + 11}">{system} {rate:,.0f}</text>')
            y += height
    size = f'width="{left + width + 160}" height="{y + 20}"'
    head = f'<svg xmlns="http://www.w3.org/2000/svg" {size} font-family="sans-serif" font-size="12">'
    title = '<text x="10" y="20" font-size="14">Operations per second, logarithmic</text>'
    return "\n".join([head, '<rect width="100%" height="100%" fill="white"/>', title, *parts, "</svg>"]) + "\n"
