"""Implements ``lvmthin`` storages, which keep each disk as a thin volume in an LVM thin pool.

A snapshot and a linked clone are thin volumes too. They share blocks with their origin, but don't need it.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from kvorum.core.ids import VolumeId
from kvorum.core.problems import Problem
from kvorum.storage.disks import not_a_base_error
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import NoSpace, StorageError
from kvorum.storage.host import device_stamps
from kvorum.storage.kind import OnReserve, Probes, ignore_reservation
from kvorum.storage.kinds.lvm import health, remedies, thin_devices
from kvorum.storage.kinds.lvm.base import MARK, VGNAME, LogicalStorage, name_error, tag_options
from kvorum.storage.kinds.lvm.report import ROLLBACK, Logical, Report, snapshot_volume
from kvorum.storage.model import (
    DISCARD,
    Capabilities,
    InvalidSetting,
    Scan,
    Setting,
    SnapshotBy,
    Source,
    StorageStatus,
    snapshot_name,
)
from kvorum.storage.roles.clones import LinkedClones
from kvorum.storage.roles.snapshots import Snapshots

log = logging.getLogger(__name__)


class LvmThinStorage(LogicalStorage, Snapshots, LinkedClones):
    """A thin pool."""

    type = "lvmthin"
    check_name = "thin-pools"
    title = "LVM-thin"
    settings = (
        VGNAME,
        Setting(
            "thinpool", fixed=True, required=True, description="The thin pool in the volume group.",
            label="Thin pool", example="data", scan=Scan("lvmthin", "lv", (("vg", "vgname"),)),
        ),
        DISCARD,
    )  # fmt: skip

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        return {"lvm": "lvm2", "thin_check": "thin-provisioning-tools"}

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        errors = (name_error(key, entry.options.get(key, "")) for key in ("vgname", "thinpool"))
        return next(filter(None, errors), None)

    @property
    def pool(self) -> str:
        return self.entry.options["thinpool"]

    @property
    def capabilities(self) -> Capabilities:
        raw = frozenset({"raw"})
        return Capabilities(
            False, ("raw",), raw, SnapshotBy.STORAGE, clones=raw, snapshot_clones=True, thin=True,
            zeroes_take_space=True,
        )  # fmt: skip

    def _is_ready(self, report: Report) -> bool:
        pool = report.volumes.get(self.pool)
        return pool is not None and pool.is_pool and pool.data_percent is not None

    async def _make_ready(self) -> None:
        if self.pool_in(await self.read()).data_percent is None:
            await self.group.call(self._activate_pool)

    def _activate_pool(self) -> None:
        with self._explained():
            self.group.run_without_turn(("lvchange", "--activate", "y", self.group.of(self.pool)))

    async def problems(self, node: str, probes: Probes) -> list[Problem]:
        report, group = await self.read(), self.group.name
        found = list(health.group_problems(node, self.id, group, report))
        with contextlib.suppress(StorageError):  # the pool is missing
            found += health.pool_problems(node, self.id, group, report, self.pool_in(report))
        return found

    def status_blocking(self) -> StorageStatus:
        pool = self.pool_in(self.read_blocking())
        if pool.data_percent is None:
            self._activate_pool()
            pool = self.pool_in(self.read_blocking())
        with contextlib.suppress(StorageError):  # the next status tries again
            thin_devices.release_leftover(self._metadata_record)
        used = int(pool.size * (pool.data_percent or 0) / 100)
        return StorageStatus(total=pool.size, used=used, avail=pool.size - used)

    async def device_data_bytes(self, volume: VolumeId) -> int:
        disk = self._require(await self.read(), volume)
        return int(disk.size * (disk.data_percent or 0) / 100)

    async def data_ranges(self, volume: VolumeId) -> Sequence[tuple[int, int]] | None:
        try:
            device = await self._active_device(volume)
            await asyncio.to_thread(device_stamps.sync, device)  # QEMU flushes nothing with cache=unsafe
            return await asyncio.to_thread(thin_devices.allocated_ranges, device, self._metadata_record)
        except StorageError as error:
            log.warning("the holes of '%s' are unknown: %s", volume, error)
            return None

    async def write_stamp(self, volume: VolumeId) -> str:
        device = await self._active_device(volume)
        await asyncio.to_thread(device_stamps.sync, device)
        return await asyncio.to_thread(thin_devices.stamp, device)

    async def is_unwritten(self, volume: VolumeId, stamp: str) -> bool:
        now = await asyncio.to_thread(thin_devices.stamp, await self._active_device(volume))
        return device_stamps.shows_no_write(stamp, now)

    async def _active_device(self, volume: VolumeId) -> Path:
        if not await asyncio.to_thread(self.path(volume).exists):
            self._require(await self.read(), volume)
            await self.activate_volume(volume)
        return self.path(volume)

    @property
    def _metadata_record(self) -> Path:
        return self._resources.state_dir / f"thin-metadata@{self.group.name}@{self.pool}"

    def pool_in(self, report: Report) -> Logical:
        """Returns this storage's pool. Raises ``StorageError`` if the group lacks it."""
        pool = report.volumes.get(self.pool)
        if pool is None or not pool.is_pool:
            pools = ", ".join(name for name, each in report.volumes.items() if each.is_pool) or "none"
            raise self._unavailable(
                f"volume group '{self.group.name}' has no thin pool '{self.pool}'; its thin pools: {pools}"
            )
        return pool

    async def activate_volume(self, volume: VolumeId) -> None:
        name, report = self._name(volume), await self.read()
        disk = self._find(report, name)
        if ROLLBACK + name in report.volumes or (disk is not None and not disk.is_active):
            await self.group.call(lambda: self._activate(name))

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        def extend() -> None:
            size = self._require(self._settled(self._name(volume)), volume).size
            if size_bytes < size:
                raise StorageError(f"'{volume}' has {size} bytes and can't be shrunk")
            if size_bytes > size:
                self.group.run("lvextend", "--size", f"{-(-size_bytes // 512)}s", self.group.of(volume.name))

        await self._change(extend)

    async def before_growing(self, volume: VolumeId, size_bytes: int) -> None:
        await self.grow(volume, size_bytes)

    # Snapshots

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        report = await self.read()
        self._require(report, volume)
        return frozenset(report.snapshots(volume.name))

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        new = snapshot_volume(self._name(volume), snapshot_name(name))

        def take() -> None:
            report = self._settled(volume.name)
            self._require(report, volume)
            if name in report.snapshots(volume.name):
                raise StorageError(f"'{volume}' already has a snapshot '{name}'")
            if not report.is_name_of(volume.name, name):
                raise StorageError(f"'{new}' would be another disk's snapshot; choose a name without '_'")
            self._check_room(report)
            origin = self.group.of(volume.name)
            self.group.run("lvcreate", "--snapshot", "--permission", "r", "--name", new, origin)

        await self._change(take)

    async def _rollback(self, volume: VolumeId, name: str) -> None:
        disk = self._name(volume)

        def replace_disk() -> None:
            report = self._settled(disk)
            snapshot = self._snapshot_in(report, volume, name)
            if (old := self._require(report, volume)).is_active:  # fails if the disk is in use
                self.group.run("lvchange", "--activate", "n", self.group.of(disk))
            self._branch(snapshot.name, ROLLBACK + disk, tag_options(disk, marked=MARK in old.tags))
            self._remove(disk)
            self._activate(disk)

        await self._change(replace_disk)

    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        def delete() -> bool:
            report = self.report()
            self._require(report, volume)
            if (snapshot := report.snapshots(volume.name).get(name)) is not None:
                self._remove(snapshot.name)
            return snapshot is not None

        return await self._change(delete)

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        if snapshot is None:
            async with super().reading(volume) as source:
                yield source
            return
        name, readers = snapshot_volume(self._name(volume), snapshot), self.group.readers

        def activate() -> None:
            self._snapshot_in(self.report(), volume, snapshot)
            self.group.run("lvchange", "--activate", "y", "--ignoreactivationskip", self.group.of(name))

        def deactivate() -> None:
            if not readers[name]:
                self.group.run("lvchange", "--activate", "n", self.group.of(name))

        readers[name] += 1
        try:
            await self.group.call(activate)
            yield Source(self.group.device(name), "raw")
        finally:
            readers[name] -= 1
            with contextlib.suppress(StorageError):  # an active snapshot does no harm
                await self.group.call(deactivate)

    # Templates and clones

    def name_as_base(self, volume: VolumeId) -> VolumeId:
        return VolumeId(volume.storage, f"base-{self._name(volume).partition('-')[2]}")

    async def make_base(self, volume: VolumeId) -> VolumeId:
        base = self.name_as_base(volume)

        def convert() -> None:
            if base != volume:
                self._rename(volume.name, base.name)
            if self._require(self.report(), base).is_writable:
                self.group.run("lvchange", "--permission", "r", self.group.of(base.name))

        await self._change(convert)
        return base

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        if snapshot is None and not self._name(volume).startswith("base-"):
            raise not_a_base_error(self.id, volume)
        self._check_content_allowed(self.entry.disk_content)

        def claim(new: VolumeId) -> None:
            report = self._check_free(new)
            self._check_room(report)
            disk = self._require(report, volume)
            origin = disk if snapshot is None else self._snapshot_in(report, volume, snapshot)
            self._branch(origin.name, new.name, tag_options(new.name))

        return await self._reserve(vmid, "raw", 0, None, on_reserve, claim=claim)

    # Helpers. They block, and run in the group's turn.

    def _is_own(self, volume: Logical) -> bool:
        return volume.is_thin and volume.pool == self.pool

    def _create(self, name: str, size_bytes: int, report: Report) -> None:
        if not self.pool_in(report).zeroes_new_blocks:
            raise StorageError(
                f"storage '{self.id}' creates no disk, because its thin pool would show old data of other "
                f"guests in it; run: lvchange --zero y {self.group.of(self.pool)}"
            )
        self._check_room(report)
        size = ("--virtualsize", f"{size_bytes}b", *tag_options(name))
        self.group.run("lvcreate", "--name", name, *size, "--thinpool", self.group.of(self.pool))

    async def _init_image(self, volume: VolumeId, size_bytes: int) -> None:
        return  # a new thin volume reads as zeroes

    def _check_room(self, report: Report) -> None:
        pool, name = self.pool_in(report), self.group.of(self.pool)
        if (pool.metadata_percent or 0) >= health.METADATA_LIMIT_PERCENT:
            raise NoSpace(
                f"the metadata of thin pool '{name}' is {pool.metadata_percent:.0f} % full; delete "
                f"snapshots, or run: {remedies.larger_pool_metadata(self.group.name, report, pool)}"
            )
        if (pool.data_percent or 0) >= 100:
            larger = remedies.larger_pool(self.group.name, report, pool)
            raise NoSpace(f"thin pool '{name}' is full; delete snapshots or disks, or run: {larger}")

    def _snapshot_in(self, report: Report, volume: VolumeId, name: str) -> Logical:
        self._require(report, volume)
        if (snapshot := report.snapshots(volume.name).get(name)) is None:
            raise StorageError(f"'{volume}' has no snapshot '{name}'")
        return snapshot

    def _branch(self, origin: str, name: str, tags: tuple[str, ...]) -> None:
        """Create an active, writable volume with the content of ``origin``."""
        options = ("--permission", "rw", "--setactivationskip", "n", *tags)
        self.group.run("lvcreate", "--snapshot", *options, "--name", name, self.group.of(origin))

    def _activate(self, name: str) -> None:
        disk = self._find(self._settled(name), name)
        if disk is not None and not disk.is_active:
            self.group.run("lvchange", "--activate", "y", "--ignoreactivationskip", self.group.of(name))
