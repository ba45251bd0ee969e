"""Unpacks templates and backups into a container's volumes, and copies one tree into another.

The host's GNU tar does the work in the jail. The decompressor runs beside it in a sandbox without files.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import re
import shutil
import threading
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from io import BufferedReader
from pathlib import Path
from signal import SIGTERM
from typing import NamedTuple

from kvorum.core.errors import Failure
from kvorum.core.guest_errors import GuestError
from kvorum.core.limited import read_start
from kvorum.core.programs import DEVNULL, PIPE, Process
from kvorum.core.recovery import Log
from kvorum.core.sandbox import ENDING, Sandbox
from kvorum.guests.container.inside import jail
from kvorum.guests.container.inside.jail import Tree
from kvorum.guests.container.inside.tar_messages import Messages

_ZSTD, _XZ = ("zstd", "zstd", "-dcq", "--long=30"), ("xz-utils", "xz", "-dc", "-T0")
_DECOMPRESSORS = {
    b"\x28\xb5\x2f\xfd": _ZSTD,
    b"\x50\x2a\x4d\x18": _ZSTD,  # pzstd begins with a skippable frame
    b"\xfd7zXZ\0": _XZ,
    b"\x1f\x8b": ("gzip", "gzip", "-dc"),
    b"\x89LZO\0": ("lzop", "lzop", "-dc"),
    b"BZh": ("bzip2", "bzip2", "-dc"),
}
"""Debian's package and the command, by a file's first bytes."""
_DECOMPRESSOR_BYTES = 2 << 30
_ATTRIBUTES = (
    "--numeric-owner", "--acls", "--xattrs", "--xattrs-include=*", "--xattrs-exclude=system.posix_acl_*",
    "--xattrs-exclude=security.selinux",
)  # fmt: skip
"""--acls carries the ACLs. SELinux's labels belong to the host that has made them."""
_FLAGGED = re.compile(rb"^[-s][-u][-S][-D](?:i.|.a)[-\w]* \.(/.*)(?<!/\.)(?<!/\.\.)$", re.MULTILINE)
"""A line of lsattr(1) for an immutable or append-only file."""
# With --ignore-zeros, tar reads to the end. So the decompressor gets to compare its checksum.
_EXTRACT = (
    "-xf", "-", *_ATTRIBUTES, "--same-owner", "--same-permissions", "--ignore-zeros",
    "--warning=no-timestamp", "--blocking-factor=512", "--read-full-records",
)  # fmt: skip
_CREATE = (
    "-cf",
    "-",
    *_ATTRIBUTES,
    "--format=posix",
    "--sparse",
    "--sort=inode",  # a folder's own order jumps all over the disk, and a backup is read in pieces of 4 MiB
    "--blocking-factor=512",
    "--warning=no-file-ignored",
)
_REPORT_S = 0.5
START_DEADLINE_S = 30.0


@dataclass(frozen=True, slots=True)
class Selection:
    """Says which of a backup's files to take, and how. ``unpack`` describes the fields."""

    only: str = "."
    without: Sequence[str] = ()
    ignore_errors: bool = False
    pace: Callable[[int], None] | None = None


@dataclass(frozen=True, slots=True)
class Stream:
    """An archive that is no file of this node."""

    name: str
    size_bytes: int
    open: Callable[[], BufferedReader]
    """Returns the archive's content. Opening and reading block, and raise ``OSError``."""


class _Input(NamedTuple):
    descriptor: int
    size_bytes: int
    decompressor: Sequence[str]
    """The archive's entry of ``_DECOMPRESSORS``, if it is compressed."""
    position: Callable[[], int]
    """Returns how many bytes have been read."""


def _tar(*arguments: str) -> list[str]:
    return [shutil.which("tar", path="/usr/bin:/bin") or "/usr/bin/tar", *arguments]


def _excluding(folders: Sequence[str]) -> list[str]:
    """A folder whose name ends with a slash stays, without its content."""
    words = ["--anchored", "--wildcards"]
    for path in folders:
        pattern = re.sub(r"[][*?\\]", r"\\\g<0>", path.strip("/")) + "/?*" * path.endswith("/")
        words += [f"--exclude=./{pattern}", f"--exclude={pattern}"]
    return [*words, "--no-wildcards"]


def packing(tree: Tree, without: Sequence[str], patterns: Sequence[str] = (), only: str = ".") -> list[str]:
    """Returns the command that writes a tree's files as a tar stream, except for the folders ``without``.

    ``patterns`` are shell patterns of further files to leave out. One without a leading slash matches in
    every folder.
    """
    # In a volume with shifted owners, lost+found belongs to none of the container's users.
    unreadable = [f"{path}/lost+found" for path in ("", *tree.others)]
    words = [*_excluding([*without, *unreadable]), "--wildcards"]
    for pattern in filter(None, (each.rstrip("/") for each in patterns)):
        # With --no-anchored, ".*" would match the "." that every name begins with.
        starts = (".",) if pattern.startswith("/") else ("./", "./*/")
        words += [f"--exclude={start}{pattern}" for start in starts]
    return jail.command(tree, _tar(*_CREATE, *words, "--no-unquote", only), read_only=True)


async def unpack(
    tree: Tree,
    archive: Path | Stream,
    log: Log,
    *,
    ignore_errors: bool = False,
    without: Sequence[str] = (),
    pace: Callable[[int], None] | None = None,
    only: str = ".",
) -> None:
    """Unpack a tar archive into a tree. Only a privileged one gets device nodes. Raises ``GuestError``.

    ``without`` lists folders to leave out, such as ``/etc/vzdump``, or ``/cache/`` for only the content.
    With ``ignore_errors``, a damaged archive gives warnings. A full volume is always an error. ``pace`` gets
    the size of each piece that is read, and may block to limit the speed. ``only`` selects one file or
    folder, such as ``./etc/hosts``.
    """
    what = f"'{archive.name}' can't be unpacked"
    selected = [] if only == "." else ["--no-unquote", only]
    opening = _opened(archive, what) if isinstance(archive, Path) else _streamed(archive, what)
    async with opening as (descriptor, size_bytes, decompressor, position):
        # A small archive can unpack to the same file again and again, and never fill the volume.
        processor_s = 3600 + size_bytes // (256 << 10)
        reader = _sandboxed(decompressor, processor_s, what)
        program = _tar(*_EXTRACT, *_excluding(without), *selected)
        writer = jail.command(tree, program, processor_s=processor_s)
        with _paced(descriptor, pace) as source:
            messages, failure = await _run(
                source, reader, writer, lambda: log.progress(position() / max(size_bytes, 1))
            )
    _conclude(messages, failure, what, log, ignore_errors)


async def copy(source: Tree, target: Tree, log: Log, size_bytes: int = 0, folder: str = "/") -> None:
    """Copy all files with their owners, ACLs and attributes. The source is only read. Raises ``GuestError``.

    ``size_bytes`` is the expected size, for the progress. ``folder`` becomes the target's top.
    """
    reader = jail.command(
        source, _tar(*_CREATE, "--no-unquote", f"--directory=.{folder}", "."), read_only=True
    )
    await _copy(reader, target, log, Selection(), size_bytes)
    await warn_about_flags(source, log.warn)


async def copy_listed(
    source: Tree, target: Tree, paths: int, log: Log, size_bytes: int, *, folder: str, place: str
) -> None:
    """Like ``copy``, for the paths in the open file ``paths``. Each begins with a dot and ends with a zero.

    The paths lie in the source's ``folder``, and go to the target's ``place``.
    """
    listed = ("--no-unquote", f"--directory=.{folder}", "--no-recursion", "--null", "--files-from=-")
    reader = jail.command(source, _tar(*_CREATE, *listed), read_only=True)
    await _copy(reader, target, log, Selection(), size_bytes, paths, place)


async def copy_selected(source: Tree, target: Tree, log: Log, selection: Selection, size_bytes: int) -> None:
    """Like ``copy``, for a mounted backup."""
    await _copy(packing(source, selection.without, only=selection.only), target, log, selection, size_bytes)
    if selection.only == ".":
        await warn_about_flags(source, log.warn)


async def warn_about_flags(tree: Tree, warn: Callable[[str], None]) -> None:
    """Name the files whose protection by chattr(1) tar drops. Only a privileged container can set it."""
    if not tree.is_privileged:
        return
    command = jail.command(
        replace(tree, is_privileged=False), ["/usr/bin/lsattr", "-Ra", "."], read_only=True
    )
    count, first, rest = 0, list[bytes](), b""
    async with Process(command, stdin=DEVNULL, stdout=PIPE, stderr=DEVNULL, env={}, ending=ENDING) as process:
        while data := await process.stdout.read(1 << 16):
            lines, _, rest = (rest + data).rpartition(b"\n")
            found = _FLAGGED.findall(lines)
            count, first = count + len(found), [*first, *found][:3]
    if count:
        names = ", ".join(repr(name[:200].decode(errors="replace")) for name in first)
        more = f" and {count - len(first)} more" if count > len(first) else ""
        warn(f"The copies of {names}{more} lack the flag 'immutable' or 'append only'; set it with chattr.")


async def _copy(
    reader: Sequence[str],
    target: Tree,
    log: Log,
    how: Selection,
    size_bytes: int,
    stdin: int = DEVNULL,
    place: str = "/",
) -> None:
    before = await asyncio.to_thread(shutil.disk_usage, target.root.path)

    def report() -> None:
        if size_bytes:
            log.progress(min((shutil.disk_usage(target.root.path).used - before.used) / size_bytes, 1.0))

    below = () if place == "/" else ("--no-unquote", f"--directory=.{place}")
    writer = jail.command(target, _tar(*_EXTRACT, *below))
    messages, failure = await _run(stdin, reader, writer, report, how.pace)
    _conclude(messages, failure, "the files can't be copied", log, how.ignore_errors)


async def used_bytes(tree: Tree, folder: str = "/") -> int:
    """Returns the space that a tree's files take on their disk. Raises ``GuestError``."""
    command = jail.command(
        tree, ["/usr/bin/du", "--summarize", "--block-size=1", f".{folder}"], read_only=True
    )
    async with jail.started(command, DEVNULL, PIPE) as process:
        status = await _listen(process, messages := Messages())
        if failure := messages.failure(status):
            raise GuestError(f"the files in '{tree.root.path}' can't be read: {failure}")
        return int((await process.stdout.read()).split()[0])


async def start_of(archive: Path, size_bytes: int) -> bytes:
    """Returns the first bytes of an archive's tar stream; fewer if it is damaged. Raises ``GuestError``."""
    what = f"'{archive.name}' can't be read"
    try:
        async with asyncio.timeout(START_DEADLINE_S), _opened(archive, what) as file:
            command = _sandboxed(file.decompressor or ("coreutils", "cat"), int(START_DEADLINE_S), what)
            async with jail.started(command, file.descriptor, PIPE) as process:
                return await read_start(process.stdout, size_bytes)
    except TimeoutError:
        raise GuestError(f"{what} within {START_DEADLINE_S:.0f} s; check its storage") from None


@contextlib.contextmanager
def _paced(source: int, pace: Callable[[int], None] | None) -> Iterator[int]:
    """Yield a descriptor with the content of ``source``."""
    if pace is None:
        yield source
        return
    own, (output, into) = os.dup(source), os.pipe()

    def feed() -> None:
        # After an error, the reader reports that the archive ends too early.
        with contextlib.suppress(OSError), os.fdopen(own, "rb") as file, os.fdopen(into, "wb") as pipe:
            while data := file.read(1 << 16):
                pace(len(data))
                pipe.write(data)

    threading.Thread(target=feed, name="restore", daemon=True).start()
    try:
        yield output
    finally:
        os.close(output)


def decompressing(start: bytes, processor_s: int, what: str) -> list[str]:
    """Returns the command that turns data with this beginning into a tar stream. ``what`` begins an error."""
    return _sandboxed(decompressor_of(start) or ("coreutils", "cat"), processor_s, what)


def _sandboxed(decompressor: Sequence[str], processor_s: int, what: str) -> list[str]:
    if not decompressor:
        return []
    package, *command = decompressor
    try:
        return Sandbox(memory_bytes=_DECOMPRESSOR_BYTES, processor_s=processor_s).command(command)
    except FileNotFoundError:
        raise GuestError(
            f"{what}: the program {command[0]} is missing; install the package {package}"
        ) from None


@contextlib.asynccontextmanager
async def _opened(archive: Path, what: str) -> AsyncIterator[_Input]:
    """Open an archive's file."""

    def inspect() -> tuple[int, int, bytes]:
        with os.fdopen(os.open(archive, os.O_RDONLY | os.O_NONBLOCK), "rb", buffering=0) as file:
            start = os.pread(file.fileno(), 8, 0)
            return os.dup(file.fileno()), os.fstat(file.fileno()).st_size, start

    try:
        descriptor, size_bytes, start = await asyncio.to_thread(inspect)
    except OSError as error:
        raise GuestError(f"{what}: {error.strerror}") from None
    try:
        yield _Input(descriptor, size_bytes, decompressor_of(start), partial(_position, descriptor))
    finally:
        os.close(descriptor)


@contextlib.asynccontextmanager
async def _streamed(archive: Stream, what: str) -> AsyncIterator[_Input]:
    """Yield a pipe with a stream's content. A failed read is an error, even if tar accepts the end."""
    try:
        file = await asyncio.to_thread(archive.open)
        start = await asyncio.to_thread(file.peek, 8)
    except OSError as error:
        raise GuestError(f"{what}: {error.strerror}") from None
    (output, into), position, failures = os.pipe(), 0, list[OSError]()

    def feed() -> None:
        nonlocal position
        with contextlib.suppress(OSError), file, os.fdopen(into, "wb") as pipe:
            while True:
                try:
                    data = file.read(1 << 18)
                except OSError as error:
                    failures.append(error)
                    return
                if not data:
                    return
                position += pipe.write(data)

    threading.Thread(target=feed, name="restore", daemon=True).start()
    try:
        yield _Input(output, archive.size_bytes, decompressor_of(start), lambda: position)
    finally:
        os.close(output)
    if failures:
        raise GuestError(f"{what}: {failures[0].strerror}")


def decompressor_of(start: bytes) -> Sequence[str]:
    """Returns the package and the command that decompress data with this beginning, or nothing."""
    return next((command for magic, command in _DECOMPRESSORS.items() if start.startswith(magic)), ())


def _position(descriptor: int) -> int:
    """Returns how far a child has read. lseek(2) would wait for a read that hangs on a file server."""
    return int(Path(f"/proc/self/fdinfo/{descriptor}").read_text().split()[1])


async def _run(
    source: int,
    reader: Sequence[str],
    writer: Sequence[str],
    report: Callable[[], None],
    pace: Callable[[int], None] | None = None,
) -> tuple[Messages, str]:
    """Run ``reader < source | writer``, or only the writer. Returns its messages, and why either failed."""
    async with contextlib.AsyncExitStack() as stack:
        processes = []
        with contextlib.ExitStack() as pipe:
            if reader:
                output, into = os.pipe()
                pipe.callback(os.close, output)
                pipe.callback(os.close, into)
                with contextlib.suppress(OSError):
                    fcntl.fcntl(into, fcntl.F_SETPIPE_SZ, 1 << 20)
                processes.append(await stack.enter_async_context(jail.started(reader, source, into)))
                source = pipe.enter_context(_paced(output, pace))
            processes.append(await stack.enter_async_context(jail.started(writer, source, DEVNULL)))
        said = [Messages() for _ in processes]
        listeners = [asyncio.create_task(_listen(*each)) for each in zip(processes, said, strict=True)]
        try:
            while (await asyncio.wait(listeners, timeout=_REPORT_S))[1]:
                report()
        finally:
            for listener in listeners:
                listener.cancel()
            await asyncio.wait(listeners)
    failures = [each.failure(listener.result()) for each, listener in zip(said, listeners, strict=True)]
    # A reader that only lost its pipe has nothing to say. Otherwise it knows the cause.
    return said[-1], failures[0] if said[0].count and failures[0] else failures[-1] or failures[0]


async def _listen(process: Process, messages: Messages) -> int:
    """Collect a program's messages, and return its exit status. A full volume ends the program."""
    while True:
        try:
            line = await process.stderr.readline()
        except ValueError:
            line = b"a file's name is too long"
        if not line:
            return await process.wait()
        messages.add(line.decode(errors="replace"))
        if messages.is_full:
            process.send_signal(SIGTERM)


def _conclude(messages: Messages, failure: str, what: str, log: Log, ignore_errors: bool) -> None:
    if messages.is_full:
        raise GuestError(f"{what}: No space left on device; give the container a larger volume")
    if messages.devices:
        log.line(
            f"Skipped {len(messages.devices)} device nodes. A container gets its devices when it starts."
        )
    for text in messages.lost_attributes():
        log.warn(text)
    for text in messages.shown:
        (log.line if failure and not ignore_errors else log.warn)(text)
    if failure and not ignore_errors:
        raise GuestError(f"{what}: {failure}").meaning(Failure.NEVER)
    if failure:
        log.warn(f"Files may be missing or damaged: {failure}")
    log.progress(1.0)
