"""Publishes the ids of the guests that have a last state on this node.

A destroyed guest loses its record of copies, but keeps its last states. Only these ids lead to them then.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

from kvorum.core.reconciler import Reconciler
from kvorum.store import VALUE_BYTES, Store

if TYPE_CHECKING:
    from kvorum.replication.copies.last_state import LastStates

KEY = "last-states"
_MAX_IDS = VALUE_BYTES // 6


def read(store: Store) -> set[int]:
    """Returns the ids of the guests that have a last state on an online node."""
    vmids = set[int]()
    for value in store.published(KEY).values():
        with contextlib.suppress(msgspec.MsgspecError):  # a later version may use another format
            vmids.update(msgspec.msgpack.decode(value, type=list[int]))
    return vmids


def publisher(store: Store, last_states: LastStates) -> Reconciler:
    """Returns the reconciler that keeps this node's ids published."""

    async def publish() -> None:
        vmids = sorted({state.vmid for state in await last_states.all()})[:_MAX_IDS]
        store.keep_published(KEY, msgspec.msgpack.encode(vmids) if vmids else None)

    return Reconciler("kept replicas", publish, on=[last_states.changed.watch])
