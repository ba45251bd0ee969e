"""API methods that create and revoke join tokens, and that let a new node join with a token.

Only three methods accept a token instead of a login. They return information about the cluster, admit the new
node, and remove it again after a failed join. Attempts with a wrong token are throttled like failed logins.
"""

from __future__ import annotations

import time
from typing import TypedDict

from pydantic import Field

from kvorum.api.access.throttle import Throttle
from kvorum.api.declaration import (
    Anyone,
    Command,
    Context,
    NodeName,
    NoParameters,
    Parameters,
    RootOnly,
    method,
)
from kvorum.cluster.join.create_join import Cluster
from kvorum.cluster.join.join_token import FILE, SECRET_BYTES, JoinToken, TokenRecord, Tokens, states
from kvorum.cluster.methods.admitting import admit_node, guest_paths, request_of
from kvorum.cluster.methods.information import join_rows
from kvorum.cluster.methods.models import Added, AddNode, configured
from kvorum.cluster.methods.withdrawing import remove_failed_join
from kvorum.core.errors import AuthenticationError, Conflict
from kvorum.store import Edit, Store, edit_file, edit_files

_SECRET = Field(pattern=f"^[0-9a-f]{{{2 * SECRET_BYTES}}}$", description="The join token's secret.")
_JOIN_THROTTLE_KEY = "join token"
_WITHDRAWAL_THROTTLE_KEY = "withdrawal"
"""The key under which attempts to withdraw a join are throttled.

Withdrawals have their own key, so that repeated attempts can't block a join.
"""


class Make(Parameters):
    minutes: int = Field(10, ge=1, le=1440, description="How long the token is valid, in minutes.")


class Revoke(Parameters):
    id: str = Field(
        pattern="^[0-9a-f]{6}$",
        description="The join token's id of six hex digits, as 'pvecm tokens' lists it.",
    )


class Secret(Parameters):
    secret: str = _SECRET


class Admit(AddNode):
    secret: str = _SECRET


class Withdraw(Parameters):
    node: NodeName = Field(description="The name of the node whose join is withdrawn.")
    secret: str = _SECRET


class Made(TypedDict):
    """A new join token. Its text is returned only this once."""

    id: str
    token: str
    expires: int
    hostname: str


class TokenRow(TypedDict):
    """One join token in the output of ``pvecm tokens``."""

    id: str
    by: str
    expires: int
    state: str


class JoinRows(TypedDict):
    """The facts about the cluster that a node checks before it asks to join."""

    apiversion: int
    nodelist: list[dict[str, object]]
    guests: dict[str, str]
    """Maps the vmid of each guest in the cluster to the name of its node."""


@method(
    "POST",
    "/kvorum/cluster/tokens",
    permission=RootOnly(),
    protected=True,
    commands=(Command("pvecm token", output="join token"),),
)
async def make(ctx: Context, p: Make) -> Made:
    """Create a token with which one node can join this cluster without root's password.

    On the joining node, run: pvecm add ADDRESS --token TOKEN
    """
    store = ctx.store
    _, configuration = configured(store)
    local_node = configuration.node(store.node)
    if local_node is None:
        raise Conflict(f"the configuration of the cluster does not list this node '{store.node}'")
    (row,) = (row for row in join_rows(store, configuration) if row["name"] == store.node)

    def add(edit: Edit) -> tuple[TokenRecord, str]:
        tokens = Tokens.read(edit.text(FILE))
        tokens, record, secret = tokens.with_new_token(ctx.identity.name, p.minutes, time.time())
        edit.write(FILE, tokens.text())
        return record, secret

    record, secret = await edit_files(store, add, who=ctx.identity.name)
    address = local_node.addresses[min(local_node.addresses)]
    token = JoinToken(address, str(row["pve_fp"]), local_node.addresses, secret)
    return Made(id=record.id, token=token.text(), expires=record.expires, hostname=address)


@method(
    "GET",
    "/kvorum/cluster/tokens",
    permission=RootOnly(),
    protected=True,
    commands=(Command("pvecm tokens"),),
)
async def listing(ctx: Context, p: NoParameters) -> list[TokenRow]:
    """List the join tokens, and whether each is open, used or expired. Their secrets aren't stored.

    Creating a token removes all tokens that expired more than a day ago.
    """
    return [TokenRow(**row) for row in states(_tokens(ctx.store).rows, time.time())]  # type: ignore[typeddict-item]  # states returns these keys


@method(
    "DELETE",
    "/kvorum/cluster/tokens/{id}",
    permission=RootOnly(),
    protected=True,
    commands=(Command("pvecm revoke", "id"),),
)
async def revoke(ctx: Context, p: Revoke) -> None:
    """Revoke a join token, so that no node can join with it any more."""
    await edit_file(
        ctx.store, FILE, lambda text: Tokens.read(text).revoked(p.id).text(), who=ctx.identity.name
    )


@method("POST", "/kvorum/cluster/join/information", permission=Anyone(), protected=True)
async def join_information(ctx: Context, p: Secret) -> JoinRows:
    """Get the cluster's join protocol version, nodes and guests, for a node that has a join token."""
    from kvorum.cluster.admission import JOIN_API_VERSION

    async with ctx.service(Throttle).attempt(ctx.identity.address, _JOIN_THROTTLE_KEY):
        _tokens(ctx.store).check_allowing_used(p.secret, time.time())
    _, configuration = configured(ctx.store)
    guests = {vmid: path.split("/")[1] for vmid, path in guest_paths(ctx.store).items()}
    return JoinRows(apiversion=JOIN_API_VERSION, nodelist=join_rows(ctx.store, configuration), guests=guests)


@method("POST", "/kvorum/cluster/join/admit", permission=Anyone(), protected=True)
async def admit_by_token(ctx: Context, p: Admit) -> Added:
    """Admit a node that has a join token. Returns Corosync's key and configuration."""
    async with ctx.service(Throttle).attempt(ctx.identity.address, _JOIN_THROTTLE_KEY):
        record = _tokens(ctx.store).check(p.secret, time.time(), p.node)
    return await admit_node(ctx, request_of(p, ctx.identity.address), f"join token {record.id}", p.secret)


@method("POST", "/kvorum/cluster/join/withdraw", permission=Anyone(), protected=True)
async def withdraw_by_token(ctx: Context, p: Withdraw) -> None:
    """Remove a node whose join failed. The node authenticates with its join token."""
    async with ctx.service(Throttle).attempt(ctx.identity.address, _WITHDRAWAL_THROTTLE_KEY):
        if not _tokens(ctx.store).was_used_by(p.secret, p.node):
            raise AuthenticationError(f"node '{p.node}' did not use this join token")
    await remove_failed_join(ctx.service(Cluster), p.node, f"node {p.node}")


def _tokens(store: Store) -> Tokens:
    file = store.read(FILE)
    return Tokens.read(file.text if file is not None else "[]")
