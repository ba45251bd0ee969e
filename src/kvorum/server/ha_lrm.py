"""pve-ha-lrm: started as ``python -m kvorum.server.ha_lrm``."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.paths import Paths
from kvorum.ha.daemons.lrm import Lrm, listening
from kvorum.ha.daemons.watchdog import DEVICE
from kvorum.server.daemon import main
from kvorum.store import Store


@asynccontextmanager
async def running(store: Store, paths: Paths) -> AsyncIterator[None]:
    """Keep this node's lease and watchdog while the context is open.

    The environment variable ``WATCHDOG_DEVICE`` overrides the watchdog device.
    """
    lrm = Lrm(store, paths, watchdog=os.environ.get("WATCHDOG_DEVICE", DEVICE))
    async with listening(lrm, paths.run):
        work = asyncio.create_task(lrm.run(), name="pve-ha-lrm")
        try:
            yield
            await lrm.leave()
        finally:
            work.cancel()


if __name__ == "__main__":
    main("pve-ha-lrm", running)
