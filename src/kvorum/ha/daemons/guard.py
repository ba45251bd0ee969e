"""Arms, feeds and disarms the watchdog for pve-ha-lrm.

    guard = Guard("/dev/watchdog", paths.state, time.monotonic)
    guard.protect(lease, needed=True, fast=False)       # repeatedly, while the node runs HA guests
    guard.release()                                     # when the node no longer needs the watchdog

The guard also resets the node if the system disk stops accepting writes (see ``disk_check``), or if the
node's lease ends just as the watchdog is being fed.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable
from pathlib import Path

from kvorum.core.errors import KvorumError
from kvorum.ha.daemons.disk_check import DiskCheck
from kvorum.ha.daemons.watchdog import Watchdog, open_watchdog
from kvorum.ha.lease import Lease
from kvorum.ha.timing import FAST

log = logging.getLogger(__name__)


class Guard:
    """Controls this node's watchdog, and checks that the system disk accepts writes."""

    def __init__(self, device: str, state_dir: Path, clock: Callable[[], float]) -> None:
        self._device, self._clock = device, clock
        self.watchdog: Watchdog | None = None
        """The watchdog, while it is armed."""
        self.disk = DiskCheck(state_dir, clock)
        self.is_resetting = False
        """Whether the node is being reset. The watchdog is then neither fed nor disarmed."""
        self.problem = ""
        """Why the watchdog can't protect guests (empty if no problem is known)."""
        self.slow_reason = ""
        """Why the watchdog can't use the short timeout of ``timing=fast`` (empty if no problem is known)."""

    def protect(self, lease: Lease | None, *, needed: bool, fast: bool) -> None:
        """Feed the watchdog if the lease is valid. A disarmed watchdog is armed first if ``needed`` is true.

        ``fast`` says whether the node uses the short timeouts of ``timing=fast``.

        Resets the node if the system disk has failed, or if the lease ends during the call.
        """
        if lease is None or not lease.holds(self._clock()):
            if self.watchdog is None:
                self.disk.pause()  # the disk is not checked while the node waits for its lease
            return
        if self.watchdog is None and not needed:
            return
        self.disk.start_if_due()
        if self.watchdog is None and not self._arm(lease.watchdog, fast=fast):
            return
        assert self.watchdog is not None
        if problem := self.disk.problem:
            self._reset_node(problem)
            return
        try:
            self.watchdog.feed()
        except OSError as error:
            log.error("can't reset the watchdog's timer: %s", error)
            self.leave_armed()  # close the device, so that the next call can open it again
        if not lease.holds(self._clock()):
            # The watchdog was just fed, so it might fire only after the guests have started on other nodes.
            self._reset_node("The lease ended while this daemon was paused.")

    def release(self) -> None:
        """Disarm the watchdog, and pause the system disk's write test."""
        self.disk.pause()
        if self.watchdog is not None:
            self.disarm()
            log.info("disarmed the watchdog, because this node runs no HA resource")

    def disarm(self) -> None:
        """Close the watchdog, so that it doesn't reset the node."""
        if self.watchdog is not None:
            self.watchdog.close()
            self.watchdog = None

    def leave_armed(self) -> None:
        """Close the watchdog without disarming it. It resets the node unless a process feeds it in time."""
        if self.watchdog is not None:
            self.watchdog.leave_armed()
            self.watchdog = None

    def shorten(self) -> None:
        """Shorten an armed watchdog's timeout to the value for ``timing=fast``.

        If the watchdog's driver refuses, record the reason in ``slow_reason``.
        """
        if self.watchdog is not None and self.watchdog.timeout > FAST.watchdog:
            with contextlib.suppress(OSError):
                self.watchdog.shorten(round(FAST.watchdog))
            if self.watchdog.timeout > FAST.watchdog:
                self.slow_reason = _long_timeout_reason(self.watchdog)

    def _reset_node(self, reason: str) -> None:
        log.critical("resetting this node: %s", reason)
        self.is_resetting, self.problem = True, "This node is being reset."
        if self.watchdog is not None:
            with contextlib.suppress(OSError):
                self.watchdog.reset()

    def _arm(self, max_timeout: float, *, fast: bool) -> bool:
        """Arm the watchdog with a timeout of at most ``max_timeout`` seconds. Return whether that worked."""
        try:
            self.watchdog = watchdog = open_watchdog(self._device, round(max_timeout))
            if watchdog.timeout > max_timeout and fast:
                self.slow_reason = _long_timeout_reason(watchdog)
                self.disarm()
                return False  # the next heartbeats announce the default timeouts
            if watchdog.timeout > max_timeout:
                self.disarm()
                raise KvorumError(
                    f"The watchdog '{self._device}' only resets this node after {watchdog.timeout:g} s; "
                    f"HA needs {max_timeout:g} s or less."
                )
        except KvorumError as error:
            if str(error) != self.problem:
                log.error("%s", error)
            self.problem = str(error)
            return False
        self.problem = ""
        log.info("armed the watchdog: %s, %g s", watchdog.kind, watchdog.timeout)
        return True


def _long_timeout_reason(watchdog: Watchdog) -> str:
    return f"Its watchdog only resets it after {watchdog.timeout:g} s. Short times need {FAST.watchdog:g} s."
