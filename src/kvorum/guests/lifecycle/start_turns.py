"""Lets guests that name the same disk start only one after the other, in the whole cluster.

A start first tests the disk's lock on the file server, and then takes a shared lock (``image_locks``). Two
starts at the same time could both pass the test. So such guests take turns by a lease in the store, and the
second start finds the lock of the first.
"""

from __future__ import annotations

import contextlib
import uuid
from collections.abc import AsyncIterator

from kvorum.core import clock
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import Reconciler, running
from kvorum.guests.model.claims import check_luns, guests_naming
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.qemu.disks import is_read_only
from kvorum.storage import Storages
from kvorum.store import Store

LEASE = "start-with-common-disk"
"""One lease serves all disks, because the store has room for only a limited number of leases."""
LEASE_S = 30.0
WAIT_S = 120.0
"""How long a start waits for its turn. After a restart, the store grants no lease for about a minute."""
_RETRY_S = 0.2


@contextlib.asynccontextmanager
async def turn(store: Store, storages: Storages, config: GuestConfig) -> AsyncIterator[None]:
    """Hold the lease during the block, if another guest names one of this guest's disks.

    Raises ``KvorumError`` if the lease can't be had, or if the common disk is a LUN (``check_luns``).
    """
    await check_luns(storages, config.vmid, config.disks, config.type)
    if not await _has_common_disk(storages, config):
        yield
        return
    owner = f"vm-{config.vmid}-{uuid.uuid4().hex}"
    await _acquire(store, owner, config)

    async def renew() -> float:
        await clock.sleep(LEASE_S / 3)
        with contextlib.suppress(KvorumError):
            await store.hold(LEASE, owner, LEASE_S)
        return 0.0

    try:
        async with running(Reconciler(LEASE, renew)):
            yield
    finally:
        with contextlib.suppress(KvorumError):  # the lease then expires
            await store.release_lease(LEASE, owner)


async def _has_common_disk(storages: Storages, config: GuestConfig) -> bool:
    volumes = [disk.volume for disk in config.disks.values() if disk.volume and not is_read_only(disk)]
    shared = {entry.id for entry in storages.config().entries if entry.shared} if volumes else set()
    return bool(await guests_naming(storages, *(v for v in volumes if v.storage in shared)) - {config.vmid})


async def _acquire(store: Store, owner: str, config: GuestConfig) -> None:
    for _ in range(round(WAIT_S / _RETRY_S)):
        with contextlib.suppress(Conflict):
            await store.hold(LEASE, owner, LEASE_S)
            return
        await clock.sleep(_RETRY_S)  # there is no event for leases
    raise GuestError(
        f"{config.label} has a disk that another {config.type.other} names too, and has waited {WAIT_S:g} s "
        f"for other such {config.type.other}s to start; try again"
    )
