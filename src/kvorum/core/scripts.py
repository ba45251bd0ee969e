"""Runs an administrator's script, and passes the script's output to the caller."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import AsyncIterator, Callable, Mapping
from types import MappingProxyType

from kvorum.core.programs import Process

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


class _Output(asyncio.Protocol):
    """Collects a script's output until ``end``, and then discards it.

    A script may leave background processes behind that keep the pipe open. They must neither block nor get
    a SIGPIPE.
    """

    def __init__(self) -> None:
        self.stream = asyncio.StreamReader()
        self._listening = True

    def data_received(self, data: bytes) -> None:
        if self._listening:
            self.stream.feed_data(data)

    def connection_lost(self, exc: Exception | None) -> None:
        self.end()

    def end(self) -> None:
        self._listening = False
        self.stream.feed_eof()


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
    loop, (source, into) = asyncio.get_running_loop(), os.pipe()
    try:
        with os.fdopen(into, "wb"):
            pipe, output = await loop.connect_read_pipe(_Output, os.fdopen(source, "rb"))
            process = Process([path, *arguments], stdout=into, stderr=into, env={**os.environ, **environment})
    except OSError as error:
        remedy = "make it executable with chmod +x"
        if not isinstance(error, PermissionError):
            remedy = "check that it exists on this node, and that its first line is like '#!/bin/sh'"
        raise ScriptFailed(f"'{path}' can't be run: {error.strerror}; {remedy}") from error
    process.ended.add_done_callback(lambda _: loop.call_later(OUTPUT_GRACE_S, output.end))
    try:
        async with asyncio.timeout(deadline_s):
            async for raw in _lines(output.stream):
                on_output(raw.decode(errors="replace").rstrip())
            code = await process.wait()
    except TimeoutError:
        raise ScriptFailed(f"the script did not end within {deadline_s:g} s and was killed") from None
    finally:
        if process.poll() is None:
            pipe.close()
            await process.end()
    if code:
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
