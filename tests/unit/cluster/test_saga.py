"""Tests that a saga is completed or undone, whichever step fails or is interrupted, and however often."""

import asyncio
from pathlib import Path

import pytest

from kvorum.cluster.join.create_join import CREATE, JOIN
from kvorum.cluster.leave.steps import LEAVE
from kvorum.cluster.qdevice.removal import REMOVE
from kvorum.cluster.qdevice.setup import SETUP
from kvorum.cluster.rename.steps import RENAME
from kvorum.cluster.saga import (
    Do,
    Done,
    Journal,
    Plan,
    SequenceFailed,
    State,
    Step,
    Undo,
    Unfinished,
    carry_out,
    committed,
    decide,
    interrupted,
)
from kvorum.core.errors import KvorumError


class DaemonDied(BaseException):
    """Simulates the death of the process at the point where it is raised."""


class World:
    """Simulates a saga's steps. ``applied`` lists the steps in effect. ``fail`` names the one that fails."""

    def __init__(self, fail: str = "", die: str = "") -> None:
        self.applied: list[str] = []
        self.fail, self.die = fail, die
        self.hang = self.stuck = ""
        """``hang`` names the step that never ends. ``stuck`` names the step that can't be undone."""
        self.reached = asyncio.Event()

    async def do(self, name: str) -> None:
        if name not in self.applied:
            self.applied.append(name)
        if self.die == f"do {name}":
            raise DaemonDied
        if self.fail == name:
            raise RuntimeError("it broke")
        if self.hang == name:
            self.reached.set()
            await asyncio.Event().wait()

    async def undo(self, name: str) -> None:
        if self.stuck == name:
            raise RuntimeError("the peer is gone")
        if name in self.applied:
            self.applied.remove(name)
        if self.die == f"undo {name}":
            raise DaemonDied


PLAN: Plan[World] = Plan(
    "test",
    (
        Step("a", lambda world: world.do("a"), lambda world: world.undo("a")),
        Step("b", lambda world: world.do("b"), lambda world: world.undo("b")),
        Step("c", lambda world: world.do("c"), lambda world: world.undo("c")),
        Step("d", lambda world: world.do("d")),
    ),
    commit="d",
)


async def test_a_plan_is_carried_through_in_order(tmp_path: Path) -> None:
    world, journal, log = World(), Journal(tmp_path / "j"), []
    await carry_out(PLAN, world, journal, {}, log.append)
    assert world.applied == list(PLAN.steps) == log
    assert journal.load() is None


@pytest.mark.parametrize("fail", ["a", "b", "c"])
async def test_a_failure_undoes_all_started_steps(tmp_path: Path, fail: str) -> None:
    world, journal = World(fail=fail), Journal(tmp_path / "j")
    with pytest.raises(SequenceFailed, match=f"^{fail}: it broke; all changes were reverted"):
        await carry_out(PLAN, world, journal, {}, lambda _line: None)
    assert world.applied == []
    assert journal.load() is None


async def test_after_the_commit_point_nothing_is_undone(tmp_path: Path) -> None:
    world, journal = World(fail="d"), Journal(tmp_path / "j")
    with pytest.raises(Unfinished, match="d: it broke; this step can't be undone, so the node repeats it"):
        await carry_out(PLAN, world, journal, {}, lambda _line: None)
    assert world.applied == list(PLAN.steps)
    await _reenter(world, journal)
    assert journal.load() is None and world.applied == list(PLAN.steps)


@pytest.mark.parametrize("die", [f"do {n}" for n in "abcd"])
async def test_a_daemons_end_at_any_step_leaves_all_or_nothing(tmp_path: Path, die: str) -> None:
    world, journal = World(die=die), Journal(tmp_path / "j")
    with pytest.raises(DaemonDied):
        await carry_out(PLAN, world, journal, {"note": "kept"}, lambda _line: None)
    record = journal.load()
    assert record is not None and record[2] == {"note": "kept"}
    await _reenter(world, journal)
    assert world.applied == (list(PLAN.steps) if die == "do d" else [])
    assert journal.load() is None


@pytest.mark.parametrize("fail", ["b", "c"])
@pytest.mark.parametrize("die", ["undo a", "undo b"])
async def test_a_daemons_end_while_undoing_is_undone_to_the_end(tmp_path: Path, fail: str, die: str) -> None:
    world, journal = World(fail=fail, die=die), Journal(tmp_path / "j")
    with pytest.raises(DaemonDied):
        await carry_out(PLAN, world, journal, {}, lambda _line: None)
    await _reenter(world, journal)
    assert world.applied == []


async def test_a_cancelled_saga_is_undone_and_stays_cancelled(tmp_path: Path) -> None:
    world, journal = World(), Journal(tmp_path / "j")
    world.hang = "b"
    task = asyncio.create_task(carry_out(PLAN, world, journal, {}, lambda _line: None))
    await asyncio.wait_for(world.reached.wait(), 5)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert world.applied == [] and journal.load() is None


async def test_a_failed_undo_is_reported_and_does_not_block_the_others(tmp_path: Path) -> None:
    world, journal, log = World(fail="c"), Journal(tmp_path / "j"), []
    world.stuck = "b"
    with pytest.raises(SequenceFailed, match="c: it broke; not all changes were reverted: the peer is gone"):
        await carry_out(PLAN, world, journal, {}, log.append)
    assert world.applied == ["b"]
    assert "undo: b: the peer is gone" in log


async def test_a_stored_journal_is_finished(tmp_path: Path) -> None:
    (tmp_path / "j").write_text(
        '{"kind": "test", "state": {"begun": ["a", "b"], "finished": ["a"], "undone": [], "failure": ""}, '
        '"notes": {"configuration": "totem {\\n}\\n", "name": "\\u00e4\\udcff"}}'
    )
    world, journal = World(), Journal(tmp_path / "j")
    world.applied = ["a", "b"]
    record = journal.load()
    assert record is not None and record[2] == {"configuration": "totem {\n}\n", "name": "ä\udcff"}
    await _reenter(world, journal)
    assert world.applied == [] and not journal.has_unfinished()


def test_a_journal_that_can_not_be_read_is_named_and_kept(tmp_path: Path) -> None:
    for text in ("", "{", "[]", '{"kind": "test"}'):
        (tmp_path / "j").write_text(text)
        with pytest.raises(KvorumError, match=r"/j': .*; check the file, then remove it"):
            Journal(tmp_path / "j").load()
        assert Journal(tmp_path / "j").has_unfinished()


def test_decisions_are_pure() -> None:
    assert decide(PLAN, State()) == Do("a")
    assert decide(PLAN, State(begun=("a", "b"), finished=("a",), failure="x")) == Undo("b")
    assert decide(PLAN, State(begun=("a",), undone=("a",), failure="x")) == Done("x")
    assert decide(PLAN, State(finished=PLAN.steps)) == Done()
    assert not committed(PLAN, State(finished=("a", "b")))
    assert committed(PLAN, State(finished=("a", "b", "c")))


async def _reenter(world: World, journal: Journal) -> None:
    """Resumes from the journal, as a new daemon does."""
    record = journal.load()
    assert record is not None
    kind, state, notes = record
    assert kind == "test"
    world.die = world.fail = ""
    state = interrupted(PLAN, state, "broken off")
    try:
        await carry_out(PLAN, world, journal, notes, lambda _line: None, state)
    except SequenceFailed:
        assert state.failure


def test_the_steps_have_the_names_that_stored_journals_have() -> None:
    """The steps must keep their names, so that a later version can finish an interrupted change.

    New steps may be inserted between the listed ones.
    """
    names = {
        CREATE: (
            "generate corosync authentication key",
            "write corosync configuration to the store",
            "write corosync configuration to /etc/corosync",
            "start corosync",
            "restart pve-cluster",
            "wait for quorum",
            "generate node files",
        ),
        JOIN: (
            "request addition of this node",
            "stop pve-cluster service",
            "backup old database",
            "write corosync files",
            "start corosync",
            "start pve-cluster service",
            "wait for quorum",
            "(re)generate node files",
            "restart pveproxy",
        ),
        LEAVE: (
            "take this node out of the cluster",
            "stop corosync",
            "stop pve-cluster service",
            "backup old database",
            "remove corosync files",
            "start pve-cluster service",
            "generate node files",
            "restart pveproxy",
        ),
        RENAME: (
            "rename this node in the cluster",
            "take the new host name",
            "write corosync configuration to /etc/corosync",
            "restart pve-cluster",
            "wait for quorum",
            "generate node files",
            "restart pveproxy",
        ),
        SETUP: (
            "install corosync-qnetd on the QDevice's host",
            "install corosync-qdevice on the nodes",
            "have QNetd sign the cluster's certificate",
            "check that every node reaches QNetd",
            "write the certificates to the store",
            "import the certificates on every node",
            "write the quorum device to corosync.conf",
            "wait for corosync on every node",
            "start corosync-qdevice on every node",
            "wait for the QDevice's vote",
            "remember the QDevice's host",
        ),
        REMOVE: (
            "take the quorum device out of corosync.conf",
            "wait for corosync on every node",
            "stop corosync-qdevice on every node",
            "remove the certificates from the store",
            "clean the nodes up",
        ),
    }
    for plan, old in names.items():
        assert [name for name in plan.steps if name in old] == list(old)
        assert plan.commit in plan.steps
