"""Visits every state of one guest on three nodes, with the product's own steps of the record of copies.

A node may crash between any two steps, so each step may be the last of its operation. Calls and commits may
arrive late, and anybody may move the configuration. Data is described relative to the primary, so writes,
migrations and failovers are unlimited. Then each rule is broken in turn, which must lead to a fault.

A second model, ``copies_contents``, has the single writes, and whole operations as its steps.

Assumed: the store is linearizable, fencing works, and a disk keeps what it has acknowledged. Left out:
several disks, snapshots, names of volumes, older versions, and liveness.
"""

from __future__ import annotations

import contextlib
import functools
from collections import deque
from collections.abc import Callable, Iterator
from typing import NamedTuple

import copies_contents
import pytest
from msgspec.structs import replace

from kvorum.replication.records import primary, states
from kvorum.replication.records.record import Copy, Promotion, Record, Refused, Role
from kvorum.replication.records.states import History

NODES, JOB = "abc", "job"
NOW, OLD, TORN, GONE = "all writes", "an earlier state", "half written", ""


class Data(NamedTuple):
    volume: str = GONE
    has_point: bool = False
    is_usable: bool = False
    """Whether that restore point has the ids of the guest's present disks."""
    is_unique: bool = False
    """Whether it may be the only copy of writes that the guest has lost."""


class Run(NamedTuple):
    node: str
    source: str
    epoch: int
    next: str


class Commit(NamedTuple):
    node: str
    epoch: int
    is_failover: bool


class State(NamedTuple):
    record: Record
    config: str
    runs_on: str
    data: tuple[Data, ...]
    run: Run | None = None
    commit: Commit | None = None

    def of(self, node: str) -> Data:
        return self.data[NODES.index(node)]

    def put(self, node: str, data: Data) -> State:
        index = NODES.index(node)
        return self._replace(data=(*self.data[:index], data, *self.data[index + 1 :]))


class Fault(Exception):
    """A step has destroyed data, or has let the guest use the wrong data."""


def start(state: State, node: str) -> State | None:
    if state.runs_on or state.config != node:
        return None
    record = state.record.using(node)
    data = tuple(d._replace(volume=OLD) if d.volume == NOW else d for d in state.data)
    if state.of(node).volume != NOW:
        raise Fault("the guest starts from old disks")
    return state._replace(record=record, runs_on=node, data=data).put(node, state.of(node))


def stop(state: State, node: str) -> State | None:
    return state._replace(runs_on="") if state.runs_on == node else None


def move_configuration(state: State, node: str) -> State | None:
    return state._replace(config=node, commit=None) if state.config != node else None


def request_run(state: State, node: str) -> State | None:
    record = state.record
    if state.run is not None or node == record.primary or state.config != record.primary:
        return None
    return state._replace(run=Run(node, record.primary, record.epoch, "begin"))


def lose_run(state: State, node: str) -> State | None:
    return state._replace(run=None) if state.run is not None and state.run.node == node else None


def continue_run(state: State, node: str) -> State | None:
    if (run := state.run) is None or run.node != node:
        return None
    record, data = state.record, state.of(node)
    record.check_run(node, run.source, run.epoch)
    if run.next == "begin":
        if record.find(node, JOB).role is Role.KEPT:
            data = data._replace(is_unique=False)  # a snapshot has secured it
        record = record.receiving(node, JOB, run.source, run.epoch)
        return state._replace(record=record, run=run._replace(next="write")).put(node, data)
    if data.is_unique:
        raise Fault("a run overwrites the only copy of lost writes")
    if run.next == "write":
        return state._replace(run=run._replace(next="complete")).put(node, data._replace(volume=TORN))
    return state._replace(run=None).put(node, Data(OLD, has_point=True, is_usable=True))


def prepared(state: State, node: str, by: str, volume: str) -> State:
    """Steps 1 and 2. The node closes the replica's volumes, which ends a run that is writing to them."""
    record = state.record.promoting(Promotion(node, JOB, by))
    run = (
        None
        if state.run is not None and (state.run.node, state.run.next) == (node, "complete")
        else state.run
    )
    state = state._replace(record=record, run=run, commit=Commit(node, record.epoch, volume != NOW))
    return state.put(node, state.of(node)._replace(volume=volume))


def migrate(state: State, node: str) -> State | None:
    if state.runs_on or state.config != state.record.primary or not state.of(node).is_usable:
        return None
    return prepared(state, node, state.config, NOW)


def fail_over(state: State, node: str) -> State | None:
    """The primary's node is fenced, or has confirmed that the guest is off."""
    data = state.of(node)
    if state.runs_on or not data.has_point or node == state.record.primary:
        return None
    return prepared(state, node, node, OLD)


def commit(state: State, node: str) -> State | None:
    if (sent := state.commit) is None or sent.node != node:
        return None
    record, old = state.record, state.record.primary
    if not sent.is_failover:
        record = record.promoted(node, sent.epoch, [Copy(old, JOB, Role.REPLICA)])
        state = state.put(old, Data(NOW, has_point=True, is_usable=True))
        volume = state.of(node).volume
    else:
        chosen = state.of(node)
        record = record.branched(None).promoted(node, sent.epoch)
        data = (Data(d.volume and OLD, d.has_point, is_unique=d.has_point) for d in state.data)
        state = state._replace(data=tuple(data)).put(old, Data(OLD, has_point=True, is_unique=True))
        volume = NOW if chosen.volume == OLD else chosen.volume
    if state.runs_on:
        raise Fault("the primary changes while the guest runs")
    return state._replace(record=record, config=node, commit=None).put(node, Data(volume))


def doom(state: State, node: str) -> State | None:
    record = state.record
    if node == record.primary or not state.of(node).volume:
        return None
    return state._replace(record=record.dooming(node, JOB, record.primary))


def remove(state: State, node: str) -> State | None:
    """The node holds the replica, so it has ended a run."""
    if state.record.find(node, JOB).role is not Role.DOOMED:
        return None
    run = (
        None if state.run is not None and state.run.node == node and state.run.next != "begin" else state.run
    )
    return state._replace(record=state.record.without(node, JOB), run=run).put(node, Data())


STEPS = (
    *(start, stop, move_configuration, request_run, lose_run, continue_run),
    *(migrate, fail_over, commit, doom, remove),
)


def in_epoch_one(state: State) -> State:
    """Only the present epoch matters, so all earlier ones become 0."""
    record, run, sent = state.record, state.run, state.commit
    return state._replace(
        record=replace(record, epoch=1),
        run=run and run._replace(epoch=int(run.epoch == record.epoch)),
        commit=sent and sent._replace(epoch=int(sent.epoch == record.epoch)),
    )


@functools.cache
def _others(primary: str) -> dict[str, str]:
    return {primary: "a", **dict(zip(NODES.replace(primary, ""), "bc", strict=True))}


def with_primary_first(state: State) -> State:
    """The nodes are alike, so the primary's node is always called a."""
    record, name = state.record, _others(state.record.primary)
    if record.primary == "a":
        return state
    begun = record.promotion and Promotion(name[record.promotion.node], JOB, name[record.promotion.by])
    renamed = Record("a", record.epoch, (), begun)
    for copy in record.copies:
        renamed = renamed.listing(replace(copy, node=name[copy.node]))
    run, sent = state.run, state.commit
    return State(
        renamed, name[state.config], name.get(state.runs_on, ""), tuple(map(state.of, name)),
        run and run._replace(node=name[run.node], source=name[run.source]),
        sent and sent._replace(node=name[sent.node]),
    )  # fmt: skip


def successors(state: State, way: tuple[str, ...]) -> Iterator[tuple[str, State]]:
    for step in STEPS:
        for node in NODES:
            name = f"{step.__name__} {node}"
            try:
                after = None
                with contextlib.suppress(Refused):
                    after = step(state, node)
                if after is not None and after.of(after.record.primary).volume != NOW:
                    raise Fault("the guest's own disks are damaged or gone")
            except Fault as fault:
                raise Fault(f"{fault}, after: {', '.join((*way, name))}") from None
            if after is not None:
                yield name, with_primary_first(in_epoch_one(after))


def explore() -> tuple[int, set[str]]:
    """Returns the number of states, and the steps that occurred. Raises ``Fault`` with the shortest way."""
    first = State(Record("a", 1), "a", "", (Data(NOW), Data(), Data()))
    seen, taken, queue = {first}, set(), deque([(first, ())])
    while queue:
        state, way = queue.popleft()
        for name, after in successors(state, way):
            taken.add(name.split()[0])
            if after not in seen:
                seen.add(after)
                queue.append((after, (*way, name)))
    return len(seen), taken


def test_no_order_of_steps_loses_a_copy_or_starts_old_disks() -> None:
    count, taken = explore()
    print(f"{count} states")
    assert count > 10_000 and taken == {step.__name__ for step in STEPS}


Step = Callable[..., object]
BROKEN: dict[str, tuple[str, Callable[[Step], Step]]] = {
    "the gate trusts the configuration's folder": ("using", lambda step: lambda r, node: r.cancelled()),
    "a start lets a promotion go on": (
        "using", lambda step: lambda r, node: replace(step(r, node), promotion=r.promotion),
    ),
    "a promotion keeps the epoch": (
        "promoting", lambda step: lambda r, begun: replace(step(r, begun), epoch=r.epoch),
    ),
    "a doomed copy is promoted as it is": (
        "promoting", lambda step: lambda r, begun: replace(r, epoch=r.epoch + 1, promotion=begun),
    ),
    "a target accepts an earlier epoch": (
        "check_run", lambda step: lambda r, node, source, epoch: step(r, node, source, r.epoch),
    ),
    "a run lets a promotion go on": (
        "receiving", lambda step: lambda r, *run: replace(step(r, *run), promotion=r.promotion),
    ),
    "a copy is removed during its promotion": (
        "dooming", lambda step: lambda r, *copy: replace(step(r.cancelled(), *copy), promotion=r.promotion),
    ),
    "a commit does not look at the record": (
        "promoted",
        lambda step: lambda r, node, epoch, *rest: step(
            replace(r, epoch=epoch, promotion=Promotion(node, JOB, node)), node, epoch, *rest
        ),
    ),
    "a failover leaves the replicas as they are": ("branched", lambda step: lambda r, until: r),
    "an unlisted copy is a replica": (
        "find",
        lambda step: lambda r, *id: step(r, *id) if step(r, *id) in r.copies else Copy(*id, Role.REPLICA),
    ),
}  # fmt: skip


@pytest.mark.parametrize("rule", BROKEN)
def test_each_broken_rule_leads_to_a_fault(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    name, broken = BROKEN[rule]
    monkeypatch.setattr(Record, name, broken(getattr(Record, name)))
    with pytest.raises(Fault) as fault:
        explore()
    print(fault.value)


def test_the_only_copy_of_a_write_never_vanishes_unasked() -> None:
    count, taken = copies_contents.explore()
    print(f"{count} states")
    assert count > 10_000 and taken == {step.__name__ for step in copies_contents.STEPS}


CARELESS: dict[str, tuple[object, str, Step]] = {
    "unknown counts as contained": (
        copies_contents, "is_contained",
        lambda record, id: states.relation(record.ancestry, id) is not states.Relation.DIVERGED,
    ),
    "clocks order the replicas": (primary, "ranks", lambda record, copies: [each.at for each in copies]),
    "a restarted daemon counts in the old timeline": (Record, "counting", lambda record, *_: record),
    "a failover does not branch": (History, "branched", lambda history, state: history),
    "a session ends at its last restore point": (History, "exact", lambda _, id: replace(id, session="")),
    "a primary that has gone back is believed": (Record, "gone_back", lambda record, node: record),
    "forced quorum leaves no trace": (Record, "forced", lambda record, tag: record),
    "a node believes a store that has gone back": (History, "revives", lambda history, known: False),
}  # fmt: skip


@pytest.mark.parametrize("rule", CARELESS)
def test_each_careless_rule_loses_a_write(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*CARELESS[rule])
    with pytest.raises(copies_contents.Loss) as loss:
        copies_contents.explore()
    print(loss.value)
