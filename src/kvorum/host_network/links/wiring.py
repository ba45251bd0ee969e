"""Uses rtnetlink to set the VLANs and rate limits of tap devices, and to create a bridge for a VLAN.

A kernel may lack support for VLAN devices or for VLAN filtering in bridges. Such a kernel refuses the request
with EOPNOTSUPP, and the guest's start fails. This keeps the guest from ending up in the wrong network.
"""

from __future__ import annotations

import contextlib
import errno

from kvorum.core.guest_errors import GuestError
from kvorum.host_network import rtnetlink
from kvorum.host_network.links.vlan import DEFAULT_VLAN, Cable
from kvorum.host_network.rtnetlink import INGRESS, PVID, RANGE_BEGIN, RANGE_END, ROOT, UNTAGGED

_BURST_S = _LATENCY_S = 0.05
_BURST_BYTES_MIN = 96 << 10
"""The minimum burst size of a rate limit.

A burst must hold a whole frame. With segmentation offload, that is 64 KiB and the headers of each segment.
"""


def set_vlans(key: str, tap: int, plan: Cable) -> None:
    """Set the untagged and the tagged VLANs of a tap on a VLAN-aware bridge.

    Every new bridge port starts with VLAN 1 as its untagged VLAN. That entry is removed if ``plan`` has a
    different untagged VLAN.
    """
    untagged = plan.untagged or DEFAULT_VLAN
    try:
        if untagged != DEFAULT_VLAN:
            rtnetlink.change_vlans(tap, {DEFAULT_VLAN: 0}, remove=True)
        rtnetlink.change_vlans(tap, {untagged: PVID | UNTAGGED})
        for first, last in plan.tagged:
            rtnetlink.change_vlans(
                tap, {first: 0} if first == last else {first: RANGE_BEGIN, last: RANGE_END}
            )
    except OSError as error:
        raise _as_guest_error(error, f"{key}: can't set the VLANs on bridge '{plan.bridge}'") from error


def make_vlan_bridge(key: str, plan: Cable) -> None:
    """Create the bridge for one VLAN (such as ``vmbr0v5``), and add VLAN devices as its ports.

    A bridge or VLAN device that already exists is reused.
    """
    try:
        for carrier in plan.carriers:  # done first, because it fails on a kernel without VLANs
            if not rtnetlink.index_of(carrier.name):
                rtnetlink.add_vlan(carrier.name, rtnetlink.index_of(carrier.parent), carrier.tag)
        if not rtnetlink.index_of(plan.bridge):
            rtnetlink.add_bridge(plan.bridge)
        bridge = rtnetlink.index_of(plan.bridge)
        for carrier in plan.carriers:
            rtnetlink.change(rtnetlink.index_of(carrier.name), master=bridge, up=True)
        rtnetlink.change(bridge, up=True)
    except OSError as error:
        raise _as_guest_error(error, f"{key}: can't create the bridge '{plan.bridge}' of the VLAN") from error


def set_rate(tap: int, plan: Cable) -> bool:
    """Limit the rate of a tap in both directions. Returns whether both limits are in effect.

    Excess traffic to the guest is delayed, and excess traffic from the guest is dropped. A kernel without the
    traffic-control action ``police`` can only limit the traffic to the guest.
    """
    rate = plan.rate_bytes_s
    burst = max(int(rate * _BURST_S), _BURST_BYTES_MIN)
    rtnetlink.shape(tap, rate, burst, int(rate * _LATENCY_S) + burst)
    try:
        rtnetlink.police(tap, rate, burst)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.EOPNOTSUPP):
            return False
        raise
    return True


def remove_rate(tap: int) -> None:
    """Remove a tap's rate limits. Does nothing if the tap has none."""
    for parent in (ROOT, INGRESS):
        with contextlib.suppress(FileNotFoundError):
            rtnetlink.delete_qdisc(tap, parent)


def _as_guest_error(error: OSError, summary: str) -> GuestError:
    if error.errno == errno.EOPNOTSUPP:
        return GuestError(
            f"{summary}: this node's kernel does not support VLANs (8021q, BRIDGE_VLAN_FILTERING), so the "
            "guest would be connected to the wrong network; remove 'tag' and 'trunks' to connect it without "
            "VLAN"
        )
    return GuestError(f"{summary}: {error}")
