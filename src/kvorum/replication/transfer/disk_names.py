"""Gives a replica's volumes the names of the guest's disks, before the guest begins to use them.

    replica = await names.lend(job, config, keys, log.warn)    # before the commit of a failover or migration
    await names.take_back(job)                                 # before the next run, if no commit came

The volumes are renamed before the commit, and before the guest's QEMU opens them. They are still the replica
then, and its record lists the new names. So a failover or a migration can stop at any step without harm.

The caller holds the job's replica (``Receiver.exclusive``).
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import AbstractAsyncContextManager

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.operations.volumes.names import claim_name
from kvorum.replication.records.carried import TPM
from kvorum.replication.records.replica import PREFIX, Replica
from kvorum.replication.transfer.messages import KEPT
from kvorum.replication.transfer.replicas import Replicas, ReplicationError
from kvorum.replication.transfer.volumes import name_suffix
from kvorum.storage import Storages, names
from kvorum.storage.renames import Renames
from kvorum.storage.roles.allocation import Allocation


class DiskNames:
    """Lends the names of disks to the replicas on this node."""

    def __init__(
        self,
        storages: Storages,
        replicas: Replicas,
        renames: Renames,
        renaming: Callable[[str], AbstractAsyncContextManager[None]],
    ) -> None:
        """``renaming`` is ``SessionHost.renaming``."""
        self._renaming = renaming
        self._storages, self._replicas, self._renames = storages, replicas, renames

    async def lend(
        self, job: str, config: GuestConfig, keys: Mapping[str, str], warn: Callable[[str], None]
    ) -> Replica:
        """Name the volumes of the newest restore point like their disks in ``config``.

        ``keys`` maps a disk's key in ``config`` to its key in the restore point.
        Returns the replica's new record. A volume that can't get its disk's name keeps its own, with a
        warning. Raises ``KvorumError``.
        """
        point = (await self.settled(job)).newest
        if point is None:
            return await self._replica(job)
        for key, then in sorted(keys.items()):
            if then not in point.disks or key not in config.disks:
                continue
            volume, disk = VolumeId.parse(point.disks[then]), config.disks[key].volume
            assert disk is not None, "the caller passes the keys of local disks"
            if key == TPM and self._storages.of(volume).format(volume) != "raw":
                continue  # the guest gets a raw copy instead
            try:
                if not await self._replicas.release(job, is_urgent=True):
                    raise ReplicationError("one of its replicas is being read")
                kind, stamp = self._storages.of(volume), point.stamps.get(then)
                name = await claim_name(self._renames, kind, config.vmid, disk, volume, stamp)
                if name != volume:
                    await self._replicas.set_lent(job, True)
                    await self._rename(job, volume, name)
            except KvorumError as error:
                await self._renames.finish(config.vmid)  # the guest can't use a half-renamed volume
                warn(f"{key} can't keep the name '{disk}': {error}")
        return await self._replica(job)

    async def for_raw_copy(
        self, replica: Replica, config: GuestConfig, key: str, warn: Callable[[str], None]
    ) -> str | None:
        """Free the name of the disk ``key`` for a raw copy of its volume. Returns the name, or ``None``."""
        point, disk = replica.newest, config.disks[key].volume
        assert point is not None and disk is not None
        volume = VolumeId.parse(point.disks[key])
        kind = self._storages.of(volume)
        if kind.format(volume) == "raw":
            return None
        try:
            name = await claim_name(self._renames, kind, config.vmid, disk, "raw", point.stamps.get(key))
        except KvorumError as error:
            warn(f"{key} can't keep the name '{disk}': {error}")
            return None
        return names.file_name(name)

    async def settled(self, job: str) -> Replica:
        """Returns a replica's record, after completing an interrupted rename. Raises ``KvorumError``."""
        await self._renames.finish((await self._replica(job)).vmid)
        return await self._replica(job)

    async def take_back(self, job: str) -> None:
        """Give the volumes of a replica names of their own again. Raises ``KvorumError``.

        The names are then free for the next promotion, in which the disks may have swapped their keys.
        """
        replica = await self._replicas.current(job)
        if replica is None or not replica.lent:
            return
        replica = await self.settled(job)
        keys = {name: KEPT for name in replica.kept if f"-{PREFIX}" not in name}
        keys |= {v: key for point in (*replica.inherited, *replica.points) for key, v in point.disks.items()}
        for name, key in keys.items():
            volume = VolumeId.parse(name)
            kind = self._storages.of(volume)
            if await kind.exists(volume):
                own = Allocation.of(kind).reassigned_name(volume, replica.vmid, name_suffix(job, key))
                await self._rename(job, volume, own)
        await self._replicas.set_lent(job, False)

    async def _rename(self, job: str, old: VolumeId, new: VolumeId) -> None:
        async with self._renaming(job):
            await self._renames.rename(old, new)

    async def _replica(self, job: str) -> Replica:
        if (replica := await self._replicas.current(job)) is None:
            raise ReplicationError(f"replication job {job}: this node has no replica")
        return replica
