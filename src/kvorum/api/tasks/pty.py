"""Runs a program on a pseudo terminal (pty(7)), without blocking the event loop."""

from __future__ import annotations

import asyncio
import errno
import fcntl
import os
import struct
import termios
from collections.abc import Callable, Sequence

from kvorum.core import clock
from kvorum.core.programs import Ending, Process

CHUNK_BYTES = 16 << 10
END_TIMEOUT_S = 5.0
REOPEN_WITHIN_S = 2.0
_POLL_INTERVAL_S = 0.02


class Pty:
    """A program that runs on a pseudo terminal. ``close`` hangs up, so the program receives SIGHUP."""

    def __init__(self, master: int, process: Process) -> None:
        self._master = master
        self._process = process
        self._closed_at: float | None = None
        """When ``read`` first noticed that the program had closed its terminal, on the event loop's clock.

        ``None`` while the terminal is open.
        """

    @classmethod
    async def start(cls, command: Sequence[str], environment: dict[str, str]) -> Pty:
        """Start a program with a new controlling terminal. Raises ``OSError``."""
        master, slave = os.openpty()
        try:
            os.set_blocking(master, False)
            process = Process(
                ["setsid", "--ctty", "--", *command], stdin=slave, stdout=slave, stderr=slave,
                env=environment, cwd="/", ending=Ending(None, END_TIMEOUT_S),
                shares_group=True,  # as a group's leader, setsid would fork
            )  # fmt: skip
        except BaseException:
            os.close(master)
            raise
        finally:
            os.close(slave)
        return cls(master, process)

    async def read(self) -> bytes:
        """Returns the program's next output, or ``b""`` after the program has ended."""
        while True:
            try:
                data = os.read(self._master, CHUNK_BYTES)
                self._closed_at = None
                return data
            except BlockingIOError:
                self._closed_at = None
                await self._wait_until_ready(asyncio.get_running_loop().add_reader, self._remove_reader)
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                # EIO means that no process has the terminal open. This need not be the end: login(1) hangs up
                # the terminal (vhangup(2)) and reopens it at once. No event signals the reopening, so poll.
                if not await self._may_reopen():
                    return b""

    async def write(self, data: bytes) -> None:
        """Send input to the program. Waits while the terminal's input buffer is full."""
        view = memoryview(data)
        while view:
            try:
                view = view[os.write(self._master, view) :]
            except BlockingIOError:
                await self._wait_until_ready(asyncio.get_running_loop().add_writer, self._remove_writer)

    def resize(self, columns: int, rows: int) -> None:
        """Set the size of the terminal."""
        fcntl.ioctl(self._master, termios.TIOCSWINSZ, struct.pack("4H", rows, columns, 0, 0))

    async def close(self) -> None:
        """Close the terminal, and kill the program if it does not end."""
        os.close(self._master)
        await self._process.end()

    async def _wait_until_ready(self, watch: Callable[..., None], unwatch: Callable[[], None]) -> None:
        ready = asyncio.Event()
        watch(self._master, ready.set)
        try:
            await ready.wait()
        finally:
            unwatch()

    async def _may_reopen(self) -> bool:
        """Sleep briefly, and return whether the program may still reopen its terminal.

        The result is true if the program is still running and closed its terminal less than
        ``REOPEN_WITHIN_S`` seconds ago.
        """
        now = asyncio.get_running_loop().time()
        if self._closed_at is None:
            self._closed_at = now
        await clock.sleep(_POLL_INTERVAL_S)
        return self._process.poll() is None and now - self._closed_at < REOPEN_WITHIN_S

    def _remove_reader(self) -> None:
        asyncio.get_running_loop().remove_reader(self._master)

    def _remove_writer(self) -> None:
        asyncio.get_running_loop().remove_writer(self._master)
