"""Tells a storage's volume group from other groups of the same name. Plain functions block.

LVM reads guests' disks too, and refuses a name that two groups have. Kvorum's commands then get
``--devices`` with the disks of the right group. A filter would not do: it replaces the administrator's, and
has no effect beside a devices file. The disks come from ``LISTING``, which obeys both.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

from kvorum.core import durable
from kvorum.storage.errors import StorageError
from kvorum.storage.host.guest_devices import attached, is_guests
from kvorum.storage.kinds.lvm import commands, report
from kvorum.store import Store

LISTING = ("pvs", *commands.REPORT, "--options", "pv_name,vg_name,vg_uuid")
Run = Callable[..., Awaitable[str]]
"""Runs the command of LVM that has these arguments, and returns its output."""
_FOLDER = "lvm"


class NoGroup(StorageError):
    """This node does not see the volume group."""

    @classmethod
    def missing(cls, name: str) -> NoGroup:
        return cls(f"there is no volume group '{name}' on this node; check its disks, or create it")


class Ambiguous(StorageError):
    """Several groups have the name, and none of them is known to be the storage's."""


@dataclass(frozen=True, slots=True)
class Place:
    """A volume group, and the paths of its physical volumes."""

    uuid: str
    disks: tuple[str, ...]


def only(disks: Iterable[str]) -> tuple[str, ...]:
    """Returns the options that keep a command to these disks. Without disks, it sees all."""
    return ("--devices", paths) if (paths := ",".join(disks)) else ()


def without_guests(listing: str, drives: Collection[str]) -> tuple[str, ...]:
    """Returns the options that hide guests' disks from a command. ``listing`` comes from ``LISTING``."""
    disks = [row["pv_name"] for row in _present(listing)]
    own = [disk for disk in disks if not is_guests(disk, drives)]
    return () if own == disks else only(own or ["/dev/null"])


async def own_options(run: Run, store: Store) -> tuple[str, ...]:
    """Returns the result of ``without_guests`` for this node."""
    return await asyncio.to_thread(without_guests, await run(*LISTING), attached(store))


async def read_rows(run: Run, kind: str, columns: str, *options: str) -> list[dict[str, str]]:
    """Returns LVM's rows of one kind: ``pv``, ``vg`` or ``lv``."""
    return report.rows(await run(f"{kind}s", *commands.REPORT, *options, "--options", columns), kind)


def known_uuids(state: Path, name: str) -> list[str]:
    """Returns the UUIDs that a group's name has stood for on this node. ``state`` is the node's folder."""
    try:
        return (state / _FOLDER / name).read_text(encoding="ascii", errors="replace").split()
    except OSError:
        return []


class Locator:
    """Finds groups by their name.

    ``drives`` returns the devices that VMs have. A disk that a VM no longer has can't be recognized, so
    the node's folder ``state`` keeps the UUIDs that each name has stood for on this node.
    """

    def __init__(self, state: Path, drives: Callable[[], Collection[str]]) -> None:
        self._state, self._drives = state, drives

    def find(self, name: str) -> Place:
        """Returns the node's own group of this name. Raises ``StorageError``, such as ``NoGroup``."""
        status, output, errors = commands.execute(commands.completed(LISTING), None)
        try:  # a guest's damaged group makes the command fail, although it lists all others
            rows = [row for row in _present(output) if row["vg_name"] == name]
        except StorageError as error:
            raise (commands.failure("pvs", status, errors) if status else error) from None
        drives, groups = self._drives(), dict[str, list[str]]()
        for row in rows:
            if not is_guests(row["pv_name"], drives):
                groups.setdefault(row["vg_uuid"], []).append(row["pv_name"])
        if rows and not groups:
            raise NoGroup(
                f"the only volume group '{name}' on this node is in a guest's disk ({rows[0]['pv_name']}); "
                "check the storage's own disks"
            )
        if not groups:
            raise commands.failure("pvs", status, errors) if status else NoGroup.missing(name)
        known = known_uuids(self._state, name)
        uuid, *others = [uuid for uuid in groups if uuid in known] or groups
        if others:
            places = " and ".join(f"{uuid} on {disks[0]}" for uuid, disks in groups.items())
            raise Ambiguous(
                f"several volume groups have the name '{name}': {places}; hide the wrong one's disks with "
                "'global_filter' in /etc/lvm/lvm.conf, or run: vgrename UUID NEW_NAME"
            )
        if uuid not in known:
            with contextlib.suppress(OSError):  # a full root file system must not switch the storage off
                text = "".join(f"{each}\n" for each in (*known, uuid))
                durable.write(self._state / _FOLDER / name, text.encode())
        return Place(uuid, tuple(groups[uuid]))


def _present(listing: str) -> list[dict[str, str]]:
    """Returns the physical volumes, without the missing ones, which LVM calls ``[unknown]``."""
    return [row for row in report.rows(listing, "pv") if row["pv_name"].startswith("/")]
