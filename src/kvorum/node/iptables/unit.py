"""Adds or removes the chains of kvorum-iptables.service: ``python -m kvorum.node.iptables.unit start|stop``.

The chains come first in INPUT and FORWARD, because ufw's last chains drop DHCP before the policy does. They
name no private network, forward or node, so they stay right when those change.

They don't use the match 'physdev'. It would load br_netfilter, and so subject all bridges to iptables.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence

from kvorum.core import programs
from kvorum.core.errors import KvorumError
from kvorum.core.own_interfaces import ISOLATING_GROUP, PASSING_LABEL, VNET_GROUP
from kvorum.host_network import kernel
from kvorum.host_network.host import IPTABLES
from kvorum.host_network.steps import Running
from kvorum.node.guest_bridges import guest_bridges

_CHAINS = {"INPUT": "KVORUM-INPUT", "FORWARD": "KVORUM-FORWARD"}
_VNETS = f"{VNET_GROUP:#x}/{0xFFFF_FFFF ^ VNET_GROUP ^ ISOLATING_GROUP:#x}"
"""Matches both link groups, which differ in their last bit."""
_LABELLED = f"-m connlabel --label {PASSING_LABEL}"
_TAILNET = "100.64.0.0/10"
"""Only the rules for IPv4 name Tailscale's range."""
_DEADLINE_S = 60.0


def removal(present: str) -> Iterator[str]:
    """Yields the commands that remove the chains. ``present`` is the output of ``iptables --list-rules``."""
    lines = present.splitlines()
    for parent, chain in _CHAINS.items():
        yield from (f"-D {parent} -j {chain}" for line in lines if line == f"-A {parent} -j {chain}")
        if f"-N {chain}" in lines:
            yield from (f"-F {chain}", f"-X {chain}")


def addition(bridges: Sequence[str], present: str) -> Iterator[str]:
    """Yields the commands that add the chains. ``bridges`` are the node's own bridges for guests."""
    for (parent, chain), rules in zip(_CHAINS.items(), (_input(present), _forward(bridges)), strict=True):
        yield f"-N {chain}"
        yield from (f"-A {chain} {rule}" for rule in rules)
        yield f"-I {parent} -j {chain}"


def _input(present: str) -> Iterator[str]:
    for protocol, port in (("udp", 67), ("udp", 53), ("tcp", 53)):
        yield f"-p {protocol} -m devgroup --src-group {_VNETS} -m {protocol} --dport {port} -j ACCEPT"
    # Tailscale drops forged packets from its range, and so guards a tunnel that runs through it. If it starts
    # later, it puts its chain before this one.
    if "-A INPUT -j ts-input" in present.splitlines() and _TAILNET in present:
        yield f"-s {_TAILNET} ! -i tailscale+ -j RETURN"
    yield f"-p udp {_LABELLED} -j ACCEPT"  # the tunnels


def _forward(bridges: Sequence[str]) -> Iterator[str]:
    yield from (f"-i {name} -o {name} -j ACCEPT" for name in bridges)
    yield f"-m devgroup --src-group {_VNETS} --dst-group {_VNETS} -j ACCEPT"
    # Docker's own rules decide who reaches its containers. It names its further bridges br-ID.
    yield from (f"-o {name} {_LABELLED} -j ACCEPT" for name in bridges if name.startswith("br-"))
    yield from (f"-o {name} -j RETURN" for name in ("docker0", "br-+"))
    yield f"{_LABELLED} -j ACCEPT"
    # A guest's start creates the bridge of its VLAN. That has no address, so nothing is routed into it.
    yield from (f"-o {name} -j RETURN" for name in bridges)
    yield from (f"-i {name}v+ -o {name}v+ -j ACCEPT" for name in bridges if len(name) < 14)


def main(action: str) -> None:
    """Changes each table in one transaction."""
    bridges = guest_bridges(Running({link.name: link for link in kernel.read()}))
    for program in IPTABLES:
        present = _run([program, "--wait", "--list-rules"])
        commands = [*removal(present), *(addition(bridges, present) if action == "start" else ())]
        _run([f"{program}-restore", "--wait", "--noflush"], "\n".join(("*filter", *commands, "COMMIT\n")))


def _run(command: Sequence[str], text: str = "") -> str:
    try:
        result = programs.run_blocking(command, _DEADLINE_S, text.encode())
    except (OSError, KvorumError) as error:
        sys.exit(f"can't run {command[0]}: {error}")
    if result.status:
        sys.exit(f"{command[0]} failed: {result.errors.strip()}")
    return result.output


if __name__ == "__main__":
    main(sys.argv[1])
