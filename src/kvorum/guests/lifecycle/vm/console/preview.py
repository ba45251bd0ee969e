"""Makes a small picture of a guest's display, which is cheap enough to repeat every few seconds.

QEMU serves no devices while it compresses a PNG. So it only dumps the pixels, as PPM, and a thread of the
daemon shrinks and compresses them.
"""

from __future__ import annotations

import asyncio
import os
import re
import struct
import tempfile
import time
import zlib
from pathlib import Path

from kvorum.core import linux
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.vm.console.display import dump_screen, open_dumps
from kvorum.guests.qemu.guest import RunningGuest

MAX_DUMP_BYTES = 128 << 20
"""Enough for a display of 7680 by 4320 pixels. The guest chooses the size."""
MAX_SIDE = 800
"""The largest width and height of a preview, in pixels. A text screen keeps all its 720 columns."""
FRESH_S = 2.0
"""How long a preview is given to further callers."""
_HEADER = re.compile(rb"P6\s(\d{1,5}) (\d{1,5})\s255\s")


async def write_preview(guest: RunningGuest, path: Path) -> None:
    """Write a preview to ``path`` as PNG, atomically, unless it has a fresh one. Raises ``GuestError``."""
    if _is_fresh(path, FRESH_S) or _is_fresh(path, await _paused_fresh_s(guest)):
        return
    with os.fdopen(linux.memfd_create("screen"), "rb") as dump:
        # QEMU takes only a descriptor that is open for writing alone.
        for_qemu = os.open(f"/proc/self/fd/{dump.fileno()}", os.O_WRONLY | os.O_CLOEXEC)
        try:
            await dump_screen(guest, for_qemu, "ppm")
            if os.fstat(for_qemu).st_size > MAX_DUMP_BYTES:
                raise ValueError("its display is too large for a picture; open the console")
            picture = await asyncio.to_thread(lambda: shrink(dump.read()))
        except ValueError as error:
            raise GuestError(f"VM {guest.vmid}: {error}") from error
        finally:
            os.ftruncate(for_qemu, 0)  # QEMU may keep the file open
            os.close(for_qemu)
    _replace(path, picture)


async def _paused_fresh_s(guest: RunningGuest) -> float:
    """Returns how long a paused guest's preview lasts. That doubles with each dump that QEMU can't close."""
    dumps = len(await open_dumps(guest))
    if not dumps or (await guest.monitor.execute("query-status"))["running"]:
        return 0.0
    return FRESH_S * (1 << min(dumps, 30))


def _is_fresh(path: Path, fresh_s: float) -> bool:
    try:
        return 0 <= time.time() - path.stat().st_mtime < fresh_s
    except FileNotFoundError:
        return False


def _replace(path: Path, data: bytes) -> None:
    with tempfile.NamedTemporaryFile(dir=path.parent, prefix=f"{path.name}.", delete=False) as file:
        try:
            file.write(data)
            file.flush()
            Path(file.name).replace(path)
        finally:
            Path(file.name).unlink(missing_ok=True)


def shrink(ppm: bytes) -> bytes:
    """Convert a PPM image to a PNG of every n-th row and column. Raises ``ValueError``."""
    header = _HEADER.match(ppm)
    width, height = (int(header[1]), int(header[2])) if header else (0, 0)
    if not header or not 0 < 3 * width * height <= len(ppm) - header.end():
        raise ValueError("QEMU's picture of the display is incomplete")
    step = -(-max(width, height) // MAX_SIDE)
    columns, rows = range(0, width, step), range(0, height, step)
    line, lines = bytearray(1 + 3 * len(columns)), bytearray()  # a line begins with its filter: none
    for y in rows:
        start = header.end() + 3 * width * y
        pixels = ppm[start : start + 3 * width]
        for colour in range(3):
            line[1 + colour :: 3] = pixels[colour :: 3 * step]
        lines += line
    size = struct.pack(">IIBBBBB", len(columns), len(rows), 8, 2, 0, 0, 0)  # 8 bits each of red, green, blue
    chunks = (b"IHDR" + size, b"IDAT" + zlib.compress(lines, 1), b"IEND")
    return b"\x89PNG\r\n\x1a\n" + b"".join(
        struct.pack(">I", len(chunk) - 4) + chunk + struct.pack(">I", zlib.crc32(chunk)) for chunk in chunks
    )
