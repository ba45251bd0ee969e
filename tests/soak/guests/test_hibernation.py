"""Tests that an interrupted hibernation or resume leaves the guest hibernated, running, or powered off.

The node's state is copied at each write and at each command to QEMU. Each copy simulates either a power cut
(QEMU is gone) or the daemon's death (QEMU is unchanged). A guest must never keep running while it has saved
memory that its next start would load.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import pytest
from fake_qemu import Qemu
from guests_world import Lines, MemoryStore, Node
from moments import around

from kvorum.core.errors import Conflict, KvorumError, NoQuorum, OutcomeUnknown
from kvorum.core.guest_errors import AgentAbsent, GuestError, GuestLocked, QmpError, QmpLost
from kvorum.guests.lifecycle import disk_faults
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.hibernate import state
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.guests.vm.machine.starter import QemuStarter
from kvorum.storage import StorageError
from kvorum.storage.images import disk_files

CONF = "nodes/n1/qemu-server/100.conf"
FACTS: Any = None
TEXT = "memory: 64\nscsi0: local:100/vm-100-disk-0.qcow2,size=1M\n"
WRITES: tuple[tuple[Any, str], ...] = (
    (VolumeOperation, "write"),
    (MemoryStore, "transact"),
    (disk_files, "remove"),
    (Qemu, "execute"),
    (Qemu, "stop"),
)


class World:
    """A node with one guest that has one disk."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)
        self.manager = self.node.manager
        self.log = Lines()
        _WORLDS.append(self)

    async def setup(self, text: str = TEXT, qemu: Qemu | None = None) -> World:
        await self.store.write("storage.cfg", f"dir: local\n\tpath {self.root}/vz\n\tcontent images\n")
        await self.store.write(CONF, text)
        self.images.mkdir(parents=True, exist_ok=True)
        self.manager.starter.files.prepare()
        if qemu is not None and not qemu.ended.is_set():
            qemu.config = VmConfig.parse(100, text)
            self.manager.adopt(qemu)  # type: ignore[arg-type]
        return self

    @property
    def images(self) -> Path:
        return self.root / "vz/images/100"

    @property
    def text(self) -> str:
        file = self.store.read(CONF)
        assert file is not None
        return file.text

    @property
    def config(self) -> VmConfig:
        return VmConfig.parse(100, self.text)

    @property
    def qemu(self) -> Qemu | None:
        guest: Any = self.manager.running(100)
        return None if guest is None or guest.ended.is_set() else guest

    async def suspend(self) -> None:
        await self.node.hibernator.suspend(100, who="root@pam", log=self.log)

    async def wake(self) -> None:
        await self.manager.start(100, log_line=self.log.line)

    async def next_daemon(self) -> None:
        await self.node.hibernator.resume_left_paused(self.node.manager.all_running())
        await self.node.unfinished.recover_interrupted()
        await self.node.hibernator.finisher.finish(None)
        await self.node.unfinished.recover_interrupted()

    def assert_sound(self) -> None:
        """Checks that the guest is either hibernated and not running, or has no saved state."""
        memory = state.memory(self.config)
        assert {path.name for path in self.images.glob("*")} == (
            set() if memory is None else {memory.name.rpartition("/")[2]}
        )
        assert self.config.lock == (None if memory is None else "suspended")
        assert self.qemu is None or (memory is None and self.qemu.status == "running")
        assert self.qemu is None or not self.qemu.record.needs_resume
        assert not list(self.node.paths.state.glob("unfinished/*"))


_WORLDS: list[World] = []


@pytest.fixture(autouse=True)
async def worlds_end():
    """Keeps the garbage collector from a world whose tasks still watch a guest."""
    yield
    while _WORLDS:
        await _WORLDS.pop().node.close()


@pytest.fixture(autouse=True)
def qemu_starts(monkeypatch: pytest.MonkeyPatch) -> list[dict[str, Any]]:
    """Replaces new QEMUs with fakes that wait for incoming memory, and records their options."""
    starts: list[dict[str, Any]] = []

    async def start(starter: QemuStarter, config: VmConfig, **options: Any) -> Qemu:
        starts.append(options)
        return Qemu(config, status="inmigrate" if options.get("incoming") else "prelaunch")

    monkeypatch.setattr(QemuStarter, "start", start)
    return starts


async def running(at: Path) -> World:
    return await World(at).setup(qemu=Qemu(VmConfig.parse(100, TEXT)))


async def hibernated_world(at: Path) -> World:
    world = await running(at)
    await world.suspend()
    return world


@pytest.mark.parametrize("agent_answers", [True, False])
async def test_a_pending_thaw_is_done_or_reported_before_the_memory_is_saved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, agent_answers: bool
) -> None:
    text = TEXT + "agent: 1\n"
    qemu = Qemu(VmConfig.parse(100, text))
    qemu.record = msgspec.structs.replace(qemu.record, needs_thaw=True)
    world = await World(tmp_path).setup(text, qemu)
    agent = AsyncMock()
    agent.execute.side_effect = None if agent_answers else AgentAbsent("QEMU guest agent is not running")
    monkeypatch.setattr(world.manager, "agent", lambda vmid: agent)
    await world.suspend()
    assert world.config.lock == "suspended"
    assert agent.execute.call_args.args == ("guest-fsfreeze-thaw",)
    assert any("qm guest cmd 100 fsfreeze-thaw" in line for line in world.log.warnings) != agent_answers


async def test_a_suspended_guest_is_off_and_a_start_resumes_from_its_memory(
    tmp_path: Path, qemu_starts: list[dict[str, Any]]
) -> None:
    world = await running(tmp_path)
    qemu = world.qemu
    await world.suspend()
    world.assert_sound()
    assert world.qemu is None and qemu is not None and qemu.end_reason
    saved_config = world.config
    assert saved_config.text("vmstate").startswith("local:100/vm-100-state-suspend-")
    assert saved_config.text("runningmachine") == "pc-i440fx-10.0" and saved_config.text(
        "runningcpu"
    ).startswith("qemu64,")
    await world.wake()
    world.assert_sound()
    assert world.text == TEXT and world.qemu is not None and world.qemu.config.lock is None
    assert qemu_starts == [
        {"machine": "pc-i440fx-10.0", "cpu": saved_config.text("runningcpu"), "incoming": True}
    ]  # fmt: skip
    assert world.qemu.commands.index("migrate-incoming") < world.qemu.commands.index("cont")


@dataclass
class Moment:
    """A copy of a node's state, as it would be if the daemon died at that moment."""

    at: Path
    text: str
    qemu: Qemu | None
    when: str


@pytest.mark.parametrize("dies", ["power", "daemon"])
@pytest.mark.parametrize("step", ["suspend", "wake"])
async def test_the_guest_is_consistent_after_a_power_cut_or_crash_at_any_step(
    tmp_path: Path, step: str, dies: str
) -> None:
    world = await (running if step == "suspend" else hibernated_world)(tmp_path / "world")
    moments: list[Moment] = []

    def copy_state(when: str) -> None:
        at, qemu = tmp_path / f"copy{len(moments)}", world.qemu
        shutil.copytree(world.root, at)
        moments.append(Moment(at, world.text, _copy(qemu) if dies == "daemon" else None, when))

    with pytest.MonkeyPatch.context() as patch:
        around(patch, WRITES, copy_state)
        await getattr(world, step)()
    world.assert_sound()
    assert len(moments) >= 20
    ends = set()
    for moment in moments:
        restarted = await World(moment.at).setup(moment.text, moment.qemu)
        try:
            await restarted.next_daemon()
            restarted.assert_sound()
            if restarted.qemu is None and restarted.config.lock == "suspended":
                ends.add("on disk")
                await restarted.wake()
            elif restarted.qemu is None:
                ends.add("off")
                assert dies == "power"
            else:
                ends.add("runs")
            restarted.assert_sound()
            assert restarted.text == TEXT
        except Exception as error:
            raise AssertionError(f"{moment.when} ({moment.at.name}): {error!r}") from error
    assert ends == {"on disk", "off" if dies == "power" else "runs"}


@pytest.mark.parametrize("step", ["suspend", "wake"])
async def test_a_write_that_takes_effect_after_the_daemon_has_died_decides(tmp_path: Path, step: str) -> None:
    """The daemon sends a write to the store and dies.

    The restarted daemon attaches to the guest before this write takes effect.
    """
    world = await (running if step == "suspend" else hibernated_world)(tmp_path / "world")
    sent: list[tuple[Path, str, Qemu | None]] = []
    late_writes: list[str] = []

    def copy_state(when: str) -> None:
        if when == "before transact":
            at = tmp_path / f"copy{len(sent)}"
            shutil.copytree(world.root, at)
            sent.append((at, world.text, _copy(world.qemu)))
        elif when == "after transact":
            late_writes.append(world.text)

    with pytest.MonkeyPatch.context() as patch:
        around(patch, [(MemoryStore, "transact")], copy_state)
        await getattr(world, step)()
    assert len(sent) == len(late_writes) >= 1 and late_writes[-1] != sent[0][1]
    for (at, before, qemu), after in zip(sent, late_writes, strict=True):
        restarted = await World(at).setup(before, qemu)
        await restarted.node.hibernator.resume_left_paused(restarted.node.manager.all_running())
        runs = restarted.qemu is not None and restarted.qemu.status == "running"
        assert not (runs and "lock: suspended" in before + after), "beside memory that a start goes on from"
        await restarted.store.write(CONF, after)
        await restarted.next_daemon()
        restarted.assert_sound()


def _copy(qemu: Qemu | None) -> Qemu | None:
    """Returns a copy of the fake QEMU for the next daemon. A running migration continues in the copy."""
    if qemu is None:
        return None
    duplicate = Qemu(qemu.config, status=qemu.status)
    duplicate.record, duplicate.migration = qemu.record, qemu.migration
    duplicate.capabilities = copy.copy(qemu.capabilities)
    return duplicate


@pytest.mark.parametrize(
    "error",
    [QmpError("refused"), QmpLost("gone"), StorageError("no room"), Conflict("changed"),
     OutcomeUnknown("lost"), asyncio.CancelledError()],
    ids=lambda e: type(e).__name__,
)  # fmt: skip
@pytest.mark.parametrize("step", ["suspend", "wake"])
async def test_the_guest_is_consistent_after_any_single_failure(
    tmp_path: Path, step: str, error: BaseException
) -> None:
    failing_step, ended = 0, False
    while not ended:
        world, count = (
            await (running if step == "suspend" else hibernated_world)(tmp_path / f"{failing_step}"),
            0,
        )

        def fails(when: str, at: int = failing_step, world: World = world) -> None:
            nonlocal count
            count += 1
            if count == at + 1:
                if isinstance(error, QmpLost) and world.qemu is not None:
                    world.qemu.closed.set()
                    world.qemu.ended.set()
                raise error

        with pytest.MonkeyPatch.context() as patch:
            around(patch, WRITES, fails)
            with contextlib.suppress(KvorumError, asyncio.CancelledError):
                await getattr(world, step)()
            ended = count <= failing_step
        await world.next_daemon()
        try:
            world.assert_sound()
        except AssertionError as wrong:
            raise AssertionError(f"the {failing_step + 1}th: {wrong}") from wrong
        failing_step += 1
    assert failing_step >= 20


async def test_without_quorum_at_the_commit_the_guest_stays_paused_until_the_outcome_is_known(
    tmp_path: Path,
) -> None:
    world = await running(tmp_path)
    none = NoQuorum("cluster not ready - no quorum?")
    world.node.store.failures = [None, OutcomeUnknown("lost"), none, none]
    with pytest.raises(OutcomeUnknown):
        await world.suspend()
    assert world.qemu is not None and world.qemu.status != "running"
    assert (
        "can't clean up after the interrupted suspend" in world.log.text and "every minute" in world.log.text
    )
    await world.next_daemon()
    world.assert_sound()
    assert world.qemu is not None and world.text == TEXT


async def test_a_full_storage_under_the_memory_leaves_the_guest_running(tmp_path: Path) -> None:
    qemu = Qemu(VmConfig.parse(100, TEXT), ends="failed")
    world = await World(tmp_path).setup(qemu=qemu)
    with pytest.raises(GuestError, match="the memory could not be saved: QEMU says: No space left"):
        await world.suspend()
    world.assert_sound()
    assert world.qemu is qemu and world.text == TEXT


@pytest.fixture
def whole_disks(monkeypatch: pytest.MonkeyPatch) -> None:
    """The fake QEMU needs no image, so a failed start would report a missing disk."""
    monkeypatch.setattr(disk_faults, "_fault", AsyncMock(return_value=""))


@pytest.mark.usefixtures("whole_disks")
async def test_memory_that_cant_be_loaded_stays_and_the_guest_stays_off(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = await hibernated_world(tmp_path)

    async def start(starter: QemuStarter, config: VmConfig, **options: Any) -> Qemu:
        return Qemu(config, status="inmigrate", ends="failed")

    with monkeypatch.context() as patch:
        patch.setattr(QemuStarter, "start", start)
        with pytest.raises(GuestError, match="the memory could not be loaded"):
            await world.wake()
    world.assert_sound()
    assert world.qemu is None and world.config.lock == "suspended"
    await world.wake()
    world.assert_sound()


@pytest.mark.usefixtures("whole_disks")
async def test_missing_memory_is_reported_with_the_remedy(tmp_path: Path) -> None:
    world = await hibernated_world(tmp_path)
    for path in world.images.iterdir():
        path.unlink()
    with pytest.raises(GuestError, match=r"does not exist.*'qm unlock 100' to discard the memory"):
        await world.wake()
    await world.node.hibernator.forget(100, "root@pam")
    world.assert_sound()
    assert world.text == TEXT


async def test_a_hibernated_guest_is_locked_and_unlock_discards_its_memory(tmp_path: Path) -> None:
    world = await hibernated_world(tmp_path)
    with pytest.raises(GuestLocked, match=r"VM is locked \(suspended\)"):
        await world.node.snapshots.take(100, "one", who="root@pam", log=world.log)
    with pytest.raises(GuestLocked, match=r"VM is locked \(suspended\)"):
        await world.suspend()
    await world.node.hibernator.forget(100, "root@pam")
    world.assert_sound()
    assert world.text == TEXT


async def test_a_guest_that_was_resumed_anyway_counts_as_running(tmp_path: Path) -> None:
    world = await hibernated_world(tmp_path)
    world.manager.adopt(Qemu(world.config))  # type: ignore[arg-type]
    await world.next_daemon()
    world.assert_sound()
    assert world.text == TEXT and world.qemu is not None


async def test_an_unknown_storage_is_reported_before_anything_happens(tmp_path: Path) -> None:
    world = await running(tmp_path)
    with pytest.raises(StorageError, match="elsewhere"):
        await world.node.hibernator.suspend(100, storage="elsewhere", who="root@pam", log=world.log)
    world.assert_sound()
    assert world.qemu is not None and all(each.startswith("query-") for each in world.qemu.commands)
