"""Plans how a network card's tap is connected: its bridge, its VLANs and its rate. Pure.

On a VLAN-aware bridge, the tap's port gets VLANs: the guest sees ``tag`` untagged and ``trunks`` tagged. With
neither option, the guest sees all VLANs. On a bridge that is not VLAN-aware, a tag needs a separate bridge
such as ``vmbr0v5``, whose ports are VLAN devices on the ports of the card's bridge. Proxmox VE uses the same
names.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from kvorum.guests.config import Nic
from kvorum.guests.errors import GuestError

FIRST_VLAN, LAST_VLAN = 1, 4094
DEFAULT_VLAN = 1
"""The VLAN that Linux bridges use for untagged frames (ip-link(8), vlan_default_pvid)."""
NAME_MAX = 15
"""The longest name of a network interface (IFNAMSIZ)."""
_GUESTS = re.compile(r"(tap|veth|fwbr|fwpr|fwln)\d+.*")


@dataclass(frozen=True, slots=True)
class Bridge:
    """The present state of one of this node's bridges."""

    name: str
    vlan_aware: bool = False
    mtu: int = 1500
    ports: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Carrier:
    """A VLAN device that the tap's bridge needs as a port."""

    raw: str
    tag: int

    @property
    def name(self) -> str:
        """The device's name, in the form that interfaces(5) uses."""
        return f"{self.raw}.{self.tag}"


@dataclass(frozen=True, slots=True)
class Cable:
    """The settings with which one tap is connected to its bridge."""

    bridge: str
    mtu: int
    address: str = ""
    """The tap's own Ethernet address; empty for one that the kernel chooses."""
    untagged: int | None = None
    """The VLAN that the guest sees untagged. ``None`` if the bridge is not VLAN-aware."""
    tagged: tuple[tuple[int, int], ...] = ()
    """The ranges of VLANs that pass tagged."""
    carriers: tuple[Carrier, ...] = ()
    rate_bytes_s: int = 0
    """The highest rate in each direction; 0 for no limit."""
    queues: int = 1


def cable(key: str, nic: Nic, bridge: Bridge) -> Cable:
    """Returns how to connect a card's tap. Raises ``GuestError`` if the bridge can't support the card."""
    tag, trunks = nic.tag, nic.trunks
    mtu, wanted = bridge.mtu, int(nic.options.get("mtu", "0"))
    if wanted > mtu:
        raise GuestError(
            f"{key}: mtu={wanted} is larger than the MTU of bridge '{bridge.name}' ({mtu}); raise the "
            "MTU of the bridge and its ports, or lower that of the card"
        )
    plain = Cable(bridge.name, mtu, _tap_address(nic.mac), rate_bytes_s=nic.rate_bytes_s, queues=nic.queues)
    if bridge.vlan_aware:
        untagged = tag or DEFAULT_VLAN
        tagged = trunks or (() if tag else ((FIRST_VLAN, LAST_VLAN),))
        return replace(plain, untagged=untagged, tagged=_without(tagged, untagged))
    if trunks:
        raise GuestError(
            f"{key}: trunks={nic.options['trunks']} needs a VLAN-aware bridge, but '{bridge.name}' is "
            "not VLAN-aware; set bridge_vlan_aware on it, or remove 'trunks'"
        )
    if not tag:
        return plain
    own = f"{bridge.name}v{tag}"
    carriers = tuple(Carrier(port, tag) for port in bridge.ports if not _GUESTS.fullmatch(port))
    for name in (own, *(carrier.name for carrier in carriers)):
        if len(name) > NAME_MAX:
            raise GuestError(
                f"{key}: tag={tag} needs an interface '{name}', whose name is longer than {NAME_MAX} "
                f"characters; make bridge '{bridge.name}' VLAN-aware"
            )
    return replace(plain, bridge=own, carriers=carriers)


def _tap_address(mac: str) -> str:
    """Returns the tap's MAC address: the guest's, with a first byte that is higher than on real cards.

    A bridge without an address of its own uses the lowest address of its ports. If that address changed
    whenever a guest starts or stops, the host would be unreachable until its neighbours had learned the new
    one.
    """
    if not mac:
        return ""
    return ("fa" if mac.lower().startswith("fe") else "fe") + mac[2:].lower()


def _without(ranges: tuple[tuple[int, int], ...], vlan: int) -> tuple[tuple[int, int], ...]:
    """Returns the ranges of tagged VLANs without ``vlan``, which is the port's untagged VLAN."""
    left: list[tuple[int, int]] = []
    for first, last in ranges:
        if first <= vlan <= last:
            left += [part for part in ((first, vlan - 1), (vlan + 1, last)) if part[0] <= part[1]]
        else:
            left.append((first, last))
    return tuple(left)
