"""Tells whether the cluster has gone on without nodes that are still absent (``pvecm adopt``, ``expected``).

Those nodes may know of pins, tests and states that the others have never heard of. So nothing from before the
rescue expires until they are back or removed::

    if (rescue := rescue_marker.pending(store)) and point.rescue != rescue.time:
        ...  # it stays
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import NamedTuple

from kvorum.store.api import Store
from kvorum.store.edits import Edit

FILE = "nodes/{node}/missed-rescue"
"""Has the time of the first rescue that a node has missed, in Unix seconds. **A stored format.**"""
UNKNOWN = 1 << 40
"""The time of a rescue whose file can't be read. Everything is from before it."""


class Rescue(NamedTuple):
    """The last rescue, while a node that has missed it is absent."""

    time: int
    """In Unix seconds. It stays the same, so it also identifies the rescue."""
    absent: tuple[str, ...]


def pending(store: Store) -> Rescue | None:
    """Returns the rescue whose absent nodes are neither back nor removed. Reads only memory."""
    membership = store.membership
    offline = (node for node in membership.nodes if node != store.node and not membership.is_online(node))
    files = {node: file for node in offline if (file := store.read(FILE.format(node=node))) is not None}
    times = [int(text) if (text := file.text.strip()).isdecimal() else UNKNOWN for file in files.values()]
    return Rescue(max(times), tuple(files)) if files else None


async def changes(store: Store) -> AsyncIterator[None]:
    """Yields whenever a rescue is recorded or forgotten."""
    async for change in store.watch("nodes/"):
        if change.path.endswith(FILE.partition("}")[2]):
            yield


def note(edit: Edit, absent: Iterable[str], now: float) -> None:
    """Record a rescue. One that is repeated after a reboot keeps its time."""
    for node in absent:
        if not edit.exists(path := FILE.format(node=node)):
            edit.write(path, f"{int(now)}\n")


def forget_returned(edit: Edit) -> None:
    """Remove the records of the nodes that are back, so that their next absence holds nothing."""
    for node in edit.store.membership.online:
        edit.delete(FILE.format(node=node))
