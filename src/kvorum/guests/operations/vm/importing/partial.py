"""Keeps what an interrupted import has copied, so that the next import of the same VM can continue.

Such a copy belongs to no VM. Its name ``vm-VMID-import-RANDOM`` is never used twice, so a record can't lead
to somebody else's disk. The copy gets a disk's name only when it is complete.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import shlex
from collections.abc import Callable, Iterator
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent, IntentLog
from kvorum.core.keep import rules
from kvorum.core.keep.permit import Thing
from kvorum.core.recovery import Finisher, Log, Pending
from kvorum.storage import Storages
from kvorum.storage.claims import Claim, RecordClaimant, VolumeNeeded


class PartialDisk(msgspec.Struct, frozen=True, kw_only=True):
    """A disk's copy. Its first ``done`` bytes are durable. Without ``kept``, the volume may be missing."""

    volume: str
    size: int
    done: int = 0
    read: int = 0
    """Takes the place of ``done`` if the copy goes file by file: the bytes of files that are applied."""

    @property
    def kept(self) -> int:
        """The number of bytes that need no second copy."""
        return self.done + self.read


class PartialCopy(msgspec.Struct, frozen=True, kw_only=True):
    """The record of an import. Later versions must be able to read it, so only add fields."""

    source: str
    vmid: int
    stamps: dict[str, str]
    """The state of all the source's disks, by slot. A change of one makes all copies worthless."""
    disks: dict[str, PartialDisk] = {}

    @property
    def remedy(self) -> str:
        return f"import it again to continue, or run: qm imports discard {shlex.quote(self.source)}"


class PartialCopyClaims(RecordClaimant[PartialCopy]):
    """The claims of interrupted imports."""

    label = "import"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, PartialCopy)

    def claims_of(self, record: PartialCopy) -> Iterator[Claim]:
        for disk in record.disks.values():
            yield Claim(
                name=disk.volume, type=self.label, holder=record.source, remedy=record.remedy,
                reason=f"it is a part of the import of '{record.source}'",
            )  # fmt: skip


class PartialCopies:
    """This node's records of imports, one for each source."""

    def __init__(self, storages: Storages, directory: Path) -> None:
        self._storages = storages
        self._intents = IntentLog(directory, PartialCopy)
        self._held: set[str] = set()
        self.finisher = Finisher(
            "interrupted imports",
            self._remove_empty,
            lambda: self._intents.pending(_describe),
            self._intents.needs_recovery,
        )

    def check_free(self, source: str) -> None:
        """Raise ``GuestError`` if a task is working on this source."""
        if source in self._held:
            raise GuestError(f"'{source}' is being imported already; wait for that task, or stop it")

    @contextlib.contextmanager
    def holding(self, source: str) -> Iterator[Intent[PartialCopy]]:
        """Yield a source's record, which nobody else touches meanwhile. Raises ``GuestError``."""
        self.check_free(source)
        self._held.add(source)
        try:
            with self._intents.operation(hashlib.sha256(source.encode()).hexdigest()[:32]) as intent:
                yield intent
        finally:
            self._held.remove(source)

    async def interrupted(self) -> list[PartialCopy]:
        """Returns the imports that can be continued."""
        records = await asyncio.to_thread(self._intents.unfinished)
        return [record for _, record in records if not isinstance(record, str)]

    async def remove_disk(self, source: str, disk: PartialDisk, log_line: Callable[[str], None]) -> None:
        """Remove one copy, unless somebody has given it to a VM. Raises ``StorageError``."""
        volume = VolumeId.parse(disk.volume)
        if all(entry.id != volume.storage for entry in self._storages.config().entries):
            return
        permit = rules.scratch([Thing.of_volume(volume)])
        try:
            if await self._storages.volumes.remove(volume, permit, releasing=source):
                log_line(f"removed the incomplete copy '{volume}'")
        except VolumeNeeded as error:
            if not error.is_kept:
                raise
            log_line(f"keeping '{volume}', because {error.reasons}")

    async def discard(self, intent: Intent[PartialCopy], log_line: Callable[[str], None]) -> None:
        """Remove a held record and its copies. Raises ``KvorumError``."""
        if (record := await asyncio.to_thread(intent.read)) is not None:
            for disk in record.disks.values():
                await self.remove_disk(record.source, disk, log_line)
            await durable.in_thread(intent.remove)

    async def _remove_empty(self, log: Log | None) -> None:
        """Remove the imports that have nothing to continue from. The others wait for their user."""
        for record in await self.interrupted():
            if record.source not in self._held and not has_data(record):
                try:
                    with self.holding(record.source) as intent:
                        await self.discard(intent, log.line if log else lambda text: None)
                except (KvorumError, OSError):
                    self._intents.needs_recovery.set()


def has_data(record: PartialCopy) -> bool:
    return any(disk.kept for disk in record.disks.values())


def _describe(record: PartialCopy) -> list[Pending]:
    waits = has_data(record)
    text = f"the import of '{record.source}' was not completed{f'; {record.remedy}' if waits else ''}"
    volumes = [disk.volume for disk in record.disks.values()] or [""]
    return [Pending(text, volume=volume, automatic=not waits) for volume in volumes]
