"""Finds the entry of the list of problems for a node whose iptables drops the guests' packets."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence

from kvorum.core.errors import KvorumError
from kvorum.core.problems import Object, Problem, ProblemType, Severity, View
from kvorum.host_network import kernel
from kvorum.host_network.host import Iptables
from kvorum.host_network.steps import Running
from kvorum.host_network.vnets import stored
from kvorum.host_network.vnets.model import Networks
from kvorum.node.iptables import needs
from kvorum.store import Store

COMMAND = "systemctl enable kvorum-iptables && systemctl restart kvorum-iptables"
"""The restart adds a new bridge, or brings back rules that another program has removed."""
BLOCKED = ProblemType(
    "network-blocked",
    Severity.ERROR,
    values="node networks command",
    message="The rules of iptables on node {node} drop the guests' packets on {networks}.",
    remedy=(
        "Docker and ufw make such rules. Run '{command}' on {node}. That lets the guests' packets pass, "
        "also after a reboot."
    ),
    view=View(node="shell"),
    manual="network.md",
)


async def find(store: Store, running: Running, tables: Sequence[Iptables]) -> list[Problem]:
    """Returns at most one problem, for all bridges and vnets of this node."""
    node, names = store.node, await blocked(store, running, tables)
    if not names:
        return []
    return [BLOCKED.at(Object.node(node), node=node, networks=", ".join(names), command=COMMAND)]


async def blocked(store: Store, running: Running, tables: Sequence[Iptables]) -> list[str]:
    """Returns the bridges and vnets of this node whose guests iptables cuts off."""
    networks = stored.applied(store)
    peers = await asyncio.to_thread(kernel.tunnel_peers) if networks.vnets else {}
    uses = needs.Uses(running, networks.vnets, peers, _forwards(store, networks))
    return await asyncio.to_thread(needs.blocked, uses, tables)  # there may be thousands of rules


def _forwards(store: Store, networks: Networks) -> dict[str, list[needs.Forwarded]]:
    found: dict[str, list[needs.Forwarded]] = {}
    with contextlib.suppress(KvorumError):  # a damaged file has its own entry
        leases = stored.leases(store)
        for forward in stored.forwards(store):
            if target := forward.target(networks, leases):
                own = needs.Forwarded(forward.protocol, forward.port, str(target[1].address), forward.to_port)
                found.setdefault(target[0].name, []).append(own)
    return found
