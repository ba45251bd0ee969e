"""Declares what each type of guest offers to the manager: a ``Runner``, and its ``Running`` guests."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Protocol

from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.status.crashes import Crash
from kvorum.guests.model.status.statistics import GuestRecord

LogLine = Callable[[str], None]


class Running(Protocol):
    """A guest that has processes or open volumes on this node."""

    on_change: Callable[[], None]
    """Is called when the guest's state may have changed by itself. ``GuestManager.adopt`` sets it."""
    lack_of_room: str = ""
    """Names the container's volume whose write waits for space on its storage, or is empty."""

    @property
    def vmid(self) -> int: ...

    @property
    def config(self) -> GuestConfig:
        """The settings that the guest runs with."""

    @property
    def status(self) -> str:
        """``running``, ``paused``, or another word for a guest that executes nothing now."""

    @property
    def is_incoming(self) -> bool:
        """Whether the guest is only being received, and so still belongs to a migration's source."""

    @property
    def hang(self) -> str:
        """Says that the guest does not answer, and what to do. It is empty while the guest answers."""

    async def stop(self, reason: str) -> None:
        """Switch the guest off at once. Raises ``GuestError`` if its processes don't end."""

    async def pause(self) -> None:
        """Pause the guest. Its memory is kept."""

    async def detach(self) -> None:
        """Let go of the guest, which continues to run."""


class Runner[C: GuestConfig, R: Running](Protocol):
    """Runs one type of guest. The manager holds the guest's mutex for a start, a shutdown and a resume.

    A start calls ``wake`` or else ``prepare``, the hook script, ``launch`` and ``boot``. Each may raise
    ``KvorumError``.
    """

    async def attach(self) -> Sequence[R]:
        """Returns the guests that an earlier daemon has left running."""

    async def wake(self, config: C, log_line: LogLine) -> bool:
        """Start a hibernated guest from its saved memory. Returns false for any other guest."""

    async def prepare(self, config: C, log_line: LogLine) -> C:
        """Apply the pending changes, and warn of doubtful settings. Returns the saved configuration."""

    async def launch(self, config: C, log_line: LogLine) -> R:
        """Acquire all that the guest needs, but execute none of its code. A failure leaves nothing."""

    async def boot(self, guest: R, paused: bool, log_line: LogLine) -> None:
        """Let a launched guest run. After a failure, the manager stops it."""

    async def shut_down(self, guest: R, timeout_s: float) -> bool:
        """Ask the guest's system to shut down. Returns whether the guest has ended in time."""

    async def resume(self, guest: R) -> None:
        """Let a paused guest continue. Does nothing if it is not paused."""

    async def until_ended(self, guest: R) -> Crash | None:
        """Wait until the guest has ended. Returns its crash, or ``None`` after an orderly end."""

    async def release(self, guest: R) -> str:
        """Give back all that an ended guest had, such as its volumes. It counts as running until then.

        Returns why the volumes may lack the guest's last writes, or "".
        """

    def in_use(self) -> Collection[int]:
        """Returns the guests whose volumes this node has mounted. Running ones may be left out."""

    def record(self, guest: R, stopped: GuestRecord) -> GuestRecord:
        """Measures and returns a guest's status. ``stopped`` is what its configuration alone tells."""
