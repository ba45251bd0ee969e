"""Defines the base class of NFS, SMB and CephFS storages, which access files only in worker processes.

Volume names, formats and settings are the same as in ``DirectoryStorage``. Each method that accesses a file
first checks that the server answers, and then runs in a worker process (see ``worker``). If the server stops
answering meanwhile, the worker is killed and the method raises ``StorageError``.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import time
from abc import abstractmethod
from collections.abc import AsyncIterator, Callable, Collection, Coroutine, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self, cast

from kvorum.core import clock
from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.core.own_interfaces import is_own_address
from kvorum.core.reconciler import until
from kvorum.storage.entry import StorageEntry, flag
from kvorum.storage.errors import StorageError
from kvorum.storage.host import silence
from kvorum.storage.host.probe import Probe
from kvorum.storage.images import image_locks
from kvorum.storage.images.operations import Progress
from kvorum.storage.kind import NodeResources, OnReserve, ignore_reservation
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.kinds.network import client
from kvorum.storage.kinds.network.worker import Call
from kvorum.storage.model import Part, Source, StorageStatus, Verification, Volume
from kvorum.storage.mounts import Mount, Mounts
from kvorum.storage.names import is_base

MOUNTS = "/mnt/pve"
"""The directory below which network storages are mounted by default."""
CHECK_DEADLINE_S = 12.0
"""How long a storage operation waits for the storage to be mounted and for its server to answer.

If the server recently failed to answer, the operation fails at once instead.
"""
CHECK_EVERY_S = 5.0
UNRESPONSIVE_TIMEOUT_S = 30.0
"""How long a server may be unresponsive before operations on it are cancelled."""


class NetworkStorage(DirectoryStorage):
    """A storage in a directory on a file server."""

    @classmethod
    def default_path(cls, entry: StorageEntry) -> str:
        return f"{MOUNTS}/{entry.id}"

    @classmethod
    def is_on_server(cls, entry: StorageEntry) -> bool:
        return True

    @classmethod
    def open(cls, entry: StorageEntry, resources: NodeResources) -> Self:
        return cls(entry, resources.mounts)

    def __init__(self, entry: StorageEntry, mounts: Mounts) -> None:
        super().__init__(entry)
        self._mounts = mounts

    @property
    @abstractmethod
    def mount(self) -> Mount:
        """The mount that this storage needs."""

    @property
    def timeout_message(self) -> str:
        return self.mount.timeout_message

    async def _options_under_disks(self) -> Collection[str] | None:
        """Returns the options of this node's mount, if it is for disks. A mount in use keeps its old ones."""
        if not self.entry.holds_disks:
            return None
        return await asyncio.to_thread(self._mounts.options_in_use, self.mount)

    def _check_way(self, other_ways: re.Pattern[str]) -> None:
        """Raise as ``write_ports`` does if a mount option matches, or if the server is this node."""
        for option in sorted(self._mounts.all_options(self.mount)):
            if other_ways.fullmatch(option):
                raise StorageError(f"it is mounted with {option}")
            # The kernel may then write to the exported files without a packet (NFS LOCALIO).
            if option.startswith("addr=") and is_own_address(option.removeprefix("addr=")):
                raise StorageError("this node is its server")

    async def activate(self) -> None:
        await self._check()

    def _check_mounted(self) -> None:
        """The worker checks the mount, because a look at it could hang the daemon."""

    def devices_blocking(self, content: str) -> set[str]:
        place = [self.entry.options.get(key, "") for key in ("server", "export", "share")]
        return {" ".join(place)} if any(place) else set()

    def status_blocking(self) -> StorageStatus:
        status = self._mounts.probe(self.mount)
        self._make_folders_once(status.device)
        return status.space

    def list_blocking(self, vmid: int | None = None, content: Sequence[str] = ()) -> list[Volume]:
        return cast(list[Volume], _run_blocking(self._call("list_blocking", vmid, tuple(content))))

    def owners_blocking(self) -> frozenset[int]:
        return cast(frozenset[int], _run_blocking(self._call("owners_blocking")))

    async def run_with_watchdog[T](self, work: Coroutine[Any, Any, T]) -> T:
        return await silence.run_with_watchdog(self._wait_until_unresponsive(), work)

    async def access[T](self, function: Callable[..., T], *arguments: object) -> T:
        return cast(T, await self._call("apply", function, arguments))

    async def allocate(
        self,
        vmid: int,
        size_bytes: int,
        format: str | None = None,
        name: str | None = None,
        on_reserve: OnReserve = ignore_reservation,
        content: str = "images",
    ) -> VolumeId:
        self.check_new(format, content)
        volume = await self._call(
            "allocate_as", content, vmid, size_bytes, format, name, on_reserve=on_reserve
        )
        return cast(VolumeId, volume)

    async def import_disk(
        self,
        vmid: int,
        source: Path | Part,
        format: str | None = None,
        progress: Progress = lambda fraction: None,
        on_reserve: OnReserve = ignore_reservation,
        rate_bytes_s: int = 0,
    ) -> VolumeId:
        self.check_new(format)
        volume = await self._call(
            "import_limited", vmid, source, format, rate_bytes_s, progress=progress, on_reserve=on_reserve
        )
        return cast(VolumeId, volume)

    async def _free(self, volume: VolumeId) -> bool:
        self.path(volume)
        return cast(bool, await self._call("_free", volume))

    async def hand_over(self, volume: VolumeId, vmid: int, rest: str = "") -> VolumeId:
        self.reassigned_name(volume, vmid, rest)
        return cast(VolumeId, await self._call("hand_over", volume, vmid, rest))

    async def snapshot(self, volume: VolumeId, name: str) -> None:
        if not self._snapshots_by_copy(volume):  # a copy only reads, and is also made of a running guest
            await self._check_not_locked(volume)
        await self._call("snapshot", volume, name)

    async def check_rollback(self, volume: VolumeId, name: str) -> None:
        await self._call("check_rollback", volume, name)

    async def _rollback(self, volume: VolumeId, name: str) -> None:
        await self._check_not_locked(volume)
        await self._call("_rollback", volume, name)

    async def _delete_snapshot(self, volume: VolumeId, name: str) -> bool:
        if not self._snapshots_by_copy(volume):
            await self._check_not_locked(volume)
        return cast(bool, await self._call("_delete_snapshot", volume, name))

    async def snapshots(self, volume: VolumeId) -> frozenset[str]:
        return cast(frozenset[str], await self._call("snapshots", volume))

    async def make_base(self, volume: VolumeId) -> VolumeId:
        self.name_as_base(volume)
        return cast(VolumeId, await self._call("make_base", volume))

    async def clone(
        self, volume: VolumeId, snapshot: str | None, vmid: int, on_reserve: OnReserve = ignore_reservation
    ) -> VolumeId:
        return cast(VolumeId, await self._call("clone", volume, snapshot, vmid, on_reserve=on_reserve))

    async def clones(self, volume: VolumeId) -> tuple[VolumeId, ...]:
        return cast(tuple[VolumeId, ...], await self._call("clones", volume)) if is_base(volume) else ()

    @contextlib.asynccontextmanager
    async def reading(self, volume: VolumeId, snapshot: str | None = None) -> AsyncIterator[Source]:
        yield cast(Source, await self._call("read_source", volume, snapshot))

    async def annotate(self, volume: VolumeId, notes: str | None, protected: bool | None) -> None:
        await self._call("annotate", volume, notes, protected)

    async def save_verification(self, volume: VolumeId, verification: Verification) -> None:
        await self._call("save_verification", volume, verification)

    async def size(self, volume: VolumeId) -> int:
        return cast(int, await self._call("size", volume))

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        await self._check_not_locked(volume)
        await self._call("grow", volume, size_bytes)

    async def _check_not_locked(self, volume: VolumeId) -> None:
        """Raise ``StorageError`` if a volume is locked. qemu-img may miss the locks of other nodes."""
        await self._check()
        image = image_locks.Image(self.path(volume), await self.lock_path(volume))
        lock = await self.access(image_locks.inspect, image)
        if lock is not None and lock.is_held:
            raise StorageError(
                f"'{volume}' is locked by a running VM, or by a node that has failed; stop that VM, or "
                "start the volume's VM with 'qm start' to learn more"
            )

    async def _call(self, method: str, *arguments: object, **callbacks: Callable[[Any], None]) -> object:
        """Run a method of ``worker.MountedDirectory`` in a process of its own."""
        device = await self._check()
        return await self._run(device, method, *arguments, **callbacks)

    async def _run(
        self, device: int, method: str, *arguments: object, **callbacks: Callable[[Any], None]
    ) -> object:
        options = {**self.entry.options, "path": self.entry.path, "shared": "1"}
        request = Call(self.type, self.id, options, device, method, arguments, frozenset(callbacks))
        return await self.run_with_watchdog(client.call(request, **callbacks))

    async def _check(self) -> int:
        """Returns the device number of the mount. Raises ``StorageError`` if the server does not answer."""
        result = await Probe(f"storage '{self.id}'", self._prepare_mount, self.timeout_message).ask(
            CHECK_DEADLINE_S
        )
        if result.value is None:
            raise StorageError(result.error).because(ErrorCode.STORAGE_UNAVAILABLE, storage=self.id)
        return result.value

    def _prepare_mount(self) -> int:
        status = self._mounts.check(self.mount)
        self._make_folders_once(status.device)
        return status.device

    def _make_folders_once(self, device: int) -> None:
        """Create the folders for ISO images, backups and other content, once per mount. This call blocks."""
        mount_key = (self.mount, device, *self.entry.content)
        if mount_key not in self._mounts.prepared:
            if all(flag(self.entry.options.get(key, "1")) for key in ("mkdir", "create-base-path")):
                _run_blocking(self._run(device, "make_folders"))
            self._mounts.prepared.add(mount_key)

    async def _wait_until_unresponsive(self) -> str:
        """Probe the server repeatedly. After ``UNRESPONSIVE_TIMEOUT_S`` of failures, return the error."""
        probe = Probe(f"storage '{self.id}'", lambda: self._mounts.probe(self.mount), self.timeout_message)
        last_answer_at = time.monotonic()

        async def failure() -> str:
            nonlocal last_answer_at
            result = await probe.ask(CHECK_DEADLINE_S)
            if not result.error:
                last_answer_at = time.monotonic()
            return result.error if time.monotonic() - last_answer_at > UNRESPONSIVE_TIMEOUT_S else ""

        await clock.sleep(CHECK_EVERY_S)
        return await until(failure, every_s=CHECK_EVERY_S)


def _run_blocking[T](work: Coroutine[Any, Any, T]) -> T:
    """Run a coroutine from blocking code, and return its result.

    The coroutine gets its own thread and event loop, because the calling thread may already be running a
    loop.
    """
    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, work).result()
