"""Encodes the requests that change network interfaces (rtnetlink(7)). They block, and raise ``OSError``.

The numbers are from linux/if_link.h, if_bridge.h, pkt_sched.h and pkt_cls.h.
"""

from __future__ import annotations

import contextlib
import socket
import struct

from kvorum.core import netlink
from kvorum.core.netlink import attribute

LINK = struct.Struct("=BxHiII")
"""``struct ifinfomsg``: the family, the type, the index, the flags, and which flags to change."""
MAC, NAME, MTU, PARENT, MASTER, LINK_INFO, FAMILY_DATA = 1, 3, 4, 5, 10, 18, 26
KIND, DATA = 1, 2
VLAN_ID, VLAN_INFO = 1, 2
PVID, UNTAGGED, RANGE_BEGIN, RANGE_END = 0x2, 0x4, 0x8, 0x10
ROOT, INGRESS = 0xFFFFFFFF, 0xFFFFFFF1
"""The parents of an interface's two qdiscs."""
_NEW_LINK, _DELETE_LINK, _SET_LINK, _NEW_QDISC, _DELETE_QDISC, _NEW_FILTER = 16, 17, 19, 36, 37, 44
_NEW = netlink.ACK | netlink.CREATE | netlink.EXCLUSIVE
_PEER, _FORWARD_DELAY, _STP_STATE = 1, 1, 5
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


def add_vlan(name: str, parent: int, tag: int) -> None:
    _add(name, "vlan", attribute(VLAN_ID, struct.pack("=H", tag)), attribute(PARENT, parent))


def add_veth(name: str, peer: str, peer_mtu: int, peer_mac: str) -> None:
    _add(name, "veth", attribute(_PEER, bytes(LINK.size) + attribute(NAME, peer) + _card(peer_mtu, peer_mac)))


def delete(index: int) -> None:
    netlink.request(netlink.ROUTE, _DELETE_LINK, LINK.pack(0, 0, index, 0, 0))


def change(
    index: int, *, up: bool | None = None, master: int | None = None, mtu: int = 0, mac: str = ""
) -> None:
    """Change what is given. The master 0 removes an interface from its bridge."""
    settings = _card(mtu, mac) + (b"" if master is None else attribute(MASTER, master))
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
