"""Implements ``pvecm adopt``, which makes the store writable again after nodes are lost for good.

Even with a majority, the store stays read-only as long as a missing node may have changes that the online
nodes lack. The command accepts the loss of those changes, and continues with this node's configuration.
A node that comes back after all sets its own files aside (``store.set_aside``). If the QDevice is gone too,
the command also restores quorum (``borrowed_votes``).
"""

from __future__ import annotations

import logging

from pydantic import Field

from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.quorum import Shape
from kvorum.cluster.votes.borrowed_votes import BorrowedVotes, stranded
from kvorum.cluster.votes.forced_quorum import without_absent_nodes
from kvorum.core.errors import Conflict, DeadlineExceeded, NoQuorum, OutcomeUnknown, ParameterError
from kvorum.core.reconciler import until
from kvorum.interface import (
    Boolean,
    Command,
    Context,
    NoParameters,
    Parameters,
    RootOnly,
    TaskLog,
    Work,
    method,
)
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.jobs.doubts import shared_with
from kvorum.store import Membership, Store
from kvorum.store.node_versions import node_versions

_WAIT_S = 30.0
_log = logging.getLogger(__name__)


class Adopt(Parameters):
    yes: Boolean = Field(
        False,
        description=(
            "Confirm that the offline nodes that this node waits for are lost for good. Changes to /etc/pve "
            "that only they have are lost too."
        ),
        json_schema_extra={
            "confirm": {
                "method": "GET /kvorum/cluster/adopt",
                "given": [],
                "show": "This node is {value}.\n"
                "If it continues without them, their newer changes are given up, even if they come back.",
                "ask": "Continue without them (yes/no)? ",
                "accepted": "1",
            }
        },
    )


@method("GET", "/kvorum/cluster/adopt", permission=RootOnly(), protected=True)
async def waiting_for(ctx: Context, p: NoParameters) -> str:
    """Get a sentence that says which offline nodes this node is waiting for, and when they were last seen.

    If the online nodes have never met the offline nodes, the sentence has no names and no time. A line
    follows for each guest with a copy on these nodes. It says which copy is the newest, and what is unknown.

    The call works only while this node is read-only because offline nodes may have newer changes, or because
    they and the QDevice are gone.
    """
    reason = _read_only_reason(ctx.store.membership, await stranded(ctx.store))
    return ".\n".join([reason, *await _copies(ctx)])


async def _copies(ctx: Context) -> list[str]:
    membership = ctx.store.membership
    vmids = shared_with(ctx.store, {*membership.nodes} - {*membership.online})
    return await ctx.service(Inventory).summaries(vmids) if vmids else []


@method("POST", "/kvorum/cluster/adopt", permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvecm adopt"),))  # fmt: skip
async def adopt(ctx: Context, p: Adopt) -> Work:
    """Stop waiting for offline nodes, and make /etc/pve writable again. Even with a majority online, the
    cluster waits for nodes that may have newer changes. This call gives up those changes. If the offline
    nodes come back, they get the cluster's configuration, and set their own files aside. The call also
    restores quorum if the QDevice is gone too.
    """
    shape = await stranded(ctx.store)
    reason, who, store = _read_only_reason(ctx.store.membership, shape), ctx.identity.name, ctx.store
    online = store.membership.online
    if not p.yes:
        raise ParameterError(
            {"yes": (f"this node is {reason}; to give these changes up, run the command again with --yes")}
        )

    async def run(log: TaskLog) -> None:
        for line in (f"this node is {reason}", *await _copies(ctx)):
            log.line(line)
        log.line(
            f"{who} gave up the changes that only the missing nodes have; the cluster continues with the "
            "configuration of this node"
        )
        _log.warning("%s adopts this node's configuration (pvecm adopt); the node was %s", who, reason)
        notes = _notes(store)
        async with without_absent_nodes(store, who) as doubts:
            await store.adopt(without_quorum=shape is not None)
            if shape is not None:
                await ctx.service(BorrowedVotes).begin(shape)
                notes.append("this node borrows votes until the missing nodes are back, or until it reboots")
            await _wait_until_stored(store, who)
        if returned := [node for node in store.membership.online if node not in online]:
            raise Conflict(
                f"{', '.join(returned)} came back while the command ran, so the cluster may have continued "
                "with their changes; check the configuration and 'pvenode problems'"
            )
        log.line(
            f"the cluster continues with the configuration of {', '.join(online) or store.node}; "
            "changes are possible again"
        )
        for note in (*notes, *doubts):
            log.line(f"note: {note}")  # a warning would end the task with the status WARNINGS

    return Work("clusteradopt", "", run)


async def _wait_until_stored(store: Store, who: str) -> None:
    """Wait until the store is writable, and all online nodes have the adoption on disk."""
    try:
        await until(lambda: store.membership.quorate, on=[store.watch_membership], within_s=_WAIT_S)
    except TimeoutError:
        raise DeadlineExceeded(
            f"the node is still read-only after {_WAIT_S:g} s: {store.membership.reason}"
        ) from None
    try:
        await store.transact((), who=who)
    except (NoQuorum, OutcomeUnknown) as error:
        raise OutcomeUnknown(
            f"the adoption may not have reached the disks: {error}; if 'pvecm status' shows that this node "
            "still waits, run the command again"
        ) from error


def _notes(store: Store) -> list[str]:
    """Returns what the administrator should know about a return of the offline nodes."""
    if store.read(CONFIGURATION) is None:
        return [
            "this node never got the cluster's configuration, so it begins a new one. If the offline nodes "
            "come back, neither side takes the other's files, and one side stays read-only"
        ]
    versions = node_versions(store)
    return [
        f"{entry.node} last had Kvorum {entry.advertised.version or 'of an unknown version'}. If it comes "
        f"back with a version before 0.4, it gets this configuration without setting its "
        "own files aside; 'pvecm config history' there shows them for up to seven days"
        for entry in versions.nodes
        if not entry.online and entry.node in versions.too_old("0.4")
    ]


def _read_only_reason(membership: Membership, shape: Shape | None) -> str:
    """Returns why the node is read-only. ``shape`` is the result of ``stranded``.

    Raises ``Conflict`` if the node is writable, or if ``pvecm adopt`` would not help.
    """
    if membership.quorate:
        raise Conflict("nothing to adopt: this node waits for no other node, and changes are possible")
    if shape is not None and (missing := ", ".join(node.name for node in shape.nodes if not node.present)):
        return (
            f"without quorum, because {missing} and the QDevice don't answer. They may have newer changes. "
            "Make sure that they are off: if only the network has failed, guests would run twice"
        )
    if not membership.adoptable:
        raise Conflict(f"'pvecm adopt' does not help here: {membership.reason}")
    return membership.reason.partition(";")[0]  # drop the advice that follows the semicolon
