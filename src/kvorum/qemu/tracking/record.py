"""Defines what a node stores about the changes of a guest's disks. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from kvorum.blocks.block_set import BlockSet

REPLICATION = "replication-"
"""The prefix of the readers whose disks get a write-intent log."""
SNAPSHOT = "snapshot"
"""The reader whose bases are the guest's snapshots."""
MAX_BASES = 16
"""How many earlier restore points of a job, and how many snapshots, are bases. Each slows a save down."""
MAX_SAMPLES = 16
_MAX_KNOWN, _MIN_EMPTIED = 64, 4


class Reading(NamedTuple):
    """Says that a reader has the disks as of the point ``base``, and now reads them as of ``point``."""

    reader: str
    base: str
    point: str
    history: int = 1
    """How many of the reader's points stay bases, up to and including ``base``."""
    sends_nothing: bool = False
    """Whether the reader takes its copy for equal, as a synchronous replica is after an orderly stop."""

    @property
    def old(self) -> str:
        """The name of the base, and of its dirty bitmap."""
        return f"{self.reader}.{self.base}"

    @property
    def new(self) -> str:
        """The name of the new base."""
        return f"{self.reader}.{self.point}"


class Changes(msgspec.Struct, frozen=True, omit_defaults=True):
    """The blocks that may have changed since a base."""

    packed: str = ""
    is_estimate: bool = False
    """Whether most of them may be unchanged, so that a comparison pays."""

    @property
    def blocks(self) -> BlockSet:
        """The blocks. Raises ``ValueError`` for a damaged record."""
        return BlockSet.unpack(self.packed)


class Track(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The changes of one disk. It has either a ``period`` or a ``stamp``."""

    volume: str
    since: Mapping[str, Changes] = {}
    """The changes since each base, the oldest base first."""
    period: str = ""
    """The name of the dirty bitmap that has all later writes."""
    log: str = ""
    """The id of the write-intent log that has all later writes, together with any newer log."""
    stamp: str = ""
    """The volume's ``write_stamp``."""
    modified_ns: int = 0
    """A time of modification that the volume's file has had on disk."""
    samples: Mapping[int, str] = {}
    """The digests of a few recently written blocks, by offset."""

    @property
    def is_replicated(self) -> bool:
        """Whether a replication job reads the disk."""
        return any(name.startswith(REPLICATION) for name in self.since)

    def written(self, blocks: BlockSet, *, is_estimate: bool = False) -> Track:
        """Returns the track after these blocks have changed."""
        if not (blocks or is_estimate):
            return self
        since = {
            name: Changes((each.blocks | blocks).pack(), each.is_estimate or is_estimate)
            for name, each in self.since.items()
        }
        return replace(
            self, since=since, samples={at: d for at, d in self.samples.items() if at not in blocks}
        )

    def crashed(self, logged: BlockSet) -> Track:
        """Returns the track of a disk whose last writes only the log knows.

        Backups lose their bases. QEMU doesn't tell if it gives a log up, and only replicas are verified.
        """
        return self.keeping(lambda name: name.startswith((REPLICATION, SNAPSHOT))).written(
            logged, is_estimate=True
        )

    def keeping(self, is_wanted: Callable[[str], bool]) -> Track:
        """Returns the track with only some of its bases."""
        return replace(self, since={name: each for name, each in self.since.items() if is_wanted(name)})

    def with_base(self, name: str, changes: Changes) -> Track:
        """Returns the track with a newest base."""
        return replace(self, since={**self.keeping(lambda each: each != name).since, name: changes})

    def read(self, reading: Reading) -> Track:
        """Returns the track with the reader's new base, and without those of its failed or expired points."""
        own, old = self._bases_of(reading.reader), self.since.get(reading.old)
        kept = own[: own.index(reading.old) + 1][-min(reading.history, MAX_BASES) :] if old else []
        after = self.keeping(lambda name: name in kept or name not in own)
        if reading.sends_nothing and (old is None or old.is_estimate):  # only one side may have some writes
            return after if old is None else after.with_base(reading.new, old)
        return after.with_base(reading.new, Changes())

    def with_snapshot(self, name: str) -> Track:
        """Returns the track with a base for a snapshot that is about to be taken."""
        after = self.with_base(f"{SNAPSHOT}.{name}", Changes())
        oldest = after._bases_of(SNAPSHOT)[:-MAX_BASES]
        return after.keeping(lambda each: each not in oldest)

    def _bases_of(self, reader: str) -> list[str]:
        return [name for name in self.since if name.startswith(f"{reader}.")]

    def contradicts(self, found: Mapping[int, str], rewritten: BlockSet | None) -> bool:
        """Returns whether a volume with these digests at the samples' offsets has gone back in time.

        ``rewritten`` has the blocks that the guest may have written since, or is ``None`` for all. These
        count only if all of their samples are empty again (the digest ""), in more places than a deleted
        file would have.
        """
        unsure = [at for at in self.samples if rewritten is None or at in rewritten]
        has_changed = any(found[at] != digest for at, digest in self.samples.items() if at not in unsure)
        emptied = [at for at in unsure if not found[at]]
        return has_changed or len(emptied) == len(unsure) >= _MIN_EMPTIED


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The changes of one guest. It is stored, so fields may only be added."""

    disks: Mapping[str, Track] = {}
    known: Mapping[str, tuple[str, ...]] = {}
    """The latest points of each replication job that this node has made or built on."""
    doubt: str = ""
    """Why the disks may be older than their replicas, as a clause, until replication has taken note."""
    origin: str = ""
    """The base with which the disks have become the guest's, in a failover or a migration."""

    def read(self, reading: Reading) -> Record:
        """Returns the record that knows a reading's points. An unknown base means that the node went back."""
        if not reading.reader.startswith(REPLICATION):
            return self
        known, doubt = self.known.get(reading.reader, ()), self.doubt
        if known and reading.base and reading.base not in known:
            doubt = "its node does not remember the replica's newest restore point"
        latest = (*(each for each in known if each != reading.base), reading.base, reading.point)
        return replace(self, known={**self.known, reading.reader: latest[-_MAX_KNOWN:]}, doubt=doubt)

    def without_reader(self, reader: str) -> Record:
        """Returns the record without a reader's bases."""
        disks = {k: t.keeping(lambda name: not name.startswith(f"{reader}.")) for k, t in self.disks.items()}
        return replace(self, disks=disks, known={k: v for k, v in self.known.items() if k != reader})

    def only(self, is_wanted: Callable[[str, str], bool]) -> Record:
        """Returns the record with some of its disks. ``is_wanted`` gets each key and volume."""
        return replace(self, disks={key: t for key, t in self.disks.items() if is_wanted(key, t.volume)})

    def suspecting(self, blocks: Mapping[str, BlockSet]) -> Record:
        """Returns the record in which these blocks of each disk may have changed without a trace."""
        found = {k: t.written(blocks[k], is_estimate=True) for k, t in self.disks.items() if k in blocks}
        return replace(self, disks={**self.disks, **found})

    def tidied(self) -> Record:
        """Returns the record without the disks that nobody reads."""
        wanted = {k: t for k, t in self.disks.items() if any(not n.startswith(SNAPSHOT) for n in t.since)}
        return replace(self, disks=wanted)
