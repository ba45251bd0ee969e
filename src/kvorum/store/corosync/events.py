"""Tells a daemon when its Corosync has started, has reloaded corosync.conf, or has ended."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable, Iterable

from kvorum.core.reconciler import TICK_S, Reconciler, Signal, Source
from kvorum.store.corosync.cmap import Cmap
from kvorum.store.corosync.connection import connected, kept
from kvorum.store.corosync.errors import CorosyncError


class CorosyncEvents:
    """Keeps the daemon's connection, and listens on it."""

    def __init__(self) -> None:
        self.changed = Signal()
        self._tracked: Cmap | None = None

    async def run(self, on: Iterable[Source], is_expected: Callable[[], object]) -> None:
        """Listen until cancelled. While Corosync is expected but missing, retry at events and ticks."""

        async def step() -> float | None:
            return await self._listen() if is_expected() else None

        with kept():
            await Reconciler(
                "connection to Corosync", step, on=on, every_s=TICK_S, while_=is_expected, pause_s=0.05
            ).run()

    async def _listen(self) -> float | None:
        loop, readable, before = asyncio.get_running_loop(), asyncio.Event(), self._tracked
        descriptor = await asyncio.to_thread(self._dispatch, loop)
        if self._tracked is not before:
            self.changed.notify()
        if descriptor is None:
            return None
        try:
            loop.add_reader(descriptor, readable.set)
            await readable.wait()
        finally:
            loop.remove_reader(descriptor)
            os.close(descriptor)
        return 0.0

    def _dispatch(self, loop: asyncio.AbstractEventLoop) -> int | None:
        """Returns a copy of the connection's descriptor, because any thread may close the original."""

        def notify(*_: object) -> None:
            loop.call_soon_threadsafe(self.changed.notify)

        try:
            with connected(Cmap) as cmap:
                if cmap is not self._tracked:
                    cmap.track("config.reload_in_progress", notify)
                    self._tracked = cmap
                return os.dup(cmap.fileno)
        except CorosyncError:
            self._tracked = None
            return None
