"""The methods with which a node sends one of its backups to the node that restores it."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Annotated

from pydantic import Field

from kvorum.api.declaration import Context, NodeName, NodeOnly, OnBehalf, Parameters, Vmid, Where, method
from kvorum.backup.errors import BackupError
from kvorum.backup.restore.remote import PATH, Examined, Exports
from kvorum.backup.worker import client
from kvorum.backup.worker.jobs import Content
from kvorum.core import plain_text
from kvorum.guests.container.inside import backups
from kvorum.guests.operations.restoring import RestoreOptions, identity_of_backup, locate_archive
from kvorum.guests.qemu.transport.serving import Endpoint
from kvorum.storage import Storages
from kvorum.storage.kinds.restic.repository import Snapshot
from kvorum.storage.kinds.restic.storage import ResticStorage

ExportId = Annotated[str, Field(pattern=r"^[0-9a-f]{12}$", description="The id that the reader has chosen.")]


class _Archive(OnBehalf):
    archive: str = Field(description="The volume id of the backup, or the path of its file.")


class ExamineParameters(_Archive):
    vmid: Vmid = Field(description="The id that the restored guest gets.")


class OpenParameters(_Archive):
    id: ExportId


class ExportPath(Parameters):
    node: NodeName
    id: ExportId


@method("GET", PATH, permission=NodeOnly(), where=Where.NODE, protected=True)
async def examine(ctx: Context, p: ExamineParameters) -> Examined:
    """Read the configuration in a backup's file, if the user may read that backup."""
    file = await _file(ctx, p)
    if isinstance(file, Snapshot):
        content = await client.inspect_backup(file)
    elif backups.is_tar(file.name):
        saved = await backups.read_saved(file)
        texts = {backups.CONFIG: saved.config, backups.FIREWALL: saved.firewall}
        configs = {name: plain_text.readable(text) for name, text in texts.items()}
        size_bytes = (await asyncio.to_thread(file.stat)).st_size
        content = Content(configs=configs, devices={}, created=0, file_bytes=size_bytes)
    else:
        content = await client.inspect_backup(str(file))
    identity = await identity_of_backup(p.context(ctx), RestoreOptions(p.vmid, p.archive))
    return Examined(content=content, identity=identity, has_pieces=isinstance(file, Snapshot))


@method("POST", f"{PATH}/{{id}}", permission=NodeOnly(), where=Where.NODE, protected=True)
async def open_export(ctx: Context, p: OpenParameters) -> Endpoint:
    """Export a backup's file over NBD, if the user may read that backup."""
    return await ctx.service(Exports).open(p.id, await _file(ctx, p))


@method("POST", f"{PATH}/{{id}}/renew", permission=NodeOnly(), where=Where.NODE, protected=True)
async def renew_export(ctx: Context, p: ExportPath) -> None:
    """Keep the export of a backup's file open for two more minutes."""
    ctx.service(Exports).renew(p.id)


@method("DELETE", f"{PATH}/{{id}}", permission=NodeOnly(), where=Where.NODE, protected=True)
async def close_export(ctx: Context, p: ExportPath) -> None:
    """End the export of a backup's file."""
    await ctx.service(Exports).close(p.id)


async def _file(ctx: Context, p: _Archive) -> Path | Snapshot:
    found = await locate_archive(p.context(ctx), p.archive)
    if not isinstance(found, Path) and isinstance(kind := ctx.service(Storages).of(found), ResticStorage):
        return await kind.snapshot_of(found)
    if not isinstance(found, Path):
        raise BackupError(
            f"node '{p.node}' can't send '{found}', which is on a backup server; make storage "
            f"'{found.storage}' available on the other node, or restore the backup on node '{p.node}'"
        )
    return found
