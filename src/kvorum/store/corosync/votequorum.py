"""Wraps Corosync's votequorum service (votequorum(5)).

The service reports how many votes the nodes and the QDevice have, and how many are needed for quorum.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import NamedTuple

from kvorum.store.corosync.handle import Handle
from kvorum.store.corosync.native.library import TRACK_CHANGES, TRACK_CURRENT, ffi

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


class Votequorum(Handle):
    """A connection to Corosync's votequorum service.

    The constructor raises ``CorosyncGone`` if Corosync is not running.
    """

    _service = "votequorum"
    _prefix = "votequorum"

    def __init__(self, on_change: Callable[[], None] = lambda: None) -> None:
        """After ``track``, ``on_change`` tells of a change of quorum, members or expected votes."""
        super().__init__()

        def notify(*_: object) -> None:
            self._queue(on_change)

        callbacks = ffi.new("votequorum_callbacks_t *")
        quorum = ffi.callback("votequorum_quorum_fn_t", notify)
        nodelist = ffi.callback("votequorum_nodelist_fn_t", notify)
        expected = ffi.callback("votequorum_expected_fn_t", notify)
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
        """Report the current state, and then every change, to the callback."""
        self._call("votequorum_trackstart", 0, TRACK_CURRENT | TRACK_CHANGES)
