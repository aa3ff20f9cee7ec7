"""Compares the numbered records that Kafka Connect's source was given with the lines that its sink has written."""

import math
import re
from dataclasses import dataclass, field

RECORD = re.compile(r"record (0|[1-9][0-9]*)")


@dataclass
class Deliveries:
    """Delivery is at least once, and in any order. Times are Unix seconds."""

    given_at: list[float] = field(default_factory=list)
    first_delivered: dict[int, float] = field(default_factory=dict)
    last_delivered: dict[int, float] = field(default_factory=dict)
    duplicates: int = 0
    unexpected: list[str] = field(default_factory=list)
    incomplete_line: str = ""

    def give(self, count: int, time: float) -> str:
        """Returns the next lines for the source."""
        numbers = range(self.given, self.given + count)
        self.given_at += [time] * count
        return "".join(f"record {number}\n" for number in numbers)

    def receive(self, text: str, time: float) -> None:
        """Takes the sink's next output, which can end within a line."""
        *lines, self.incomplete_line = (self.incomplete_line + text).split("\n")

        for line in lines:
            match = RECORD.fullmatch(line)
            if not match or (number := int(match[1])) >= self.given:
                self.unexpected.append(line)
                continue

            self.duplicates += number in self.first_delivered
            self.last_delivered[number] = time
            self.first_delivered.setdefault(number, time)

    @property
    def given(self) -> int:
        return len(self.given_at)

    @property
    def backlog(self) -> int:
        return self.given - len(self.first_delivered)

    def missing(self, count: int) -> list[int]:
        """The records among the first `count` that the sink lacks."""
        return [number for number in range(count) if number not in self.first_delivered]

    def repeated(self, delivered_before: float, again_after: float) -> list[int]:
        early = [number for number in range(self.given) if self.first_delivered.get(number, math.inf) < delivered_before]
        return [number for number in early if self.last_delivered[number] > again_after]

    def not_repeated(self, given_after: float, again_after: float) -> list[int]:
        """The sink may have a record that a restored topic lacks. Only its second delivery shows that it is back."""
        late = [number for number in range(self.given) if self.given_at[number] > given_after]
        return [number for number in late if self.last_delivered.get(number, math.inf) <= again_after]
