"""Starts the worker processes that access file servers, and gives the daemon a socket to each worker."""

from __future__ import annotations

import atexit
import socket
import threading

from kvorum.core import programs
from kvorum.core.programs import DEVNULL, BlockingProcess, Ending

_ENDING = Ending(signal=None, grace_s=5.0)


class Launcher:
    """Starts worker processes.

    Each worker is forked from one long-lived process, which has already imported the modules that workers
    need.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process: BlockingProcess | None = None
        self._control: socket.socket | None = None

    def connect(self) -> socket.socket:
        """Returns a socket to a new worker. Closing the socket ends the worker. Raises ``OSError``."""
        daemon_end, child_end = socket.socketpair()
        with child_end, self._lock:
            try:
                self._send(child_end)
            except OSError:  # the process was not started yet, or was killed
                self._stop()
                self._start()
                self._send(child_end)
        return daemon_end

    def close(self) -> None:
        """End the process that forks the workers. Workers that are already connected keep running."""
        with self._lock:
            self._stop()

    def _send(self, connection: socket.socket) -> None:
        if self._control is None:
            raise OSError("the process was not started")
        socket.send_fds(self._control, [b"."], [connection.fileno()])

    def _start(self) -> None:
        self._control, child_end = socket.socketpair()
        with child_end:
            command, env = programs.worker(__package__, str(child_end.fileno())), programs.in_english()
            self._process = BlockingProcess(
                command, stdout=DEVNULL, pass_fds=[child_end.fileno()], env=env, ending=_ENDING
            )

    def _stop(self) -> None:
        if self._control is not None:
            self._control.close()
            self._control = None
        if self._process is not None:
            self._process.end()
            self._process = None


LAUNCHER = Launcher()
atexit.register(LAUNCHER.close)
