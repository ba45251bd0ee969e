"""Defines the API methods that list and download the files in backups, snapshots and copies."""

from __future__ import annotations

import asyncio
import base64
import contextlib
from collections.abc import AsyncIterator
from dataclasses import replace
from functools import partial
from typing import Annotated, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.access.files import user_cfg
from kvorum.api.declaration import (
    ROOT,
    Boolean,
    Context,
    Encoded,
    Identity,
    LoggedIn,
    NodeName,
    NodeOnly,
    Parameters,
    RootOnly,
    StorageName,
    Streamed,
    TaskLog,
    Vmid,
    Where,
    Work,
    method,
)
from kvorum.core.errors import ParameterError
from kvorum.node.setup.packages import Packages
from kvorum.node.updates.service import Updates
from kvorum.storage import StorageError
from kvorum.workflows.file_restore import sources
from kvorum.workflows.file_restore.extraction import TRANSFERS, Piece
from kvorum.workflows.file_restore.reader.protocol import MAX_PATH_BYTES, Entry, EntryType, Form, shown
from kvorum.workflows.file_restore.reader.tree import joined, parts_of
from kvorum.workflows.file_restore.readers import PACKAGE
from kvorum.workflows.file_restore.sessions import Sessions, Transfer

_OWN = "/kvorum/nodes/{node}/file-restore"
_OF_STORAGE = "/nodes/{node}/storage/{storage}/file-restore"
POLL_S = 20.0
"""How long a caller that asks again waits for a source to open."""
PATIENT_S = 1800.0
Tar = Annotated[Boolean, Field(description="Send a folder as a tar.zst archive, instead of a zip archive.")]


class OnNode(Parameters):
    node: NodeName


class _InSource(OnNode):
    filepath: str = Field(max_length=2 * MAX_PATH_BYTES, description="'/', or a path in Base64.")

    def path(self) -> bytes:
        try:
            path = b"/" if self.filepath == "/" else base64.b64decode(self.filepath, validate=True)
        except ValueError:
            raise ParameterError(
                {"filepath": "this is not Base64; give '/', or a row's 'filepath'"}
            ) from None
        parts = parts_of(path)
        if b".." in parts or b"\0" in path or len(path) > MAX_PATH_BYTES:
            raise ParameterError({"filepath": "the path is too long, or has '..' or a zero byte; correct it"})
        return joined(parts[1:] if parts[:1] == (b"root.pxar.didx",) else parts)  # a container in Proxmox VE


class BackupPath(_InSource):
    storage: StorageName
    volume: str = Field(description="The backup's volume ID, or its name on the storage.")

    def source(self) -> sources.Name:
        name = self.volume.removeprefix(f"{self.storage}:")
        if not name.startswith("backup/"):
            raise ParameterError({"volume": f"'{self.volume}' is no backup on storage '{self.storage}'"})
        return sources.Name(f"{self.storage}:{name}")


class BackupDownload(BackupPath):
    tar: Tar = False


class SourcePath(_InSource):
    volume: str | None = Field(None, description="The volume ID of a backup.")
    vmid: Vmid | None = Field(None, description="The guest that 'snapshot' or 'copy' belongs to.")
    snapshot: str | None = Field(None, description="The name of a snapshot.")
    copy_id: str | None = Field(None, alias="copy", description="The ID of a replica.")

    def source(self) -> sources.Name:
        return sources.Name(self.volume, self.vmid, self.snapshot, self.copy_id)


class SourceDownload(SourcePath):
    tar: Tar = False


class TransferPath(OnNode):
    id: str = Field(pattern=r"^[0-9a-f]{16}$", description="The transfer's ID.")


class FileRow(TypedDict):
    """An entry of a folder. ``type`` is f (file), d (folder), l (link) or v (disk or partition)."""

    filepath: str
    text: str
    type: EntryType
    leaf: bool
    size: NotRequired[int]
    mtime: NotRequired[int]


@method("GET", f"{_OF_STORAGE}/list", permission=LoggedIn(), where=Where.NODE, protected=True)
async def list_backup(ctx: Context, p: BackupPath) -> Encoded[list[FileRow]]:
    """List a folder in a backup.
    This needs VM.Backup on the guest and Datastore.AllocateSpace on the storage, or Datastore.Allocate.
    """
    return await _list(ctx, p, PATIENT_S)


@method("GET", f"{_OF_STORAGE}/download", permission=LoggedIn(), where=Where.NODE, protected=True)
async def download_from_backup(ctx: Context, p: BackupDownload) -> Streamed:
    """Download a file or a folder from a backup. This needs the same rights as the list."""
    return await _download(ctx, p)


@method("GET", f"{_OWN}/list", permission=LoggedIn(), where=Where.NODE, protected=True)
async def list_files(ctx: Context, p: SourcePath) -> Encoded[list[FileRow]]:
    """List a folder in a backup, a snapshot or a replica on this node.
    This needs VM.Backup on the guest, and Datastore.AllocateSpace on the source's storages.
    After an error with the code 'files-opening', ask again.
    """
    return await _list(ctx, p, POLL_S)


@method("GET", f"{_OWN}/download", permission=LoggedIn(), where=Where.NODE, protected=True)
async def download_files(ctx: Context, p: SourceDownload) -> Streamed:
    """Download a file or a folder from a backup, a snapshot or a replica on this node.
    This needs the same rights as the list.
    """
    return await _download(ctx, p)


@method("POST", f"{_OWN}/install", permission=RootOnly(), where=Where.NODE, protected=True, task=True)
async def install(ctx: Context, p: OnNode) -> Work:
    """Install libguestfs, with which a node reads single files of VMs."""

    async def run(log: TaskLog) -> None:
        await ctx.service(Packages).install_named([PACKAGE], ctx.service(Updates).proxy(), log)

    return Work("installreader", "", run)


@method("POST", TRANSFERS, permission=NodeOnly(), where=Where.NODE, protected=True)
async def begin_transfer(ctx: Context, p: SourcePath) -> Transfer:
    """Begin to send a file or a folder as a tar stream to the node on which root extracts it."""
    source = await sources.find(replace(ctx, identity=Identity(ROOT)), p.source())
    return await ctx.service(Sessions).begin(source, p.path(), "tar", POLL_S)


@method("POST", f"{TRANSFERS}/{{id}}", permission=NodeOnly(), where=Where.NODE, protected=True)
async def read_transfer(ctx: Context, p: TransferPath) -> Piece:
    """Get the next piece of a transfer."""
    answer = await ctx.service(Sessions).read(p.id)
    return Piece(base64.b64encode(answer.data).decode(), answer.is_last, answer.warnings)


@method("DELETE", f"{TRANSFERS}/{{id}}", permission=NodeOnly(), where=Where.NODE, protected=True)
async def end_transfer(ctx: Context, p: TransferPath) -> None:
    """End a transfer."""
    ctx.service(Sessions).end(p.id)


async def _list(ctx: Context, p: BackupPath | SourcePath, wait_s: float) -> Encoded[list[FileRow]]:
    path, source = p.path(), await sources.find(ctx, p.source())
    entries = await ctx.service(Sessions).entries(source, path, wait_s)
    return await asyncio.to_thread(rows_of, path, entries)


def rows_of(folder: bytes, entries: list[Entry]) -> Encoded[list[FileRow]]:
    return Encoded.each(_row(folder, each) for each in entries)


def _row(folder: bytes, entry: Entry) -> FileRow:
    filepath = base64.b64encode(folder.rstrip(b"/") + b"/" + entry.name).decode()
    row = FileRow(filepath=filepath, text=shown(entry.name), type=entry.type, leaf=not entry.is_folder)
    if entry.type == "f":
        row["size"] = entry.size
    if entry.type != "v":
        row["mtime"] = entry.mtime
    return row


async def _download(ctx: Context, p: BackupDownload | SourceDownload) -> Streamed:
    form: Form = "tar.zst" if p.tar else "zip"
    checked = ctx.store.read(user_cfg.FILE)
    path, source = p.path(), await sources.find(ctx, p.source())
    sessions = ctx.service(Sessions)
    transfer = await sessions.begin(source, path, form, PATIENT_S)

    async def pieces() -> AsyncIterator[bytes]:
        while not (answer := await sessions.read(transfer.id)).is_last:
            yield answer.data
        yield answer.data

    async def check_rights() -> None:
        nonlocal checked
        if (present := ctx.store.read(user_cfg.FILE)) != checked:  # a check may list a whole storage
            with contextlib.suppress(StorageError):  # the next call tries again
                await source.require_rights()
                checked = present

    name = shown(path.rpartition(b"/")[2]) or "files"
    name = f"{name}.{form}" if transfer.size is None else name
    return Streamed(name, transfer.size, pieces(), partial(sessions.end, transfer.id), check_rights)
