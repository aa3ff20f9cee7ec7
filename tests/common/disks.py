"""Small loop-mounted file systems that a test can fill, stall, throttle or fail."""

import contextlib
import fcntl
import os
import struct
import subprocess
from pathlib import Path

MIB = 1 << 20
# _IOR('X', 125, u32): the file system answers every later request with an I/O error; without flushing its journal (2).
EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH = 0x8004587D, 2
# _IOWR('X', 119, int) and the one after: writes block between the two.
FIFREEZE, FITHAW = 0xC0045877, 0xC0045878
CGROUPS = Path("/sys/fs/cgroup")
# The limits of `io.max` in cgroup v2, and their names in v1.
V1_LIMITS = {"rbps": "read_bps", "wbps": "write_bps", "riops": "read_iops", "wiops": "write_iops"}


class Disk:
    """An ext4 in a file, all of which root may fill."""

    def __init__(self, home: Path, name: str, mib: int):
        self.image, self.path = home / f"{name}.img", home / name
        self.path.mkdir()
        with self.image.open("wb") as file:
            file.truncate(mib * MIB)
        run("mkfs.ext4", "-q", "-m", "0", str(self.image))

    def mount(self) -> None:
        # `mount -o loop` would reuse the device of a failed file system that another mount namespace still holds.
        device = run("losetup", "--find", "--show", str(self.image)).strip()
        try:
            run("mount", device, str(self.path))
        finally:
            run("losetup", "--detach", device)  # takes effect after the unmount

    def unmount(self, *options: str) -> None:
        run("umount", *options, str(self.path))

    def fail(self) -> None:
        """Simulates a disk failure: unflushed data is lost, and all further I/O fails."""
        self._ioctl(EXT4_IOC_SHUTDOWN, NO_LOG_FLUSH)

    @contextlib.contextmanager
    def stalled(self):
        """Freezes the file system. Cached reads succeed, and writes block until the context ends."""
        self._ioctl(FIFREEZE, 0)
        try:
            yield
        finally:
            self._ioctl(FITHAW, 0)

    @contextlib.contextmanager
    def throttled(self, pid: int, **limits: int):
        """Limits the bytes (`rbps`, `wbps`) or operations (`riops`, `wiops`) per second of one process on this disk.
        Under cgroup v1, writes count only if the process syncs them itself."""
        number = self.path.stat().st_dev
        device = f"{os.major(number)}:{os.minor(number)}"
        with io_cgroup(pid) as group:
            try:
                for name, value in limits.items():
                    set_io_limit(group, device, name, value)
                yield
            finally:
                # Releases the I/O that is still queued.
                for name in limits:
                    set_io_limit(group, device, name, None)

    def evict(self, pattern: str) -> None:
        """Drops the matching files from the page cache."""
        paths = list(self.path.glob(pattern))
        assert paths, f"no file matches {pattern}"
        for path in paths:
            with path.open("rb") as file:
                os.fsync(file.fileno())
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)

    def fill(self) -> Path:
        """Fills all free space, and returns the file that occupies it. Call it again to fill space that was freed."""
        filler = self.path / "filler"
        with filler.open("ab") as file, contextlib.suppress(OSError):
            os.posix_fallocate(file.fileno(), file.tell(), max(self.free(), 1))
            while True:
                file.seek(0, os.SEEK_END)
                file.write(b"\0" * 65536)
                file.flush()
        return filler

    def _ioctl(self, what: int, how: int) -> None:
        directory = os.open(self.path, os.O_RDONLY)
        try:
            fcntl.ioctl(directory, what, struct.pack("I", how))
        finally:
            os.close(directory)

    def free(self) -> int:
        stat = os.statvfs(self.path)
        return stat.f_bavail * stat.f_frsize


@contextlib.contextmanager
def mounted(home: Path, name: str, mib: int):
    disk = Disk(home, name, mib)
    disk.mount()
    try:
        yield disk
    finally:
        disk.unmount("-l")


@contextlib.contextmanager
def io_cgroup(pid: int):
    """Moves a process into a new cgroup with the I/O controller, and back at the end."""
    memberships = dict(line.split(":", 2)[1:] for line in Path(f"/proc/{pid}/cgroup").read_text().splitlines())
    controller = "blkio" if "blkio" in memberships else ""
    root = CGROUPS / controller
    if not controller and "io" not in (root / "cgroup.subtree_control").read_text().split():
        (root / "cgroup.subtree_control").write_text("+io")
    origin, group = root / memberships[controller].lstrip("/"), root / f"ottla-test-{pid}"
    group.mkdir()
    try:
        (group / "cgroup.procs").write_text(str(pid))
        yield group
    finally:
        with contextlib.suppress(ProcessLookupError):
            # A container without a cgroup namespace has its own cgroup mounted as the root.
            ((origin if origin.exists() else root) / "cgroup.procs").write_text(str(pid))
        group.rmdir()


def set_io_limit(group: Path, device: str, name: str, value: int | None) -> None:
    if (group / "io.max").exists():
        (group / "io.max").write_text(f"{device} {name}={value or 'max'}")
    else:
        (group / f"blkio.throttle.{V1_LIMITS[name]}_device").write_text(f"{device} {value or 0}")


def run(*command: str) -> str:
    done = subprocess.run(command, capture_output=True, text=True)
    assert done.returncode == 0, f"without file systems of its own this proves nothing: {' '.join(command)}: {done.stderr}"
    return done.stdout
