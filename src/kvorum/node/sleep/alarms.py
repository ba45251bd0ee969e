"""Arms what switches a server on again: the alarm of its real-time clock, and its cards' wake-on-LAN.

See the kernel's Documentation/ABI/testing/sysfs-class-rtc, and ``ethtool_wolinfo`` in linux/ethtool.h.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import socket
import struct
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from kvorum.core.errors import KvorumError
from kvorum.core.small_files import value_in
from kvorum.host_network import kernel
from kvorum.host_network.kernel import Link

_ALARM = "sys/class/rtc/rtc0/wakealarm"
_IN_CONTAINER = "run/systemd/container"
_SIOCETHTOOL, _GET_WOL, _SET_WOL, _MAGIC_PACKET = 0x8946, 5, 6, 1 << 5
_WOL_INFO = struct.Struct("III6s2x")


class Armed(NamedTuple):
    """What will switch the server on."""

    has_clock: bool
    wakeonlan: str
    """The value for the node's option ``wakeonlan``, or "" if no card is armed."""


class Alarms:
    """This server's ways to wake up. The methods block."""

    def __init__(self, root: Path, *, installed: bool) -> None:
        """``root`` is the folder with the host's ``sys`` and ``run``."""
        self._root, self._installed = root, installed

    def arm(self, seconds: int | None, address: str, mac: str, longest_s: int = 0) -> Armed:
        """Arm the clock to ring in ``seconds``, and the cards that carry ``address`` or have ``mac``.

        A clock that can't ring ``longest_s`` ahead stays off, so that a short test does not pass by it.
        Raises ``KvorumError`` if the daemon does not own the machine.
        """
        if not self._installed:
            raise KvorumError("only an installed node can sleep, because it has to switch its machine off")
        if not self._owns_hardware():
            return Armed(False, "")
        reaches = longest_s <= (seconds or 0) or self._set_clock(longest_s)
        return Armed(reaches and self._set_clock(seconds), self.arm_cards(address, mac))

    def can_wake(self, address: str) -> bool:
        """Returns whether the clock has an alarm, or a card with ``address`` wake-on-LAN. Changes nothing."""
        if not self._owns_hardware():
            return False
        cards = cards_below(kernel.read(), address)
        return (self._root / _ALARM).exists() or any(_knows_magic_packets(card.name) for card in cards)

    def clear_clock(self) -> None:
        """Withdraw an alarm that has not rung, so that it can't switch the server on after a shutdown."""
        if self._owns_hardware():
            self._set_clock(None)

    def _owns_hardware(self) -> bool:
        """A container shares the clock with its host."""
        return self._installed and not (self._root / _IN_CONTAINER).exists()

    def _set_clock(self, seconds: int | None) -> bool:
        """A relative time is right also if the clock runs in local time."""
        alarm = self._root / _ALARM
        try:
            if alarm.exists():
                alarm.write_text("0\n")  # the kernel replaces no pending alarm
                if seconds is not None:
                    alarm.write_text(f"+{seconds}\n")
                    return True
        except OSError:
            pass  # many clocks can't ring more than a day or a month ahead
        return False

    def arm_cards(self, address: str, mac: str) -> str:
        """Arm only the cards. Returns the value for ``Armed.wakeonlan``."""
        if not self._owns_hardware():
            return ""
        links, folder = kernel.read(), self._root / "sys/class/net"
        cards = cards_below(links, address)
        cards += [link for link in links if not link.kind and mac and link.mac.lower() == mac.lower()]
        if not (armed := [card for card in cards if _accept_magic_packets(card.name)]):
            return ""
        card = min(armed, key=lambda each: value_in(folder / each.name / "carrier") != "1")
        # A bond gives its own address to its ports, but only while the server runs.
        own = value_in(folder / card.name / "bonding_slave/perm_hwaddr")
        return f"{own or card.mac}{_broadcast(links, address)}"


def cards_below(links: Sequence[Link], address: str) -> list[Link]:
    """Returns the physical cards that carry an address, also through bridges, bonds and VLANs."""
    layer = [link for link in links if any(str(each.interface.ip) == address for each in link.addresses)]
    found: dict[int, Link] = {}
    while layer := [link for link in layer if link.index not in found]:
        found |= {link.index: link for link in layer}
        parents = {link.parent for link in layer if link.kind == "vlan"}
        layer = [link for link in links if link.master in found or link.index in parents]
    return [link for link in found.values() if not link.kind and link.mac and not link.loopback]


def _broadcast(links: Sequence[Link], address: str) -> str:
    """The sender's default route may lead into another network than the cluster's."""
    own = (each.interface for link in links for each in link.addresses if each.interface.version == 4)
    network = next((each.network for each in own if str(each.ip) == address), None)
    return f",broadcast-address={network.broadcast_address}" if network and network.prefixlen < 31 else ""


def _knows_magic_packets(card: str) -> bool:
    try:
        return bool(_ethtool(card, _GET_WOL, 0)[0] & _MAGIC_PACKET)
    except OSError:
        return False


def _accept_magic_packets(card: str) -> bool:
    """Does what ``ethtool -s CARD wol g`` does. Returns whether the driver has agreed."""
    active = 0
    with contextlib.suppress(OSError):
        supported, active = _ethtool(card, _GET_WOL, 0)
        # With a further mode, such as unicast, Corosync's own packets would wake the server at once.
        if supported & _MAGIC_PACKET and active != _MAGIC_PACKET:
            _ethtool(card, _SET_WOL, _MAGIC_PACKET)
            return True
    return bool(active & _MAGIC_PACKET)


def _ethtool(card: str, command: int, options: int) -> tuple[int, int]:
    info = ctypes.create_string_buffer(_WOL_INFO.pack(command, 0, options, b""), _WOL_INFO.size)
    request = struct.pack("16sP16x", card.encode(), ctypes.addressof(info))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        fcntl.ioctl(sock, _SIOCETHTOOL, request)
    _, supported, active, _ = _WOL_INFO.unpack(info.raw)
    return supported, active
