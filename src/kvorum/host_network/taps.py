"""Keeps running guests connected while the node's network changes. Does no I/O.

``ifreload`` removes each port that a bridge's stanza neither names nor condones, and the kernel then forgets
the port's VLANs. A rollback may create a bridge again. A bond that is created again has lost the VLAN devices
that connect bridges such as ``vmbr0v5``. These devices must also follow when ``vmbr0`` gets other ports.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence

from kvorum.core.errors import Conflict
from kvorum.host_network.interfaces import Interfaces
from kvorum.host_network.kernel import Link, is_guest_interface
from kvorum.host_network.rules import options_of
from kvorum.host_network.steps import Attach, Running

_DEFAULT_VLAN = 1
"""The untagged VLAN of a new bridge port."""
_VLAN_BRIDGE = re.compile(r"(.+)v([1-9][0-9]{0,3})")


def check(new: Interfaces, now: Running) -> None:
    """Raise ``Conflict`` if the file would take a VLAN away from guests, by a change of *VLAN aware*."""
    for tap in (link for link in now.links.values() if is_guest_interface(link.name)):
        bridge = now.master(tap.name)
        if has_tag(tap) and new.stanzas(bridge) and not _is_vlan_aware(new, bridge):
            raise Conflict(
                f"'{bridge}' must stay VLAN aware, because a running guest uses VLAN {tap.untagged} on it "
                f"({tap.name}); stop that guest, or give it another bridge first"
            )
        if (match := _VLAN_BRIDGE.fullmatch(bridge)) and not new.stanzas(bridge):
            base, vlan = match.groups()
            if _is_vlan_aware(new, base) and base in now.links and not now.links[base].vlan_aware:
                raise Conflict(
                    f"'{base}' can't become VLAN aware, because a running guest uses VLAN {vlan} through "
                    f"'{bridge}' ({tap.name}); stop that guest, or give it another bridge first"
                )


def _is_vlan_aware(file: Interfaces, bridge: str) -> bool:
    return options_of(file, bridge).get("bridge-vlan-aware", "").lower() in ("yes", "1", "on", "true")


def reconnect(
    history: Sequence[Running], now: Running, configured: Collection[str] = ()
) -> tuple[list[Attach], dict[str, str]]:
    """Returns the steps that reconnect the guests, and maps each tap that stays cut off to its former bridge.

    ``history`` holds earlier states, the newest first, because a guest may have changed its bridge meanwhile.
    ``configured`` names the interfaces in the interfaces file, which belong to the administrator.
    """
    steps, cut_off = list(_carrier_steps(history, now, configured)), {}
    for tap in now.links.values():
        if tap.master is not None or not is_guest_interface(tap.name):
            continue
        for state in history:
            former = state.links.get(tap.name)
            if former is None or former.index != tap.index or not (name := state.master(tap.name)):
                continue
            bridge = now.links.get(name)
            if bridge is None or (has_tag(former) and not bridge.vlan_aware):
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
        if has_tag(tap):
            yield ("bridge", "vlan", "del", "dev", tap.name, "vid", str(_DEFAULT_VLAN))
            yield (*add, str(tap.untagged), "pvid", "untagged")
        for first, last in tap.tagged:
            yield (*add, str(first) if first == last else f"{first}-{last}")
    yield ("ip", "link", "set", "dev", tap.name, "up")


def _carrier_steps(history: Sequence[Running], now: Running, configured: Collection[str]) -> Iterator[Attach]:
    """Yields the steps that give each bridge such as ``vmbr0v5`` a VLAN device on each port of ``vmbr0``."""
    for bridge in now.links.values():
        match = _VLAN_BRIDGE.fullmatch(bridge.name)
        if not match or bridge.kind != "bridge" or bridge.name in configured:
            continue
        base, vlan = match.groups()
        ports = _cards(now, base)
        # A VLAN device takes the VLAN's frames away from a bridge that has become VLAN aware.
        has_guests = any(now.master(name) == bridge.name for name in filter(is_guest_interface, now.links))
        wanted = set() if ports and now.links[base].vlan_aware and not has_guests else ports
        for port in sorted(ports.union(*(_cards(state, base) for state in history)) - wanted):
            if now.master(name := f"{port}.{vlan}") == bridge.name:
                remove = ("set", "dev", name, "nomaster") if name in configured else ("delete", "dev", name)
                yield Attach(name, (("ip", "link", *remove),))
        for port in sorted(wanted):
            name = f"{port}.{vlan}"
            attach = ("ip", "link", "set", "dev", name, "master", bridge.name, "up")
            if name not in now.links:
                create = ("ip", "link", "add", "link", port, "name", name, "type", "vlan", "id", vlan)
                yield Attach(name, (create, attach))
            elif not now.master(name) and not now.links[name].addresses and name not in configured:
                yield Attach(name, (attach,))


def _cards(state: Running, bridge: str) -> set[str]:
    """Returns the ports of a bridge, without the guests' taps."""
    return {name for name in state.links if not is_guest_interface(name) and state.master(name) == bridge}


def has_tag(tap: Link) -> bool:
    """Returns whether a port of a VLAN-aware bridge has another untagged VLAN than the default."""
    return tap.untagged not in (None, _DEFAULT_VLAN)
