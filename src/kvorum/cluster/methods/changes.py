"""The API methods that list who changed what."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import cast

from pydantic import Field

from kvorum.api.declaration import (
    Command,
    Context,
    LoggedIn,
    NodeOnly,
    Parameters,
    Peers,
    Vmid,
    Where,
    method,
)
from kvorum.api.declaration.on_behalf import OnBehalf, on_behalf_of
from kvorum.cluster import changes
from kvorum.cluster.changes import Change
from kvorum.core.errors import KvorumError
from kvorum.store.cluster_files import ClusterFiles

_ON_NODE = "/kvorum/nodes/{node}/changes"
_WITNESSES = 2
"""How many other nodes are asked for what this one has missed."""
_ANSWER_S = 5.0


class ChangesQuestion(Parameters):
    vmid: Vmid | None = Field(None, description="List only this guest's changes.")
    limit: int = Field(50, ge=1, le=1000, description="List at most so many changes.")


class NodeQuestion(OnBehalf, ChangesQuestion):
    pass


@method("GET", "/kvorum/cluster/changes", permission=LoggedIn(), protected=True,
        commands=(Command("pvecm changes", "vmid"),))  # fmt: skip
async def list_changes(ctx: Context, p: ChangesQuestion) -> list[Change]:
    """List who changed what, for up to seven days. The API has the newest first, and the command last.
    You see the guests that you may audit, and with Sys.Audit on / the cluster's settings. Secrets are masked.
    """
    if p.vmid is not None:
        ctx.require(f"/vms/{p.vmid}", "VM.Audit")
    others = sorted({*ctx.store.membership.online} - {ctx.store.node})[:_WITNESSES]
    own, *answers = await asyncio.gather(_read(ctx, p), *(_ask(ctx, node, p) for node in others))
    rows = _merged([each for each in (own, *answers) if each is not None])
    return (rows if ctx.allowed("/vms", "VM.Audit") else _of_present_guests(rows))[: p.limit]


@method("GET", _ON_NODE, permission=NodeOnly(), where=Where.NODE, protected=True)
async def node_changes(ctx: Context, p: NodeQuestion) -> list[Change]:
    """List the changes in one node's history that a user may see."""
    return await _read(p.context(ctx), p)


async def _read(ctx: Context, p: ChangesQuestion) -> list[Change]:
    """Returns up to ``limit`` changes that this node has seen, and those that it has fetched in between."""
    is_allowed = ctx.rights()
    files = []
    if p.vmid is None and all(is_allowed(path, "Sys.Audit") for path in ("/", f"/nodes/{ctx.store.node}")):
        # These are the files that people edit, and that the node's report shows to the same user.
        files = [file for file in ctx.service(ClusterFiles).declared if file.check and file.report]
    rows, seen = [], 0
    async for row in changes.read(ctx.store, p.vmid, files, lambda id: is_allowed(f"/vms/{id}", "VM.Audit")):
        rows.append(row)
        if (seen := seen + ("user" in row)) == p.limit:
            break
    return rows


async def _ask(ctx: Context, node: str, p: ChangesQuestion) -> list[Change] | None:
    question = {"vmid": p.vmid, "limit": p.limit, **on_behalf_of(ctx.identity)}
    with contextlib.suppress(KvorumError):
        answer = await ctx.service(Peers).call(
            node, "GET", _ON_NODE.format(node=node), question, timeout=_ANSWER_S
        )
        return cast(list[Change], answer)
    return None


def _merged(lists: Sequence[list[Change]]) -> list[Change]:
    """Joins the nodes' lists. What a node has fetched counts only if no other node can tell the details."""
    rows = {
        (row["version"], row["time"], row.get("vmid", 0), row.get("file", "")): row
        for each in lists
        for row in each
        if "user" in row or (len(lists) == 1 and row.get("event") != "created")
    }
    return [rows[key] for key in sorted(rows, reverse=True)]


def _of_present_guests(rows: list[Change]) -> list[Change]:
    """Leaves out the former guests with the same ids, which may have belonged to other users."""
    ended: set[int] = set()
    shown = []
    for row in rows:
        vmid, event = row.get("vmid", 0), row.get("event")
        if vmid not in ended and event != "destroyed" and "user" in row:
            shown.append(row)
        if vmid and (event or "user" not in row):  # while the node was away, the guest may have been replaced
            ended.add(vmid)
    return shown
