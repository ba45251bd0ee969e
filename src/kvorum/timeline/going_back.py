"""Makes the plan for going back on the node that carries it out, and starts the operation that it names.

Each operation checks the caller's rights, and shuts the guest down and starts it by itself.
"""

from __future__ import annotations

from kvorum.core.errors import Conflict, HandledBy, ParameterError
from kvorum.interface import Context, Work
from kvorum.operations.container import restore as container_restore
from kvorum.operations.restoring import RestoreOptions, Restoring
from kvorum.operations.snapshots import requests
from kvorum.store.node_versions import node_versions
from kvorum.timeline import facts as finding
from kvorum.timeline import model, reader
from kvorum.timeline.plan import Code, Facts, Plan, Target, Wishes, plan_of, target_of


async def plan(ctx: Context, vmid: int, wishes: Wishes) -> tuple[Plan, Target, Facts]:
    """Returns the plan, and what it rests on. Changes nothing. Raises ``KvorumError``."""
    timeline = await reader.read(ctx, vmid, with_backups=model.may_be_backup(wishes.state))
    target = target_of(timeline, vmid, wishes)
    is_old = target.node != ctx.store.node and target.node in node_versions(ctx.store).too_old("0.6")
    if target.node != ctx.store.node and target.way != "switch" and not is_old:
        raise HandledBy(target.node)
    facts = await finding.gather(ctx, vmid, target, wishes, is_old=is_old)
    return plan_of(timeline, target, wishes, facts), target, facts


async def work(ctx: Context, vmid: int, wishes: Wishes, digest: str | None) -> Work:
    """Returns the task that carries out the plan with this digest. Raises ``KvorumError``."""
    made, target, facts = await plan(ctx, vmid, wishes)
    if digest is None and made.loses:
        raise ParameterError({"digest": f"{made.loses[0].text} To accept the plan, give its digest"})
    if digest not in (None, made.digest):
        raise Conflict(f"guest {vmid} has changed since the plan was made; look at the new plan")
    if facts.is_old or made.way in ("replica", "switch"):
        raise HandledBy(made.node, *_request(vmid, made, target, wishes, facts))
    if name := target.entry.snapshot:
        extras = requests.Extras(
            shuts_down=made.says(Code.SHUT_DOWN), keeps_present=bool(made.keep),
            disks_only=made.says(Code.SAME_SETTINGS), deleting=facts.in_the_way,
        )  # fmt: skip
        return await requests.roll_back(ctx, vmid, name, start=bool(made.start), extras=extras)
    place = target.places[0]
    options = RestoreOptions(
        vmid, place.volid or "", wishes.storage or "", force=facts.config is not None,
        start=bool(made.start), archive_node="" if place.node == made.node else place.node,
        shutdown=made.says(Code.SHUT_DOWN), keeps_present=bool(made.keep),
    )  # fmt: skip
    if made.type == "lxc":
        return await container_restore.work(ctx, options, False, "", "")
    return await ctx.service(Restoring).work(ctx, options)


def _request(
    vmid: int, made: Plan, target: Target, wishes: Wishes, facts: Facts
) -> tuple[str, dict[str, str]]:
    """Returns the path and the parameters of the method that carries a plan out. Kvorum 0.5 has it too."""
    entry, place, node = target.entry, target.places[0], made.node
    start = {"start": str(int(bool(made.start)))}
    power = start | {"shutdown": str(int(made.says(Code.SHUT_DOWN)))}
    if entry.snapshot:
        return f"/nodes/{node}/{made.type}/{vmid}/snapshot/{entry.snapshot}/rollback", start
    if entry.copy and made.way == "replica":
        keep = {} if made.says(Code.KEPT_AS_REPLICA) else {"keep": "0"}
        path = f"/kvorum/nodes/{node}/replication/{entry.copy['job']}/rollback"
        return path, {"point": entry.copy["copy"], **power, **keep}
    if entry.copy:
        confirmed = {"source-is-off": str(int(wishes.source_is_off))}
        return f"/kvorum/nodes/{node}/copies/{vmid}/recover", {
            "copy": entry.copy["copy"],
            **power,
            **confirmed,
        }
    given = {"vmid": str(vmid), "force": str(int(facts.config is not None)), **power}
    given |= {"storage": wishes.storage} if wishes.storage else {}
    given |= {} if place.node == node else {"archive-node": place.node}
    if made.type == "lxc":
        return f"/nodes/{node}/lxc", {"ostemplate": place.volid or "", "restore": "1", **given}
    return f"/nodes/{node}/qemu", {"archive": place.volid or "", **given}
