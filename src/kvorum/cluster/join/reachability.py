"""Checks whether a joining node can reach the cluster's nodes on every link.

Corosync can't test the links before the node is a member. Without this check, a broken link might go
unnoticed until the last working link fails too. For each link, the joining node connects from its own address
to the web interface's port on every other node. A refused connection also counts as an answer.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

PORT = 8006
PROBE_S = 3.0

Ring = Mapping[int, str]
"""A node's addresses by link."""


async def silent_links(
    addresses: Ring, nodes: Mapping[str, Ring], port: int = PORT, probe_s: float = PROBE_S
) -> dict[str, list[int]]:
    """Returns, for each node, the links on which it did not answer. All links are tried at the same time."""
    probes = [(name, link) for name, ring in nodes.items() for link in ring if link in addresses]
    answers = await asyncio.gather(
        *(_answers(addresses[link], nodes[name][link], port, probe_s) for name, link in probes)
    )
    silent: dict[str, list[int]] = {name: [] for name in nodes}
    for (name, link), answered in zip(probes, answers, strict=True):
        if not answered:
            silent[name].append(link)
    return silent


def reach_refusals(addresses: Ring, nodes: Mapping[str, Ring], silent: Mapping[str, list[int]]) -> list[str]:
    """Returns an error message for each link on which a cluster node did not answer. Does no I/O.

    ``addresses`` maps each link's number to the joining node's address. ``nodes`` has the same mapping for
    each cluster node. ``silent`` maps each cluster node to the links on which it did not answer.

    A node that is silent on all links is ignored, because it is probably powered off. But if no node answers
    at all, every link is reported.
    """
    powered_off = [
        name for name, ring in nodes.items() if set(silent.get(name, ())) >= set(ring) & set(addresses)
    ]
    checked = [name for name in nodes if name not in powered_off] or list(nodes)
    return [
        f"link {link}: node '{name}' does not answer at {nodes[name][link]} from {addresses[link]}; "
        "check that network (cable, switch, firewall, address), or use another address"
        for name in checked
        for link in silent.get(name, ())
    ]


async def _answers(source: str, target: str, port: int, probe_s: float) -> bool:
    try:
        async with asyncio.timeout(probe_s):
            _, writer = await asyncio.open_connection(target, port, local_addr=(source, 0))
    except ConnectionRefusedError:
        return True
    except (OSError, TimeoutError):
        return False
    writer.close()
    return True
