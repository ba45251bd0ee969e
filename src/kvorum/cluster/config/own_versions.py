"""Writes corosync.conf to the store when Kvorum changes the file automatically, as in a rollback.

If this node refuses or rolls back a version of the file, the module writes the reason to the cluster's log.

After ``MAX_IN_A_ROW`` automatic changes in a row, Kvorum makes no more until an admin has changed the file
(see ``adoption.AutoVersionRecord``).
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from kvorum.cluster.config.adoption import MAX_IN_A_ROW, AutoVersionRecord
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.core.errors import Conflict
from kvorum.store import Expect, File, Store, Write
from kvorum.store.corosync import Configuration, DocumentError
from kvorum.store.fuse.corosync_conf import REFUSED, REFUSED_SECONDS

WRITTEN_KEY = "corosync-config-written"
"""The key under which each node publishes a record of its last automatic change to corosync.conf."""
WRITTEN_S = 86_400.0
_logger = logging.getLogger(__name__)


class OwnVersions:
    """Writes automatic changes to corosync.conf, such as rollbacks, and publishes the reason for each."""

    def __init__(self, store: Store, log: Callable[[str], None]) -> None:
        """Set up the writer. ``log`` is a function that writes a sentence to the cluster's log."""
        self._store, self._log = store, log
        self._logged_reason, self._logged_config = b"", b""
        """The last logged reason for refusing a corosync.conf, and the file's content at that time."""

    async def replace(self, file: File, new: Configuration, reason: str) -> None:
        """Replace the store's corosync.conf after it was refused or rolled back, and publish the reason."""
        if await self.write(file, new, reason):
            await self._store.publish(REFUSED, reason.encode(), REFUSED_SECONDS)

    async def write(self, file: File, new: Configuration, reason: str) -> bool:
        """Replace the store's corosync.conf (``file``) with ``new``. Returns whether the file was replaced.

        Nothing is written if another node has changed the file first, or if Kvorum has already made too many
        automatic changes in a row.
        """
        stored = readable(file.text)
        version = stored.config_version if stored is not None else 0
        record = AutoVersionRecord.next(version, new.config_version, self._store.published(WRITTEN_KEY))
        if record is None:
            message = (
                f"Kvorum changed corosync.conf {MAX_IN_A_ROW} times in a row without an administrator's "
                f"change, so it stopped at version {version}; write the correct version to "
                "/etc/pve/corosync.conf"
            )
            if self._store.published(REFUSED).get(self._store.node) != message.encode():
                _logger.error("%s (the next change would be: %s)", message, reason)
                await self._store.publish(REFUSED, message.encode(), REFUSED_SECONDS)
            return False
        await self._store.publish(WRITTEN_KEY, record.text(), WRITTEN_S)
        try:
            await self._store.transact(
                [Write(CONFIGURATION, new.text.encode())], [Expect.of(file)], who=reason
            )
        except Conflict:
            return False  # another node was faster
        return True

    async def note_refusals(self) -> None:
        """Write to the cluster's log why this node refused or rolled back a version of corosync.conf.

        The reason is read from the value that this node has published under ``REFUSED``. Each reason is
        logged only once. The published value is cleared when the store's corosync.conf changes again.
        """
        reason, file = (
            self._store.published(REFUSED).get(self._store.node, b""),
            self._store.read(CONFIGURATION),
        )
        data = file.data if file is not None else b""
        if reason and reason == self._logged_reason and data != self._logged_config:
            reason = b""
            await self._store.publish(REFUSED, reason, REFUSED_SECONDS)
        if reason and reason != self._logged_reason:
            self._log(reason.decode())
        if reason != self._logged_reason:
            self._logged_reason, self._logged_config = reason, data


def readable(text: str) -> Configuration | None:
    """Returns the configuration, or ``None`` if the text is invalid."""
    try:
        return Configuration.read(text)
    except DocumentError:
        return None
