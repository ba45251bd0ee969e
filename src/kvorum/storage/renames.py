"""Renames a guest's volumes, so that a disk can have the same name on every node.

    if not (obstacle := await renames.make_room(name, stamp, may_move)):   # never overwrites a volume
        await renames.rename(volume, name)

A rename has three steps: it is recorded, the storage renames the volume, and the features that list the
volume update their records. After an error or a power cut, the rename is completed, never undone.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.core.intents import IntentLog, read_all
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.core.recovery import Pending, Urgency
from kvorum.storage import names
from kvorum.storage.claims import Claim, RecordClaimant, Strength
from kvorum.storage.errors import StorageError
from kvorum.storage.kind import StorageKind
from kvorum.storage.model import Stamp
from kvorum.storage.roles.clones import linked_clones
from kvorum.storage.storages import Storages


class Rename(msgspec.Struct, frozen=True, kw_only=True):
    """The record of one rename. It is stored on disk, so fields may only be added."""

    vmid: int
    old: str
    new: str


async def stamp_of(kind: StorageKind, volume: VolumeId) -> Stamp | None:
    """Returns a volume's stamp, or ``None`` if it is missing or its kind of storage can't be shared."""
    if not kind.capabilities.files or all(setting.key != "shared" for setting in kind.settings):
        return None
    try:
        status = await kind.access(os.stat, kind.path(volume))
    except OSError:
        return None
    return Stamp(inode=status.st_ino, changed_s=int(status.st_mtime))


class RenameClaims(RecordClaimant[Rename]):
    """The claims on both names of a volume whose rename is not complete."""

    label = "rename"

    def __init__(self, folder: Path) -> None:
        super().__init__(folder, Rename)

    def claims_of(self, record: Rename) -> Iterator[Claim]:
        for name in (record.old, record.new):
            yield Claim(
                name=name, type=self.label, holder=record.new, reason=_describe(record).text,
                remedy="run 'qm disk cleanup' first", strength=Strength.USES,
            )  # fmt: skip

    def reserved_names(self) -> Mapping[VolumeId, str]:
        records = (record for _, record in read_all(self._folder, Rename) if isinstance(record, Rename))
        return {
            VolumeId.parse(name): _describe(record).text
            for record in records
            for name in (record.old, record.new)
        }


class Renames:
    """Renames volumes on this node. All methods raise ``StorageError``."""

    def __init__(self, storages: Storages, folder: Path) -> None:
        self._storages = storages
        self._intents = IntentLog(folder, Rename)
        self._turns = KeyedLocks[int]()
        finisher = self._intents.finisher(
            "renames of volumes", lambda record: self.finish(record.vmid), _describe, Urgency.BEFORE_REQUESTS
        )
        self.finisher = replace(finisher, needs_quorum=False)

    async def make_room(self, name: VolumeId, stamp: Stamp | None, may_move: Callable[[Claim], bool]) -> str:
        """Free a name, by moving its volume aside if it has one. Returns why that is impossible, or "".

        ``stamp`` is of the disk that wants the name, on the disk's earlier node. The volume is moved only if
        ``may_move`` accepts a claim of each of its holders.
        """
        kind, vmid = self._storages.of(name), _owner(name)
        await self.finish(vmid)
        if not await kind.exists(name):
            await self._storages.volumes.forget_lost(name)
            return ""
        if stamp is not None and (own := await stamp_of(kind, name)) is not None and own.is_of(stamp):
            return f"both nodes seem to use the same directory for storage '{name.storage}'"
        claims = (await self._storages.volumes.claims([name]))[name]
        agreeing = {claim.holder for claim in claims if may_move(claim)}
        for claim in claims:
            if claim.strength is Strength.USES or claim.holder not in agreeing:
                return f"'{name}' exists, and {claim.reason}"
        if await linked_clones(kind, name):
            return f"'{name}' exists, and linked clones need it"
        await self.rename(name, self._storages.volumes.aside(name))
        return ""

    async def rename(self, old: VolumeId, new: VolumeId) -> None:
        """Give a volume that nobody has open a free name on its storage."""
        record, kind = Rename(vmid=_owner(old), old=str(old), new=str(new)), self._storages.of(old)
        await self.finish(record.vmid)
        async with self._turns[record.vmid]:
            if await kind.exists(new):
                raise StorageError(f"'{new}' already exists, so '{old}' keeps its name")
            await self._storages.volumes.check_rename(old)
            try:
                with self._intents.operation() as intent:
                    await durable.in_thread(intent.write, record)
                    await self._complete(record)
                    await durable.in_thread(intent.remove)
            except OSError as error:
                raise _record_error(record, error) from error

    @contextlib.asynccontextmanager
    async def paused(self, vmid: int) -> AsyncIterator[None]:
        """Wait for a running rename of a guest's volume, and begin no other while the block runs."""
        async with self._turns[vmid]:
            yield

    async def finish(self, vmid: int) -> None:
        """Complete the interrupted rename of a guest's volume, if there is one."""
        async with self._turns[vmid]:
            for intent, record in await asyncio.to_thread(self._intents.unfinished):
                if isinstance(record, Rename) and record.vmid == vmid:
                    try:
                        await self._complete(record)
                        await durable.in_thread(intent.remove)
                    except OSError as error:
                        raise _record_error(record, error) from error

    async def _complete(self, record: Rename) -> None:
        old, new = VolumeId.parse(record.old), VolumeId.parse(record.new)
        kind = self._storages.of(old)
        if await kind.exists(old) == await kind.exists(new):
            return  # somebody has removed the volume, or has taken its new name
        await self._storages.volumes.rename(old, record.vmid, names.rest(new), is_committed=True)


def _owner(volume: VolumeId) -> int:
    if (vmid := names.owner(volume)) is None:
        raise StorageError(f"'{volume}' is not the disk of a VM, so it can't be renamed")
    return vmid


def _describe(record: Rename) -> Pending:
    return Pending(f"the rename of '{record.old}' to '{record.new}' is not complete", record.vmid, record.old)


def _record_error(record: Rename, error: OSError) -> StorageError:
    return StorageError(
        f"can't record the rename of '{record.old}' in '{error.filename}': {error.strerror}; check that disk"
    )
