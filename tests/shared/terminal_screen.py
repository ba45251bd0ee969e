"""Runs Python code in a pseudo-terminal, and reads the screen that a terminal emulator makes of it."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import termios
from collections.abc import AsyncIterator

import pyte

from kvorum.core.reconciler import Signal, until

DEADLINE_S = 45
ROWS = 100
_TAKE_CTRL_C = (
    "import fcntl, signal, sys, termios; fcntl.ioctl(0, termios.TIOCSCTTY); "
    "signal.signal(signal.SIGINT, signal.default_int_handler)\n"
)


class Terminal:
    """The screen and the keyboard of one program."""

    def __init__(self, descriptor: int, process: asyncio.subprocess.Process, columns: int) -> None:
        self._descriptor, self._process = descriptor, process
        self._screen = pyte.Screen(columns, ROWS)
        self._parser = pyte.ByteStream(self._screen)
        self._changed, self._closed = Signal(), asyncio.Event()
        self.received = b""
        asyncio.get_running_loop().add_reader(descriptor, self._read)

    @property
    def lines(self) -> list[str]:
        return "\n".join(line.rstrip() for line in self._screen.display).rstrip().splitlines()

    async def shows(self, *lines: str) -> None:
        """Wait until the screen has exactly these lines."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DEADLINE_S):
                await until(lambda: self._closed.is_set() or self.lines == [*lines], on=[self._changed.watch])
        assert self.lines == [*lines], self.lines

    def press_ctrl_c(self) -> None:
        os.write(self._descriptor, b"\x03")

    async def end(self) -> tuple[int, list[str]]:
        """Returns the exit status and the last screen."""
        async with asyncio.timeout(DEADLINE_S):
            await self._closed.wait()
            return await self._process.wait(), self.lines

    def _read(self) -> None:
        data = b""
        with contextlib.suppress(OSError):  # Linux reports the program's end as EIO
            data = os.read(self._descriptor, 1 << 16)
        if not data:
            asyncio.get_running_loop().remove_reader(self._descriptor)
            self._closed.set()
        self.received += data
        self._parser.feed(data)
        self._changed.notify()


@contextlib.asynccontextmanager
async def in_terminal(code: str, columns: int = 80, **variables: str) -> AsyncIterator[Terminal]:
    """Yields the terminal in which ``code`` runs. The code may use ``sys``."""
    ours, theirs = os.openpty()
    termios.tcsetwinsize(ours, (ROWS, columns))
    modes = termios.tcgetattr(ours)
    modes[3] &= ~termios.ECHO  # the echo of Ctrl-C would race with the program's answer
    termios.tcsetattr(ours, termios.TCSANOW, modes)
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", _TAKE_CTRL_C + code, stdin=theirs, stdout=theirs, stderr=theirs,
        env={**os.environ, "TERM": "xterm", "PYTHONIOENCODING": "utf-8", **variables}, start_new_session=True,
    )  # fmt: skip
    os.close(theirs)
    try:
        yield Terminal(ours, process, columns)
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()
        asyncio.get_running_loop().remove_reader(ours)
        os.close(ours)
