"""Wakes a node with wake-on-LAN, by sending a magic packet as a UDP broadcast.

The packet consists of six 0xFF bytes, followed by 16 copies of the MAC address.
"""

from __future__ import annotations

import socket

from kvorum.core.errors import KvorumError
from kvorum.node.node_config import WakeRequest

PORT = 9


def magic_packet(mac: str) -> bytes:
    """Returns the packet that wakes the network card with this address."""
    return b"\xff" * 6 + bytes.fromhex(mac.replace(":", "")) * 16


async def send(request: WakeRequest) -> None:
    """Send a wake-on-LAN packet. Raises ``KvorumError`` if the interface can't send it."""
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as sock:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_BROADCAST, 1)
            if request.interface:
                sock.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, request.interface.encode())
            sock.sendto(magic_packet(request.mac), (request.broadcast, PORT))
    except OSError as error:
        destination = f"{request.broadcast}{f' on {request.interface}' if request.interface else ''}"
        raise KvorumError(f"can't send the wake-up packet to {destination}: {error.strerror}") from error
