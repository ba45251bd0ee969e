"""Runs other programs and Kvorum's own workers. No other module starts a process::

    result = await programs.run(["zpool", "list"], deadline_s=15)    # in a thread: run_blocking
    async with Process(programs.worker("kvorum.node.acme.worker"), stdin=PIPE) as worker:
        worker.stdin.write(request)
        answer = await worker.stdout.readline()

A deadline, an error, a cancellation or the end of the block kills the program with its children. A program
that ends by itself may leave children behind, as ifup leaves a DHCP client.

OSError         the program can't be started
├── TimedOut    it did not end before its deadline; also a TimeoutError
└── TooLarge    it has written more than ``MAX_OUTPUT_BYTES``
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import math
import os
import select
import selectors
import subprocess  # noqa: TID251
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from signal import SIGKILL, Signals
from typing import IO, Any, Self, TypedDict, Unpack, cast

from kvorum.core import linux
from kvorum.core.background import cancelled_on_exit
from kvorum.core.error_codes import ErrorCode
from kvorum.core.errors import KvorumError
from kvorum.core.limited import Allowance, TooLarge

PIPE, STDOUT, DEVNULL = subprocess.PIPE, subprocess.STDOUT, subprocess.DEVNULL
MAX_OUTPUT_BYTES = 64 << 20
_CHUNK_BYTES = 1 << 16
_ABORT_POLL_S = 0.1
_PACKAGES = {
    "ceph-common": ("mount.ceph",),
    "cifs-utils": ("mount.cifs",),
    "coreutils": ("sync",),
    "e2fsprogs": ("e2fsck", "mke2fs", "mkfs.ext4", "resize2fs", "tune2fs"),
    "fdisk": ("sfdisk",),
    "libnbd-bin": ("nbdfuse",),
    "lvm2": ("lvm",),
    "mount": ("umount",),
    "nfs-common": ("mount.nfs", "showmount"),
    "open-iscsi": ("iscsiadm",),
    "qemu-utils": ("qemu-img",),
    "smartmontools": ("smartctl",),
    "udev": ("udevadm",),
    "util-linux": ("blockdev", "fstrim", "wipefs"),
    "xfsprogs": ("mkfs.xfs",),
    "zfsutils-linux": ("zfs", "zpool"),
}
"""Debian's packages, with their programs that have another name."""

type Command = Sequence[str | Path]


@dataclass(frozen=True, slots=True)
class Ending:
    """Says how to end a program that still runs. A time of ``None`` has no limit."""

    signal: Signals | None = SIGKILL
    """Asks the program to end. ``None`` closes its input instead."""
    grace_s: float | None = 0.0
    """The time after which the program and its children are killed."""
    patience_s: float | None = 5.0
    """How much longer the caller waits. A process that hangs in the kernel ends only when it wakes."""


class Options(TypedDict, total=False):
    """Options of ``Popen``, and two more. By default, there is no input, and ``stdout`` is a pipe."""

    stdin: int
    stdout: int | IO[Any] | None
    stderr: int | IO[Any] | None
    env: Mapping[str, str]
    cwd: str
    umask: int
    restore_signals: bool
    pass_fds: Sequence[int]
    user: int
    group: int
    extra_groups: Sequence[int]
    ending: Ending
    shares_group: bool
    """Keeps the program in our process group. A worker's children need that to pause and end with it."""


@dataclass(slots=True)
class Result:
    """A program's exit status, which is negative after a signal, and what it has written."""

    status: int = 0
    stdout: bytearray = field(default_factory=bytearray)
    stderr: bytearray = field(default_factory=bytearray)

    @property
    def output(self) -> str:
        return self.stdout.decode(errors="replace")

    @property
    def errors(self) -> str:
        return self.stderr.decode(errors="replace").strip()

    @property
    def last_line(self) -> str:
        """The last line of the errors, or else of the output."""
        return "".join((self.errors or self.output.strip()).splitlines()[-1:])


class TimedOut(TimeoutError):
    """A program did not end before its deadline. ``errors`` is its error output until then."""

    def __init__(self, command: Command, deadline_s: float | None, errors: str = "") -> None:
        super().__init__(f"{command[0]} did not end within {deadline_s:g} s")
        self.strerror, self.errors = str(self), errors


class BlockingProcess:
    """A running program, for threads and workers. Only the streams that are a ``PIPE`` can be used."""

    def __init__(self, command: Command, **options: Unpack[Options]) -> None:
        self.ending = options.pop("ending", Ending())
        self._has_group = not options.pop("shares_group", False)
        settings: dict[str, Any] = {"stdin": DEVNULL, "stdout": PIPE, **options}
        try:
            self._child = child = subprocess.Popen(command, start_new_session=self._has_group, **settings)
        except PermissionError:
            # A missing program gives this error too, if PATH has a folder that the user can't enter.
            name, folders = str(command[0]), os.get_exec_path(options.get("env"))
            if "/" in name or any(os.access(Path(folder, name), os.F_OK) for folder in folders):
                raise
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), name) from None
        self.pid, self.poll, self.wait, self.send_signal = (
            child.pid,
            child.poll,
            child.wait,
            child.send_signal,
        )
        self.stdin, self.stdout, self.stderr = cast(
            list[IO[bytes]], [child.stdin, child.stdout, child.stderr]
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error: object, *_: object) -> None:
        if error or self.poll() is None:
            self.end()
        for pipe in (self.stdout, self.stderr, self.stdin):
            _close(pipe)

    def end(self) -> None:
        """End the program as its ``Ending`` says."""
        if self.ending.signal:
            self.send_signal(self.ending.signal)
        else:
            _close(self.stdin)
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(self.ending.grace_s)
        self.kill()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.wait(self.ending.patience_s)

    def kill(self) -> None:
        """Kill the program and its children, even if only the children are left."""
        self._child.kill()
        is_reused = self._child.returncode is not None and Path(f"/proc/{self.pid}").exists()
        if self._has_group and not is_reused:
            with contextlib.suppress(ProcessLookupError, PermissionError):
                os.killpg(self.pid, SIGKILL)

    def release(self) -> int:
        """Returns the pid of a program that may outlive this process. The caller must reap it."""
        self._child.returncode = 0
        return self.pid


class Process:
    """A running program, for the event loop. The streams that are a ``PIPE`` exist inside ``async with``.

    ``readline`` raises ``ValueError`` for a line of more than ``max_line_bytes``.
    """

    stdin: asyncio.StreamWriter

    def __init__(self, command: Command, max_line_bytes: int = 64 << 10, **options: Unpack[Options]) -> None:
        self._loop = asyncio.get_running_loop()
        with contextlib.ExitStack() as on_error:
            self._child = child = on_error.enter_context(BlockingProcess(command, **options))
            self._pidfd = linux.pidfd_open(child.pid)
            on_error.pop_all()
        self.pid, self.poll, self.kill, self.send_signal = (
            child.pid,
            child.poll,
            child.kill,
            child.send_signal,
        )
        self.stdout, self.stderr = asyncio.StreamReader(max_line_bytes), asyncio.StreamReader(max_line_bytes)
        self.ended: asyncio.Future[int] = self._loop.create_future()
        self._input, self._outputs = contextlib.ExitStack(), contextlib.ExitStack()
        self._loop.add_reader(self._pidfd, self._reap)

    async def __aenter__(self) -> Self:
        child, loop = self._child, self._loop
        for stack, pipe in (
            (self._input, child.stdin),
            (self._outputs, child.stdout),
            (self._outputs, child.stderr),
        ):
            stack.callback(_close, pipe)
        try:
            await self._connect(child.stdout, self.stdout)
            await self._connect(child.stderr, self.stderr)
            if child.stdin:
                protocol = asyncio.StreamReaderProtocol(asyncio.StreamReader())
                writing, _ = await loop.connect_write_pipe(lambda: protocol, child.stdin)
                self.stdin = asyncio.StreamWriter(writing, protocol, None, loop)
                self._input.callback(
                    lambda: writing.abort() if writing.get_write_buffer_size() else writing.close()
                )
        except BaseException as error:
            await self.__aexit__(error)
            raise
        return self

    async def __aexit__(self, error: object, *_: object) -> None:
        with self._input, self._outputs:
            if error or not self.ended.done():
                await self.end()

    async def wait(self) -> int:
        """Returns the exit status, also if a child keeps the output open."""
        return await asyncio.shield(self.ended)

    async def end(self) -> None:
        """End the program as its ``Ending`` says. A cancellation stops only the waiting."""
        ending = self._child.ending
        if ending.signal:
            self.send_signal(ending.signal)
        else:
            self._input.close()
        if ending.grace_s is not None:
            timer = self._loop.call_later(ending.grace_s, self.kill)
            await asyncio.wait([self.ended], timeout=ending.grace_s)
            timer.cancel()
            self.kill()
        await asyncio.wait([self.ended], timeout=ending.patience_s)

    async def _connect(self, pipe: IO[bytes] | None, stream: asyncio.StreamReader) -> None:
        if pipe is None:
            stream.feed_eof()
        else:
            reading, _ = await self._loop.connect_read_pipe(
                lambda: asyncio.StreamReaderProtocol(stream), pipe
            )
            self._outputs.callback(reading.close)

    def _reap(self) -> None:
        self._loop.remove_reader(self._pidfd)
        os.close(self._pidfd)
        self.ended.set_result(self._child.wait())


_stuck: dict[object, Process] = {}
"""The processes that were killed and have not ended, by their command and input."""


async def run(
    command: Command,
    deadline_s: float | None,
    input: bytes | None = None,
    *,
    tail_bytes: int = 0,
    **options: Unpack[Options],
) -> Result:
    """Run a program until it has ended and its outputs are closed. The caller judges the exit status.

    With ``tail_bytes``, the outputs have no limit, and only their ends are kept. While the same call is stuck
    in the kernel, a deadline expires at once, because each retry would add a process that can't be killed.
    """
    key, result = (*command, input), Result()
    if deadline_s is not None and key in _stuck and _stuck[key].poll() is None:
        raise TimedOut(command, deadline_s)

    async def collect(stream: asyncio.StreamReader, kept: bytearray) -> None:
        while chunk := await stream.read(_CHUNK_BYTES):
            kept += chunk
            if tail_bytes:
                del kept[:-tail_bytes]
            _check_size(command, result)

    process = Process(command, **_with_pipes(input, options))
    try:
        async with process, asyncio.timeout(deadline_s):
            if input is not None:
                process.stdin.write(input)
                process.stdin.close()
            output = asyncio.create_task(collect(process.stdout, result.stdout))
            errors = asyncio.create_task(collect(process.stderr, result.stderr))
            async with cancelled_on_exit(output, errors):
                await asyncio.gather(output, errors)
            result.status = await process.wait()
    except TimeoutError:
        raise TimedOut(command, deadline_s, result.errors) from None
    finally:
        if not process.ended.done():
            _stuck[key] = process
            process.ended.add_done_callback(lambda _: _stuck.pop(key, None))
    return result


def run_blocking(
    command: Command,
    deadline_s: float | None,
    input: bytes | None = None,
    *,
    abort: Callable[[], object] | None = None,
    **options: Unpack[Options],
) -> Result:
    """Like ``run``, for a thread. If ``abort`` returns true, the program is killed, which its status shows.

    The thread waits for a program that is stuck in the kernel, so that its locks cover the program's work.
    """
    options.setdefault("ending", Ending(patience_s=None))
    result, rest = Result(), memoryview(input or b"")
    allowance = Allowance.of(math.inf if deadline_s is None else deadline_s)
    with (
        BlockingProcess(command, **_with_pipes(input, options)) as process,
        os.fdopen(linux.pidfd_open(process.pid), "rb", buffering=0) as ended,
        selectors.PollSelector() as selector,
    ):
        for file, kept in ((process.stdout, result.stdout), (process.stderr, result.stderr), (ended, None)):
            if file:
                selector.register(file, selectors.EVENT_READ, kept)
        if input is not None:
            selector.register(process.stdin, selectors.EVENT_WRITE)
        while selector.get_map():
            if not allowance.rest_s:
                raise TimedOut(command, deadline_s, result.errors)
            if abort and abort():
                process.kill()
            for key, _ in selector.select(min(allowance.rest_s, _ABORT_POLL_S if abort else 3600)):
                if key.fileobj is process.stdin:
                    if not (rest := _send_part(key.fd, rest)):
                        selector.unregister(key.fd)
                        process.stdin.close()
                elif key.fileobj is not ended and (chunk := os.read(key.fd, _CHUNK_BYTES)):
                    key.data.extend(chunk)
                    _check_size(command, result)
                else:
                    selector.unregister(key.fd)
        result.status = process.wait()
    return result


def worker(module: str, *arguments: str) -> list[str]:
    """Returns the command that runs a module with our Python, whatever the folder and the environment are."""
    return [sys.executable, "-I", "-m", module, *arguments]


def script(file: str | Path, *arguments: str, has_packages: bool = False) -> list[str]:
    """Like ``worker``, for a file that must start fast. By default, it has only the standard library."""
    return [sys.executable, "-I", *(() if has_packages else ("-S",)), str(file), *arguments]


def fork(main: Callable[[], None]) -> None:
    """Run ``main`` in a copy of this process, with a process group of its own. No other thread may exist."""
    if os.fork() == 0:  # noqa: TID251
        try:
            os.setsid()
            main()
        except BaseException:
            traceback.print_exc()
        finally:
            os._exit(0)


def in_english(**variables: str) -> dict[str, str]:
    """Returns our environment with further variables, for a program whose messages are parsed."""
    return {**os.environ, "LC_ALL": "C", **variables}


def reusing_memory(block_mib: int, total_mib: int) -> dict[str, str]:
    """Returns the variables with which glibc keeps freed blocks (mallopt(3)). New pages must be zeroed."""
    return {"MALLOC_MMAP_THRESHOLD_": str(block_mib << 20), "MALLOC_TRIM_THRESHOLD_": str(total_mib << 20)}


def not_installed[E: KvorumError](program: str, kind: type[E]) -> E:
    """Returns the error for a missing program, which names its package."""
    package = next((name for name, programs in _PACKAGES.items() if program in programs), program)
    error = kind(f"the program '{program}' is not installed; run 'apt install {package}' on this node")
    return error.because(ErrorCode.PACKAGE_MISSING, package=package)


def _with_pipes(input: bytes | None, options: Options) -> Options:
    return {"stdin": DEVNULL if input is None else PIPE, "stderr": PIPE, **options}


def _send_part(pipe: int, data: memoryview) -> memoryview:
    """Write what a ready pipe takes without blocking, and return the rest."""
    try:
        return data[os.write(pipe, data[: select.PIPE_BUF]) :]
    except BrokenPipeError:
        return data[:0]


def _check_size(command: Command, result: Result) -> None:
    if len(result.stdout) + len(result.stderr) > MAX_OUTPUT_BYTES:
        raise TooLarge(errno.EFBIG, f"'{command[0]}' has written more than {MAX_OUTPUT_BYTES >> 20} MiB")


def _close(pipe: IO[bytes] | None) -> None:
    if pipe is not None:
        with contextlib.suppress(BrokenPipeError):
            pipe.close()
