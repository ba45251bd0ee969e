"""Implements what thin and thick logical volumes have in common: names, listing, activation and removal."""

from __future__ import annotations

import contextlib
import re
from abc import abstractmethod
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Self

from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage.activation import Activation
from kvorum.storage.disks import DiskStorage, base_reassign_error, numbers
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.host import backing, in_use
from kvorum.storage.kind import NodeResources
from kvorum.storage.kinds.lvm import group
from kvorum.storage.kinds.lvm.commands import LvmError
from kvorum.storage.kinds.lvm.group import Group
from kvorum.storage.kinds.lvm.locator import Ambiguous, Locator, NoGroup
from kvorum.storage.kinds.lvm.report import DISK, GROWTH, ROLLBACK, Logical, Report, snapshot_volume
from kvorum.storage.model import InvalidSetting, Scan, Setting, Source, Volume
from kvorum.storage.roles.clones import Bases

_NAME = re.compile(r"[A-Za-z0-9_+][A-Za-z0-9_.+-]{0,126}")
VGNAME = Setting(
    "vgname", fixed=True, required=True, description="The LVM volume group.", example="pve",
    label="Volume group", scan=Scan("lvm", "vg"),
)  # fmt: skip
MARK = "kvorum"
"""The tag of the disks that Kvorum has made. Proxmox VE sets ``owner_tag`` too."""


def name_error(key: str, text: str) -> InvalidSetting | None:
    """Checks the name of a volume group or of a logical volume."""
    if _NAME.fullmatch(text):
        return None
    return InvalidSetting(key, f"'{text}' is not a name in LVM", "letters, digits and _ . + -, such as data")


def owner_tag(name: str) -> str:
    """Returns the tag that marks a disk as a guest's (see the setting ``tagged_only``)."""
    return f"pve-vm-{name.split('-')[1]}"


def tag_options(name: str, *, marked: bool = True) -> tuple[str, ...]:
    """Returns the options of ``lvcreate`` that tag a new disk."""
    return ("--addtag", owner_tag(name), *(("--addtag", MARK) if marked else ()))


class LogicalStorage(DiskStorage, Activation, Bases):
    """A storage whose disks are the logical volumes of a volume group.

    A local disk stays active after its use, so that scripts find it at ``pvesm path``.
    """

    supported_content = ("images", "rootdir")
    command_deadline_s = group.DEADLINE_S

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        return {"lvm": "lvm2"}

    @classmethod
    def conflict(cls, entry: StorageEntry, other: StorageEntry) -> str:
        if other.shared and not entry.shared and other.options.get("vgname") == entry.options["vgname"]:
            return (
                f"storage '{other.id}' shares the volume group '{entry.options['vgname']}', and an unshared "
                "storage would change it without the cluster's lock; use that storage, or another group"
            )
        return ""

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        return cls(entry, resources)

    def __init__(self, entry: StorageEntry, resources: NodeResources) -> None:
        super().__init__(entry)
        name = entry.options["vgname"]
        locator = Locator(resources.state_dir, resources.drives)
        shared = resources.cache.setdefault(f"lvm:{name}", Group(name, locator))
        assert isinstance(shared, Group)
        self.group, self._resources = shared, resources

    def devices_blocking(self, content: str) -> set[str]:
        return backing.of_volume_group(self.entry.options["vgname"])

    @abstractmethod
    def _is_own(self, volume: Logical) -> bool:
        """Returns whether a volume that is named like a disk belongs to this storage."""

    @abstractmethod
    def _create(self, name: str, size_bytes: int, report: Report) -> None:
        """Create and activate a new volume. This call blocks."""

    def path(self, volume: VolumeId) -> Path:
        return self.group.device(self._name(volume))

    def format(self, volume: VolumeId) -> str:
        return "raw"

    async def activate(self) -> None:
        # Every operation reads the group itself, and says what is missing.
        if (recent := self.group.reporter.recent()) is None or not self._is_ready(recent):
            await self._make_ready()

    def _is_ready(self, report: Report) -> bool:
        """Returns whether ``_make_ready`` has nothing to do."""
        return True

    async def _make_ready(self) -> None:
        await self.read()

    async def exists(self, volume: VolumeId) -> bool:
        return self._find(await self.read(), self._name(volume)) is not None

    async def size(self, volume: VolumeId) -> int:
        return self._require(await self.read(), volume).size

    async def is_marked(self, volume: VolumeId) -> bool:
        return MARK in self._require(await self.read(), volume).tags

    def owners_blocking(self) -> frozenset[int]:
        disks = self.read_blocking().disks()  # also those that ``tagged_only`` hides
        return frozenset(int(name.split("-")[1]) for name in disks)

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        if not self.entry.holds_disks or (content and "images" not in content):
            return []
        return [
            Volume(
                volid=f"{self.id}:{name}", content="images", format="raw", size=disk.size, vmid=owner,
                used=int(disk.size * (disk.data_percent or 0) / 100) if disk.is_thin else disk.size,
                ctime=disk.created,
            )
            for name, disk in self.read_blocking().disks().items()
            if self._is_listed(name, disk) and vmid in (None, owner := int(name.split("-")[1]))
        ]  # fmt: skip

    def _is_listed(self, name: str, disk: Logical) -> bool:
        return self._is_own(disk)

    def _check_removable(self, volume: VolumeId, disk: Logical) -> None:
        in_use.check_not_in_use(str(volume), self.path(volume))

    async def _free(self, volume: VolumeId) -> bool:
        name = self._name(volume)

        def remove() -> bool:
            report = self.report()
            if (disk := self._find(report, name)) is None:
                return False
            self._check_removable(volume, disk)
            snapshots = [each.name for each in report.snapshots(name).values()]
            doomed = (*snapshots, GROWTH + name, ROLLBACK + name)
            if others := [each for each in doomed if each in report.volumes]:
                # The disk goes first only from the kernel, so that a disk in use keeps its snapshots.
                if name in report.volumes and report.volumes[name].is_active:
                    self.group.run("lvchange", "--activate", "n", self.group.of(name))
                self._remove(*others)
            if name in report.volumes:
                self._remove(name)
            return True

        return await self._change(remove)

    def reassigned_name(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        kind, _, old_rest = self._name(volume).split("-", 2)
        if kind == "base":
            raise base_reassign_error(volume)
        return VolumeId(volume.storage, f"vm-{vmid}-{rest or old_rest}")

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        new = self.reassigned_name(volume, vmid, rest)
        await self._change(lambda: self._rename(self._name(volume), self._name(new)))
        return new

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        if snapshot is not None:
            raise StorageError(f"'{volume}' has no snapshot '{snapshot}'")
        await self.size(volume)
        yield Source(self.path(volume), "raw")

    # The group's current state. These methods raise ``StorageError``.

    async def read(self) -> Report:
        with self._explained():
            return await self.group.read()

    def read_blocking(self) -> Report:
        with self._explained():
            return self.group.reporter.ask().result()

    def report(self) -> Report:
        """Like ``read_blocking``, for a function that has the group's turn."""
        with self._explained():
            return self.group.report()

    @contextlib.contextmanager
    def _explained(self) -> Iterator[None]:
        try:
            yield
        except (NoGroup, Ambiguous, LvmError) as error:
            raise self._unavailable(str(error)) from error

    def _unavailable(self, reason: str) -> StorageError:
        return StorageError(f"unable to activate storage '{self.id}': {reason}").because(
            ErrorCode.STORAGE_UNAVAILABLE, storage=self.id
        )

    async def _change[T](self, function: Callable[[], T]) -> T:
        return await self.group.change(function, self._resources.leases if self.entry.shared else None)

    # Creating disks

    async def _run_claim(self, claim: Callable[[], VolumeId]) -> VolumeId:
        return await self._change(claim)

    def _disk_name(self, vmid: int, stem: str, format: str) -> str:
        return stem.removesuffix(".raw")

    def _exists(self, volume: VolumeId) -> bool:
        return self.report().disk(self._name(volume)) is not None

    def _used_numbers(self, vmid: int) -> frozenset[int]:
        names = (name.removeprefix("snap_").removeprefix(ROLLBACK) for name in self.report().volumes)
        return numbers(name for name in names if name.startswith((f"vm-{vmid}-", f"base-{vmid}-")))

    def _claim(self, volume: VolumeId, size_bytes: int) -> None:
        self._create(self._name(volume), -(-size_bytes // 512) * 512, self._check_free(volume))

    def _check_free(self, volume: VolumeId) -> Report:
        """Raise ``FileExistsError`` if a new disk would meet a volume or snapshots of its name."""
        report = self.report()
        if report.disk(volume.name) is not None or report.snapshots(volume.name):
            raise FileExistsError(volume.name)
        return report

    def _convert_options(self) -> tuple[str, ...]:
        return ("-n", "--target-is-zero")

    # Helpers. They block.

    def _name(self, volume: VolumeId) -> str:
        if volume.name.endswith(".qcow2"):
            raise StorageError(
                f"'{volume}' is a qcow2 image in a logical volume, which Kvorum can't use; convert it to raw "
                "with 'qemu-img convert'"
            )
        if not DISK.fullmatch(volume.name):
            raise StorageError(f"'{volume}' is not a disk in LVM; write STORAGE:vm-VMID-disk-N")
        return volume.name

    def _find(self, report: Report, name: str) -> Logical | None:
        disk = report.disk(name)
        return disk if disk is not None and self._is_own(disk) else None

    def _require(self, report: Report, volume: VolumeId) -> Logical:
        if (disk := self._find(report, self._name(volume))) is None:
            raise NoVolume(f"volume '{volume}' does not exist ('{self.path(volume)}')").because(
                ErrorCode.VOLUME_MISSING, volume=str(volume)
            )
        return disk

    def _settled(self, name: str) -> Report:
        """Returns the group's state, after an interrupted rollback of a disk is finished or undone."""
        report = self.report()
        if ROLLBACK + name not in report.volumes:
            return report
        if name in report.volumes:
            self._remove(ROLLBACK + name)
        else:
            self.group.run("lvrename", self.group.name, ROLLBACK + name, name)
        return self.report()

    def _remove(self, *names: str) -> None:
        has_disk = any(map(DISK.fullmatch, names))
        self.group.run("lvremove", "--force", *map(self.group.of, names), archive=has_disk)

    def _rename(self, old: str, new: str) -> None:
        """Rename a disk and its snapshots. An interrupted call can be repeated, or reversed."""
        report, run = self._settled(old), self.group.run
        disk = self._find(report, old)
        if disk is not None and report.disk(new) is not None:
            raise StorageError(f"'{self.id}:{new}' already exists, so '{self.id}:{old}' keeps its name")
        if disk is None and self._find(report, new) is None:
            raise StorageError(f"'{self.id}:{old}' no longer exists")
        for name, snapshot in report.snapshots(old).items():
            run("lvrename", self.group.name, snapshot.name, snapshot_volume(new, name))
        if GROWTH + old in report.volumes:
            self._remove(GROWTH + old)
        if disk is not None:
            run("lvrename", self.group.name, old, new)
        if owner_tag(old) != owner_tag(new):
            run("lvchange", "--deltag", owner_tag(old), "--addtag", owner_tag(new), self.group.of(new))
