"""A cgroup with a memory limit, in version 1 or 2."""

import contextlib
import os
import threading
from pathlib import Path

from disks import CGROUPS


class MemoryCgroup:
    def __init__(self, limit: int):
        memberships = dict(line.split(":", 2)[1:] for line in Path("/proc/self/cgroup").read_text().splitlines())
        self.is_v1 = "memory" in memberships
        self.peak_sockets = 0

        # Version 2 allows no process beside a child with a controller. In version 1, outer limits should still apply.
        parent = CGROUPS
        if self.is_v1:
            own = CGROUPS / "memory" / memberships["memory"].lstrip("/")
            parent = own if own.exists() else CGROUPS / "memory"
        elif "memory" not in (parent / "cgroup.subtree_control").read_text().split():
            (parent / "cgroup.subtree_control").write_text("+memory")
        self.path = parent / f"ottla-test-{os.getpid()}"
        self.path.mkdir()

        (self.path / ("memory.limit_in_bytes" if self.is_v1 else "memory.max")).write_text(str(limit))
        if self.is_v1:
            # Only a limit makes version 1 count sockets. This one is never reached.
            (self.path / "memory.kmem.tcp.limit_in_bytes").write_text(str(64 * limit))

    def command(self, command: list[str]) -> list[str]:
        """Runs `command` inside the cgroup from its start."""
        return ["sh", "-c", f'echo $$ >{self.path}/cgroup.procs && exec "$@"', "sh", *command]

    def peak(self) -> int:
        """The most memory that the cgroup has held, including page cache. Version 1 leaves out `peak_sockets`."""
        return int((self.path / ("memory.max_usage_in_bytes" if self.is_v1 else "memory.peak")).read_text())

    def sample_sockets(self, stop: threading.Event) -> None:
        while self.is_v1 and not stop.wait(0.02):
            self.peak_sockets = max(self.peak_sockets, int((self.path / "memory.kmem.tcp.usage_in_bytes").read_text()))


@contextlib.contextmanager
def limited(limit: int):
    """Its processes must have ended by the end."""
    group, stop = MemoryCgroup(limit), threading.Event()
    sampler = threading.Thread(target=group.sample_sockets, args=(stop,))
    sampler.start()
    try:
        yield group
    finally:
        stop.set()
        sampler.join()
        group.path.rmdir()
