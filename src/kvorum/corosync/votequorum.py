"""Wraps Corosync's votequorum service (votequorum(5)).

The service reports how many votes the nodes and the QDevice have, and how many are needed for quorum.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Any, NamedTuple

from kvorum.corosync.cpg import RingId
from kvorum.corosync.handle import Handle
from kvorum.corosync.native.library import TRACK_CHANGES, TRACK_CURRENT, ffi

QDEVICE_NODEID = 0


class Flag(enum.IntFlag):
    """The status flags that votequorum reports about its options, the quorum and the QDevice."""

    TWONODE = 1
    QUORATE = 2
    WAIT_FOR_ALL = 4
    LAST_MAN_STANDING = 8
    AUTO_TIE_BREAKER = 16
    ALLOW_DOWNSCALE = 32
    QDEVICE_REGISTERED = 64
    QDEVICE_ALIVE = 128
    QDEVICE_CAST_VOTE = 256
    QDEVICE_MASTER_WINS = 512


class NodeState(enum.IntEnum):
    """The membership state of a node, as votequorum reports it."""

    UNKNOWN = 0
    MEMBER = 1
    DEAD = 2
    LEAVING = 3


class VoteInfo(NamedTuple):
    """One node's votes, together with the cluster's vote counts as seen from the local partition."""

    nodeid: int
    state: NodeState
    votes: int
    expected: int
    """The total number of votes that the node ``nodeid`` expects in the cluster."""
    highest_expected: int
    total: int
    """The votes in the partition, including those of the QDevice."""
    quorum: int
    """The number of votes needed for quorum."""
    flags: Flag
    qdevice_votes: int
    qdevice_name: str

    @property
    def quorate(self) -> bool:
        """Whether the partition has quorum."""
        return Flag.QUORATE in self.flags


QuorumVotesChange = Callable[[bool, dict[int, NodeState]], None]
"""Called with (quorate, state by node id) when the quorum changes. A QDevice has the node id 0."""
NodelistChange = Callable[[RingId, tuple[int, ...]], None]
"""Called with (ring id, members' node ids) when the membership changes."""
ExpectedChange = Callable[[int], None]
"""Called with the new number of expected votes."""


class Votequorum(Handle):
    """A connection to Corosync's votequorum service.

    The constructor raises ``CorosyncGone`` if Corosync is not running.
    """

    _service = "votequorum"
    _prefix = "votequorum"

    def __init__(
        self,
        *,
        on_quorum_change: QuorumVotesChange | None = None,
        on_nodelist_change: NodelistChange | None = None,
        on_expected_change: ExpectedChange | None = None,
    ) -> None:
        super().__init__()
        self._on_quorum_change = on_quorum_change
        self._on_nodelist_change = on_nodelist_change
        self._on_expected_change = on_expected_change
        callbacks = ffi.new("votequorum_callbacks_t *")
        quorum = ffi.callback("votequorum_quorum_fn_t", self._quorum)
        nodelist = ffi.callback("votequorum_nodelist_fn_t", self._nodelist)
        expected = ffi.callback("votequorum_expected_fn_t", self._expected)
        callbacks.quorum_fn, callbacks.nodelist_fn, callbacks.expected_fn = quorum, nodelist, expected
        self._callback_refs += [callbacks, quorum, nodelist, expected]
        self._open("votequorum_initialize", callbacks)

    def info(self, nodeid: int = 0) -> VoteInfo:
        """Returns the votes of a node. The id 0 means the local node.

        Raises ``CorosyncNotFound`` for an unknown node.
        """
        raw = ffi.new("struct votequorum_info *")
        self._call("votequorum_getinfo", nodeid, raw)
        state = raw.node_state
        return VoteInfo(
            nodeid=raw.node_id,
            state=NodeState(state) if state in (1, 2, 3) else NodeState.UNKNOWN,
            votes=raw.node_votes,
            expected=raw.node_expected_votes,
            highest_expected=raw.highest_expected,
            total=raw.total_votes,
            quorum=raw.quorum,
            flags=Flag(raw.flags),
            qdevice_votes=raw.qdevice_votes,
            qdevice_name=ffi.string(raw.qdevice_name).decode("utf-8", "replace"),
        )

    def set_expected(self, votes: int) -> None:
        """Set the expected total of votes, until the configuration is reloaded."""
        self._call("votequorum_setexpected", votes)

    def set_votes(self, nodeid: int, votes: int) -> None:
        """Set the votes of a node until the configuration is reloaded."""
        self._call("votequorum_setvotes", nodeid, votes)

    def track(self) -> None:
        """Report the current state, and then every change, to the callbacks."""
        self._call("votequorum_trackstart", 0, TRACK_CURRENT | TRACK_CHANGES)

    def track_stop(self) -> None:
        """Stop reporting changes."""
        self._call("votequorum_trackstop")

    def _quorum(self, _h: int, _context: int, quorate: int, count: int, nodes: Any) -> None:
        callback = self._on_quorum_change
        if callback is not None:
            states = {
                nodes[i].nodeid: NodeState(nodes[i].state)
                if nodes[i].state in (1, 2, 3)
                else NodeState.UNKNOWN
                for i in range(count)
            }
            is_quorate = bool(quorate)
            self._queue(lambda: callback(is_quorate, states))

    def _nodelist(self, _h: int, _context: int, ring: Any, count: int, nodes: Any) -> None:
        callback = self._on_nodelist_change
        if callback is not None:
            ring_id, member_ids = RingId(ring.nodeid, ring.seq), tuple(nodes[i] for i in range(count))
            self._queue(lambda: callback(ring_id, member_ids))

    def _expected(self, _h: int, _context: int, votes: int) -> None:
        callback = self._on_expected_change
        if callback is not None:
            self._queue(lambda: callback(votes))
