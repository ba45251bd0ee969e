"""Feeds the inherited watchdogs while a restarted pve-ha-lrm loads its code and waits for the store.

    feeding = EarlyFeeding(descriptors.inherited, paths.run, freezer.proves)
    feeding.start()     # first of all
    feeding.stop()      # before a ``Guard`` takes the watchdogs over

The feeding relies on the lease that the previous run has saved, and never renews that lease. So the node is
reset no later than the other nodes expect, unless that run has paused the guests. This module must import
little, because the timer is running.
"""

from __future__ import annotations

import contextlib
import math
import threading
import time
from collections.abc import Callable, Mapping
from pathlib import Path

from kvorum.ha.daemons import run_state
from kvorum.ha.daemons.muting import watchdogs_among
from kvorum.ha.daemons.watchdog import Watchdog, inherited_watchdog

INTERVAL_S = 0.25
"""The time between two feedings. None begins closer than this to the lease's end."""


class EarlyFeeding:
    """Feeds watchdogs from a thread, while the saved lease or the pause lasts, and until ``stop``."""

    def __init__(
        self,
        inherited: Mapping[str, int],
        run_dir: Path,
        proves_pause: Callable[[], bool],
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """``inherited`` has the descriptors of the armed watchdogs. This class never closes them."""
        self._clock, self._until = clock, 0.0
        self._proves_pause = proves_pause
        self._watchdogs: list[Watchdog] = []
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, name="early feeding", daemon=True)
        if inherited and (previous := run_state.previous_run(run_dir)):
            self._until = previous.lease_until
            for descriptor in watchdogs_among(inherited).values():
                with contextlib.suppress(OSError):  # the guard reports the error
                    self._watchdogs.append(inherited_watchdog(descriptor, math.ceil(previous.watchdog)))

    def start(self) -> None:
        """Feed the watchdogs now, and go on in the background."""
        if self.feed():
            self._thread.start()

    def stop(self) -> None:
        """End the feeding. No watchdog is touched after this returns."""
        self._stopped.set()
        if self._thread.is_alive():
            self._thread.join()

    def feed(self) -> bool:
        """Feed the watchdogs if the saved lease or the pause holds, and return whether it still does."""
        if not self._watchdogs:
            return False
        is_paused = self._proves_pause()
        if not is_paused and self._clock() >= self._until - INTERVAL_S:
            return False
        for watchdog in self._watchdogs:
            with contextlib.suppress(OSError):
                watchdog.feed()
        if is_paused or self._clock() < self._until:
            return True
        # This process has stalled. The watchdog might now fire only after the guests have started elsewhere.
        for watchdog in self._watchdogs:
            with contextlib.suppress(OSError):
                watchdog.reset()
        return False

    def _run(self) -> None:
        while not self._stopped.wait(INTERVAL_S) and self.feed():
            pass
