"""Fetches a newer corosync.conf from the other nodes if this node's Corosync has exited or lacks quorum.

Corosync exits when it finds that another node runs a newer version of corosync.conf. This node's pvedaemon
then fetches the newest version and starts Corosync again.

A Corosync that has kept running does not exit. If it has missed a change of an address, it rejoins over
another link, and is then restarted too.

The module also keeps Corosync stopped while this node's address on link 0 changes (``links.readdress``).
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import time
from collections.abc import Callable

from kvorum.api.declaration import Peers
from kvorum.cluster.config.local import LocalConfiguration
from kvorum.cluster.config.local_corosync import LocalCorosync
from kvorum.cluster.config.manual_edits import RUNS_KEY
from kvorum.cluster.host import Host
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.links.pending_change import FILE as LINK_CHANGE
from kvorum.cluster.links.pending_change import PendingLinkChange
from kvorum.cluster.links.readdress import is_temporarily_removed
from kvorum.core.errors import KvorumError
from kvorum.store import Store
from kvorum.store.corosync import Configuration, DocumentError, Running

MAX_STARTS = 6
"""The maximum number of attempts to start Corosync with a version of corosync.conf that is on trial.

A new version is on trial until the node decides to keep it or to roll it back.
"""
CUT_OFF_S = 10.0
"""Seconds without quorum before a node asks its peers for a newer corosync.conf.

If the node's Corosync has exited, the node asks without this delay.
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
        peers: Peers,
        is_changing: Callable[[], bool],
        local: LocalConfiguration,
    ) -> None:
        self._store, self._host, self._corosync, self._peers = store, host, corosync, peers
        self._is_changing, self._local = is_changing, local
        self._starts = (0, 0)
        """A version of corosync.conf, and how often ``catch_up`` has retried starting Corosync with it."""
        self._quorum_lost_at = math.inf

    def is_readdressing(self) -> bool:
        """Returns whether this node is temporarily removed from corosync.conf for an address change."""
        record, file = self._store.read(LINK_CHANGE), self._store.read(CONFIGURATION)
        if record is None or file is None or (current := self._local.on_disk()) is None:
            return False
        try:
            change, stored = PendingLinkChange.read(record.text).change, Configuration.read(file.text)
        except (ValueError, DocumentError):
            return False  # the node that finishes the link change reports this error
        is_newer = (
            stored.config_version > current.config_version and stored.cluster_name == current.cluster_name
        )
        return is_newer and is_temporarily_removed(change, self._store.node, stored)

    async def pause_for_readdress(self) -> None:
        """Stop Corosync while this node's address is being changed, so that no peer sees the old address.

        This needs no answer from Corosync. If only one other node has dropped this node, Corosync can hang
        until this node stops it.
        """
        if not self.is_readdressing() or self._is_changing():
            return
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ASK_S):
                if await asyncio.to_thread(self._corosync.version) is None:
                    return
        _logger.warning(
            "the cluster is changing the address of this node; stopping corosync until the change is done"
        )
        try:
            await self._host.pause_corosync()
        except (KvorumError, OSError) as error:
            _logger.error("corosync.conf: %s", error)

    async def follow_others_to(self, stored: Configuration) -> bool:
        """Restart Corosync with a version that it can't reload. Returns false if no other node runs it."""
        store = self._store
        others = [node for node in store.membership.online if node != store.node]
        digests = [store.published(RUNS_KEY).get(node, b"").decode("ascii", "replace") for node in others]
        if Running.of(stored).digest() not in digests or not stored.node(store.node) or self._is_changing():
            return False
        _logger.warning(
            "this node has missed a change of an address; restarting corosync with version %d",
            stored.config_version,
        )
        self._local.install_config(stored)
        await self._host.restart_corosync()
        return True

    def _is_cut_off(self) -> bool:
        """Returns whether this node has had no quorum for ``CUT_OFF_S`` seconds.

        After such a long time, the node may have missed a new version of corosync.conf.
        """
        now = time.monotonic()
        self._quorum_lost_at = math.inf if self._store.membership.quorate else min(self._quorum_lost_at, now)
        return now - self._quorum_lost_at >= CUT_OFF_S

    async def catch_up(self) -> None:
        """Fetch a newer corosync.conf from a peer, and restart Corosync with it.

        This is needed in two cases:

        - Corosync has exited because its corosync.conf is outdated.
        - Corosync runs but has no quorum. A newer corosync.conf may give this node a different address.
        """
        cut_off = self._is_cut_off()
        if not self._host.authkey.exists() or self._is_changing():
            return
        is_running = await asyncio.to_thread(self._corosync.version) is not None
        if is_running and (not cut_off or (await asyncio.to_thread(self._corosync.read_state)).quorate):
            return
        current = await asyncio.to_thread(self._local.effective_config)
        if current is None:
            return
        newest = await self._fetch_newest(current, self._peers)
        if newest is current and (is_running or not self._may_retry_start(current)):
            return
        if newest.node(self._store.node) is None:
            if not is_renamed(current, newest, self._store.node):
                _logger.error("the cluster's configuration no longer has this node '%s'", self._store.node)
            return
        if self._is_changing():
            return  # a create, join or leave began while the peers were being asked
        _logger.warning(
            "corosync reaches no other node with version %d of corosync.conf; starting it with version %d of "
            "the cluster",
            current.config_version,
            newest.config_version,
        )
        try:
            if newest is current:
                self._starts = current.config_version, self._start_count(current) + 1
            else:
                self._local.install_config(newest)
            await self._host.restart_corosync()
        except (KvorumError, OSError) as error:
            _logger.error("corosync.conf: %s", error)

    async def _fetch_newest(self, current: Configuration, peers: Peers) -> Configuration:
        """Ask each peer for its corosync.conf, and return the newest, or ``current`` if none is newer."""
        newest = current
        for node in current.nodes:
            if node.name == self._store.node:
                continue
            try:
                remote = Configuration.read(
                    str(await peers.call(node.name, "GET", CONFIG_API_PATH, timeout=ASK_S))
                )
            except KvorumError as error:
                _logger.info("can't ask %s for its version of corosync.conf: %s", node.name, error)
                continue
            if remote.cluster_name == current.cluster_name and remote.config_version > newest.config_version:
                newest = remote
        return newest

    def _may_retry_start(self, current: Configuration) -> bool:
        """Returns whether to try again to start Corosync with the configuration ``current``.

        The start is retried at most ``MAX_STARTS`` times, and only while ``current`` is on trial. A new
        configuration is on trial until the node decides to keep it or to roll it back.
        """
        return self._local.on_trial(current) and self._start_count(current) < MAX_STARTS

    def _start_count(self, current: Configuration) -> int:
        version, count = self._starts
        return count if version == current.config_version else 0


def is_renamed(old: Configuration | None, new: Configuration, node: str) -> bool:
    """Returns whether the new configuration has this node under another name. A renamed node keeps its id."""
    entry = old.node(node) if old is not None else None
    return entry is not None and any(other.nodeid == entry.nodeid for other in new.nodes)
