"""Defines what a node stores about the changes of a guest's disks. Does no I/O."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Set
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from kvorum.storage.blocks.block_set import BlockSet

REPLICATION = "replication-"
"""The prefix of the readers that are replication jobs."""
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

    @property
    def blocks(self) -> BlockSet:
        """The blocks. Raises ``ValueError`` for a damaged record."""
        return BlockSet.unpack(self.packed)


class Track(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The changes of one disk. It has either a ``period`` or a ``stamp``."""

    volume: str
    since: Mapping[str, Changes] = {}
    """The changes since each base, the oldest base first."""
    lost: tuple[str, ...] = ()
    """The readers that have lost their bases, and have not read the disk since."""
    period: str = ""
    """The name of the dirty bitmap that has all later writes."""
    stamp: str = ""
    """The volume's ``write_stamp``."""
    modified_ns: int = 0
    """A time of modification that the volume's file has had on disk."""
    samples: Mapping[int, str] = {}
    """The digests of a few recently written blocks, by offset."""

    @property
    def readers(self) -> set[str]:
        """The replication jobs and the backups that read the disk."""
        return {*map(reader_of, self.since), *self.lost} - {SNAPSHOT}

    @property
    def is_replicated(self) -> bool:
        """Whether a replication job reads the disk."""
        return any(name.startswith(REPLICATION) for name in self.readers)

    def written(self, blocks: BlockSet) -> Track:
        """Returns the track after these blocks have changed."""
        if not blocks:
            return self
        since = {name: Changes((each.blocks | blocks).pack()) for name, each in self.since.items()}
        return replace(
            self, since=since, samples={at: d for at, d in self.samples.items() if at not in blocks}
        )

    def losing(self, readers: Set[str]) -> Track:
        """Returns the track of a disk that these readers must read in full."""
        after = self.keeping(lambda name: reader_of(name) not in readers)
        return replace(after, lost=tuple(sorted({*self.lost, *readers} - {SNAPSHOT})))

    def crashed(self) -> Track:
        """Returns the track of a disk whose last writes are unknown."""
        return replace(self.losing({*self.readers, SNAPSHOT}), samples={})

    def without_reader(self, reader: str, but: Collection[str] = ()) -> Track:
        """Returns the track that knows nothing of a reader, except for the bases ``but``."""
        after = self.keeping(lambda name: name in but or reader_of(name) != reader)
        return replace(after, lost=tuple(each for each in self.lost if each != reader))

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
        if reading.sends_nothing and old is None:  # only one side may have some writes
            return self.losing({reading.reader})
        after = self.without_reader(reading.reader, but=kept)
        return after.with_base(reading.new, Changes())

    def with_snapshot(self, name: str) -> Track:
        """Returns the track with a base for a snapshot that is about to be taken."""
        after = self.with_base(f"{SNAPSHOT}.{name}", Changes())
        oldest = after._bases_of(SNAPSHOT)[:-MAX_BASES]
        return after.keeping(lambda each: each not in oldest)

    def _bases_of(self, reader: str) -> list[str]:
        return [name for name in self.since if reader_of(name) == reader]

    def contradicts(self, found: Mapping[int, str]) -> bool:
        """Returns whether a closed volume with these digests at the samples' offsets has gone back in time.

        Before a crash, the guest may have rewritten any sample. They then count only if all are empty again
        (the digest ""), in more places than a deleted file would have.
        """
        if self.period:
            return len(found) >= _MIN_EMPTIED and not any(found.values())
        return found != self.samples


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The changes of one guest. It is stored, so fields may only be added."""

    disks: Mapping[str, Track] = {}
    known: Mapping[str, tuple[str, ...]] = {}
    """The latest points of each replication job that this node has made or built on."""
    doubt: str = ""
    """Why the disks may be older than their replicas, as a clause, until replication has taken note."""
    origin: str = ""
    """The base with which the disks have become the guest's in a migration."""

    def read(self, reading: Reading) -> Record:
        """Returns the record that knows a reading's points. An unknown base means that the node went back."""
        if not reading.reader.startswith(REPLICATION):
            return self
        known, doubt = self.known.get(reading.reader, ()), self.doubt
        if known and reading.base and reading.base not in known:
            doubt = "its node does not remember the newest replica"
        latest = (*(each for each in known if each != reading.base), reading.base, reading.point)
        return replace(self, known={**self.known, reading.reader: latest[-_MAX_KNOWN:]}, doubt=doubt)

    def without_reader(self, reader: str) -> Record:
        """Returns the record without a reader's bases."""
        disks = {key: track.without_reader(reader) for key, track in self.disks.items()}
        return replace(self, disks=disks, known={k: v for k, v in self.known.items() if k != reader})

    def each(self, change: Callable[[Track], Track]) -> Record:
        """Returns the record after a change of all its tracks."""
        return replace(self, disks={key: change(track) for key, track in self.disks.items()})

    def only(self, is_wanted: Callable[[str, str], bool]) -> Record:
        """Returns the record with some of its disks. ``is_wanted`` gets each key and volume."""
        return replace(self, disks={key: t for key, t in self.disks.items() if is_wanted(key, t.volume)})

    def differing(self, reader: str, blocks: Mapping[str, BlockSet]) -> Record:
        """Returns the record after a reader has found that these blocks have changed without a trace."""
        disks = dict(self.disks)
        for key in disks.keys() & blocks.keys():
            disks[key] = disks[key].written(blocks[key]).losing(disks[key].readers - {reader})
        return replace(self, disks=disks)

    def tidied(self) -> Record:
        """Returns the record without the disks that nobody reads."""
        return replace(self, disks={key: track for key, track in self.disks.items() if track.readers})


def reader_of(base: str) -> str:
    """Returns the reader to which a base belongs."""
    return base.rpartition(".")[0]  # a storage's name may have dots, unlike that of a point or a snapshot
