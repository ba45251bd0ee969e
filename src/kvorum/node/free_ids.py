"""Finds out which guest ids are free."""

from __future__ import annotations

from collections.abc import Collection

from kvorum.core.errors import ParameterError
from kvorum.guests.lifecycle.stray_qemus import read_strays
from kvorum.node import datacenter, resources
from kvorum.storage import stray_ids
from kvorum.store import Store, restore_marker


def of_guests(store: Store) -> set[int]:
    """Returns the ids of the guests that have a configuration or a process on any node."""
    running = {record.vmid for records in read_strays(store).values() for record in records}
    return {*map(int, store.guests()), *running}


def lowest(store: Store, taken: Collection[int] = ()) -> int:
    """Returns the lowest id of the range 'next-id' without a guest or volumes. Raises ``ParameterError``."""
    file = store.read(datacenter.FILE)
    used = {*of_guests(store), *stray_ids.read(store), *restore_marker.waiting_guests(store), *taken}
    free = resources.next_id(used, *datacenter.next_ids(file.text if file else ""))
    if free is None:
        raise ParameterError(
            {"vmid": "no VM id is free; remove a guest, or extend next-id in datacenter.cfg"}
        )
    return free
