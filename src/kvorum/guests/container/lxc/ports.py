"""Lists the TCP ports on which a container listens."""

from __future__ import annotations

import contextlib
import ipaddress
import itertools
import struct
from collections.abc import Iterator
from pathlib import Path

_LISTENING = "0A"
"""The state of a listening socket in /proc/net/tcp (proc_net(5))."""


def listening_ports(pid: int) -> set[int]:
    """Returns the TCP ports that others can reach in a process's network namespace. This call blocks.

    A loopback address doesn't count, because databases listen there while they create their first data.
    """
    return {port for port, is_loopback in _listeners(pid) if not is_loopback}


def is_listening(pid: int, port: int) -> bool:
    """Returns whether a TCP port listens on any address in a process's network namespace. This blocks."""
    return any(found == port for found, _ in _listeners(pid))


def _listeners(pid: int) -> Iterator[tuple[int, bool]]:
    """Yields the port of each listening socket, and whether its address is a loopback address."""
    folder = Path(f"/proc/{pid}/net")
    for version in ("", "6"):
        with contextlib.suppress(OSError):
            # Even for an empty table, the kernel walks the whole node's hash table, which takes milliseconds.
            if f"TCP{version}: inuse 0" not in (folder / f"sockstat{version}").read_text():
                yield from _read_table(folder / f"tcp{version}")


def _read_table(table: Path) -> Iterator[tuple[int, bool]]:
    with table.open() as lines:
        for _, local, _, state, *_ in map(str.split, itertools.islice(lines, 1, None)):
            if state != _LISTENING:
                break  # the kernel lists the listening sockets first
            words, _, port = local.partition(":")
            numbers = struct.iter_unpack(">I", bytes.fromhex(words))  # each was in the host's byte order
            host = ipaddress.ip_address(b"".join(struct.pack("=I", *each) for each in numbers))
            yield int(port, 16), (getattr(host, "ipv4_mapped", None) or host).is_loopback
