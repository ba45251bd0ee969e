"""Remembers which of this node's guests have crashed: their QEMU or init ended although nobody had asked.

So has a guest that its node's failure has left off (``guests/lifecycle/left_off.py``).

A guest counts as crashed until it starts, is stopped by request, or leaves the node. The records are in a
file of the node, so they need no quorum and outlive the daemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Literal, NotRequired, TypedDict

import msgspec
from msgspec.structs import replace

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.core.problems import Case, Object, Problem, ProblemType, Severity, View
from kvorum.core.reconciler import Reconciler
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.config.drives import PREVIOUS
from kvorum.guests.model.registry import Registry
from kvorum.storage import identities

log = logging.getLogger(__name__)

CHECK = "crashed-guests"
REPEAT_S = 3600.0
"""A guest that keeps crashing and starting is reported once in this time."""
STAYS_DOWN_S = 300.0
"""A repeated crash is reported earlier if the guest is still off after this time."""
KEPT_S = 7 * 86400.0
"""How long a guest's status tells of its latest crash."""

CrashCause = Literal["killed", "signal", "exit", "reboot-failed", "unknown"]
_REASONS: Mapping[CrashCause, str] = {
    "killed": "it was killed, perhaps by the kernel because memory was short",
    "signal": "it was ended by signal {number}",
    "exit": "it ended with the status {number}",
    "reboot-failed": "it could not boot again",
    "unknown": "it ended without being asked to",
}

GUEST_CRASHED = ProblemType(
    "guest-crashed",
    Severity.ERROR,
    values="vmid cause number time",
    message="{guest} has crashed: {how}.",
    remedy="Start it with '{program} start {vmid}'. To leave it off, run '{program} stop {vmid}'. The "
    "cluster log has the details.{output}",
    page_message="{guest} has crashed.",
    page_remedy="Start it. To leave it off, stop it. The cluster log has the details.",
    button="start",
    view=View(guest="summary"),
    cases={
        "killed": Case(
            page_message="{guest} has crashed: its process was killed, perhaps by the kernel for lack of "
            "memory.",
        ),
        "signal": Case(page_message="{guest} has crashed: signal {number} has ended its process."),
        "exit": Case(
            page_message="{guest} has crashed: its process has ended with status {number}.",
            page_remedy="Start it. To leave it off, stop it. The cluster log has the details, and a "
            "container's tab Log has its output.",
        ),
        "updated": Case(
            remedy="If its last update is the reason, 'pct revert-image {vmid}' goes back. Otherwise "
            "start it with 'pct start {vmid}'.{output}",
            page_message="{guest} has crashed: its process has ended with status {number}.",
            page_remedy="If its last update is the reason, go back to the previous image in its summary. "
            "Its tab Log has its output.",
            button="",
        ),
        "reboot-failed": Case(page_message="{guest} has crashed: its reboot has failed."),
    },
    manual="guests.md",
)
GUEST_LEFT_OFF = ProblemType(
    "guest-left-off",
    Severity.ERROR,
    values="vmid node",
    message="{guest} was running when node {node} failed, and is still off.",
    remedy="Start it with '{program} start {vmid}'. To leave it off, run '{program} stop {vmid}'. With "
    "'{program} set {vmid} --onboot 1', it starts with its node.",
    page_message="{guest} was running when {node} failed, and is still off.",
    page_remedy="Start it. To leave it off, stop it. With the option “Start with the node”, it starts by "
    "itself.",
    button="start",
    view=View(guest="summary"),
    manual="guests.md",
)


class LastCrash(TypedDict):
    """A guest's latest crash on its node, also if it runs again. ``number`` is a signal or an exit status."""

    time: int
    cause: CrashCause
    number: int
    with_node: NotRequired[bool]
    """Whether the guest's node has failed. ``time`` is then shortly after that node's return."""


class Crash(msgspec.Struct, frozen=True):
    """How a guest has ended. It is stored, so fields may only be added."""

    message: str
    """The line for the logs. It names the guest, and may quote QEMU's output."""
    cause: CrashCause = "unknown"
    number: int = 0
    """The signal or the exit status."""
    with_node: bool = False
    """Whether the guest's node has failed."""

    @classmethod
    def of(cls, message: str, status: int | None) -> Crash:
        """``status`` is like ``Popen.returncode``, or ``None`` if it is unknown."""
        if status is None:
            return cls(message)
        cause: CrashCause = "killed" if status == -signal.SIGKILL else "signal" if status < 0 else "exit"
        return cls(message, cause, abs(status))

    @property
    def reason(self) -> str:
        """The cause in plain words."""
        return "its node has failed" if self.with_node else _REASONS[self.cause].format(number=self.number)


class CrashRecord(msgspec.Struct, frozen=True, kw_only=True):
    """A guest's latest crash. It is stored, so fields may only be added. Times are in Unix seconds."""

    vmid: int
    label: str
    name: str
    identity: str
    """Tells the guest from a later one with the same id."""
    crash: Crash
    time: int
    is_current: bool = True
    """Whether the guest still counts as crashed."""
    unreported: int = 1
    """The number of crashes since the last notification."""
    reported: float = 0.0

    def is_due(self, now: float) -> bool:
        """Returns whether a notification should be sent now."""
        stays_down = self.is_current and now - self.time >= STAYS_DOWN_S
        return self.unreported > 0 and (stays_down or abs(now - self.reported) >= REPEAT_S)

    def is_needed(self, now: float) -> bool:
        """Returns whether the record still marks its guest, is recent, or has a say in a notification."""
        is_recent = abs(now - self.time) < KEPT_S
        return self.is_current or is_recent or self.unreported > 0 or abs(now - self.reported) < REPEAT_S


class Crashes:
    """The crashes of this node's guests. ``on_change`` is called when a guest's mark comes or goes."""

    def __init__(self, registry: Registry, file: Path, on_change: Callable[[], None]) -> None:
        self._registry, self._file, self._on_change = registry, file, on_change
        self._records: dict[int, CrashRecord] = {}
        self._saved: list[CrashRecord] = []
        self.reconciler = Reconciler("crashes", self._tidy, every_s=REPEAT_S, while_=lambda: self._records)
        self._save_lock = asyncio.Lock()

    def current(self, vmid: int) -> CrashRecord | None:
        """Returns the crash because of which a guest is off, if there is one."""
        record = self._latest(vmid)
        return record if record is not None and record.is_current else None

    def vmids(self) -> list[int]:
        """Returns the guests that are off because of a crash."""
        return [vmid for vmid in self._records if self.current(vmid)]

    def describe(self, vmid: int) -> dict[str, LastCrash]:
        """Returns the field ``kvorum-last-crash`` of a guest's status, if the guest has crashed."""
        if (record := self._latest(vmid)) is None:
            return {}
        crash = record.crash
        last = LastCrash(time=record.time, cause=crash.cause, number=crash.number)
        if crash.with_node:
            last["with_node"] = True
        return {"kvorum-last-crash": last}

    def due(self, now: float) -> list[CrashRecord]:
        """Returns the crashes that need a notification. Call ``mark_reported`` for each."""
        return [record for record in self._records.values() if record.is_due(now)]

    def add(self, config: GuestConfig, crash: Crash, now: float) -> None:
        """Mark a guest as crashed."""
        vmid, identity = config.vmid, self._identity(config.vmid)
        record = CrashRecord(
            vmid=vmid, label=config.label, name=config.name, identity=identity, crash=crash, time=int(now)
        )
        if crash.with_node:  # the list of problems reports all such guests in one notification
            record = replace(record, unreported=0)
        if (earlier := self._records.get(vmid)) is not None and earlier.identity == identity:
            unreported = earlier.unreported + record.unreported
            record = replace(record, unreported=unreported, reported=earlier.reported)
        self._set(record)

    def end(self, vmid: int) -> None:
        """Remove a guest's mark, if it has one."""
        if (record := self._records.get(vmid)) is not None and record.is_current:
            self._set(replace(record, is_current=False))

    def renew(self, vmid: int) -> None:
        """Give a guest the mark of its latest crash back, because the start that removed it has failed."""
        if (record := self._latest(vmid)) is not None and not record.is_current:
            self._set(replace(record, is_current=True))

    async def mark_reported(self, sent: CrashRecord, now: float) -> None:
        """Note that a notification has told of a record from ``due``."""
        record = self._records[sent.vmid]
        self._set(replace(record, unreported=max(0, record.unreported - sent.unreported), reported=now))
        await self.save()

    def prune(self, now: float) -> None:
        """End the marks of the guests that have left, and drop the records that nothing needs."""
        for vmid, record in list(self._records.items()):
            if not record.is_needed(now):
                del self._records[vmid]
                self.reconciler.wake()
            elif self._registry.store.membership.quorate and self.current(vmid) is None:
                self.end(vmid)

    async def problems(self) -> list[Problem]:
        """Returns an entry of the list of problems for each crashed guest."""
        return [self._problem(record) for vmid in self._records if (record := self.current(vmid))]

    async def load(self) -> None:
        """Read the records of the earlier daemons."""
        try:
            data = await asyncio.to_thread(self._file.read_bytes)
            self._saved = msgspec.json.decode(data, type=list[CrashRecord])
        except FileNotFoundError:
            return
        except (OSError, msgspec.MsgspecError) as error:
            log.error("can't read '%s', so no guest counts as crashed: %s", self._file, error)
        self._records = {record.vmid: record for record in self._saved}

    async def save(self) -> None:
        """Write the records if they have changed. A failure is only logged."""
        async with self._save_lock:
            if (records := list(self._records.values())) == self._saved:
                return
            try:
                await durable.in_thread(durable.write, self._file, msgspec.json.encode(records))
                self._saved = records
            except OSError as error:
                log.error("can't write '%s': %s", self._file, error.strerror)

    async def _tidy(self) -> None:
        self.prune(time.time())
        await self.save()

    def _latest(self, vmid: int) -> CrashRecord | None:
        record = self._records.get(vmid)
        if record is None or not self._registry.exists(vmid):
            return None
        return record if record.identity == self._identity(vmid) else None

    def _set(self, record: CrashRecord) -> None:
        self._records[record.vmid] = record
        self.reconciler.wake()
        self._on_change()

    def _identity(self, vmid: int) -> str:
        identity = identities.read(self._registry.store, vmid)
        return identity.token if identity is not None else ""

    def _problem(self, record: CrashRecord) -> Problem:
        vmid, crash, type = record.vmid, record.crash, self._registry.type_of(record.vmid)
        if crash.with_node:
            return self._left_off(record, type)
        program = type.command
        output = f" 'pct logs {vmid}' shows its output." if type is GuestType.CONTAINER else ""
        return GUEST_CRASHED.at(
            Object.guest(vmid),
            vmid=vmid,
            cause="updated" if crash.cause == "exit" and self._has_previous_image(vmid) else crash.cause,
            number=crash.number,
            time=record.time,
            guest=record.label,
            how=crash.reason,
            program=program,
            output=output,
        )

    def _has_previous_image(self, vmid: int) -> bool:
        with contextlib.suppress(KvorumError):
            return any(disk.flag(PREVIOUS) for disk in self._registry.config(vmid).unused.values())
        return False

    def _left_off(self, record: CrashRecord, type: GuestType) -> Problem:
        vmid, node, program = record.vmid, self._registry.store.node, type.command
        return GUEST_LEFT_OFF.at(
            Object.guest(vmid), vmid=vmid, node=node, guest=record.label, program=program
        )
