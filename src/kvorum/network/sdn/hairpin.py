"""Writes the rules with which a forward's packet can leave by the bridge on which it came. No I/O.

With bridge-nf-call-iptables, which Docker may set, the kernel translates a packet inside of the bridge. If
the new address is on the same bridge, the kernel then bridges the packet instead of routing it. A bridge
never sends a frame back to its port. So a guest would not reach its own forward, or that of a guest on
another node. A node whose address is on a bridge could not pass a connection on to the gateway either.

These rules hide the translation until the packet has left the bridge, so that it is routed as usual. The
ports' hairpin mode is no way out: on a VXLAN device, it would send each broadcast around in a circle.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from kvorum.network.sdn import rules
from kvorum.network.sdn.plan import Plan

TABLE = "inet kvorum_hairpin"
"""A table of its own, because it can only be loaded after its bridges are made."""
_HIDDEN = '"77:0"'
"""The priority that marks a packet whose translation is hidden. Routing replaces a packet's priority."""
_OTHER = {"original": "reply", "reply": "original"}


def script(plan: Plan, bridges: Mapping[str, int]) -> str:
    """Returns the transaction that replaces the table. ``bridges`` has the interfaces' indexes by name."""
    lines = [f"add table {TABLE}", f"delete table {TABLE}"]
    if bridges and plan.translations:
        lines += [f"add table {TABLE}", *(f"add chain {TABLE} {each}" for each in _chains(bridges))]
        lines += [f"add rule {TABLE} {each}" for each in _rules(plan, bridges)]
    return "".join(f"{line}\n" for line in lines)


def _chains(bridges: Mapping[str, int]) -> Iterator[str]:
    yield from ("hide", "prerouting { type filter hook prerouting priority 400; }")
    for name, index in bridges.items():
        yield f'left-{index} {{ type filter hook ingress device "{name}" priority -400; }}'


def _rules(plan: Plan, bridges: Mapping[str, int]) -> Iterator[str]:
    for way in _OTHER:
        yield f"hide ct direction {way} ip daddr set ct {way} ip daddr meta priority set {_HIDDEN}"
    for number, index in enumerate(bridges.values(), 1):
        for way, other in _OTHER.items():
            yield f"left-{index} meta priority {_HIDDEN} ct direction {way} ip daddr set ct {other} ip saddr"
        # Without the setting, a packet leaves the bridge before it is translated, and needs no help.
        has_left = f'"77:{number:x}"'
        yield f"left-{index} meta priority set {has_left}"
        # A bridge that is made anew lacks its hook. It has another index, so nothing is hidden on it.
        inside = f"iif {index} meta priority != {has_left}"
        for connections in rules.forwarded(plan.translations):
            yield f"prerouting {inside} {connections} fib daddr . iif oif exists goto hide"
