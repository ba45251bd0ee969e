"""Finds the files that were written to an OCI image's root volume, and copies them to the next one::

    await written.note_image(new)                        # as soon as an image is unpacked
    async with written.found(old, mount_points) as files:
        left = await files.copy_to(new, log)

All functions raise ``GuestError``.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvorum.core import linux
from kvorum.core.recovery import Log
from kvorum.guests.container.inside import archives, session
from kvorum.guests.container.inside.jail import Tree

_EXTENSION = Path(__file__).with_name("written_main.py")
_UNREADABLE = "the container's files can't be read"


@dataclass(frozen=True, slots=True)
class Written:
    """What a root volume has beyond its image."""

    root: Tree
    descriptor: int
    """The list of the paths."""
    skipped: Sequence[str]
    """The folders that are, or will be, mount points."""
    fingerprint: str
    """A hash of the files' names, sizes and times, and of small ones' content. It is empty without files."""
    size_bytes: int
    is_complete: bool
    """Without ``note_image``, only times tell the files apart, which misses one that has got an old time."""

    async def copy_to(self, target: Tree, log: Log) -> list[str]:
        """Copy the files over another image's, except over its programs. Returns some that stay behind."""
        with os.fdopen(linux.memfd_create("chosen"), "rb") as chosen:
            lists = {"found": self.descriptor, "chosen": chosen.fileno()}
            os.lseek(self.descriptor, 0, os.SEEK_SET)
            async with session.opened(target, [*lists.values()], extension=_EXTENSION) as jail:
                request = {**lists, "skipped": [*self.skipped]}
                answer = await jail.ask("choose", request, _UNREADABLE, deadline_s=None)
            chosen.seek(0)
            for folder, place, list_bytes in answer["copies"]:
                if folder != place:
                    log.line(f"the new image links {folder[:200]!r} to {place[:200]!r}, which gets its files")
                with os.fdopen(linux.memfd_create("copied"), "r+b") as paths:
                    paths.write(chosen.read(list_bytes))
                    paths.seek(0)
                    await archives.copy_listed(
                        self.root, target, paths.fileno(), log, self.size_bytes, folder=folder, place=place
                    )
        for path in answer["replaced"]:
            log.line(f"the container keeps its own version of {path[:200]!r}")
        return [*answer["left"]]


async def note_image(root: Tree) -> None:
    """Record in a root volume that its present files are the image's."""
    async with session.opened(root, extension=_EXTENSION) as jail:
        await jail.ask("note", None, _UNREADABLE, deadline_s=None)


@contextlib.asynccontextmanager
async def found(root: Tree, skipped: Sequence[str]) -> AsyncIterator[Written]:
    """Yield what was written to a root volume, outside the folders ``skipped``."""
    with os.fdopen(linux.memfd_create("written"), "rb") as paths:
        request = {"descriptor": paths.fileno(), "skipped": [*skipped]}
        async with session.opened(root, [paths.fileno()], extension=_EXTENSION) as jail:
            answer = await jail.ask("find", request, _UNREADABLE, deadline_s=None)
        yield Written(root, paths.fileno(), skipped, **answer)
