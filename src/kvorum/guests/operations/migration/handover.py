"""Hands a migrating guest over to the target node.

The source calls the target through ``TargetNode``; the target answers in ``operations.methods.incoming``.
Once the target has the guest's data, ``move_configuration`` commits the migration. If the store doesn't
confirm the commit, ``settle`` finds out whether it has happened.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Mapping

import msgspec

from kvorum.api.declaration import Peers
from kvorum.core import clock
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.guest_errors import MigrationFailed
from kvorum.core.reconciler import until
from kvorum.core.waiting import until_first
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.registry import path_on
from kvorum.guests.operations.migration.request import Answer, Change, Request
from kvorum.storage.model import StorageStatus
from kvorum.storage.space import Statuses, guarded, stopped
from kvorum.store import Edit, Expect, File, Store, Write, edit_files

PREPARE_DEADLINE_S = 60.0
SEED_DEADLINE_S = 5.0
CHANGE_DEADLINE_S = 3600.0
"""A rollback in Ceph takes as long as the disk is large."""
ABORT_DEADLINE_S = 30.0
STATUS_DEADLINE_S = 10.0
SETTLE_PAUSE_S = 1.0


class TargetNode:
    """The target of one migration, as the source sees it."""

    def __init__(self, store: Store, peers: Peers, vmid: int, node: str, token: str) -> None:
        self._store = store
        self._peers = peers
        self._vmid = vmid
        self._node = node
        self._token = token

    async def prepare(self, request: Request) -> Answer:
        """Have the target create the disks and start a QEMU to receive the guest (``incoming_prepare``)."""
        parameters = {"request": msgspec.json.encode(request).decode()}
        deadline_s = PREPARE_DEADLINE_S + SEED_DEADLINE_S * sum(map(len, request.seeds.values()))
        return msgspec.convert(await self._call("prepare", parameters, deadline_s), Answer)

    async def change(self, change: Change) -> Answer:
        """Have the target get a volume ready for its next state (``incoming_change``)."""
        parameters = {"token": self._token, "change": msgspec.json.encode(change).decode()}
        return msgspec.convert(await self._call("change", parameters, CHANGE_DEADLINE_S), Answer)

    async def listen(self) -> Answer:
        """Have the target start its QEMU, once it has the snapshots (``incoming_listen``)."""
        return msgspec.convert(await self._call("listen", {"token": self._token}, PREPARE_DEADLINE_S), Answer)

    async def resume(self, deadline_s: float) -> None:
        """Wait until the target has resumed the guest after the commit (``incoming_resume``)."""
        await self._call("resume", {"token": self._token}, deadline_s)

    async def abort(self) -> None:
        """Have the target remove what it has created for the migration (``incoming_abort``)."""
        await self._call("abort", {"token": self._token}, ABORT_DEADLINE_S)

    async def while_it_fits(self, work: Coroutine[object, object, None]) -> None:
        """Run a copy of disks. Raises ``NoSpace`` if it reaches a storage's reserve (``incoming_space``)."""

        async def look() -> Statuses:
            answer = await self._call("space", {"token": self._token}, STATUS_DEADLINE_S)
            return msgspec.convert(answer, dict[str, StorageStatus])

        await guarded(work, look, stopped, node=self._node, before={})

    async def _call(self, name: str, parameters: Mapping[str, object], deadline_s: float) -> object:
        path = f"/kvorum/nodes/{self._node}/incoming/{self._vmid}/{name}"
        return await self._peers.call(self._node, "POST", path, parameters, timeout=deadline_s)

    async def while_online(self, work: Coroutine[object, object, None]) -> None:
        """Run ``work``. If the target goes offline, cancel ``work`` at once and raise ``MigrationFailed``.

        Exceptions from ``work`` pass through.
        """

        async def until_offline() -> None:
            async for _ in self._store.watch_membership():
                self.check_online()

        work_task, offline_task = asyncio.create_task(work), asyncio.create_task(until_offline())
        done = await until_first(work_task, offline_task)
        (offline_task if work_task not in done else work_task).result()

    @property
    def is_online(self) -> bool:
        """Whether the target is online."""
        return self._store.membership.is_online(self._node)

    def check_online(self) -> None:
        """Raise ``MigrationFailed`` if the target is offline."""
        if not self.is_online:
            raise MigrationFailed(f"node '{self._node}' is offline").because(
                ErrorCode.NODE_OFFLINE, node=self._node
            )


async def move_configuration(
    store: Store, vmid: int, version: int, move: Callable[[Edit, File], None], *, who: str
) -> None:
    """Commit a migration in one transaction. ``move`` gets the guest's configuration, and makes the changes.

    The transaction fails unless the configuration still has the version number ``version``. Raises
    ``OutcomeUnknown`` if the transaction may or may not have succeeded.
    """
    path, is_sent = path_on(store, store.node, vmid), False

    def change(edit: Edit) -> None:
        nonlocal is_sent
        is_sent = False
        if (file := edit.original(path)) is None or file.version != version:
            raise Conflict(f"another user changed '{path}' in the meantime")
        move(edit, file)
        is_sent = True

    try:
        await edit_files(store, change, who=who)
    except (KvorumError, OSError, TimeoutError) as error:
        if is_sent and not isinstance(error, NoQuorum | Conflict):
            raise OutcomeUnknown(str(error)) from error
        raise


async def settle(manager: GuestManager, vmid: int, version: int, target: str) -> None:
    """Find out whether a guest's configuration has moved to ``target``. If not, ensure that it never will.

    This is needed if the store did not confirm ``move_configuration``. The move succeeds only while the
    configuration still has the version number ``version``. To block a delayed move, this function rewrites
    the unchanged configuration, which gives it a new version number.

    Returns normally if the move has succeeded. Raises ``MigrationFailed`` if the move has failed for good,
    and ``OutcomeUnknown`` if the store can't tell yet.
    """
    store = manager.store
    path = path_on(store, store.node, vmid)
    await until(lambda: store.membership.quorate, on=[store.watch_membership])
    file = store.read(path)
    with contextlib.suppress(Conflict):
        if file is not None and file.version == version:
            try:
                await store.transact([Write(path, file.data)], [Expect(path, version)])
            except (NoQuorum, OutcomeUnknown) as error:
                await clock.sleep(SETTLE_PAUSE_S)  # the membership is changing, so the caller must retry
                raise OutcomeUnknown(str(error)) from error
            raise MigrationFailed(f"the configuration of {manager.label(vmid)} was not moved to '{target}'")
    if store.read(path) is not None:
        raise MigrationFailed(
            f"another user changed the configuration of {manager.label(vmid)} in the meantime"
        )
