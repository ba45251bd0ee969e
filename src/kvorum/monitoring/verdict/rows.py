"""Turns verdicts into the rows that a user may see."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Literal, NotRequired, TypedDict

from msgspec.structs import replace

from kvorum.monitoring.verdict.codes import Code, Level
from kvorum.monitoring.verdict.verdict import Statement, Verdict

Rights = Callable[[str, str], bool]
_SEES_STORAGE = ("Datastore.Audit", "Datastore.AllocateSpace", "Datastore.Allocate")


class VerdictRow(TypedDict):
    """The protection of one guest."""

    vmid: int
    node: str
    name: str
    type: Literal["qemu", "lxc"]
    level: Level
    """The worst level of all findings."""
    backup: list[Statement]
    test: NotRequired[Statement]
    """The last restore test. Missing if no backup is known."""
    replica: list[Statement]
    """Empty on a single node and for a template, like ``ha``."""
    ha: list[Statement]
    template: NotRequired[bool]
    excluded: NotRequired[dict[str, str]]
    """The settings of the volumes that have ``backup=0`` or ``replicate=0``, by their keys."""


class JobFault(TypedDict):
    """What is wrong with one guest's backups of a job."""

    vmid: int
    finding: Statement


class JobResult(TypedDict):
    """The state of one backup job."""

    id: str
    last: NotRequired[int]
    """The start of its newest backup, in Unix seconds. Missing if it has none."""
    faults: list[JobFault]


def results_of(verdicts: Mapping[int, Verdict], is_allowed: Rights) -> list[JobResult]:
    """Returns the result of each job as a user may see it."""
    results: dict[str, JobResult] = {}
    for vmid, verdict in sorted(verdicts.items()):
        for id, findings in verdict.jobs.items() if is_allowed(f"/vms/{vmid}", "VM.Audit") else ():
            result = results.setdefault(id, JobResult(id=id, faults=[]))
            state, record = findings[0], verdict.facts.record.jobs.get(id)
            last = int(record.last_success) if record and state.code is Code.BACKUP_FAILED else state.time
            if last:
                result["last"] = max(last, result.get("last", 0))
            result["faults"] += [
                JobFault(vmid=vmid, finding=_shown(each, verdict, is_allowed))
                for each in findings
                if each.level is not Level.FINE
            ]
    return list(results.values())


def _shown(finding: Statement, verdict: Verdict, is_allowed: Rights) -> Statement:
    """Returns a finding without the names that the user may not see: of storages, and of HA's targets."""

    def sees(storage: str) -> bool:
        return any(is_allowed(f"/storage/{storage}", privilege) for privilege in _SEES_STORAGE)

    if finding.places and not all(map(sees, verdict.storages)):
        finding = replace(finding, places=None)
    if finding.storage and not sees(finding.storage):
        return replace(finding, storage=None, node=None)
    if finding.code in (Code.HA_STARTS, Code.HA_MOVES) and not is_allowed("/", "Sys.Audit"):
        return replace(finding, node=None)
    return finding


def row_of(verdict: Verdict, is_allowed: Rights) -> VerdictRow:
    """Returns a verdict as a user may see it."""
    facts = verdict.facts
    row = VerdictRow(
        vmid=facts.vmid,
        node=facts.node,
        name=facts.layout.name,
        type=verdict.type.api,
        level=verdict.level,
        backup=[_shown(each, verdict, is_allowed) for each in verdict.backup],
        replica=list(verdict.replica),
        ha=[_shown(each, verdict, is_allowed) for each in verdict.ha],
    )
    if verdict.test is not None:
        row["test"] = verdict.test
    if facts.layout.is_template:
        row["template"] = True
    if facts.layout.excluded:
        row["excluded"] = dict(facts.layout.excluded)
    return row
