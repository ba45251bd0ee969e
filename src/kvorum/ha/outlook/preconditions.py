"""Words the reasons why a guest could not start on another node. HA refuses to manage such a guest.

    for sentence in obstacles("vm:100", {"n2": verdict_on_n2, "n3": verdict_on_n3}, owner="n1"):
        ...

``placement`` finds the reasons. Each sentence sums them up for all nodes, and says what to do.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from kvorum.core.error_codes import CodedWarning, ErrorCode
from kvorum.core.findings import Finding
from kvorum.core.guest_types import GuestType
from kvorum.guests.model.fit import Code, Verdict
from kvorum.guests.placement.affinity import Constraints
from kvorum.ha.model import type_of

_DISKS = frozenset({Code.REPLICA, Code.EXCLUDED, Code.PATH})


def obstacles(sid: str, verdicts: Mapping[str, Verdict], owner: str) -> list[str]:
    """Returns the reasons to refuse a guest, from the verdicts on a failover to each node that may run it.

    One node with all disks is enough. Each node must have the guest's CDs and shared storages. Any other
    obstacle counts only if no node is left, because HA avoids the nodes that have one.
    """
    if not verdicts:
        return []
    vmid, targets, reasons = sid.partition(":")[2], list(verdicts), []
    type = type_of(sid)
    move = f"qm disk move {vmid}" if type is GuestType.VM else f"pct move-volume {vmid}"
    if type is GuestType.CONTAINER and (bound := _on_every_node(verdicts, Code.PATH)):
        return bound  # neither a replica nor another storage helps a bind mount
    codes = _DISKS if type is GuestType.VM else _DISKS - {Code.PATH}
    # HA can't know what a path leads to on another node, so it counts as a local disk.
    lacking = [
        [found for found in (*verdict.obstacles, *verdict.unknown) if found.code in codes]
        for verdict in verdicts.values()
    ]
    disks = min(lacking, key=len)
    if excluded := [found for found in disks if found.code is Code.EXCLUDED]:
        reasons.append(
            f"Replication leaves out {_listed(excluded)}. Remove replicate=0 from it, or move it to a shared "
            f"storage ({move} {excluded[0].key} STORAGE)."
        )
    elif disks:
        reasons.append(
            f"No other node has a replica of {_listed(disks)}. Replicate the {type.noun} (pvesr "
            f"create-local-job {vmid}-0 {targets[0]}), or move the disks to a shared storage "
            f"({move} {disks[0].key} STORAGE)."
        )
    if discs := [found for verdict in verdicts.values() for found in verdict.lost if found.code is Code.CD]:
        reasons.append(
            f"Other nodes do not have the CD {_listed(discs)}. "
            f"Take it out (qm set {vmid} --{discs[0].key} none,media=cdrom)."
        )
    candidates = {node: verdicts[node] for node, lacks in zip(targets, lacking, strict=True) if not lacks}
    without: dict[str, list[str]] = {}
    for node, verdict in candidates.items():
        for found in verdict.obstacles:
            if found.code is Code.STORAGE:
                without.setdefault(found.value, []).append(node)
    for storage, missing in without.items():
        usable = ",".join(sorted({owner, *targets}.difference(missing)))
        reasons.append(
            f"Storage '{storage}' is not available on {', '.join(missing)}. Make it available there, or "
            f"restrict the {type.noun} to nodes that have it (ha-manager rules add node-affinity NAME "
            f"--resources {sid} --nodes {usable} --strict)."
        )
    if not reasons and all(verdict.obstacles for verdict in candidates.values()):
        reasons += [found.sentence for verdict in candidates.values() for found in verdict.obstacles]
    return reasons


def cautions(verdicts: Mapping[str, Verdict]) -> list[str]:
    """Returns the obstacles and the unknown facts of those nodes that have the guest's disks."""
    warnings = list[str]()
    for node, verdict in verdicts.items():
        if any(found.code in _DISKS for found in verdict.obstacles):
            continue
        vmid = verdict.config.vmid
        for found in verdict.obstacles:
            cause = ErrorCode.HA_NODE_UNFIT.cause(
                vmid=vmid, node=node, reason=found.sentence, why=str(found.code), subject=found.subject
            )
            warnings.append(CodedWarning(found.sentence, cause))
        for found in verdict.unknown:
            cause = ErrorCode.HA_NODE_UNCERTAIN.cause(
                vmid=vmid, node=node, subject=found.subject or str(found.code)
            )
            warnings.append(CodedWarning(found.sentence, cause))
    return warnings


def contradictions(sid: str, constraints: Constraints, members: Mapping[str, Collection[str]]) -> list[str]:
    """Returns a sentence for each rule that names ``sid`` but is ignored because of a conflict.

    ``members`` maps each rule's id to its resources.
    """
    return [f"Rule '{id}': {reason}" for id, reason in constraints.conflicts if sid in members.get(id, ())]


def _on_every_node(verdicts: Mapping[str, Verdict], code: Code) -> list[str]:
    """Returns one node's obstacles with this code, if each node has such an obstacle."""
    by_node = ([found for found in verdict.obstacles if found.code is code] for verdict in verdicts.values())
    return [found.sentence for found in min(by_node, key=len)]


def _listed(findings: list[Finding]) -> str:
    return ", ".join(dict.fromkeys(f"{found.key} ({found.value})" for found in findings))
