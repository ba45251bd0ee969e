"""Measures how long a watchdog really takes to reset this node, and keeps the results on the node's disk.

The measurement feeds the watchdog once, and then writes the elapsed time to disk again and again. After the
reset, the file has the last time at which the node still ran.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path

import msgspec

from kvorum.core import durable
from kvorum.core.errors import KvorumError
from kvorum.ha.daemons.watchdog import open_watchdog

FILE = "ha-watchdog-tests.json"
"""The file in the node's state directory that maps each measured driver's identity to its ``Measurement``."""
STEP_S = 0.05
PATIENCE = 6
"""A device has failed if it has not reset the node after this many timeouts."""


class Measurement(msgspec.Struct, frozen=True):
    """The result of measuring one watchdog."""

    timeout: int
    """The timeout that the driver reported, in seconds."""
    seconds: float
    """How long the node ran after the last feeding."""
    failed: bool = False
    """Whether the measurement ended without a reset."""


class Measurements:
    """The measurements of this node's watchdogs."""

    def __init__(self, state_dir: Path) -> None:
        self._file = state_dir / FILE

    def read(self) -> dict[str, Measurement]:
        """Returns the saved results by the driver's identity. An unreadable file counts as empty."""
        try:
            results = msgspec.json.decode(self._file.read_bytes(), type=dict[str, Measurement])
        except (OSError, msgspec.MsgspecError):
            return {}
        return {identity: result for identity, result in results.items() if result.timeout > 0}

    async def measure(self, path: str, timeout: int, check: Callable[[], None]) -> None:
        """Let the watchdog at ``path`` reset this node. Never returns.

        ``check`` is called after each step. If it raises, or if the caller is cancelled, the watchdog is
        disarmed and the earlier results are kept. Raises ``OSError``, or ``KvorumError`` if no reset comes.
        """
        await asyncio.to_thread(os.sync)
        results = await asyncio.to_thread(self.read)
        check()
        watchdog = open_watchdog(path)
        saving: asyncio.Future[None] | None = None
        try:
            watchdog.set_timeout(timeout)
            watchdog.feed()
            fed_at = time.monotonic()
            while (elapsed := time.monotonic() - fed_at) < PATIENCE * watchdog.timeout:  # own loop: real time
                progress = results | {watchdog.identity: Measurement(watchdog.timeout, round(elapsed, 2))}
                saving = asyncio.ensure_future(asyncio.to_thread(self._save, progress))
                await asyncio.shield(saving)
                check()
                await asyncio.sleep(STEP_S)  # noqa: TID251
            results[watchdog.identity] = Measurement(watchdog.timeout, round(elapsed, 2), failed=True)
        finally:
            watchdog.close()
            with contextlib.suppress(OSError):
                if saving is not None:
                    await saving
                await asyncio.to_thread(self._save, results)
        raise KvorumError(
            f"The watchdog '{path}' has not reset this node within {elapsed:.0f} s, so HA no longer uses it. "
            "Check its settings in the firmware, and repeat the test."
        )

    def _save(self, results: Mapping[str, Measurement]) -> None:
        durable.write(self._file, msgspec.json.encode(results))
