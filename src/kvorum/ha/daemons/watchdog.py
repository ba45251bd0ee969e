"""Controls one watchdog device. If nobody feeds an armed watchdog in time, it resets this node.

    watchdog = open_watchdog("/dev/watchdog0")      # arms it
    watchdog.set_timeout(5)
    watchdog.feed()                 # again and again, at least every ``watchdog.timeout`` seconds
    watchdog.close()                # disarms it

A watchdog device is controlled through the kernel's interface (linux/watchdog.h). In test clusters, the path
may be a Unix socket instead. The process that listens on the socket simulates softdog, and receives lines
such as ``feed 5`` and ``close``.

All functions and methods raise ``OSError``.
"""

from __future__ import annotations

import array
import contextlib
import errno
import fcntl
import os
import socket
import stat
import struct
from abc import ABC, abstractmethod
from pathlib import Path

from kvorum.ha.fencing.watchdogs import SOFTDOG

MAX_TIMEOUT_S = 600
MAGIC_CLOSE, ALARM_ONLY = 0x0100, 0x0400
"""Bits of ``Watchdog.options``: closing the file doesn't disarm the device; the device never resets."""
SYSRQ = Path("/proc/sysrq-trigger")

_GETSUPPORT, _SETOPTIONS, _SETTIMEOUT, _GETTIMEOUT = 0x80285700, 0x80045704, 0xC0045706, 0x80045707
_DISABLE, _ENABLE = 1, 2
_INFO = struct.Struct("II32s")


class Watchdog(ABC):
    """An open watchdog."""

    descriptor: int
    timeout: int
    """The timeout that the driver reports, in seconds. The reset can come later (see
    ``ha.fencing.watchdogs``)."""
    identity: str
    """The name that the driver reports."""
    options: int

    @abstractmethod
    def feed(self) -> None:
        """Restart the timer."""

    @abstractmethod
    def set_timeout(self, seconds: int) -> None:
        """Set the shortest timeout from ``seconds`` on that the driver accepts. This feeds the watchdog."""

    @abstractmethod
    def disarm_at_close(self) -> None:
        """Let the end of this process disarm the watchdog, until the next ``feed``."""

    @abstractmethod
    def reset(self) -> None:
        """Reset the node at once."""

    @abstractmethod
    def close(self) -> None:
        """Disarm the watchdog and close it. It is closed even if this raises."""

    @abstractmethod
    def leave_armed(self) -> None:
        """Close the watchdog but leave it armed. Unless systemd holds it open, the kernel feeds it once."""


def open_watchdog(path: str) -> Watchdog:
    """Open and arm the watchdog at ``path``. The caller must set its timeout."""
    if is_socket(path):
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        with connection:
            connection.connect(path)
            return _SocketWatchdog(connection.detach(), 0)
    return _Device(os.open(path, os.O_WRONLY | os.O_CLOEXEC))


def inherited_watchdog(descriptor: int, usual_timeout: int) -> Watchdog:
    """Returns the watchdog that an earlier process has opened, without feeding it.

    A simulated watchdog can't report its timeout, so it continues with ``usual_timeout``.
    """
    if stat.S_ISSOCK(os.fstat(descriptor).st_mode):
        return _SocketWatchdog(descriptor, usual_timeout)
    return _Device(descriptor, inherited=True)


def is_socket(path: str) -> bool:
    """Returns whether ``path`` is a simulated watchdog."""
    return stat.S_ISSOCK(Path(path).stat().st_mode)


class _Device(Watchdog):
    def __init__(self, descriptor: int, *, inherited: bool = False) -> None:
        self.descriptor, self._may_be_stopped = descriptor, inherited
        try:
            info = bytearray(_INFO.size)
            fcntl.ioctl(descriptor, _GETSUPPORT, info)
            self.options, _, identity = _INFO.unpack(info)
            self.identity = identity.partition(b"\0")[0].decode(errors="replace").strip()
            self.timeout = self._call(_GETTIMEOUT, 0)
            if not inherited:
                # The kernel remembers the magic character of a stopped watchdog until the next write. The end
                # of this process would then disarm the device.
                os.write(descriptor, b"\0")
        except OSError as error:
            # Without ENOTTY the file is a watchdog, and opening it has armed it.
            if not inherited and error.errno != errno.ENOTTY:
                with contextlib.suppress(OSError):
                    self.disarm_at_close()
            if not inherited:  # an inherited descriptor belongs to the caller
                os.close(descriptor)
            raise

    def set_timeout(self, seconds: int) -> None:
        # Drivers don't round a short timeout up. They refuse it, and not all of them declare their minimum.
        for candidate in range(seconds, MAX_TIMEOUT_S + 1):
            try:
                self.timeout = self._call(_SETTIMEOUT, candidate)
                return
            except OSError as error:
                if error.errno == errno.EOPNOTSUPP:
                    break
                if error.errno != errno.EINVAL:
                    raise
        self.timeout = self._call(_GETTIMEOUT, 0)  # the timeout is fixed

    def feed(self) -> None:
        if self._may_be_stopped:  # the earlier process may have ended while it was disarming the device
            self._call(_SETOPTIONS, _ENABLE)
            self._may_be_stopped = False
        os.write(self.descriptor, b"\0")

    def disarm_at_close(self) -> None:
        os.write(self.descriptor, b"V")

    def reset(self) -> None:
        try:
            # Not reboot(2): it stops the watchdogs first, and then waits for disks that may hang.
            SYSRQ.write_bytes(b"b")
        except OSError:
            self.set_timeout(1)

    def close(self) -> None:
        try:
            self.disarm_at_close()
            # systemd may still hold the file, so the timer must be stopped here.
            self._call(_SETOPTIONS, _DISABLE)
        finally:
            os.close(self.descriptor)

    def leave_armed(self) -> None:
        os.close(self.descriptor)

    def _call(self, request: int, value: int) -> int:
        argument = array.array("i", [value])
        fcntl.ioctl(self.descriptor, request, argument)
        return argument[0]


class _SocketWatchdog(Watchdog):
    identity, options = SOFTDOG, MAGIC_CLOSE

    def __init__(self, descriptor: int, timeout: int) -> None:
        self.descriptor, self.timeout = descriptor, timeout

    def set_timeout(self, seconds: int) -> None:
        self.timeout = seconds
        self.feed()

    def feed(self) -> None:
        os.write(self.descriptor, f"feed {self.timeout}\n".encode())

    def disarm_at_close(self) -> None:
        pass  # the simulation has no such state

    def reset(self) -> None:
        os.write(self.descriptor, b"feed 0\n")

    def close(self) -> None:
        try:
            os.write(self.descriptor, b"close\n")
        finally:
            os.close(self.descriptor)

    def leave_armed(self) -> None:
        os.close(self.descriptor)
