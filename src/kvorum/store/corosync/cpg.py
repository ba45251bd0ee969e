"""Wraps Corosync's closed process groups (cpg_overview(8)), which deliver messages in a total order."""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from kvorum.store.corosync.errors import CorosyncError
from kvorum.store.corosync.handle import Handle
from kvorum.store.corosync.native.library import ffi

if TYPE_CHECKING:
    import asyncio

_MODEL_V1 = 1
_DELIVER_INITIAL_TOTEM_CONF = 1
_TYPE_AGREED = 2
_NAME_MAX_BYTES = 128


class Reason(enum.IntEnum):
    """The reason why a process joined or left a group."""

    UNDEFINED = 0
    JOIN = 1
    LEAVE = 2
    NODEDOWN = 3
    NODEUP = 4
    PROCDOWN = 5


class Address(NamedTuple):
    """A member of a group: a process on a node."""

    nodeid: int
    pid: int


class Departure(NamedTuple):
    """A process that joined or left the group, with the reason."""

    address: Address
    reason: Reason


class RingId(NamedTuple):
    """The id of a ring. Corosync's totem protocol forms a new ring whenever nodes join or leave.

    The id has two parts: the node that formed the ring, and an increasing sequence number.
    """

    nodeid: int
    seq: int

    def __str__(self) -> str:
        """Returns the id in hex, like Corosync's tools: ``1.1a8``."""
        return f"{self.nodeid:x}.{self.seq:x}"


Deliver = Callable[[int, int, bytes], None]
"""Called with (node id, process id, message) for each message, in the same order at every member."""
GroupChange = Callable[[tuple[Address, ...], tuple[Departure, ...], tuple[Departure, ...]], None]
"""Called with (current members, processes that left, processes that joined) when the group changes.

All members see the change at the same point in the stream of messages.
"""
TotemChange = Callable[[RingId, tuple[int, ...]], None]
"""Called with (ring id, node ids) once after joining, and then whenever the nodes form a new ring.

For a new ring, ``GroupChange`` is called first.
"""


class Cpg(Handle):
    """A connection through which this process joins one group and exchanges messages with its members.

    A message may be at most ``max_message_bytes`` long (about 1 MB). The caller must split larger ones.
    Raises ``CorosyncGone`` if Corosync is not running, and ``CorosyncMissing`` if its libraries are not
    installed.
    """

    _service = "cpg"
    _prefix = "cpg"

    def __init__(
        self,
        *,
        on_message: Deliver,
        on_group_change: GroupChange,
        on_totem_change: TotemChange | None = None,
    ) -> None:
        super().__init__()
        self._on_message, self._on_group_change, self._on_totem_change = (
            on_message,
            on_group_change,
            on_totem_change,
        )
        self._send_lock: asyncio.Lock | None = None
        model = ffi.new("cpg_model_v1_data_t *")
        model.model = _MODEL_V1
        model.cpg_deliver_fn = self._callback("cpg_deliver_fn_t", self._delivered)
        model.cpg_confchg_fn = self._callback("cpg_confchg_fn_t", self._changed)
        model.flags = 0
        if on_totem_change is not None:
            model.cpg_totem_confchg_fn = self._callback("cpg_totem_confchg_fn_t", self._totem_changed)
            model.flags = _DELIVER_INITIAL_TOTEM_CONF
        self._open("cpg_model_initialize", _MODEL_V1, model, ffi.NULL)

    async def join(self, group: str, *, timeout: float = 10.0) -> None:
        """Join a group. The first call of the ``on_group_change`` callback confirms the membership.

        Raises ``CorosyncBusy`` if Corosync does not accept the request within ``timeout`` seconds.
        """
        name = _name(group)
        await self._retry_while_busy(lambda: self._call("cpg_join", name), timeout)

    async def leave(self, group: str, *, timeout: float = 10.0) -> None:
        """Leave the group.

        A last call of the ``on_group_change`` callback confirms that this process has left.
        """
        name = _name(group)
        await self._retry_while_busy(lambda: self._call("cpg_leave", name), timeout)

    def send_now(self, data: bytes) -> None:
        """Send a message to all members, including this one. Raises ``CorosyncBusy`` if it can't be sent now.

        Raises ``CorosyncError`` (CS_ERR_TOO_BIG, CS_ERR_INVALID_PARAM) for a message that can never be sent.
        """
        if len(data) > self.max_message_bytes:
            raise CorosyncError(
                "cpg_mcast_joined",
                "CS_ERR_TOO_BIG",
                f"a message of {len(data)} bytes is too large for corosync: at most {self.max_message_bytes}",
            )
        vector = ffi.new("kv_iovec *")
        buffer = ffi.from_buffer(data)
        vector.iov_base, vector.iov_len = buffer, len(data)
        self._call("cpg_mcast_joined", _TYPE_AGREED, vector, 1)

    async def send(self, data: bytes, *, timeout: float = 10.0) -> None:
        """Send a message, waiting while Corosync is busy. Messages are sent in the order of the calls.

        Raises ``CorosyncBusy`` if Corosync is busy for ``timeout`` seconds. In that case, the message was not
        sent.
        """
        import asyncio

        if self._send_lock is None:
            self._send_lock = asyncio.Lock()
        async with self._send_lock:
            await self._retry_while_busy(lambda: self.send_now(data), timeout)

    @property
    def max_message_bytes(self) -> int:
        """The maximum size of a message, in bytes."""
        value = ffi.new("uint32_t *")
        self._call("cpg_max_atomic_msgsize_get", value)
        return int(value[0])

    def _callback(self, kind: str, function: Callable[..., None]) -> Any:
        callback = ffi.callback(kind, function)
        self._callback_refs.append(callback)
        return callback

    def _delivered(self, _h: int, _group: Any, nodeid: int, pid: int, message: Any, size: int) -> None:
        data = bytes(ffi.buffer(message, size)) if size else b""
        self._queue(lambda: self._on_message(nodeid, pid, data))

    def _changed(
        self,
        _h: int,
        _group: Any,
        members: Any,
        n_members: int,
        left: Any,
        n_left: int,
        joined: Any,
        n_joined: int,
    ) -> None:
        addresses = tuple(sorted(Address(members[i].nodeid, members[i].pid) for i in range(n_members)))
        departed, arrived = _departures(left, n_left), _departures(joined, n_joined)
        self._queue(lambda: self._on_group_change(addresses, departed, arrived))

    def _totem_changed(self, _h: int, ring: Any, count: int, members: Any) -> None:
        ring_id = RingId(ring.nodeid, ring.seq)
        nodes = tuple(sorted(members[i] for i in range(count)))
        if self._on_totem_change is not None:
            callback = self._on_totem_change
            self._queue(lambda: callback(ring_id, nodes))


def _departures(entries: Any, count: int) -> tuple[Departure, ...]:
    return tuple(
        Departure(Address(entries[i].nodeid, entries[i].pid), Reason(entries[i].reason)) for i in range(count)
    )


def _name(group: str) -> Any:
    text = group.encode()
    if not 0 < len(text) < _NAME_MAX_BYTES:
        raise CorosyncError(
            "cpg_join", "CS_ERR_NAME_TOO_LONG", f"'{group}' is not a group name: use 1 to 127 bytes"
        )
    name = ffi.new("struct cpg_name *")
    name.length = len(text)
    name.value = text
    return name
