"""Brings the store and Corosync back in line after an admin has edited corosync.conf by hand.

If Corosync uses the edited file on all online nodes, the store adopts the edit (see ``adoption``).

If only this node uses the edited file, and the store's file has the same version number, the node switches to
the store's file.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable

from kvorum.cluster.config.adoption import config_to_adopt
from kvorum.cluster.config.local import LocalConfiguration
from kvorum.cluster.config.local_corosync import LocalCorosync, NotNow
from kvorum.cluster.config.own_versions import OwnVersions, readable
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.leave import removed
from kvorum.core.errors import KvorumError
from kvorum.store import Store
from kvorum.store.corosync import Configuration, Running
from kvorum.store.fuse.corosync_conf import RUNNING_VERSION_KEY, parse_config_version

RUNS_KEY = "corosync-config-runs"
"""The key under which each node publishes a digest of its running configuration (``Running.digest``)."""
_logger = logging.getLogger(__name__)


class ManualEdits:
    """Handles manual edits of corosync.conf, so that Corosync and the store have the same file again."""

    def __init__(
        self,
        store: Store,
        host: Host,
        corosync: LocalCorosync,
        local: LocalConfiguration,
        auto_versions: OwnVersions,
        log: Callable[[str], None],
    ) -> None:
        self._store, self._host, self._corosync = store, host, corosync
        self._local, self._auto_versions, self._log = local, auto_versions, log

    async def adopt_running(self) -> None:
        """Write a manually edited corosync.conf to the store, once all online nodes run the edited file."""
        file, running = self._store.read(CONFIGURATION), await asyncio.to_thread(self._corosync.running)
        if (
            running is None
            or file is None
            or self._local.trial is not None
            or not self._store.membership.quorate
        ):
            return
        others = [node for node in self._store.membership.online if node != self._store.node]
        stored = readable(file.text)
        if not all(self._node_runs(node, running) for node in others):
            if stored is not None and stored.config_version == running.version:
                await self._switch_to_stored(stored, running, others)
            return
        effective = await asyncio.to_thread(self._local.effective_config)
        removed_nodes = removed.names(self._store.read(removed.FILE))
        new = config_to_adopt(stored, effective, removed_nodes) if effective is not None else None
        if new is None:
            return
        try:
            if await self._auto_versions.write(file, new, "corosync.conf as corosync runs it"):
                self._log(
                    f"version {running.version} was activated by hand on all nodes that are online; it is "
                    f"now in /etc/pve/corosync.conf (version {new.config_version})"
                )
        except KvorumError as error:
            _logger.warning("corosync.conf: %s", error)

    async def _switch_to_stored(self, stored: Configuration, running: Running, others: list[str]) -> None:
        """Switch to the store's corosync.conf if all other online nodes run it and this node does not.

        In this situation, the local file and the store's file have the same version number but different
        content. This happens if an admin edits the local file while the cluster also writes a new version.
        """
        expected = Running.of(stored)
        if running == expected or not all(self._node_runs(node, expected) for node in others):
            return
        _logger.warning(
            "version %d of corosync.conf differs between this node and the others; switching to theirs",
            running.version,
        )
        self._host.write_configuration(stored.text)
        try:
            await asyncio.to_thread(self._corosync.reload)
        except NotNow as error:
            _logger.warning("corosync.conf: %s", error)
        except KvorumError:
            await self._host.restart_corosync()

    def _node_runs(self, node: str, running: Running) -> bool:
        """Returns whether another node's Corosync runs the configuration ``running``.

        Each node publishes a digest of its running configuration for this comparison. Older versions of
        Kvorum publish only the configuration's version number, so for them only that number is compared.
        """
        digest = self._store.published(RUNS_KEY).get(node)
        if digest is not None:
            return digest.decode("ascii", "replace") == running.digest()
        return parse_config_version(self._store.published(RUNNING_VERSION_KEY).get(node)) == running.version
