"""Announces a migrating guest's MAC addresses from the target node, earlier than the target's QEMU can.

Switches keep sending a guest's frames to the source, which drops them, until they see the guest's MAC address
at the target. QEMU announces the address only after it has loaded all memory and devices. With the earlier
announcement, the frames queue up in the target's tap instead, and the guest answers them once it runs.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import struct
from collections.abc import Mapping

from kvorum.guests.config import Nic
from kvorum.guests.errors import GuestError
from kvorum.guests.qemu.guest import RunningGuest
from kvorum.guests.qemu.nic.arguments import Link

REPEAT_AFTER_S = 0.4
"""The delay before ``repeat`` announces the addresses again.

That announcement keeps the guest's network driver busy, so the guest should first answer the frames that have
queued up in the tap.
"""
_TUNGETVNETHDRSZ = 0x800454D7  # linux/if_tun.h
_BROADCAST = b"\xff" * 6
_RARP, _ETHERNET, _IPV4, _REVERSE_REQUEST = 0x8035, 1, 0x0800, 3
_SHORTEST_FRAME = 60


def announcement(mac: str) -> bytes:
    """Returns a broadcast frame from this address. It is a RARP request (RFC 903), which hosts ignore."""
    own = bytes.fromhex(mac.replace(":", ""))
    header = struct.pack("!HHHBBH", _RARP, _ETHERNET, _IPV4, 6, 4, _REVERSE_REQUEST)
    return (_BROADCAST + own + header + (own + bytes(4)) * 2).ljust(_SHORTEST_FRAME, b"\0")


class Announcer:
    """Announces one guest's MAC addresses. Keeps the guest's taps open until ``announce`` or ``close``."""

    def __init__(self) -> None:
        self._taps: dict[int, str] = {}
        """Maps the descriptor of each tap to the MAC address of its network card."""

    def hold(self, nics: Mapping[str, Nic], links: Mapping[str, Link]) -> None:
        """Keep a descriptor of each connected card's tap."""
        for key, link in links.items():
            if link.fds and nics[key].mac and not nics[key].link_down:
                self._taps[os.dup(link.fds[0])] = nics[key].mac

    def announce(self) -> None:
        """Send one frame from each card, and close the taps. Ignores errors, since QEMU announces too."""
        for tap, mac in self._taps.items():
            with contextlib.suppress(OSError):
                (header_bytes,) = struct.unpack("i", fcntl.ioctl(tap, _TUNGETVNETHDRSZ, bytes(4)))
                os.write(tap, bytes(header_bytes) + announcement(mac))
        self.close()

    def close(self) -> None:
        """Release the taps. Can be called again."""
        while self._taps:
            os.close(self._taps.popitem()[0])


async def repeat(guest: RunningGuest) -> None:
    """Announce the MAC addresses again, in case QEMU's own announcements ended before the guest resumed."""
    if any(nic.bridge for nic in guest.config.nics.values()):
        await asyncio.sleep(REPEAT_AFTER_S)
        with contextlib.suppress(GuestError):
            if guest.status == "running":
                await guest.monitor.execute(
                    "announce-self", {"initial": 50, "max": 550, "rounds": 5, "step": 100}
                )
