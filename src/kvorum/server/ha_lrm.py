"""pve-ha-lrm, the HA local resource manager. It is started as ``python -m kvorum.server.ha_lrm``."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.paths import Paths
from kvorum.ha.daemons.lrm import Lrm, listening
from kvorum.server.daemon import main
from kvorum.store import Store
from kvorum.systemd.descriptors import DescriptorStore


@asynccontextmanager
async def running(store: Store, paths: Paths) -> AsyncIterator[None]:
    """Run the local resource manager (LRM), which renews this node's lease and feeds its watchdog.

    The LRM runs until the context ends. If the LRM fails, this process exits and leaves the watchdog armed.
    systemd then starts a new process, which takes over as if the old one had been killed.

    The environment variable ``WATCHDOG_DEVICE`` chooses the hardware watchdog.
    """
    lrm = Lrm(store, paths, DescriptorStore.of_service(), watchdog=os.environ.get("WATCHDOG_DEVICE", ""))
    async with listening(lrm, paths.run), asyncio.TaskGroup() as group:
        work = group.create_task(lrm.run(), name="pve-ha-lrm")
        yield
        await lrm.leave()
        work.cancel()


if __name__ == "__main__":
    main("pve-ha-lrm", running)
