"""Lists the TCP ports on which a container listens."""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
import struct
from pathlib import Path

_LISTENING = "0A"
"""The state of a listening socket in /proc/net/tcp (proc_net(5))."""


def listening_ports(pid: int, *, with_loopback: bool = False) -> set[int]:
    """Returns the TCP ports that others can reach in a process's network namespace. This call blocks.

    By default, a loopback address doesn't count: databases listen there while they create their first data.
    """
    ports = set()
    for table in ("tcp", "tcp6"):
        with contextlib.suppress(OSError), Path(f"/proc/{pid}/net/{table}").open() as lines:
            for _, local, _, state, *_ in map(str.split, itertools.islice(lines, 1, None)):
                if state != _LISTENING:
                    break  # the kernel lists the listening sockets first
                words, _, port = local.partition(":")
                numbers = struct.iter_unpack(">I", bytes.fromhex(words))  # each was in the host's byte order
                host = ipaddress.ip_address(b"".join(struct.pack("=I", *each) for each in numbers))
                if with_loopback or not (getattr(host, "ipv4_mapped", None) or host).is_loopback:
                    ports.add(int(port, 16))
    return ports
