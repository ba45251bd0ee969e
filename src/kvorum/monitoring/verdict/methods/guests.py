"""The API method for one short list of all guests."""

from __future__ import annotations

from typing import NotRequired, TypedDict

from kvorum.api.declaration import Command, Context, LoggedIn, NoParameters, method
from kvorum.cluster.status.current import present_shape
from kvorum.core.guest_types import ApiName, GuestType
from kvorum.guests.model.registry import owners
from kvorum.guests.model.status import checks
from kvorum.guests.model.status.labels import configured_labels
from kvorum.guests.model.status.statistics import read_records
from kvorum.monitoring.verdict.codes import Level
from kvorum.monitoring.verdict.verdict_reader import Verdicts
from kvorum.network.sdn.addresses import of_guests


class GuestLine(TypedDict):
    """One guest at a glance."""

    vmid: int
    type: ApiName
    name: str
    node: str
    status: str
    """``running``, ``paused``, ``stopped`` or ``template``. It is ``unknown`` if the node is offline."""
    address: NotRequired[str]
    check: NotRequired[checks.State]
    protection: NotRequired[Level]
    """The verdict of 'pvecm protection'. A guest that exists only for a test has none."""


@method("GET", "/kvorum/cluster/guests", permission=LoggedIn(), protected=True,
        commands=(Command("pvecm guests"),))  # fmt: skip
async def list_guests(ctx: Context, p: NoParameters) -> list[GuestLine]:
    """List the guests of all nodes with their address, check and protection.
    You see the guests that you may audit.
    """
    store, is_allowed = ctx.store, ctx.rights()
    voters, _ = await present_shape(store)
    verdicts = await ctx.service(Verdicts).of_all(voters)
    paths = store.guests()
    nodes = {vmid: node for vmid, node in owners(paths).items() if is_allowed(f"/vms/{vmid}", "VM.Audit")}
    addresses, statuses = await of_guests(ctx, nodes), _statuses(ctx)
    checked = {node: checks.decode(data) for node, data in store.published(checks.KEY).items()}
    lines = []
    for vmid, node in nodes.items():
        line = GuestLine(
            vmid=vmid,
            type=GuestType.of_id(paths, vmid).api,
            name=configured_labels(store, node, vmid)[0],
            node=node,
            status=statuses.get((node, vmid), "unknown"),
        )
        if addresses.get(vmid):
            line["address"] = addresses[vmid][0]
        if line["status"] != "unknown" and (check := checked.get(node, {}).get(vmid)):
            line["check"] = check.state
        if vmid in verdicts:
            line["protection"] = verdicts[vmid].level
        lines.append(line)
    return lines


def _statuses(ctx: Context) -> dict[tuple[str, int], str]:
    return {
        (node, each.vmid): "template"
        if each.template
        else "paused"
        if each.qmpstatus == "paused"
        else each.status
        for node, records in read_records(ctx.store).items()
        if ctx.store.membership.is_online(node)
        for each in records
    }
