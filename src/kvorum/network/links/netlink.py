"""Uses rtnetlink to set the VLANs and rate limits of tap devices, and to create a bridge for a VLAN.

A kernel may lack support for VLAN devices or for VLAN filtering in bridges. Such a kernel refuses the request
with EOPNOTSUPP, and the guest's start fails. This keeps the guest from ending up in the wrong network.
"""

from __future__ import annotations

import errno
from typing import Protocol

from kvorum.core.guest_errors import GuestError
from kvorum.network.links.vlan import DEFAULT_VLAN, Cable

_PVID, _UNTAGGED = 0x2, 0x4
"""The flags BRIDGE_VLAN_INFO_PVID and BRIDGE_VLAN_INFO_UNTAGGED from linux/if_bridge.h."""
_ROOT_PARENT, _INGRESS_PARENT = 0xFFFFFFFF, 0xFFFFFFF1
"""The parents of a device's two qdiscs: TC_H_ROOT and TC_H_INGRESS from linux/pkt_sched.h."""
_INGRESS = 0xFFFF0000
"""The handle of the ingress qdisc, see linux/pkt_sched.h."""
_ETH_P_ALL = 0x0003
_BURST_S = 0.05
_BURST_BYTES_MIN = 64 << 10
"""The minimum burst size of a rate limit.

A burst must hold a whole frame, and with segmentation offload a frame has up to 64 KiB.
"""


class Route(Protocol):
    """The methods of pyroute2's ``IPRoute`` that this module uses.

    If the kernel refuses, they raise ``NetlinkError`` with the errno in ``code``.
    """

    def link(self, command: str, **attributes: object) -> object:
        """Add or change a network link (RTM_NEWLINK and similar)."""
        ...

    def link_lookup(self, **attributes: object) -> list[int]:
        """Returns the indices of the links with these attributes."""
        ...

    def vlan_filter(self, command: str, **attributes: object) -> object:
        """Change the VLANs of a bridge's port."""
        ...

    def tc(self, command: str, kind: str | None, index: int, handle: int = 0, **attributes: object) -> object:
        """Change queueing disciplines and filters."""
        ...


def set_vlans(route: Route, key: str, tap: int, plan: Cable) -> None:
    """Set the untagged and the tagged VLANs of a tap on a VLAN-aware bridge.

    Every new bridge port starts with VLAN 1 as its untagged VLAN. That entry is removed if ``plan`` has a
    different untagged VLAN.
    """
    untagged = plan.untagged or DEFAULT_VLAN
    try:
        if untagged != DEFAULT_VLAN:
            route.vlan_filter("del", index=tap, vlan_info={"vid": DEFAULT_VLAN, "flags": 0})
        route.vlan_filter("add", index=tap, vlan_info={"vid": untagged, "flags": _PVID | _UNTAGGED})
        for first, last in plan.tagged:
            vlans = {"vid": first, "flags": 0} if first == last else {"vid": f"{first}-{last}"}
            route.vlan_filter("add", index=tap, vlan_info=vlans)
    except Exception as error:
        raise _as_guest_error(error, f"{key}: can't set the VLANs on bridge '{plan.bridge}'") from error


def make_vlan_bridge(route: Route, key: str, plan: Cable) -> None:
    """Create the bridge for one VLAN (such as ``vmbr0v5``), and add VLAN devices as its ports.

    A bridge or VLAN device that already exists is reused.
    """
    try:
        for carrier in plan.carriers:  # done first, because it fails on a kernel without VLANs
            if not route.link_lookup(ifname=carrier.name):
                (parent,) = route.link_lookup(ifname=carrier.parent)
                route.link("add", ifname=carrier.name, kind="vlan", link=parent, vlan_id=carrier.tag)
        if not (bridges := route.link_lookup(ifname=plan.bridge)):
            route.link("add", ifname=plan.bridge, kind="bridge", br_stp_state=0, br_forward_delay=0)
            bridges = route.link_lookup(ifname=plan.bridge)
        for carrier in plan.carriers:
            (device,) = route.link_lookup(ifname=carrier.name)
            route.link("set", index=device, master=bridges[0], state="up")
        route.link("set", index=bridges[0], state="up")
    except Exception as error:
        raise _as_guest_error(error, f"{key}: can't create the bridge '{plan.bridge}' of the VLAN") from error


def set_rate(route: Route, tap: int, plan: Cable) -> bool:
    """Limit the rate of a tap in both directions. Returns whether both limits are in effect.

    Excess traffic to the guest is delayed, and excess traffic from the guest is dropped. A kernel without the
    traffic-control action ``police`` can only limit the traffic to the guest.
    """
    rate = plan.rate_bytes_s
    burst = max(int(rate * _BURST_S), _BURST_BYTES_MIN)
    route.tc("add", "tbf", tap, 0x10000, rate=rate, burst=burst, latency="50ms")
    try:
        route.tc("add", "ingress", tap, _INGRESS)
        route.tc(
            "add-filter",
            "matchall",
            tap,
            parent=_INGRESS,
            protocol=_ETH_P_ALL,
            prio=50,
            action={"kind": "police", "rate": rate, "burst": burst},
        )
    except Exception as error:
        if getattr(error, "code", None) in (errno.ENOENT, errno.EOPNOTSUPP):
            return False
        raise
    return True


def remove_rate(route: Route, tap: int) -> None:
    """Remove a tap's rate limits. Does nothing if the tap has none."""
    for parent in (_ROOT_PARENT, _INGRESS_PARENT):
        try:
            route.tc("del", None, tap, parent=parent)
        except Exception as error:
            if getattr(error, "code", None) != errno.ENOENT:
                raise


def _as_guest_error(error: Exception, summary: str) -> Exception:
    """Convert an error of the kernel to a ``GuestError``. Other errors are returned unchanged."""
    code = getattr(error, "code", None)
    if code is None:
        return error
    if code == errno.EOPNOTSUPP:
        return GuestError(
            f"{summary}: this node's kernel does not support VLANs (8021q, BRIDGE_VLAN_FILTERING), so the "
            "guest would be connected to the wrong network; remove 'tag' and 'trunks' to connect it without "
            "VLAN"
        )
    return GuestError(f"{summary}: {error}")
