"""Takes over the listening sockets that systemd opened for this process (sd_listen_fds(3))."""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping

LISTEN_FDS_START = 3


def inherited(environment: Mapping[str, str] = os.environ, pid: int | None = None) -> list[socket.socket]:
    """Returns the listening sockets for this process. The list is empty if systemd passed none."""
    if environment.get("LISTEN_PID") != str(pid or os.getpid()):
        return []
    count = environment.get("LISTEN_FDS", "")
    sockets = []
    for number in range(LISTEN_FDS_START, LISTEN_FDS_START + (int(count) if count.isdigit() else 0)):
        os.set_inheritable(number, False)
        sockets.append(socket.socket(fileno=number))
    return sockets
