"""Talks to the process in the jail that reads and writes a container's files."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import AsyncIterator, Iterable, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from kvorum.core.guest_errors import GuestError
from kvorum.core.limited import read_start
from kvorum.core.programs import PIPE, Process
from kvorum.guests.container.inside import jail
from kvorum.guests.container.inside.files import Change, Entry, Files

MAX_FILE_BYTES = 1 << 20
DEADLINE_S = 60.0
_HEAD_BYTES = 64


class Session:
    """Sends requests to the jail. Each raises ``GuestError``."""

    def __init__(self, process: Process) -> None:
        self._process = process

    async def look(self, read: Iterable[str], seen: Iterable[str] = (), heads: Iterable[str] = ()) -> Files:
        """Returns the files ``read``, the first bytes of ``heads``, and the paths ``seen`` without a text.

        The last part of a path may have one ``*``.
        """
        sizes = (
            dict.fromkeys(seen, 0) | dict.fromkeys(heads, _HEAD_BYTES) | dict.fromkeys(read, MAX_FILE_BYTES)
        )
        found = await self.ask("look", sizes, "the container's files can't be read")
        return Files({path: Entry(**entry) for path, entry in found.items()})

    async def change(self, changes: Sequence[Change]) -> list[str]:
        """Make the changes, except where a .pve-ignore file forbids it. Returns the failures."""
        failures = await self.ask(
            "change", list(map(asdict, changes)), "the container's files can't be written"
        )
        return [f"{path!r} in the container can't be written: {reason}" for path, reason in failures.items()]

    async def ask(
        self, name: str, argument: object, failure: str, deadline_s: float | None = DEADLINE_S
    ) -> Any:
        """Returns the result of a request of ``jail_main``. An error's message begins with ``failure``."""
        process = self._process
        try:
            async with asyncio.timeout(deadline_s):
                process.stdin.write(json.dumps([name, argument]).encode() + b"\n")
                if not (line := await process.stdout.readline()):
                    said = (await read_start(process.stderr, 1 << 16)).decode(errors="replace").strip()
                    raise GuestError(f"{failure}: {said.rpartition(chr(10))[2] or 'the process was killed'}")
        except TimeoutError:
            raise GuestError(f"{failure}: no answer within {deadline_s:.0f} s; check its storage") from None
        except ValueError:
            raise GuestError(f"{failure}: its settings in /etc are too large") from None
        answer = json.loads(line)
        if "error" in answer:
            raise GuestError(f"{failure}: {answer['error']}")
        return answer["result"]


@contextlib.asynccontextmanager
async def opened(
    place: jail.Tree | int, shared: Sequence[int] = (), *, extension: Path | None = None, processor_s: int = 0
) -> AsyncIterator[Session]:
    """Enter a tree, or a running container by its first process. ``shared`` has open files for it."""
    command = jail.command(place, processor_s=processor_s, extension=extension)
    async with jail.started(command, PIPE, PIPE, shared) as process:
        yield Session(process)
