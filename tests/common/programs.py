"""Apache's long-running programs (a Connect worker, a Streams application) as processes that end with the test."""

import contextlib
import signal
import subprocess
from collections.abc import Callable, Sequence
from pathlib import Path

import apache
import wait


class Program:
    """One Java program, which runs inside a `with` and prints to `log`. The file with `properties` follows `arguments`."""

    def __init__(self, home: Path, main: str, properties: dict[str, str], earlier: bool = False, arguments: Sequence[str] = ()):
        home.mkdir(exist_ok=True)
        self.log = home / f"{main.rsplit('.', 1)[-1]}.log"
        self.properties_file = self.log.with_suffix(".properties")
        self.properties_file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
        self.main, self.arguments, self.earlier, self.endings = main, arguments, earlier, (0, 143)

    def __enter__(self) -> Program:
        with self.log.open("ab") as log:
            command = apache.java(self.main, *self.arguments, str(self.properties_file), heap="512M", earlier=self.earlier)
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        return self

    def __exit__(self, failure, *_) -> None:
        """Asks it to end, as an operator would; after a failure it is not waited for."""
        self.process.kill() if failure else self.process.terminate()
        try:
            code = self.process.wait(60)
        except subprocess.TimeoutExpired:
            details = f"{self.tail()}\n{self.thread_dump()}"
            self.process.kill()
            raise AssertionError(f"did not stop:\n{details}") from None
        assert failure or code in self.endings, f"ended with {code}:\n{self.tail()}"

    def kill(self) -> None:
        self.process.kill()
        self.endings = (-9,)

    def until(self, what: str, holds: Callable[[], bool], seconds: float = 120) -> None:
        """Waits for a condition, and fails at once if the program exits first."""

        def holds_while_running() -> bool:
            if holds():
                return True
            assert self.process.poll() is None, f"ended with {self.process.returncode}, still no {what}:\n{self.tail()}"
            return False

        wait.until(what, holds_while_running, seconds, interval=0.1, details=self.tail)

    def thread_dump(self) -> str:
        """The JVM prints its threads to the log on SIGQUIT, even during its shutdown."""
        start = self.log.stat().st_size
        self.process.send_signal(signal.SIGQUIT)

        def output() -> str:
            return self.log.read_bytes()[start:].decode(errors="replace")

        # An incomplete dump must not hide the failure that the caller reports.
        with contextlib.suppress(AssertionError):
            wait.until("the end of the thread dump", lambda: "JNI global refs" in output(), 10, interval=0.1)
        return output()

    def tail(self, lines: int = 30) -> str:
        return "\n".join(self.log.read_text(errors="replace").splitlines()[-lines:])
