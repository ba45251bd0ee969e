"""Waits until the nodes run a new version of corosync.conf. ``config_sync`` applies the version."""

from __future__ import annotations

import asyncio

from kvorum.cluster.local_corosync import running_version
from kvorum.store import Store
from kvorum.store.fuse.corosync_conf import RUNNING_VERSION_KEY, parse_config_version


async def wait_until_applied(store: Store, version: int, *, timeout: float = 15.0) -> list[str]:
    """Wait until Corosync on every online node runs ``version`` of corosync.conf, or a later one.

    Returns the nodes that still run an older version after ``timeout`` seconds.
    """

    async def behind() -> list[str]:
        told = store.published(RUNNING_VERSION_KEY)
        left = [
            m.name
            for m in store.membership.members
            if m.online and parse_config_version(told.get(m.name)) < version
        ]
        if store.node in left and (await asyncio.to_thread(running_version) or 0) >= version:
            left.remove(store.node)  # without quorum, this node can't publish its version
        return left

    loop = asyncio.get_running_loop()
    until = loop.time() + timeout
    while (left := await behind()) and loop.time() < until:  # noqa: ASYNC110
        await asyncio.sleep(0.1)  # the store has no event for published values
    return left
