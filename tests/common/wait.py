"""Polls until a condition holds. Helpers with another default timeout or interval build on this module."""

import time
from collections.abc import Callable


def poll[T](
    what: str,
    probe: Callable[[], T],
    seconds: float,
    *,
    interval: float | Callable[[float], float] = 0.05,
    retry_on: type[Exception] | tuple[type[Exception], ...] = (),
    details: Callable[[], str] | None = None,
) -> tuple[T, float]:
    """Returns the first true result of `probe`, and the seconds that it took.

    `interval` is the pause between two attempts, or a function of the elapsed time that returns it. An exception in
    `retry_on` counts as a false result. On a timeout, the text of `details` is added to the AssertionError.
    """
    started = time.monotonic()
    while True:
        result, error = None, None
        try:
            result = probe()
        except retry_on as caught:
            error = caught

        elapsed = time.monotonic() - started
        if result:
            return result, elapsed
        if elapsed >= seconds:
            last = f"last result: {result!r}" if error is None else f"last error: {type(error).__name__}: {error}"
            message = f"timed out after {seconds} s: {what} ({last})"
            raise AssertionError(f"{message}\n{details()}" if details else message)

        time.sleep(interval(elapsed) if callable(interval) else interval)


def until[T](what: str, probe: Callable[[], T], seconds: float = 90, **options) -> T:
    """Returns the first true result of `probe`. The options are those of `poll`."""
    result, _ = poll(what, probe, seconds, **options)
    return result
