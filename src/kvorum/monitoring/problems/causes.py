"""Sorts the entries of the list of problems by their causes. Does no I/O.

    for cause in by_cause(findings, Surroundings(absent={"n2"}, targets={100: {"n2"}})):
        print(cause.id, [each.problem.message for each in cause.entries], len(cause.consequences))

Entries share a cause if they say the same about several nodes or guests, such as "has no bridge". An entry is
a *consequence* if it ends by itself with another problem, such as a failed replication to an offline node.

After a node's return, the consequences of its outage belong to the notice ``node-returning``. They count by
themselves if they outlast the node's start, unless a copy for their guest is still making progress.

The consequences of a planned absence belong to the notice ``node-away``, and are only notices themselves.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Collection, Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from pathlib import Path

from kvorum.core.problems import Object, ObjectType, Problem, ProblemType, Severity, Trait, View
from kvorum.monitoring.problems.cluster import Entry

RETURNING, AWAY = "node-returning", "node-away"
TRAITS = Path(__file__).with_name("traits.json")
"""The codes with each trait. It is generated, because a daemon loads only some of the declarations."""
_CODES_WITH = {Trait[name]: frozenset(codes) for name, codes in json.loads(TRAITS.read_bytes()).items()}
_PARTICULARS = frozenset(
    {"node", "vmid", "job", "address", "addresses", "name", "guests", "command", "remedy"}
    | {"percent", "free", "seconds", "days", "count", "time", "awaits", "networks", "upid"}
)
"""The values that differ between the entries of one cause, or that change while a problem lasts."""
_OF_FAILED_DISK = (
    "guest-io-error",
    "container-volume-errors",
    "container-volume-hangs",
    "replication-failed",
)
_NO_BRIDGE = ("no-bridge", "no-bridge-advised")
_OF_TARGET = frozenset({"replication-failed", "replica-outdated", "replica-not-in-sync"})
"""The codes whose value ``target`` is the node of a replica."""
_OF_STARTUP = frozenset(
    {
        "node-silent",
        "corosync-unreachable",
        "api-port-closed",
        "migration-ports-closed",
        "clock-unsynchronised",
    }
)
"""The codes that a node can have while its services start."""
_SEEN_AT_STARTUP = frozenset({"ha-off", "qdevice-lost"})
"""The same for the entries that only show on that node."""

NODE_RETURNING = ProblemType(
    "node-returning",
    Severity.NOTICE,
    values="node",
    message="Node {node} is back and catching up.",
    remedy="This ends by itself.",
    view=View(guest="replication", datacenter="replication"),
    manual="troubleshooting.md",
    note="What does not work three minutes after the return gets its own entry.",
)


@dataclass(frozen=True, slots=True)
class Surroundings:
    """The facts about the cluster that tell a consequence from a cause."""

    absent: Set[str] = frozenset()
    """The nodes that are offline against the plan."""
    targets: Mapping[int, Collection[str]] = field(default_factory=dict)
    """Both ends of each guest's enabled replication jobs. A job turns round only at a failover's end."""
    starting: Set[str] = frozenset()
    """The nodes that have just returned."""
    away: Set[str] = frozenset()
    """The nodes that are off as planned, or about to be."""
    awake: Set[str] = frozenset()
    """The nodes that take their copies after a planned absence."""
    indispensable: Set[str] = frozenset()
    """The nodes without which the others have no majority, even when the ``starting`` ones have started."""


@dataclass(slots=True)
class Cause:
    """One thing to mend. A user who may not see its ``entries`` may still see some ``consequences``."""

    id: str
    """The code of its entries, a colon, and a word that stays the same while the problem lasts."""
    entries: list[Entry] = field(default_factory=list)
    consequences: list[Entry] = field(default_factory=list)


def has_trait(problem: Problem, trait: Trait) -> bool:
    """Returns whether a problem's type is declared with a trait."""
    return problem.code in _CODES_WITH.get(trait, ())


def risks_data(problem: Problem) -> bool:
    """Returns whether data may get lost while a problem lasts."""
    return problem.severity is not Severity.NOTICE and has_trait(problem, Trait.RISKS_DATA)


def awaited_node(problem: Problem, around: Surroundings) -> str:
    """Returns the offline node without which a guest has no fresh replica, or "" for any other problem."""
    return min(around.absent & _replica_nodes(problem, around), default="")


def _replica_nodes(problem: Problem, around: Surroundings) -> set[str]:
    """Returns the nodes on which a fresh replica would end a problem."""
    values = problem.values
    if problem.code in _OF_TARGET:
        return {str(values.get("target"))}
    lacks_replica = problem.code == "ha-unprotected" and values.get("cause") in ("replica", "too-old")
    if lacks_replica and isinstance(vmid := values.get("vmid"), int):
        return set(around.targets.get(vmid, ()))
    return set()


def with_returns(findings: Iterable[Entry], around: Surroundings) -> list[Entry]:
    """Adds an entry for each node that is back, and that other entries still wait for."""
    findings = list(findings)
    if not (around.starting or around.awake) and not any(_is_progress(each.problem) for each in findings):
        return findings
    ids = (cause.id.partition(":") for cause in by_cause(findings, around))
    return findings + [
        Entry(NODE_RETURNING.at(Object.node(node), node=node), (node,))
        for code, _, node in ids
        if code == RETURNING
    ]


def calmed(findings: Iterable[Entry], around: Surroundings) -> list[Entry]:
    """Turns each entry that only follows from a planned absence into a notice."""

    def is_planned(problem: Problem) -> bool:
        return not _absent_node(problem, around) and bool(_planned_cause(problem, around))

    if not (around.away or around.awake):
        return list(findings)
    return [
        Entry(replace(each.problem, severity=Severity.NOTICE), each.nodes)
        if is_planned(each.problem)
        else each
        for each in findings
    ]


def _is_progress(problem: Problem) -> bool:
    return has_trait(problem, Trait.PROGRESS)


def by_cause(findings: Iterable[Entry], around: Surroundings) -> list[Cause]:
    """Returns the causes in the order of their first entries. Each finding belongs to exactly one."""
    findings = list(findings)
    bridgeless = {f.problem.object.id: cause_id(f.problem) for f in findings if f.problem.code in _NO_BRIDGE}
    failed = {
        f.problem.object: cause_id(f.problem) for f in findings if f.problem.code == "guest-disk-failed"
    }
    unable = {
        f.problem.object: cause_id(f.problem) for f in findings if f.problem.code == "guest-cannot-start"
    }
    set_aside = {
        f.problem.values.get("node"): cause_id(f.problem)
        for f in findings
        if f.problem.code == "files-set-aside"
    }
    filling: dict[Object, set[str]] = {}
    for problem in (f.problem for f in findings if _is_progress(f.problem)):
        filling.setdefault(problem.object, set()).add(str(problem.values["awaits"]))
    causes: dict[str, Cause] = {}
    for finding in findings:
        leading = _leading_cause(finding.problem, around, bridgeless)
        if not leading and finding.problem.code in _OF_FAILED_DISK:
            leading = failed.get(finding.problem.object, "")
        if finding.problem.code == "guest-left-off":
            leading = unable.get(finding.problem.object, "")
        if not leading and _is_kept_after_split(finding.problem):
            leading = set_aside.get(finding.problem.values["target"], "")
        if not leading and (returned := around.starting | filling.get(finding.problem.object, set())):
            node = min(returned & _starts_awaited(finding, around), default="")
            leading = node and f"{RETURNING}:{node}"
        id = leading or cause_id(finding.problem)
        cause = causes.setdefault(id, Cause(id))
        (cause.consequences if leading else cause.entries).append(finding)
    return list(causes.values())


def _leading_cause(problem: Problem, around: Surroundings, bridgeless: Mapping[str, str]) -> str:
    """Returns the id of the cause from which a problem follows, or "" if it has a cause of its own."""
    code, values = problem.code, problem.values
    if node := _absent_node(problem, around):
        return _offline_id(node)
    if planned := _planned_cause(problem, around):
        return planned
    if code == "guest-bridge-missing" and values.get("bridge") == "vmbr0":
        return bridgeless.get(str(values.get("node")), "")
    return ""


def _is_kept_after_split(problem: Problem) -> bool:
    return problem.code == "replica-kept" and problem.values.get("cause") in ("undone", "doubted")


def _absent_node(problem: Problem, around: Surroundings) -> str:
    """Returns the node in ``around.absent`` whose return would end a problem, or ""."""
    if node := awaited_node(problem, around):
        return node
    if problem.code == "corosync-unreachable" and problem.object.id in around.absent:
        return problem.object.id
    if problem.values.get("awaits") in around.absent:
        return str(problem.values["awaits"])
    return min(around.absent, default="") if _lacks_nodes(problem) else ""


def _planned_cause(problem: Problem, around: Surroundings) -> str:
    """Returns the id of the planned absence from which a problem follows, or "".

    While a sleeper is awake, HA can't count on it either. But a job that fails then has a fault.
    """
    if around.away and (node := _absent_node(problem, replace(around, absent=around.away))):
        return f"{AWAY}:{node}"
    is_forecast = around.awake and problem.code in ("ha-no-majority", "ha-unprotected")
    if is_forecast and (node := _absent_node(problem, replace(around, absent=around.awake))):
        return f"{RETURNING}:{node}"
    return ""


def _lacks_nodes(problem: Problem) -> bool:
    kind = problem.code, problem.values.get("cause")
    return problem.code == "ha-no-majority" or kind in (
        ("ha-unprotected", "alone"),
        ("read-only", "new-vote"),
    )


def _starts_awaited(finding: Entry, around: Surroundings) -> Set[str]:
    """Returns the nodes whose recent return would explain an entry."""
    problem, nodes = finding
    if "awaits" in problem.values or problem.code == "replication-failed":  # any other error is a fault
        return {str(problem.values.get("awaits", ""))}
    if problem.code in _OF_STARTUP:
        return {problem.object.id}
    if problem.code in ("link-down", "link-loss"):
        return set(nodes) if len(nodes) == 2 else {problem.object.id}
    if problem.code == "ha-no-majority" and problem.values.get("node") in around.indispensable:
        return set()
    if _lacks_nodes(problem):
        return around.starting
    if problem.code in _SEEN_AT_STARTUP:
        return set(nodes) if around.starting >= set(nodes) else set()
    ends = _replica_nodes(problem, around)
    return {*ends, *nodes} if ends else set()


def _offline_id(node: str) -> str:
    return f"node-offline:{node}"


def cause_id(problem: Problem) -> str:
    """Returns the id of the cause that a problem has, unless it only follows from another problem."""
    code, object = problem.code, problem.object
    if code in ("node-offline", RETURNING, AWAY):
        return f"{code}:{object.id}"
    common = {name: value for name, value in problem.values.items() if name not in _PARTICULARS}
    if code == "replica-not-in-sync":  # its reason has a duration
        common.pop("reason", None)
    elif code == "backup-failed":  # its reason may have sizes, and a file's name with the guest and the time
        common["reason"] = re.sub(r"[\d.]+", "", str(common.get("reason", "")))
    elif "reason" in common:
        own = {object.id, *(str(problem.values.get(name, "")) for name in ("node", "vmid"))} - {""}
        words = re.split(r"[^\w-]+", str(common["reason"]))
        common["reason"] = " ".join(word for word in words if word not in own)
    place = object.id if object.type is ObjectType.STORAGE or has_trait(problem, Trait.OWN_CAUSE) else ""
    digest = hashlib.sha256(repr((place, sorted(common.items()))).encode()).hexdigest()
    return f"{code}:{digest[:8]}"
