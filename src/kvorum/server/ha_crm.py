"""pve-ha-crm, the HA cluster resource manager. It is started as ``python -m kvorum.server.ha_crm``."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.paths import Paths
from kvorum.ha.daemons.crm import Crm
from kvorum.ha.daemons.link import SOCKET
from kvorum.ha.manager.sentences import sentence
from kvorum.server.daemon import main
from kvorum.store import Store

log = logging.getLogger(__name__)


@asynccontextmanager
async def running(store: Store, paths: Paths) -> AsyncIterator[None]:
    """Run this node's CRM (cluster resource manager) while the context is open.

    Only one of the cluster's CRMs makes the HA decisions at any time.
    """
    crm = Crm(store, paths.run / SOCKET, on_event=lambda event: log.info("%s", sentence(event)))
    async with asyncio.TaskGroup() as group:  # if the work fails, the daemon ends and systemd restarts it
        work = group.create_task(crm.run(), name="pve-ha-crm")
        yield
        work.cancel()


if __name__ == "__main__":
    main("pve-ha-crm", running)
