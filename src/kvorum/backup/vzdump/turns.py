"""Decides when each of a node's backup jobs may run.

The jobs run one at a time, in the order of their arrival. But a slow backup server, or a user's bandwidth
limit, could keep a job running for days. So a job that has waited for ``PASS_AFTER_S`` may run beside the
jobs of other users, and beside those that write to a backup server. The guests that they work on come last.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field

from kvorum.backup.errors import BackupError

PASS_AFTER_S = 120.0


@dataclass(eq=False, slots=True)
class Turn:
    """A job that runs or waits."""

    user: str
    """Who has started the job. An API token counts as its user."""
    storage: str
    has_script: bool
    is_on_backup_server: bool
    has_waited: bool = False
    only_copies: bool = False
    """Whether the job has made its backups, and is copying them to their second place."""
    vmid: int | None = None
    """The guest that the job is backing up."""
    started: asyncio.Event = field(default_factory=asyncio.Event)

    def may_run_beside(self, running: Turn) -> bool:
        """A hook script's job-end may undo another script's job-init, or take the job's storage away."""
        scripts, shares_storage = self.has_script + running.has_script, self.storage == running.storage
        if not self.has_waited or scripts == 2 or (scripts and shares_storage):
            return False
        is_slow = running.only_copies or (running.is_on_backup_server and not shares_storage)
        return self.user != running.user or is_slow


class Turns:
    """The queue of a node's backup jobs."""

    def __init__(self, label: Callable[[int], str]) -> None:
        """``label`` returns a guest's name in messages."""
        self._label = label
        self._queue: list[Turn] = []
        self._guest_is_done = asyncio.Event()

    @contextlib.asynccontextmanager
    async def take(self, turn: Turn, wait_s: float, say: Callable[[str], None]) -> AsyncIterator[None]:
        """Enter the context when the job may run. Raises ``BackupError`` after ``wait_s``."""
        self._queue.append(turn)
        timer = asyncio.get_running_loop().call_later(PASS_AFTER_S, self._let_pass, turn)
        try:
            self._start_next()
            if not turn.started.is_set():
                say("another backup job is running on this node; waiting until it has ended")
            try:
                async with asyncio.timeout(wait_s):
                    await turn.started.wait()
            except TimeoutError:
                raise BackupError(
                    f"another backup job is still running after {wait_s / 60:g} minutes (lockwait)"
                ) from None
            if len(self._running()) > 1:
                say("the other job is still running; running beside it")
            yield
        finally:
            timer.cancel()
            self._queue.remove(turn)
            self._start_next()

    @contextlib.asynccontextmanager
    async def next_guest(
        self, turn: Turn, vmids: Sequence[int], wait_s: float, say: Callable[[str], None]
    ) -> AsyncIterator[int]:
        """Yields the first of ``vmids`` that no other job is backing up.

        After ``wait_s``, yields the very first, whose backup then fails on the guest's lock.
        """

        def free() -> int | None:
            taken = {other.vmid for other in self._queue}
            return next((vmid for vmid in vmids if vmid not in taken), None)

        if free() is None:
            say(f"another job is backing up {self._label(vmids[0])}; waiting for it")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                while free() is None:
                    self._guest_is_done.clear()
                    await self._guest_is_done.wait()
        turn.vmid = free() or vmids[0]
        try:
            yield turn.vmid
        finally:
            turn.vmid = None
            self._guest_is_done.set()

    def only_copies(self, turn: Turn) -> None:
        """Let waiting jobs pass. A second copy can take hours, and must not cost them their first one."""
        turn.only_copies = True
        self._start_next()

    def _running(self) -> list[Turn]:
        return [turn for turn in self._queue if turn.started.is_set()]

    def _let_pass(self, turn: Turn) -> None:
        turn.has_waited = True
        self._start_next()

    def _start_next(self) -> None:
        running = self._running()
        for turn in self._queue:
            if not turn.started.is_set() and all(map(turn.may_run_beside, running)):
                turn.started.set()
                running.append(turn)
