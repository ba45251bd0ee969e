"""Implements ``rbd`` storages, which keep each disk as an image in a pool of an existing Ceph cluster.

Ceph's programs read their key from a ceph.conf. So the node's folder for the cluster, which is in memory,
has one file for root's programs, and one for each image that a guest has open, with a key for only that
image.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import tempfile
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any, Self

from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.core.problems import Problem
from kvorum.storage import names
from kvorum.storage.activation import Activation
from kvorum.storage.disks import (
    DiskStorage,
    base_reassign_error,
    clone_as_base_error,
    has_clones_error,
    not_a_base_error,
    numbers,
)
from kvorum.storage.entry import StorageEntry
from kvorum.storage.errors import NoVolume, StorageError
from kvorum.storage.images.formats import Head, Holds
from kvorum.storage.images.protocol import RbdAddress
from kvorum.storage.kind import NodeResources, OnReserve, Probes, ignore_reservation
from kvorum.storage.kinds.rbd import client, exports, health, settings
from kvorum.storage.kinds.rbd.client import Client, ImageExists
from kvorum.storage.kinds.rbd.connection import KEYRING, MONHOST, USERNAME, OnCeph, connection_error
from kvorum.storage.kinds.rbd.worker import BASE
from kvorum.storage.model import (
    DISCARD,
    Capabilities,
    InvalidSetting,
    Setting,
    SnapshotBy,
    Source,
    StorageStatus,
    Volume,
    snapshot_name,
)
from kvorum.storage.roles.clones import LinkedClones
from kvorum.storage.roles.remote import RemoteDisks
from kvorum.storage.roles.snapshots import Snapshots

_IMAGE = r"-(?P<vmid>\d+)-[\w.+-]+"
_DISK = re.compile(rf"(?:base-\d+-[\w.+-]+/)?(?:vm|base){_IMAGE}", re.ASCII)
_SHARED = ".shared.conf"
"""The end of a guest's file that has the storage's key, because Ceph made no key of a usable type."""
_CLAIMS = ThreadPoolExecutor(4, "ceph")
"""Creates images. A silent cluster must not occupy the threads that all other work shares."""


class RbdStorage(DiskStorage, Activation, RemoteDisks, Snapshots, LinkedClones, OnCeph):
    """A pool, or a namespace in a pool."""

    type = "rbd"
    check_name = "ceph-pools"
    supported_content = ("images", "rootdir")
    default_content = "images"
    command_deadline_s = client.DEADLINE_S
    title = "Ceph RBD"
    reports_used = False
    place = "{pool}"
    secrets = (KEYRING,)
    settings = (
        MONHOST,
        Setting("pool", fixed=True, label="Pool", description="The Ceph pool.", default="rbd"),
        USERNAME,
        Setting(
            "namespace", fixed=True, label="Namespace", advanced=True,
            description="A namespace that exists in the pool.",
        ),
        Setting(
            "data-pool", label="Data pool", advanced=True,
            description="The pool for new disks' data, such as an erasure-coded one.",
        ),
        Setting("krbd", bool),  # QEMU always connects to Ceph itself
        DISCARD,
    )  # fmt: skip

    @classmethod
    def is_on_server(cls, entry: StorageEntry) -> bool:
        return True

    @classmethod
    def find_invalid_setting(cls, entry: StorageEntry) -> InvalidSetting | None:
        return connection_error(entry, "pool", "username", "namespace", "data-pool")

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        return cls(entry, resources)

    @classmethod
    async def try_secrets(
        cls, entry: StorageEntry, resources: NodeResources, secrets: Mapping[str, str], *, is_new: bool
    ) -> None:
        if not is_new:  # a new storage is tested as a whole
            await cls(entry, replace(resources, password=lambda id, key: secrets[key])).client.call("names")

    @classmethod
    def release_others(cls, entries: Sequence[StorageEntry], resources: NodeResources) -> None:
        needed = {cls(entry, resources)._own_conf for entry in entries}
        for conf in {*(resources.guests_dir / "ceph").glob("*/*.conf")} - needed:
            if "~" not in conf.name:
                conf.unlink(missing_ok=True)

    def __init__(self, entry: StorageEntry, resources: NodeResources) -> None:
        super().__init__(entry)
        self._resources, self._is_saved = resources, True
        self._pool = entry.options.get("pool", "rbd")
        self._namespace = entry.options.get("namespace", "")
        self._data_pool = entry.options.get("data-pool", "")
        self._folder = resources.guests_dir / "ceph" / settings.cluster_name(entry.options.get("monhost", ""))

    @property
    def capabilities(self) -> Capabilities:
        raw = frozenset({"raw"})
        return Capabilities(True, ("raw",), raw, SnapshotBy.STORAGE, clones=raw, thin=True)

    @property
    def timeout_message(self) -> str:
        return f"the Ceph cluster of storage '{self.id}' does not answer; run 'ceph status' on a monitor"

    @property
    def client(self) -> Client:
        """The way to the pool, with the current key. Raises ``StorageError``."""
        return self._connection(self._pool, self._namespace)

    def path(self, volume: VolumeId) -> Path:
        return self._address(volume).path

    def identity(self, volume: VolumeId) -> str:
        cluster = client.known_clusters.get(self.entry.options.get("monhost", ""), self._folder.name)
        return f"rbd:{cluster}/{self._place}/{self._image(volume)}"

    def format(self, volume: VolumeId) -> str:
        return "raw"

    async def activate(self) -> None:
        await asyncio.to_thread(self._write_own_conf)

    async def prepare_test(self) -> Callable[[], None]:
        self._is_saved = False  # an untested key must not reach the file that storages share
        return lambda: None

    async def problems(self, node: str, probes: Probes) -> list[Problem]:
        if (status := await probes.status(self.id, deadline_s=2.0)) is None:
            return []
        found = list(health.ceph_problems(self.id, status, makes_keys=await self.client.call("makes_keys")))
        with contextlib.suppress(StorageError):
            found += health.key_type_problems(node, self.id, await self.guests_with_shared_key())
        return found

    def status_blocking(self) -> StorageStatus:
        self._write_own_conf()
        pools = self.client.call_blocking("status", self._data_pool)
        if (pool := pools.get(self._data_pool or self._pool)) is None:
            raise StorageError(
                f"storage '{self.id}': Ceph reports nothing on pool '{self._data_pool or self._pool}'; check "
                "that the pool exists and that a manager (ceph-mgr) runs"
            )
        used, avail = pool["stored"], pool["max_avail"]
        if quota := pool.get("quota_bytes"):
            avail = max(0, min(avail, quota - used))
        return StorageStatus(total=used + avail, used=used, avail=avail)

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        if not self.entry.holds_disks or (content and "images" not in content):
            return []
        owner = "" if vmid is None else f"{vmid}-"
        volumes = [
            Volume(
                volid=f"{self.id}:{name}", content="images", format="raw", size=image["size"],
                vmid=int(match["vmid"]), ctime=image["created"],
                parent=f"{self.id}:{image['base']}" if image["base"] else None,
            )
            for image in self.client.call_blocking("images", [f"vm-{owner}", f"base-{owner}"])
            if (match := _DISK.fullmatch(name := "/".join(filter(None, (image["base"], image["name"])))))
        ]  # fmt: skip
        return sorted(volumes, key=lambda volume: volume.volid)

    def owners_blocking(self) -> frozenset[int]:
        matches = map(_DISK.fullmatch, self.client.call_blocking("names"))
        return frozenset(int(match["vmid"]) for match in matches if match)

    async def is_marked(self, volume: VolumeId) -> bool:
        return bool(await self.client.call("is_marked", self._image(volume)))

    async def exists(self, volume: VolumeId) -> bool:
        return await self.client.call("describe", self._image(volume)) is not None

    async def size(self, volume: VolumeId) -> int:
        return int((await self._described(volume))["size"])

    async def head(self, volume: VolumeId, holds: Holds) -> Head | None:
        try:
            return Head(bytes.fromhex(await self.client.call("head", self._image(volume), holds.head_bytes)))
        except NoVolume:
            return None

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        if size_bytes < (size := await self.size(volume)):
            raise StorageError(f"'{volume}' has {size} bytes and can't be shrunk")
        await self.client.call("grow", self._image(volume), _whole_sectors(size_bytes))

    async def _free(self, volume: VolumeId) -> bool:
        if clones := await self.clones(volume):
            raise has_clones_error(volume, clones)
        try:
            await self.client.call("remove", self._image(volume), deadline_s=None)
        except NoVolume:
            return False
        return True

    def reassigned_name(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        if names.is_base(volume):
            raise base_reassign_error(volume)
        base = volume.name.removesuffix(image := self._image(volume))
        return VolumeId(volume.storage, f"{base}vm-{vmid}-{rest or image.split('-', 2)[2]}")

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        return await self._rename("rename", volume, self.reassigned_name(volume, vmid, rest))

    # Guests

    async def path_for_guest(self, volume: VolumeId, vmid: int, give: Callable[[Path], None]) -> Path:
        ceph, address = self.client, self._address(volume)
        own = await ceph.call("grant", address.image, vmid) if "key" in ceph.options else {}
        conf = self._runtime_file(volume, f".{vmid}{_SHARED if own.get('lacks') == 'type' else '.conf'}")
        options = {**ceph.options, **({"key": own["key"]} if "key" in own else {})}
        await asyncio.to_thread(self._write_conf, conf, options, give)
        return replace(address, user=own.get("user", self._user), conf=conf).path

    async def guests_with_shared_key(self) -> list[int]:
        """Returns this node's guests that have the storage's key, because Ceph made none of a usable type."""
        files = await asyncio.to_thread(lambda: list(self._folder.glob(f"{self._place}~*{_SHARED}")))
        return sorted({int(file.name.removesuffix(_SHARED).rpartition(".")[2]) for file in files})

    async def take_from_guest(self, volume: VolumeId, vmid: int) -> None:
        await self.client.call("revoke", self._image(volume), vmid)

    async def open_file(self, volume: VolumeId, vmid: int) -> tuple[Path, int]:
        image, file = await self.path_for_guest(volume, vmid, lambda conf: None), self._runtime_file(volume)
        return file, await asyncio.to_thread(exports.start, image, file)

    async def record_users(self, volumes: Sequence[VolumeId]) -> None:
        await self.client.call("record_clients", [self._image(volume) for volume in volumes])

    async def cut_off_users(self, volumes: Sequence[VolumeId]) -> tuple[str, ...]:
        images = [self._image(volume) for volume in volumes]
        return tuple(await self.client.call("cut_off", images, reconnect=True))

    async def deactivate_volume(self, volume: VolumeId) -> None:
        def remove_files() -> None:
            exports.end(file := self._runtime_file(volume))
            for conf in self._folder.glob(f"{file.stem}.*.conf"):
                conf.unlink(missing_ok=True)

        await asyncio.to_thread(remove_files)

    async def active_volumes(self) -> tuple[VolumeId, ...]:
        files = await asyncio.to_thread(lambda: list(self._folder.glob(f"{self._place}~*")))
        return tuple({VolumeId(self.id, file.name.split("~")[2]) for file in files})

    # Snapshots

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        return frozenset((await self._described(volume))["snapshots"]) - {BASE}

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        try:
            await self.client.call("snapshot", self._image(volume), snapshot_name(name))
        except ImageExists:
            raise StorageError(f"'{volume}' already has a snapshot '{name}'") from None

    async def _rollback(self, volume: VolumeId, name: str) -> None:
        await self.check_rollback(volume, name)
        await self.client.call("rollback", self._image(volume), name, deadline_s=None)

    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        return name != BASE and await self.client.call("delete_snapshot", self._image(volume), name)

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        await self.activate()
        if (await self.snapshots(volume)).isdisjoint({snapshot}) and snapshot is not None:
            raise StorageError(f"'{volume}' has no snapshot '{snapshot}'")
        yield Source(replace(self._address(volume), snapshot=snapshot or "").path, "raw")

    # Templates and linked clones

    def parent(self, volume: VolumeId) -> VolumeId | None:
        return names.base_of(volume)

    def name_as_base(self, volume: VolumeId) -> VolumeId:
        if self.parent(volume) is not None:
            raise clone_as_base_error(volume)
        return VolumeId(volume.storage, f"base-{self._image(volume).partition('-')[2]}")

    async def make_base(self, volume: VolumeId) -> VolumeId:
        return await self._rename("make_base", volume, self.name_as_base(volume))

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        if snapshot is not None or not names.is_base(volume):
            raise not_a_base_error(self.id, volume)
        self._check_content_allowed(self.entry.disk_content)
        base = self._image(volume)

        def claim(new: VolumeId) -> None:
            self._create("clone", base, self._image(new))

        return await self._reserve(vmid, "raw", 0, None, on_reserve, base=base, claim=claim)

    async def clones(self, volume: VolumeId) -> tuple[VolumeId, ...]:
        clones = await self.client.call("clones", name := self._image(volume))
        return tuple(VolumeId(self.id, f"{name}/{clone}") for clone in clones)

    # Creating disks

    async def _run_claim(self, claim: Callable[[], VolumeId]) -> VolumeId:
        return await asyncio.get_running_loop().run_in_executor(_CLAIMS, claim)

    def _disk_name(self, vmid: int, stem: str, format: str) -> str:
        return stem.removesuffix(".raw")

    def _exists(self, volume: VolumeId) -> bool:
        return self.client.call_blocking("describe", self._image(volume)) is not None

    def _used_numbers(self, vmid: int) -> frozenset[int]:
        images = self.client.call_blocking("names")
        return numbers(name for name in images if name.startswith((f"vm-{vmid}-", f"base-{vmid}-")))

    def _claim(self, volume: VolumeId, size_bytes: int) -> None:
        self._create("create", self._image(volume), _whole_sectors(size_bytes))

    async def _init_image(self, volume: VolumeId, size_bytes: int) -> None:
        return  # a new image reads as zeroes

    def _convert_options(self) -> tuple[str, ...]:
        return ("-n", "--target-is-zero")

    # Helpers

    def _create(self, operation: str, *arguments: object) -> None:
        try:
            self.client.call_blocking(operation, *arguments, self._data_pool)
        except ImageExists as error:
            raise FileExistsError(str(error)) from error

    async def _rename(self, operation: str, old: VolumeId, new: VolumeId) -> VolumeId:
        try:
            await self.client.call(operation, self._image(old), self._image(new))
        except ImageExists:
            raise StorageError(f"'{new}' already exists, so '{old}' keeps its name") from None
        except NoVolume:
            raise StorageError(f"'{old}' no longer exists") from None
        return new

    async def _described(self, volume: VolumeId) -> Mapping[str, Any]:
        image: Mapping[str, Any] | None = await self.client.call("describe", self._image(volume))
        if image is None:
            raise NoVolume(f"volume '{volume}' does not exist").because(
                ErrorCode.VOLUME_MISSING, volume=str(volume)
            )
        return image

    def _image(self, volume: VolumeId) -> str:
        if not _DISK.fullmatch(volume.name):
            raise StorageError(f"'{volume}' is not a disk in Ceph; write STORAGE:vm-VMID-disk-N")
        return names.file_name(volume)

    @property
    def _own_conf(self) -> Path:
        return self._folder / f"{self._user}.conf"

    @property
    def _place(self) -> str:
        return f"{self._pool}~{self._namespace}"

    def _address(self, volume: VolumeId) -> RbdAddress:
        return RbdAddress(self._pool, self._namespace, self._image(volume), self._user, self._own_conf)

    def _runtime_file(self, volume: VolumeId, suffix: str = ".raw") -> Path:
        return self._folder / f"{self._place}~{self._image(volume)}~{suffix}"

    def _write_own_conf(self) -> None:
        """Leave a current file in place. A program's sandbox can't mount a file that is being replaced."""
        if not self._is_saved:
            return
        options = {**self.client.options, **client.TIMEOUTS}
        with contextlib.suppress(OSError):
            if self._own_conf.read_text() == settings.render(options):
                return
        self._write_conf(self._own_conf, options, lambda conf: None)

    def _write_conf(self, path: Path, options: Mapping[str, str], give: Callable[[Path], None]) -> None:
        try:
            self._folder.mkdir(parents=True, exist_ok=True)
            for folder in (self._folder, self._folder.parent):
                folder.chmod(0o711)
            descriptor, temporary = tempfile.mkstemp(dir=self._folder)
            with os.fdopen(descriptor, "w") as file:
                file.write(settings.render(options))
            give(Path(temporary))
            Path(temporary).replace(path)
        except OSError as error:
            raise StorageError(f"storage '{self.id}' can't write '{path}': {error.strerror}") from error


def _whole_sectors(size_bytes: int) -> int:
    return -(-size_bytes // 512) * 512
