"""Arms, feeds and disarms the watchdogs for pve-ha-lrm.

    guard = Guard(devices, descriptors, timing, paths.state, time.monotonic, resuming=False)
    guard.survey()                                      # repeatedly, to notice changes of the devices
    guard.protect(lease, needed=True, stored_s=0)       # repeatedly, while the node runs HA guests
    guard.feed_paused()                                 # instead, while they are paused
    guard.release()                                     # when the node no longer needs a watchdog

systemd holds the armed devices open. So the end of this process doesn't feed them, and the next process
inherits them.

The guard itself resets the node in three cases: the system disk stops accepting writes (see ``disk_check``),
the lease ends just as the watchdogs are being fed, or the watchdogs are overdue.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import math
import os
from collections.abc import Callable
from pathlib import Path

from kvorum.core.systemd.descriptors import DescriptorStore
from kvorum.ha.daemons.disk_check import DiskCheck
from kvorum.ha.daemons.muting import watchdogs_among
from kvorum.ha.daemons.watchdog import Watchdog, inherited_watchdog, open_watchdog
from kvorum.ha.daemons.watchdog_devices import Devices, explain
from kvorum.ha.fencing import pause
from kvorum.ha.fencing.lease import Lease
from kvorum.ha.fencing.timing import FAST, Timing
from kvorum.ha.fencing.watchdogs import (
    SOFTDOG,
    Driver,
    Plan,
    Timeouts,
    allowed_reset_s,
    arming,
    choose,
    late_reason,
    reset_seconds,
    short_times_obstacle,
)
from kvorum.ha.status.reports import WatchdogReport

log = logging.getLogger(__name__)

SURVEY_S = 5.0
"""The seconds between two surveys of the devices, while none is armed."""


class Guard:
    """Controls this node's watchdogs, and checks that the system disk accepts writes."""

    def __init__(
        self,
        devices: Devices,
        descriptors: DescriptorStore,
        usual: Timing,
        state_dir: Path,
        clock: Callable[[], float],
        *,
        resuming: bool,
    ) -> None:
        """``resuming`` says whether the daemon's previous run may have left watchdogs armed."""
        self._devices, self._descriptors, self._usual, self._clock = devices, descriptors, usual, clock
        self._held = descriptors.works
        self.armed: dict[Driver, Watchdog] = {}
        """The armed watchdogs, softdog first."""
        self.disk = DiskCheck(state_dir, clock)
        self.is_resetting = False
        """Whether the node is being reset. The watchdogs are then neither fed nor disarmed."""
        self._plan, self._drivers = Plan(), list[Driver]()
        self._surveyed_at = self._closed_at = -math.inf
        self._fed_at = -math.inf
        self._has_shortened = False
        self._inherit()
        self._left_armed = devices.possibly_armed() if resuming and not self.armed else set()
        """The paths of the devices that may be armed although no process has them open."""
        self.survey()

    @property
    def reset_s(self) -> float:
        """The longest time from a feeding to the reset, now or once armed. 0 without a usable watchdog."""
        return reset_seconds(self._timeouts(), held=self._held) if self.armed else self._plan.reset_s

    @property
    def late_reason(self) -> str:
        """Why ``reset_s`` is longer than usual (otherwise empty)."""
        return late_reason(self._timeouts(), held=self._held) if self.reset_s > self._usual.watchdog else ""

    @property
    def slow_reason(self) -> str:
        """Why the watchdogs can't use the short timeout of ``timing=fast`` (empty if they can)."""
        if not self.armed:
            return short_times_obstacle(self._plan.short_reset_s)
        if self._has_shortened:
            return short_times_obstacle(self.reset_s)
        timeouts = ((driver, driver.short_timeout) for driver in self.armed)
        return short_times_obstacle(reset_seconds(timeouts, held=self._held))

    def report(self) -> WatchdogReport:
        """Returns what the other nodes learn about this node's watchdogs."""
        used = tuple(driver.path for driver, _ in self._timeouts())
        return WatchdogReport(tuple(self._drivers), used, "" if self.armed else self._plan.problem)

    def survey(self, *, now: bool = False) -> None:
        """Look at the devices again, if none is armed and the last survey is old or ``now`` is true."""
        if self.armed or self._is_closing() or not (now or self._clock() - self._surveyed_at >= SURVEY_S):
            return
        self._drivers, self._surveyed_at = self._devices.survey(self._left_armed), self._clock()
        plan = choose(self._drivers, held=self._held)
        if plan.problem and plan.problem != self._plan.problem:
            log.error("this node can't run guests under HA. %s", plan.problem)
        self._plan = plan

    def protect(self, lease: Lease | None, *, needed: bool, stored_s: float) -> None:
        """Feed the watchdogs if the lease is valid. They are armed first if ``needed`` is true.

        ``stored_s`` is the longer reset time that the store has acknowledged for this node, or 0.
        """
        if lease is None or not lease.holds(self._clock()):
            if not self.armed:
                self.disk.pause()  # the disk is not checked while the node waits for its lease
            elif lease is not None and self._is_overdue(lease):
                self.reset_node("The lease has ended, and no watchdog has reset the node in time.")
            return
        if not self.armed and not needed:
            return
        self.disk.start_if_due()
        if not self.armed and not self._arm(allowed_reset_s(lease.watchdog, self._usual, stored_s)):
            return
        if problem := self.disk.problem:
            self.reset_node(problem)
            return
        is_fed = self._feed()
        if not lease.holds(self._clock()):
            # The watchdog was just fed, so it might fire only after the guests have started on other nodes.
            self.reset_node("The lease ended while this daemon was paused.")
        elif not is_fed:
            self._left_armed = {driver.path for driver in self.armed}
            self._close_all(disarm=False)  # so that a later call can open the devices again

    def pause_at(self, lease: Lease) -> float:
        """Returns when the node must pause its guests, if the armed watchdogs are not fed before."""
        return pause.begins_at(lease, self._fed_at, min(each.timeout for each in self.armed.values()))

    def feed_paused(self) -> None:
        """Feed the armed watchdogs without a lease. The caller has just proved the guests' pause."""
        self.disk.start_if_due()
        if problem := self.disk.problem:
            self.reset_node(problem)
        else:
            self._feed()

    def release(self, reason: str = "this node runs no HA resource") -> None:
        """Disarm the watchdogs, and pause the system disk's write test."""
        self.disk.pause()
        while self._left_armed:
            with contextlib.suppress(OSError):
                open_watchdog(self._left_armed.pop()).close()
        if self.armed:
            self.disarm()
            log.info("disarmed the watchdog, because %s", reason)

    def disarm(self) -> None:
        """Close the watchdogs, so that they don't reset the node."""
        self._close_all(disarm=True)

    def leave_armed(self) -> None:
        """Leave the armed watchdogs to the daemon's next run, which must come before they expire."""
        while self.armed:
            self.armed.popitem()[1].leave_armed()

    def shorten(self, lease: Lease) -> None:
        """Shorten the armed watchdogs' timeouts for ``timing=fast``. ``slow_reason`` says if that failed."""
        # Setting a timeout feeds the watchdog, so it needs the lease.
        if self.armed and not (self._has_shortened or self.is_resetting) and lease.holds(self._clock()):
            self._has_shortened = True
            for watchdog in self.armed.values():
                if watchdog.timeout > FAST.watchdog:
                    with contextlib.suppress(OSError):
                        watchdog.set_timeout(round(FAST.watchdog))

    def _timeouts(self) -> list[tuple[Driver, float]]:
        if self.armed:
            return [(driver, watchdog.timeout) for driver, watchdog in self.armed.items()]
        return [(driver, driver.timeout) for driver in self._plan.drivers]

    def _is_closing(self) -> bool:
        """Returns whether systemd may not have closed its copies of the devices yet."""
        return self._clock() - self._closed_at < self._usual.interval / 2

    def _is_overdue(self, lease: Lease) -> bool:
        reset_by = max(lease.until, self._fed_at) + max(lease.watchdog, self.reset_s)
        return lease.until > 0 and self._clock() > reset_by + self._usual.margin / 4

    def _inherit(self) -> None:
        """Take over the watchdogs that systemd has held open for this process."""
        for path, descriptor in watchdogs_among(self._descriptors.inherited).items():
            try:
                watchdog = inherited_watchdog(descriptor, round(self._usual.watchdog))
            except OSError as error:
                log.error("can't take over the watchdog '%s': %s", path, error)
                with contextlib.suppress(OSError):
                    os.close(descriptor)
                self._forget(path)
                continue
            driver = Driver(path, watchdog.identity, watchdog.timeout, round(FAST.watchdog), armed=True)
            self.armed[self._devices.with_measurement(driver)] = watchdog
        self.armed = dict(sorted(self.armed.items(), key=lambda pair: pair[0].identity != SOFTDOG))
        self._drivers = list(self.armed)

    def _arm(self, limit_s: float) -> bool:
        """Arm the watchdogs so that a reset comes within ``limit_s`` seconds. Return whether that worked."""
        self.survey(now=True)
        timeouts = arming(self._plan, limit_s)
        if timeouts is None or self._is_closing():
            return False
        short = timeouts is Timeouts.SHORT
        for driver in self._plan.drivers:
            try:
                self.armed[driver] = watchdog = open_watchdog(driver.path)
                self._descriptors.keep(driver.path, watchdog.descriptor)
                watchdog.set_timeout(round(FAST.watchdog if short else self._usual.watchdog))
            except OSError as error:
                log.error("%s", explain(driver, error))
                self._devices.forget(driver.path)
                if error.errno in (errno.EBUSY, errno.ENOENT):
                    self._left_armed.discard(driver.path)
                self._give_up(driver)
        if not self.armed or self.reset_s > limit_s:
            for driver in reversed(list(self.armed)):
                self._give_up(driver)
            return False
        self._left_armed, self._has_shortened = set(), short
        names = " and ".join(
            f"{watchdog.identity} ({watchdog.timeout} s)" for watchdog in self.armed.values()
        )
        log.info("armed the watchdog: %s; a reset takes at most %g s", names, self.reset_s)
        return True

    def _give_up(self, driver: Driver) -> None:
        """Undo the arming of a device. One that was already armed may protect guests, and stays armed."""
        if driver in self.armed:
            self._close(driver, disarm=not driver.armed)

    def _feed(self) -> bool:
        self._fed_at = self._clock()
        is_fed = True
        for driver, watchdog in self.armed.items():
            try:
                watchdog.feed()
            except OSError as error:
                log.error("can't restart the timer of the watchdog '%s': %s", driver.path, error)
                is_fed = False
        return is_fed

    def _close_all(self, *, disarm: bool) -> None:
        for driver in reversed(list(self.armed)):  # softdog last, in case this process ends in between
            self._close(driver, disarm=disarm)

    def _close(self, driver: Driver, *, disarm: bool) -> None:
        watchdog = self.armed.pop(driver)
        try:
            watchdog.close() if disarm else watchdog.leave_armed()
        except OSError as error:
            log.error("the watchdog '%s' may still be armed, and reset this node: %s", driver.path, error)
        self._forget(driver.path)
        self._surveyed_at = -math.inf

    def _forget(self, path: str) -> None:
        try:
            self._descriptors.forget(path)
        except OSError as error:
            log.error("systemd keeps the watchdog '%s' open until pve-ha-lrm restarts: %s", path, error)
        self._closed_at = self._clock()

    def reset_node(self, reason: str) -> None:
        """Reset this node at once."""
        log.critical("resetting this node: %s", reason)
        self.is_resetting = True
        for watchdog in self.armed.values():
            try:
                watchdog.reset()
            except OSError as error:
                log.error("can't reset this node at once, so its watchdog has to: %s", error)
