"""Waits until Corosync has loaded a new version of corosync.conf on every online node."""

from __future__ import annotations

import asyncio
import contextlib

from kvorum.cluster.config.local_corosync import running_version
from kvorum.core.reconciler import until
from kvorum.store import Store
from kvorum.store.fuse.corosync_conf import RUNNING_VERSION_KEY, parse_config_version


async def wait_until_applied(store: Store, version: int, *, timeout: float = 15.0) -> list[str]:
    """Wait until Corosync on every online node runs ``version`` of corosync.conf, or a later one.

    Returns the nodes that still run an older version after ``timeout`` seconds.
    """
    lagging: list[str] = []

    async def is_applied() -> bool:
        versions = store.published(RUNNING_VERSION_KEY)
        lagging[:] = [
            m.name
            for m in store.membership.members
            if m.online and parse_config_version(versions.get(m.name)) < version
        ]
        if store.node in lagging:  # without quorum, this node can't publish its version
            async with asyncio.timeout(timeout):  # Corosync may hang
                if (await asyncio.to_thread(running_version) or 0) >= version:
                    lagging.remove(store.node)
        return not lagging

    with contextlib.suppress(TimeoutError):
        await until(is_applied, on=[store.on_published(RUNNING_VERSION_KEY)], every_s=0.1, within_s=timeout)
    return lagging
