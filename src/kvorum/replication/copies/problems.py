"""Reports the kept copies that need the administrator: with data of their own, in the way, or of no guest."""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import Mapping, Sequence

from kvorum.core.problems import Object, Problem, ProblemType, Severity, Trait, View
from kvorum.guests.model.registry import Registry
from kvorum.replication.copies.last_state import LastStates
from kvorum.replication.copies.survey import HARMLESS_IN_SYNC, REASONS, Reason
from kvorum.replication.records import primary
from kvorum.replication.records.config import jobs, sync_job
from kvorum.replication.records.index import LastState
from kvorum.replication.records.replica import Replica
from kvorum.replication.transfer.replicas import Replicas
from kvorum.storage import Storages, identities
from kvorum.store import Store, restore_marker

SHORT_FRACTION = 0.1
"""Space is short if no more than this part of a storage is free."""
MAX_NAMED = 5
NOTICE_S = 24 * 3600
"""How long the notice about restore points that have given way stays."""

REPLICA_THINNED = ProblemType(
    "replica-thinned",
    Severity.NOTICE,
    values="vmid target",
    message="The replica of {guest} keeps less history, because space on node {target} has run short. Its "
    "newest and oldest states stay.",
    remedy="Check that the guest is meant to write so much. Then free some space, or keep less.",
    view=View(guest="replication", datacenter="replication"),
    manual="replication.md",
    note="Listed for a day.",
)
REPLICA_KEPT = ProblemType(
    "replica-kept",
    Severity.WARNING,
    values="vmid target cause",
    message="{guest} may lack data that a kept replica on node {target} has: {why}.",
    remedy="Find the replica with '{timeline}', and check a clone of it. Then go back to it, or delete "
    "it.{harmless}",
    page_message="{guest} may lack data that a kept replica on node {target} has.",
    page_remedy="The timeline says why. Check a clone of that replica. Then go back to the replica, or "
    "delete it.",
    view=View(guest="timeline", datacenter="replication"),
    traits=Trait.RISKS_DATA,
    manual="replication.md",
)
REPLICA_KEPT_SPACE = ProblemType(
    "replica-kept-space",
    Severity.WARNING,
    values="node storage copies",
    message="Storage '{storage}' on node {node} is nearly full, and has kept replicas: {copies}.",
    remedy="Delete those that you no longer need in each guest's timeline.",
    page_message="Storage {storage} on node {node} is nearly full, and has kept replicas of guests: "
    "{copies}.",
    view=View(guest="replication", datacenter="replication"),
    manual="replication.md",
)
REPLICAS_WITHOUT_GUEST = ProblemType(
    "replicas-without-guest",
    Severity.NOTICE,
    values="node copies",
    message="Node {node} keeps replicas of guests that no longer exist, and they never expire: {copies}.",
    remedy="Delete those that you no longer need: pvesr delete-copy VMID ID --node {node} --force 1",
    page_remedy="Delete those that you no longer need in a node's shell. The manual has the command.",
    view=View(datacenter="replication"),
    manual="reference/copies.md",
    note="Also if another guest has the id now.",
)


async def find_problems(
    store: Store, storages: Storages, last_states: LastStates, replicas: Replicas
) -> list[Problem]:
    """Returns the problems of the copies on this node, and of those that its primaries may lack."""
    states, registry = await last_states.all(), Registry(store)
    kept = {(state.vmid, store.node, state.reason) for state in states if state.reason in REASONS}
    for vmid in primary.vmids(store):
        if (record := primary.stored(store, vmid)) is not None and record.primary == store.node:
            kept |= {(vmid, copy.node, Reason.DOUBTED) for copy in record.copies if copy.is_doubted}
    problems = [_own_data(store, *each) for each in sorted(kept) if registry.owner(each[0]) is not None]
    could_go = [
        (f"{each.vmid} {each.snapshot}", each.all_volumes)
        for each in sorted(states, key=lambda each: -each.size)
    ]
    stored = await asyncio.to_thread(replicas.all)
    if labels := _without_guest(store, states, stored):
        problems.append(
            REPLICAS_WITHOUT_GUEST.at(Object.node(store.node), node=store.node, copies=_named(labels))
        )
    aside = (each for each in stored if each.abandoned and each.points)
    could_go += [(f"{each.vmid} {each.points[-1].id}", [*each.all_volumes]) for each in aside]
    by_storage = defaultdict[str, list[str]](list)
    for label, volumes in could_go:
        for storage in {name.partition(":")[0] for name in volumes}:
            by_storage[storage].append(label)
    known = (entry.id for entry in storages.config().entries if entry.id in by_storage) if could_go else ()
    for storage, status in (await storages.space.look(known)).items():
        if status.total and status.avail <= SHORT_FRACTION * status.total:
            problems.append(_in_the_way(store.node, storage, by_storage[storage]))
    return problems


async def find_thinned(store: Store, replicas: Replicas, in_disks: Mapping[int, float]) -> list[Problem]:
    """Returns a notice for each guest whose restore points on this node have recently given way.

    ``in_disks`` says when that has last happened in each guest's own disks.
    """
    registry = Registry(store)
    times = [(each.vmid, each.type, each.gave_way_at) for each in await asyncio.to_thread(replicas.all)]
    times += [(vmid, registry.type_of(vmid), at) for vmid, at in in_disks.items() if registry.owner(vmid)]
    thinned = {vmid: type for vmid, type, at in times if abs(time.time() - at) < NOTICE_S}
    return [
        REPLICA_THINNED.at(Object.guest(vmid), vmid=vmid, target=store.node, guest=type.label(vmid))
        for vmid, type in thinned.items()
    ]


def _without_guest(store: Store, states: Sequence[LastState], replicas: Sequence[Replica]) -> list[str]:
    """Returns the guest's id and the name of each copy that stays as all that is left of its guest."""
    copies = [(each.vmid, each.snapshot, each.identity, each.at) for each in states]
    copies += [(each.vmid, each.job, each.identity, each.at) for each in replicas if each.points]
    gone = [
        (vmid, name)
        for vmid, name, identity, at in copies
        if not identities.token_of(store, vmid) or identities.is_earlier(store, vmid, identity, at)
    ]
    if not gone:
        return []
    going = {id for id, job in jobs(store).items() if job.removing}
    waiting = restore_marker.waiting_guests(store)
    return [f"{vmid} {name}" for vmid, name in sorted(gone) if name not in going and vmid not in waiting]


def _own_data(store: Store, vmid: int, node: str, reason: str) -> Problem:
    registry, job = Registry(store), sync_job(store, vmid)
    may_be_harmless = reason == Reason.DIFFERS and job is not None and job.target == node
    harmless = f" {HARMLESS_IN_SYNC}" if may_be_harmless else ""
    return REPLICA_KEPT.at(
        Object.guest(vmid),
        vmid=vmid,
        target=node,
        cause=str(reason),
        guest=registry.label(vmid),
        why=REASONS[reason],
        timeline=registry.timeline(vmid),
        harmless=harmless,
    )


def _in_the_way(node: str, storage: str, labels: Sequence[str]) -> Problem:
    return REPLICA_KEPT_SPACE.at(Object.node(node), node=node, storage=storage, copies=_named(labels))


def _named(labels: Sequence[str]) -> str:
    return ", ".join(labels[:MAX_NAMED]) + ", …" * (len(labels) > MAX_NAMED)
