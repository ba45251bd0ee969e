"""Keeps the records of the changes of this node's guests.

Tracking only saves work, so its failure fails nothing: the disk loses its bases. The methods raise
``GuestError`` only if an outdated record can't be removed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import shutil
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.keyed_locks import KeyedLocks
from kvorum.guests.qemu import block_nodes, dirty_bitmaps
from kvorum.guests.qemu.dirty_bitmaps import PERIOD
from kvorum.guests.qemu.disk_host import DiskHost
from kvorum.guests.qemu.tracking import at_rest
from kvorum.guests.qemu.tracking.record import MAX_SAMPLES, REPLICATION, Changes, Reading, Record, Track
from kvorum.storage import Storages
from kvorum.storage.blocks.block_set import BlockSet

log = logging.getLogger(__name__)

STORAGE_S = 30.0
CLOSING_S = 5.0
"""How long a guest's end waits for its storage, which may be the cause of that end."""
FOLDER = "changes"
"""The tracker's folder in a node's state folder."""
RECORD = "record.json"
_FAILURES = (KvorumError, OSError, ValueError)

Volumes = Mapping[str, str]
"""The volume of each disk, by key."""


class Tracker:
    """Each guest has a folder with its record."""

    def __init__(self, storages: Storages, folder: Path) -> None:
        self._storages = storages
        self._folder = folder
        self._records: dict[int, Record] = {}
        self._locks = KeyedLocks[int]()
        self._foreign_writes = Counter[int]()

    async def record(self, vmid: int) -> Record:
        """Returns a guest's record as it was last saved."""
        if vmid not in self._records:
            self._records.setdefault(
                vmid, await asyncio.to_thread(read_record, self._folder / str(vmid) / RECORD)
            )
        return self._records[vmid]

    async def edit(self, vmid: int, change: Callable[[Record], Record], host: DiskHost | None = None) -> None:
        """Change a guest's record. The guest's ``host`` then loses the bitmaps that nothing needs."""
        async with self._locks[vmid]:
            await self._save(vmid, change(await self.record(vmid)), host)

    async def void(self, vmid: int) -> None:
        """Give up all bases, before something writes to the disks untracked."""
        await self.edit(vmid, lambda record: replace(record, disks={}))

    async def begin_anew(self, vmid: int, base: str = "", volumes: Volumes | None = None) -> None:
        """Forget a guest. If it gets other closed ``volumes``, their present content becomes ``base``."""
        disks = {}
        for key, volume in volumes.items() if base and volumes else ():
            with _logging_failure(vmid, key):
                disks[key] = await at_rest.stamped(
                    self._storages, Track(volume=volume, since={base: Changes()})
                )
        await self.edit(vmid, lambda _: Record(disks=disks, origin=base))

    # The ends of QEMU

    async def before_opening(self, vmid: int) -> None:
        """Check a stopped guest's disks, which are about to be written to."""
        async with self._locks[vmid]:
            await self._settle(vmid, reads_devices=True)

    async def opened(self, vmid: int, volumes: Volumes, host: DiskHost | None) -> None:
        """Follow the ``volumes`` that ``host`` has just opened. Those that it lacks lose their bases."""
        async with self._locks[vmid]:
            record, drives = await self.record(vmid), host.drives if host is not None else {}
            disks = {key: each for key, each in record.disks.items() if each.volume not in volumes.values()}
            for key, track in record.disks.items():
                if host is not None and track.stamp and track.volume == drives.get(key):
                    with _logging_failure(vmid, key):
                        disks[key] = await self._begin_period(host, key, track)
            await self._save(vmid, replace(record, disks=disks), host)

    async def attached(self, host: DiskHost) -> None:
        """Go on with a QEMU that an earlier daemon has started."""
        record = await self.record(host.vmid)
        if any(track.period for track in record.disks.values()):
            with contextlib.suppress(GuestError):
                await host.keep_bitmaps()

    async def closed(self, vmid: int, last: Mapping[str, BlockSet]) -> None:
        """Note that QEMU has ended. ``last`` is the result of ``read_periods``, or empty after a crash."""
        with contextlib.suppress(TimeoutError, GuestError):  # the next use finds a crash
            async with asyncio.timeout(CLOSING_S), self._locks[vmid]:
                record = await self.record(vmid)
                disks = dict(record.disks)
                for key, track in record.disks.items():
                    if track.period in last:
                        with contextlib.suppress(*_FAILURES):
                            disks[key] = await at_rest.stamped(
                                self._storages, track.written(last[track.period])
                            )
                await self._save(vmid, replace(record, disks=disks))

    # Running guests

    async def _begin_period(self, host: DiskHost, key: str, track: Track) -> Track:
        """Returns the track with a new dirty bitmap. The caller adds what the old one has."""
        node, period = await _node(host, key), PERIOD + secrets.token_hex(8)
        await host.keep_bitmaps()
        await host.monitor.execute(
            "transaction", {"actions": [dirty_bitmaps.adding(node["node-name"], period)]}
        )
        return replace(track, period=period, stamp="")

    async def _next_period(self, host: DiskHost, key: str, track: Track, adopt: str) -> Track:
        """Returns a track that has all writes up to now. ``adopt`` is a bitmap that may only be in QEMU."""
        bitmaps = dirty_bitmaps.recording(await _node(host, key))
        if track.period not in bitmaps:
            track = Track(volume=track.volume)
        elif not bitmaps[track.period] and adopt in track.since:
            return track
        after, node = await self._begin_period(host, key, track), await _node(host, key)
        if track.period:
            written = await dirty_bitmaps.read(host.monitor, node, track.period)
            after = await asyncio.to_thread(after.written, written)
        if adopt in bitmaps and adopt not in after.since:
            after = after.with_base(
                adopt, Changes((await dirty_bitmaps.read(host.monitor, node, adopt)).pack())
            )
        if track.is_replicated or adopt.startswith(REPLICATION):
            async with asyncio.timeout(STORAGE_S):
                after = replace(after, modified_ns=await at_rest.durable_time_ns(self._storages, after))
        return after

    async def note_times(self, vmid: int) -> None:
        """Note the times that a running guest's files have reached, so that an older file is noticed."""
        times = {}
        for track in (await self.record(vmid)).disks.values():
            if track.period and track.is_replicated:
                with contextlib.suppress(*_FAILURES):
                    times[track.period] = await at_rest.durable_time_ns(self._storages, track)

        def noted(track: Track) -> Track:
            return replace(track, modified_ns=times.get(track.period, track.modified_ns))

        await self.edit(vmid, lambda r: r.each(noted))

    # Stopped guests

    async def foreign_writes(self, vmid: int) -> int:
        """Check a stopped guest's disks. Returns how often this daemon has found a write by another tool."""
        async with self._locks[vmid]:
            await self._settle(vmid, may_postpone=True)
        return self._foreign_writes[vmid]

    async def settled(self, vmid: int) -> Record:
        """Returns a stopped guest's record, in which each track is true now."""
        async with self._locks[vmid]:
            return await self._settle(vmid)

    async def restamp(self, vmid: int) -> None:
        """Accept what an operation has done to the volumes since ``settled``. It has kept their content."""
        async with self._locks[vmid]:
            record = await self.record(vmid)
            await self._save(vmid, replace(record, disks=await self._stamped(vmid, record.disks)))

    @contextlib.asynccontextmanager
    async def rolling_back(
        self, vmid: int, base: str, volumes: Volumes
    ) -> AsyncIterator[dict[str, BlockSet]]:
        """Let the block return closed volumes to a base. Yields where each one may differ, if known."""
        tracks = {k: t for k, t in (await self.settled(vmid)).disks.items() if t.volume in volumes.values()}
        await self.edit(vmid, lambda record: record.only(lambda key, _: key not in tracks))
        known = {
            k: t.since[base] for k, t in tracks.items() if base in t.since and volumes.get(k) == t.volume
        }
        yield {key: each.blocks for key, each in known.items()}
        after = {k: tracks[k].written(each.blocks) for k, each in known.items()}
        after = await self._stamped(vmid, after)
        await self.edit(vmid, lambda record: replace(record, disks={**record.disks, **after}))

    async def _stamped(self, vmid: int, tracks: Mapping[str, Track]) -> dict[str, Track]:
        stamped = {}
        for key, track in tracks.items():
            with _logging_failure(vmid, key):
                async with asyncio.timeout(STORAGE_S):
                    stamped[key] = track if track.period else await at_rest.stamped(self._storages, track)
        return stamped

    async def _settle(self, vmid: int, *, reads_devices: bool = False, may_postpone: bool = False) -> Record:
        """``may_postpone`` leaves a track as it is if its storage fails, which may not be mounted yet."""
        record, disks = await self.record(vmid), {}
        for key, track in record.disks.items():
            try:
                async with asyncio.timeout(STORAGE_S):
                    after = await self._checked(track, reads_devices=reads_devices)
            except _FAILURES as error:
                log.info("guest %d: %s can't be checked for changes: %s", vmid, key, error)
                after = track if may_postpone else Track(volume=track.volume)
            if after is None:
                record = replace(record, doubt=f"{key} lacks data that it has had")
            disks[key] = after or Track(volume=track.volume)
            self._foreign_writes[vmid] += bool(track.stamp and not disks[key].stamp)
        await self._save(vmid, replace(record, disks=disks))
        return self._records[vmid]

    async def _checked(self, track: Track, *, reads_devices: bool) -> Track | None:
        """Returns the track of a closed volume, or ``None`` if a replicated one has gone back in time."""
        storages = self._storages
        if track.period:  # the stamp will show whether a last state has got data of its own since
            after = await at_rest.stamped(storages, track.crashed())
        elif not await at_rest.is_unwritten(storages, track):
            after = Track(volume=track.volume)
        elif reads_devices and not storages.of(VolumeId.parse(track.volume)).capabilities.files:
            after = track  # a device's stamp shows less than a file's
        else:
            return track
        return None if track.is_replicated and await at_rest.has_gone_back(storages, track) else after

    # Readers

    async def read(
        self, vmid: int, reading: Reading, volumes: Volumes, host: DiskHost | None
    ) -> dict[str, Changes]:
        """Begin a base, just before a point in time. Returns the known changes since the reader's last one.

        A running guest's QEMU then has these changes in the dirty bitmap ``reading.old``.
        """
        async with self._locks[vmid]:
            record = await (self._settle(vmid) if host is None else self.record(vmid))
            disks, changes = dict(record.disks), dict[str, Changes]()
            for key, volume in volumes.items():
                with _logging_failure(vmid, key):
                    if (track := await _track_of(host, key, volume, disks.get(key))) is None:
                        continue
                    if host is not None:
                        track = await self._with_bitmap(host, key, track, reading)
                    changes |= {key: track.since[reading.old]} if reading.old in track.since else {}
                    track = track.read(reading)
                    disks[key] = (
                        track if host or track.stamp else await at_rest.stamped(self._storages, track)
                    )
            await self._save(vmid, replace(record.read(reading), disks=disks), host)
            return changes

    async def _with_bitmap(self, host: DiskHost, key: str, track: Track, reading: Reading) -> Track:
        base = reading.old
        if reading.reader in track.lost and base in dirty_bitmaps.recording(node := await _node(host, key)):
            await host.monitor.execute("block-dirty-bitmap-remove", {"node": node["node-name"], "name": base})
        track, node = await self._next_period(host, key, track, base), await _node(host, key)
        if base in track.since and base not in dirty_bitmaps.recording(node):
            await dirty_bitmaps.load(host.monitor, node, base, track.since[base].blocks, track.period)
        return track

    async def add_samples(self, vmid: int, samples: Mapping[str, Mapping[int, str]]) -> None:
        """Note digests from the point in time that has followed the last ``read``."""

        def with_samples(key: str, track: Track) -> Track:
            found = [each for each in {**track.samples, **samples.get(key, {})}.items() if each[1]]
            return replace(track, samples=dict(found[-MAX_SAMPLES:]))

        await self.edit(vmid, lambda r: replace(r, disks={k: with_samples(k, t) for k, t in r.disks.items()}))

    async def before_snapshot(self, vmid: int, name: str) -> None:
        """Begin the base for a rollback to a snapshot."""
        await self.edit(vmid, lambda record: record.each(lambda track: track.with_snapshot(name)))

    # Files

    async def _save(self, vmid: int, record: Record, host: DiskHost | None = None) -> None:
        """Store a record, and only then remove the bitmaps that it no longer needs."""
        if (record := record.tidied()) == (before := await self.record(vmid)):
            return
        folder, self._records[vmid] = self._folder / str(vmid), record
        try:
            await durable.in_thread(write_record, folder, record)
        except OSError as error:
            self._records[vmid] = before
            raise GuestError(f"can't write to '{folder}': {error.strerror}; check that disk") from error
        if host is not None:
            with contextlib.suppress(GuestError):  # the next save tries again
                await _remove_leftovers(host, record)


@contextlib.contextmanager
def _logging_failure(vmid: int, key: str) -> Iterator[None]:
    try:
        yield
    except _FAILURES as error:
        log.warning("guest %d: the changes of %s can't be tracked: %s", vmid, key, str(error) or "no answer")


async def _node(host: DiskHost, key: str) -> dirty_bitmaps.Node:
    nodes = await block_nodes.query_nodes(host.monitor)
    return nodes[block_nodes.disk_node(nodes, key)]


async def _track_of(host: DiskHost | None, key: str, volume: str, track: Track | None) -> Track | None:
    """Returns the track of the volume that a reader gets, or ``None`` if that volume is unknown.

    After an edit by hand, the configuration names another ``volume`` than the one that QEMU writes to.
    """
    if (
        host is not None
        and track is not None
        and track.period in dirty_bitmaps.recording(await _node(host, key))
    ):
        return track
    if host is not None and host.drives.get(key) != volume:
        return None
    return track if track is not None and track.volume == volume else Track(volume=volume)


async def _remove_leftovers(host: DiskHost, record: Record) -> None:
    current = {track.period for track in record.disks.values()}
    for name, node in (await block_nodes.query_nodes(host.monitor)).items():
        if name.startswith(dirty_bitmaps.CARRIER):  # a cancellation or a daemon's death has left it
            await host.monitor.execute("blockdev-del", {"node-name": name})
        for bitmap in dirty_bitmaps.recording(node).keys() - current:
            if bitmap.startswith(PERIOD):
                await host.monitor.execute("block-dirty-bitmap-remove", {"node": name, "name": bitmap})


def read_record(path: Path) -> Record:
    """Returns a stored record. A damaged one knows nothing. This call blocks."""
    try:
        record = msgspec.json.decode(path.read_bytes(), type=Record)
        for track in record.disks.values():
            for changes in track.since.values():
                BlockSet.unpack(changes.packed)
    except (OSError, ValueError, msgspec.MsgspecError):
        return Record()
    return record


def write_record(folder: Path, record: Record) -> None:
    """Store a record, or else none, as on a full disk. This call blocks."""
    if record == Record():
        durable.remove(folder / RECORD)
        shutil.rmtree(folder, ignore_errors=True)
        return
    try:
        durable.write(folder / RECORD, msgspec.json.encode(record))
    except OSError:
        durable.remove(folder / RECORD)
