"""Unpacks the layers of an OCI image into a container's volumes, one over the other.

GNU tar knows nothing of a layer's deletions, so ``layers_main`` does the work in the jail.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from kvorum.core.guest_errors import GuestError
from kvorum.core.programs import PIPE, Process
from kvorum.core.recovery import Log
from kvorum.guests.container.inside import archives, jail, session
from kvorum.guests.container.inside.files import Files

_EXTENSION = Path(__file__).with_name("layers_main.py")
_CHUNK_BYTES = 1 << 20


@dataclass(frozen=True, slots=True)
class Layer:
    """A tar file inside an image's archive. It may be compressed. ``digest`` is ``sha256:HEX``."""

    offset: int
    size_bytes: int
    digest: str


async def unpack_layers(
    tree: jail.Tree, archive: Path, layers: Sequence[Layer], folders: Sequence[str], log: Log
) -> Files:
    """Unpack the layers, and make the missing ``folders``. Raises ``GuestError``.

    Returns the image's /etc/passwd and /etc/group.
    """
    total, done = max(1, sum(layer.size_bytes for layer in layers)), 0

    def count(size_bytes: int) -> None:
        nonlocal done
        log.progress((done := done + size_bytes) / total)

    for number, layer in enumerate(layers, 1):
        what = f"layer {number} of '{archive.name}' can't be unpacked"
        try:
            await _unpack(tree, archive, layer, what, count)
        except OSError as error:
            raise GuestError(f"{what}: {error.strerror}") from None
    async with session.opened(tree, extension=_EXTENSION) as inner:
        await inner.ask("folders", folders, "the image's folders can't be made")
        return await inner.look(("/etc/passwd", "/etc/group"))


async def _unpack(
    tree: jail.Tree, archive: Path, layer: Layer, what: str, count: Callable[[int], None]
) -> None:
    # A small layer can unpack to the same file again and again, and never fill the volume.
    processor_s = 600 + layer.size_bytes // (256 << 10)
    start = await asyncio.to_thread(_read, archive, layer.offset, 8)
    async with contextlib.AsyncExitStack() as stack:
        output, into = os.pipe()
        try:
            reader = await stack.enter_async_context(
                jail.started(archives.decompressing(start, processor_s, what), PIPE, into)
            )
            inner = await stack.enter_async_context(
                session.opened(tree, [output], extension=_EXTENSION, processor_s=processor_s)
            )
        finally:
            os.close(output)
            os.close(into)
        feeding = asyncio.create_task(_feed(archive, layer, reader, count))
        try:
            await inner.ask("layer", output, what, deadline_s=None)
            if await feeding != layer.digest or await reader.wait():
                raise GuestError(f"{what}: it is damaged; pull or upload the image again")
        finally:
            feeding.cancel()
            await asyncio.gather(feeding, return_exceptions=True)


async def _feed(archive: Path, layer: Layer, reader: Process, count: Callable[[int], None]) -> str:
    """Send a layer to its decompressor. Returns the digest of what the decompressor has taken."""
    digest, end = hashlib.sha256(), layer.offset + layer.size_bytes
    with contextlib.closing(reader.stdin), contextlib.suppress(ConnectionError):
        for offset in range(layer.offset, end, _CHUNK_BYTES):
            if not (data := await asyncio.to_thread(_read, archive, offset, min(_CHUNK_BYTES, end - offset))):
                break
            digest.update(data)
            reader.stdin.write(data)
            await reader.stdin.drain()
            count(len(data))
    return f"sha256:{digest.hexdigest()}"


def _read(archive: Path, offset: int, size_bytes: int) -> bytes:
    with archive.open("rb", buffering=0) as file:
        return os.pread(file.fileno(), size_bytes, offset)
