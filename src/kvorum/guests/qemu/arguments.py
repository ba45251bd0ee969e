"""Defines parts of QEMU's command line. It imports nothing that talks to QEMU, so forecasts may use it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kvorum.guests.qemu.disks import fd_set

SANDBOX = "on,obsolete=deny,elevateprivileges=deny,spawn=deny,resourcecontrol=deny"
"""The value of QEMU's ``-sandbox``."""
AWAIT_DAEMON = "server=on,wait=on"
"""The options of the listening QMP socket that the daemon connects to right after the start.

QEMU accepts this first connection before it goes on. Otherwise, its main thread and its monitor's thread may
both try to accept it. Then one of them blocks for good, or the handshake is garbled.
"""


@dataclass(frozen=True, slots=True)
class Link:
    """The host's side of a network card: the descriptors of its tap.

    A card without descriptors uses QEMU's built-in NAT.
    """

    fds: tuple[int, ...] = ()
    """The tap's descriptors, one for each queue."""
    vhost_fds: tuple[int, ...] = ()
    mtu: int = 0
    """The bridge's MTU, which a card with ``mtu=1`` inherits."""
    is_vnet: bool = False
    """Whether the bridge is a vnet, whose MTU a card inherits by default."""


def fd_arguments(fds: Mapping[str, int]) -> Iterator[str]:
    """Returns the ``-add-fd`` arguments that pass the opened drive files to QEMU."""
    for key, descriptor in fds.items():
        yield from ("-add-fd", f"fd={descriptor},set={fd_set(key)},opaque={key}")
