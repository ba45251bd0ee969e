"""Updates a node's corosync.conf from its peers if its Corosync has an old version or sees no other node.

Corosync exits when it meets a node that runs a newer version than its own. This node's pvedaemon then asks
its peers for their version and starts Corosync again. While a node's address changes, its Corosync stays
stopped (``links.readdress``).
"""

from __future__ import annotations

import asyncio
import logging
import time
from collections.abc import Callable
from typing import Protocol

from kvorum.cluster.create_join import CONFIGURATION
from kvorum.cluster.host import Host
from kvorum.cluster.links.pending_change import FILE as LINK_CHANGE
from kvorum.cluster.links.pending_change import UnderWay
from kvorum.cluster.links.readdress import stands_aside
from kvorum.cluster.local_corosync import LocalCorosync
from kvorum.core.errors import KvorumError
from kvorum.corosync import Configuration, DocumentError
from kvorum.interface import Peers
from kvorum.store import Store

STARTS_MOST = 6
"""The number of attempts to start Corosync with a version that it has not run yet."""
CUT_OFF_S = 10.0
"""Seconds without quorum after which a node whose Corosync runs asks its peers for a newer corosync.conf."""
ASK_S = 3.0
ASKED = "/kvorum/cluster/configuration"
_logger = logging.getLogger(__name__)


class Followed(Protocol):
    """Gives access to this node's corosync.conf. ``CorosyncConfiguration`` implements it."""

    def in_force(self) -> Configuration | None:
        """Returns the configuration that Corosync runs, or would start with."""
        ...

    def on_trial(self, configuration: Configuration) -> bool:
        """Returns whether this version came from the store and is not confirmed yet."""
        ...

    def take(self, configuration: Configuration) -> None:
        """Write another node's corosync.conf to disk, so that Corosync uses it at its next start."""
        ...


class CatchingUp:
    """Reconnects a node's Corosync to the cluster, by restarting it with the newest corosync.conf."""

    def __init__(
        self,
        store: Store,
        host: Host,
        corosync: LocalCorosync,
        peers: Peers | None,
        changing: Callable[[], bool],
        followed: Followed,
    ) -> None:
        self._store, self._host, self._corosync, self._peers = store, host, corosync, peers
        self._changing, self._followed = changing, followed
        self._starts = (0, 0)
        """The last version on trial that Corosync was restarted with, and the number of those restarts."""
        self._quorate_at = time.monotonic()

    def aside(self) -> bool:
        """Returns whether this node is temporarily removed from corosync.conf for an address change."""
        under, file = self._store.read(LINK_CHANGE), self._store.read(CONFIGURATION)
        if under is None or file is None or (own := self._followed.in_force()) is None:
            return False
        try:
            change, now = UnderWay.read(under.text).change, Configuration.read(file.text)
        except (ValueError, DocumentError):
            return False  # the node that finishes the change reports this error
        newer = now.config_version > own.config_version and now.cluster_name == own.cluster_name
        return newer and stands_aside(change, self._store.node, now)

    async def stand_aside(self) -> None:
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
        """Returns whether this node has had no quorum for ``CUT_OFF_S``, and so may have missed a version."""
        if self._store.membership.quorate:
            self._quorate_at = time.monotonic()
        return time.monotonic() - self._quorate_at >= CUT_OFF_S

    async def catch_up(self) -> None:
        """Fetch a newer corosync.conf from a peer, and restart Corosync with it.

        This is needed if Corosync has exited because its version is outdated. It is also tried if Corosync
        runs without quorum, because the other nodes may expect this node at another address.
        """
        cut_off = self._cut_off()
        if self._peers is None or not self._host.authkey.exists() or self._changing():
            return
        runs = await asyncio.to_thread(self._corosync.version) is not None
        if runs and (not cut_off or (await asyncio.to_thread(self._corosync.see)).quorate):
            return
        own = await asyncio.to_thread(self._followed.in_force)
        if own is None:
            return
        best = await self._newest(own, self._peers)
        if best is own and (runs or not self._untried(own)):
            return
        if best.node(self._store.node) is None:
            if not by_another_name(own, best, self._store.node):
                _logger.error("the cluster's configuration no longer has this node '%s'", self._store.node)
            return
        if self._changing():
            return  # a change began while the others were asked
        _logger.warning(
            "corosync reaches no other node with version %d of corosync.conf; starting it with version %d of "
            "the cluster",
            own.config_version,
            best.config_version,
        )
        try:
            if best is own:
                self._starts = own.config_version, self._started(own) + 1
            else:
                self._followed.take(best)
            await self._host.restart_corosync()
        except (KvorumError, OSError) as error:
            _logger.error("corosync.conf: %s", error)

    async def _newest(self, own: Configuration, peers: Peers) -> Configuration:
        """Returns the newest version among this node's own and those of its peers."""
        best = own
        for node in own.nodes:
            if node.name == self._store.node:
                continue
            try:
                theirs = Configuration.read(str(await peers.call(node.name, "GET", ASKED, timeout=ASK_S)))
            except KvorumError as error:
                _logger.info("can't ask %s for its version of corosync.conf: %s", node.name, error)
                continue
            if theirs.cluster_name == own.cluster_name and theirs.config_version > best.config_version:
                best = theirs
        return best

    def _untried(self, own: Configuration) -> bool:
        """Returns whether the version is on trial, and has had fewer than ``STARTS_MOST`` start attempts."""
        return self._followed.on_trial(own) and self._started(own) < STARTS_MOST

    def _started(self, own: Configuration) -> int:
        version, count = self._starts
        return count if version == own.config_version else 0


def by_another_name(old: Configuration | None, new: Configuration, node: str) -> bool:
    """Returns whether the new configuration has this node under another name. A renamed node keeps its id."""
    listed = old.node(node) if old is not None else None
    return listed is not None and any(one.nodeid == listed.nodeid for one in new.nodes)
