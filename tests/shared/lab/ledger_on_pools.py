"""Runs the ledger's walk on real zvols or LVM-thin. Runs inside a virtual machine with its own kernel.

The arguments are the kind of storage, the seed and the number of steps.
"""

import asyncio
import logging
import logging.handlers
import sys

from ledger_walk import LedgerWalk, site_for
from own_pools import STORAGE, cluster_with_pools


async def main(kind: str, seed: str, steps: str) -> None:
    logging.root.addHandler(log := logging.handlers.BufferingHandler(sys.maxsize))
    async with cluster_with_pools(kind) as cluster:
        site = await site_for(cluster, log.buffer, STORAGE)
        site.deadline_s = 1200.0  # on the emulated processor, HA's move of a VM can take over six minutes
        await LedgerWalk(site, int(seed)).run(steps=int(steps))
    print("the walk has passed")


asyncio.run(main(*sys.argv[1:]))
