"""pve-ha-lrm, the HA local resource manager. It is started as ``python -m kvorum.server.ha_lrm``.

After a crash, the watchdog's timer is running. So this module begins to feed the watchdog before it imports
the rest of the daemon.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

from kvorum.core.paths import Paths
from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.ha.daemons.early_feeding import EarlyFeeding
from kvorum.ha.daemons.freezer import Freezer
from kvorum.ha.daemons.muting import Muting

if TYPE_CHECKING:
    from kvorum.store import Store


@asynccontextmanager
async def running(
    descriptors: DescriptorStore, feeding: EarlyFeeding, store: Store, paths: Paths
) -> AsyncIterator[None]:
    """Run the local resource manager (LRM), which renews this node's lease and feeds its watchdog.

    The LRM runs until the context ends. If the LRM fails, this process exits and leaves the watchdog armed.
    systemd then starts a new process, which takes over as if the old one had been killed.

    The environment variable ``WATCHDOG_DEVICE`` chooses the hardware watchdog.
    """
    from kvorum.ha.daemons.leaving import hasten_needed_units
    from kvorum.ha.daemons.lrm import Lrm, listening

    feeding.stop()
    lrm = Lrm(store, paths, descriptors, watchdog=os.environ.get("WATCHDOG_DEVICE", ""))
    async with listening(lrm, paths.run), asyncio.TaskGroup() as group:
        work = group.create_task(lrm.run(), name="pve-ha-lrm")
        yield
        await hasten_needed_units()
        await lrm.leave()
        work.cancel()


def main() -> None:
    """Run the daemon."""
    descriptors = DescriptorStore.of_service()
    freezer = Freezer(Paths.system(), Muting(descriptors))
    feeding = EarlyFeeding(descriptors.inherited, Paths.system().run, freezer.proves)
    feeding.start()
    # Loaded now, because the store may be restarting too and the daemon would wait for it idly.
    import kvorum.ha.daemons.lrm  # noqa: F401
    from kvorum.server import daemon

    daemon.main("pve-ha-lrm", partial(running, descriptors, feeding))


if __name__ == "__main__":
    main()
