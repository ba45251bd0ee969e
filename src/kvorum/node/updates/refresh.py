"""Refreshes apt's package lists, remembers how that went, and announces new updates."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import msgspec
from msgspec.structs import replace

from kvorum.api.declaration import TaskLog
from kvorum.core import clock, durable, lenient
from kvorum.core.errors import KvorumError
from kvorum.core.task_lines import output
from kvorum.node.updates.apt import Apt
from kvorum.node.updates.files import save
from kvorum.node.updates.output import apt_error, without_logins
from kvorum.node.updates.plan import Change

TASK = "aptupdate"
DEADLINE_S = 900.0
LOCK_TRIES = 24
LOCK_RETRY_S = 5.0
_UPDATE = ("apt-get", "--quiet", "--error-on=any", "update")
"""Without ``--error-on``, apt reports success although it could not reach a repository."""


class Refreshed(msgspec.Struct, frozen=True):
    """The outcome of the refreshes so far. Times are Unix times, and 0 means never."""

    attempted: int = 0
    succeeded: int = 0
    error: str = ""
    failing_since: int = 0
    announced: tuple[str, ...] = ()
    """The updates of the last notification, as ``NAME=VERSION``."""


class Refresher:
    """Runs one refresh at a time."""

    def __init__(self, apt: Apt, file: Path, proxy: Callable[[], str]) -> None:
        self._apt = apt
        self._file = file
        self._proxy = proxy
        self._lock = asyncio.Lock()

    async def last(self) -> Refreshed:
        """Returns the outcome of the refreshes so far."""
        return await asyncio.to_thread(lenient.from_json_file, self._file, Refreshed) or Refreshed()

    async def refresh(self, log: TaskLog, *, quiet: bool) -> str:
        """Refresh the lists. Returns the sentence about a failure, or an empty text."""
        async with self._lock:
            error = ""
            try:
                async with asyncio.timeout(DEADLINE_S):
                    await self._update(log, quiet)
            except TimeoutError:
                error = f"apt did not end within {DEADLINE_S:g} s"
            except KvorumError as failure:
                error = str(failure)
            last, now = await self.last(), int(time.time())
            if error:
                error = f"can't refresh the package lists, so updates may be missing: {error}"
                await self._save(
                    replace(last, attempted=now, error=error, failing_since=last.failing_since or now)
                )
            else:
                await self._save(Refreshed(now, now, announced=last.announced))
            return error

    async def announce(self, changes: Sequence[Change], send: Callable[[], Awaitable[None]]) -> None:
        """Call ``send`` if one of the updates has not been announced yet."""
        async with self._lock:
            last, updates = await self.last(), tuple(f"{change.name}={change.new}" for change in changes)
            if set(updates) - set(last.announced):
                await send()
                await self._save(replace(last, announced=updates))

    async def _update(self, log: TaskLog, quiet: bool) -> None:
        for attempt in range(LOCK_TRIES):
            error = await self._try_update(log, quiet)
            if not error.startswith("Could not get lock"):
                break
            if attempt == 0:
                log.line("Waiting for another program that refreshes the lists.")
            await clock.sleep(LOCK_RETRY_S)
        if error:
            raise KvorumError(error)
        if not (await self._apt.ask(["apt-get", "indextargets", "--format", "$(SITE)"])).strip():
            raise KvorumError("apt has no repository; add Debian's to /etc/apt/sources.list")

    async def _try_update(self, log: TaskLog, quiet: bool) -> str:
        lines = []
        async with self._apt.started(_UPDATE, self._proxy()) as process:
            async for data in process.stdout:
                lines.append(line := without_logins(data.decode(errors="replace").rstrip()))
                if line.startswith("W: "):
                    log.warn(line.removeprefix("W: "))
                elif not quiet or line.startswith("E: "):
                    log.line(output(line))
            status = await process.wait()
        return (apt_error("\n".join(lines)) or f"apt ended with status {status}") if status else ""

    async def _save(self, refreshed: Refreshed) -> None:
        try:
            await durable.in_thread(save, self._file, refreshed)
        except OSError as error:
            raise KvorumError(f"can't write {self._file}: {error.strerror}") from None
