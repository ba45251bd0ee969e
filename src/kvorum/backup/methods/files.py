"""Defines the API method that takes single files from a container's backup."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

from pydantic import Field

from kvorum.backup.errors import BackupError
from kvorum.container import inside
from kvorum.core.errors import ParameterError
from kvorum.core.task_lines import result
from kvorum.guests.container_config import ContainerConfig, Mount
from kvorum.interface import Command, Context, NodeName, Parameters, RootOnly, TaskLog, Where, Work, method
from kvorum.operations.container.restore import open_backup

FILES = "files"
"""The backup decides the mode of the folder that it is unpacked into. So a private folder is above that."""


class ExtractFilesParameters(Parameters):
    node: NodeName
    archive: str = Field(description="The volume ID of a container's backup, or the path of its file.")
    path: str = Field(pattern=r"^/[^\x00]*$", description="The path of a file or a folder in the container.")
    folder: str = Field(
        pattern=r"^/[^\x00]*$", description="A new folder on the node. The copy goes to FOLDER/files/PATH."
    )


@method("POST", "/kvorum/nodes/{node}/extract-files", permission=RootOnly(), where=Where.NODE,
        protected=True, task=True,
        commands=(Command("pct extract", "archive", "path", "folder"),))  # fmt: skip
async def extract_files(ctx: Context, p: ExtractFilesParameters) -> Work:
    """Copy a file or a folder from a container's backup into a new folder on the node."""
    parts = [part for part in p.path.split("/") if part not in ("", ".")]
    if ".." in parts:
        raise ParameterError({"path": f"'{p.path}' has a part that is '..'; write it without"})
    backup, files = await open_backup(ctx, p.archive, "archive"), Path(p.folder, FILES)

    async def run(log: TaskLog) -> None:
        await asyncio.to_thread(_make, files)
        for mount in _left_out(ContainerConfig.parse(0, backup.saved.config), Path("/", *parts)):
            log.warn(f"the backup lacks the files of the {mount.source.value} {mount.key} ('{mount.path}')")
        try:
            selection = inside.Selection(only="/".join([".", *parts]))
            await backup.unpack(inside.Tree(inside.Volume(files)), log, selection)
        except BaseException:
            await asyncio.shield(asyncio.to_thread(_remove_if_empty, files))
            raise
        log.line(result(f"extracted '{p.path}' to '{files.joinpath(*parts)}'"))

    return Work("vzextract", "", run)


def _left_out(config: ContainerConfig, path: Path) -> list[Mount]:
    """Returns the mount points that hold ``path`` or lie below it, and whose files are in no backup."""
    mounts = sorted(config.mounts.values(), key=lambda mount: mount.path)
    above = [mount for mount in mounts if path.is_relative_to(mount.path)]
    below = [mount for mount in mounts if path in Path(mount.path).parents]
    return [mount for mount in (*above[-1:], *below) if not mount.backup]


def _make(files: Path) -> None:
    try:
        files.parent.mkdir(0o700)
        files.mkdir(0o700)
    except OSError as error:
        raise BackupError(
            f"can't create the folder '{files.parent}': {error.strerror}; name a new folder"
        ) from None


def _remove_if_empty(files: Path) -> None:
    with contextlib.suppress(OSError):
        files.rmdir()
        files.parent.rmdir()
