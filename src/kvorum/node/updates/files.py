"""Defines the files through which pvedaemon and the worker of an installation talk.

The worker upgrades Kvorum itself, so a newer pvedaemon reads what an older worker writes. Therefore, never
remove or rename a file or a field.
"""

from __future__ import annotations

import contextlib
import enum
import fcntl
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

import msgspec

from kvorum.core import durable


class Job(msgspec.Struct, frozen=True):
    """The order for the worker. The worker removes it, so it is carried out at most once."""

    root: str
    lock_wait_s: float
    proxy: str = ""
    package_file: str = ""
    """The path of a package that apt gets as a further source."""
    package_sha256: str = ""


class Installation(msgspec.Struct, frozen=True):
    """The state of the last installation."""

    upid: str
    status: Literal["running", "ok", "failed"] = "running"
    message: str = ""
    endtime: int = 0
    stopped: bool = False
    """Whether it failed only because somebody stopped it, before dpkg had begun."""


@dataclass(frozen=True, slots=True)
class Files:
    """The files of the last installation. All methods block."""

    folder: Path

    @property
    def job(self) -> Path:
        """The ``Job``."""
        return self.folder / "job.json"

    @property
    def state(self) -> Path:
        """The ``Installation``."""
        return self.folder / "installation.json"

    @property
    def log(self) -> Path:
        """The output of the worker, apt and dpkg."""
        return self.folder / "installation.log"

    @property
    def gate(self) -> Path:
        """A link that only one side can create. It points to ``DPKG``, or names who stopped the task."""
        return self.folder / "gate"

    def pass_gate(self, name: str) -> bool:
        """Decide between stopping and dpkg. Returns whether ``name`` came first."""
        with contextlib.suppress(FileExistsError):
            self.gate.symlink_to(name)
        return self.at_gate() == name

    def at_gate(self) -> str:
        """Returns the name that has passed the gate, or an empty text."""
        try:
            return str(self.gate.readlink())
        except FileNotFoundError:
            return ""

    @contextlib.contextmanager
    def locked(self, *, wait: bool) -> Iterator[bool]:
        """Take the lock that the worker holds while it lives. Yields whether that worked."""
        with (self.folder / "lock").open("ab") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
                taken = True
            except BlockingIOError:
                taken = False
            yield taken


DPKG = "dpkg"


def save(path: Path, value: msgspec.Struct) -> None:
    """Replace a file durably. Raises ``OSError``."""
    durable.write(path, msgspec.json.encode(value))


class Says(enum.StrEnum):
    """How the worker's own lines begin. All other lines of its log are the output of apt and dpkg."""

    REPAIR = "An earlier installation did not finish. Running 'dpkg --configure -a' first."
    DOWNLOAD = "Downloading the updates."
    INSTALL = "Installing the updates. From here on, the task can't be stopped."
    WAIT = "Waiting for another program that installs packages."
    KERNELS = "Removing old kernels:"
    REMOVALS = "apt would remove:"
