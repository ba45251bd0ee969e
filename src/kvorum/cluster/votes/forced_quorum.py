"""Makes the store writable although absent nodes may have newer changes, so that the store may go back.

``pvecm adopt`` and ``pvecm expected`` do that. Whatever relies on the absent nodes' last writes ends here::

    async with without_absent_nodes(store, who) as notes:
        ...  # force quorum, and wait for it
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Collection

from kvorum.core.background import start_task
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import until
from kvorum.guests.registry import Registry
from kvorum.replication.jobs import doubts
from kvorum.store import Store

log = logging.getLogger(__name__)

_RETRY_S = 1.0
_WRITE_S = 20.0
_waiting: set[asyncio.Task[None]] = set()


@contextlib.asynccontextmanager
async def without_absent_nodes(store: Store, who: str) -> AsyncIterator[list[str]]:
    """Forget the absent nodes' claims about replicas as soon as the store is writable.

    That also happens if the block gives up, because quorum may come later. Yields a list, which gets a clause
    for each guest concerned if the store is writable at the block's end.
    """
    membership, notes = store.membership, list[str]()
    absent = {*membership.nodes} - {*membership.online}
    if membership.quorate or not doubts.has_claims(store, absent):
        yield notes
        return
    forgetting = start_task(_forget(store, absent, who, notes), keep_in=_waiting, name="forced quorum")
    yield notes
    if store.membership.quorate:
        await asyncio.wait({forgetting}, timeout=_WRITE_S)


async def _forget(store: Store, absent: Collection[str], who: str, notes: list[str]) -> None:
    async def attempt() -> bool:
        await until(lambda: store.membership.quorate, on=[store.watch_membership])
        try:
            vmids = await doubts.forget(store, absent, who)
        except KvorumError as error:
            log.warning("the replicas of the absent nodes' VMs still count as complete: %s", error)
            return False
        notes.extend(
            f"{Registry(store).label(vmid)} may have run on without its replicas, so they no longer count as "
            f"complete or in sync; see '{Registry(store).timeline(vmid)}'"
            for vmid in vmids
        )
        return True

    await until(attempt, every_s=_RETRY_S)
