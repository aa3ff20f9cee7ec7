"""Everything that a run measures and finds. Times are seconds since the load started."""

from dataclasses import dataclass, field

from levels import Level, Series

THROUGHPUT, LATENCY = "Acknowledged records per second", "Produce latency, highest p99 of a second, ms"
BACKLOG = "Records on their way through Kafka Connect"


@dataclass(frozen=True)
class Span:
    kind: str
    label: str
    start: float
    end: float


@dataclass
class Results:
    title: str
    spans: list[Span] = field(default_factory=list)
    series: dict[tuple[str, str], Series] = field(default_factory=dict)  # by metric and source
    levels: list[Level] = field(default_factory=list)
    totals: dict[str, int] = field(default_factory=dict)
    problems: list[str] = field(default_factory=list)

    def sample(self, metric: str, source: str, at: float, value: float) -> None:
        self.series.setdefault((metric, source), []).append((at, value))

    @property
    def verdict(self) -> str:
        if self.problems:
            return "Failed"
        return "Passed" if all(level.is_checked for level in self.levels) else "Passed, but too short for all leak checks"
