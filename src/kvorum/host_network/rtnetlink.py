"""Encodes the requests that change network interfaces (rtnetlink(7)). They block, and raise ``OSError``.

The numbers are from linux/if_link.h, if_bridge.h, pkt_sched.h and pkt_cls.h.
"""

from __future__ import annotations

import contextlib
import socket
import struct
from ipaddress import IPv4Address, IPv4Interface, IPv6Address, IPv6Interface

from kvorum.core import netlink
from kvorum.core.netlink import attribute

LINK = struct.Struct("=BxHiII")
"""``struct ifinfomsg``: the family, the type, the index, the flags, and which flags to change."""
MAC, NAME, MTU, PARENT, MASTER, LINK_INFO, FAMILY_DATA = 1, 3, 4, 5, 10, 18, 26
KIND, DATA, GROUP = 1, 2, 27
VXLAN_ID, VXLAN_PORT, VXLAN_LOCAL = 1, 15, {4: 4, 6: 17}
NEIGHBOUR = struct.Struct("=B3xiHBx")
"""``struct ndmsg``: the family, the interface, the state and the flags."""
LABEL = 3
VLAN_ID, VLAN_INFO = 1, 2
PVID, UNTAGGED, RANGE_BEGIN, RANGE_END = 0x2, 0x4, 0x8, 0x10
ROOT, INGRESS = 0xFFFFFFFF, 0xFFFFFFF1
"""The parents of an interface's two qdiscs."""
_NEW_LINK, _DELETE_LINK, _SET_LINK, _NEW_QDISC, _DELETE_QDISC, _NEW_FILTER = 16, 17, 19, 36, 37, 44
_NEW = netlink.ACK | netlink.CREATE | netlink.EXCLUSIVE
_PEER, _FORWARD_DELAY, _STP_STATE, _VLAN_FILTERING, _PORT_INFO, _ISOLATED = 1, 1, 5, 7, 12, 33
_NEW_ADDRESS, _DELETE_ADDRESS, _NEW_NEIGHBOUR, _DELETE_NEIGHBOUR = 20, 21, 28, 29
_APPEND, _NO_DAD, _PERMANENT, _SELF = 0x800, 0x2, 0x80, 0x2
_QDISC = struct.Struct("=4xiIII")
"""``struct tcmsg``: the interface, the handle, the parent, and a filter's priority and protocol."""
_ROOT_HANDLE, _INGRESS_HANDLE, _ALL_PROTOCOLS = 0x10000, 0xFFFF0000, 50 << 16 | socket.htons(3)
_PARAMETERS, _RATE_TABLE, _ACTIONS, _DROP = 1, 2, 2, 2
_ANY_SIZE = 0xFFFFFFFF
"""A policer's MTU. By default, it would drop each frame of more than 2,040 bytes."""
_RATE = struct.Struct("=B3xh2xI12x")
"""``struct tc_ratespec``, and an empty one for the peak rate."""
_CELL_LOG, _TICK_NS = 3, 64


def index_of(name: str) -> int:
    """Returns an interface's index, or 0 if it does not exist."""
    with contextlib.suppress(OSError):
        return socket.if_nametoindex(name)
    return 0


def add_bridge(name: str) -> None:
    """Create a bridge without the spanning tree protocol."""
    _add(name, "bridge", attribute(_FORWARD_DELAY, 0) + attribute(_STP_STATE, 0))


def add_vnet(name: str, group: int, mac: str) -> None:
    """Like ``add_bridge``. Given a MAC address at once, the bridge gets no other one from udev."""
    data = attribute(_FORWARD_DELAY, 0) + attribute(_STP_STATE, 0)
    _add(name, "bridge", data, _card(0, mac) + attribute(GROUP, group))


def add_vxlan(name: str, group: int, vni: int, port: int, local: IPv4Address | IPv6Address) -> None:
    """Create a VXLAN that learns its peers' MAC addresses. ``local`` may be the unspecified address."""
    data = attribute(VXLAN_ID, vni) + attribute(VXLAN_PORT, port.to_bytes(2))
    _add(name, "vxlan", data + attribute(VXLAN_LOCAL[local.version], local.packed), attribute(GROUP, group))


def change_peer(vxlan: int, peer: IPv4Address | IPv6Address, *, remove: bool = False) -> None:
    """Add an address to which a VXLAN floods, or remove it."""
    head = NEIGHBOUR.pack(socket.AF_BRIDGE, vxlan, _PERMANENT, _SELF)
    payload = head + attribute(2, bytes(6)) + attribute(1, peer.packed)  # NDA_LLADDR, NDA_DST
    flags = netlink.ACK if remove else netlink.ACK | netlink.CREATE | _APPEND
    netlink.request(netlink.ROUTE, _DELETE_NEIGHBOUR if remove else _NEW_NEIGHBOUR, payload, flags)


def change_address(
    index: int, address: IPv4Interface | IPv6Interface, *, label: str = "", remove: bool = False
) -> None:
    """Add an address to an interface, or remove it."""
    family, flags = (socket.AF_INET, 0) if address.version == 4 else (socket.AF_INET6, _NO_DAD)
    payload = struct.pack("=BBBxI", family, address.network.prefixlen, flags, index)
    payload += attribute(1, address.packed) + attribute(2, address.packed)  # IFA_ADDRESS, IFA_LOCAL
    payload += attribute(LABEL, label) if label else b""
    netlink.request(
        netlink.ROUTE, _DELETE_ADDRESS if remove else _NEW_ADDRESS, payload, netlink.ACK if remove else _NEW
    )


def set_vlan_aware(bridge: int, is_aware: bool) -> None:
    settings = attribute(LINK_INFO, _of_kind("bridge", attribute(_VLAN_FILTERING, bytes([is_aware]))))
    netlink.request(netlink.ROUTE, _NEW_LINK, LINK.pack(0, 0, bridge, 0, 0) + settings)


def set_isolated(port: int, is_isolated: bool) -> None:
    """Say whether a bridge's port is cut off from the bridge's other isolated ports."""
    settings = attribute(_PORT_INFO | netlink.NESTED, attribute(_ISOLATED, bytes([is_isolated])))
    netlink.request(netlink.ROUTE, _SET_LINK, LINK.pack(socket.AF_BRIDGE, 0, port, 0, 0) + settings)


def add_vlan(name: str, parent: int, tag: int) -> None:
    _add(name, "vlan", attribute(VLAN_ID, struct.pack("=H", tag)), attribute(PARENT, parent))


def add_veth(name: str, peer: str, peer_mtu: int, peer_mac: str) -> None:
    _add(name, "veth", attribute(_PEER, bytes(LINK.size) + attribute(NAME, peer) + _card(peer_mtu, peer_mac)))


def delete(index: int) -> None:
    netlink.request(netlink.ROUTE, _DELETE_LINK, LINK.pack(0, 0, index, 0, 0))


def change(
    index: int,
    *,
    up: bool | None = None,
    master: int | None = None,
    mtu: int = 0,
    mac: str = "",
    group: int = 0,
) -> None:
    """Change what is given. The master 0 removes an interface from its bridge."""
    settings = _card(mtu, mac) + (b"" if master is None else attribute(MASTER, master))
    settings += attribute(GROUP, group) if group else b""
    netlink.request(netlink.ROUTE, _NEW_LINK, LINK.pack(0, 0, index, bool(up), up is not None) + settings)


def change_vlans(port: int, flags_by_vlan: dict[int, int], *, remove: bool = False) -> None:
    """Add VLANs to a bridge's port, or remove them."""
    vlans = (attribute(VLAN_INFO, struct.pack("=HH", flags, vlan)) for vlan, flags in flags_by_vlan.items())
    payload = LINK.pack(socket.AF_BRIDGE, 0, port, 0, 0) + attribute(FAMILY_DATA, b"".join(vlans))
    netlink.request(netlink.ROUTE, _DELETE_LINK if remove else _SET_LINK, payload)


def shape(index: int, rate_bytes_s: int, burst_bytes: int, queue_bytes: int) -> None:
    """Delay what an interface sends beyond a rate (tc-tbf(8))."""
    sizes = struct.pack("=II4x", queue_bytes, _ticks(burst_bytes, rate_bytes_s))
    bucket = _bucket("tbf", _RATE.pack(_CELL_LOG, -1, rate_bytes_s) + sizes, rate_bytes_s)
    netlink.request(netlink.ROUTE, _NEW_QDISC, _QDISC.pack(index, _ROOT_HANDLE, ROOT, 0) + bucket, _NEW)


def police(index: int, rate_bytes_s: int, burst_bytes: int) -> None:
    """Drop what an interface receives beyond a rate (tc-police(8))."""
    ingress = _QDISC.pack(index, _INGRESS_HANDLE, INGRESS, 0) + attribute(KIND, "ingress")
    netlink.request(netlink.ROUTE, _NEW_QDISC, ingress, _NEW)
    excess = struct.pack("=4xi4xII", _DROP, _ticks(burst_bytes, rate_bytes_s), _ANY_SIZE)
    action = _bucket("police", excess + _RATE.pack(_CELL_LOG, -1, rate_bytes_s) + bytes(12), rate_bytes_s)
    rule = _of_kind("matchall", attribute(_ACTIONS, attribute(1, action)))
    head = _QDISC.pack(index, 0, _INGRESS_HANDLE, _ALL_PROTOCOLS)
    netlink.request(netlink.ROUTE, _NEW_FILTER, head + rule, _NEW)


def delete_qdisc(index: int, parent: int) -> None:
    netlink.request(netlink.ROUTE, _DELETE_QDISC, _QDISC.pack(index, 0, parent, 0))


def _add(name: str, kind: str, data: bytes, settings: bytes = b"") -> None:
    settings = attribute(NAME, name) + settings + attribute(LINK_INFO, _of_kind(kind, data))
    netlink.request(netlink.ROUTE, _NEW_LINK, bytes(LINK.size) + settings, _NEW)


def _card(mtu: int, mac: str) -> bytes:
    values: dict[int, int | bytes] = {MTU: mtu, MAC: bytes.fromhex(mac.replace(":", ""))}
    return b"".join(attribute(type, value) for type, value in values.items() if value)


def _of_kind(kind: str, data: bytes) -> bytes:
    return attribute(KIND, kind) + attribute(DATA, data)


def _bucket(kind: str, parameters: bytes, rate_bytes_s: int) -> bytes:
    """Returns a token bucket, with the table of the times that frames of each size take."""
    table = struct.pack("=256I", *(_ticks(cells << _CELL_LOG, rate_bytes_s) for cells in range(1, 257)))
    return _of_kind(kind, attribute(_PARAMETERS, parameters) + attribute(_RATE_TABLE, table))


def _ticks(size_bytes: int, rate_bytes_s: int) -> int:
    """Returns the time to send some bytes, rounded down to microseconds."""
    return size_bytes * 1_000_000 // rate_bytes_s * 1000 // _TICK_NS
