"""Whether resource use levels off. It compares medians, because each fault causes a peak."""

from dataclasses import dataclass
from statistics import median

Series = list[tuple[float, float]]  # seconds since the start, and the value

TOLERANCE = 0.2
MIN_SAMPLES = 10
MEMORY, DESCRIPTORS, THREADS, DISK, OBJECTS = (
    "Memory, MiB",
    "File descriptors",
    "Threads",
    "Disk use, MiB",
    "Objects in the store",
)
# In a shorter run, the middle third starts before the retentions have taken effect.
MIN_MINUTES = {DESCRIPTORS: 15, THREADS: 15, MEMORY: 30, DISK: 30, OBJECTS: 30}


@dataclass(frozen=True)
class Level:
    name: str
    middle: float | None
    last: float | None
    is_checked: bool

    @property
    def problem(self) -> str | None:
        if not self.is_checked:
            return None
        if not self.middle or not self.last:
            return f"{self.name} is zero or has too few samples"
        if abs(self.last - self.middle) > TOLERANCE * self.middle:
            return f"{self.name} did not level off: {self.middle:.0f} in the middle third, {self.last:.0f} in the last"
        return None


def measure(series: dict[tuple[str, str], Series], spared: int, seconds: float) -> list[Level]:
    """`series` is keyed by metric and source."""
    keys = [(metric, f"broker {spared}") for metric in (MEMORY, DESCRIPTORS, THREADS, DISK)]
    keys += [(OBJECTS, "tiered"), (OBJECTS, "backup")]

    def third(key: tuple[str, str], index: int) -> float | None:
        values = [value for at, value in series.get(key, []) if index <= 3 * at / seconds < index + 1]
        return median(values) if len(values) >= MIN_SAMPLES else None

    return [Level("{} ({})".format(*key), third(key, 1), third(key, 2), seconds >= 60 * MIN_MINUTES[key[0]]) for key in keys]
