"""Keeps a guest's present state for a day when the guest goes back, so that the user can undo that::

    async with undo.keeping(ctx, vmid, log, wanted=True):
        ...  # roll back, or restore

The state is an ordinary snapshot whose section says when it expires. So it is replicated and migrates like
any other. After a restore, this snapshot is all that names the former disks, and they go with it.
"""

from __future__ import annotations

import contextlib
import logging
import time
from collections.abc import AsyncIterator

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import TICK_S, Reconciler
from kvorum.core.recovery import DaemonLog
from kvorum.core.task_lines import result
from kvorum.guests import snapshot_tree as tree
from kvorum.guests.config import GuestConfig
from kvorum.interface import ROOT, Context, TaskLog
from kvorum.keep import rules
from kvorum.keep.permit import Thing
from kvorum.lifecycle.manager import GuestManager
from kvorum.operations.snapshots.snapshots import Snapshots
from kvorum.operations.volumes.settling import warn_on_error
from kvorum.storage import Storages
from kvorum.storage.snapshot_cost import has_slow_snapshots, is_short

log = logging.getLogger(__name__)

NOTE = "The state before going back. It expires after a day, unless you change this note."
LOOK_S = 6 * TICK_S


@contextlib.asynccontextmanager
async def keeping(ctx: Context, vmid: int, task_log: TaskLog, *, wanted: bool) -> AsyncIterator[None]:
    """Take the snapshot, if ``wanted``. It goes again if the block fails without changing the guest."""
    if not wanted:
        yield
        return
    snapshots, registry, who = ctx.service(Snapshots), ctx.service(GuestManager).registry, ctx.identity.name
    now = int(time.time())
    name = _free_name(registry.config(vmid), now)
    expiry = tree.expiry(name, until=now + tree.UNDO_S)
    try:
        await snapshots.take(vmid, name, description=NOTE, extra=expiry, who=who, log=task_log)
    except KvorumError as error:
        raise GuestError(
            f"the present state can't be kept: {error}; to go back and lose it, add --keep 0"
        ) from error
    try:
        yield
    except Exception:
        config = registry.config(vmid)
        if config.text("parent") == name and not config.lock:
            permit = rules.scratch([Thing.of_state(vmid, name)])
            await warn_on_error(snapshots.delete(vmid, name, permit, who=who, log=task_log), task_log)
        raise
    task_log.line(result(f"to undo this within a day, go back to {name}"))


def _free_name(config: GuestConfig, now: int) -> str:
    taken = tree.names_of(config)
    while (name := time.strftime("undo-%Y%m%d-%H%M%S", time.localtime(now))) in taken:
        now += 1
    return name


class Expiry:
    """Deletes the snapshots of this node's guests whose day is over."""

    def __init__(self, manager: GuestManager, storages: Storages, snapshots: Snapshots) -> None:
        self._manager, self._storages, self._snapshots = manager, storages, snapshots
        self._has_any = False
        guests = manager.store.on_files(f"nodes/{manager.store.node}/")
        self.reconciler = Reconciler(
            "expired snapshots", self.sweep, on=[guests], every_s=LOOK_S, while_=lambda: self._has_any,
            pause_s=TICK_S,
        )  # fmt: skip

    async def sweep(self) -> None:
        """Delete the snapshots that are due. Those of a busy guest wait for the next sweep."""
        registry = self._manager.registry
        vmids = [vmid for vmid in registry.vmids() if b",until=" in registry.file(vmid).data]
        self._has_any = bool(vmids)
        for vmid in vmids:
            try:
                await self._sweep(vmid)
            except (KvorumError, TimeoutError) as error:
                log.debug("guest %d: its expired snapshots are deleted later: %s", vmid, error)

    async def _sweep(self, vmid: int) -> None:
        registry, gate = self._manager.registry, self._manager.gate
        for name, snapshot in tree.snapshots(registry.config(vmid)).items():
            is_due = 0 < snapshot.until <= time.time() and snapshot.step is None
            if not is_due or await self._would_pause(vmid, snapshot):
                continue
            # The deletion must not wait behind a start, or behind a new note that keeps the snapshot.
            await clock.pass_turn()  # an operation that waits for the mutex takes it
            if gate.busy(vmid) is None and (until := tree.snapshot(registry.config(vmid), name).until):
                permit = rules.overdue([Thing.of_state(vmid, name)], until=until, now=time.time())
                await self._snapshots.delete(vmid, name, permit, who=ROOT, log=DaemonLog())

    async def _would_pause(self, vmid: int, snapshot: tree.Snapshot) -> bool:
        """Returns whether a deletion would pause a running guest for seconds, without need of the space."""
        if self._manager.running(vmid) is None:
            return False
        config = self._manager.registry.config(vmid)
        attached = {disk.file for disk in config.disks.values()}
        volumes = attached & {disk.file for disk in snapshot.disks.values()}
        slow = [volume for volume in volumes if await has_slow_snapshots(self._storages, volume)]
        return bool(slow) and not await is_short(self._storages, volumes)
