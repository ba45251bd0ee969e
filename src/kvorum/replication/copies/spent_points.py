"""Deletes the snapshots that former restore points have left in a guest's large qcow2 images.

Their deletion would pause a running guest for seconds, so a promotion leaves them. They go when the guest has
been stopped for a while, or when its storage runs short. A disk that becomes a replica loses them too.
"""

from __future__ import annotations

import asyncio
import logging

from kvorum.core import clock
from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.core.reconciler import Reconciler
from kvorum.core.recovery import DaemonLog
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.config import Disk
from kvorum.guests.operations.snapshots.disks import present_disks, unlisted
from kvorum.replication.copies.point_snapshots import removal, spent_in_disks
from kvorum.replication.records import primary
from kvorum.replication.transfer.replicas import Replicas
from kvorum.storage import Storages
from kvorum.storage.snapshot_cost import is_short

log = logging.getLogger(__name__)

SWEEP_S = 60.0


class SpentPoints:
    """Finds the spent restore points in the disks of this node's guests."""

    def __init__(self, manager: GuestManager, storages: Storages, replicas: Replicas) -> None:
        self._manager, self._storages, self._replicas = manager, storages, replicas
        self._clean: dict[int, int] = {}
        """The version of each guest's configuration with which its disks had no spent point."""
        self._stopped: dict[int, int] = {}
        """The gate's count of uses, for each guest that the last sweep has found stopped."""
        guests = manager.store.on_files(f"nodes/{manager.store.node}/")
        self.reconciler = Reconciler("expired replicas", self._step, on=[guests])

    async def _step(self) -> None:
        """Sweep every ``SWEEP_S``, until all guests are clean."""
        registry = self._manager.registry
        if any(self._clean.get(vmid) != registry.file(vmid).version for vmid in registry.vmids()):
            await clock.sleep(SWEEP_S)
            self.reconciler.wake()
            await self.sweep()

    async def sweep(self) -> None:
        """Delete the spent points that are due."""
        manager, vmids = self._manager, self._manager.registry.vmids()
        self._clean = {vmid: self._clean[vmid] for vmid in vmids if vmid in self._clean}
        for vmid in vmids:
            try:
                await self._sweep(vmid)
            except (KvorumError, TimeoutError) as error:
                log.debug("guest %d: its expired replicas are deleted later: %s", vmid, error)
        self._stopped = {vmid: manager.gate.use_count(vmid) for vmid in vmids if not manager.running(vmid)}

    async def _sweep(self, vmid: int) -> None:
        manager, version = self._manager, self._manager.registry.file(vmid).version
        if self._clean.get(vmid) == version:
            return
        if not (spent := await spent_in_disks(manager, self._storages, vmid)):
            self._clean[vmid] = version
        for volume, name in spent:
            is_urgent = await is_short(self._storages, [str(volume)])
            is_resting = not manager.running(vmid) and self._stopped.get(vmid) == manager.gate.use_count(vmid)
            if not (is_resting or is_urgent) or manager.gate.busy(vmid) or manager.registry.lock(vmid):
                continue
            async with manager.gate.hold(removal(vmid, stays_in_sync=is_resting)):
                if manager.registry.file(vmid).version == version and await self._is_own(vmid, volume):
                    disks = await present_disks(manager, self._storages, vmid)
                    permit = unlisted(manager.registry.config(vmid), [volume], name)
                    await disks.delete({str(volume): Disk(str(volume), {})}, name, permit, DaemonLog())
                    log.info("deleted the expired replica '%s' from '%s'", name, volume)
            if manager.running(vmid):
                return  # one pause in a sweep, or the guest's requests would time out

    async def _is_own(self, vmid: int, volume: VolumeId) -> bool:
        """Returns whether a volume is the guest's disk, and not another copy that has the disk's name."""
        store, replicas = self._manager.store, await asyncio.to_thread(self._replicas.of, vmid)
        is_primary = primary.node_of(store, vmid) in ("", store.node)
        return is_primary and all(str(volume) not in replica.all_volumes for replica in replicas)
