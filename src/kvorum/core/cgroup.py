"""Kills or freezes all processes of a guest or a lab machine at once, through its control group.

This module uses only cgroup v2. Freezing needs Linux 5.2, and killing needs Linux 5.14. Neither needs a
cgroup controller, so both also work on hosts that mount v2 next to v1. See the kernel's
Documentation/admin-guide/cgroup-v2.rst.
"""

from __future__ import annotations

import errno
import os
import select
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

CGROUPS = Path("/sys/fs/cgroup")
"""Where an installed node has cgroup v2."""
_FAST_FREEZE_S = 1.0
"""How many seconds to wait for a freeze before checking whether a process is stuck in the kernel."""
_LOOK_AGAIN_S = 0.05
"""The kernel delays a group's events, and drops them if systemd removes the group meanwhile."""


def hierarchy(mountinfo: str) -> Path | None:
    """Returns the mount point of cgroup v2, or ``None``.

    ``mountinfo`` is the text of /proc/self/mountinfo.
    """
    for line in mountinfo.splitlines():
        fields = line.split()
        fs_type = fields[fields.index("-") + 1]
        if fs_type == "cgroup2":
            return Path(fields[4])
    return None


@dataclass(frozen=True, slots=True)
class Cgroup:
    """A control group, identified by its directory."""

    path: Path

    def create(self) -> None:
        """Create the group. It may exist already."""
        self.path.mkdir(exist_ok=True)

    def hand_down_controllers(self) -> None:
        """Enable all available controllers for the child groups. On a cgroup v1 host, none are available."""
        controllers = (self.path / "cgroup.controllers").read_text().split()
        for name in controllers:
            try:
                (self.path / "cgroup.subtree_control").write_text(f"+{name}")
            except OSError:  # a controller that can't be enabled here is not needed
                continue

    def join(self) -> None:
        """Move the calling process into the group."""
        (self.path / "cgroup.procs").write_text("0")

    def kill(self) -> None:
        """Send SIGKILL to every process in the group and its child groups, including frozen processes.

        Does nothing if the group no longer exists.
        """
        try:
            (self.path / "cgroup.kill").write_text("1")
        except FileNotFoundError:
            return

    def set_frozen(self, frozen: bool, deadline_s: float = 10.0) -> bool:
        """Freeze or thaw every process in the group. Returns whether that succeeded within the deadline."""
        (self.path / "cgroup.freeze").write_text("1" if frozen else "0")
        if self._wait("frozen", int(frozen), min(_FAST_FREEZE_S, deadline_s)):
            return True
        # A process may be blocked in the kernel, waiting for a FUSE daemon that is already frozen (fuse(4)).
        # The kernel then never reports the group as frozen, so accept a group whose threads are all idle.
        if frozen and self._all_threads_idle():
            return True
        return self._wait("frozen", int(frozen), deadline_s - _FAST_FREEZE_S)

    def thaw(self) -> None:
        """Let the processes go on, without waiting for that. Does nothing if the group no longer exists."""
        with _unless_removed():
            (self.path / "cgroup.freeze").write_text("0")

    def _all_threads_idle(self) -> bool:
        """Returns whether all threads in the group are idle, which means that none is in the state R.

        Threads that the caller's PID namespace can't see are skipped.
        """
        for threads_file in self.path.rglob("cgroup.threads"):
            for thread in threads_file.read_text().split():
                with suppress(OSError):
                    state = Path(f"/proc/{thread}/stat").read_text().rpartition(")")[2].split()[0]
                    if state == "R":
                        return False
        return True

    def wait_empty(self, deadline_s: float) -> bool:
        """Wait until the group and its child groups are empty. Returns whether that happened in time."""
        with _unless_removed():
            return self._wait("populated", 0, deadline_s)
        return True  # only an empty group can be removed

    def remove(self) -> None:
        """Remove the group and its subgroups, if they exist. They must have no processes."""
        for folder, _, _ in os.walk(self.path, topdown=False):
            try:
                Path(folder).rmdir()
            except FileNotFoundError:
                continue

    def clear(self, deadline_s: float) -> bool:
        """Kill the group's processes and remove the group. Returns whether that succeeded in time.

        If a process joins the group in the meantime, both steps are repeated.
        """
        deadline = time.monotonic() + deadline_s
        while self.path.exists():
            self.kill()
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0 or not self.wait_empty(remaining_s):
                return False
            with suppress(OSError):
                self.remove()
        return True

    def _wait(self, key: str, value: int, deadline_s: float) -> bool:
        deadline = time.monotonic() + deadline_s
        with (self.path / "cgroup.events").open("rb", buffering=0) as events:
            poll = select.poll()
            poll.register(events, select.POLLPRI)
            while True:
                events.seek(0)
                values = dict(line.split() for line in events.read().decode().splitlines())
                if int(values.get(key, "0")) == value:
                    return True
                remaining_s = deadline - time.monotonic()
                if remaining_s <= 0:
                    return False
                poll.poll(min(remaining_s, _LOOK_AGAIN_S) * 1000)


def freeze_all(groups: Sequence[Cgroup], deadline_s: float) -> bool:
    """Freeze several groups at once. Returns whether none of them can execute any more. Never raises.

    A group that does not exist counts as frozen.
    """
    deadline = time.monotonic() + deadline_s
    try:
        for group in groups:
            with _unless_removed():
                (group.path / "cgroup.freeze").write_text("1")
        for group in groups:
            with _unless_removed():
                # A thread that hangs in the kernel keeps "frozen 0". It freezes before it returns from there.
                while not (group._wait("frozen", 1, 0.0) or group._all_threads_idle()):
                    if time.monotonic() >= deadline:
                        return False
                    group._wait("frozen", 1, _LOOK_AGAIN_S)
    except OSError:
        return False
    return True


@contextmanager
def _unless_removed() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENODEV):
            raise
