"""Warns of nearly full file systems in VMs with an agent. ``container.volumes`` does it for containers."""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import Callable, Iterable

import msgspec

from kvorum.core.guest_errors import GuestError
from kvorum.core.plain_text import visible
from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.core.reconciler import TICK_S, Reconciler, Signal
from kvorum.guests.checks.probes import ask
from kvorum.guests.checks.watch import is_working
from kvorum.guests.container.volumes.problems import FULL_PERCENT
from kvorum.guests.lifecycle.manager import GuestManager

CHECK = "guest-file-systems"
EVERY_S = 30 * TICK_S
MAX_ENTRIES = 8
_ALWAYS_FULL = frozenset({"cdfs", "cramfs", "erofs", "iso9660", "romfs", "squashfs", "udf"})
_PATH = re.compile(r"/|[A-Za-z]:")
"""Windows reports its hidden partitions, which are nearly full by design, as ``System Reserved``."""

FILE_SYSTEM_FULL = ProblemType(
    "guest-file-system-full",
    Severity.WARNING,
    values="vmid path percent",
    message="The file system {path} in {guest} is {percent} % full.",
    remedy="Delete files in the VM. Or enlarge its disk with 'qm disk resize', and then the file system.",
    page_remedy="Delete files in the VM. Or enlarge its disk under Hardware, and then the file system.",
    view=View(guest="hardware"),
    traits=Trait.OWN_CAUSE,
    manual="monitoring.md",
    note=f"From {FULL_PERCENT} %. The guest agent is asked every {EVERY_S / 60:g} minutes.",
)


class FileSystem(msgspec.Struct, rename="kebab"):
    """A row of ``guest-get-fsinfo``. ``total_bytes`` leaves out the blocks that are reserved for root."""

    name: str
    mountpoint: str
    type: str
    used_bytes: int = 0
    total_bytes: int = 0


def nearly_full(rows: Iterable[FileSystem]) -> dict[str, int]:
    """Returns the percentage of each nearly full file system, by its first mount point."""
    found: dict[str, tuple[str, int]] = {}
    for row in rows:
        if row.total_bytes > 0 and row.type.lower() not in _ALWAYS_FULL and _PATH.match(row.mountpoint):
            percent = min(100, 100 * row.used_bytes // row.total_bytes)
            if percent >= FULL_PERCENT:
                found.setdefault(row.name, (visible(row.mountpoint[:100]), percent))
    return dict([*found.values()][:MAX_ENTRIES])


class FileSystems:
    """Asks the agents of this node's VMs while ``reconciler`` runs."""

    def __init__(self, manager: GuestManager, is_temporary: Callable[[int], bool]) -> None:
        self._manager = manager
        self._is_temporary = is_temporary
        self._full: dict[int, dict[str, int]] = {}
        self.changed = Signal()
        self.reconciler = Reconciler("guests' file systems", self.look, every_s=EVERY_S)

    async def look(self) -> None:
        """Ask all agents. A silent one keeps its last answer."""
        manager = self._manager
        guests = [each for each in manager.all_qemus() if not self._is_temporary(each.vmid)]
        self._full = {each.vmid: self._full.get(each.vmid, {}) for each in guests}
        asked = (each for each in guests if is_working(manager, each) and not manager.gate.busy(each.vmid))
        await asyncio.gather(*(self._ask(each.vmid) for each in asked if each.config.agent.enabled))

    async def _ask(self, vmid: int) -> None:
        with contextlib.suppress(GuestError):
            full = nearly_full(await ask(self._manager.agent(vmid), "guest-get-fsinfo", list[FileSystem]))
            if full != self._full.get(vmid):
                self._full[vmid] = full
                self.changed.notify()

    async def problems(self) -> list[Problem]:
        """Returns a warning for each nearly full file system of a running VM."""
        return [
            FILE_SYSTEM_FULL.at(Object.guest(vmid), vmid=vmid, guest=f"VM {vmid}", path=path, percent=percent)
            for vmid, full in self._full.items()
            if self._manager.running(vmid)
            for path, percent in full.items()
        ]
