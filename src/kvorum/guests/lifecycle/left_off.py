"""Finds the guests that ran when their node failed, and that nothing starts again.

A file of the node lists its running guests, and an orderly shutdown empties it. So after a boot, the guests
in the file were lost with the node. Each of them counts as crashed, unless HA or ``onboot`` starts it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import msgspec

from kvorum.core import clock, durable
from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.core.reconciler import TICK_S, Reconciler, running
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.ordered import starts_at_boot
from kvorum.guests.model.gate import Kind
from kvorum.guests.model.status.crashes import Crash
from kvorum.storage import identities

log = logging.getLogger(__name__)

CHECK = "lost-guests"
FILE = "running-guests.json"
BOOT_CALL_S = 120.0
"""How long after pvedaemon's start pve-guests.service may take to ask for the guests' start."""
START_POLL_S = 0.2
"""No event tells that a guest's start has ended."""

GUEST_CATCHING_UP = ProblemType(
    "guest-catching-up",
    Severity.NOTICE,
    values="vmid awaits",
    message="{guest} waits for its start after the failure of node {awaits}.",
    remedy="This ends by itself.",
    page_message="{guest} waits for its start after the failure of {awaits}.",
    view=View(guest="summary"),
    traits=Trait.PROGRESS,
    manual="guests.md",
)


class _Lists(msgspec.Struct, frozen=True):
    """Each guest's identity, by its id. It is stored, so fields may only be added."""

    running: dict[int, str] = {}
    lost: dict[int, str] = {}
    """The guests that ran at a failure, while it is open whether they start again."""


class LeftOff:
    """Remembers this node's running guests across a failure."""

    def __init__(
        self,
        manager: GuestManager,
        host: HostGuests,
        state: Path,
        run: Path,
        *,
        is_temporary: Callable[[int], bool],
        on_change: Callable[[], None],
    ) -> None:
        """A boot empties the folder ``run``. ``on_change`` is called when ``problems`` may have changed.

        ``is_temporary`` returns true for a guest that nobody misses, such as the VM of a restore test.
        """
        self._manager, self._host = manager, host
        self._file, self._same_boot = state / FILE, run / "running-guests-noted"
        self._is_temporary, self._on_change = is_temporary, on_change
        self._saved = _Lists()
        self._lost: dict[int, str] = {}
        self._boot_call_until = 0.0
        self._saver = Reconciler("running guests", self._save, on=[manager.changes])

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Follow the guests while the context is open. The daemon must be attached to them."""
        self._saved, has_booted = await asyncio.to_thread(self._read)
        self._lost = dict(self._saved.lost)
        if has_booted:
            self._lost |= self._saved.running
            self._boot_call_until = clock.now() + BOOT_CALL_S
        changes = [self._manager.changes, self._manager.store.watch_membership]
        judge = Reconciler("lost guests", self._judge, on=changes, every_s=TICK_S, while_=lambda: self._lost)
        try:
            async with running(self._saver, *([judge] if self._lost else [])):
                yield
        finally:
            try:
                await self._save()  # the host's shutdown has only just ended the last guest
            except OSError as error:
                log.error("can't write '%s': %s", self._file, error.strerror)

    async def problems(self) -> list[Problem]:
        """Returns a notice for each lost guest that may still start. The node's failure lasts until then."""
        if not self._manager.store.membership.quorate:
            return []
        return [self._waiting(vmid) for vmid in self._lost if self._is_still_off(vmid)]

    async def _judge(self) -> float | None:
        """Mark each lost guest that stays off, and forget those that need nothing."""
        manager = self._manager
        if not (self._lost and manager.store.membership.quorate):  # only then is it known who has a guest
            return None
        by_ha = await manager.gate.started_by_others(list(self._lost))
        own = [vmid for vmid in self._lost if vmid not in by_ha]
        starting = [vmid for vmid in own if self._is_being_started(vmid)]  # that may still fail
        off = [vmid for vmid in own if vmid not in starting and self._is_still_off(vmid)]
        waiting = {*starting, *filter(self._may_still_start, off)}
        for vmid in (vmid for vmid in off if vmid not in waiting):
            with contextlib.suppress(KvorumError):  # an unreadable configuration has its own entry
                config = manager.registry.config(vmid)
                message = f"{config.label} was running when node '{manager.store.node}' failed, and is off"
                manager.mark_crashed(config, Crash(message, with_node=True))
        if waiting != self._lost.keys():
            await manager.crashes.save()  # first, so that another failure loses no guest
            self._lost = {vmid: self._lost[vmid] for vmid in waiting}
            manager.notify_change()
        self._on_change()
        return START_POLL_S if starting else None

    def _is_being_started(self, vmid: int) -> bool:
        operation = self._manager.gate.busy(vmid)
        return operation is not None and operation.kind is Kind.START

    def _is_still_off(self, vmid: int) -> bool:
        manager = self._manager
        is_here = manager.registry.exists(vmid) and self._identity(vmid) == self._lost[vmid]
        return is_here and manager.running(vmid) is None and manager.crashes.current(vmid) is None

    def _may_still_start(self, vmid: int) -> bool:
        is_call_due = not self._host.was_asked and clock.now() < self._boot_call_until
        return (is_call_due or self._host.is_starting) and starts_at_boot(self._manager, vmid)

    def _waiting(self, vmid: int) -> Problem:
        node = self._manager.store.node
        return GUEST_CATCHING_UP.at(
            Object.guest(vmid), vmid=vmid, awaits=node, guest=self._manager.label(vmid)
        )

    def _identity(self, vmid: int) -> str:
        return identities.of_existing(self._manager.store, vmid).token

    def _read(self) -> tuple[_Lists, bool]:
        """Returns the file's lists, and whether the node has booted since they were written. Blocks."""
        try:
            lists = msgspec.json.decode(self._file.read_bytes(), type=_Lists)
        except FileNotFoundError:
            lists = _Lists()
        except (OSError, msgspec.MsgspecError) as error:
            log.error("can't read '%s', so no guest counts as left off: %s", self._file, error)
            lists = _Lists()
        return lists, not self._same_boot.exists()

    async def _save(self) -> None:
        vmids = (vmid for vmid in self._manager.running_here() if not self._is_temporary(vmid))
        lists = _Lists({vmid: self._identity(vmid) for vmid in vmids}, dict(self._lost))
        if lists != self._saved:
            await durable.in_thread(self._write, lists)

    def _write(self, lists: _Lists) -> None:
        if lists.running or lists.lost:
            durable.write(self._file, msgspec.json.encode(lists))
        else:
            durable.remove(self._file)
        self._same_boot.touch()
        self._saved = lists  # in the thread, because a cancelled caller still waits for the write
