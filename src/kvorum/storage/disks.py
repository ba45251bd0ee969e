"""Creates guests' disks, in the same way for every kind of storage.

The steps are: check the request, choose a name, record the name for crash recovery, create the disk and fill
it. If a step fails, the disk is removed. External programs never block the event loop. They run with a
deadline, except when they copy an image.

Each kind of storage defines how its disks are named, which disk numbers are in use, and how a disk is
created. The creation must be atomic, so that two callers can't get the same disk.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
from abc import abstractmethod
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.storage.errors import NameInUse, NoVolume, StorageError
from kvorum.storage.images import inspection, operations
from kvorum.storage.images.operations import Progress
from kvorum.storage.kind import OnReserve, ignore_reservation
from kvorum.storage.model import Part
from kvorum.storage.roles.allocation import Allocation

MAX_DISKS = 10_000
_NUMBER = re.compile(r"(?:vm|base)-\d+-disk-(\d+)")


class DiskStorage(Allocation):
    """The base class of storages that hold guests' disks.

    By default, a new disk is named ``vm-VMID-disk-N``, with the lowest N that is free.
    """

    # Hooks for the kinds of storage

    @abstractmethod
    def path(self, volume: VolumeId) -> Path: ...

    @abstractmethod
    def _disk_name(self, vmid: int, stem: str, format: str) -> str:
        """Returns the volume name of a new disk.

        ``stem`` is either ``vm-VMID-disk-N``, or a name that the user has requested.
        """

    @abstractmethod
    def _used_numbers(self, vmid: int) -> frozenset[int]:
        """Returns the numbers N of a guest's ``disk-N`` volumes on this storage. This call blocks."""

    @abstractmethod
    def _claim(self, volume: VolumeId, size_bytes: int) -> None:
        """Create an empty disk atomically. This call blocks.

        Raises ``FileExistsError`` if the disk already exists, and another ``OSError`` for other failures.
        """

    async def _run_claim(self, claim: Callable[[], VolumeId]) -> VolumeId:
        """Run the blocking function that finds a free name and calls ``_claim``."""
        return await asyncio.to_thread(claim)

    async def _prepare(self, volume: VolumeId) -> None:
        """Do the slow part of creating a disk, such as erasing it. The disk is not open yet."""
        return

    async def _init_image(self, volume: VolumeId, size_bytes: int) -> None:
        """Write an empty image of ``size_bytes`` to a disk that ``_claim`` has just created."""
        format = self.format(volume)
        await operations.create(self.path(volume), format, size_bytes, self._preallocation(format))

    async def _mark(self, volume: VolumeId) -> None:
        """Give a new, complete disk the mark of ``is_marked``, unless ``_claim`` has done that."""
        return

    def _convert_options(self) -> tuple[str, ...]:
        """Returns the extra arguments that ``qemu-img convert`` needs to write into a newly created disk."""
        return ()

    def _exists(self, volume: VolumeId) -> bool:
        """Returns whether a disk exists. This call blocks."""
        return os.path.lexists(self.path(volume))

    def _usable(self, volume: VolumeId) -> contextlib.AbstractAsyncContextManager[object]:
        """Returns a context in which a disk can be used at its ``path``; see ``ActivatedStorage``."""
        return contextlib.nullcontext()

    # Code that all kinds share

    def volume_for(self, vmid: int, stem: str, format: str) -> VolumeId:
        return VolumeId(self.id, self._disk_name(vmid, stem, format))

    def owners_blocking(self) -> frozenset[int]:
        return frozenset(volume.vmid for volume in self.list_blocking(None, ("images",)) if volume.vmid)

    async def exists(self, volume: VolumeId) -> bool:
        await self.activate()
        return await asyncio.to_thread(self._exists, volume)

    async def allocate(
        self,
        vmid: int,
        size_bytes: int,
        format: str | None = None,
        name: str | None = None,
        on_reserve: OnReserve = ignore_reservation,
        content: str = "images",
    ) -> VolumeId:
        new_format = self.check_new(format, content)
        if size_bytes <= 0:
            raise StorageError(f"storage '{self.id}': can't create a disk of {size_bytes} bytes")
        await self.activate()
        volume = await self._reserve(vmid, new_format, size_bytes, name, on_reserve)
        try:
            await self._prepare(volume)
            async with self._usable(volume):
                await self._init_image(volume, size_bytes)
                await self._mark(volume)
                await asyncio.to_thread(operations.make_durable, self.path(volume))
        except BaseException:
            await self._free(volume)
            raise
        return volume

    async def import_disk(
        self,
        vmid: int,
        source: Path | Part,
        format: str | None = None,
        progress: Progress = lambda fraction: None,
        on_reserve: OnReserve = ignore_reservation,
        rate_bytes_s: int = 0,
    ) -> VolumeId:
        new_format = self.check_new(format)
        info = await inspection.check_importable(source, raw=format == "raw")
        await inspection.check_complete(source, info.format)
        await self.activate()
        volume = await self._reserve(vmid, new_format, info.virtual_size, None, on_reserve)
        try:
            await self._prepare(volume)
            async with self._usable(volume):
                target = (*self._convert_options(), "-O", new_format, str(self.path(volume)))
                await operations.convert(
                    source, info.format, target, rate_bytes_s=rate_bytes_s, progress=progress
                )
                await self._mark(volume)
                await asyncio.to_thread(operations.make_durable, self.path(volume))
        except BaseException:
            await self._free(volume)
            raise
        return volume

    async def size(self, volume: VolumeId) -> int:
        async with self._usable(volume):
            await self._must_exist(volume)
            return (await inspection.inspect(self.path(volume), self.format(volume))).virtual_size

    async def grow(self, volume: VolumeId, size_bytes: int) -> None:
        async with self._usable(volume):
            await self.check_format(volume)
            await operations.grow(self.path(volume), self.format(volume), size_bytes)

    async def _must_exist(self, volume: VolumeId) -> None:
        path = self.path(volume)
        if not await asyncio.to_thread(path.exists):
            raise NoVolume(f"volume '{volume}' does not exist ('{path}')").because(
                ErrorCode.VOLUME_MISSING, volume=str(volume)
            )

    def check_new(self, format: str | None = None, content: str = "images") -> str:
        self._check_content_allowed(content)
        formats = self.capabilities.formats
        new_format = format or self.entry.options.get("format") or formats[0]
        if new_format not in formats:
            raise StorageError(
                f"storage '{self.id}' does not support format '{new_format}'; allowed: {', '.join(formats)}"
            )
        return new_format

    def _preallocation(self, format: str) -> str:
        mode = self.entry.options.get("preallocation", "off")
        return "off" if format == "raw" and mode == "metadata" else mode

    def _check_content_allowed(self, content: str) -> None:
        if content not in self.entry.content:
            raise StorageError(
                f"storage '{self.id}' does not allow content '{content}'; it allows: "
                f"{', '.join(self.entry.content)}. To add it, run: pvesm set {self.id} --content "
                f"{','.join((*self.entry.content, content))}"
            ).because(ErrorCode.CONTENT_NOT_ALLOWED, storage=self.id, content=content)

    async def _reserve(
        self,
        vmid: int,
        format: str,
        size_bytes: int,
        name: str | None,
        on_reserve: OnReserve,
        *,
        base: str = "",
        claim: Callable[[VolumeId], None] | None = None,
    ) -> VolumeId:
        """Create an empty disk and return its id.

        If no ``name`` is given, the disk is named ``vm-VMID-disk-N``, with the lowest free N. For a linked
        clone, ``base`` is the name of the template's disk.

        Pass a function as ``claim`` to create the disk in another way. That function replaces the method
        ``_claim``, and must raise the same errors.
        """

        def claim_empty(volume: VolumeId) -> None:
            self._claim(volume, size_bytes)

        prefix = f"{base}/" if base else ""

        def volume_for(number: int) -> VolumeId:
            disk_name = self._disk_name(vmid, name or f"vm-{vmid}-disk-{number}", format)
            return VolumeId.parse(f"{self.id}:{prefix}{disk_name}")

        claim_task = asyncio.create_task(
            self._run_claim(
                lambda: self._claim_first(vmid, volume_for, name is None, claim or claim_empty, on_reserve)
            )
        )
        try:
            return await asyncio.shield(claim_task)
        except asyncio.CancelledError:
            # The thread can't be cancelled. Wait until it has created the disk, then remove the disk.
            with contextlib.suppress(StorageError):
                await self._free(await claim_task)
            raise

    def _claim_first(
        self,
        vmid: int,
        volume_for: Callable[[int], VolumeId],
        any_number: bool,
        claim: Callable[[VolumeId], None],
        on_reserve: OnReserve,
    ) -> VolumeId:
        try:
            used_numbers = self._used_numbers(vmid) if any_number else frozenset()
            for number in range(MAX_DISKS):
                if number in used_numbers:
                    continue
                volume = volume_for(number)
                if not any_number and self._exists(volume):
                    raise StorageError(f"volume '{volume}' already exists")
                try:
                    on_reserve(volume)
                except NameInUse:
                    if any_number:
                        continue
                    raise
                try:
                    claim(volume)
                except FileExistsError:
                    on_reserve(None)
                    if any_number:
                        continue
                    raise StorageError(f"volume '{volume}' already exists") from None
                return volume
        except OSError as error:
            raise StorageError(f"storage '{self.id}': {error.strerror}: '{error.filename}'") from error
        raise StorageError(f"storage '{self.id}': VM {vmid} already has {MAX_DISKS} disks there")


def numbers(names: Iterable[str]) -> frozenset[int]:
    """Returns the number N of each name that has the form ``vm-VMID-disk-N`` or ``base-VMID-disk-N``."""
    matches = (_NUMBER.match(name) for name in names)
    return frozenset(int(match[1]) for match in matches if match)


def has_clones_error(volume: VolumeId, clones: Sequence[VolumeId], max_listed: int = 3) -> StorageError:
    """Returns the error for an attempt to remove a template's disk that still has linked clones.

    The message names at most ``max_listed`` of the clones.
    """
    more = f" and {len(clones) - max_listed} more" if len(clones) > max_listed else ""
    names = ", ".join(f"'{clone}'" for clone in clones[:max_listed]) + more
    return StorageError(
        f"'{volume}' can't be removed, because these volumes need it: {names}; remove them first, or "
        "convert them to full clones"
    )


def base_reassign_error(volume: VolumeId) -> StorageError:
    """Returns the error for an attempt to reassign a template's disk to another guest."""
    return StorageError(
        f"'{volume}' is the disk of a template and can't be renamed, because linked clones may need it"
    )


def clone_as_base_error(volume: VolumeId) -> StorageError:
    """Returns the error for an attempt to turn a linked clone into a template's disk."""
    return StorageError(
        f"'{volume}' is a linked clone and can't be the base of other clones; make a full clone first"
    )


def not_a_base_error(storage: str, volume: VolumeId) -> StorageError:
    """Returns the error for an attempt to make a linked clone of anything but a template's disk."""
    return StorageError(
        f"storage '{storage}' can only make linked clones of templates, and '{volume}' is not the disk "
        "of a template; make a full clone"
    )
