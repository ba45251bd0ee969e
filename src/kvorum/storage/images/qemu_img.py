"""Runs qemu-img without a shell. Every run has a deadline or can be cancelled.

Whenever qemu-img reads from an image, it runs in a sandbox. A guest's own qcow2 file is no exception, because
an attacker who has broken into the guest's QEMU can write all of it.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path
from signal import SIGTERM

from kvorum.core.background import cancelled_on_exit
from kvorum.core.limited import read_end, read_start
from kvorum.core.programs import PIPE, Ending, Process
from kvorum.core.sandbox import Sandbox
from kvorum.storage.errors import StorageError
from kvorum.storage.images import qcow2
from kvorum.storage.images.protocol import RbdAddress, has_file
from kvorum.storage.model import Part

MEMORY_BYTES = 2 << 30
MAX_OUTPUT_BYTES = 32 << 20
HEADER_TIMEOUT_S = 60.0
_MAX_ERROR_BYTES = 4000
_MAX_BASES = 16
_ENDING = Ending(SIGTERM, 5.0, patience_s=1.0)
"""Like ``sandbox.ENDING``, but shorter, because a request may wait for it."""
_BASE = re.compile(r"\.\./\d+/base-\d+-[^/]+")
_CHECK_RESULTS = (2, 3, 63)
"""The exit statuses with which ``qemu-img check`` reports its findings (see qemu-img(1))."""


class Failed(Exception):
    """qemu-img failed. The message is the last line of its error output."""


class Crashed(Failed):
    """qemu-img was killed, or could not run. This says nothing about the image."""


def sandbox(reads: Sequence[Path], writes: Sequence[Path] = (), *, has_network: bool = False) -> Sandbox:
    """Returns a sandbox in which qemu-img opens only these files. An image in Ceph brings the network."""
    in_ceph = [image.conf for image in map(RbdAddress.of, (*reads, *writes)) if image is not None]
    return Sandbox(
        memory_bytes=MEMORY_BYTES, reads=[*filter(has_file, reads), *in_ceph],
        writes=[*filter(has_file, writes)], opens_any_owner=True, has_network=has_network or bool(in_ceph),
    )  # fmt: skip


async def bases(path: Path, format: str) -> list[Path]:
    """Returns the templates' disks below a linked clone, for its sandbox. Other backing files are left out.

    Raises ``StorageError`` if the image's storage does not answer.
    """

    def read() -> list[Path]:
        chain = [path]
        with contextlib.suppress(OSError):  # qemu-img reports it
            while len(chain) <= _MAX_BASES and chain[-1].suffix != ".raw":
                if not _BASE.fullmatch(name := qcow2.backing_file(chain[-1])):
                    break
                chain.append(chain[-1].parent / name)
        return chain[1:]

    if format != "qcow2" or not has_file(path):
        return []
    try:
        async with asyncio.timeout(HEADER_TIMEOUT_S):
            return await asyncio.to_thread(read)
    except TimeoutError:
        raise StorageError(f"'{path}' does not answer; check whether its storage can be reached") from None


async def run(arguments: Sequence[str], timeout: float, box: Sandbox | None = None) -> bytes:
    """Run qemu-img and return its output.

    Raises ``Failed`` if qemu-img fails, and ``StorageError`` if it takes more than ``timeout`` seconds.
    """
    try:
        async with asyncio.timeout(timeout), output_of(arguments, box) as stream:
            output = await read_start(stream, MAX_OUTPUT_BYTES)
            if len(output) == MAX_OUTPUT_BYTES:
                raise Failed(f"its description has more than {MAX_OUTPUT_BYTES >> 20} MiB")
    except TimeoutError:
        raise StorageError(
            f"qemu-img {arguments[0]} '{arguments[-1]}' did not answer within {timeout:g} s; check "
            "whether its storage can be reached"
        ) from None
    return output


@contextlib.asynccontextmanager
async def output_of(arguments: Sequence[str], box: Sandbox | None) -> AsyncIterator[asyncio.StreamReader]:
    """Start qemu-img and yield its output, which must be read to its end. Then raises ``Failed``."""
    async with running(arguments, box) as process:
        errors = asyncio.create_task(read_end(process.stderr, _MAX_ERROR_BYTES))
        async with cancelled_on_exit(errors):
            yield process.stdout
            _check(await process.wait(), await errors)


def _check(status: int, errors: bytes) -> None:
    """Raise ``Failed`` if the exit status is not 0, or ``Crashed`` if qemu-img has not reported an error."""
    if status:
        lines = errors.decode(errors="replace").strip().splitlines()
        error_class = Failed if status in _CHECK_RESULTS or (status == 1 and lines) else Crashed
        raise error_class(lines[-1] if lines else f"qemu-img ended with status {status}")


def running(arguments: Sequence[str], box: Sandbox | None = None) -> Process:
    """Start qemu-img. If it is still running when the block ends, it is killed."""
    command = ["qemu-img", *arguments]
    try:
        return Process(
            box.command(command) if box else command, stderr=PIPE, ending=_ENDING, shares_group=True
        )
    except FileNotFoundError:
        raise StorageError("qemu-img is not installed; install the package qemu-utils") from None


def part_options(part: Part, prefix: str = "file.") -> Iterator[str]:
    """Yields the QEMU options that open a file inside an OVA. Commas in the path are escaped by doubling."""
    yield f"{prefix}driver=raw"
    yield f"{prefix}offset={part.offset}"
    yield f"{prefix}size={padded_size_bytes(part)}"
    yield f"{prefix}file.driver=file"
    yield f"{prefix}file.filename={str(part.path).replace(',', ',,')}"


def padded_size_bytes(part: Part) -> int:
    """Returns the size in bytes of a file inside an OVA, rounded up to a multiple of 512 as QEMU requires.

    Reading the extra bytes is safe, because tar pads each file to a multiple of 512 bytes.
    """
    return -(-part.size // 512) * 512
