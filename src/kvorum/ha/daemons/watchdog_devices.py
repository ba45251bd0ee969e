"""Finds this node's watchdog devices, and learns which of them HA can use and with which timeouts.

A driver reveals its timeouts only while its device is open, and opening the device arms it. So each free
device is armed once for a moment. A device that is already armed is never touched, because closing it would
feed or disarm it.
"""

from __future__ import annotations

import errno
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path

from kvorum.core.small_files import value_in
from kvorum.ha.daemons import module_options
from kvorum.ha.daemons.measurements import Measurements
from kvorum.ha.daemons.watchdog import ALARM_ONLY, MAGIC_CLOSE, is_socket, open_watchdog
from kvorum.ha.fencing.timing import FAST
from kvorum.ha.fencing.watchdogs import SOFTDOG, Driver

DEV, SYS = Path("/dev"), Path("/sys")
_OLD_NAME = "watchdog"
"""Another name for watchdog0. It is the only name of drivers outside sysfs, such as ipmi_watchdog."""
_IPMI = "IPMI"
"""The identity of ipmi_watchdog. It stays armed when its file is closed, but does not report that ability."""


class Devices:
    """The watchdog devices of this node."""

    def __init__(self, configured: str, measurements: Measurements, usual_timeout: int) -> None:
        """``configured`` is the hardware watchdog that the administrator has chosen, or "" for any."""
        self._configured, self._measurements, self._usual_timeout = configured, measurements, usual_timeout
        self._probed: dict[tuple[str, str], Driver] = {}
        self._softdog_option = _harmful_softdog_option()

    def survey(self, left_armed: Collection[str]) -> list[Driver]:
        """Returns all devices. ``left_armed`` has the paths of those that pve-ha-lrm may have left armed."""
        if self._is_simulated():
            short = min(self._usual_timeout, round(FAST.watchdog))
            return [Driver(self._configured, SOFTDOG, self._usual_timeout, short)]
        return [self.with_measurement(self._driver(path, path in left_armed)) for path in self._paths()]

    def possibly_armed(self) -> set[str]:
        """Returns the paths of the devices that the kernel does not show as disarmed."""
        return (
            set() if self._is_simulated() else {p for p in self._paths() if _value(p, "state") != "inactive"}
        )

    def with_measurement(self, driver: Driver) -> Driver:
        """Returns ``driver`` with the result of ``ha-manager watchdog-test``, if there is one."""
        result = self._measurements.read().get(driver.identity)
        if result is None:
            return driver
        if result.failed and not driver.obstacle:
            return replace(
                driver, obstacle=f"{_name(driver)} did not reset the node in 'ha-manager watchdog-test'."
            )
        return replace(driver, measured=result.seconds / result.timeout)

    def _is_simulated(self) -> bool:
        try:
            return bool(self._configured) and is_socket(self._configured)
        except OSError:
            return False

    def _paths(self) -> list[str]:
        names = sorted(folder.name for folder in (SYS / "class/watchdog").glob("watchdog*"))
        paths = [str(DEV / name) for name in names]
        has_first = "watchdog0" in names
        if self._configured:
            chosen = Path(self._configured).resolve()
            chosen = DEV / "watchdog0" if chosen == DEV / _OLD_NAME and has_first else chosen
            others = [path for path in paths if _value(path, "identity") == SOFTDOG and path != str(chosen)]
            return [*others, str(chosen)]
        return paths if has_first or not (DEV / _OLD_NAME).exists() else [*paths, str(DEV / _OLD_NAME)]

    def _driver(self, path: str, left_armed: bool) -> Driver:
        driver = Driver(path, _value(path, "identity"))
        if _cannot_be_disarmed(path):
            reason = "can't be disarmed (nowayout), so it would reset the node when the last HA guest leaves."
            return replace(driver, obstacle=f"{_name(driver)} {reason}")
        if driver.identity == SOFTDOG and self._softdog_option and not left_armed:
            reason = f"does not reset the node at once, because of its option {self._softdog_option}."
            return replace(driver, obstacle=f"{_name(driver)} {reason} Remove the option, and reboot.")
        if left_armed:
            timeout = max(self._usual_timeout, int(_value(path, "timeout") or 0))
            return replace(driver, timeout=timeout, short_timeout=round(FAST.watchdog), armed=True)
        if _value(path, "state") == "active":
            return replace(driver, obstacle=explain(driver, OSError(errno.EBUSY, "")))
        key = (path, driver.identity)
        try:
            if key not in self._probed:
                self._probed[key] = self._probe(path)
        except OSError as error:
            return replace(driver, obstacle=explain(driver, error))
        return self._probed[key]

    def forget(self, path: str) -> None:
        """Try the device at ``path`` again in the next survey."""
        self._probed = {key: driver for key, driver in self._probed.items() if key[0] != path}

    def _probe(self, path: str) -> Driver:
        watchdog = open_watchdog(path)
        try:
            watchdog.disarm_at_close()
            watchdog.set_timeout(round(FAST.watchdog))
            short = watchdog.timeout
            watchdog.set_timeout(self._usual_timeout)
        finally:
            watchdog.close()
        driver = Driver(path, watchdog.identity)
        is_ipmi = watchdog.identity == _IPMI
        if watchdog.options & ALARM_ONLY or (is_ipmi and _ipmi_option("action") == "none"):
            return replace(driver, obstacle=f"{_name(driver)} only raises an alarm, and resets nothing.")
        if not (watchdog.options & MAGIC_CLOSE or is_ipmi):
            return replace(driver, obstacle=f"{_name(driver)} would stop if pve-ha-lrm were killed.")
        return replace(driver, timeout=watchdog.timeout, short_timeout=short)


def explain(driver: Driver, error: OSError) -> str:
    """Returns a sentence that says why a device could not be opened or set up."""
    if error.errno == errno.EBUSY:
        return (
            f"{_name(driver)} is used by another program, such as systemd (RuntimeWatchdogSec), Corosync "
            "(resources.watchdog_device) or the package watchdog."
        )
    if error.errno == errno.ENOENT:
        return f"There is no watchdog at '{driver.path}'."
    if error.errno == errno.ENOTTY:
        return f"'{driver.path}' is not a watchdog."
    return f"{_name(driver)} can't be used: {error.strerror}."


def _name(driver: Driver) -> str:
    return f"The watchdog '{driver.path}'" + (f" ({driver.identity})" if driver.identity else "")


def _cannot_be_disarmed(path: str) -> bool:
    if Path(path).name == _OLD_NAME:
        return _ipmi_option("nowayout") == "Y"
    return _value(path, "nowayout") == "1"


def _ipmi_option(name: str) -> str:
    return value_in(SYS / "module/ipmi_watchdog/parameters" / name)


def _harmful_softdog_option() -> str:
    """Returns a configured option with which softdog resets late or never, or "" if there is none."""
    for name, value in module_options.configured("softdog"):
        if name == "soft_reboot_cmd" or (name == "soft_noboot" and value != "0"):
            return f"{name}={value}"
    return ""


def _value(path: str, attribute: str) -> str:
    """Returns a device's attribute from sysfs, or "" if it has none."""
    return value_in(SYS / "class/watchdog" / Path(path).name / attribute)
