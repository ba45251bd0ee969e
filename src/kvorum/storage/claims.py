"""Defines claims: the reasons why a disk must not be removed.

Claims are not stored. Each feature that needs disks has a ``Claimant``, which derives its claims from the
feature's own records. ``Volumes`` asks all claimants before it removes a disk.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, IntEnum, auto
from pathlib import Path
from typing import ClassVar

import msgspec

from kvorum.core.error_codes import ErrorCode
from kvorum.core.ids import VolumeId
from kvorum.core.intents import read_all
from kvorum.core.ranked import Ranked
from kvorum.storage.errors import StorageError

_NAME = re.compile(r"(?<![\w.-])(?=([A-Za-z][\w.-]*:[\w.-][\w./-]*))|(?<![\w./-])(/[\w./-]+)")
_MAX_NAMED = 3
FOREIGN_SNAPSHOT = "foreign-snapshot"
"""The type of the claim on a disk with another program's snapshots, which would be lost with the disk."""


class Strength(Enum):
    """How a claim affects the removal of its disk."""

    KEEPS = "keeps"
    """The holder is responsible for the disk, so a clean-up leaves the disk to it. Root can insist."""
    USES = "uses"
    """The holder is using the disk, so a clean-up tries again later. Not even root can insist."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """One reason why a disk must not be removed."""

    name: str
    """The disk's volume id or path, as the holder has written it."""
    type: str
    """The type of the claim, such as ``replica``."""
    holder: str
    """Identifies the holder among those of its type. A holder passes this to release its own claim."""
    reason: str
    """A clause that names the holder, such as "VM 100 has it as scsi0"."""
    remedy: str = ""
    """A clause that says how to end the claim."""
    strength: Strength = Strength.KEEPS
    elsewhere: bool = False
    """Whether the holder is on another node. The claim then counts only for a shared storage."""
    may_make_way: Callable[[], bool] = field(default=lambda: False, compare=False, repr=False)
    """Returns whether the holder may let go once an operation of the disk's guest begins."""

    def is_configuration_of(self, vmid: int | None) -> bool:
        """Returns whether the holder is a part of this guest's configuration."""
        return f"/{vmid}.conf[" in self.holder


class VolumeNeeded(StorageError):
    """A disk was not removed, because somebody still needs it."""

    def __init__(self, volume: VolumeId, claims: Sequence[Claim]) -> None:
        self.claims = tuple(claims)
        self.reasons = " and ".join(dict.fromkeys(claim.reason for claim in claims[:_MAX_NAMED]))
        if len(claims) > _MAX_NAMED:
            self.reasons += f" (and for {len(claims) - _MAX_NAMED} more reasons)"
        remedy = next((f"; {claim.remedy}" for claim in claims if claim.remedy), "")
        super().__init__(f"'{volume}' can't be removed, because {self.reasons}{remedy}")
        self.because(ErrorCode.VOLUME_NEEDED, volume=str(volume))

    @property
    def is_kept(self) -> bool:
        """Whether another holder is responsible for the disk, so that the caller need not try again."""
        return any(claim.strength is Strength.KEEPS for claim in self.claims)


class Claimant(ABC):
    """A feature that needs disks."""

    label: ClassVar[str]
    """The ``Claim.type`` of this feature's claims."""

    @abstractmethod
    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        """Returns the feature's claims. Accesses no storage.

        To save time, the method may skip a text that contains none of the ``hints``. Without hints, it
        skips none.
        """

    def frozen(self, volume: VolumeId) -> str:
        """Returns a clause that says why nobody may write or remove a volume, or "". Does no I/O."""
        return ""

    def frozen_storage(self, storage: str) -> str:
        """Returns a clause that says why nobody may remove a storage, or "". Does no I/O."""
        return ""

    def waiting_for(self, volume: VolumeId) -> Iterable[Claim]:
        """Returns claims that must not come to mean a new volume. The caller compares their names with it."""
        return ()

    def remembered(self) -> Iterable[Claim]:
        """Returns claims on volumes that may be lost. A new disk then gets another name. This call blocks."""
        return ()

    def reserved_names(self) -> Mapping[VolumeId, str]:
        """Returns the ids that no new volume may get, each with the reason. This call blocks."""
        return {}

    async def follow_rename(self, old: VolumeId, new: VolumeId) -> None:
        """Have the feature's records follow a volume. This may be repeated. Raises ``KvorumError``."""
        return

    async def inherit(self, volume: VolumeId) -> None:
        """Note that a volume would have been removed, if this feature alone had not claimed it."""
        return


class RecordClaimant[T](Claimant):
    """A feature that lists its disks in record files on this node (``core.intents``).

    A record that can't be read claims every volume that its text names.
    """

    def __init__(self, folder: Path, record_type: type[T]) -> None:
        self._folder = folder
        self._record_type = record_type
        # msgspec 0.22 analyses a type at its first use, and crashes the process if another thread uses the
        # type meanwhile. Records are read in threads, so their type is analysed now.
        msgspec.json.Decoder(record_type)

    @abstractmethod
    def claims_of(self, record: T) -> Iterable[Claim]:
        """Returns the claims of one record. Does no I/O."""

    async def claims(self, hints: Collection[str]) -> Iterable[Claim]:
        return await asyncio.to_thread(lambda: list(self._read()))

    def _read(self) -> Iterator[Claim]:
        for intent, record in read_all(self._folder, self._record_type):
            if isinstance(record, str):
                yield from claims_of_damaged(intent.path, self.label)
            else:
                yield from self.claims_of(record)


def claims_of_damaged(path: Path, type: str) -> Iterator[Claim]:
    """Yields a claim on every volume that the text of an unreadable record names. This call blocks."""
    with contextlib.suppress(OSError):
        for name in names_in(path.read_text(errors="replace")):
            yield Claim(
                name=name,
                type=type,
                holder=str(path),
                reason=f"the damaged record '{path}' names it",
                remedy="repair or remove that file first",
            )


class Holder(IntEnum):
    """What holds a claimant's disks. A disk passes from a higher rank to a lower one.

    ``Volumes`` asks the highest rank first, and so can't miss a disk that is being handed over.
    """

    CONFIGURATION = auto()
    COPY = auto()
    """The record of a replica or of a kept state. Its promotion hands the disks to the configuration."""
    OPERATION = auto()
    """The record of an operation that is under way. It hands its disks to a copy or to the configuration."""
    FORMER = auto()
    """A file of an earlier release, of another cluster or of Proxmox VE. Its migration hands the disks on."""


class Claimants(Ranked[Holder, Claimant]):
    """The claimants of a daemon: ``base.get(Claimants).add(Holder.OPERATION, claimant)``."""


def frozen(claimants: Iterable[Claimant], volume: VolumeId) -> str:
    """Returns the first claimant's reason why a volume must stay as it is, or ""."""
    return next(filter(None, (claimant.frozen(volume) for claimant in claimants)), "")


def names_in(text: str) -> frozenset[str]:
    """Returns everything in ``text`` that looks like a volume id or an absolute path.

    This scanner knows no syntax, so that a broken configuration still protects its disks.
    """
    return frozenset(match[1] or match[2] for match in _NAME.finditer(text))
