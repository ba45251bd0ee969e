"""Implements ``zfspool`` storages, which keep each disk as a dataset in a ZFS pool.

With the ZFS kernel module, a disk is a zvol: a block device such as ``/dev/zvol/POOL/vm-100-disk-0``. ZFS in
user space (zfs-fuse) has no zvols, so the disk is the file ``disk.raw`` in the file system
``POOL/vm-100-disk-0``. Zvols are used if ``/dev/zfs`` exists.

The volume id is ``STORAGE:vm-100-disk-0`` in both cases. The id of a linked clone also names the template's
disk: ``STORAGE:base-100-disk-0/vm-101-disk-0`` is the dataset ``vm-101-disk-0``.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from pathlib import Path

from kvorum.core import durable
from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage import names
from kvorum.storage.activation import Activation
from kvorum.storage.claims import FOREIGN_SNAPSHOT, Claim
from kvorum.storage.disks import (
    DiskStorage,
    base_reassign_error,
    clone_as_base_error,
    has_clones_error,
    not_a_base_error,
    numbers,
)
from kvorum.storage.entry import StorageEntry, flag
from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.host import backing, device_stamps, in_use, programs
from kvorum.storage.images import stamps
from kvorum.storage.kind import OnReserve, ignore_reservation
from kvorum.storage.kinds.zfspool import foreign, zfs, zvols
from kvorum.storage.kinds.zfspool.datasets import (
    BASE,
    READ_CLONE_PREFIX,
    Datasets,
    destroy_read_clone,
    reserve_read_clone,
)
from kvorum.storage.model import (
    DISCARD,
    Capabilities,
    InvalidSetting,
    Scan,
    Setting,
    SnapshotBy,
    Source,
    StorageStatus,
    Volume,
    snapshot_name,
)
from kvorum.storage.roles.clones import LinkedClones
from kvorum.storage.roles.snapshots import Snapshots

CONTROL_DEVICE = Path("/dev/zfs")
"""The control device of the ZFS kernel module. It does not exist with zfs-fuse."""

_DISK_FILE = "disk.raw"
_MARK = "kvorum:made"
"""The user property of the disks that Kvorum has made."""
_STAMPED = ("guid", "volsize", "referenced", "logicalreferenced")
"""The properties in a zvol's stamp. ``written#BOOKMARK`` would be exact, but a bookmark forbids rollbacks."""
_OWNER = re.compile(r"(?:vm|base|subvol|basevol)-(\d+)-")
_POOL = re.compile(r"[A-Za-z][A-Za-z0-9_.:-]*(/[A-Za-z0-9_.:-]+)*")
_DISK = re.compile(
    r"(?:(?P<parent>base-\d+-[A-Za-z0-9_.-]+)/)?"
    r"(?P<name>(?P<kind>vm|base)-(?P<vmid>\d+)-(?P<rest>[A-Za-z0-9_.-]+))"
)
_BLOCK_SIZE = re.compile(r"(?P<number>\d+)(?P<unit>[kKmM]?)")
_UNITS = {"": 1, "k": 1 << 10, "m": 1 << 20}
_LARGEST_BLOCK = 1 << 20
_SIZE_STEP_BYTES = 1 << 20
"""The granularity of zvol sizes, which are rounded up to whole MiB.

ZFS requires the size to be a multiple of the block size, and every allowed block size divides 1 MiB.
"""


class ZfsPoolStorage(DiskStorage, Activation, Snapshots, LinkedClones):
    """A ZFS pool, or a dataset in one."""

    type = "zfspool"
    title = "ZFS"
    settings = (
        Setting(
            "pool", required=True, label="Pool or dataset", description="The pool or dataset for the disks.",
            example="rpool/data", scan=Scan("zfs", "pool"),
        ),
        Setting(
            "sparse", bool, label="Thin provisioning", suggested="1",
            description="A disk takes only the space that its VM has written.",
        ),
        Setting(
            "blocksize", label="Block size", advanced=True, example="16k",
            description="The block size of new disks: a power of two from 512 to 1M.",
        ),
        Setting(
            "mountpoint", label="Mount point", advanced=True,
            description="Where the pool is mounted, if not at /POOL. Only zfs-fuse needs this.",
        ),
        DISCARD,
    )  # fmt: skip
    supported_content = ("images", "rootdir")
    command_deadline_s = zfs.DEADLINE_S

    @classmethod
    def needed_programs(cls, entry: StorageEntry) -> Mapping[str, str]:
        return {"zfs": "zfsutils-linux"}

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        options = entry.options
        if not _POOL.fullmatch(pool := options.get("pool", "")):
            return InvalidSetting(
                "pool", f"'{pool}' is not a pool", "the name of a pool or dataset, such as tank or tank/vms"
            )
        if _block_size(options.get("blocksize", "8k")) is None:
            cause = f"'{options['blocksize']}' is not a block size"
            return InvalidSetting("blocksize", cause, "a power of two from 512 to 1M, such as 16k")
        if not options.get("mountpoint", "/").startswith("/"):
            cause = f"'{options['mountpoint']}' is not an absolute path"
            return InvalidSetting("mountpoint", cause, "a path that starts with '/'")
        return None

    @property
    def pool(self) -> str:
        """The pool, or the dataset that contains the disks."""
        return self.entry.options["pool"]

    @property
    def sparse(self) -> bool:
        """Whether space is allocated when data is written, and not when the disk is created."""
        return flag(self.entry.options.get("sparse"))

    @property
    def zvols(self) -> bool:
        """Whether this node's ZFS supports zvols. The kernel module does, and zfs-fuse does not."""
        return CONTROL_DEVICE.exists()

    @property
    def capabilities(self) -> Capabilities:
        return Capabilities(
            shared=False,
            formats=("raw",),
            snapshots=frozenset({"raw"}),
            snapshots_by=SnapshotBy.STORAGE,
            any_rollback=False,
            clones=frozenset({"raw"}),
            thin=self.sparse,
        )

    async def activate(self) -> None:
        await asyncio.to_thread(self._activate)
        if not self.zvols:
            await asyncio.to_thread(self._datasets.mount_all, _is_disk)

    def _activate(self) -> None:
        try:
            properties = zfs.properties(("mountpoint", "mounted"), self.pool)[self.pool]
        except zfs.NoDataset:
            raise StorageError(
                f"unable to activate storage '{self.id}': there is no ZFS pool '{self.pool}' on this node; "
                "import it (zpool import), or create it"
            ).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id) from None
        except StorageError as error:
            raise StorageError(f"unable to activate storage '{self.id}': {error}").because(
                ErrorCode.STORAGE_UNAVAILABLE, storage=self.id
            ) from error
        if not self.zvols and properties["mountpoint"] != str(self._mountpoint):
            raise StorageError(
                f"unable to activate storage '{self.id}': pool '{self.pool}' is mounted at "
                f"'{properties['mountpoint']}', not '{self._mountpoint}'; change the mountpoint of the "
                f"storage to '{properties['mountpoint']}'"
            ).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id)
        if not self.zvols and properties["mounted"] != "yes":
            raise StorageError(
                f"unable to activate storage '{self.id}': pool '{self.pool}' is not mounted; "
                "run: zfs mount -a"
            ).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id)

    def path(self, volume: VolumeId) -> Path:
        name = self._parse_name(volume)["name"]
        return self._disk_path(name)

    def format(self, volume: VolumeId) -> str:
        return "raw"

    async def _free(self, volume: VolumeId) -> bool:
        if clones := await self.clones(volume):
            raise has_clones_error(volume, clones)
        await asyncio.to_thread(in_use.check_not_in_use, str(volume), self.path(volume))
        removed = await durable.in_thread(self._datasets.destroy, self._dataset(volume))
        await self._wait_for_device_removal(volume)
        return removed

    def reassigned_name(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        match = self._parse_name(volume)
        if match["kind"] == "base":
            raise base_reassign_error(volume)
        return VolumeId(volume.storage, f"{_parent_prefix(match)}vm-{vmid}-{rest or match['rest']}")

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        new = self.reassigned_name(volume, vmid, rest)
        await durable.in_thread(self._datasets.rename, self._dataset(volume), self._dataset(new))
        await self._wait_for_device_removal(volume)
        await self._wait_for_device(new)
        return new

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        await self._must_exist(volume)
        try:
            await durable.in_thread(zfs.run, "snapshot", f"{self._dataset(volume)}@{snapshot_name(name)}")
        except zfs.DatasetExists:
            raise StorageError(f"'{volume}' already has a snapshot '{name}'") from None

    async def newer_in_the_way(self, volume: VolumeId, name: str) -> list[str]:
        snapshots = await asyncio.to_thread(self._snapshots, volume)
        if name not in snapshots:
            raise StorageError(f"'{volume}' has no snapshot '{name}'")
        return list(snapshots[snapshots.index(name) + 1 :])

    async def check_rollback(self, volume: VolumeId, name: str) -> None:
        newer, steps = await self.newer_in_the_way(volume, name), []
        if own := [each for each in newer if not foreign.is_foreign(each)]:
            steps.append(f"delete these first: {', '.join(own)}")
        if others := [each for each in newer if foreign.is_foreign(each)]:
            remedy = self._how_to_destroy(volume, others)
            steps.append(f"another program has made {foreign.listed(others)}, so {remedy}")
        if steps:
            raise StorageError(
                f"ZFS can only roll back to the most recent snapshot, and '{volume}' has newer snapshots "
                f"than '{name}'; {'; '.join(steps)}"
            )

    async def _rollback(self, volume: VolumeId, name: str) -> None:
        await self.check_rollback(volume, name)
        await durable.in_thread(self._datasets.roll_back, self._dataset(volume), name)

    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        if name not in await self.snapshots(volume):
            return False
        snapshot = f"{self._dataset(volume)}@{name}"
        return await durable.in_thread(self._datasets.destroy, snapshot)

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        return frozenset(await asyncio.to_thread(self._snapshots, volume))

    async def own_claims(self, volume: VolumeId) -> Sequence[Claim]:
        # The names of these volumes are used again, and their old content is of no use.
        if names.is_cloudinit_volume(volume) or self._parse_name(volume)["rest"].startswith("state-"):
            return ()
        try:
            others = sorted(filter(foreign.is_foreign, await self.snapshots(volume)))
        except NoVolume:
            return ()
        if not others:
            return ()
        claim = Claim(
            name=str(volume), type=FOREIGN_SNAPSHOT, holder=others[0],
            reason=f"it has snapshots that another program has made ({foreign.listed(others)})",
            remedy=self._how_to_destroy(volume, others),
        )  # fmt: skip
        return (claim,)

    def _how_to_destroy(self, volume: VolumeId, snapshots: Sequence[str]) -> str:
        name = snapshots[0] if len(snapshots) == 1 else "NAME"
        return f"remove each one that you don't need with 'zfs destroy {self._dataset(volume)}@{name}'"

    def parent(self, volume: VolumeId) -> VolumeId | None:
        parent = self._parse_name(volume)["parent"]
        return VolumeId(volume.storage, parent) if parent else None

    def name_as_base(self, volume: VolumeId) -> VolumeId:
        match = self._parse_name(volume)
        if match["parent"]:
            raise clone_as_base_error(volume)
        return VolumeId(volume.storage, f"base-{match['vmid']}-{match['rest']}")

    async def make_base(self, volume: VolumeId) -> VolumeId:
        base = self.name_as_base(volume)
        await durable.in_thread(self._datasets.make_base, self._dataset(volume), self._dataset(base))
        await self._wait_for_device_removal(volume)
        await self._wait_for_device(base)
        return base

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        match = self._parse_name(volume)
        if snapshot is not None or match["kind"] != "base":
            raise not_a_base_error(self.id, volume)
        await self._must_exist(volume)
        self._check_content_allowed(self.entry.disk_content)
        origin = f"{self._dataset(volume)}@{BASE}"

        def claim(new_volume: VolumeId) -> None:
            try:
                zfs.run("clone", *self._new_disk_options, origin, self._dataset(new_volume))
            except zfs.DatasetExists as error:
                raise FileExistsError(str(error)) from error
            if self.zvols:
                zvols.await_new_device(self.path(new_volume))

        return await self._reserve(vmid, "raw", 0, None, on_reserve, base=match["name"], claim=claim)

    async def clones(self, volume: VolumeId) -> tuple[VolumeId, ...]:
        return tuple(await asyncio.to_thread(self._clones, volume))

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        await self._must_exist(volume)
        if snapshot is None:
            yield Source(self.path(volume), "raw")
            return
        if snapshot not in await self.snapshots(volume):
            raise StorageError(f"'{volume}' has no snapshot '{snapshot}'")
        name = reserve_read_clone()
        try:
            origin = f"{self._dataset(volume)}@{snapshot}"
            arguments = ("clone", *self._new_disk_options, origin, f"{self.pool}/{name}")
            await durable.in_thread(zfs.run, *arguments)
            if self.zvols:
                await asyncio.to_thread(zvols.await_new_device, self._disk_path(name))
            yield Source(self._disk_path(name), "raw")
        finally:
            await durable.in_thread(destroy_read_clone, self.pool, name)

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        await self.before_growing(volume, size_bytes)
        if not self.zvols:
            await super().grow(volume, size_bytes)

    async def before_growing(self, volume: VolumeId, size_bytes: int) -> None:
        current_size = await self.size(volume)
        if size_bytes < current_size:
            raise StorageError(f"'{volume}' has {current_size} bytes and can't be shrunk")
        dataset = self._dataset(volume)
        if self.zvols:
            await asyncio.to_thread(zfs.run, "set", f"volsize={_round_up_to_mib(size_bytes)}", dataset)
        elif not self.sparse:
            await asyncio.to_thread(zfs.run, "set", f"refreservation={size_bytes}", dataset)

    async def device_data_bytes(self, volume: VolumeId) -> int:
        dataset = self._dataset(volume)
        return int((await asyncio.to_thread(zfs.properties, ("referenced",), dataset))[dataset]["referenced"])

    async def write_stamp(self, volume: VolumeId) -> str:
        await self._must_exist(volume)
        if not self.zvols:
            return await self.access(stamps.take, self.path(volume))
        await self.access(device_stamps.sync, self.path(volume))
        # The sizes count a write only when its transaction group is on disk.
        await self.access(programs.run, ("zpool", "sync", self.pool.partition("/")[0]), zfs.DEADLINE_S)
        return await asyncio.to_thread(self._zvol_stamp, volume)

    async def is_unwritten(self, volume: VolumeId, stamp: str) -> bool:
        await self._must_exist(volume)
        if not self.zvols:
            return await self.access(stamps.matches, self.path(volume), stamp)
        return device_stamps.shows_no_write(stamp, await asyncio.to_thread(self._zvol_stamp, volume))

    def _zvol_stamp(self, volume: VolumeId) -> str:
        dataset = self._dataset(volume)
        found = zfs.properties(_STAMPED, dataset)[dataset]
        return device_stamps.take(self.path(volume), ":".join(("zvol", *(found[key] for key in _STAMPED))))

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        if not self.entry.holds_disks or (content and "images" not in content):
            return []
        datasets = zfs.properties(
            ("type", "used", "volsize", "creation", "origin"), self.pool, with_children=True
        )
        volumes = []
        for dataset, properties in datasets.items():
            match = _DISK.fullmatch(self._volume_name(dataset, properties["origin"]))
            if match is None or vmid not in (None, int(match["vmid"])):
                continue
            size = self._size_of(match["name"], properties)
            if size is not None:
                volumes.append(
                    Volume(
                        volid=f"{self.id}:{match[0]}",
                        parent=f"{self.id}:{match['parent']}" if match["parent"] else None,
                        content="images",
                        format="raw",
                        size=size,
                        used=int(properties["used"]),
                        vmid=int(match["vmid"]),
                        ctime=int(properties["creation"]),
                    )
                )
        return sorted(volumes, key=lambda volume: volume.volid)

    async def snapshot_bytes(self, disks: Sequence[Volume]) -> Mapping[str, int]:
        found = await asyncio.to_thread(zfs.properties, ("usedbysnapshots",), self.pool, with_children=True)
        texts = {
            each.volid: found.get(self._dataset(VolumeId.parse(each.volid)), {}).get("usedbysnapshots", "")
            for each in disks
        }
        return {volid: int(text) for volid, text in texts.items() if text.isdecimal()}

    def owners_blocking(self) -> frozenset[int]:
        return frozenset(int(match[1]) for name in zfs.children(self.pool) if (match := _OWNER.match(name)))

    async def is_marked(self, volume: VolumeId) -> bool:
        dataset = self._dataset(volume)
        return (await asyncio.to_thread(zfs.properties, (_MARK,), dataset))[dataset][_MARK] == "on"

    def devices_blocking(self, content: str) -> set[str]:
        return backing.of_dataset(self.pool)

    def status_blocking(self) -> StorageStatus:
        self._activate()
        properties = zfs.properties(("used", "available"), self.pool)[self.pool]
        used, avail = int(properties["used"]), int(properties["available"])
        return StorageStatus(total=used + avail, used=used, avail=avail)

    async def _wait_for_device(self, volume: VolumeId) -> None:
        """Wait until the device of a zvol can be opened, for example after a rename."""
        if self.zvols:
            await asyncio.to_thread(zvols.await_device, self.path(volume))

    async def _wait_for_device_removal(self, volume: VolumeId) -> None:
        """Wait until the device link of a removed or renamed volume is gone."""
        if self.zvols:
            await asyncio.to_thread(zvols.await_removal, self.path(volume))

    async def activate_volume(self, volume: VolumeId) -> None:
        if self.zvols and await asyncio.to_thread(self._datasets.has, self._dataset(volume)):
            await self._wait_for_device(volume)

    async def _must_exist(self, volume: VolumeId) -> None:
        await self.activate_volume(volume)
        await super()._must_exist(volume)

    # Creating disks

    def _disk_name(self, vmid: int, stem: str, format: str) -> str:
        return stem.removesuffix(".raw")

    def _exists(self, volume: VolumeId) -> bool:
        # A disk has no path while udev is busy, or after an interrupted rename.
        return super()._exists(volume) or self._dataset(volume).rpartition("/")[2] in zfs.children(self.pool)

    def _used_numbers(self, vmid: int) -> frozenset[int]:
        prefixes = (f"vm-{vmid}-", f"base-{vmid}-")
        return numbers(name for name in zfs.children(self.pool) if name.startswith(prefixes))

    def _claim(self, volume: VolumeId, size_bytes: int) -> None:
        dataset = self._dataset(volume)
        block_size = self.entry.options.get("blocksize")
        try:
            if self.zvols:
                options = [*(["-s"] if self.sparse else []), *(["-b", block_size] if block_size else [])]
                options += self._new_disk_options
                zfs.run("create", *options, "-V", str(_round_up_to_mib(size_bytes)), dataset)
                zvols.await_new_device(self.path(volume))
                return
            options = ["-o", f"recordsize={block_size}"] if block_size else []
            options += self._new_disk_options
            options += [] if self.sparse else ["-o", f"refreservation={size_bytes}"]
            zfs.run("create", *options, dataset)
        except zfs.DatasetExists as error:
            raise FileExistsError(str(error)) from error
        self.path(volume).parent.chmod(0o711)

    async def _init_image(self, volume: VolumeId, size_bytes: int) -> None:
        if not self.zvols:
            await super()._init_image(volume, size_bytes)

    def _convert_options(self) -> tuple[str, ...]:
        return ("-n",) if self.zvols else ()

    # Helpers

    @property
    def _new_disk_options(self) -> tuple[str, ...]:
        """The options of ``zfs create`` and ``zfs clone`` that mark a disk and hide its partitions."""
        return ("-o", f"{_MARK}=on", *(("-o", "volmode=dev") if self.zvols else ()))

    @property
    def _datasets(self) -> Datasets:
        return Datasets(self.pool, mounted=not self.zvols)

    @property
    def _mountpoint(self) -> Path:
        return Path(self.entry.options.get("mountpoint", f"/{self.pool}"))

    def _parse_name(self, volume: VolumeId) -> re.Match[str]:
        match = _DISK.fullmatch(volume.name)
        if match is None:
            raise StorageError(f"'{volume}' is not a volume of a ZFS pool; write STORAGE:vm-VMID-disk-N")
        return match

    def _dataset(self, volume: VolumeId) -> str:
        return f"{self.pool}/{self._parse_name(volume)['name']}"

    def _disk_path(self, name: str) -> Path:
        """Returns the path at which a disk is opened: the zvol's device, or ``disk.raw`` in the dataset."""
        return zvols.DEVICES / self.pool / name if self.zvols else self._mountpoint / name / _DISK_FILE

    def _snapshots(self, volume: VolumeId) -> list[str]:
        """Returns the names of a disk's snapshots, oldest first."""
        try:
            snapshots = zfs.snapshots(self._dataset(volume))
        except zfs.NoDataset:
            raise NoVolume(f"volume '{volume}' does not exist ('{self.path(volume)}')") from None
        return [name for name in snapshots if name != BASE]

    def _clones(self, volume: VolumeId) -> list[VolumeId]:
        """Returns the linked clones of a template's disk. For any other disk, the list is empty."""
        if self._parse_name(volume)["kind"] != "base":
            return []
        datasets = zfs.properties(("origin",), self.pool, with_children=True)
        origin_prefix = f"{self._dataset(volume)}@"
        return [
            VolumeId(self.id, self._volume_name(name, properties["origin"]))
            for name, properties in sorted(datasets.items())
            if properties["origin"].startswith(origin_prefix) and READ_CLONE_PREFIX not in name
        ]

    def _volume_name(self, dataset: str, origin: str) -> str:
        """Returns the volume name for a dataset. For a linked clone, this is ``BASE_DISK/CLONE``.

        Any dataset is accepted. Match the result against ``_DISK`` to recognize a guest's disk.
        """
        name = dataset.removeprefix(f"{self.pool}/")
        base, at, snapshot = origin.removeprefix(f"{self.pool}/").partition("@")
        return f"{base}/{name}" if at and snapshot == BASE else name

    def _size_of(self, name: str, properties: dict[str, str]) -> int | None:
        """Returns a disk's size in bytes, or ``None`` if the dataset is not a disk or was just removed."""
        if properties["type"] == "volume":
            return int(properties["volsize"])
        try:
            return self._disk_path(name).stat().st_size
        except OSError:
            return None


def _is_disk(name: str) -> bool:
    """Returns whether a dataset is named like a guest's disk. Pass ``name`` without the pool."""
    return _DISK.fullmatch(name) is not None


def _parent_prefix(match: re.Match[str]) -> str:
    return f"{match['parent']}/" if match["parent"] else ""


def _block_size(text: str) -> int | None:
    match = _BLOCK_SIZE.fullmatch(text)
    size = int(match["number"]) * _UNITS[match["unit"].lower()] if match else 0
    return size if 512 <= size <= _LARGEST_BLOCK and not size & (size - 1) else None


def _round_up_to_mib(size_bytes: int) -> int:
    return -(-size_bytes // _SIZE_STEP_BYTES) * _SIZE_STEP_BYTES
