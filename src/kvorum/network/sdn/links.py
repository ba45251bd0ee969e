"""Creates, changes and removes the devices of a node's vnets. The functions block, and raise ``OSError``.

A vnet is a bridge. Its *uplink* is a VXLAN device, or a veth pair whose other end is plugged into the zone's
bridge like a guest's card with that VLAN. The gateway's node gives the bridge the gateway's addresses.
"""

from __future__ import annotations

import contextlib
import ipaddress
import zlib
from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv4Interface, IPv6Address
from pathlib import Path

from kvorum.core.own_interfaces import ISOLATING_GROUP, MOVING_LABEL, VNET_GROUP
from kvorum.core.small_files import value_in
from kvorum.host_network import kernel, rtnetlink
from kvorum.host_network.kernel import Link
from kvorum.host_network.links import tap, vlan, wiring
from kvorum.host_network.links.nic import Nic
from kvorum.network.sdn.plan import Bridge, Plan

SETTINGS = Path("/proc/sys/net")
_ALL_VLANS = {vlan.DEFAULT_VLAN + 1: rtnetlink.RANGE_BEGIN, vlan.LAST_VLAN: rtnetlink.RANGE_END}

Peers = Mapping[int, Iterable[str]]
"""The result of ``kernel.tunnel_peers``."""


def occupied(links: Sequence[Link]) -> set[str]:
    """Returns the vnets to which guests are connected."""
    masters = {link.master for link in links if not link.is_vnet and kernel.is_guest_interface(link.name)}
    return {link.name for link in links if link.is_vnet and link.index in masters}


def uplink_names(vnet: str) -> tuple[str, str, str]:
    """Returns the names of a vnet's VXLAN device, and of its veth pair's inner and outer end.

    The pair has the names of a guest's card, so that a change of the node's network keeps it plugged in.
    """
    number = zlib.crc32(vnet.encode()) % 10**9
    return f"vxlan_{vnet}", f"veth0p{number}", f"veth0i{number}"


def remove_others(plan: Plan, links: Iterable[Link]) -> None:
    """Remove the devices and the moving addresses that a plan lacks."""
    kept = {name for vnet in plan.kept for name in (vnet, *uplink_names(vnet)[1:])}
    for name, bridge in plan.bridges.items():
        vxlan, *pair = uplink_names(name)
        kept |= {name, *([vxlan] if bridge.peers else []), *(pair if bridge.vnet.type == "vlan" else [])}
    for link in links:
        for address in map(IPv4Interface, link.moving):
            if plan.moving.get(address.ip) != link.name:
                rtnetlink.change_address(link.index, address, label=MOVING_LABEL, remove=True)
        for own in reversed(link.addresses) if link.name in plan.kept else ():
            rtnetlink.change_address(link.index, own.interface, remove=True)
        if link.is_vnet and link.name not in kept and rtnetlink.index_of(link.name):
            rtnetlink.delete(link.index)


def add_moving(plan: Plan, links: Mapping[str, Link]) -> None:
    for address, name in plan.moving.items():
        if str(address) not in links[name].moving:
            rtnetlink.change_address(links[name].index, IPv4Interface(address), label=MOVING_LABEL)


def set_up(bridge: Bridge, links: Mapping[str, Link], peers: Peers) -> None:
    """Bring one vnet's devices up to date. What is right stays untouched. May also raise ``GuestError``."""
    vnet = bridge.vnet
    group = ISOLATING_GROUP if vnet.isolates_ports else VNET_GROUP
    if (own := links.get(vnet.name)) is None:
        rtnetlink.add_vnet(vnet.name, group, bridge.mac)
        own = Link(rtnetlink.index_of(vnet.name), vnet.name, up=False, mtu=0, mac=bridge.mac, group=group)
    wanted = {ipaddress.ip_interface(f"{each.gateway}/{each.network.prefixlen}") for each in vnet.routed}
    wanted = {each for each in wanted if bridge.is_gateway and (each.version == 4 or not vnet.is_private)}
    present = {each.interface for each in own.addresses if not each.interface.is_link_local}
    has_ipv6 = any(each.version == 6 for each in wanted)
    _shield(bridge, has_ipv6=has_ipv6)
    for address in present - wanted:
        with contextlib.suppress(OSError):  # it has gone with IPv6, or with another address
            rtnetlink.change_address(own.index, address, remove=True)
    if own.mac != bridge.mac or own.group != group:
        rtnetlink.change(own.index, mac=bridge.mac, group=group)
    for port in (link for link in links.values() if link.master == own.index):
        if port.mtu != bridge.mtu:
            rtnetlink.change(port.index, mtu=bridge.mtu)
        if own.group != group and not port.is_vnet:
            rtnetlink.set_isolated(port.index, vnet.isolates_ports)
    is_aware = vnet.is_vlan_aware and not (vnet.type == "vlan" and links[vnet.parent].vlan_aware)
    if own.vlan_aware != is_aware:
        rtnetlink.set_vlan_aware(own.index, is_aware)
    uplink = (
        _vlan(bridge, links)
        if vnet.type == "vlan"
        else _vxlan(bridge, links, peers)
        if bridge.peers
        else None
    )
    if uplink and (uplink.master != own.index or not uplink.up or own.vlan_aware != is_aware):
        _set(f"ipv6/conf/{uplink.name}/disable_ipv6", 1)
        rtnetlink.change(uplink.index, master=own.index, mtu=bridge.mtu, up=True)
        if is_aware:
            rtnetlink.change_vlans(uplink.index, _ALL_VLANS)
    if not own.up or own.mtu != bridge.mtu:
        if not own.mtu:  # only a changed MTU stays when the bridge's last port leaves
            rtnetlink.change(own.index, mtu=bridge.mtu - 1)
        rtnetlink.change(own.index, mtu=bridge.mtu)
        _shield(bridge, has_ipv6=has_ipv6)  # with an MTU below 1280, the kernel forgets IPv6's settings
        rtnetlink.change(own.index, up=True)
    if uplink:
        _set(f"ipv6/conf/{uplink.name}/disable_ipv6", 1)
    for address in wanted - present:
        rtnetlink.change_address(own.index, address)


def _shield(bridge: Bridge, *, has_ipv6: bool) -> None:
    """The node must not answer for its other addresses here, nor get an address or a route from a guest."""
    name = bridge.vnet.name
    _set(f"ipv4/conf/{name}/arp_ignore", 1 if bridge.is_gateway else 8)
    _set(f"ipv4/conf/{name}/arp_announce", 2)
    _set(f"ipv4/conf/{name}/accept_redirects", 0)
    _set(f"ipv6/conf/{name}/accept_ra", 0)
    _set(f"ipv6/conf/{name}/disable_ipv6", not has_ipv6)


def _vxlan(bridge: Bridge, links: Mapping[str, Link], peers: Peers) -> Link:
    vnet, name = bridge.vnet, uplink_names(bridge.vnet.name)[0]
    link = links.get(name)
    if link is not None and link.is_vnet and link.tunnel != (vnet.tag, vnet.port, str(bridge.local or "")):
        rtnetlink.delete(link.index)
        link = None
    if link is None or not link.is_vnet:
        anywhere = ipaddress.ip_address(0) if bridge.peers[0].version == 4 else IPv6Address(0)
        rtnetlink.add_vxlan(name, VNET_GROUP, vnet.tag, vnet.port, bridge.local or anywhere)
        link = Link(rtnetlink.index_of(name), name, up=False)
    present = set(map(ipaddress.ip_address, peers.get(link.index, ())))
    for peer in present.symmetric_difference(bridge.peers):
        rtnetlink.change_peer(link.index, peer, remove=peer in present)
    return link


def _vlan(bridge: Bridge, links: Mapping[str, Link]) -> Link:
    _, inner, outer = uplink_names(bridge.vnet.name)
    card = Nic("", "", bridge.vnet.parent, {"tag": str(bridge.vnet.tag)})
    key = f"VLAN {card.tag}"
    cable = vlan.cable(key, card, tap.read_bridge(bridge.vnet.parent))
    if inner not in links:
        # A bridge without an address of its own takes the lowest one among its ports.
        rtnetlink.add_veth(inner, outer, cable.mtu, f"fe{bridge.mac[2:]}")
        _set(f"ipv6/conf/{outer}/disable_ipv6", 1)
    link = links.get(inner) or Link(rtnetlink.index_of(inner), inner, up=False)
    end = links.get(outer) or Link(rtnetlink.index_of(outer), outer, up=False)
    for each in (each for each in (link, end) if not each.is_vnet):
        rtnetlink.change(each.index, group=VNET_GROUP)
    master = links.get(cable.bridge)
    if not (
        master and end.up and (end.master, end.untagged, end.mtu) == (master.index, cable.untagged, cable.mtu)
    ):
        if end.up:
            tap.unplug(outer)
        tap.plug(outer, key, cable)
    elif any(each.name not in links for each in cable.carriers):
        wiring.make_vlan_bridge(key, cable)
    return link


def _set(name: str, value: int) -> None:
    """Change a setting of the kernel. A kernel without IPv6 lacks some."""
    path = SETTINGS / name
    if path.exists() and value_in(path) != str(int(value)):
        path.write_text(f"{value:d}\n")


class Forwarding:
    """Lets single interfaces forward IPv4, so that the node becomes no router between its own networks.

    ``record`` lists the interfaces that did not forward before. ``rules.py`` keeps them from doing more.
    """

    def __init__(self, record: Path) -> None:
        self._record = record

    def guarded(self, own: Iterable[str]) -> set[str]:
        """Returns those of the node's interfaces that forward, or will, only because of the networks."""
        if value_in(SETTINGS / "ipv4/ip_forward") == "1":  # the administrator's or Docker's decision
            return set()
        recorded = value_in(self._record).split()
        return {name for name in own if name in recorded or value_in(SETTINGS / self._path(name)) == "0"}

    def stop_others(self, guarded: set[str]) -> None:
        """Undo the changes to all other interfaces. Call this before their rules go."""
        if value_in(SETTINGS / "ipv4/ip_forward") != "1":
            for name in set(value_in(self._record).split()) - guarded:
                _set(self._path(name), 0)

    def start(self, guarded: set[str], vnets: Iterable[str]) -> None:
        """Let the interfaces forward. Call this after their rules are loaded."""
        if guarded != set(value_in(self._record).split()):
            self._record.write_text(" ".join(sorted(guarded)))
        for name in (*guarded, *vnets):
            _set(self._path(name), 1)

    def _path(self, name: str) -> str:
        return f"ipv4/conf/{name}/forwarding"
