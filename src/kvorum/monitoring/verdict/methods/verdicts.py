"""The API methods that say how well each guest is protected, and what it needs."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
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
from kvorum.cluster.status.current import present_shape
from kvorum.core.errors import ParameterError
from kvorum.guests.model import waivers
from kvorum.guests.model.waivers import Need
from kvorum.monitoring.verdict.rows import JobResult, VerdictRow, results_of, row_of
from kvorum.monitoring.verdict.verdict_reader import Verdicts


class VerdictQuestion(Parameters):
    vmid: Vmid | None = Field(None, description="List only this guest.")


class Needs(Parameters):
    vmid: Vmid
    ha: Boolean | None = Field(None, description="Whether the guest needs HA.")
    backup: Boolean | None = Field(None, description="Whether the guest needs a backup.")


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


def _require_guest(ctx: Context, vmid: int) -> None:
    if str(vmid) not in ctx.store.guests():
        raise ParameterError({"vmid": f"there is no guest {vmid}"})
