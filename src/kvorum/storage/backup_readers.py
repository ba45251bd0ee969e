"""Tells all nodes which backups are open for a restore of single files, so that none prunes them."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from kvorum.core.ids import VolumeId
from kvorum.store import Store, edit_files

KEY = "backup-readers"
"""Each line of the value is ``open VOLUME``, or ``busy VOLUME`` during a transfer."""
_FOLDER = "nodes/{node}/live-restores"
FILE = f"{_FOLDER}/{{vmid}}"
"""Has the id of the backup that a VM needs, also while its node is off. **A stored format.**"""


class BackupReaders:
    """The backups that are being read. The marks of ``reading`` end with their node's daemon."""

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

    async def keep_for(self, vmid: int, volume: str) -> None:
        """Keep a backup from being deleted for a VM of this node. "" ends that. Raises ``KvorumError``."""
        path = FILE.format(node=self._store.node, vmid=vmid)
        await edit_files(
            self._store,
            lambda edit: edit.update(path, f"{volume}\n") if volume else edit.delete(path),
            who="root@pam",
        )

    def node_of(self, volume: VolumeId, holder: str = "", *, only_busy: bool = False) -> str:
        """Returns a node that reads a backup, or "". A local one is on ``holder``, or else on this node."""
        others = self._store.published(KEY)
        lines = {node: value.splitlines() for node, value in others.items()} | {self._store.node: self._lines}
        wanted = {_line(str(volume), True), _line(str(volume), only_busy)}
        is_shared = self._is_shared(volume.storage)
        for node in (*lines, *self._store.membership.nodes) if is_shared else (holder or self._store.node,):
            if not wanted.isdisjoint(lines.get(node, ())) or self._keeps(node, volume):
                return node
        return ""

    def _keeps(self, node: str, volume: VolumeId) -> bool:
        folder = _FOLDER.format(node=node)
        files = (self._store.read(f"{folder}/{name}") for name in self._store.names(folder))
        return any(file is not None and file.text.strip() == str(volume) for file in files)

    def _publish(self) -> None:
        self._store.keep_published(KEY, b"\n".join(sorted(set(self._lines))) or None)


def _line(volume: str, is_busy: bool) -> bytes:
    return f"{'busy' if is_busy else 'open'} {volume}".encode(errors="replace")
