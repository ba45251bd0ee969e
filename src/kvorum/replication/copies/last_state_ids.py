"""Publishes the ids of the guests that have a last state on this node.

A destroyed guest loses its record of copies, but keeps its last states. Only these ids lead to them then.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import TYPE_CHECKING

import msgspec

from kvorum.core.errors import KvorumError
from kvorum.replication.publication import Publication
from kvorum.store import VALUE_BYTES, Store

if TYPE_CHECKING:
    from kvorum.replication.copies.last_state import LastStates

KEY = "last-states"
INTERVAL_S = 3.0
_MAX_IDS = VALUE_BYTES // 6


def read(store: Store) -> set[int]:
    """Returns the ids of the guests that have a last state on an online node."""
    vmids = set[int]()
    for value in store.published(KEY).values():
        with contextlib.suppress(msgspec.MsgspecError):  # a later version may use another format
            vmids.update(msgspec.msgpack.decode(value, type=list[int]))
    return vmids


async def publish_forever(store: Store, last_states: LastStates) -> None:
    """Keep this node's ids published. Runs until it is cancelled."""
    publication = Publication[int](
        store, KEY, lambda states: msgspec.msgpack.encode(sorted({*states.values()})[:_MAX_IDS])
    )
    while True:
        with contextlib.suppress(KvorumError):
            await publication.update({state.id: state.vmid for state in await last_states.all()})
        await asyncio.sleep(INTERVAL_S)
