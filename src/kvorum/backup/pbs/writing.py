"""Backs up disks from NBD exports to a Proxmox Backup Server, and reads the backup back. Blocks.

A dirty bitmap is used only if the snapshot that the server offers as the previous one, in this very session,
has the label of the bitmap's point in time, and the same key as the new backup.
"""

from __future__ import annotations

import contextlib
import functools
import itertools
import re
import sqlite3
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass

import msgspec

from kvorum.backup.pbs import formats, reading
from kvorum.backup.pbs.formats import CONFIG_FILES, DISK_SUFFIX, File, Index, Invalid, Manifest
from kvorum.backup.pbs.reading import Scratch
from kvorum.backup.pbs.session import Request, Session
from kvorum.backup.pieces import PIECE_BYTES, due_pieces, overlapped_pieces, piece_size
from kvorum.backup.worker.archives import Pace, SendReport, Step, announce_search
from kvorum.backup.worker.jobs import Disk, Notice, Packed, Send
from kvorum.backup.worker.pieced import in_order
from kvorum.backup.worker.priority import yield_to_guests
from kvorum.storage.blocks.nbd import NbdClient
from kvorum.storage.kinds.pbs.catalog import MANIFEST, label_in, record_file
from kvorum.storage.kinds.pbs.keys import Key, Trust, short
from kvorum.storage.kinds.pbs.server import Client, Refused

ENTRIES_PER_REQUEST = 128
MAX_UNANSWERED = 8
MAX_THREADS = 3
"""Each thread that hashes and compresses holds several copies of a chunk, so this limits the memory."""
_UNCHANGED, _EMPTY, _READ = 0, 1, 2
_SORTED_DIGESTS = 32768
_ZEROS = bytes(PIECE_BYTES)
_LABEL_TEXT = b"The name of this file tells Kvorum which VM and which moment the backup is of.\n"


@dataclass(frozen=True, slots=True)
class _Plan:
    """What to do with a disk."""

    device: str
    client: NbdClient
    index: Index
    """The new index. For an incremental backup, it begins as the previous one."""
    reused_checksum: str
    """The checksum of the previous index, or "" if the whole disk is backed up."""
    actions: bytearray
    """One of ``_UNCHANGED``, ``_EMPTY`` and ``_READ`` for each chunk."""

    def runs(self, *actions: int) -> Iterator[tuple[int, int]]:
        """Yields the offset and the length of each series of chunks that have one of these actions."""
        for run in re.finditer(b"[%s]+" % bytes(actions), self.actions):
            offset = run.start() * PIECE_BYTES
            yield offset, min(run.end() * PIECE_BYTES, self.index.size) - offset

    def numbers(self, *actions: int) -> Iterator[int]:
        """Yields the numbers of the chunks that have one of these actions."""
        return (match.start() for match in re.finditer(b"[%s]" % bytes(actions), self.actions))


class _KnownChunks:
    """The digests that the server accepts without an upload. SQLite moves a long list to a scratch file."""

    def __init__(self, scratch: Scratch) -> None:
        self._database = scratch.enter_context(contextlib.closing(sqlite3.connect("")))
        self._database.executescript(
            "PRAGMA journal_mode = OFF; PRAGMA temp_store = FILE; PRAGMA cache_size = -4096;"
            "CREATE TABLE known (digest BLOB PRIMARY KEY) WITHOUT ROWID"
        )

    def add_all(self, index: Index) -> None:
        """Add the digests of an index. The chunk of zeros is left out, because it would be most of them."""
        zeros = formats.zero_digest(PIECE_BYTES, index.key)
        rows = ((digest,) for digest in index.digests() if digest != zeros)
        while batch := sorted(
            itertools.islice(rows, _SORTED_DIGESTS)
        ):  # sorting saves most reads of the file
            self._database.executemany("INSERT OR IGNORE INTO known VALUES (?)", batch)

    def add(self, digest: bytes) -> bool:
        """Add a digest, and return whether it is new."""
        return self._database.execute("INSERT OR IGNORE INTO known VALUES (?)", (digest,)).rowcount > 0


def send(job: Send, report: SendReport) -> Packed:
    """Back up the disks as a snapshot, and read it back to check it. Raises ``KvorumError``."""
    yield_to_guests(job.ionice)
    if job.key is not None:
        report(Notice(text=f"encrypting with the key {short(job.key.fingerprint)}"))
    client = Client(job.snapshot.server)
    with Scratch(job.snapshot.server) as scratch:
        with Session(client, job.snapshot, writing=True) as session:
            writer = _Writer(job, session, scratch, report)
            files = writer.write()
        _read_back(job, client, writer.plans, files, report)
    pace = writer.pace
    return Packed(total=pace.total, zero=pace.zero, file_bytes=writer.sent_bytes, reused=writer.reused_bytes)


class _Writer:
    """Writes one snapshot."""

    def __init__(self, job: Send, session: Session, scratch: Scratch, report: SendReport) -> None:
        self._job, self._session, self._scratch, self._report = job, session, scratch, report
        self._known = _KnownChunks(scratch)
        self._known_zeros: set[int] = set()
        self._unanswered = deque[Request]()
        self._previous, self._key_has_changed = self._previous_manifest()
        self.plans = [self._plan(disk) for disk in job.disks]
        self.pace = Pace(sum(plan.index.size for plan in self.plans), job.rate_bytes_s, report)
        self.sent_bytes = 0
        self.reused_bytes = sum(length for plan in self.plans for _, length in plan.runs(_UNCHANGED))
        self.pace.skip(zero=0, reused=self.reused_bytes)

    def write(self) -> list[File]:
        """Send everything, and complete the snapshot. Returns the files of its manifest."""
        job, name = self._job, self._job.snapshot.name
        file_names = CONFIG_FILES[name.type]
        files = [self._send_file(file_names[key], text.encode()) for key, text in job.configs.items()]
        files += map(self._send_disk, self.plans)
        files.append(self._send_file(job.label.file, _LABEL_TEXT))
        if job.made is not None:
            files.append(self._send_file(record_file(job.made), msgspec.json.encode(job.made)))
        if job.wrapped_key:  # a plain blob, which counts as encrypted
            files.append(self._send_blob(formats.WRAPPED_KEY, formats.encode_blob(job.wrapped_key)))
        manifest = Manifest(
            backup_type=name.type, backup_id=str(name.vmid), backup_time=name.time, files=files
        )
        self._send_blob(MANIFEST, formats.encode_manifest(manifest, job.key))
        self._session.wait(self._session.command("POST", "/finish", {}))
        return files

    def _previous_manifest(self) -> tuple[Manifest | None, bool]:
        """Returns the manifest to build on, and whether there is none because the encryption has changed."""
        try:
            received = formats.decode_manifest(self._session.get("/previous", {"archive-name": MANIFEST}))
        except (Refused, Invalid):
            return None, False
        if (key := self._job.key) is None:
            has_changed = any(file.is_encrypted for file in received.manifest.files)
        else:
            has_changed = not received.is_signed_by(key)
        return None if has_changed else received.manifest, has_changed

    def _previous_index(self, device: str) -> Index | None:
        entry = self._previous.file(device + DISK_SUFFIX) if self._previous else None
        if entry is None or entry.is_encrypted != (self._job.key is not None):
            return None
        try:
            values, key = {"archive-name": entry.filename}, self._job.key
            return reading.download_index(self._session, "/previous", values, entry, key, self._scratch)
        except (Refused, Invalid):
            return None

    def _reason_to_read_all(self, disk: Disk, size: int, previous: Index | None) -> str:
        """Returns why a disk's dirty bitmap can't be used, or ""."""
        label = label_in(file.filename for file in self._previous.files) if self._previous else None
        if self._key_has_changed:
            return "the previous backup's encryption is different"
        if previous is None:
            return "the server has no usable previous backup of it"
        if not disk.bitmap:
            return "its changes since the previous backup were not tracked"
        if label is None or label.point != self._job.base:
            return "the server's previous backup is not the one since which its changes were tracked"
        return "its size has changed" if previous.size != size else ""

    def _plan(self, disk: Disk) -> _Plan:
        client, previous = self._scratch.enter_context(disk.open()), self._previous_index(disk.device)
        size = client.size
        if reason := self._reason_to_read_all(disk, size, previous):
            self._report(Notice(text=f"{disk.export}: reading the whole disk, because {reason}"))
            announce_search(disk, 0.0, self._report)
            if previous is not None and self._job.trusts_chunks:
                self._known.add_all(previous)
            actions = overlapped_pieces(disk.data(client), size).translate(_table(_EMPTY, _READ))
            plan = _Plan(disk.device, client, Index(self._scratch.file(), size, self._job.key), "", actions)
        else:
            assert previous is not None
            with disk.open(disk.bitmap) as bitmap:
                changed = overlapped_pieces(bitmap.extents(), size)
            actions = due_pieces(changed, self._job.label.number).translate(_table(_UNCHANGED, _READ))
            plan = _Plan(disk.device, client, previous, previous.checksum(), actions)
            has_data = overlapped_pieces(disk.data(client, plan.runs(_READ)), size)
            for number in [number for number in plan.numbers(_READ) if not has_data[number]]:
                actions[number] = _EMPTY if previous.has_data(number) else _UNCHANGED
            text = f"{disk.export}: {changed.count(1)} of {len(changed)} chunks have changed"
            self._report(Notice(text=text))
        # QEMU saves a block's old data before the guest overwrites it, unless it knows that nobody needs it.
        for offset, length in plan.runs(_UNCHANGED, _EMPTY):
            client.forget(offset, length)
        return plan

    def _send_disk(self, plan: _Plan) -> File:
        session, index, name = self._session, plan.index, plan.device + DISK_SUFFIX
        values: dict[str, object] = {"archive-name": name, "size": index.size}
        if plan.reused_checksum:
            values["reuse-csum"] = plan.reused_checksum
        wid = session.server.decode(session.wait(session.command("POST", "/fixed_index", values)), int)
        entries, count = list[tuple[int, bytes]](), 0
        for entry in self._send_chunks(plan, wid):
            entries.append(entry)
            count += 1
            if len(entries) == ENTRIES_PER_REQUEST:
                self._append(index, wid, entries)
        self._append(index, wid, entries)
        checksum = index.checksum()
        values = {"wid": wid, "chunk-count": count, "size": index.size, "csum": checksum}
        session.wait(session.command("POST", "/fixed_close", values))
        return File(filename=name, size=index.size, csum=checksum, crypt_mode=formats.crypt_mode(index.key))

    def _send_chunks(self, plan: _Plan, wid: int) -> Iterator[tuple[int, bytes]]:
        """Upload the chunks that the server lacks. Yields the number and the digest of each new entry."""
        size, key, threads = plan.index.size, plan.index.key, min(self._job.threads, MAX_THREADS)
        digest_of, blob_of = functools.partial(_digest, key), functools.partial(_blob, key)

        def read(number: int) -> tuple[int, bytes]:
            offset, length = number * PIECE_BYTES, piece_size(size, number)
            data = plan.client.read(offset, length)
            plan.client.forget(offset, length)
            return number, data

        def new_chunks() -> Iterator[tuple[int, bytes, bytes]]:
            """Yields each chunk's number and digest, and its data unless the server has it."""
            for (number, data), digest in in_order(digest_of, map(read, plan.numbers(_READ)), 1):
                is_zero = digest == formats.zero_digest(len(data), key)
                self.pace.step(len(data), len(data) if is_zero else 0)
                is_same = bool(plan.reused_checksum) and plan.index.digest(number) == digest
                yield number, digest, data if not is_same and self._known.add(digest) else b""

        for (number, digest, data), blob in in_order(blob_of, new_chunks(), max(1, threads - 1)):
            if data:
                self._upload(wid, digest, len(data), blob)
            yield number, digest
        for number in plan.numbers(_EMPTY):
            digest = formats.zero_digest(length := piece_size(size, number), key)
            if length not in self._known_zeros:
                self._known_zeros.add(length)
                if self._known.add(digest):
                    self._upload(wid, digest, length, formats.encode_blob(bytes(length), key))
            self.pace.step(length, length)
            yield number, digest

    def _upload(self, wid: int, digest: bytes, size: int, blob: bytes) -> None:
        self._await_answers(MAX_UNANSWERED - 1)
        values = {"wid": wid, "digest": digest.hex(), "size": size}
        self._unanswered.append(self._session.upload("/fixed_chunk", values, blob))
        self.sent_bytes += len(blob)

    def _await_answers(self, left: int = 0) -> None:
        while len(self._unanswered) > left:
            self._session.wait(self._unanswered.popleft())

    def _append(self, index: Index, wid: int, entries: list[tuple[int, bytes]]) -> None:
        """Move entries into the index, here and on the server. It must have stored their chunks first."""
        if not entries:
            return
        self._await_answers()
        values = {
            "wid": wid,
            "digest-list": [digest.hex() for _, digest in entries],
            "offset-list": [number * PIECE_BYTES for number, _ in entries],
        }
        self._session.wait(self._session.command("PUT", "/fixed_index", values))
        index.put(entries)
        entries.clear()

    def _send_file(self, name: str, data: bytes) -> File:
        return self._send_blob(name, formats.encode_blob(data, self._job.key))

    def _send_blob(self, name: str, blob: bytes) -> File:
        self._session.wait(self._session.upload("/blob", {"file-name": name}, blob))
        return formats.blob_file(name, blob, formats.crypt_mode(self._job.key))


def _table(if_clear: int, if_set: int) -> bytes:
    return bytes.maketrans(b"\0\1", bytes((if_clear, if_set)))


def _digest(key: Key | None, chunk: tuple[int, bytes]) -> bytes:
    data = chunk[1]
    return formats.zero_digest(len(data), key) if _ZEROS.startswith(data) else formats.chunk_digest(data, key)


def _blob(key: Key | None, chunk: tuple[int, bytes, bytes]) -> bytes:
    return formats.encode_blob(chunk[2], key) if chunk[2] else b""


def _read_back(job: Send, client: Client, plans: list[_Plan], files: list[File], report: SendReport) -> None:
    """Check the digests of all chunks that came from the disks."""

    def chunks() -> Iterator[tuple[str, int]]:
        for plan in plans:
            for number in plan.numbers(_READ):
                if plan.index.has_data(number):
                    yield plan.device, number

    keys = () if job.key is None else (job.key,)
    snapshot = msgspec.structs.replace(job.snapshot, trust=Trust(keys, must_be_signed=bool(keys)))
    with reading.opened(snapshot, client) as backup:
        size = sum(piece_size(backup.sizes.get(device, 0), number) for device, number in chunks())
        step = Step(f"reading {size >> 20} MiB back from the backup server", size, report)
        with backup.reading(f"'{MANIFEST}'"):
            if backup.manifest.files != files:
                raise Invalid("it differs from what was written")
        backup.configs()
        for _, length in in_order(lambda chunk: len(backup.read_piece(*chunk)), chunks()):
            step.advance(length)
