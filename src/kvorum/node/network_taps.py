"""Keeps running guests connected while the node's network changes. Does no I/O.

``ifreload`` removes each port that a bridge's stanza neither names nor condones, and the kernel then forgets
the port's VLANs. A rollback may create a bridge again. A bond that is created again has lost the VLAN devices
that connect bridges such as ``vmbr0v5``.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from kvorum.core.errors import Conflict
from kvorum.node.interfaces import Interfaces
from kvorum.node.network import Link, is_guest_interface
from kvorum.node.network_rules import options_of
from kvorum.node.network_steps import Attach, Running

_DEFAULT_VLAN = 1
"""The untagged VLAN of a new bridge port."""


def check(new: Interfaces, now: Running) -> None:
    """Raise ``Conflict`` if the file would move a running guest from its VLAN to the untagged network."""
    for tap in filter(_has_tag, now.links.values()):
        bridge = now.master(tap.name)
        vlan_aware = options_of(new, bridge).get("bridge-vlan-aware", "").lower() in (
            "yes",
            "1",
            "on",
            "true",
        )
        if new.stanzas(bridge) and not vlan_aware:
            raise Conflict(
                f"'{bridge}' must stay VLAN aware, because a running guest uses VLAN {tap.untagged} on it "
                f"({tap.name}); stop that guest, or give it another bridge first"
            )


def reconnect(history: Sequence[Running], now: Running) -> tuple[list[Attach], dict[str, str]]:
    """Returns the steps that reconnect the guests, and maps each tap that stays cut off to its former bridge.

    ``history`` holds earlier states, the newest first, because a guest may have changed its bridge meanwhile.
    """
    steps, cut_off = list(_carrier_steps(history, now)), {}
    for tap in now.links.values():
        if tap.master is not None or not is_guest_interface(tap.name):
            continue
        for state in history:
            former = state.links.get(tap.name)
            if former is None or former.index != tap.index or not (name := state.master(tap.name)):
                continue
            bridge = now.links.get(name)
            if bridge is None or (_has_tag(former) and not bridge.vlan_aware):
                cut_off[tap.name] = name
            else:
                steps.append(Attach(tap.name, tuple(_tap_commands(former, bridge))))
            break
    return steps, cut_off


def _tap_commands(tap: Link, bridge: Link) -> Iterator[tuple[str, ...]]:
    # The tap stays down until it has its VLANs, so that no frame reaches another VLAN.
    yield ("ip", "link", "set", "dev", tap.name, "down", "master", bridge.name)
    if bridge.vlan_aware and tap.untagged is not None:
        add = ("bridge", "vlan", "add", "dev", tap.name, "vid")
        if _has_tag(tap):
            yield ("bridge", "vlan", "del", "dev", tap.name, "vid", str(_DEFAULT_VLAN))
            yield (*add, str(tap.untagged), "pvid", "untagged")
        for first, last in tap.tagged:
            yield (*add, str(first) if first == last else f"{first}-{last}")
    yield ("ip", "link", "set", "dev", tap.name, "up")


def _carrier_steps(history: Sequence[Running], now: Running) -> Iterator[Attach]:
    """Yields the steps that restore the VLAN devices of bridges such as ``vmbr0v5``."""
    carriers = {
        link.name: (link.vlan, state.master(link.name))
        for state in reversed(history)
        for link in state.links.values()
        if link.kind == "vlan" and link.name not in now.links
    }
    for name, (vlan, bridge) in carriers.items():
        parent = name.removesuffix(f".{vlan}")
        if bridge == f"{now.master(parent)}v{vlan}" and bridge in now.links:
            create = ("ip", "link", "add", "link", parent, "name", name, "type", "vlan", "id", str(vlan))
            yield Attach(name, (create, ("ip", "link", "set", "dev", name, "master", bridge, "up")))


def _has_tag(tap: Link) -> bool:
    return tap.untagged not in (None, _DEFAULT_VLAN)
