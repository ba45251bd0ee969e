"""Keeps the cluster log, which records logins and the start and end of tasks.

Each node publishes its newest entries to the other nodes, which keep them in memory. The entries have the
format of ``/etc/pve/.clusterlog`` and ``GET /cluster/log``.

Published entries are lost when the store restarts, for example during an upgrade. So pvedaemon saves this
node's entries to a file at exit, and loads them at startup. The file has the format of ``.clusterlog`` too.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable, Mapping
from enum import IntEnum
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.error_codes import Cause, cause_of
from kvorum.core.reconciler import Reconciler
from kvorum.store.api import Store

log = logging.getLogger(__name__)

KEY = "clusterlog"
MAX_LOG_ENTRIES = 50
"""The number of entries that a node publishes, and that ``/etc/pve/.clusterlog`` shows."""
TTL_S = 60.0
SETTLE_S = 0.1
"""The shortest pause between two publications."""
_VALUE_BYTES = 30_000
_MESSAGE_CHARACTERS = 1_000


class Severity(IntEnum):
    """The severities of syslog(3)."""

    ERROR = 3
    WARNING = 4
    INFO = 6


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """One line of the log. The field names are those that existing clients expect."""

    uid: int
    """The entry's serial number on its node."""
    time: int
    """Unix seconds, by the clock of the node."""
    pri: int
    tag: str
    """The name of the program."""
    pid: int
    node: str
    user: str
    msg: str
    cause: Cause | None = None


class ClusterLog:
    """Holds this node's entries of the cluster log.

    ``note`` adds an entry, and may be called at any time. ``publisher`` publishes the entries.
    """

    def __init__(
        self, store: Store, tag: str, clock: Callable[[], float] = time.time, save_path: Path | None = None
    ) -> None:
        """Load this node's earlier entries from the store and from the file ``save_path``.

        The method ``save`` writes that file when the daemon stops.
        """
        self._store = store
        self._tag = tag
        self._clock = clock
        self.publisher = Reconciler("the cluster's log", self._publish, pause_s=SETTLE_S)
        self._save_path = save_path
        published = _decode_entries(store.node, store.published(KEY).get(store.node, b"[]"))
        by_uid = {entry.uid: entry for entry in [*self._load_saved(), *published]}
        self._entries = sorted(by_uid.values(), key=lambda entry: entry.uid, reverse=True)[:MAX_LOG_ENTRIES]

    def note(self, user: str, message: str, severity: Severity = Severity.INFO) -> None:
        """Add an entry. Line breaks become blanks, and a long message is truncated.

        The entry keeps the cause of a ``CodedText``.
        """
        newest_uid = max((entry.uid for entry in self._entries), default=0)
        text = " ".join(message.split())[:_MESSAGE_CHARACTERS]
        now = int(self._clock())
        entry = Entry(
            newest_uid + 1,
            now,
            severity,
            self._tag,
            os.getpid(),
            self._store.node,
            user[:64],
            text,
            cause_of(message),
        )
        self._entries = [entry, *self._entries][:MAX_LOG_ENTRIES]
        self.publisher.wake()

    def save(self) -> None:
        """Save the entries to a file, so that they survive a restart of the daemon. Blocks on the disk."""
        if self._save_path is None:
            return
        try:
            durable.write(self._save_path, msgspec.json.encode({"data": self._entries}))
        except OSError as error:
            log.warning("can't save the cluster log of this node: %s", error)

    def _load_saved(self) -> list[Entry]:
        """Returns this node's entries from the saved file, and ignores those of other nodes."""
        try:
            data = self._save_path.read_bytes() if self._save_path is not None else b""
            saved = msgspec.json.decode(data, type=dict[str, list[Entry]]) if data else {}
        except (OSError, msgspec.MsgspecError):
            return []
        return [entry for entry in saved.get("data", []) if entry.node == self._store.node]

    async def _publish(self) -> None:
        while len(value := msgspec.json.encode(self._entries)) > _VALUE_BYTES:
            self._entries.pop()
        self._store.keep_published(KEY, value, TTL_S)


def log_entries(store: Store, limit: int) -> list[Entry]:
    """Returns the newest entries of all nodes, newest first, as far as this node knows them."""
    return merged(store.published(KEY), limit)


def merged(published: Mapping[str, bytes], limit: int = MAX_LOG_ENTRIES) -> list[Entry]:
    """Returns the newest entries of all logs, newest first.

    ``published`` maps each node's name to the log that it has published.
    """
    entries = [entry for node, value in published.items() for entry in _decode_entries(node, value)]
    return sorted(entries, key=lambda entry: (entry.time, entry.uid, entry.node), reverse=True)[:limit]


def _decode_entries(node: str, value: bytes) -> list[Entry]:
    try:
        return msgspec.json.decode(value, type=list[Entry])
    except msgspec.MsgspecError as error:
        log.warning("node '%s' sends a cluster log that this version can't read: %s", node, error)
        return []
