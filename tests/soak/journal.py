"""What the Java clients have written and read, from the lines that Clients.java prints. Times are Unix seconds."""

from dataclasses import dataclass

from settings import STREAMS


@dataclass(slots=True)
class Write:
    """A record or a transaction. If it is neither acknowledged nor aborted, it may be stored or not."""

    sent: float
    key: str
    parts: int  # its records with a value, so 0 for a tombstone
    acked: float | None = None
    is_aborted: bool = False
    parts_read: tuple[int, ...] = ()
    last_read: float | None = None

    def is_acked_before(self, time: float) -> bool:
        return self.acked is not None and self.acked < time


class Journal:
    def __init__(self):
        self.streams: dict[str, dict[int, Write]] = {stream: {} for stream in STREAMS}
        self.errors: list[str] = []
        self.failed_transactions = 0

    def add(self, line: str) -> None:
        millis, event, stream, *details = line.split()
        time = int(millis) / 1000
        writes = self.streams[stream]

        match event, *details:
            case "sent", number, key, parts:
                writes[int(number)] = Write(time, key, int(parts))
            case "acked", number:
                writes[int(number)].acked = time
            case "aborted", number:
                writes[int(number)].is_aborted = True
            case "failed", _:
                self.failed_transactions += 1
            case "read", number, part if int(number) in writes:
                write = writes[int(number)]
                write.parts_read = tuple({*write.parts_read, int(part)})
                write.last_read = time
            case _:
                self.errors.append(f"{stream}: unexpected {event} in a Java client: {' '.join(details)}")

    def writes(self) -> list[Write]:
        return [write for writes in self.streams.values() for write in writes.values()]

    def next_number(self) -> int:
        return 1 + max(max(writes, default=-1) for writes in self.streams.values())

    def roll_back(self, point: float) -> None:
        """A restore may lose what was acknowledged after its point, and the clients of a deleted cluster may fail."""
        self.errors.clear()
        for write in self.writes():
            if not write.is_acked_before(point):
                write.acked = None
