"""Runs an administrator's script, and passes the script's output to the caller."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import signal
from collections.abc import AsyncIterator, Callable, Mapping
from types import MappingProxyType

OUTPUT_GRACE_S = 1.0
"""How long output is still read after the script has exited, in seconds.

A child process such as ``tee`` may still be writing.
"""
MAX_LINE_BYTES = 64 << 10
"""A longer line of output is cut to this length."""
_OVERWRITTEN = re.compile(rb"\A.*\r(?=[^\r])", re.DOTALL)
"""Matches the earlier states of a progress bar, which a terminal would no longer show."""


class ScriptFailed(Exception):
    """A script can't be run, or has failed. The message gives the reason."""


class _Script(asyncio.SubprocessProtocol):
    """The subprocess protocol that collects a script's output and notices when the script exits.

    A script may leave background processes behind that keep its output pipe open.
    ``asyncio.subprocess.Process`` would wait for those processes too, so it is not used. After the script has
    ended, this class keeps reading the pipe and discards the data. That way, the background processes neither
    block nor get a SIGPIPE.
    """

    def __init__(self) -> None:
        self.output = asyncio.StreamReader()
        self.exited = asyncio.Event()
        self._listening = True

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def pipe_data_received(self, fd: int, data: bytes) -> None:
        if self._listening:
            self.output.feed_data(data)

    def pipe_connection_lost(self, fd: int, exc: Exception | None) -> None:
        self._end_output()

    def process_exited(self) -> None:
        self.exited.set()
        asyncio.get_running_loop().call_later(OUTPUT_GRACE_S, self._end_output)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport.close()

    def _end_output(self) -> None:
        self._listening = False
        self.output.feed_eof()


async def run(
    path: str,
    *arguments: str,
    on_output: Callable[[str], None],
    deadline_s: float | None,
    environment: Mapping[str, str] = MappingProxyType({}),
) -> None:
    """Run a script, and call ``on_output`` with each line of its output.

    ``environment`` contains additional environment variables. At the deadline (``None``: never) or on
    cancellation, the script and its child processes are killed. If the script exits by itself, its children
    keep running. Raises ``ScriptFailed``.
    """
    try:
        process, script = await asyncio.get_running_loop().subprocess_exec(
            _Script, path, *arguments,
            stdin=asyncio.subprocess.DEVNULL, stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT, start_new_session=True,
            env={**os.environ, **environment},
        )  # fmt: skip
    except OSError as error:
        remedy = "make it executable with chmod +x"
        if not isinstance(error, PermissionError):
            remedy = "check that it exists on this node, and that its first line is like '#!/bin/sh'"
        raise ScriptFailed(f"'{path}' can't be run: {error.strerror}; {remedy}") from error
    try:
        async with asyncio.timeout(deadline_s):
            async for raw in _lines(script.output):
                on_output(raw.decode(errors="replace").rstrip())
            await script.exited.wait()
    except TimeoutError:
        raise ScriptFailed(f"the script did not end within {deadline_s:g} s and was killed") from None
    finally:
        if process.get_returncode() is None:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.get_pid(), signal.SIGKILL)
            await script.exited.wait()
            process.close()
    if code := process.get_returncode():
        raise ScriptFailed(f"the script failed with exit code {code}")


async def _lines(output: asyncio.StreamReader) -> AsyncIterator[bytes]:
    """Yields the lines of a script's output. An upload's progress bar can be one line for hours."""
    rest = b""
    while data := await output.read(MAX_LINE_BYTES):
        *lines, rest = (_OVERWRITTEN.sub(b"", line)[:MAX_LINE_BYTES] for line in (rest + data).split(b"\n"))
        for line in lines:
            yield line
    if rest:
        yield rest
