"""Checks whether a node may be removed by another node, and whether it may leave by itself. Does no I/O.

Each function returns all reasons for a refusal at once, as sentences. An empty list means that the checks
have passed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.core.errors import unknown_node
from kvorum.corosync import Configuration


@dataclass(frozen=True, slots=True)
class Leaver:
    """Describes a node that is about to leave or be removed, for the checks in this module."""

    node: str
    online: bool
    guests: tuple[str, ...]
    """The vmids whose configurations are in the node's folder."""
    joined: bool = True
    """Whether the node's join has finished.

    This is true if the node has a certificate, because a join creates the certificate last.
    """


def removal_refusals(
    configuration: Configuration, leaver: Leaver, local_node: str, *, force: bool = False
) -> list[str]:
    """Returns the reasons why the node ``local_node`` can't remove ``leaver`` from the cluster.

    With ``force``, a node can be removed even if it still has guests.
    """
    node = leaver.node
    if node == local_node:
        return [f"Cannot delete myself from cluster! Run 'pvecm leave' on '{node}' instead"]
    if configuration.node(node) is None:
        return [unknown_node(node, [n.name for n in configuration.nodes])]
    refusals = []
    if leaver.online:
        refusals.append(f"node '{node}' is running; run 'pvecm leave' on it, or shut it down first")
    if leaver.guests and leaver.joined and not force:
        refusals.append(
            f"node '{node}' has guests: {_format_guests(leaver.guests)}; move each to another node (mv "
            f"/etc/pve/nodes/{node}/qemu-server/{leaver.guests[0]}.conf /etc/pve/qemu-server/, if it "
            "does not run and its disks are accessible), or remove them with 'pvecm delnode --force'"
        )
    return refusals


def leave_refusals(
    configuration: Configuration | None, leaver: Leaver, online: Sequence[str], *, removed: bool = False
) -> list[str]:
    """Returns the reasons why a node can't leave its cluster. An empty list means that it may leave.

    ``online`` names the online nodes, including this one. ``removed`` means that the cluster has already
    removed the node. Such a node may always leave.
    """
    node = leaver.node
    if configuration is None or (configuration.node(node) is None and not removed):
        return ["this node is not in a cluster, so it can't leave one"]
    if removed:
        # Ignore any guests that the node still lists: its copy of the cluster's configuration is outdated.
        return []
    refusals = []
    if leaver.guests:
        refusals.append(
            f"this node has guests: {_format_guests(leaver.guests)}; migrate or remove them first "
            "(qm migrate VMID NODE)"
        )
    remaining = [n for n in configuration.nodes if n.name != node]
    if remaining:
        after = configuration.without_node(node)
        votes = sum(n.votes for n in remaining if n.name in online)
        votes += after.device.votes if after.device else 0
        if votes < after.quorum:
            absent = ", ".join(n.name for n in remaining if n.name not in online)
            refusals.append(
                f"without this node, the cluster would have only {votes} of the {after.quorum} votes "
                f"needed and could not change anything; start {absent} first"
            )
    return refusals


def _format_guests(guests: Sequence[str]) -> str:
    return ", ".join(f"VM {vmid}" for vmid in guests)
