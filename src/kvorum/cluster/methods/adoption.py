"""Implements ``pvecm adopt``, the rescue: the online nodes go on without nodes that are off or lost.

The store is read-only without a majority, and also as long as a missing node may have changes that the online
nodes lack. The command gives up those changes, and continues with this node's configuration. It borrows the
votes that are missing (``borrowed_votes``). A node that comes back sets its own files aside
(``set_aside_files``).
"""

from __future__ import annotations

import logging
import time
from typing import TypedDict

from pydantic import Field

from kvorum.api.declaration import (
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
from kvorum.cluster.borrowed_votes import BorrowedVotes, stranded
from kvorum.cluster.join.create_join import CONFIGURATION
from kvorum.cluster.quorum import Shape
from kvorum.cluster.status.current import present_shape
from kvorum.cluster.votes import rescued_guests
from kvorum.cluster.votes.forced_quorum import without_absent_nodes
from kvorum.cluster.votes.rescue_plan import RescuePlan, plan_rescue
from kvorum.core.errors import Conflict, DeadlineExceeded, NoQuorum, OutcomeUnknown, ParameterError
from kvorum.core.reconciler import until
from kvorum.guests.model.registry import owners
from kvorum.replication.copies.inventory import Inventory
from kvorum.replication.jobs.doubts import shared_with
from kvorum.store import Store

_WAIT_S = 30.0
_log = logging.getLogger(__name__)


class Adopt(Parameters):
    yes: Boolean = Field(
        False,
        description=(
            "Confirm that the offline nodes are switched off. Changes to /etc/pve that only they have are "
            "given up."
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
    start_guests: Boolean = Field(
        False,
        alias="start-guests",
        description="Also move the offline nodes' guests to their replicas on this node. Then start this "
        "node's guests that start at boot, or that HA should run and can't.",
    )


class LostGuest(TypedDict):
    """A guest of an offline node."""

    vmid: int
    replica_node: str
    """The online node with the guest's newest complete replica, or "" if there is none."""
    replica_time: int
    """When that replica was made, in Unix seconds."""


class AdoptionPlan(TypedDict):
    """What the online nodes would go on with."""

    missing: list[str]
    """The nodes that must be off."""
    settings_time: int
    """When this node had all settings for certain, in Unix seconds, or 0 if that is unknown."""
    guests: list[LostGuest]
    borrows_votes: bool
    """Whether the quorum ends when this node reboots."""
    others_have_quorum: bool
    """Whether the missing nodes would start guests, if they came back without a network to this node."""
    ha_works: bool
    """Whether HA can start guests afterwards."""


@method("GET", "/kvorum/cluster/adoption-plan", permission=RootOnly(), protected=True)
async def adoption_plan(ctx: Context, p: NoParameters) -> AdoptionPlan:
    """Get the age of this node's settings and replicas, before it goes on without the offline nodes.

    The call fails if the node needs no adoption, or if an adoption would be refused.
    """
    plan, _ = await _plan(ctx.store)
    guests = [
        LostGuest(vmid=vmid, replica_node=copy.node if copy else "", replica_time=int(copy.at) if copy else 0)
        for vmid, copy in (await rescued_guests.replicas(ctx, plan)).items()
    ]
    return AdoptionPlan(
        missing=list(plan.missing),
        settings_time=int(plan.settings_at),
        guests=guests,
        borrows_votes=plan.ends_at_reboot,
        others_have_quorum=plan.others_have_quorum,
        ha_works=plan.ha_works,
    )


@method("GET", "/kvorum/cluster/adopt", permission=RootOnly(), protected=True)
async def waiting_for(ctx: Context, p: NoParameters) -> str:
    """Get the plan of an adoption as text. Its first line says which offline nodes this node lacks.

    The next lines give the age of the node's settings, each guest's newest copy, and what to mind afterwards.
    The call fails if the node needs no adoption, or if an adoption would be refused.
    """
    plan, _ = await _plan(ctx.store)
    return ".\n".join([plan.reason, *await _details(ctx, plan)])


async def _plan(store: Store) -> tuple[RescuePlan, Shape]:
    """Returns the plan, and the voters that it rests on. Raises ``Conflict`` to refuse the rescue."""
    lacking = await stranded(store)
    shape = lacking or (await present_shape(store))[0]
    return plan_rescue(store.membership, shape, is_stranded=lacking is not None), shape


async def _details(ctx: Context, plan: RescuePlan) -> list[str]:
    replicated = shared_with(ctx.store, plan.missing)
    lines = [plan.age(time.time())]
    lines += await ctx.service(Inventory).summaries(replicated) if replicated else []
    if others := [str(vmid) for vmid in rescued_guests.lost_guests(ctx, plan) if vmid not in replicated]:
        lines.append(f"These guests of the missing nodes have no replica: {', '.join(others)}")
    if rescued_guests.lacks_ha(ctx, plan):
        lines.append(
            "HA has no majority, so it starts no guest. With --start-guests 1, this command starts HA's "
            "guests, and sets their HA state to 'ignored'"
        )
    return lines + plan.cautions()


@method("POST", "/kvorum/cluster/adopt", permission=RootOnly(), protected=True, task=True,
        commands=(Command("pvecm adopt"),))  # fmt: skip
async def adopt(ctx: Context, p: Adopt) -> Work:
    """Rescue the cluster: go on without the offline nodes, and make /etc/pve writable again. This works with
    or without quorum, and gives up the changes that only the offline nodes have. If they come back, they get
    the cluster's configuration, and keep their own files and disks aside.
    """
    who, store = ctx.identity.name, ctx.store
    plan, shape = await _plan(store)
    online = store.membership.online
    if not p.yes:
        advice = "to give these changes up, run the command again with --yes"
        raise ParameterError({"yes": f"this node is {plan.reason}; {advice}"})

    async def run(log: TaskLog) -> None:
        for line in (f"this node is {plan.reason}", *await _details(ctx, plan)):
            log.line(line)
        _check_none_returned(store, online, "so nothing was changed")
        log.line(
            f"{who} gave up the changes that only the missing nodes have; the cluster continues with the "
            "configuration of this node"
        )
        _log.warning("%s adopts this node's configuration (pvecm adopt); the node was %s", who, plan.reason)
        notes = _notes(store)
        async with without_absent_nodes(store, who) as doubts:
            await store.adopt(without_quorum=plan.borrows)
            if plan.borrows:
                await ctx.service(BorrowedVotes).begin(shape)
            await _wait_until_stored(store, who)
        outcome = "so the cluster may have continued with their changes"
        _check_none_returned(store, online, f"{outcome}; check the configuration and 'pvenode problems'")
        log.line(
            f"the cluster continues with the configuration of {', '.join(online) or store.node}; "
            "changes are possible again"
        )
        for note in (*notes, *doubts):
            log.line(f"note: {note}")  # a warning would end the task with the status WARNINGS
        if p.start_guests:
            await rescued_guests.start_guests(ctx, plan, log)
            return
        await rescued_guests.resume_paused(ctx, plan, log)
        if plan.ends_at_reboot and owners(store.guests()):
            log.line("note: to recover and start the guests, run: pvecm adopt --start-guests 1")

    return Work("clusteradopt", "", run)


def _check_none_returned(store: Store, online: tuple[str, ...], outcome: str) -> None:
    if returned := [node for node in store.membership.online if node not in online]:
        raise Conflict(f"{', '.join(returned)} came back while the command ran, {outcome}")


async def _wait_until_stored(store: Store, who: str) -> None:
    """Wait until the store is writable, and all online nodes have the adoption on disk."""

    def has_adopted() -> bool:
        return store.membership.quorate and not store.membership.forced

    try:
        await until(has_adopted, on=[store.watch_membership], within_s=_WAIT_S)
    except TimeoutError:
        if store.membership.quorate:
            raise DeadlineExceeded("the adoption was interrupted; run the command again") from None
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
    return []
