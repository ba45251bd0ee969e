"""Visits every order of a few operations on one guest, and follows each single write.

The invariant: each write stays in some copy, unless a disk that has gone back had the only one. And HA takes
no replica that lacks writes of another. The ids and all judgements are the product's. The clock always steps
back. Either side of a split cluster may adopt, and either may prevail.

Assumed: a primary notices that it has gone back before its next run.
"""

from __future__ import annotations

import os
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from kvorum.replication.records import primary
from kvorum.replication.records.record import Copy, Promotion, Record, Refused, Role, Sync
from kvorum.replication.records.states import History, Relation, State, relation

NODES, JOB = "abc", "job"
DEPTH = 5 if os.environ.get("KVORUM_SOAK") else 4
"""How many steps follow each of the four beginnings."""


class Loss(Exception):
    """A write has vanished, or HA has chosen an older replica."""


class Replica(NamedTuple):
    writes: int
    """A bit for each write."""
    state: State | None
    at: float
    session: str = ""


class Disks(NamedTuple):
    writes: int
    known: History
    """What the node has noted in its ``Tenure``."""


class World(NamedTuple):
    record: Record
    data: tuple[Replica | Disks | None, ...]
    kept: int = 0
    """The writes in last states."""
    clock: int = 1
    """Makes writes and tags unique."""
    last: tuple[str, State | None] = ("", None)
    """The node whose daemon has given out the last id, and that id."""
    absent: str = ""
    theirs: Record | None = None
    """The record that the absent nodes have."""

    def of(self, node: str) -> Replica | Disks | None:
        return self.data[NODES.index(node)]

    def put(self, node: str, data: Replica | Disks) -> World:
        index = NODES.index(node)
        return self._replace(data=(*self.data[:index], data, *self.data[index + 1 :]))

    @property
    def disks(self) -> Disks:
        disks = self.of(self.record.primary)
        need(self.record.primary not in self.absent and isinstance(disks, Disks))
        return disks

    @property
    def writes(self) -> int:
        writes = self.kept
        for each in self.data:
            writes |= each.writes if each else 0
        return writes


class Left(msgspec.Struct, frozen=True):
    """The part of a ``Failover`` that matters here."""

    source: str
    state: State | None
    settled: bool = True


def need(condition: object) -> None:
    if not condition:
        raise Refused("")


def is_contained(record: Record, state: State | None) -> bool:
    return relation(record.ancestry, state) is Relation.CONTAINED


def alone(world: World) -> World:
    return world._replace(record=world.record.withdrawing(world.record.primary, 0.0))


def write(world: World) -> World:
    disks, bit = world.disks, 1 << world.clock
    if (copy := world.record.in_sync) is not None:
        replica = world.of(copy.node)
        if copy.node in world.absent or getattr(replica, "session", "") != copy.session:
            world = alone(world)
        else:
            world = world.put(copy.node, replica._replace(writes=replica.writes | bit))
    return world.put(world.record.primary, disks._replace(writes=disks.writes | bit))._replace(
        clock=world.clock + 1
    )


def run(world: World, node: str) -> World:
    """The guest writes, and the job runs. A replica that is in sync leaves it."""
    world = write(alone(world) if world.record.find(node, JOB).session else world)
    record, source, (counter, last) = world.record, world.record.primary, world.last
    if counter != source or last is None or record.history.state(last.count) != last:
        record, last = record.counting(source, f"t{world.clock}"), None
    state, old = record.history.state(last.count + 1 if last else 1), world.of(node)
    if isinstance(old, Disks):
        left = next((each.state for each in record.failovers if each.source == node), None)
        is_spare = (
            is_contained(record, left) and relation(record.history, old.known.state()) is Relation.CONTAINED
        )
    else:
        is_spare = old is None or is_contained(record, old.state)
    record = record.receiving(node, JOB, source, record.epoch)
    world = world._replace(
        record=record, last=(source, state), kept=world.kept | (0 if is_spare else old.writes)
    )
    return world.put(node, Replica(world.disks.writes, state, -world.clock))


def join(world: World, node: str) -> World:
    need(not world.record.in_sync)
    world = run(world, node)
    record, replica, session = world.record, world.of(node), f"s{world.clock}"
    record = record.syncing(node, JOB, record.primary, record.epoch, Sync(session, {}))
    replica = replica._replace(
        state=replica.state and replace(replica.state, session=session), session=session
    )
    return write(world._replace(record=record).put(node, replica))


def promoted(world: World, record: Record, node: str, *entries: Copy) -> World:
    record = record.promoting(Promotion(node, JOB, node, f"p{world.clock}"))
    record = record.promoted(node, record.epoch, entries)
    world = world._replace(record=record, clock=world.clock + 1)
    return world.put(node, Disks(world.of(node).writes, record.history))


def migrate(world: World, node: str) -> World:
    world, old = run(alone(world), node), world.record.primary
    world = promoted(world, world.record, node, Copy(old, JOB, Role.REPLICA))
    return world.put(old, Replica(world.disks.writes, world.record.history.state(), -world.clock))


def fail_over(world: World, node: str) -> World:
    """HA's rules or the administrator may choose any replica. The old primary's node does not learn of it."""
    record, replica = world.record, world.of(node)
    need(isinstance(replica, Replica))
    is_in_sync = record.find(node, JOB).session == replica.session != ""
    left = Left(record.primary, replica.state if is_in_sync else None)
    world = world if world.absent else leave(world, record.primary)
    return promoted(world, record.branched(replica.state).failing_over(left), node)


def restart(world: World) -> World:
    return world._replace(last=("", None))


def go_back(world: World) -> World:
    node, disks = world.record.primary, world.disks
    return world._replace(record=world.record.gone_back(node)).put(node, disks._replace(writes=0))


def leave(world: World, node: str) -> World:
    need(not world.absent)
    return world._replace(absent=node, theirs=world.record)


def adopt(world: World) -> World:
    """The absent nodes go on by themselves, and the others are now absent."""
    need(world.absent)
    record, absent = world.theirs, "".join(node for node in NODES if node not in world.absent)
    record = record.doubted().forced("") if record.primary in absent else record.forced(f"f{world.clock}")
    return world._replace(record=record, theirs=world.record, absent=absent, clock=world.clock + 1)


def prevail(world: World) -> World:
    return world._replace(absent="", theirs=None)


def give_way(world: World) -> World:
    """A lone node with forced quorum returns to the majority."""
    need(len(world.absent) == 2)
    return prevail(world._replace(record=world.theirs))


TO_A_NODE = (run, join, migrate, fail_over, leave)
STEPS = (*TO_A_NODE, write, restart, go_back, adopt, prevail, give_way)


def noted(world: World) -> World:
    """The primary's node compares the record with its own note."""
    record, node = world.record, world.record.primary
    if (
        node in world.absent
        or not isinstance(disks := world.of(node), Disks)
        or disks.known == record.history
    ):
        return world
    record = record.gone_back(node) if record.history.revives(disks.known) else record
    return world._replace(record=record).put(node, disks._replace(known=record.history))


def chooses_badly(world: World) -> bool:
    record = world.record
    replicas = [world.of(copy.node) for copy in record.copies if copy.role is Role.REPLICA]
    known = [
        each
        for each in replicas
        if len(replicas) > 1 and isinstance(each, Replica) and is_contained(record, each.state)
        if not record.ancestry.exact(each.state).session
    ]
    ranks = primary.ranks(record, known) if len(known) > 1 else ()
    best = [each for each, rank in zip(known, ranks, strict=False) if rank == max(ranks)]
    return any(other.writes & ~each.writes for each in best for other in known)


def explore() -> tuple[int, set[str]]:
    """Returns the number of states, and the steps that occurred. Raises ``Loss`` with the shortest way."""
    record = Record("a", history=History().begun("first"))
    first = run(World(record, (Disks(0, record.history), None, None)), "b")
    level = {noted(step(first, "c")): f"run b, {step.__name__} c" for step in (run, join)}
    level[noted(fail_over(join(first, "c"), "c"))] = "run b, join c, fail_over c"
    level[leave(noted(run(first, "c")), "b")] = "run b, run c, leave b"
    seen, taken = {*level}, set()
    for _ in range(DEPTH):
        earlier, level = level, {}
        for world, way in earlier.items():
            nodes = [(node,) for node in NODES if node not in world.absent + world.record.primary]
            for step, node in ((s, node) for s in STEPS for node in (nodes if s in TO_A_NODE else [()])):
                try:
                    after = noted(step(world, *node))
                except Refused:
                    continue
                name, is_new = " ".join((f"{way},", step.__name__, *node)), after not in seen
                if step is not go_back and world.writes & ~after.writes:
                    raise Loss(f"a write has vanished, after: {name}")
                if is_new and chooses_badly(after):
                    raise Loss(f"HA would choose an older replica, after: {name}")
                if is_new:
                    seen.add(after)
                    taken.add(step.__name__)
                    level[after] = name
    return len(seen), taken
