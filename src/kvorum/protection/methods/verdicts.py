"""The API methods that say how well each guest is protected, and what it needs."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Literal, NotRequired, TypedDict

from msgspec.structs import replace
from pydantic import Field

from kvorum.cluster.votes.current import present_shape
from kvorum.core.errors import ParameterError
from kvorum.guests import waivers
from kvorum.guests.waivers import Need
from kvorum.interface import (
    Boolean,
    Command,
    Context,
    LoggedIn,
    NoParameters,
    Parameters,
    Privilege,
    Vmid,
    method,
)
from kvorum.protection.codes import Code, Level
from kvorum.protection.verdict import Statement, Verdict
from kvorum.protection.verdict_reader import Verdicts

Rights = Callable[[str, str], bool]
_SEES_STORAGE = ("Datastore.Audit", "Datastore.AllocateSpace", "Datastore.Allocate")


class VerdictQuestion(Parameters):
    vmid: Vmid | None = Field(None, description="List only this guest.")


class Needs(Parameters):
    vmid: Vmid
    ha: Boolean | None = Field(None, description="Whether the guest needs HA.")
    backup: Boolean | None = Field(None, description="Whether the guest needs a backup.")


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


@method("GET", "/kvorum/cluster/protection", permission=LoggedIn(), protected=True,
        commands=(Command("pvecm protection", "vmid"),))  # fmt: skip
async def verdicts(ctx: Context, p: VerdictQuestion) -> list[VerdictRow]:
    """Say how well each guest is protected, by the backups, replicas and HA that exist now.
    You see the guests that you may audit.
    """
    if p.vmid is not None:
        ctx.require(f"/vms/{p.vmid}", "VM.Audit")
        _require_guest(ctx, p.vmid)
    reader, (voters, _) = ctx.service(Verdicts), await present_shape(ctx.store)
    found = await reader.of_all(voters) if p.vmid is None else reader.of([p.vmid], voters)
    is_allowed = ctx.rights()
    visible = (each for vmid, each in found.items() if is_allowed(f"/vms/{vmid}", "VM.Audit"))
    return [row_of(each, is_allowed) for each in visible]


@method("PUT", "/kvorum/cluster/protection", permission=Privilege("/vms/{vmid}", "VM.Config.Options"),
        protected=True, commands=(Command("pvecm needs", "vmid"),))  # fmt: skip
async def set_needs(ctx: Context, p: Needs) -> None:
    """Say whether a guest needs HA and a backup. What it does not need is no gap in its protection.
    This changes no job and no HA resource.
    """
    _require_guest(ctx, p.vmid)
    given: dict[Need, bool | None] = {"ha": p.ha, "backup": p.backup}
    if not (needs := {need: value for need, value in given.items() if value is not None}):
        raise ParameterError({"ha": "set 'ha' or 'backup': 0 if the guest does not need it, 1 if it does"})
    await waivers.change(ctx.store, p.vmid, needs, ctx.identity.name)


@method("GET", "/kvorum/cluster/backup-results", permission=Privilege("/", "Sys.Audit"), protected=True)
async def job_results(ctx: Context, p: NoParameters) -> list[JobResult]:
    """Say how each backup job is doing, by its own runs and by what lies in each of its places.
    This covers the guests that you may audit. A job without such a guest is left out.
    """
    return results_of(await ctx.service(Verdicts).of_all_backups(), ctx.rights())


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


def _require_guest(ctx: Context, vmid: int) -> None:
    if str(vmid) not in ctx.store.guests():
        raise ParameterError({"vmid": f"there is no guest {vmid}"})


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
