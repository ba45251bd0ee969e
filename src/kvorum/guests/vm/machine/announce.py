"""Tells the network's switches early that a migrating guest is now on the target node.

Until the guest's MAC address is announced, the switches send the guest's frames to the source node, where
they are lost. QEMU's own announcement comes late, after all memory and devices are loaded.

With an early announcement, the frames queue up in the target node's tap until the guest runs.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import struct
from collections.abc import Mapping

from kvorum.core import clock
from kvorum.core.guest_errors import GuestError
from kvorum.guests.model.config import Nic
from kvorum.guests.qemu.arguments import Link
from kvorum.guests.qemu.guest import RunningGuest

REPEAT_AFTER_S = 0.4
"""How long ``repeat`` waits before it announces a migrated guest's MAC addresses again.

The announcement keeps the guest's network driver busy. The delay lets the guest first answer the frames that
have queued up in the tap.
"""
_TUNGETVNETHDRSZ = 0x800454D7  # linux/if_tun.h
_BROADCAST = b"\xff" * 6
_RARP, _ETHERNET, _IPV4, _REVERSE_REQUEST = 0x8035, 1, 0x0800, 3
_SHORTEST_FRAME = 60


def announcement(mac: str) -> bytes:
    """Returns a broadcast frame with ``mac`` as its sender: a RARP request (RFC 903), which hosts ignore."""
    address = bytes.fromhex(mac.replace(":", ""))
    header = struct.pack("!HHHBBH", _RARP, _ETHERNET, _IPV4, 6, 4, _REVERSE_REQUEST)
    return (_BROADCAST + address + header + (address + bytes(4)) * 2).ljust(_SHORTEST_FRAME, b"\0")


class Announcer:
    """Announces one guest's MAC addresses. Keeps the guest's taps open until ``announce`` or ``close``."""

    def __init__(self) -> None:
        self._taps: dict[int, str] = {}
        """Maps the descriptor of each tap to the MAC address of its network card."""

    def hold(self, nics: Mapping[str, Nic], links: Mapping[str, Link]) -> None:
        """Duplicate the tap descriptor of each connected network card, and keep it for ``announce``."""
        for key, link in links.items():
            if link.fds and nics[key].mac and not nics[key].link_down:
                self._taps[os.dup(link.fds[0])] = nics[key].mac

    def announce(self) -> None:
        """Send one frame from each network card's MAC address, and close the tap descriptors.

        Errors are ignored, because QEMU also announces the addresses later.
        """
        for tap, mac in self._taps.items():
            with contextlib.suppress(OSError):
                (header_bytes,) = struct.unpack("i", fcntl.ioctl(tap, _TUNGETVNETHDRSZ, bytes(4)))
                os.write(tap, bytes(header_bytes) + announcement(mac))
        self.close()

    def close(self) -> None:
        """Close the tap descriptors. It is safe to call this more than once."""
        while self._taps:
            os.close(self._taps.popitem()[0])


async def repeat(guest: RunningGuest) -> None:
    """Announce the MAC addresses again, in case QEMU's own announcements ended before the guest resumed."""
    if any(nic.bridge for nic in guest.config.nics.values()):
        await clock.sleep(REPEAT_AFTER_S)
        with contextlib.suppress(GuestError):
            if guest.status == "running":
                await guest.monitor.execute(
                    "announce-self", {"initial": 50, "max": 550, "rounds": 5, "step": 100}
                )
