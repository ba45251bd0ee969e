"""Implements ``lvm`` storages, which give each disk its whole space in a volume group.

Space that LVM hands out holds old data. So a new disk is tagged as unerased until it has been filled with
zeroes. A growing disk gets its space only after that space was erased in a volume of its own.

In a shared group, a disk is active only on the nodes that use it.
"""

from __future__ import annotations

import contextlib

from kvorum.core.ids import VolumeId
from kvorum.core.problems import Problem
from kvorum.storage import names
from kvorum.storage.activation import Activation
from kvorum.storage.disks import DiskStorage
from kvorum.storage.entry import StorageEntry, is_on
from kvorum.storage.errors import StorageError
from kvorum.storage.host import programs
from kvorum.storage.kind import Probes, StorageKind
from kvorum.storage.kinds.lvm import commands, erasing, health
from kvorum.storage.kinds.lvm.base import VGNAME, LogicalStorage, name_error, owner_tag, tag_options
from kvorum.storage.kinds.lvm.group import DEADLINE_S
from kvorum.storage.kinds.lvm.locator import NoGroup
from kvorum.storage.kinds.lvm.report import GROWTH, Logical, Report, rows
from kvorum.storage.model import DISCARD, Capabilities, InvalidSetting, Setting, StorageStatus

UNERASED = "kvorum-unerased:"
"""The prefix of a new disk's tag. It is followed by the node that is erasing the disk."""


class LvmStorage(LogicalStorage):
    """A volume group, on a local disk or on a LUN that all nodes see."""

    type = "lvm"
    check_name = "thin-pools"
    title = "LVM"
    settings = (
        VGNAME,
        Setting(
            "base", fixed=True, label="Base LUN",
            description="For a group on an iSCSI storage: the LUN that holds it, as STORAGE:VOLUME.",
        ),
        Setting("shared", bool, label="Shared", description="All nodes see the group, as on a LUN of a SAN."),
        Setting(
            "saferemove", bool, label="Erase removed disks", advanced=True,
            description="Overwrite a disk with zeroes before it is removed.",
        ),
        Setting(
            "tagged_only", bool, label="Only tagged volumes", advanced=True,
            description="List only the volumes with the tag pve-vm-VMID.",
        ),
        Setting("saferemove_throughput", ignored="a disk is erased as fast as the storage allows"),
        Setting("saferemove-stepsize", int, ignored="a disk is erased as fast as the storage allows"),
        Setting("snapshot-as-volume-chain", bool, ignored="Kvorum makes no chains of images for snapshots"),
        DISCARD,
    )  # fmt: skip

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        if (base := entry.options.get("base")) is not None:
            try:
                VolumeId.parse(base)
            except ValueError:
                return InvalidSetting("base", f"'{base}' is not a volume", "a LUN, as 'pvesm list' shows it")
        return name_error("vgname", entry.options.get("vgname", ""))

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(self.entry.shared, ("raw",))

    async def set_up(self) -> None:
        """Create the group on its base, unless it exists."""
        if (lun := self.entry.base) is None:
            return
        kind = await self._connect(lun)
        await kind.size(lun)  # names a missing LUN
        with contextlib.suppress(NoGroup):
            await self.group.read()
            return

        def create() -> None:
            if not erasing.is_blank(device := kind.path(lun)):
                raise StorageError(
                    f"LUN '{lun}' holds data, but no volume group '{self.group.name}'; check the name with "
                    "'pvesm scan lvm', or choose an empty LUN"
                )
            self.group.run(*commands.NEW_GROUP, self.group.name, str(device))

        await self._change(create)

    async def _make_ready(self) -> None:
        if (lun := self.entry.base) is not None:
            await self._connect(lun)
        await self.read()

    async def _connect(self, lun: VolumeId) -> StorageKind:
        if not names.is_lun(lun) or isinstance(kind := self._resources.storage(lun.storage), DiskStorage):
            raise self._unavailable(f"its base '{lun}' is not a LUN")
        await kind.activate()
        if isinstance(kind, Activation):
            await kind.activate_volume(lun)
        return kind

    async def problems(self, node: str, probes: Probes) -> list[Problem]:
        # A LUN that is away must not hold up the check, so the status's last report has to do.
        recent = self.group.reporter.recent()
        return list(health.group_problems(node, self.id, self.group.name, recent)) if recent else []

    def status_blocking(self) -> StorageStatus:
        report = self.read_blocking()
        used = report.size - report.free
        return StorageStatus(total=report.size, used=used, avail=report.free, max_reserve=0)

    def _is_listed(self, name: str, disk: Logical) -> bool:
        needs_tag = is_on(self.entry.options.get("tagged_only"))
        return self._is_own(disk) and (owner_tag(name) in disk.tags or not needs_tag)

    # ``OpenVolumes`` lets only one of the next two methods work on a volume at a time.

    async def activate_volume(self, volume: VolumeId) -> None:
        if (disk := self._find(await self.read(), self._name(volume))) is None:
            await self.group.call(lambda: self._drop_stale_device(volume.name))
        elif node := _erasing_node(disk):
            raise StorageError(
                f"'{volume}' may hold old data, because node {node} has not finished erasing it; if that "
                f"was interrupted, run there: pvesm free {volume}"
            )
        elif not disk.is_active or (self.entry.shared and not disk.is_open):
            await self.group.call(lambda: self._activate(disk))

    async def deactivate_volume(self, volume: VolumeId) -> None:
        disk = self._find(await self.read(), self._name(volume)) if self.entry.shared else None
        if disk is not None and disk.is_active and not _erasing_node(disk):
            await self.group.call(
                lambda: self.group.run("lvchange", "--activate", "n", self.group.of(disk.name))
            )

    async def active_volumes(self) -> tuple[VolumeId, ...]:
        disks = (await self.read()).disks() if self.entry.shared else {}
        idle = (name for name, disk in disks.items() if disk.is_active and not disk.is_open)
        return tuple(VolumeId(self.id, name) for name in idle)

    def _check_removable(self, volume: VolumeId, disk: Logical) -> None:
        if (node := _erasing_node(disk)) not in ("", self._node) and self.entry.shared:
            raise StorageError(
                f"'{volume}' can't be removed while node {node} may be erasing it; remove it on that node"
            )
        super()._check_removable(volume, disk)

    async def _free(self, volume: VolumeId) -> bool:
        def prepare() -> int:
            disk = self._find(self.report(), self._name(volume))
            if disk is None or _erasing_node(disk):
                return 0
            self._check_removable(volume, disk)
            if disk.is_open:
                # LVM waits for udev's short probes, and refuses if the volume stays open or is mounted.
                try:
                    self.group.run("lvchange", "--activate", "n", self.group.of(disk.name))
                except commands.LvmError as error:
                    raise StorageError(
                        f"'{volume}' is in use, so it was not erased; unmount or close it first ({error})"
                    ) from error
                disk = self._require(self.report(), volume)
            self._activate(disk)
            return disk.size

        if is_on(self.entry.options.get("saferemove")):
            await erasing.erase(self.path(volume), await self.group.call(prepare))
        return await super()._free(volume)

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        name, spare = self._name(volume), GROWTH + volume.name

        def reserve() -> int:
            report = self.report()
            disk = self._require(report, volume)
            if size_bytes < (size := disk.size):
                raise StorageError(f"'{volume}' has {size} bytes and can't be shrunk")
            if spare in report.volumes:
                self._remove(spare)
            if more := -(-(size_bytes - size) // report.extent) * report.extent:
                self._create_volume(spare, more)
            elif self.entry.shared and disk.is_active:  # a killed lvextend leaves the device at its old size
                self.group.run("lvchange", "--refresh", self.group.of(name))
            return more

        def extend() -> None:
            options = ("--segments", "--options", "seg_size_pe,seg_pe_ranges", self.group.of(spare))
            segments = rows(self.group.run("lvs", *commands.REPORT, *options), "seg")
            # A discard could undo the erasure.
            self.group.run(
                "lvremove", "--force", "--config", "devices/issue_discards=0", self.group.of(spare)
            )
            extents = sum(int(segment["seg_size_pe"]) for segment in segments)
            ranges = [each for segment in segments for each in segment["seg_pe_ranges"].split()]
            self.group.run("lvextend", "--extents", f"+{extents}", self.group.of(name), *ranges)

        def undo() -> None:
            if spare in self.report().volumes:
                self._remove(spare)

        try:
            if more_bytes := await self._change(reserve):
                await erasing.erase(self.group.device(spare), more_bytes)
                await self._change(extend)
        except BaseException:
            with contextlib.suppress(StorageError):  # the disk's next growth or its removal tries again
                await self._change(undo)
            raise

    async def before_growing(self, volume: VolumeId, size_bytes: int) -> None:
        await self.grow(volume, size_bytes)

    # Templates. Their clones are full copies.

    def name_as_base(self, volume: VolumeId) -> VolumeId:
        return VolumeId(volume.storage, f"base-{self._name(volume).partition('-')[2]}")

    async def make_base(self, volume: VolumeId) -> VolumeId:
        if (base := self.name_as_base(volume)) != volume:
            await self._change(lambda: self._rename(volume.name, base.name))
        return base

    # Creating disks

    def _is_own(self, volume: Logical) -> bool:
        return volume.is_thick

    def _create(self, name: str, size_bytes: int, report: Report) -> None:
        self._create_volume(name, size_bytes, *tag_options(name), "--addtag", UNERASED + self._node)

    async def _prepare(self, volume: VolumeId) -> None:
        await erasing.erase(self.path(volume), await self.size(volume))
        untag = ("lvchange", "--deltag", UNERASED + self._node, self.group.of(volume.name))
        await self._change(lambda: self.group.run(*untag))

    async def _init_image(self, volume: VolumeId, size_bytes: int) -> None:
        return  # ``_prepare`` has erased it

    def _usable(self, volume: VolumeId) -> contextlib.AbstractAsyncContextManager[object]:
        return self._resources.opened.using(self, volume, f"an operation of storage '{self.id}'")

    # Helpers. They block, and run in the group's turn.

    @property
    def _node(self) -> str:
        return self._resources.leases.node

    def _create_volume(self, name: str, size_bytes: int, *options: str) -> None:
        self._drop_stale_device(name)
        options += ("--setautoactivation", "n") if self.entry.shared else ()
        size = ("--size", f"{size_bytes}b", "--zero", "n", "--wipesignatures", "n")
        self.group.run("lvcreate", "--name", name, *size, *options, self.group.name)

    def _activate(self, disk: Logical) -> None:
        if not disk.is_active:
            self._drop_stale_device(disk.name)
            self.group.run("lvchange", "--activate", "y", "--ignoreactivationskip", self.group.of(disk.name))
        elif self.entry.shared and not disk.is_open:  # another node may have enlarged it
            self.group.run("lvchange", "--refresh", self.group.of(disk.name))

    def _drop_stale_device(self, name: str) -> None:
        """Remove the device of a volume that another node has removed. Its space may have been reused."""
        path = self.group.device(name)
        if self.entry.shared and path.exists():
            mapped = "-".join(part.replace("-", "--") for part in (self.group.name, name))
            if name not in (report := self.report()).volumes or not report.volumes[name].is_active:
                programs.run(["dmsetup", "remove", "--retry", mapped], DEADLINE_S)


def _erasing_node(disk: Logical) -> str:
    """Returns the node that has begun to erase a new disk, or "" if the disk is ready."""
    return next((tag.removeprefix(UNERASED) for tag in disk.tags if tag.startswith(UNERASED)), "")
