"""Fetches a newer corosync.conf from the other nodes if this node's Corosync has exited or lacks quorum.

Corosync exits when it finds that another node runs a newer version of corosync.conf. This node's pvedaemon
then fetches the newest version and starts Corosync again.

The module also keeps Corosync stopped while this node's address on link 0 changes (``links.readdress``).
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable

from kvorum.cluster.config_local import LocalConfiguration
from kvorum.cluster.create_join import CONFIGURATION
from kvorum.cluster.host import Host
from kvorum.cluster.links.pending_change import FILE as LINK_CHANGE
from kvorum.cluster.links.pending_change import PendingLinkChange
from kvorum.cluster.links.readdress import is_temporarily_removed
from kvorum.cluster.local_corosync import LocalCorosync
from kvorum.core.errors import KvorumError
from kvorum.corosync import Configuration, DocumentError
from kvorum.interface import Peers
from kvorum.store import Store

MAX_STARTS = 6
"""The maximum number of attempts to start Corosync with a new, unconfirmed version of corosync.conf."""
CUT_OFF_S = 10.0
"""Seconds without quorum before a node asks its peers for a newer corosync.conf.

The delay only applies while the node's Corosync is running.
"""
ASK_S = 3.0
CONFIG_API_PATH = "/kvorum/cluster/configuration"
_logger = logging.getLogger(__name__)


class CatchingUp:
    """Reconnects a node's Corosync to the cluster, by restarting it with the newest corosync.conf."""

    def __init__(
        self,
        store: Store,
        host: Host,
        corosync: LocalCorosync,
        peers: Peers | None,
        changing: Callable[[], bool],
        local: LocalConfiguration,
    ) -> None:
        self._store, self._host, self._corosync, self._peers = store, host, corosync, peers
        self._changing, self._local = changing, local
        self._starts = (0, 0)
        """A pair: an unconfirmed config_version, and how often Corosync has been started with it."""
        self._quorate_at = time.monotonic()

    def aside(self) -> bool:
        """Returns whether this node is temporarily removed from corosync.conf for an address change."""
        under, file = self._store.read(LINK_CHANGE), self._store.read(CONFIGURATION)
        if under is None or file is None or (own := self._local.effective_config()) is None:
            return False
        try:
            change, now = PendingLinkChange.read(under.text).change, Configuration.read(file.text)
        except (ValueError, DocumentError):
            return False  # the node that finishes the link change reports this error
        newer = now.config_version > own.config_version and now.cluster_name == own.cluster_name
        return newer and is_temporarily_removed(change, self._store.node, now)

    async def pause_for_readdress(self) -> None:
        """Stop Corosync while this node's address is being changed, so that no peer sees the old address."""
        if not self.aside() or self._changing():
            return
        if await asyncio.to_thread(self._corosync.version) is None:
            return
        _logger.warning(
            "the cluster is changing the address of this node; stopping corosync until the change is done"
        )
        try:
            await self._host.pause_corosync()
        except (KvorumError, OSError) as error:
            _logger.error("corosync.conf: %s", error)

    def _cut_off(self) -> bool:
        """Returns whether this node has had no quorum for ``CUT_OFF_S`` seconds.

        After such a long time, the node may have missed a new version of corosync.conf.
        """
        if self._store.membership.quorate:
            self._quorate_at = time.monotonic()
        return time.monotonic() - self._quorate_at >= CUT_OFF_S

    async def catch_up(self) -> None:
        """Fetch a newer corosync.conf from a peer, and restart Corosync with it.

        This is needed if Corosync has exited because its corosync.conf is outdated. The peers are also asked
        if Corosync runs without quorum, because a newer version may give this node a different address.
        """
        cut_off = self._cut_off()
        if self._peers is None or not self._host.authkey.exists() or self._changing():
            return
        runs = await asyncio.to_thread(self._corosync.version) is not None
        if runs and (not cut_off or (await asyncio.to_thread(self._corosync.read_state)).quorate):
            return
        own = await asyncio.to_thread(self._local.effective_config)
        if own is None:
            return
        best = await self._newest(own, self._peers)
        if best is own and (runs or not self._may_retry_start(own)):
            return
        if best.node(self._store.node) is None:
            if not is_renamed(own, best, self._store.node):
                _logger.error("the cluster's configuration no longer has this node '%s'", self._store.node)
            return
        if self._changing():
            return  # a create, join or leave began while the peers were being asked
        _logger.warning(
            "corosync reaches no other node with version %d of corosync.conf; starting it with version %d of "
            "the cluster",
            own.config_version,
            best.config_version,
        )
        try:
            if best is own:
                self._starts = own.config_version, self._start_count(own) + 1
            else:
                self._local.install_config(best)
            await self._host.restart_corosync()
        except (KvorumError, OSError) as error:
            _logger.error("corosync.conf: %s", error)

    async def _newest(self, own: Configuration, peers: Peers) -> Configuration:
        """Ask each peer for its corosync.conf, and return the newest. Returns ``own`` if none is newer."""
        best = own
        for node in own.nodes:
            if node.name == self._store.node:
                continue
            try:
                theirs = Configuration.read(
                    str(await peers.call(node.name, "GET", CONFIG_API_PATH, timeout=ASK_S))
                )
            except KvorumError as error:
                _logger.info("can't ask %s for its version of corosync.conf: %s", node.name, error)
                continue
            if theirs.cluster_name == own.cluster_name and theirs.config_version > best.config_version:
                best = theirs
        return best

    def _may_retry_start(self, own: Configuration) -> bool:
        """Returns whether to try again to start Corosync with the configuration ``own``.

        Only an unconfirmed configuration is retried, and it gets at most ``MAX_STARTS`` attempts.
        """
        return self._local.on_trial(own) and self._start_count(own) < MAX_STARTS

    def _start_count(self, own: Configuration) -> int:
        version, count = self._starts
        return count if version == own.config_version else 0


def is_renamed(old: Configuration | None, new: Configuration, node: str) -> bool:
    """Returns whether the new configuration has this node under another name. A renamed node keeps its id."""
    listed = old.node(node) if old is not None else None
    return listed is not None and any(one.nodeid == listed.nodeid for one in new.nodes)
