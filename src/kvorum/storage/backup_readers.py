"""Tells all nodes which backups are open for a restore of single files, so that none prunes them."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from kvorum.core.ids import VolumeId
from kvorum.store import Store

KEY = "backup-readers"
"""Each line of the value is ``open VOLUME``, or ``busy VOLUME`` during a transfer."""


class BackupReaders:
    """The backups that are being read. A node's marks end with its daemon."""

    def __init__(self, store: Store, is_shared: Callable[[str], bool]) -> None:
        self._store, self._is_shared = store, is_shared
        self._lines: list[bytes] = []

    @contextlib.contextmanager
    def reading(self, volume: str, *, is_busy: bool) -> Iterator[None]:
        """Keep a backup from being pruned. With ``is_busy``, no user can delete it either."""
        self._lines.append(line := _line(volume, is_busy))
        try:
            self._publish()
            yield
        finally:
            self._lines.remove(line)
            self._publish()

    def node_of(self, volume: VolumeId, holder: str = "", *, only_busy: bool = False) -> str:
        """Returns a node that reads a backup, or "". A local one is on ``holder``, or else on this node."""
        others = self._store.published(KEY)
        lines = {node: value.splitlines() for node, value in others.items()} | {self._store.node: self._lines}
        wanted = {_line(str(volume), True), _line(str(volume), only_busy)}
        nodes = list(lines) if self._is_shared(volume.storage) else [holder or self._store.node]
        return next((node for node in nodes if not wanted.isdisjoint(lines.get(node, ()))), "")

    def _publish(self) -> None:
        self._store.keep_published(KEY, b"\n".join(sorted(set(self._lines))) or None)


def _line(volume: str, is_busy: bool) -> bytes:
    return f"{'busy' if is_busy else 'open'} {volume}".encode(errors="replace")
