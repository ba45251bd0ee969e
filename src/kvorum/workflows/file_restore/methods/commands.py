"""Defines the methods behind ``extract`` and ``files``. They take a source and a path as users write them."""

from __future__ import annotations

import asyncio
import re
from pathlib import Path

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    Encoded,
    NodeName,
    Parameters,
    Peers,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.core.errors import HandledBy, KvorumError, ParameterError
from kvorum.core.task_lines import result
from kvorum.guests.container.inside.backups import is_tar
from kvorum.guests.model.registry import Registry
from kvorum.guests.operations.container.restore import open_backup
from kvorum.storage import Storages
from kvorum.storage.prune import is_of_container
from kvorum.workflows.file_restore import extraction, sources
from kvorum.workflows.file_restore.methods.browsing import FileRow, rows_of
from kvorum.workflows.file_restore.reader.protocol import MAX_PATH_BYTES
from kvorum.workflows.file_restore.sessions import Sessions
from kvorum.workflows.timeline import reader as timeline

_OPEN_S = 280.0
"""A little less than a command waits for an answer."""


class _Source(Parameters):
    archive: str = Field(
        description="A guest's VMID for its newest backup, VMID:ID for an entry of its timeline, "
        "or a backup's volume ID or file."
    )


class ListParameters(_Source):
    path: str = Field("/", description="The path of a folder in the guest.")


class ExtractParameters(_Source):
    node: NodeName
    path: str = Field(description="The path of a file or a folder in the guest.")
    folder: str = Field(
        pattern=r"^/[^\x00]*$", description="A new folder on the node. The copy goes to FOLDER/files/PATH."
    )


@method("GET", "/kvorum/file-restore/list", permission=RootOnly(), protected=True,
        commands=(Command("qm files", "archive", "path", output="files"),
                  Command("pct files", "archive", "path", output="files")))  # fmt: skip
async def list_folder(ctx: Context, p: ListParameters) -> Encoded[list[FileRow]]:
    """List a folder in a backup, a snapshot or a replica."""
    path = bytes(guest_path(p.path))
    node, name, _ = await _locate(ctx, p.archive)
    if node != ctx.store.node:
        raise HandledBy(node)
    source = await sources.find(ctx, name, "archive")
    entries = await ctx.service(Sessions).entries(source, path, _OPEN_S, ctx.warnings)
    return await asyncio.to_thread(rows_of, path, entries)


@method("POST", "/kvorum/nodes/{node}/extract-files", permission=RootOnly(), where=Where.NODE,
        protected=True, task=True,
        commands=(Command("qm extract", "archive", "path", "folder"),
                  Command("pct extract", "archive", "path", "folder")))  # fmt: skip
async def extract_files(ctx: Context, p: ExtractParameters) -> Work:
    """Copy a file or a folder from a backup, a snapshot or a replica into a new folder on the node."""
    path, backup = guest_path(p.path), None
    node, name, entry_id = await _locate(ctx, p.archive)
    volume = name.volume or ""
    if node == ctx.store.node:
        if is_tar(volume) or is_of_container(volume) or (volume.startswith("/") and ".vma" not in volume):
            backup = await open_backup(ctx, volume, "archive")
        else:
            await sources.find(ctx, name, "archive")

    async def run(log: TaskLog) -> None:
        if entry_id:
            log.line(f"reading {name.vmid}:{entry_id} on node '{node}'")
        async with extraction.new_target(Path(p.folder)) as files:
            if backup is None:
                await extraction.from_source(ctx.service(Peers), node, name, path, files, log)
            else:
                with ctx.service(Storages).volumes.backup_readers.reading(volume, is_busy=True):
                    await extraction.from_container_backup(backup, path, files, log)
        log.line(result(f"extracted '{p.path}' to '{files.joinpath(*path.parts[1:])}'"))

    return Work("vzextract", "", run)


def guest_path(text: str) -> Path:
    """Returns the path in a source for a path of Linux, or of Windows' drive C. Raises ``ParameterError``."""
    path = text[2:].replace("\\", "/") if text[:2].upper() == "C:" else text
    if not path.startswith("/") or "\0" in path or len(path) > MAX_PATH_BYTES:
        raise ParameterError({"path": f"{text[:80]!r} is no full path; write one like /etc/hosts"})
    if ".." in path.split("/"):
        raise ParameterError({"path": f"'{text}' has a part that is '..'; write it without"})
    return Path("/", path.lstrip("/"))


async def _locate(ctx: Context, text: str) -> tuple[str, sources.Name, str]:
    """Returns the node that reads a source, the source, and its id if it was found in a timeline.

    A storage's name never begins with a digit.
    """
    if not (match := re.fullmatch(r"([0-9]{1,9})(?::(.+))?", text)):
        return ctx.store.node, sources.Name(text), ""
    vmid = int(match[1])
    if match[2]:
        entry = await timeline.find(ctx, vmid, match[2])
        if entry.copy and "files" not in entry.actions:
            raise KvorumError(
                f"the replica '{entry.id}' is in sync and keeps changing; choose an earlier replica"
            )
    else:
        entries = (await timeline.read(ctx, vmid)).entries
        if not (backups := [each for each in entries if each.kind == "backup" and not each.earlier]):
            type = Registry(ctx.store).type_of(vmid)
            remedy = f"write {vmid}:ID, with an id from '{type.timeline(vmid)}'"
            if not entries:
                remedy = "check the VMID, and that the backup's storage is online"
            raise KvorumError(f"no backup of {type.label(vmid)} was found; {remedy}")
        entry = backups[0]
    place, copy = entry.places[0], entry.copy["copy"] if entry.copy else None
    return place.node, sources.Name(place.volid, vmid, entry.snapshot, copy), entry.id
