"""Reads and writes the configuration at the start of a container's tar backup, in vzdump's format."""

from __future__ import annotations

import asyncio
import contextlib
import io
import itertools
import posixpath
import re
import tarfile
import time
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from kvorum.core import plain_text
from kvorum.core.errors import Failure
from kvorum.core.guest_errors import GuestError
from kvorum.guests.container.inside.archives import start_of

FOLDER = "/etc/vzdump"
MAX_TEXT_BYTES = 256 << 10
CONFIG, FIREWALL = "pct.conf", "pct.fw"
_CONFIG, _FIREWALL = f"{FOLDER}/{CONFIG}", f"{FOLDER}/{FIREWALL}"
_MAX_MEMBERS = 8


@dataclass(frozen=True, slots=True)
class Saved:
    """The texts of a container's configuration and of its firewall rules."""

    config: str
    firewall: str = ""

    @classmethod
    def of(cls, files: Mapping[str, str]) -> Saved:
        """Takes the texts by their files' names."""
        return cls(files[CONFIG], files.get(FIREWALL, ""))


def first_members(saved: Saved) -> bytes:
    """Returns the start of a backup's tar stream. Raises ``GuestError`` if no restore could read it."""
    start = b""
    for path, text in ((_CONFIG, saved.config), (_FIREWALL, saved.firewall)):
        if len(data := text.encode(errors="surrogateescape")) > MAX_TEXT_BYTES:
            raise GuestError(
                f"the backup's .{path} would have more than {MAX_TEXT_BYTES >> 10} KiB; shorten it"
            )
        if data:
            member = tarfile.TarInfo(f".{path}")
            member.size, member.mtime = len(data), int(time.time())
            start += member.tobuf(tarfile.USTAR_FORMAT) + data + bytes(-len(data) % tarfile.BLOCKSIZE)
    return start


def is_tar(name: str) -> bool:
    """Returns whether a backup's name is that of a container's archive, and not of a VM's."""
    return re.search(r"\.(?:tgz|tar(?:\.\w+)?)$", name) is not None


async def read_saved(archive: Path) -> Saved:
    """Returns what a backup has saved besides the container's files. Raises ``GuestError``."""
    texts = await asyncio.to_thread(texts_in, await start_of(archive, 3 * MAX_TEXT_BYTES))
    if _CONFIG not in texts:
        raise GuestError(
            f"'{archive.name}' does not begin with a container's configuration (.{_CONFIG}), so it is "
            "damaged or is no backup of a container; use 'pct create' for a template, and "
            "'qmrestore' for a VM"
        ).meaning(Failure.NEVER)
    return Saved(texts[_CONFIG], texts.get(_FIREWALL, ""))


def texts_in(start: bytes) -> dict[str, str]:
    """Returns the saved texts among the first members of a tar stream, by path. The stream may be cut."""
    texts: dict[str, str] = {}
    errors = (tarfile.TarError, ValueError, OverflowError, RecursionError, IndexError, MemoryError)
    with contextlib.suppress(*errors), tarfile.open(fileobj=io.BytesIO(start), mode="r:") as archive:
        for member in itertools.islice(archive, _MAX_MEMBERS):
            path = posixpath.normpath(f"/{member.name.lstrip('/')}")
            if path in (_CONFIG, _FIREWALL) and member.isreg():
                if not 0 <= member.size <= MAX_TEXT_BYTES:
                    raise GuestError(f"the backup's .{path} has more than {MAX_TEXT_BYTES >> 10} KiB")
                file = archive.extractfile(member)
                assert file is not None
                texts.setdefault(path, plain_text.decode(file.read()))
    return texts
