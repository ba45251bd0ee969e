"""Commits a migration by moving the guest's configuration to the target.

If the store doesn't confirm the commit, ``settle`` finds out whether it has happened.
"""

from __future__ import annotations

import asyncio
import contextlib

from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.guests.errors import MigrationFailed
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.registry import config_path
from kvorum.store import Expect, MakeDirectory, Operation, Rename, Store, Write

COMMIT_TIMEOUT_S = 20.0
SETTLE_PAUSE_S = 1.0


async def move_configuration(
    store: Store, vmid: int, version: int, target: str, moved: Write, *, who: str
) -> None:
    """Move a guest's configuration to the target in one transaction.

    The transaction fails if the configuration's version is no longer ``version``. ``moved`` is the write that
    gives the configuration its new text on the target. Raises ``OutcomeUnknown`` if the transaction may or
    may not have succeeded.
    """
    source = config_path(store.node, vmid)
    operations: list[Operation] = [Rename(source, config_path(target, vmid)), moved]
    if "qemu-server" not in store.names(f"nodes/{target}"):
        operations.insert(0, MakeDirectory(f"nodes/{target}/qemu-server"))
    expect = [Expect(source, version)]
    try:
        await store.transact(operations, expect, who=who, timeout=COMMIT_TIMEOUT_S)
    except (NoQuorum, Conflict):
        raise
    except (KvorumError, OSError, TimeoutError) as error:
        raise OutcomeUnknown(str(error)) from error


async def settle(manager: GuestManager, vmid: int, version: int, target: str) -> None:
    """Find out whether an unconfirmed commit has succeeded. If it hasn't, make sure that it never will.

    A commit succeeds only while the configuration still has the version number ``version``. To block a
    delayed commit, this function rewrites the unchanged configuration, which gives it a new version number.

    Returns normally if the commit has succeeded. Raises ``MigrationFailed`` if the commit has failed for
    good, and ``OutcomeUnknown`` if the store can't tell yet.
    """
    store = manager.store
    path = config_path(store.node, vmid)
    memberships = store.watch_membership()
    async for membership in memberships:
        if membership.quorate:
            break
    file = store.read(path)
    with contextlib.suppress(Conflict):
        if file is not None and file.version == version:
            try:
                await store.transact([Write(path, file.data)], [Expect(path, version)])
            except (NoQuorum, OutcomeUnknown) as error:
                await asyncio.sleep(SETTLE_PAUSE_S)  # the membership is changing, so the caller must retry
                raise OutcomeUnknown(str(error)) from error
            raise MigrationFailed(f"the configuration of VM {vmid} was not moved to '{target}'")
    if store.read(path) is not None:
        raise MigrationFailed(f"another user changed the configuration of VM {vmid} in the meantime")
