"""Opens the TCP ports on which a node receives migrations and replications.

They lie in a small range, so that the other high ports stay free for port forwards.
"""

from __future__ import annotations

import errno
import secrets
import socket
from pathlib import Path

from kvorum.core.small_files import text_in

PORTS = range(60000, 61000)
"""The end of the range that Linux uses by default."""
KERNELS_RANGE = Path("/proc/sys/net/ipv4/ip_local_port_range")
"""Also applies to IPv6."""


def usable() -> range:
    """Returns this node's ports.

    They stay within the kernel's range, because the firewalls between the nodes were opened for that range.
    """
    first, last = map(int, text_in(KERNELS_RANGE).split() or (PORTS[0], PORTS[-1]))
    return PORTS if first <= PORTS[0] and last >= PORTS[-1] else range(first, last + 1)[-len(PORTS) :]


def listen(address: str) -> socket.socket:
    """Returns a socket that listens on a free one of the ``usable`` ports. Raises ``OSError``.

    The search starts at a random port, so that a late client of an earlier transfer rarely meets a new one.
    """
    ports, family = usable(), socket.AF_INET6 if ":" in address else socket.AF_INET
    start = secrets.randbelow(len(ports))
    for port in (*ports[start:], *ports[:start]):
        try:
            return socket.create_server((address, port), family=family)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
    raise OSError(errno.EADDRINUSE, f"all TCP ports from {ports[0]} to {ports[-1]} are in use at {address}")
