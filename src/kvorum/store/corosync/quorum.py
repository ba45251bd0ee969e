"""Wraps Corosync's quorum service (quorum_overview(3)).

The service reports which nodes are in this node's partition, and whether the partition has quorum.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from kvorum.store.corosync.cpg import RingId
from kvorum.store.corosync.handle import Handle
from kvorum.store.corosync.native.library import TRACK_CHANGES, TRACK_CURRENT, ffi

_MODEL_V1 = 1

QuorumChange = Callable[[bool, RingId, tuple[int, ...]], None]
"""Called with (quorate, ring id, members' node ids) when any of them changes."""


class Quorum(Handle):
    """A connection to Corosync's quorum service.

    The constructor raises ``CorosyncGone`` if Corosync is not running.
    """

    _service = "quorum"
    _prefix = "quorum"

    def __init__(self, *, on_quorum_change: QuorumChange | None = None) -> None:
        super().__init__()
        self._on_quorum_change = on_quorum_change
        model = ffi.new("quorum_model_v1_data_t *")
        model.model = _MODEL_V1
        notify = ffi.callback("quorum_notify_fn_t", self._notified)
        self._callback_refs.append(notify)
        model.quorum_notify_fn = notify
        self._open("quorum_model_initialize", _MODEL_V1, model, ffi.new("uint32_t *"), ffi.NULL)

    @property
    def quorate(self) -> bool:
        """Whether the partition is quorate now."""
        value = ffi.new("int *")
        self._call("quorum_getquorate", value)
        return bool(value[0])

    def track(self) -> None:
        """Report the current state, and then every change, to the callbacks."""
        self._call("quorum_trackstart", TRACK_CURRENT | TRACK_CHANGES)

    def _notified(self, _h: int, quorate: int, ring: Any, count: int, members: Any) -> None:
        callback = self._on_quorum_change
        if callback is not None:
            is_quorate, ring_id, nodes = bool(quorate), RingId(ring.nodeid, ring.seq), _ids(members, count)
            self._queue(lambda: callback(is_quorate, ring_id, nodes))


def _ids(entries: Any, count: int) -> tuple[int, ...]:
    return tuple(entries[i] for i in range(count))
