"""Announces an address, and finds out whether another machine has it (RFC 5227). The functions block."""

from __future__ import annotations

import contextlib
import socket
import struct
import time
from ipaddress import IPv4Address

_ARP, _ETHERNET, _IPV4, _REQUEST = 0x0806, 1, 0x0800, 1
_PROBES, _PAUSE_S = 3, 0.1


def announce(interface: str, address: IPv4Address) -> None:
    """Tell the neighbours and the switches that an address is here. A lost announcement is repeated later."""
    with contextlib.suppress(OSError), _opened(interface) as link:
        link.send(_request(link, address, address))


def is_answered(interface: str, address: IPv4Address) -> bool | None:
    """Returns whether another machine answers for an address, or ``None`` if it could not be asked."""
    with contextlib.suppress(OSError), _opened(interface) as link:
        for _ in range(_PROBES):
            link.send(_request(link, IPv4Address(0), address))
            end = time.monotonic() + _PAUSE_S
            while (left_s := end - time.monotonic()) > 0:
                link.settimeout(left_s)
                with contextlib.suppress(TimeoutError):
                    frame = link.recv(128)
                    if frame[28:32] == address.packed and frame[22:28] != link.getsockname()[4]:
                        return True
        return False
    return None


def _opened(interface: str) -> socket.socket:
    with contextlib.ExitStack() as on_error:
        link = on_error.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_RAW, 0))
        link.bind((interface, _ARP))
        link.setblocking(False)
        on_error.pop_all()
    return link


def _request(link: socket.socket, sender: IPv4Address, target: IPv4Address) -> bytes:
    mac: bytes = link.getsockname()[4]
    head = b"\xff" * 6 + mac + struct.pack("!HHHBBH", _ARP, _ETHERNET, _IPV4, 6, 4, _REQUEST)
    return (head + mac + sender.packed + bytes(6) + target.packed).ljust(60, b"\0")
