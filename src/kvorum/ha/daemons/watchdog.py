"""Controls the watchdog. If nobody feeds the watchdog in time, it resets this node.

    watchdog = open_watchdog("/dev/watchdog", seconds=5)
    watchdog.feed()                 # again and again, at least every ``watchdog.timeout`` seconds
    watchdog.close()                # disarms it

A watchdog device is controlled through the kernel's interface (linux/watchdog.h). In test clusters, the path
may be a Unix socket instead. The process that listens on the socket simulates the device, and receives lines
such as ``feed 5`` and ``close``.
"""

from __future__ import annotations

import array
import errno
import fcntl
import os
import socket
import stat
from abc import ABC, abstractmethod
from pathlib import Path

from kvorum.core.errors import KvorumError

DEVICE = "/dev/watchdog"
_SETTIMEOUT = 0xC0045706
"""The ioctl WDIOC_SETTIMEOUT, or _IOWR('W', 6, int). The driver writes back the timeout that it has set."""
_MAGIC_CLOSE = b"V"
_CLASS = Path("/sys/class/watchdog")


class Watchdog(ABC):
    """An armed watchdog."""

    timeout: float
    """The timeout that the driver reports: the seconds from the last ``feed`` to the reset."""
    kind: str = ""
    """The name of the device or its driver, for the log."""

    @abstractmethod
    def feed(self) -> None:
        """Keep the node running for ``timeout`` more seconds. Raises ``OSError``."""

    @abstractmethod
    def shorten(self, seconds: int) -> None:
        """Set the timeout to ``seconds``, and store the value that the driver chose in ``self.timeout``.

        Raises ``OSError``.
        """

    @abstractmethod
    def reset(self) -> None:
        """Reset the node as soon as the device can. Raises ``OSError``."""

    @abstractmethod
    def close(self) -> None:
        """Disarm the watchdog, so that nothing resets the node any more."""

    @abstractmethod
    def leave_armed(self) -> None:
        """Close the watchdog but leave it armed.

        To prevent a reset, a process must open and feed the watchdog within ``timeout`` seconds.
        """


def open_watchdog(path: str, seconds: int) -> Watchdog:
    """Arm the watchdog. Raises ``KvorumError`` with the reason if that is impossible."""
    try:
        if stat.S_ISSOCK(Path(path).stat().st_mode):
            return _SocketWatchdog(path, seconds)
        return _Device(path, seconds)
    except FileNotFoundError:
        raise KvorumError(
            f"There is no watchdog at '{path}'. Load the driver of this machine's watchdog, or the "
            "module 'softdog'."
        ) from None
    except OSError as error:
        if error.errno == errno.EBUSY:
            raise KvorumError(
                f"Another program uses the watchdog '{path}': systemd (RuntimeWatchdogSec), Corosync "
                "(resources.watchdog_device) or the package watchdog. Disable the watchdog there."
            ) from None
        raise KvorumError(f"The watchdog '{path}' can't be used: {error.strerror}") from None


class _Device(Watchdog):
    def __init__(self, path: str, seconds: int) -> None:
        self._descriptor = os.open(path, os.O_WRONLY | os.O_CLOEXEC)
        try:
            self.shorten(seconds)
        except OSError:
            os.write(self._descriptor, _MAGIC_CLOSE)
            os.close(self._descriptor)
            raise
        name = Path(path).resolve().name
        identity = _CLASS / ("watchdog0" if name == "watchdog" else name) / "identity"
        self.kind = identity.read_text().strip() if identity.exists() else path

    def shorten(self, seconds: int) -> None:
        timeout = array.array("i", [seconds])
        fcntl.ioctl(self._descriptor, _SETTIMEOUT, timeout)
        self.timeout = float(timeout[0])

    def feed(self) -> None:
        os.write(self._descriptor, b"\0")

    def reset(self) -> None:
        fcntl.ioctl(self._descriptor, _SETTIMEOUT, array.array("i", [1]))

    def close(self) -> None:
        os.write(self._descriptor, _MAGIC_CLOSE)
        os.close(self._descriptor)

    def leave_armed(self) -> None:
        os.close(self._descriptor)


class _SocketWatchdog(Watchdog):
    kind = "played by another process"

    def __init__(self, path: str, seconds: int) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_CLOEXEC)
        self._socket.connect(path)
        self.timeout = float(seconds)
        self.feed()

    def shorten(self, seconds: int) -> None:
        self.timeout = float(seconds)
        self.feed()

    def feed(self) -> None:
        self._socket.sendall(f"feed {self.timeout:g}\n".encode())

    def reset(self) -> None:
        self._socket.sendall(b"feed 0\n")

    def close(self) -> None:
        self._socket.sendall(b"close\n")
        self._socket.close()

    def leave_armed(self) -> None:
        self._socket.close()
