"""Implements ``pvecm votes`` and ``pvecm expected``.

A node's votes change in steps of one vote. All online nodes apply each step before the next one begins.
"""

from __future__ import annotations

import asyncio

from pydantic import Field

from kvorum.api.declaration import (
    Boolean,
    Command,
    Context,
    NodeName,
    NodeOnly,
    NoParameters,
    Parameters,
    Privilege,
    RootOnly,
    TaskLog,
    Work,
    method,
)
from kvorum.cluster.borrowed_votes import stranded
from kvorum.cluster.config.followed import wait_until_applied
from kvorum.cluster.join.create_join import CONFIGURATION, Cluster
from kvorum.cluster.methods.information import quorum_row
from kvorum.cluster.methods.models import Expected, QuorumRow, configured, listed_node
from kvorum.cluster.qdevice.device import algorithm_of
from kvorum.cluster.quorum import Device, Rules, Shape, Voter, cautions, explain
from kvorum.cluster.votes.expected_votes import expect_votes
from kvorum.cluster.votes.forced_quorum import without_absent_nodes
from kvorum.cluster.votes.quorum_wait import wait_quorate
from kvorum.core.errors import Conflict, DeadlineExceeded, KvorumError, OutcomeUnknown
from kvorum.store import Expect, File, Store, Write
from kvorum.store.corosync import Configuration, judge

_QUORUM_S = 5.0
"""How long a lower number of expected votes may take to make the store writable, as a rule."""
MAX_VOTES = 255


class NewVotes(Parameters):
    node: NodeName = Field(description="The node whose votes are changed.")
    votes: int = Field(
        ge=0,
        le=MAX_VOTES,
        description="How many votes the node contributes to the quorum after the change, 0 to 255.",
    )


class Votes(NewVotes):
    force: Boolean = Field(False, description="Continue even if the nodes that are online then lose quorum.")


class Forecast(QuorumRow):
    """Explains what the quorum would be if a node's votes were changed."""

    refusals: list[str]
    """The reasons why the change is refused now."""


@method("GET", "/kvorum/cluster/votes", permission=Privilege("/", "Sys.Audit"), protected=True)
async def forecast(ctx: Context, p: NewVotes) -> Forecast:
    """Explain what the quorum would be if a node's votes were changed.

    If the change would be refused, the result also lists the reasons.
    """
    _, old = configured(ctx.store)
    listed_node(old, p.node)
    refusals: list[str] = []
    config = old
    while not refusals and listed_node(config, p.node).votes != p.votes:
        before, config = config, _one_step(config, p)
        refusals = _refusals(ctx.store, before, config, force=False)
    explanation = explain(_shape(ctx.store, old.with_votes(p.node, p.votes)))
    return Forecast(**quorum_row(explanation), refusals=refusals)


@method("GET", "/kvorum/cluster/configuration", permission=NodeOnly(), protected=True)
async def configuration(ctx: Context, p: NoParameters) -> str:
    """Get this node's /etc/corosync/corosync.conf. A node that missed a change uses it to catch up."""
    return await asyncio.to_thread(ctx.service(Cluster).host.configuration.read_text)


@method(
    "POST",
    "/kvorum/cluster/votes",
    permission=RootOnly(),
    protected=True,
    task=True,
    commands=(Command("pvecm votes", "node", "votes"),),
)
async def set_votes(ctx: Context, p: Votes) -> Work:
    """Change a node's number of votes while the cluster runs. The number changes by one vote at a time, and
    all online nodes apply each step.
    """
    _, old = configured(ctx.store)
    entry = listed_node(old, p.node)
    if entry.votes != p.votes:
        _check_step(ctx.store, old, _one_step(old, p), p.force)

    async def run(log: TaskLog) -> None:
        await change_votes(ctx.store, p, ctx.identity.name, log)

    return Work("clustervotes", p.node, run)


async def change_votes(store: Store, p: Votes, who: str, log: TaskLog) -> None:
    """Change a node's votes in steps of one. Raises ``KvorumError`` with the reason if a step fails."""
    while True:
        file, old = configured(store)
        entry = old.node(p.node)
        if entry is None:
            raise Conflict(f"node '{p.node}' was removed in the meantime")
        if entry.votes == p.votes:
            break
        new = _one_step(old, p)
        _check_step(store, old, new, p.force)
        await _write(store, file, new, who)
        lagging = await wait_until_applied(store, new.config_version)
        if lagging:
            raise KvorumError(
                f"corosync on {', '.join(lagging)} does not run version {new.config_version} of "
                "corosync.conf yet; check pvedaemon there, then run the command again"
            )
    log.line(
        f"{p.node} has {p.votes} votes; the cluster has {old.total_votes} votes, and quorum needs "
        f"{old.quorum}"
    )
    for caution in cautions(_shape(store, old)):
        log.line(f"note: {caution.message}")  # a warning would end the task with the status WARNINGS


@method(
    "POST",
    "/kvorum/cluster/expected",
    permission=RootOnly(),
    protected=True,
    commands=(Command("pvecm expected", "expected"),),
)
async def expected(ctx: Context, p: Expected) -> None:
    """Set the number of votes that Corosync expects. A lower number can restore quorum. The setting lasts
    until Corosync reloads its configuration. If the missing nodes go on too, their changes win. To go on
    without lost nodes, use 'pvecm adopt' instead.
    """
    shape = await stranded(ctx.store)
    if shape is not None and shape.device is not None and shape.present_votes <= shape.device.votes:
        raise Conflict(
            "Corosync always expects the QDevice's vote, so this command can't restore quorum; if the "
            "QDevice and the missing nodes are off and stay off, run: pvecm adopt"
        )
    had_quorum = ctx.store.membership.quorate
    async with without_absent_nodes(ctx.store, ctx.identity.name) as notes:
        await asyncio.to_thread(expect_votes, p.expected)
        try:
            await wait_quorate(ctx.store, _QUORUM_S)
        except DeadlineExceeded as error:
            ctx.warnings.append(f"This node has got {str(error).rstrip('.')}. See 'pvecm status'.")
    membership = ctx.store.membership
    missing = ", ".join(node for node in membership.nodes if not membership.is_online(node))
    if missing and membership.quorate and not had_quorum:
        ctx.warnings.append(
            f"If the cluster has gone on without this node, or does so on {missing}, that work wins, and "
            "the changes made here are set aside. To make them hold, run: pvecm adopt"
        )
    ctx.warnings.extend(f"{note}." for note in notes)


def _one_step(old: Configuration, p: NewVotes) -> Configuration:
    entry = old.node(p.node)
    assert entry is not None
    return old.with_votes(p.node, entry.votes + (1 if p.votes > entry.votes else -1)).bumped()


def _check_step(store: Store, old: Configuration, new: Configuration, force: bool) -> None:
    if errors := _refusals(store, old, new, force=force):
        raise Conflict("; ".join(errors))


def _refusals(store: Store, old: Configuration, new: Configuration, *, force: bool) -> list[str]:
    online_ids = {member.nodeid for member in store.membership.members if member.online}
    return list(judge(old, new.text, online_ids, forbid_removal=True, force=force).errors)


async def _write(store: Store, file: File, new: Configuration, who: str) -> None:
    try:
        await store.transact([Write(CONFIGURATION, new.text.encode())], [Expect.of(file)], who=who)
    except OutcomeUnknown:
        # The new votes may have ended quorum before the store confirmed the write. So check the file.
        stored = store.read(CONFIGURATION)
        if stored is None or stored.text != new.text:
            raise


def _shape(store: Store, config: Configuration) -> Shape:
    online = {member.nodeid for member in store.membership.members if member.online}
    nodes = tuple(Voter(node.name, node.votes, node.nodeid in online) for node in config.nodes)
    device = (
        Device(config.device.votes, True, algorithm_of(config), config.device.host) if config.device else None
    )
    quorum = config.document.section("quorum")
    rules = Rules.of(quorum.values() if quorum else {})
    resources = store.read("ha/resources.cfg")
    return Shape(nodes, device, rules, links=len(config.links), ha=bool(resources and resources.text.strip()))
