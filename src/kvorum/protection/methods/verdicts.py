"""The API method that says how well each guest is protected."""

from __future__ import annotations

from collections.abc import Callable
from typing import Literal, NotRequired, TypedDict

from msgspec.structs import replace
from pydantic import Field

from kvorum.cluster.votes.current import present_shape
from kvorum.core.errors import ParameterError
from kvorum.interface import Command, Context, LoggedIn, Parameters, Vmid, method
from kvorum.protection.verdict import Code, Level, Statement, Verdict
from kvorum.protection.verdict_reader import Verdicts

Rights = Callable[[str, str], bool]
_SEES_STORAGE = ("Datastore.Audit", "Datastore.AllocateSpace", "Datastore.Allocate")


class VerdictQuestion(Parameters):
    vmid: Vmid | None = Field(None, description="List only this guest.")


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


@method("GET", "/kvorum/cluster/protection", permission=LoggedIn(), protected=True,
        commands=(Command("pvecm protection"),))  # fmt: skip
async def verdicts(ctx: Context, p: VerdictQuestion) -> list[VerdictRow]:
    """Say how well each guest is protected, by the backups, replicas and HA that exist now.
    You see the guests that you may audit.
    """
    if p.vmid is not None:
        ctx.require(f"/vms/{p.vmid}", "VM.Audit")
        if str(p.vmid) not in ctx.store.guests():
            raise ParameterError({"vmid": f"there is no guest {p.vmid}"})
    reader, (voters, _) = ctx.service(Verdicts), await present_shape(ctx.store)
    found = await reader.of_all(voters) if p.vmid is None else reader.of([p.vmid], voters)
    is_allowed = ctx.rights()
    visible = (each for vmid, each in found.items() if is_allowed(f"/vms/{vmid}", "VM.Audit"))
    return [row_of(each, is_allowed) for each in visible]


def row_of(verdict: Verdict, is_allowed: Rights) -> VerdictRow:
    """Returns a verdict without the names that the user may not see: of storages, and of HA's targets."""

    def shown(finding: Statement) -> Statement:
        if finding.storage and not any(is_allowed(f"/storage/{finding.storage}", p) for p in _SEES_STORAGE):
            return replace(finding, storage=None, node=None)
        if finding.code in (Code.HA_STARTS, Code.HA_MOVES) and not is_allowed("/", "Sys.Audit"):
            return replace(finding, node=None)
        return finding

    facts = verdict.facts
    row = VerdictRow(
        vmid=facts.vmid,
        node=facts.node,
        name=facts.layout.name,
        type=verdict.type.api,
        level=verdict.level,
        backup=list(map(shown, verdict.backup)),
        replica=list(verdict.replica),
        ha=list(map(shown, verdict.ha)),
    )
    if verdict.test is not None:
        row["test"] = verdict.test
    return row
