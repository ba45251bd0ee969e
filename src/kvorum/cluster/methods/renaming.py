"""Implements ``pvecm rename``, which renames a node while the cluster and its guests run."""

from __future__ import annotations

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    Parameters,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.api.tasks import TaskRunner
from kvorum.cluster.fencing import Fencing
from kvorum.cluster.join.create_join import Cluster, check_no_cluster_change
from kvorum.cluster.rename.refusals import Facts, rename_refusals
from kvorum.cluster.rename.restart_daemon import restart_daemon
from kvorum.cluster.rename.steps import Renaming, rename_node
from kvorum.cluster.rename.under_way import TASK
from kvorum.cluster.status.current import configuration_of
from kvorum.core.errors import Conflict, NoQuorum
from kvorum.core.guest_types import GuestType
from kvorum.core.task_lines import result
from kvorum.store import Store

LINGER_S = 3.0
"""Seconds between the end of a rename task and the daemon's restart, so that clients can read the result."""


class NewName(Parameters):
    node: NodeName = Field(description="The current name of the node.")
    name: NodeName = Field(max_length=63, description="The new name of the node.")
    force: Boolean = Field(
        False, description="Continue even if other nodes are offline. They are updated when they are back."
    )


@method(
    "POST",
    "/kvorum/nodes/{node}/rename",
    permission=RootOnly(),
    where=Where.NODE,
    protected=True,
    task=True,
    commands=(Command("pvecm rename", "node", "name"),),
)
async def rename(ctx: Context, p: NewName) -> Work:
    """Rename a node: its host name, its folder in /etc/pve, its certificate and all settings that name it.

    The node's guests keep running, but its daemons restart. The cluster's CA issues a certificate for the new
    name.
    """
    store, renaming = ctx.store, ctx.service(Renaming)
    facts = Facts(
        store.node,
        renaming.local.hostname(),
        store.names("nodes"),
        store.membership.online,
        [f"{task.upid.type} {task.upid.id}".strip() for task in ctx.service(TaskRunner).running()],
        [GuestType.of_id(store.guests(), vmid).label(vmid) for vmid in _migrating(store)],
        ctx.service(Fencing).armed(),
    )
    if refusals := rename_refusals(configuration_of(store), facts, p.name, force=p.force):
        raise Conflict("\n".join(refusals))
    if not store.membership.quorate:
        raise NoQuorum(f"no quorum, so no node can be renamed: {store.membership.reason}")
    cluster = ctx.service(Cluster)
    check_no_cluster_change(cluster)
    old, who = store.node, ctx.identity.name

    async def run(log: TaskLog) -> None:
        await rename_node(renaming, p.name, who, log.line)
        log.line(result(f"node '{old}' is now '{p.name}'; its daemons restart"))
        log.line(f"note: add '{p.name}' to /etc/hosts of the other nodes if '{old}' is listed there")
        restart_daemon(LINGER_S, cluster.change_lock)

    return Work(TASK, p.name, run)


def _migrating(store: Store) -> list[str]:
    """Returns the vmids of all guests in the cluster that are locked for a migration."""
    vmids = []
    for node in store.names("nodes"):
        folder = f"nodes/{node}/qemu-server"
        for name in store.names(folder):
            file = store.read(f"{folder}/{name}")
            if file is not None and any(line.strip() == "lock: migrate" for line in file.text.splitlines()):
                vmids.append(name.removesuffix(".conf"))
    return vmids
