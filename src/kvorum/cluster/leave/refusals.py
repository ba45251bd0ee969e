"""Checks whether a node may be removed by another node, and whether it may leave by itself. Does no I/O.

Each function returns all reasons for a refusal at once, as sentences. An empty list means that the checks
have passed.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from kvorum.core.errors import unknown_node
from kvorum.core.guest_types import GuestType, named
from kvorum.store.corosync import Configuration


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
    replicas: tuple[tuple[str, str], ...] = ()
    """The job's id and the node of the newest usable replica of each of its guests."""
    replicated: tuple[str, ...] = ()
    """The vmids of its guests that have a replication job or a replica, usable or not."""
    containers: tuple[str, ...] = ()
    """Those of ``guests`` that are containers."""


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
        refusals.append(_guests_refusal(leaver))
    return refusals


def _guests_refusal(leaver: Leaver) -> str:
    """Says how to rescue the guests of a node that can't be removed, and what ``--force`` deletes."""
    node = leaver.node
    lines = [f"node '{node}' has guests: {_format_guests(leaver.guests, leaver)}"]
    lines[0] += "; migrate them first" if leaver.online else "; make sure that it is off, then rescue them"
    if not leaver.online:
        replicated = {job.partition("-")[0]: target for job, target in leaver.replicas}
        types = {vmid: GuestType.among(leaver.containers, vmid) for vmid in (*replicated, *leaver.guests)}
        lines += [
            f"  {types[vmid].label(vmid)} has a replica on node '{target}'; take its id from "
            f"'{types[vmid].timeline(vmid)}', and run: {types[vmid].go_back(vmid)} --source-is-off 1"
            for vmid, target in replicated.items()
        ]
        rest = [vmid for vmid in leaver.guests if vmid not in replicated]
        lines += [
            f"  {types[vmid].label(vmid)} has no usable replica; '{types[vmid].timeline(vmid)}' lists the "
            "states to which it can go back"
            for vmid in rest
            if vmid in leaver.replicated
        ]
        if others := [vmid for vmid in rest if vmid not in leaver.replicated]:
            folder = types[others[0]].folder
            lines.append(
                f"  {_format_guests(others, leaver)}: move each whose disks are on a shared storage (mv /etc/"
                f"pve/nodes/{node}/{folder}/{others[0]}.conf /etc/pve/{folder}/), and restore the others "
                "from a backup"
            )
    lines.append(
        f"'pvecm delnode {node} --force' deletes the guests' configurations, permissions, HA resources and "
        "jobs; their replicas stay, and each guest's timeline can create it again"
    )
    return "\n".join(lines)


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
            f"this node has guests: {_format_guests(leaver.guests, leaver)}; migrate or remove them "
            f"first ({GuestType.among(leaver.containers, leaver.guests[0]).command} migrate VMID NODE)"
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


def _format_guests(guests: Sequence[str], leaver: Leaver) -> str:
    return ", ".join(named([vmid], leaver.containers) for vmid in guests)
