"""Repairs a repository with damaged files, so that the next backup sends the lost data again."""

from __future__ import annotations

import asyncio
import contextlib
import re
import textwrap
from collections import deque
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Protocol

from kvorum.core import durable
from kvorum.core.reconciler import until
from kvorum.storage.errors import StorageError
from kvorum.storage.kinds.restic.catalog import set_aside_tag
from kvorum.storage.kinds.restic.failures import (
    RepositoryLocked,
    ResticError,
    has_not_arrived,
    is_about_content,
    shows_bad_line,
)
from kvorum.storage.kinds.restic.locks import remove_stale_locks
from kvorum.storage.kinds.restic.reader import is_intact, read_catalog
from kvorum.storage.kinds.restic.repository import LOCK_WAIT_S, Repository

_DAMAGED_PACK = re.compile(r"\b(?:pack|want) ([0-9a-f]{8,64})\b(?!: not referenced| contained in several)")
_HAS_ERRORS = "repository contains errors"
_KEPT = "damaged"
_LOCKED_S = 30.0
_REPAIR_TAG = "kvorum-repair"
_TAGS_BYTES = 100_000
"""Linux limits an argument to 128 KiB."""


class Repairable(Protocol):
    """The part of a restic storage that a repair needs."""

    repository: Repository

    async def add_file(self, name: str, tags: str, text: str, wait_s: float) -> None:
        """Add a snapshot with one file."""


async def repair(storage: Repairable, log: Callable[[str], None]) -> str:
    """Read all data, and take the damaged files out of the repository. Returns the result as a sentence.

    The files are kept in a folder that ``log`` names. Raises ``StorageError``.
    """
    if (directory := storage.repository.directory) is not None:
        for name in await asyncio.to_thread(_set_keys_aside, directory):
            log(f"keys/{name} was damaged, and is kept in '{directory / _KEPT}'")
    await _rebuild_when_unlocked(storage.repository, log)
    count = await _set_snapshots_aside(storage, log)
    found = await _repair_data(storage.repository, log)
    if not count:
        return found or "the repository has no damage"
    held = "backups that they may belong to stay until you delete them"
    return f"{count} unreadable records are set aside, and the {held}; {found or 'all data is intact'}"


def _set_keys_aside(repository: Path) -> list[str]:
    """Move damaged key files away, because restic may stop at one. Returns their names. This call blocks."""
    keys = {file: is_intact(file) for file in repository.glob("keys/*")}
    damaged = [file for file in keys if not keys[file]] if any(keys.values()) else []
    if damaged:
        _move(damaged, repository / _KEPT)
    return [file.name for file in damaged]


async def _set_snapshots_aside(storage: Repairable, log: Callable[[str], None]) -> int:
    """Take the unreadable snapshots out of the listing, and keep their data. Returns their number.

    The listing stays incomplete until the last step, so nothing is pruned after an interruption.
    """
    repository = storage.repository
    if (directory := repository.directory) is not None:
        for name in await asyncio.to_thread(_restore_from_cache, directory, repository.cache):
            log(f"snapshots/{name} was damaged, and is restored from this node's cache")
    catalog = await asyncio.to_thread(read_catalog, repository, "--no-cache")
    if not catalog.unreadable:
        return 0
    await _add_tags(storage, [each.tag for each in catalog.stand_ins])
    listed = (await asyncio.to_thread(repository.run, "list", "snapshots", "--no-lock")).split()
    if files := [Path("snapshots", id) for id in catalog.unreadable if id in listed]:
        if directory is None:
            raise StorageError(
                f"storage '{repository.storage}' has unreadable records, which restic can't move; on its "
                f"server, move {', '.join(map(str, files))} out of the repository, then run the repair again"
            )
        await asyncio.to_thread(_move, [directory / each for each in files], directory / _KEPT)
        log(f"the unreadable records are kept in '{directory / _KEPT}'")
    # This adds a snapshot of all data that no other one has. A file that is put back then finds its data.
    await repository.follow("recover", log=log)
    await _add_tags(storage, [*map(set_aside_tag, catalog.unreadable)])
    return len(catalog.unreadable)


async def _add_tags(storage: Repairable, tags: Sequence[str]) -> None:
    for line in textwrap.wrap(" ".join(tags), _TAGS_BYTES, break_long_words=False, break_on_hyphens=False):
        text = "The tags stand in for unreadable snapshots.\n"
        await storage.add_file(_REPAIR_TAG, ",".join((_REPAIR_TAG, *line.split())), text, LOCK_WAIT_S)


def _restore_from_cache(repository: Path, cache: Path) -> list[str]:
    """Replace damaged snapshot files by restic's intact copies. Returns their names. This call blocks."""
    restored = []
    for copy in cache.glob("*/snapshots/*/*"):
        file = repository / "snapshots" / copy.name
        with contextlib.suppress(OSError):  # then the file is set aside
            if file.exists() and not is_intact(file) and is_intact(copy):
                durable.write(file, copy.read_bytes(), 0o400)
                restored.append(copy.name)
    return restored


async def _repair_data(repository: Repository, log: Callable[[str], None]) -> str:
    """Returns what was damaged, or ""."""
    packs, with_bad_blobs = set[str](), set[str]()
    drops = deque[str](maxlen=1)

    def look(line: str) -> None:
        if repository.server and (
            shows_bad_line([line]) or has_not_arrived(line, is_http=repository.is_http)
        ):
            drops.append(line)
        if "--forget" not in line:  # that advice would drop data which the next backup can send again
            log(line)
        packs.update(found := _DAMAGED_PACK.findall(line))
        with_bad_blobs.update(found if is_about_content(line) else ())

    try:
        await repository.follow("check", "--read-data", log=look)
        return ""
    except ResticError as error:
        if drops:  # restic counts a file that it could not fetch as an error of the repository
            raise repository.error(drops[0]) from None
        if _HAS_ERRORS not in str(error):
            raise
    listed = (await asyncio.to_thread(repository.run, "list", "packs", "--no-lock")).split()
    damaged = [name for name in listed if name.startswith(tuple(packs))]
    if (directory := repository.directory) is not None:
        # A blob may have been wrong before its pack got its checksum. A salvage keeps each sound blob.
        salvaged = with_bad_blobs if await can_salvage(repository) else set()
        damaged = [
            name
            for name in damaged
            if name in salvaged or not await asyncio.to_thread(is_intact, _pack(directory, name))
        ]
    if damaged:
        log(f"the damaged files are kept in '{await _take_out(repository, damaged, log)}'")
    with contextlib.suppress(OSError):  # then the administrator deletes the backups that lack data
        await durable.in_thread(durable.write, was_repaired(repository), b"")
    found = f"{len(damaged)} damaged files are out of use" if damaged else "some backups lack data"
    return f"{found}; now back the guests up again"


async def _rebuild_when_unlocked(repository: Repository, log: Callable[[str], None]) -> None:
    """The repair needs the repository for itself, so it waits for a backup or a restore to end."""

    async def is_rebuilt() -> bool:
        await asyncio.to_thread(remove_stale_locks, repository)
        try:
            await rebuild_index(repository, log)
        except RepositoryLocked as error:
            log(error.waiting)
            return False
        return True

    await until(is_rebuilt, every_s=_LOCKED_S)


def was_repaired(repository: Repository) -> Path:
    """Returns the file that exists from a repair until the data that it has found lost is given up."""
    return Path(repository.folder, "repaired", repository.storage)


async def rebuild_index(repository: Repository, log: Callable[[str], None]) -> None:
    """Make the index list the data that exists. This finds the data of a lost index file again."""
    command = ("repair", "index") if await can_salvage(repository) else ("rebuild-index",)
    await repository.follow(*command, "--no-cache", log=log)  # or restic keeps a bad file that it has cached


async def _take_out(repository: Repository, packs: Collection[str], log: Callable[[str], None]) -> Path:
    if await can_salvage(repository):
        folder = Path(repository.folder, _KEPT)
        await asyncio.to_thread(folder.mkdir, 0o700, parents=True, exist_ok=True)
        await repository.follow("repair", "packs", *packs, log=log, cwd=folder)
    elif repository.directory is not None:
        folder = repository.directory / _KEPT
        await asyncio.to_thread(_move, [_pack(repository.directory, name) for name in packs], folder)
        await rebuild_index(repository, log)
    else:
        raise StorageError(f"storage '{repository.storage}' is damaged, and its repair needs restic 0.17")
    return folder


def _pack(repository: Path, name: str) -> Path:
    return repository / "data" / name[:2] / name


async def can_salvage(repository: Repository) -> bool:
    """Returns whether restic has the command ``repair packs``, which came with version 0.17."""
    return await asyncio.to_thread(repository.version) >= (0, 17)


def _move(files: Collection[Path], folder: Path) -> None:
    try:
        folder.mkdir(0o700, exist_ok=True)
        for file in files:
            with contextlib.suppress(FileNotFoundError):
                file.rename(folder / file.name)
    except OSError as error:
        raise StorageError(f"can't move a damaged file to '{folder}': {error.strerror}") from None
