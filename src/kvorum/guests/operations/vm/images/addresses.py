"""Finds the address of a VM that has just started: from its guest agent, or from the frames on its tap.

The guest is not trusted. Only the text of a parsed address leaves this module.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterator
from ipaddress import IPv4Address, IPv6Address, ip_address

from kvorum.core.guest_errors import GuestError
from kvorum.core.reconciler import until
from kvorum.guests.vm.machine.agent import AgentChannel

Address = IPv4Address | IPv6Address
IPV4_WAIT_S = 5.0
"""How long to wait for an IPv4 address after an IPv6 address has appeared."""
ASK_EVERY_S = 1.0
_ALL_PROTOCOLS = 3
_FRAME_BYTES = 1600
_IPV4, _ARP, _IPV6 = b"\x08\x00", b"\x08\x06", b"\x86\xdd"
_UDP = 17
_DHCP_PORTS = b"\x00\x43\x00\x44"
_DHCP_OPTIONS = 240
_MESSAGE_TYPE, _ACK = 53, b"\x05"


def in_frame(frame: bytes, mac: bytes) -> Address | None:
    """Returns the address that an Ethernet frame shows for a card: its sender's, or one leased by DHCP."""
    type, packet = frame[12:14], frame[14:]
    if frame[6:12] != mac:
        return _usable(_leased(packet, mac)) if type == _IPV4 else None
    place, length = {_IPV4: (12, 4), _ARP: (14, 4), _IPV6: (8, 16)}.get(type, (0, 0))
    return _usable(packet[place : place + length]) if len(packet) >= place + length else None


def of_agent(answer: object, mac: str) -> Iterator[Address]:
    """Yields a card's addresses from the answer to ``guest-network-get-interfaces``."""
    for card in answer if isinstance(answer, list) else ():
        if isinstance(card, dict) and str(card.get("hardware-address")).lower() == mac.lower():
            rows = card.get("ip-addresses")
            for row in rows if isinstance(rows, list) else ():
                if isinstance(row, dict) and (address := _usable(str(row.get("ip-address")))):
                    yield address


def listen(tap: str) -> socket.socket | None:
    """Returns a socket that gets a tap's frames, or ``None`` if there is no such tap or no right to it."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as on_error:
        frames = on_error.enter_context(socket.socket(socket.AF_PACKET, socket.SOCK_RAW))
        frames.bind((tap, _ALL_PROTOCOLS))
        frames.setblocking(False)
        on_error.pop_all()
        return frames
    return None


async def find(
    mac: str,
    frames: socket.socket | None,
    agent: AgentChannel | None,
    runs: Callable[[], bool],
    wait_s: float,
) -> str:
    """Returns the card's address, preferably IPv4. Returns "" after ``wait_s``, or when the VM has ended."""
    loop, seen = asyncio.get_running_loop(), list[Address]()
    deadline = asyncio.timeout(wait_s)

    def note(address: Address | None) -> None:
        if address is None or deadline.expired() or any(each.version <= address.version for each in seen):
            return
        seen.append(address)
        deadline.reschedule(loop.time() + (IPV4_WAIT_S if address.version == 6 else 0))

    def read(frames: socket.socket) -> None:
        with contextlib.suppress(OSError):  # the tap has gone, which ``runs`` notices
            note(in_frame(frames.recv(_FRAME_BYTES), bytes.fromhex(mac.replace(":", ""))))

    async def has_ended() -> bool:
        if not runs():
            return True
        with contextlib.suppress(GuestError):
            if agent is not None:
                for address in of_agent(await agent.execute("guest-network-get-interfaces"), mac):
                    note(address)
        return False

    with contextlib.suppress(TimeoutError), contextlib.ExitStack() as stack:
        async with deadline:
            if frames is not None:
                loop.add_reader(frames, read, frames)
                stack.callback(loop.remove_reader, frames)
            await until(has_ended, every_s=ASK_EVERY_S)  # an agent reports no events
    return str(seen[-1]) if seen else ""


def _leased(packet: bytes, mac: bytes) -> bytes:
    """Returns the address in a DHCPACK for this card (RFC 2131), or nothing."""
    if len(packet) < 20 or packet[9] != _UDP:
        return b""
    datagram = packet[(packet[0] & 15) * 4 :]
    message = datagram[8:]
    if datagram[:4] != _DHCP_PORTS or message[28:34] != mac:
        return b""
    options = message[_DHCP_OPTIONS:].lstrip(b"\0")
    while len(options) > 2 and options[0] != _MESSAGE_TYPE:
        options = options[2 + options[1] :].lstrip(b"\0")
    return message[16:20] if options[2:3] == _ACK else b""


def _usable(value: bytes | str) -> Address | None:
    try:
        address = ip_address(ip_address(value).packed)  # without a scope, which is free text
    except ValueError:
        return None
    is_special = address.is_unspecified or address.is_loopback or address.is_multicast
    return None if is_special or address.is_link_local else address
