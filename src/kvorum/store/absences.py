"""Records that a node is off on purpose: it reboots, was shut down, or sleeps until a certain time.

    for node, absence in absences.away(store).items():
        print(node, absence.kind, absence.until)

A node writes its record before it goes off, and ends it after its return (``node/sleep``). Everything that
treats an offline node as a failure asks this module first. Fencing does not, because a record proves nothing
about a node's guests.
"""

from __future__ import annotations

import functools
import time
from collections.abc import Callable, Mapping
from enum import StrEnum
from typing import Annotated

import msgspec

from kvorum.core import lenient
from kvorum.store.api import Store
from kvorum.store.edits import Edit, edit_files

FOLDER = "absences"
LATE_S = 600.0
"""A node that is so late counts as failed."""
_Time = Annotated[int, msgspec.Meta(ge=0, le=1 << 36)]


class Kind(StrEnum):
    """Why a node is off."""

    REBOOT = "reboot"
    OFF = "off"
    SLEEP = "sleep"


class Way(StrEnum):
    """What switches a sleeping node on."""

    CLOCK = "clock"
    PACKET = "packet"


class Absence(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """One planned absence. Times are in Unix seconds. **A stored format:** only add fields."""

    kind: Kind
    since: _Time
    until: _Time = 0
    """When the node is due back, or 0 if it stays off."""
    back: _Time = 0
    """When the node has returned. The record then stays until the node's copies have caught up."""
    resumes: bool = False
    """Whether the node sleeps again after its return."""
    on_until: _Time = 0
    """Up to this time, the cluster wants a sleeping node on, for example for an update."""
    replicas: Mapping[str, _Time] = {}
    """The age of the node's replicas when it left: the time of each job's newest restore point."""
    backups: Mapping[str, Mapping[int, _Time]] = {}
    """The same for backups: the time of each guest's newest one, by storage."""
    testing: Way | None = None
    """The way of waking that this sleep tests. The other way is the fallback, and comes only at ``until``."""
    tested_at: _Time = 0
    """When the tested way wakes the node."""

    @property
    def packet_at(self) -> int:
        """When the other nodes send the wake-on-LAN packet."""
        return self.tested_at if self.testing is Way.PACKET else self.until

    def excuses(self, now: float) -> bool:
        """Returns whether the node may be off now."""
        return not self.back and (not self.until or now <= self.until + LATE_S)

    def kept_on(self) -> Absence:
        """Returns the record with which a node that is awake does not sleep again."""
        return msgspec.structs.replace(self, resumes=False) if self.back else self

    @property
    def is_long(self) -> bool:
        """Whether the node's copies may be far older than their jobs' schedules promise."""
        return self.kind is not Kind.REBOOT or self.resumes

    @property
    def state(self) -> str:
        """The words after a node's name, such as ``is rebooting``."""
        if self.kind is Kind.SLEEP:
            return f"sleeps until {moment(self.until)}"
        return "is rebooting" if self.kind is Kind.REBOOT else "is off on purpose"


def moment(seconds: float) -> str:
    """Returns a time for a sentence."""
    return time.strftime("%Y-%m-%d %H:%M", time.localtime(seconds))


def path(node: str) -> str:
    """Returns the path of a node's record."""
    return f"{FOLDER}/{node}"


def read(store: Store, node: str) -> Absence | None:
    """Returns a node's record. A damaged one excuses nothing."""
    file = store.read(path(node))
    return _decode(file.data) if file is not None else None


@functools.lru_cache(maxsize=32)
def _decode(data: bytes) -> Absence | None:
    return lenient.from_json(data, Absence)


def read_all(store: Store) -> dict[str, Absence]:
    """Returns the records of all members, also of those that are late or back."""
    found = ((node, read(store, node)) for node in store.names(FOLDER) if node in store.membership.nodes)
    return {node: absence for node, absence in found if absence is not None}


def planned(store: Store) -> dict[str, Absence]:
    """Returns the nodes that may be off now. Such a node is still online while it shuts down.

    A node that has returned without quorum can't end its own record, but knows better.
    """
    records = read_all(store)
    if not store.membership.quorate:
        records.pop(store.node, None)
    return {node: each for node, each in records.items() if each.excuses(time.time())}


def away(store: Store) -> dict[str, Absence]:
    """Returns the other nodes that are offline as planned."""
    here = store.node, *store.membership.online
    return {node: each for node, each in planned(store).items() if node not in here}


def lost(store: Store) -> set[str]:
    """Returns the other nodes that are offline against the plan."""
    return set(store.membership.nodes) - {store.node, *store.membership.online, *planned(store)}


def sleepers(store: Store) -> set[str]:
    """Returns the nodes that sleep or are off on purpose, or have not caught up since."""
    return {node for node, each in read_all(store).items() if each.is_long}


def write(edit: Edit, node: str, absence: Absence | None) -> None:
    """Replace a node's record, or delete it."""
    if absence is None:
        edit.delete(path(node))
    else:
        edit.update(path(node), msgspec.json.encode(absence).decode() + "\n")


async def change(
    store: Store, node: str, changed: Callable[[Absence], Absence | None], who: str = "root@pam"
) -> None:
    """Replace a node's record with ``changed(record)``, if it has one. Raises ``KvorumError``."""

    def change_file(edit: Edit) -> None:
        file = edit.original(path(node))
        if file is not None and (before := _decode(file.data)) is not None:
            write(edit, node, changed(before))

    await edit_files(store, change_file, who=who)
