"""Keeps archives on each kind of storage for backups. They are no volumes, so no list of backups has them.

**Names, tags and groups are stored formats.**
"""

from __future__ import annotations

import calendar
import contextlib
import re
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NamedTuple, final

import msgspec

from kvorum.backup.pbs import formats
from kvorum.backup.pbs.session import Session
from kvorum.core import durable
from kvorum.core.ids import VolumeId
from kvorum.core.keep import backups
from kvorum.core.keep import rules as keep_rules
from kvorum.core.keep.permit import NOTHING, Permit, Thing
from kvorum.storage import StorageError, StorageKind
from kvorum.storage.host.own_thread import in_own_thread
from kvorum.storage.kinds.pbs.catalog import MANIFEST, Row
from kvorum.storage.kinds.pbs.server import Action, Client, Server
from kvorum.storage.kinds.pbs.storage import PbsStorage
from kvorum.storage.kinds.restic.failures import ListingIncomplete, RepositoryLocked
from kvorum.storage.kinds.restic.repository import LOCK_WAIT_S
from kvorum.storage.kinds.restic.storage import ResticStorage

Reader = Callable[[], Awaitable[bytes]]
MAX_BYTES = 60 << 20
_PART_BYTES = 8 << 20
_TIME = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"settings-([0-9a-f]{8})-([A-Za-z0-9-]{1,63})-(2[0-9]{7}T[0-9]{6}Z)")
_TAG = "kvorum-settings"


class Name(NamedTuple):
    """Identifies an archive. Names sort from old to new."""

    time: int
    node: str
    """The node that has written it."""
    key: str
    """The id of its key, which tells the clusters on one storage apart."""

    @property
    def series(self) -> str:
        """The name without the time. Retention looks at one series."""
        return f"settings-{self.key}-{self.node}"

    def __str__(self) -> str:
        return f"{self.series}-{time.strftime(_TIME, time.gmtime(self.time))}"


def names_in(texts: Iterable[str]) -> list[Name]:
    """Returns the names of archives among these texts, the newest first."""
    names = set()
    for match in filter(None, map(_NAME.fullmatch, texts)):
        with contextlib.suppress(ValueError):
            names.add(Name(calendar.timegm(time.strptime(match[3], _TIME)), match[2], match[1]))
    return sorted(names, reverse=True)


def expired(
    new: Name, others: Iterable[Name], rules: backups.Rules, rescue: int, jobs: Iterable[backups.Rules] = ()
) -> Permit:
    """Permits the older archives of a new one's series that no rules, no job and no rescue keep."""
    times = {str(name): name.time for name in (new, *others) if name.series == new.series and name <= new}
    return backups.of_settings(times, rules, time.time(), rescue, jobs)


class Shelf(ABC):
    """The archives on one storage. The methods raise ``StorageError``."""

    @abstractmethod
    async def prepare(self) -> None:
        """Make the storage ready for its first archive."""

    @abstractmethod
    async def names(self) -> list[Name]:
        """Returns the archives, the newest first."""

    @abstractmethod
    def readers(self, name: Name) -> AsyncIterator[Reader]:
        """Yields a function for each archive with this name, which returns that archive unchecked."""

    @abstractmethod
    async def write(self, name: Name, data: bytes) -> None:
        """Add an archive. An interruption leaves none."""

    @final
    async def remove(self, names: Sequence[Name], permit: Permit) -> None:
        """Remove archives, unless the storage is append-only."""
        permit.check(*map(Thing.of_volume, names))
        await self._remove(names, permit)

    @abstractmethod
    async def _remove(self, names: Sequence[Name], permit: Permit) -> None:
        """Implements ``remove``."""


def shelf_of(kind: StorageKind) -> Shelf:
    """Returns the archives of a storage for backups."""
    if isinstance(kind, ResticStorage):
        return _Repository(kind)
    return _Datastore(kind.server) if isinstance(kind, PbsStorage) else _Folder(kind)


class _Folder(Shelf):
    def __init__(self, kind: StorageKind) -> None:
        self._kind, self._folder = kind, kind.file(VolumeId(kind.id, "backup/settings"))

    async def prepare(self) -> None:
        await self._kind.activate()

    async def names(self) -> list[Name]:
        return names_in(await self._access(partial(_file_names, self._folder)))

    async def readers(self, name: Name) -> AsyncIterator[Reader]:
        yield partial(self._access, partial(_file_content, self._folder / str(name)))

    async def write(self, name: Name, data: bytes) -> None:
        await self._access(partial(durable.write, self._folder / str(name), data))

    async def _remove(self, names: Sequence[Name], permit: Permit) -> None:
        for name in names:
            await self._access(partial(durable.remove, self._folder / str(name)))

    async def _access[T](self, function: Callable[[], T]) -> T:
        try:
            return await self._kind.access(function)
        except OSError as error:
            raise StorageError(f"storage '{self._kind.id}': {error.strerror}: '{self._folder}'") from None


def _file_names(folder: Path) -> list[str]:
    return [path.name for path in folder.iterdir() if path.is_file()] if folder.is_dir() else []


def _file_content(path: Path) -> bytes:
    with path.open("rb") as file:
        return file.read(MAX_BYTES)


class _SnapshotRow(msgspec.Struct):
    """A row of ``restic snapshots --json``, without its time, which an intruder could make unreadable."""

    id: str
    tags: tuple[str, ...] = ()


@dataclass(frozen=True)
class _Repository(Shelf):
    """Each archive is a snapshot with one file, and has its name as a tag.

    Even on an append-only server, an intruder can add further snapshots with that tag.
    """

    kind: ResticStorage

    async def prepare(self) -> None:
        await self.kind.catalog(create=True)

    async def names(self) -> list[Name]:
        return names_in(tag for row in await self._rows() for tag in row.tags)

    async def readers(self, name: Name) -> AsyncIterator[Reader]:
        for row in await self._rows():
            if str(name) in row.tags:
                yield partial(self._dump, row.id)

    async def write(self, name: Name, data: bytes) -> None:
        await self.kind.add_file(_TAG, f"{_TAG},{name}", data.decode(), LOCK_WAIT_S)

    async def _remove(self, names: Sequence[Name], permit: Permit) -> None:
        if self.kind.keeps_all:
            return
        rows, ids, parts = await self._rows(), list[str](), NOTHING
        for name in names:
            found = [row.id for row in rows if str(name) in row.tags]
            parts |= keep_rules.parts_of(permit, Thing.of_volume(name), self.kind.things(found))
            ids += found
        if ids:
            with contextlib.suppress(RepositoryLocked, ListingIncomplete):  # a later job removes them
                await self.kind.forget(ids, parts)

    async def _dump(self, snapshot: str) -> bytes:
        return (await self._run("dump", snapshot, f"/{_TAG}")).encode(errors="replace")

    async def _rows(self) -> list[_SnapshotRow]:
        text = await self._run("snapshots", "--json", "--tag", _TAG)
        try:
            return msgspec.json.decode(text, type=list[_SnapshotRow] | None) or []
        except msgspec.MsgspecError:
            raise StorageError(f"storage '{self.kind.id}': restic's list of snapshots is invalid") from None

    async def _run(self, *arguments: str) -> str:
        return await in_own_thread(partial(self.kind.repository.run, "--no-lock", *arguments))


class _Datastore(Shelf):
    """Each series is a group of the type ``host``, and each archive a snapshot of blobs."""

    def __init__(self, server: Server) -> None:
        self._server, self._client = server, Client(server)

    async def prepare(self) -> None:
        return

    async def names(self) -> list[Name]:
        return names_in(await self._rows())

    async def readers(self, name: Name) -> AsyncIterator[Reader]:
        yield partial(in_own_thread, partial(self._download, name))

    async def write(self, name: Name, data: bytes) -> None:
        await in_own_thread(partial(self._upload, name, data))

    async def _remove(self, names: Sequence[Name], permit: Permit) -> None:
        rows = await self._rows()
        for name in names:
            if str(name) in rows and not rows[str(name)].protected:
                action = Action(f"remove '{name}'", "Datastore.Prune")
                await in_own_thread(
                    partial(self._client.in_datastore, "DELETE", "snapshots", _Host(name).values, action)
                )

    async def _rows(self) -> dict[str, Row]:
        group, action = {"backup-type": "host"}, Action(f"list datastore '{self._server.datastore}'")
        rows: list[Row] = await in_own_thread(
            partial(self._client.in_datastore, "GET", "snapshots", group, action, list[Row])
        )
        return {
            f"{row.backup_id}-{time.strftime(_TIME, time.gmtime(row.backup_time))}": row
            for row in rows
            if row.backup_type == "host" and MANIFEST in row.file_names and 0 < row.backup_time < 1 << 35
        }

    def _upload(self, name: Name, data: bytes) -> None:
        starts = enumerate(range(0, len(data), _PART_BYTES))
        blobs = {f"settings-{n}.blob": formats.encode_blob(data[at : at + _PART_BYTES]) for n, at in starts}
        files = [formats.blob_file(*each) for each in blobs.items()]
        manifest = formats.Manifest(
            backup_type="host", backup_id=name.series, backup_time=name.time, files=files
        )
        with Session(self._client, _Snapshot(self._server, _Host(name)), writing=True) as session:
            for file, blob in {**blobs, MANIFEST: formats.encode_manifest(manifest, None)}.items():
                session.wait(session.upload("/blob", {"file-name": file}, blob))
            session.wait(session.command("POST", "/finish", {}))

    def _download(self, name: Name) -> bytes:
        with Session(self._client, _Snapshot(self._server, _Host(name)), writing=False) as session:
            try:
                manifest = formats.decode_manifest(session.get("/download", {"file-name": MANIFEST})).manifest
                return b"".join(
                    formats.decode_blob(session.get("/download", {"file-name": file.filename}), _PART_BYTES)
                    for file in manifest.files[: MAX_BYTES // _PART_BYTES + 1]
                )
            except formats.Invalid:
                raise StorageError(f"'{name}' is damaged") from None


@dataclass(frozen=True)
class _Host:
    name: Name

    def __str__(self) -> str:
        return str(self.name)

    @property
    def values(self) -> dict[str, object]:
        return {"backup-type": "host", "backup-id": self.name.series, "backup-time": self.name.time}


@dataclass(frozen=True)
class _Snapshot:
    server: Server
    name: _Host
