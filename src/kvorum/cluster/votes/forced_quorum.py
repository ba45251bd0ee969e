"""Makes the store writable although absent nodes may have newer changes, so that the store may go back.

``pvecm adopt`` and ``pvecm expected`` do that. Whatever relies on the absent nodes' last writes ends here::

    async with without_absent_nodes(store, who) as notes:
        ...  # force quorum, and wait for it
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Collection

from kvorum.core.background import start_task
from kvorum.core.errors import KvorumError
from kvorum.core.reconciler import Reconciler, until
from kvorum.guests.model.registry import Registry
from kvorum.replication.jobs import doubts
from kvorum.store import Store, edit_files, rescue_marker

log = logging.getLogger(__name__)

_RETRY_S = 1.0
_WRITE_S = 20.0
_waiting: set[asyncio.Task[None]] = set()


@contextlib.asynccontextmanager
async def without_absent_nodes(store: Store, who: str) -> AsyncIterator[list[str]]:
    """Record the rescue, and forget the absent nodes' claims about replicas, once the store is writable.

    That also happens if the block gives up, because quorum may come later. Yields a list, which gets a clause
    for each guest concerned if the store is writable at the block's end.
    """
    membership, notes = store.membership, list[str]()
    absent = {*membership.nodes} - {*membership.online}
    if (membership.quorate and not membership.forced) or not absent:
        yield notes
        return
    has_claims = not membership.quorate and doubts.has_claims(store, absent)
    work = _go_on(store, absent, who, notes, has_claims=has_claims)
    forgetting = start_task(work, keep_in=_waiting, name="forced quorum")
    yield notes
    if store.membership.quorate:
        await asyncio.wait({forgetting}, timeout=_WRITE_S)


async def forget_returned_nodes(store: Store) -> None:
    """End a rescue's hold for each node that is back. Runs until it is cancelled."""

    async def step() -> None:
        if store.membership.quorate:
            await edit_files(store, rescue_marker.forget_returned, who="root@pam")

    await Reconciler("nodes that have missed a rescue", step, on=[store.watch_membership]).run()


async def _go_on(
    store: Store, absent: Collection[str], who: str, notes: list[str], *, has_claims: bool
) -> None:
    async def record() -> bool:
        await until(lambda: store.membership.quorate, on=[store.watch_membership])
        missing = {*absent} - {*store.membership.online}
        try:
            await edit_files(store, lambda edit: rescue_marker.note(edit, missing, time.time()), who=who)
        except KvorumError as error:
            log.warning("the rescue is not recorded yet, so older backups may expire: %s", error)
            return False
        return True

    async def attempt() -> bool:
        await until(lambda: store.membership.quorate, on=[store.watch_membership])
        try:
            vmids = await doubts.forget(store, absent, who) if has_claims else []
        except KvorumError as error:
            log.warning("the replicas of the absent nodes' VMs still count as complete: %s", error)
            return False
        notes.extend(
            f"{Registry(store).label(vmid)} may have run on without its replicas, so they no longer count as "
            f"complete or in sync; see '{Registry(store).timeline(vmid)}'"
            for vmid in vmids
        )
        return True

    await asyncio.gather(until(attempt, every_s=_RETRY_S), until(record, every_s=_RETRY_S))
