"""Simulates the hardware watchdog of a machine in the test lab.

The watchdog runs outside the machine, in the lab's supervisor process. So it can reset even a frozen machine.
The machine uses a unix socket instead of /dev/watchdog (``kvorum.ha.daemons.watchdog``). Over this socket,
the machine regularly sends the line ``feed SECONDS``, which restarts the timer. The line ``close`` disarms
the watchdog. If the connection ends without ``close``, the watchdog stays armed and its timer restarts,
as the kernel's does.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

from kvorum.core.errors import KvorumError

NAME = "device"


class SimulatedWatchdog:
    """The watchdog of one machine."""

    def __init__(self, folder: Path, reset: Callable[[], Awaitable[None]]) -> None:
        self.resets = 0
        self._path = folder / NAME
        self._reset = reset
        self._timer: asyncio.TimerHandle | None = None
        self._timeout_s = 0.0
        self._power_cuts = 0
        self._reset_task: asyncio.Task[None] | None = None

    async def open(self) -> None:
        """Listen for the machine's connections. Raises ``OSError``."""
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._path.unlink(missing_ok=True)
        await asyncio.start_unix_server(self._serve, str(self._path))

    def disarm(self) -> None:
        """Stop the timer, so that the machine is not reset."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def power_off(self) -> None:
        """Stop the timer, and ignore whatever the machine's present connections still send."""
        self._power_cuts += 1
        self.disarm()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        is_feeder, boot = False, (self.resets, self._power_cuts)
        with contextlib.suppress(OSError, ValueError):
            # A connection from before a reset or a power cut belongs to processes that are being killed.
            while (line := await reader.readline()) and boot == (self.resets, self._power_cuts):
                match line.decode().split():
                    case ["feed", seconds]:
                        self._feed(float(seconds))
                        is_feeder = True
                    case ["close"]:
                        self.disarm()
                        is_feeder = False
        if is_feeder and boot == (self.resets, self._power_cuts) and self._timer is not None:
            self._feed(self._timeout_s)
        writer.close()

    def _feed(self, seconds: float) -> None:
        self.disarm()
        self._timeout_s = seconds
        self._timer = asyncio.get_running_loop().call_later(seconds, self._fire)

    def _fire(self) -> None:
        self._timer = None
        self.resets += 1
        self._reset_task = asyncio.create_task(self._reset_machine())

    async def _reset_machine(self) -> None:
        try:
            await self._reset()
        except (KvorumError, OSError) as error:
            sys.stderr.write(f"a watchdog could not reset its machine: {error}\n")
