"""Stands in for the network cards of the lab's machines, which listen for wake-on-LAN while they are off.

A magic packet is a broadcast, so it reaches the switch's own address too. The listener runs in the lab's
network namespace, and sees nothing of the host's networks.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from kvorum.devtools.lab.plan import Machine

_ANYWHERE = ("0.0.0.0", 9)  # noqa: S104  # only such a socket gets broadcasts


def addressed(packet: bytes, machines: Sequence[Machine]) -> list[str]:
    """Returns the machines that have a card for which a packet is the magic one."""
    return [
        machine.name
        for machine in machines
        for network in machine.networks
        if b"\xff" * 6 + bytes.fromhex(machine.mac(network).replace(":", "")) * 16 in packet
    ]


async def serve(
    machines: Sequence[Machine], wake: Callable[[str], None], address: tuple[str, int] = _ANYWHERE
) -> asyncio.DatagramTransport:
    """Call ``wake`` with a machine's name for each of its magic packets. Raises ``OSError``."""

    class Listener(asyncio.DatagramProtocol):
        def datagram_received(self, data: bytes, sender: object) -> None:
            for name in addressed(data, machines):
                wake(name)

    transport, _ = await asyncio.get_running_loop().create_datagram_endpoint(Listener, local_addr=address)
    return transport
