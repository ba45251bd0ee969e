"""API methods that renew the cluster's keys, for example after a disk was stolen."""

from __future__ import annotations

import asyncio
from typing import Literal, NotRequired, TypedDict

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    NodeName,
    NodeOnly,
    NoParameters,
    Parameters,
    Peers,
    RootOnly,
    TaskLog,
    Where,
    Work,
    method,
)
from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.corosync_key import COPY, copy_key, renew_corosync_key
from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.keys.heartbeat_key import renew_heartbeat_key
from kvorum.cluster.keys.renewed_keys import acme_warnings, custom_certificate_warnings, renew_keys
from kvorum.cluster.methods.models import configured
from kvorum.core.errors import KvorumError


class Renewed(TypedDict):
    """The result of renewing the cluster's keys."""

    nodes: list[str]
    """The nodes that got a new certificate."""
    warnings: NotRequired[list[str]]
    """One warning for each key that was not replaced."""


@method("POST", "/kvorum/cluster/keys", permission=RootOnly(), protected=True,
        commands=(Command("pvecm keys renew"),))  # fmt: skip
async def renew(ctx: Context, p: NoParameters) -> Renewed:
    """Renew the cluster's CA, the nodes' certificates and the keys that sign login tickets. All users must
    log in again.

    Use this if the old keys might have leaked, for example through a stolen disk or a discarded node.

    The key of HA's heartbeats is replaced too, if pve-ha-lrm on every node confirms the new key. Custom
    certificates are not replaced. The result has a warning for each key that stays in use.
    """
    nodes = await renew_keys(ctx.store, ctx.identity.name)
    warnings = custom_certificate_warnings(ctx.store) + acme_warnings(ctx.store)
    try:
        await renew_heartbeat_key(ctx.store, ctx.identity.name)
    except KvorumError as error:
        warnings.append(f"Run 'pvecm keys renew' again to replace the key of HA's heartbeats: {error}")
    return Renewed(nodes=nodes, warnings=warnings) if warnings else Renewed(nodes=nodes)


class CopyKey(Parameters):
    node: NodeName
    step: Literal["stage", "adopt"] = Field(
        description="Copy the new key to this node (stage), or activate it (adopt)."
    )


@method("POST", "/kvorum/cluster/keys/corosync", permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvecm keys renew-corosync"),))  # fmt: skip
async def renew_corosync(ctx: Context, p: NoParameters) -> Work:
    """Renew the key that encrypts Corosync's links, without an interruption. All nodes must be online."""
    configured(ctx.store)
    host, peers = ctx.service(Cluster).host, ctx.service(Peers)

    async def run(log: TaskLog) -> None:
        await renew_corosync_key(ctx.store, host, peers, wait_until_applied, ctx.identity.name, log.line)

    return Work("clusterkey", "corosync", run)


@method("POST", COPY, permission=NodeOnly(), where=Where.NODE, protected=True)
async def copy_corosync_key(ctx: Context, p: CopyKey) -> None:
    """Copy the cluster's new Corosync key to a key file on this node."""
    await ctx.store.transact((), who=f"{ctx.store.node}@node")  # brings this node's store up to date
    await asyncio.to_thread(copy_key, ctx.store, ctx.service(Cluster).host, p.step)
