"""Announces a migrating guest's MAC addresses from the target node, earlier than the target's QEMU can.

Switches send a guest's frames to the source until they see its address at the target, and the source drops
them. QEMU announces the address only when it has loaded the last memory and all devices. Frames that reach
the target earlier wait in the tap, and the guest answers them when it runs.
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
"""The delay before the repeated announcement, which also makes work for the guest's network driver.

The delay lets the guest first answer the frames that have waited in the tap.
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
    """Holds the taps of one guest until ``announce`` or ``close``. A tap exists as long as it is held."""

    def __init__(self) -> None:
        self._taps: dict[int, str] = {}
        """The address of each card, by a descriptor of its tap."""

    def hold(self, nics: Mapping[str, Nic], links: Mapping[str, Link]) -> None:
        """Keep a descriptor of each connected card's tap."""
        for key, link in links.items():
            if link.fds and nics[key].mac and not nics[key].link_down:
                self._taps[os.dup(link.fds[0])] = nics[key].mac

    def announce(self) -> None:
        """Send one frame from each card, and release the taps. Ignores errors: QEMU announces them too."""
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
    """Have QEMU and the guest announce the cards again, in case the guest resumed after QEMU's last round."""
    if any(nic.bridge for nic in guest.config.nics.values()):
        await asyncio.sleep(REPEAT_AFTER_S)
        with contextlib.suppress(GuestError):
            if guest.status == "running":
                await guest.monitor.execute(
                    "announce-self", {"initial": 50, "max": 550, "rounds": 5, "step": 100}
                )
