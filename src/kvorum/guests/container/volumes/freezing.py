"""Keeps a running container's file systems still for an instant. The script ``freezer`` does the work."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Collection
from functools import partial

from kvorum.core import programs
from kvorum.core.guest_errors import GuestError
from kvorum.core.programs import PIPE, Ending, Process
from kvorum.core.recovery import Log
from kvorum.guests.container.volumes import freezer
from kvorum.guests.container.volumes.attachment import Attachment
from kvorum.storage.host.own_thread import in_own_thread

WRITE_OUT_S = 300.0
"""How long the file systems may take to write out their caches."""
FROZEN_S = 60.0
"""After this time, the file systems are thawed in any case."""
_THAW_S = 10.0


@contextlib.asynccontextmanager
async def frozen(attachment: Attachment, log: Log, keys: Collection[str]) -> AsyncIterator[None]:
    """In the block, these volumes have all that was written, and don't change. Raises ``GuestError``."""
    async with attachment.closing, _frozen(attachment, log, keys):  # a poweroff waits with its unmount
        yield


@contextlib.asynccontextmanager
async def _frozen(attachment: Attachment, log: Log, keys: Collection[str]) -> AsyncIterator[None]:
    label = f"CT {attachment.vmid}"
    if not (folders := _mounted(attachment, keys)):
        yield
        return
    if entry := attachment.waiting:
        log.warn(f"{label} is copied as after a power cut, because it has {entry.lack_of_room}")
        yield
        return
    ending = Ending(signal=None, grace_s=None, patience_s=_THAW_S)  # a killed freezer would not thaw
    process = Process(programs.script(freezer.__file__, str(FROZEN_S), *folders), stdin=PIPE, ending=ending)
    try:
        async with process:
            try:
                async with asyncio.timeout(WRITE_OUT_S):
                    answer = await process.stdout.readline()
            except TimeoutError:
                answer = b""
            if not answer:
                raise GuestError(f"{label}: its file systems can't be written out; check its storages")
            if failures := answer.decode().strip():
                log.warn(f"{label} is copied as after a power cut, because it can't be frozen ({failures})")
            yield
    finally:
        if (process.poll() or 0) < 0:
            await thaw(attachment)
    if process.poll() != 0:
        raise GuestError(f"{label} was not frozen and thawed in time; check its storages")


async def thaw(attachment: Attachment) -> None:
    """Thaw what a killed ``freezer`` has left frozen. Never raises."""
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_THAW_S):
            for folder in _mounted(attachment, attachment.entries):
                await in_own_thread(partial(freezer.thaw, folder))


def _mounted(attachment: Attachment, keys: Collection[str]) -> list[str]:
    """Never returns a folder of the node's own file system."""
    paths = (each.path for key, each in attachment.mounted.items() if key in keys)
    return [str(path) for path in paths if os.path.ismount(path)]
