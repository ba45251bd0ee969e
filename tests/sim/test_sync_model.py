"""Visits every state of one synchronous replica, with the product's own decisions and steps of the record.

The source's daemon, its QEMU and the target's exports may end at any moment. A transaction may arrive late,
and its answer may get lost. A failover may begin at any moment, even without fencing, and so may a live
migration to the replica. The model checks:

- While the record says "in sync", the replica has every write that the guest saw flushed.
- A failover that relies on this loses no such write.
- Afterwards, the old guest completes no write: it never runs twice.
- A migration loses no write, and its commit leaves the old primary in sync.

After a migration's commit, the two nodes swap their names. So the guest can move back and forth.

Then each rule is broken in turn, which must lead to a fault.

Assumed: the store is linearizable, and QEMU's quorum completes a write only if both sides have it. Left out:
several disks, restore points, and failovers that accept a loss (see ``test_copies_model``).
"""

from __future__ import annotations

import contextlib
import dataclasses
from collections import deque
from collections.abc import Callable, Iterator
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from kvorum.replication.records.record import Copy, Promotion, Record, Refused, Role, Sync
from kvorum.replication.sync import protocol
from kvorum.replication.sync.protocol import Entry, Graph, State, Step

SOURCE, TARGET, JOB = "a", "b", "job"
SESSIONS = "123456789"


class Daemon(NamedTuple):
    state: State
    session: str = ""
    awaits: Step | None = None
    """The step whose transaction has no answer yet."""


class Sent(NamedTuple):
    """A transaction. It fails once another one has written the record."""

    record: Record
    is_awaited: bool = True


class World(NamedTuple):
    record: Record
    daemon: Daemon | None
    runs: bool = False
    graph: Graph = Graph.ALONE
    connected: str = ""
    """The session to whose exports QEMU writes."""
    may_bypass: bool = False
    """Whether a write can complete without the replica."""
    exported: str = ""
    noted: str = ""
    """The session in the replica's own record."""
    has_all: bool = False
    """Whether the replica has every write that the guest saw flushed."""
    sent: frozenset[Sent] = frozenset()
    relies_on: str = ""
    """The session of a failover that has been ordered."""
    failover: str = ""
    """Its next step."""
    migration: str = ""
    """Its next step before the commit. From "commit" on, the guest is paused."""
    turns_from: str = ""
    """The session with which the migration was planned."""
    turn: str = ""
    """The next step of a migration's source after the commit."""


class Fault(Exception):
    """The promise is broken."""


def recorded(world: World) -> str:
    return world.record.find(TARGET, JOB).session


def written(world: World, record: Record) -> World:
    return world._replace(record=record, sent=frozenset())


def unawaited(world: World) -> World:
    return world._replace(sent=frozenset(each._replace(is_awaited=False) for each in world.sent))


def new_session(world: World) -> str:
    used = {world.connected, world.exported, world.noted, world.relies_on, world.turns_from, recorded(world)}
    used |= {copy.session for each in world.sent for copy in each.record.copies}
    return next(id for id in SESSIONS if id not in used)


def withdrawal(world: World) -> frozenset[Sent]:
    return frozenset({Sent(world.record.withdrawing(SOURCE, 1.0))})


def take_step(world: World, *, is_wanted: bool) -> Iterator[World]:
    """Yields the world after the daemon's next step has succeeded, and after it has failed half way."""
    if (daemon := world.daemon) is None or daemon.awaits is not None:
        return
    step = protocol.next_step(daemon.state, is_wanted=is_wanted and world.runs)
    state = protocol.begun(daemon.state, step)
    done, failed = daemon._replace(state=protocol.done(state, step)), Daemon(protocol.failed(state))
    match step:
        case Step.JOIN | Step.SET if world.migration or world.turn:  # no run passes a migration
            pass
        case Step.JOIN:
            world.record.receiving(TARGET, JOB, SOURCE, world.record.epoch)
            id = new_session(world)
            world = world._replace(connected=id, exported=id, noted="", has_all=False, graph=Graph.PARTIAL)
            world = written(world, world.record.cancelled()) if world.record.promotion else world
            failed = failed._replace(session=id)
            yield world._replace(daemon=failed)
            yield world._replace(daemon=failed, graph=Graph.QUORUM, may_bypass=False)
            joined = done._replace(session=id)
            yield world._replace(daemon=joined, graph=Graph.QUORUM, may_bypass=False, has_all=True)
        case Step.CONFIRM:
            yield world._replace(daemon=failed)
            if world.exported == daemon.session:
                yield world._replace(daemon=done, noted=daemon.session)
                yield world._replace(daemon=failed, noted=daemon.session)
        case Step.SET:
            sync = Sync(daemon.session, {})
            sent = Sent(world.record.syncing(TARGET, JOB, SOURCE, world.record.epoch, sync))
            yield world._replace(daemon=Daemon(state, daemon.session, step), sent=world.sent | {sent})
        case Step.WITHDRAW if sent_now := withdrawal(world):
            yield world._replace(daemon=Daemon(state, "", step), sent=world.sent | sent_now)
        case Step.WITHDRAW:
            yield world._replace(daemon=done)
        case Step.RELEASE:
            yield world._replace(daemon=failed, graph=Graph.PARTIAL, may_bypass=True)
            yield world._replace(daemon=done, graph=Graph.ALONE, connected="", may_bypass=True)
        case Step.ALONE if not world.runs:  # the gate lets the guest start
            yield world._replace(runs=True, may_bypass=True)
        case _:
            pass


def seek_sync(world: World) -> Iterator[World]:
    return take_step(world, is_wanted=True)


def leave_sync(world: World) -> Iterator[World]:
    return take_step(world, is_wanted=False)


def deliver(world: World) -> Iterator[World]:
    for sent in world.sent:
        if sent.record.primary != SOURCE:
            yield arrive(world, sent.record)
            continue
        after = written(world, sent.record)
        yield after  # the answer is lost
        if sent.is_awaited and (daemon := world.daemon) is not None and daemon.awaits is not None:
            yield after._replace(daemon=Daemon(protocol.done(daemon.state, daemon.awaits), daemon.session))


def give_up_waiting(world: World) -> Iterator[World]:
    if (daemon := world.daemon) is not None and daemon.awaits is not None:
        yield unawaited(world)._replace(daemon=Daemon(protocol.failed(daemon.state)))


def notice_failure(world: World) -> Iterator[World]:
    """The daemon may also be wrong about a replica that is only slow."""
    if (daemon := world.daemon) is not None:
        yield world._replace(daemon=daemon._replace(state=protocol.failed(daemon.state)))


def kill_daemon(world: World) -> Iterator[World]:
    if world.migration not in PAUSED:
        world = world._replace(migration="", turns_from="")
    yield unawaited(world)._replace(daemon=None)


def start_daemon(world: World) -> Iterator[World]:
    if world.daemon is None:
        state = protocol.found(world.graph, world.connected, recorded(world))
        yield world._replace(daemon=Daemon(state, world.connected))


def end_guest(world: World) -> Iterator[World]:
    yield world._replace(runs=False, graph=Graph.ALONE, connected="", may_bypass=False)


def end_exports(world: World) -> Iterator[World]:
    yield world._replace(exported="")


def write(world: World) -> Iterator[World]:
    if (
        not world.runs
        or world.migration in PAUSED
        or not (world.may_bypass or world.connected == world.exported)
    ):
        return
    if world.record.primary != SOURCE:
        raise Fault("the guest runs twice")
    yield world._replace(has_all=world.has_all and not world.may_bypass)


def order_failover(world: World) -> Iterator[World]:
    if not world.failover and recorded(world):
        yield world._replace(failover="close", relies_on=recorded(world))


def abandon_failover(world: World) -> Iterator[World]:
    if world.record.primary == SOURCE:
        yield world._replace(failover="", relies_on="")


def close_exports(world: World) -> World:
    return world._replace(exported="", turn="")


def fail_over(world: World) -> Iterator[World]:
    if world.failover == "close" and world.noted == world.relies_on:
        yield close_exports(world)._replace(failover="begin")
    elif world.failover == "begin":
        record = world.record.promoting(Promotion(TARGET, JOB, TARGET))
        record.check_in_sync(TARGET, JOB, world.relies_on)
        yield written(world, replace(record, epoch=0))._replace(failover="commit")
    elif world.failover == "commit":
        record = world.record.branched(None).promoted(TARGET, 0)
        if not world.has_all:
            raise Fault("the failover loses a write")
        yield written(world, record)._replace(failover="over")


# Migration

PAUSED = ("commit", "settle")


def migrate(world: World) -> Iterator[World]:
    """Yields the world after the source's next step. Its check of the session may be outdated at once."""
    record, daemon = world.record, world.daemon
    if daemon is None or not world.runs or world.turn:
        return
    if not world.migration and protocol.next_step(daemon.state, is_wanted=True) is Step.WATCH:
        yield world._replace(migration="begin", turns_from=daemon.session)
    elif world.migration == "begin":
        record = record.using(SOURCE).promoting(Promotion(TARGET, JOB, SOURCE))
        yield written(world, replace(record, epoch=1))._replace(migration="pause")  # a failover has 0
    elif world.migration == "pause" and (world.may_bypass or world.connected == world.exported):
        yield world._replace(migration="commit")  # QEMU's last flush has succeeded
    elif world.migration == "commit":
        sent = Sent(record.turned(TARGET, 1, world.turns_from, new_session(world)), is_awaited=False)
        yield world._replace(migration="settle", turns_from="", sent=world.sent | {sent})


def without_commit(world: World) -> World:
    """Returns the world after the source has rewritten the configuration, which the commit expects."""
    return world._replace(sent=frozenset(each for each in world.sent if each.record.primary == SOURCE))


def abort_migration(world: World) -> Iterator[World]:
    """The user may abort, and so does a restarted daemon."""
    if world.migration:
        yield without_commit(world)._replace(migration="", turns_from="")


def arrive(world: World, record: Record) -> World:
    """Returns the world after a migration's commit, in which the nodes have swapped their names."""
    if world.runs and world.migration not in PAUSED:
        raise Fault("the guest runs twice")
    if not world.has_all:
        raise Fault("the migration loses a write")
    if (copy := record.in_sync) is None or copy.node != SOURCE:
        raise Fault("the migration leaves sync")
    swapped = Record(SOURCE, 0, (replace(copy, node=TARGET),))
    return World(swapped, None, True, Graph.QUORUM, copy.session, has_all=True, turn="keep")


def turn_disks(world: World) -> Iterator[World]:
    """The old primary gets its replica's record, and then takes writes. The guest need not wait for that."""
    if world.turn == "keep":
        yield world._replace(turn="activate", noted=world.connected or recorded(world))
    elif world.turn == "activate":
        yield world._replace(turn="", exported=world.noted)


def recover_turn(world: World) -> Iterator[World]:
    """After a crash, a replica without a record is made anew, from the disks as the guest left them."""
    if world.turn == "keep":
        has_all = world.has_all and not world.exported
        yield world._replace(turn="", exported="", noted=recorded(world), has_all=has_all)
    elif world.turn:
        yield world._replace(turn="")


Action = Callable[[World], Iterator[World]]
ACTIONS: tuple[Action, ...] = (
    *(seek_sync, leave_sync, deliver, give_up_waiting, notice_failure, kill_daemon, start_daemon),
    *(end_guest, end_exports, write, order_failover, abandon_failover, fail_over),
    *(migrate, abort_migration, turn_disks, recover_turn),
)


def canonical(world: World) -> World:
    """Only the equality of sessions matters, so they are numbered in a fixed order."""
    names = {"": ""}

    def name(id: str) -> str:
        return names.setdefault(id, str(len(names)))

    def record(before: Record) -> Record:
        syncs = [Sync(name(copy.session), {}) if copy.session else None for copy in before.copies]
        copies = (replace(copy, sync=sync) for copy, sync in zip(before.copies, syncs, strict=True))
        return replace(before, copies=tuple(copies))

    return world._replace(
        connected=name(world.connected), exported=name(world.exported), noted=name(world.noted),
        relies_on=name(world.relies_on), turns_from=name(world.turns_from), record=record(world.record),
        daemon=world.daemon and world.daemon._replace(session=name(world.daemon.session)),
        sent=frozenset(each._replace(record=record(each.record)) for each in world.sent),
    )  # fmt: skip


def explore(actions: tuple[Action, ...] = ACTIONS) -> tuple[int, set[str]]:
    """Returns the number of states, and the actions that occurred. Raises ``Fault`` with the shortest way."""
    first = World(Record(SOURCE, 0, (Copy(TARGET, JOB, Role.REPLICA),)), None)
    seen, taken, queue = {first}, set(), deque([(first, ())])
    while queue:
        world, way = queue.popleft()
        for action in actions:
            try:
                with contextlib.suppress(Refused):
                    for after in map(canonical, action(world)):
                        if recorded(after) and not after.has_all:
                            raise Fault("the record says 'in sync', but the replica lacks a write")
                        taken |= {action.__name__, after.failover, after.turn}
                        if after not in seen:
                            seen.add(after)
                            queue.append((after, (*way, action.__name__)))
            except Fault as fault:
                raise Fault(f"{fault}, after: {', '.join((*way, action.__name__))}") from None
    return len(seen), taken


def test_no_order_of_events_loses_a_flushed_write_or_runs_the_guest_twice() -> None:
    count, taken = explore()
    print(f"{count} states")
    assert count > 1000 and taken >= {"over", "activate", *(action.__name__ for action in ACTIONS)}


def _releases_early(step: Callable[..., State]) -> Callable[..., State]:
    def begun(state: State, which: Step) -> State:
        after = step(state, which)
        return protocol.done(after, which) if which is Step.WITHDRAW else after

    return begun


def _forgets_set(step: Callable[..., State]) -> Callable[..., State]:
    return lambda state, which: state if which is Step.SET else step(state, which)


def _trusts_the_record(step: Callable[..., State]) -> Callable[..., State]:
    def found(graph: Graph, session: str, recorded: str) -> State:
        return step(graph, session, recorded) if recorded else State(graph, Entry.WITHDRAWN, has_failed=True)

    return found


def _sets_after_a_failure(step: Callable[..., Step]) -> Callable[..., Step]:
    return lambda state, is_wanted: step(
        dataclasses.replace(state, has_failed=False, is_confirmed=True, graph=Graph.QUORUM)
        if is_wanted and state.graph is Graph.PARTIAL else state,
        is_wanted=is_wanted,
    )  # fmt: skip


def _arrives(**changes: object) -> Callable[..., object]:
    def broken(step: Callable[..., World]) -> Callable[..., World]:
        return lambda world, record: (after := step(world, record))._replace(
            **{name: after.connected if value == "new" else value for name, value in changes.items()}
        )

    return broken


def _turns_any_replica(step: Callable[..., Record]) -> Callable[..., Record]:
    return lambda record, node, epoch, old, new: record.promoted(
        node, epoch, [Copy(SOURCE, JOB, Role.REPLICA, sync=Sync(new, {}))]
    )


BROKEN: dict[str, tuple[object, str, Callable[..., object]]] = {
    "the guest is released before the store's answer": (protocol, "begun", _releases_early),
    "an unanswered SET counts as not done": (protocol, "begun", _forgets_set),
    "a restarted daemon trusts a record without the entry": (protocol, "found", _trusts_the_record),
    "a join that has failed is recorded": (protocol, "next_step", _sets_after_a_failure),
    "a withdrawal that changes nothing is not written": (
        None, "withdrawal", lambda step: lambda world: step(world) if recorded(world) else frozenset(),
    ),
    "a node withdraws without the primary": (
        Record, "withdrawing", lambda step: lambda r, source, now: step(r, r.primary, now),
    ),
    "a withdrawal lets a promotion go on": (
        Record, "withdrawing", lambda step: lambda r, *rest: replace(step(r, *rest), promotion=r.promotion),
    ),
    "a failover does not look at the entry again": (Record, "check_in_sync", lambda step: lambda *_: None),
    "a failover leaves the exports open": (None, "close_exports", lambda step: lambda world: world),
    "a migration's commit does not look at the entry": (Record, "turned", _turns_any_replica),
    "a migration's commit does not turn the entry": (
        Record, "turned", lambda step: lambda *arguments: step(*arguments).without(SOURCE, JOB),
    ),
    "the source resumes while its commit is on its way": (
        None, "without_commit", lambda step: lambda world: world,
    ),
    "the guest arrives without a quorum": (None, "arrive", _arrives(graph=Graph.ALONE, may_bypass=True)),
    "the old primary takes writes before it has a record": (None, "arrive", _arrives(exported="new")),
}  # fmt: skip


@pytest.mark.parametrize("rule", BROKEN)
def test_each_broken_rule_leads_to_a_fault(rule: str, monkeypatch: pytest.MonkeyPatch) -> None:
    owner, name, broken = BROKEN[rule]
    if owner is None:
        monkeypatch.setitem(globals(), name, broken(globals()[name]))
    else:
        monkeypatch.setattr(owner, name, broken(getattr(owner, name)))
    with pytest.raises(Fault) as fault:
        explore()
    print(fault.value)


def test_a_restarted_server_with_the_old_export_names_leads_to_a_fault() -> None:
    def reconnect(world: World) -> Iterator[World]:
        if not world.exported:
            yield world._replace(exported=world.connected)

    with pytest.raises(Fault):
        explore((*ACTIONS, reconnect))
