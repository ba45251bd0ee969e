"""Finds the reasons why a guest could not start on another node. HA refuses to manage such a guest.

    for sentence in obstacles("vm:100", volumes, owner="n1", targets=["n2", "n3"]):
        ...

Each sentence names the disks or the storage, and what to do.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass

from kvorum.ha.rules import Constraints


@dataclass(frozen=True, slots=True)
class Volume:
    """A volume that the guest needs to start."""

    key: str
    """The drive, such as ``scsi0``."""
    volid: str
    storage: str
    nodes: frozenset[str] | None
    """The nodes that have the volume, or ``None`` if all nodes have it.

    For a local storage, these are the guest's own node and the targets of its replication jobs.
    """
    shared: bool
    disc: bool = False
    """Whether the volume is in a CD-ROM drive."""
    excluded: bool = False
    """Whether the drive is excluded from replication (``replicate=0``)."""


def targets(sid: str, owner: str, constraints: Constraints, nodes: Collection[str]) -> list[str]:
    """Returns the nodes other than ``owner`` on which rules and groups allow a resource to run."""
    rule = constraints.nodes.get(sid)
    allowed = rule.nodes if rule is not None and rule.strict else nodes
    return sorted(node for node in nodes if node in allowed and node != owner)


def obstacles(sid: str, volumes: Iterable[Volume], owner: str, targets: Sequence[str]) -> list[str]:
    """Returns a message for each storage problem that keeps the guest off some or all ``targets``."""
    if not targets:
        return []
    vmid, reasons = sid.partition(":")[2], []
    volumes = [volume for volume in volumes if volume.nodes is not None and not volume.nodes >= set(targets)]
    local = [volume for volume in volumes if not volume.shared]
    disks = [volume for volume in local if not volume.disc and not (volume.nodes or set()) & set(targets)]
    if excluded := [volume for volume in disks if volume.excluded]:
        reasons.append(
            f"Replication leaves out {_listed(excluded)}. Remove replicate=0 from it, or move it to a shared "
            f"storage (qm disk move {vmid} {excluded[0].key} STORAGE)."
        )
    elif disks:
        reasons.append(
            f"No other node has a replica of {_listed(disks)}. Replicate the VM (pvesr "
            f"create-local-job {vmid}-0 {targets[0]}), or move the disks to a shared storage "
            f"(qm disk move {vmid} {disks[0].key} STORAGE)."
        )
    if discs := [volume for volume in local if volume.disc]:
        reasons.append(
            f"Other nodes do not have the CD {_listed(discs)}. "
            f"Take it out (qm set {vmid} --{discs[0].key} none,media=cdrom)."
        )
    for storage, nodes in {v.storage: v.nodes or () for v in volumes if v.shared}.items():
        missing = ", ".join(node for node in targets if node not in nodes)
        usable = ",".join(node for node in sorted({owner, *targets}) if node in nodes)
        restrict = (
            f", or restrict the VM to nodes that have it (ha-manager rules add node-affinity NAME "
            f"--resources {sid} --nodes {usable} --strict)"
        )
        reasons.append(
            f"Storage '{storage}' is not available on {missing}. "
            f"Make it available there{restrict if usable else ''}."
        )
    return reasons


def contradictions(sid: str, constraints: Constraints, members: Mapping[str, Collection[str]]) -> list[str]:
    """Returns a sentence for each rule that names ``sid`` but is ignored because of a conflict.

    ``members`` maps each rule's id to its resources.
    """
    return [f"Rule '{id}': {reason}" for id, reason in constraints.conflicts if sid in members.get(id, ())]


def _listed(volumes: Iterable[Volume]) -> str:
    return ", ".join(f"{volume.key} ({volume.volid})" for volume in volumes)
