"""Tests on real Corosync that ``pvecm status`` matches corosync-quorumtool and that vote changes apply."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import Iterator
from pathlib import Path

import corosync_ring as rings
import pytest
from built import Nobody
from memory_store import MemoryStore

from kvorum.cluster.config.local_corosync import LocalCorosync
from kvorum.cluster.config.sync import CorosyncConfiguration
from kvorum.cluster.join.create_join import cluster_on
from kvorum.cluster.status.reading import (
    explain_view,
    nodes_block,
    read_cluster_view,
    read_shape,
    status_block,
)
from kvorum.core.background import cancelled_on_exit
from kvorum.core.paths import Paths
from kvorum.core.reconciler import Signal
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store.corosync import Cmap, Configuration
from kvorum.store.corosync.connection import connected
from kvorum.store.corosync.events import CorosyncEvents

pytestmark = pytest.mark.skipif(bool(rings.unavailable()), reason=rings.unavailable())


@pytest.fixture
def ring() -> Iterator[object]:
    with rings.corosync_ring(3) as ring:
        yield ring


def our_status(ring: object, number: int) -> str:
    with ring.inside(number):
        text = status_block(read_cluster_view(), time.time())
    return text[text.index("Quorum information") :]


def quorumtool_status(ring: object, number: int) -> str:
    """Returns corosync-quorumtool's output. Its exit status (2 if quorate, otherwise 1) is ignored."""
    return ring.run(number, "sh", "-c", "corosync-quorumtool -siH || true")


def undated(text: str) -> str:
    return re.sub(r"(?m)^Date:  .*$", "Date:", text)


def test_status_matches_corosync_quorumtool_exactly(ring: object) -> None:
    assert undated(our_status(ring, 2)) == undated(quorumtool_status(ring, 2))
    ring.kill(3)
    ring.wait_members(2, [1, 2])
    assert undated(our_status(ring, 2)) == undated(quorumtool_status(ring, 2))
    ring.kill(1)
    ring.wait_members(2, [2])
    alone = our_status(ring, 2)
    assert undated(alone) == undated(quorumtool_status(ring, 2))
    assert "Activity blocked" in alone
    with ring.inside(2):
        view = read_cluster_view()
    assert explain_view(view).summary.endswith("Start n1 or n3 to restore quorum.")
    assert nodes_block(view).endswith("         2          1 n2 (local)\n")


async def test_new_votes_in_the_store_reach_every_corosync(ring: object, tmp_path: Path) -> None:
    """Give one node two votes in the store. Each node must update its corosync.conf and reload Corosync."""
    new = Configuration.read(ring.config().replace("quorum_votes: 1", "quorum_votes: 2", 1)).bumped()
    for number, node in ring.nodes.items():
        paths = Paths.under(tmp_path / node.name)
        paths.corosync.parent.mkdir(parents=True)
        paths.corosync.symlink_to(node.directory / "etc")
        store = MemoryStore(node.name)
        await store.write("corosync.conf", new.text)
        follower = CorosyncConfiguration.of(
            cluster_on(store, paths, CLUSTER_FILES, lambda: None), Nobody(), print
        )
        with ring.inside(number):
            assert follower.apply()
    async with asyncio.timeout(20):
        while True:
            with ring.inside(3):
                view = read_cluster_view()
            if view.config_version == "2" and view.local.total == 4:
                break
            await asyncio.sleep(0.05)
    assert view.local.quorum == 3
    with ring.inside(1):
        assert "Any 1 more" not in explain_view(read_cluster_view()).summary


async def test_the_kept_connection_tells_of_reloads_and_survives_a_restart(ring: rings.Ring) -> None:
    def checked_handle() -> Cmap:
        view = read_cluster_view()
        assert read_shape() == (view.shape, view.local.quorate)
        with connected(Cmap) as cmap:
            return cmap

    events, started = CorosyncEvents(), Signal()
    changes = events.changed.watch()
    await anext(changes)
    with ring.inside(1):  # new threads inherit the namespace
        listening = asyncio.create_task(events.run([started.watch], lambda: True))
        async with asyncio.timeout(120), cancelled_on_exit(listening):
            await anext(changes)
            first = checked_handle()
            LocalCorosync().reload()
            await anext(changes)
            ring.stop(3)
            ring.wait_members(1, [1, 2])
            assert checked_handle() is first
            ring.kill(1)
            while not first.closed:
                await anext(changes)
            assert LocalCorosync().version() is None
            ring.start(1)
            ring.wait_members(1, [1, 2])
            started.notify()
            await anext(changes)
            second = checked_handle()
    assert second is not first and second.closed
