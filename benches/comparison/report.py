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
    "nats-3": "#2f855a",
    "rabbitmq-3": "#c05621",
}


def tables(results: Results) -> str:
    return "\n\n".join("\n".join(lines) for lines in (list(_rates(results)), list(_gaps(results))) if lines[2:])


def _median(rounds: list[Measurement], field: str) -> float:
    return float(statistics.median(getattr(measured, field) for measured in rounds))


def _spread(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):,.{digits}f} ({min(values):,.{digits}f} to {max(values):,.{digits}f})"


def _rates(results: Results) -> Iterator[str]:
    yield "| Work | System | Syncs | Per second | p50, ms | p99, ms | CPU each, µs | Times the other system |"
    yield "| --- | --- | --- | --: | --: | --: | --- | --- |"
    for case, systems in _without_faults(results).items():
        for system, rounds in systems.items():
            cpu = [f"{name} {statistics.median(one.cpu_us[name] for one in rounds):.0f}" for name in rounds[0].cpu_us]
            other = systems.get(CASES[case].other or "", rounds)
            ratios = [ours.rate / max(theirs.rate, 1) for ours, theirs in zip(rounds, other, strict=True)]
            cells = [CASES[case].title, system, rounds[0].syncs, f"{_median(rounds, 'rate'):,.0f}"]
            cells += [f"{_median(rounds, 'p50_ms'):.1f}", f"{_median(rounds, 'p99_ms'):.1f}", ", ".join(cpu)]
            yield f"| {' | '.join(cells)} | {'' if rounds is other else '× ' + _spread(ratios, 2)} |"


def _gaps(results: Results) -> Iterator[str]:
    yield "| Work | System | Syncs | Longest gap, ms | Failed calls |"
    yield "| --- | --- | --- | --: | --: |"
    for case, systems in results.items():
        for system, rounds in systems.items() if CASES[case].fault else ():
            gaps, failed = _spread([one.gap_ms for one in rounds], 0), _spread([one.failed for one in rounds], 0)
            yield f"| {CASES[case].title} | {system} | {rounds[0].syncs} | {gaps} | {failed} |"


def _without_faults(results: Results) -> Results:
    return {case: systems for case, systems in results.items() if not CASES[case].fault}


def chart(results: Results) -> str:
    """Draws operations per second as bars. The scale is logarithmic, because results differ by a factor of 100."""
    results = _without_faults(results)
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
