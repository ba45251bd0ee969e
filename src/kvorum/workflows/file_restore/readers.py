"""Starts the confined processes of ``reader``, and talks to them. Their answers are foreign input."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import sys
import tempfile
from collections.abc import AsyncIterator, Collection, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

import kvorum
from kvorum.core import durable, plain_text, programs
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.programs import PIPE, Process
from kvorum.core.sandbox import ENDING, Sandbox
from kvorum.guests.container.inside import jail
from kvorum.guests.container.volumes.views import Export, Views
from kvorum.guests.model.container_config import ROOT, ContainerConfig
from kvorum.storage.images.operations import make_durable
from kvorum.workflows.file_restore.reader import protocol
from kvorum.workflows.file_restore.reader.protocol import Answer, OpenContainer, OpenDisks, Request

PACKAGE = "libguestfs0t64"
RECIPE = Path("/usr/lib/x86_64-linux-gnu/guestfs/supermin.d")
_INSTALLED = Path("/var/lib/dpkg/status")
_BUILD_S = 900.0
OPEN_S = 900.0
"""A damaged file system can hang the appliance's kernel. An archive has no deadline, as it may be large."""
_EXPENDABLE = ("/usr/bin/choom", "-n", "1000", "--")
"""If memory runs out, Linux kills a reader before any guest. It would inherit pvedaemon's protection."""
_MAX_SENTENCE = 1000
_CODE = (sys.prefix, sys.base_prefix, Path(kvorum.__file__).parent)
_MAIN = "kvorum.workflows.file_restore.reader"


class Reader:
    """A running reader."""

    def __init__(self, process: Process) -> None:
        self._process = process

    async def ask(self, request: Request) -> Answer:
        """Returns the answer. After a cancellation or a ``KvorumError``, the reader is of no more use."""
        self._process.stdin.write(protocol.framed(request))
        try:
            length = int.from_bytes(await self._process.stdout.readexactly(4))
            if length > protocol.MAX_MESSAGE_BYTES:
                raise msgspec.DecodeError
            answer = msgspec.msgpack.decode(await self._process.stdout.readexactly(length), type=Answer)
        except (asyncio.IncompleteReadError, msgspec.DecodeError, UnicodeError):
            await self._process.end()
            said = b"".join((await self._process.stderr.read(1 << 16)).strip().splitlines()[-1:])
            reason = protocol.shown(said[:_MAX_SENTENCE]) or f"status {self._process.poll()}"
            raise KvorumError(f"the process that reads the files has failed ({reason}); try again") from None
        error, *warnings = (
            plain_text.visible(e[:_MAX_SENTENCE]) for e in (answer.error, *answer.warnings[:20])
        )
        return msgspec.structs.replace(answer, error=error, warnings=warnings)


@contextlib.asynccontextmanager
async def started(command: Sequence[str], first: Request, greeting: bytes = b"") -> AsyncIterator[Reader]:
    """Run a reader that has opened its source. Raises ``KvorumError`` and ``OSError``."""
    async with Process(
        [*_EXPENDABLE, *command], protocol.PIECE_BYTES, stdin=PIPE, stderr=PIPE, env={}, ending=ENDING
    ) as process:
        process.stdin.write(greeting)
        reader = Reader(process)
        async with asyncio.timeout(OPEN_S if isinstance(first, OpenDisks) else None):
            if error := (await reader.ask(first)).error:
                raise KvorumError(error)
        yield reader


def require_libguestfs(node: str) -> None:
    """Raise ``KvorumError`` unless this node can read a VM's files."""
    if not RECIPE.exists():
        raise KvorumError(
            f"node '{node}' needs libguestfs to read a VM's files; run "
            f"'apt install --no-install-recommends {PACKAGE}' there"
        ).because(ErrorCode.FILE_READER_MISSING, node=node)


@dataclass(frozen=True, slots=True)
class Readers:
    """Starts readers. ``run`` gets sockets, ``scratch`` overlays, and ``cache`` libguestfs' appliance.

    The methods raise ``KvorumError`` and ``OSError``. A ``socket`` exports each disk as ``drive-KEY``.
    """

    run: Path
    scratch: Path
    cache: Path
    views: Views
    _building: asyncio.Lock = field(default_factory=asyncio.Lock)

    def remove_leftovers(self) -> None:
        """Remove the few files that a killed daemon has left."""
        for folder in (self.run, self.scratch):
            shutil.rmtree(folder, ignore_errors=True)

    @contextlib.asynccontextmanager
    async def of_disks(
        self, socket: Path, keys: Sequence[str], others: Sequence[str] = ()
    ) -> AsyncIterator[Reader]:
        """Read a VM's disks. ``others`` are those that the source leaves out."""
        appliance = await self._appliance()
        async with new_folder(self.scratch) as tmp:
            box = Sandbox(
                memory_bytes=4 << 30,  # without KVM, QEMU reserves 1 GiB for translated code
                reads=[*_CODE, appliance], writes=[socket, "/dev/kvm"], opens_any_owner=True, tmp=str(tmp),
            )  # fmt: skip
            request = OpenDisks(str(appliance), str(socket), list(keys), list(others))
            async with started(box.command(programs.worker(_MAIN)), request) as reader:
                yield reader

    @contextlib.asynccontextmanager
    async def of_volumes(
        self, socket: Path, keys: Collection[str], config: ContainerConfig
    ) -> AsyncIterator[Reader]:
        """Read a container's volumes. They are mounted, so only a node's kernel may have written them."""
        exports = {key: Export(socket, f"drive-{key}") for key in config.mounts if key in keys}
        if ROOT not in exports:
            raise KvorumError(
                "the container's root volume is missing; choose a backup or a snapshot that has it"
            )
        request = OpenContainer([each.path for key, each in config.mounts.items() if key not in keys])
        async with self.views.mounted(config, exports) as view:
            extension = Path(protocol.__file__).with_name("mounted.py")
            command = jail.command(view.tree, read_only=True, extension=extension)
            async with started(command, request, b'["serve", null]\n') as reader:
                yield reader

    @contextlib.asynccontextmanager
    async def of_archive(self, archive: Path, config: ContainerConfig) -> AsyncIterator[Reader]:
        """Read a container's tar archive."""
        box = Sandbox(memory_bytes=2 << 30, reads=[*_CODE, archive], opens_any_owner=True)
        request = OpenContainer(
            [each.path for each in config.mounts.values() if not each.is_archived], str(archive)
        )
        async with started(box.command(programs.worker(_MAIN)), request) as reader:
            yield reader

    async def _appliance(self) -> Path:
        """Returns the appliance. It is made of the node's programs and kernel, and follows their updates."""
        folder = self.cache / "appliance"
        mark = folder / "README.fixed"  # libguestfs takes a folder with this file as it is

        def is_current() -> bool:
            return mark.exists() and mark.read_bytes() == packages

        async with self._building:
            packages = b"%d\n" % (await asyncio.to_thread(_INSTALLED.stat)).st_mtime_ns
            if await asyncio.to_thread(is_current):
                return folder
            await asyncio.to_thread(shutil.rmtree, self.cache, ignore_errors=True)
            await asyncio.to_thread(self.cache.mkdir, 0o700, parents=True)
            command = ["supermin", "--build", "--copy-kernel", "-f", "ext2", "-o", str(folder), str(RECIPE)]
            result = await programs.run(command, _BUILD_S, umask=0o022)
            if result.status:
                await asyncio.to_thread(shutil.rmtree, self.cache, ignore_errors=True)
                reason = result.errors.partition("\n")[0]
                raise KvorumError(
                    f"libguestfs can't be prepared ({reason}); it needs a kernel in /boot, and 500 MiB in "
                    f"'{self.cache.parent}'"
                )
            for name in ("kernel", "initrd", "root"):
                await durable.in_thread(make_durable, folder / name)
            await durable.in_thread(durable.write, mark, packages)
        return folder


@contextlib.asynccontextmanager
async def new_folder(parent: Path) -> AsyncIterator[Path]:
    """Yields a private folder, and removes it afterwards."""

    def make() -> Path:
        parent.mkdir(0o700, parents=True, exist_ok=True)
        return Path(tempfile.mkdtemp(prefix="", dir=parent))

    folder = await asyncio.to_thread(make)
    try:
        yield folder
    finally:
        await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)
