"""The clock and the threads of a run. A failure on any thread becomes a problem in the results, and ends the run."""

import contextlib
import threading
import time
import traceback
from collections.abc import Callable

from results import Results, Span


class Stopped(Exception):
    """The run ends because of a problem that is already recorded."""


class Recorder:
    def __init__(self, results: Results):
        self.results = results
        self.started = time.time()
        self.failed = threading.Event()
        self.lock = threading.Lock()

    def now(self) -> float:
        return time.time() - self.started

    def log(self, message: str) -> None:
        print(f"{time.strftime('%H:%M:%S', time.gmtime())} {message}\n", end="", flush=True)

    def count(self, name: str, amount: int = 1) -> None:
        with self.lock:
            self.results.totals[name] = self.results.totals.get(name, 0) + amount

    def check(self) -> None:
        if self.failed.is_set():
            raise Stopped

    def sleep_until(self, at: float) -> None:
        self.failed.wait(max(0, at - self.now()))
        self.check()

    @contextlib.contextmanager
    def span(self, kind: str, label: str = ""):
        start = self.now()
        self.log(f"minute {start / 60:.1f}: {label or kind}")
        try:
            yield
        finally:
            self.results.spans.append(Span(kind, label or kind, start, self.now()))

    @contextlib.contextmanager
    def catching(self, name: str):
        try:
            yield
        except Stopped:
            pass
        except (Exception, KeyboardInterrupt) as error:
            self.log(f"{name} failed:\n{traceback.format_exc()}")
            self.results.problems.append(f"minute {self.now() / 60:.1f}, {name}: {str(error) or repr(error)}")
            self.failed.set()

    def spawn(self, name: str, function: Callable, *arguments) -> threading.Thread:
        thread = threading.Thread(target=self.catching(name)(function), args=arguments, name=name, daemon=True)
        thread.start()
        return thread

    @contextlib.contextmanager
    def repeating(self, name: str, seconds: float, function: Callable[[int], None], overlap: bool = False):
        """Calls `function` with 0, 1, 2 and so on at this interval. A block that succeeds waits for the last calls."""
        stop = threading.Event()

        def repeat():
            calls, number = [], 0
            while not stop.is_set() and not self.failed.is_set():
                calls = [*filter(threading.Thread.is_alive, calls), self.spawn(f"{name} {number}", function, number)]
                number += 1
                stop.wait(seconds)
                if not overlap:
                    calls[-1].join()

            for call in calls:
                call.join()

        thread = self.spawn(name, repeat)
        try:
            yield
        finally:
            stop.set()
        thread.join()
        self.check()
