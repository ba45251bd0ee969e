"""Plans how a network card's tap is connected: its bridge, its VLANs and its rate limit. Does no I/O.

On a VLAN-aware bridge, the VLANs are set on the tap's bridge port. The card's option ``tag`` selects the VLAN
whose frames reach the guest untagged. The option ``trunks`` selects the VLANs whose frames keep their tags.
If the card has neither option, the guest sees all VLANs.

If the bridge is not VLAN-aware, each tag needs a separate bridge. For example, suppose that ``vmbr0`` has the
port ``eno1``. A card with ``tag=5`` is then attached to a new bridge ``vmbr0v5``, whose port is the VLAN
device ``eno1.5``. Proxmox VE uses the same names.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from kvorum.core.guest_errors import GuestError
from kvorum.host_network.links.nic import Nic

FIRST_VLAN, LAST_VLAN = 1, 4094
DEFAULT_VLAN = 1
"""The VLAN that Linux bridges use for untagged frames (ip-link(8), vlan_default_pvid)."""
NAME_MAX = 15
"""The maximum length of a network interface's name (see IFNAMSIZ)."""
MIN_RATE_BYTES_S, MAX_RATE_BYTES_S = 1000, 4_294_000_000
"""The lowest and the highest rate limit of a network card.

Kvorum sets a limit with a netlink request. Rates outside this range overflow that request's 32-bit fields.
"""
_GUEST_INTERFACE = re.compile(r"(tap|veth|fwbr|fwpr|fwln)\d.*")


@dataclass(frozen=True, slots=True)
class Bridge:
    """The current state of a bridge on this node. Nodes publish it, so fields may only be added."""

    name: str
    vlan_aware: bool = False
    mtu: int = 1500
    ports: tuple[str, ...] = ()
    is_vnet: bool = False
    isolates: bool = False
    """Whether the guests on this node can't reach each other."""

    def without_guests(self) -> Bridge:
        """Returns the bridge with only the node's own ports."""
        return replace(self, ports=tuple(port for port in self.ports if not _GUEST_INTERFACE.fullmatch(port)))


@dataclass(frozen=True, slots=True)
class Carrier:
    """A VLAN device such as ``eno1.5``, which connects a per-VLAN bridge to the physical network."""

    parent: str
    tag: int

    @property
    def name(self) -> str:
        """The device's name, in the form that interfaces(5) uses."""
        return f"{self.parent}.{self.tag}"


@dataclass(frozen=True, slots=True)
class Cable:
    """The settings for connecting one tap to its bridge, such as its VLANs and its rate limit."""

    bridge: str
    mtu: int
    address: str = ""
    """The tap's own MAC address. If it is empty, the kernel chooses the address."""
    untagged: int | None = None
    """The VLAN that the guest sees untagged. ``None`` if the bridge is not VLAN-aware."""
    tagged: tuple[tuple[int, int], ...] = ()
    """The VLANs that the guest sees tagged, as ranges of the form ``(first, last)``."""
    carriers: tuple[Carrier, ...] = ()
    rate_bytes_s: int = 0
    """The highest rate in each direction; 0 for no limit."""
    queues: int = 1
    is_isolated: bool = False


def cable(key: str, nic: Nic, bridge: Bridge) -> Cable:
    """Returns a plan for connecting a network card to a bridge.

    Raises ``GuestError`` if the card's MTU or VLAN settings don't work with this bridge, or if the rate limit
    is out of range.
    """
    tag, trunks = nic.tag, nic.trunks
    mtu, card_mtu = bridge.mtu, int(nic.options.get("mtu", "0"))
    if card_mtu > mtu:
        raise GuestError(
            f"{key}: mtu={card_mtu} is larger than the MTU of bridge '{bridge.name}' ({mtu}); raise the "
            "MTU of the bridge and its ports, or lower that of the card"
        )
    if nic.rate_bytes_s and not MIN_RATE_BYTES_S <= nic.rate_bytes_s <= MAX_RATE_BYTES_S:
        raise GuestError(
            f"{key}: rate={nic.options['rate']} is outside the supported range; choose a rate from "
            f"{MIN_RATE_BYTES_S / 1e6:g} to {MAX_RATE_BYTES_S / 1e6:g} MB/s, or remove 'rate'"
        )
    plan = Cable(bridge.name, mtu, _tap_address(nic.mac), rate_bytes_s=nic.rate_bytes_s, queues=nic.queues)
    plan = replace(plan, is_isolated=bridge.isolates)
    if bridge.is_vnet and not bridge.vlan_aware and (tag or trunks):
        raise GuestError(f"{key}: network '{bridge.name}' has no VLANs; remove 'tag' and 'trunks'")
    if bridge.vlan_aware:
        untagged = tag or DEFAULT_VLAN
        tagged = trunks or (() if tag else ((FIRST_VLAN, LAST_VLAN),))
        return replace(plan, untagged=untagged, tagged=_without(tagged, untagged))
    if trunks:
        raise GuestError(
            f"{key}: trunks={nic.options['trunks']} needs a VLAN-aware bridge, but '{bridge.name}' is "
            "not VLAN-aware; set bridge_vlan_aware on it, or remove 'trunks'"
        )
    if not tag:
        return plan
    vlan_bridge = f"{bridge.name}v{tag}"
    carriers = tuple(Carrier(port, tag) for port in bridge.without_guests().ports)
    for name in (vlan_bridge, *(carrier.name for carrier in carriers)):
        if len(name) > NAME_MAX:
            raise GuestError(
                f"{key}: tag={tag} needs an interface '{name}', whose name is longer than {NAME_MAX} "
                f"characters; make bridge '{bridge.name}' VLAN-aware"
            )
    return replace(plan, bridge=vlan_bridge, carriers=carriers)


def check_unbridged(key: str, nic: Nic) -> None:
    """Raise ``GuestError`` if a VM's card without a bridge has VLANs."""
    if "tag" in nic.options or "trunks" in nic.options:
        raise GuestError(f"{key}: 'tag' and 'trunks' need a bridge; add bridge=BRIDGE, or remove them")


def _tap_address(mac: str) -> str:
    """Returns the MAC address for a tap: the guest's address with its first byte replaced by ``fe``.

    If the guest's address already begins with ``fe``, the byte becomes ``fa``.

    The high first byte keeps the bridge's address stable. A bridge without an address of its own uses the
    lowest address among its ports. If that port were a tap, starting or stopping a guest would change the
    bridge's address. The host would then be unreachable until its neighbours had learned the new address.
    """
    if not mac:
        return ""
    return ("fa" if mac.lower().startswith("fe") else "fe") + mac[2:].lower()


def _without(ranges: tuple[tuple[int, int], ...], vlan: int) -> tuple[tuple[int, int], ...]:
    """Returns the ranges of tagged VLANs without ``vlan``, which is the port's untagged VLAN."""
    remaining: list[tuple[int, int]] = []
    for first, last in ranges:
        if first <= vlan <= last:
            remaining += [part for part in ((first, vlan - 1), (vlan + 1, last)) if part[0] <= part[1]]
        else:
            remaining.append((first, last))
    return tuple(remaining)
