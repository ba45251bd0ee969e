"""Reports a node on which the firewall's rules are not in force."""

from __future__ import annotations

from kvorum.core.problems import Object, Problem, Severity
from kvorum.firewall.loader import Loader, State


async def find(loader: Loader, node: str) -> list[Problem]:
    """Returns the problems of this node's kernel. Errors in the files have entries of their own."""
    problems = [
        Problem(
            "firewall-kernel",
            Severity.ERROR,
            Object.guest(vmid),
            f"Guest {vmid} runs unfiltered, because the kernel of {node} can't filter a bridge with state.",
            f"Boot Debian's kernel on {node}, or move the guest to another node.",
            {"vmid": vmid, "node": node},
        )
        for vmid in loader.unfiltered_guests()
    ]
    if loader.state is State.STOPPED:
        message = f"The firewall is stopped on node {node}, so the node and its guests are not filtered."
        remedy = f"Run 'pve-firewall start' on {node}."
        problems.append(
            Problem("firewall-stopped", Severity.WARNING, Object.node(node), message, remedy, {"node": node})
        )
    if loader.state is State.FAILED:
        message = (
            f"Node {node} can't load the firewall's newest rules, and keeps the earlier ones: {loader.error}"
        )
        remedy = f"'pve-firewall compile' on {node} shows the rules. The node tries again by itself."
        values = {"node": node, "cause": loader.error}
        problems.append(
            Problem("firewall-not-loaded", Severity.ERROR, Object.node(node), message, remedy, values)
        )
    return problems
