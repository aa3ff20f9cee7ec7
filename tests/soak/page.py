"""Renders the results as one HTML page without scripts. Its timeline is also a standalone SVG image."""

import math
from collections import defaultdict
from html import escape

from levels import DESCRIPTORS, DISK, MEMORY, OBJECTS, THREADS, Level, Series
from results import BACKLOG, LATENCY, THROUGHPUT, Results

PANELS = (THROUGHPUT, LATENCY, BACKLOG, MEMORY, DESCRIPTORS, THREADS, DISK, OBJECTS)
COLORS = ("#0072b2", "#d55e00", "#009e73", "#cc79a7", "#555555")
LEFT, WIDTH, LANE, PLOT, PANEL = 130, 840, 17, 84, 136
MAX_POINTS = 360
STYLE = """body{font:15px/1.5 system-ui,sans-serif;max-width:1000px;margin:2em auto;padding:0 1em;color:#222}
table{border-collapse:collapse}td,th{text-align:left;padding:.2em 1.5em .2em 0;border-bottom:1px solid #ddd}
pre{white-space:pre-wrap;overflow-wrap:anywhere;background:#fdecea;padding:.6em}"""


def html(results: Results) -> str:
    spans = sorted(results.spans, key=lambda span: span.start)
    events = [(f"{span.start / 60:.1f}", span.label, f"{span.end - span.start:.0f}") for span in spans]
    return "\n".join(
        [
            f'<!doctype html><html lang="en"><meta charset="utf-8"><title>{escape(results.title)}</title><style>{STYLE}</style>',
            f"<h1>{results.verdict}</h1><p>{escape(results.title)}</p>",
            *(f"<pre>{escape(problem)}</pre>" for problem in results.problems),
            svg(results),
            table("Resource use", ("Median", "Middle third", "Last third", "Result"), [level_row(it) for it in results.levels]),
            table("Totals", ("Measure", "Value"), [(name, f"{value:,}") for name, value in results.totals.items()]),
            table("Events", ("Minute", "Event", "Seconds"), events),
            "</html>",
        ]
    )


def level_row(level: Level) -> tuple[str, ...]:
    result = "failed" if level.problem else "level" if level.is_checked else "not checked: the run is too short"
    return level.name, *("none" if it is None else f"{it:,.0f}" for it in (level.middle, level.last)), result


def table(title: str, heads: tuple[str, ...], rows: list[tuple[str, ...]]) -> str:
    def row(tag, cells):
        return "<tr>" + "".join(f"<{tag}>{escape(cell)}</{tag}>" for cell in cells) + "</tr>"

    return f"<h2>{title}</h2><table>{row('th', heads)}{''.join(row('td', it) for it in rows)}</table>" if rows else ""


def svg(results: Results) -> str:
    seconds = max([60, *(span.end for span in results.spans), *(at for it in results.series.values() for at, _ in it)])
    kinds = sorted({span.kind for span in results.spans}, key=lambda kind: (kind == "checks", kind.lower()))
    top = LANE * len(kinds) + 40

    rows = [(LANE * index + 6, lane(results, kind, seconds)) for index, kind in enumerate(kinds)]
    rows += [(top + PANEL * index, panel(results, metric, seconds)) for index, metric in enumerate(PANELS)]
    return (
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {LEFT + WIDTH + 30} {top + PANEL * len(PANELS) - 20}" '
        f'font-family="sans-serif" font-size="12" role="img"><title>{escape(results.title)}</title>'
        '<rect width="100%" height="100%" fill="white"/>'
        + "".join(f'\n<g transform="translate({LEFT} {y})">{row}</g>' for y, row in rows)
        + "</svg>\n"
    )


def lane(results: Results, kind: str, seconds: float) -> str:
    spans = [span for span in results.spans if span.kind == kind]
    return text(-8, 10, kind, "end") + rule(6) + bars(spans, seconds, 12, "#999" if kind == "checks" else "#b2182b")


def panel(results: Results, metric: str, seconds: float) -> str:
    width = max(10, math.ceil(seconds / MAX_POINTS))
    lines = {source: downsample(it, width, metric) for (name, source), it in sorted(results.series.items()) if name == metric}
    highest = max([1, *(value for line in lines.values() for _, value in line)])
    if metric == LATENCY:
        ticks = [10**power for power in range(math.floor(math.log10(highest)) + 2)]
    else:
        ticks = [round_up(highest / 3) * index for index in range(4)]

    def y(value: float) -> float:
        return PLOT * (1 - (math.log(max(value, 1), ticks[-1]) if metric == LATENCY else value / ticks[-1]))

    parts = [bars([span for span in results.spans if span.kind != "checks"], seconds, PLOT, "#f7eeee"), text(0, -9, metric)]
    parts += [rule(y(tick)) + text(-8, y(tick) + 4, f"{tick:,}", "end") for tick in ticks]
    for minute in range(0, int(seconds / 60) + 1, round_up(seconds / 600)):
        parts.append(text(WIDTH * minute * 60 / seconds, PLOT + 15, f"{minute} min", "middle"))

    for index, (source, line) in enumerate(lines.items()):
        color = COLORS[index % len(COLORS)]
        path, previous = "", -math.inf
        for at, value in line:  # a gap shows that the process was not running
            path += f"{'L' if at - previous <= 2 * width else 'M'}{WIDTH * at / seconds:.0f} {y(value):.1f}"
            previous = at
        parts.append(f'<path d="{path}" fill="none" stroke="{color}" stroke-width="1.3"/>')
        parts.append(text(WIDTH - 70 * (len(lines) - index - 1), -9, source, "end", color))

    return "".join(parts)


def downsample(series: Series, width: int, metric: str) -> Series:
    """One point per `width` seconds: the average throughput, or the peak of any other metric."""
    buckets = defaultdict(list)
    for at, value in series:
        buckets[at // width * width].append(value)
    return [(at, sum(values) / width if metric == THROUGHPUT else max(values)) for at, values in sorted(buckets.items())]


def round_up(value: float) -> int:
    magnitude = 10 ** math.floor(math.log10(max(value, 1)))
    return next(step * magnitude for step in (1, 2, 3, 5, 10) if step * magnitude >= value)


def bars(spans: list, seconds: float, height: int, color: str) -> str:
    return "".join(
        f'<rect x="{WIDTH * span.start / seconds:.1f}" width="{max(2, WIDTH * (span.end - span.start) / seconds):.1f}" '
        f'height="{height}" fill="{color}"><title>{escape(span.label)}</title></rect>'
        for span in spans
    )


def rule(y: float) -> str:
    return f'<path d="M0 {y:.1f}h{WIDTH}" stroke="#ddd"/>'


def text(x: float, y: float, content: str, anchor: str = "start", color: str = "#222") -> str:
    return f'<text x="{x:.0f}" y="{y:.0f}" text-anchor="{anchor}" fill="{color}">{escape(content)}</text>'
