"""Tests that snapshots of a running guest are consistent, and that the guest survives any failure.

QEMU is a fake (``fake_qemu``), so that it can refuse each command. The images are files.
"""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path
from typing import Any

import msgspec
import pytest
from driven_clock import hurry
from fake_qemu import Qemu
from guests_world import Lines, MemoryStore, Node
from permits import ANYTHING
from typical_guest import qemu_img

from kvorum.core.errors import Conflict
from kvorum.core.guest_errors import AgentAbsent, GuestError, QmpError, QmpLost
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.gate import Operation
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.snapshots import memory, quiesce
from kvorum.guests.operations.snapshots.quiesce import resume_if_left_paused
from kvorum.guests.qemu.runtime import RunRecord
from kvorum.storage import StorageError
from kvorum.storage.kinds.directory import copied_snapshots
from kvorum.storage.kinds.directory import storage as directory
from kvorum.storage.kinds.directory.storage import DirectoryStorage
from kvorum.storage.model import Capabilities, SnapshotBy

CONF = "nodes/n1/qemu-server/100.conf"
FACTS: Any = None
IMAGES = {"vm-100-disk-0.qcow2", "vm-100-disk-1.qcow2"}


class Agent:
    """The guest's agent."""

    def __init__(self, absent: bool = False) -> None:
        self.absent = absent
        self.agent_commands: list[str] = []

    async def execute(self, command: str, arguments: object = None, *, deadline_s: float = 10.0) -> object:
        if self.absent:
            raise AgentAbsent("QEMU guest agent is not running")
        self.agent_commands.append(command)
        return 1


class World:
    """A node with one running guest that has two disks."""

    def __init__(self, root: Path, *, ends: str = "completed", settings: str = "") -> None:
        self.root = root
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)
        self.text = (
            f"{settings}memory: 64\nscsi0: local:100/vm-100-disk-0.qcow2,size=1M\n"
            "scsi1: local:100/vm-100-disk-1.qcow2,size=1M\n"
        )
        self.qemu = Qemu(VmConfig.parse(100, self.text), ends=ends)
        self.manager = self.node.manager
        self.log = Lines()

    async def setup(self) -> None:
        await self.store.write("storage.cfg", f"dir: local\n\tpath {self.root}/vz\n\tcontent images\n")
        await self.store.write(CONF, self.text)
        (folder := self.root / "vz/images/100").mkdir(parents=True)
        for name in IMAGES:
            await qemu_img("create", "-f", "qcow2", folder / name, "1M")
        self.manager.starter.files.prepare()
        self.manager._running[100] = self.qemu  # type: ignore[assignment]

    @property
    def config(self) -> VmConfig:
        file = self.store.read(CONF)
        assert file is not None
        return VmConfig.parse(100, file.text)

    async def take(self, with_memory: bool = True) -> None:
        await self.node.snapshots.take(100, "one", with_memory=with_memory, who="root@pam", log=self.log)

    def volumes(self) -> set[str]:
        return {path.name for path in (self.root / "vz/images/100").glob("*")} - IMAGES

    def assert_sound(self) -> None:
        """Checks that the guest runs, and that its snapshot is either complete or absent."""
        assert self.qemu.status == "running" or self.qemu.closed.is_set()
        assert not self.qemu.record.needs_resume and not self.qemu.record.needs_thaw
        assert not self.qemu.capabilities.get("mapped-ram") or self.qemu.closed.is_set()
        assert self.config.lock is None
        snapshots = tree.snapshots(self.config)
        assert {frozenset(names) for names in self.qemu.snapshots.values()} == {frozenset(snapshots)}
        referenced = {v.name.rpartition("/")[2] for v in own_volumes(self.config) if "state" in v.name}
        assert self.volumes() == referenced
        assert not list(self.node.paths.state.glob("unfinished/*"))


@pytest.fixture
async def world(tmp_path: Path) -> World:
    new_world = World(tmp_path)
    await new_world.setup()
    return new_world


async def test_memory_and_disks_are_of_one_instant_and_the_guest_keeps_running(world: World) -> None:
    await world.take()
    world.assert_sound()
    assert [c for c in world.qemu.commands_while_paused if not c.startswith("query")] == [
        "transaction", "migrate-continue", "migrate-set-capabilities", "cont",
    ]  # fmt: skip
    snapshot = tree.snapshot(world.config, "one")
    assert snapshot.memory == VolumeId("local", "100/vm-100-state-one.raw")
    assert snapshot.settings["runningmachine"] == "pc-i440fx-10.0"
    assert snapshot.settings["runningcpu"].startswith("qemu64,")
    assert "memory saved in" in world.log.text


async def test_the_memory_of_a_guest_from_an_encrypted_migration_can_be_saved(world: World) -> None:
    world.qemu.tls_creds = "tls-incoming"
    await world.take()
    world.assert_sound()
    assert any("state" in name for name in world.volumes())


async def test_a_disk_only_snapshot_is_one_transaction_without_a_pause(world: World) -> None:
    await world.take(with_memory=False)
    world.assert_sound()
    assert world.qemu.commands.count("transaction") == 1 and world.qemu.commands_while_paused == []
    assert tree.snapshot(world.config, "one").memory is None


async def test_a_storage_with_its_own_snapshots_pauses_the_guest(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    states: list[str] = []

    async def snapshot(kind: DirectoryStorage, volume: VolumeId, name: str) -> None:
        states.append(world.qemu.status)
        world.qemu.snapshots["drive-scsi" + volume.name[-7]].add(name)

    capabilities = Capabilities(
        shared=False, formats=("qcow2",), snapshots=frozenset({"qcow2"}), snapshots_by=SnapshotBy.STORAGE
    )
    monkeypatch.setattr(directory.DirectoryStorage, "capabilities", capabilities)
    monkeypatch.setattr(directory.DirectoryStorage, "snapshot", snapshot)
    await world.take(with_memory=False)
    world.assert_sound()
    assert states == ["paused", "paused"] and "transaction" not in world.qemu.commands


async def test_the_state_of_a_tpm_is_copied_while_the_guest_is_paused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = World(tmp_path, settings="tpmstate0: local:100/vm-100-disk-2.raw,size=4M,version=v2.0\n")
    await world.setup()
    state = tmp_path / "vz/images/100/vm-100-disk-2.raw"
    state.write_bytes(b"then")
    statuses: list[str] = []
    take = copied_snapshots.take

    def copied(path: Path, name: str) -> None:
        statuses.append(world.qemu.status)
        take(path, name)

    monkeypatch.setattr(copied_snapshots, "take", copied)
    await world.take(with_memory=False)
    assert statuses == ["paused"] and world.qemu.status == "running"
    state.write_bytes(b"now, and longer")
    local, volume = world.node.storages.get("local"), VolumeId("local", "100/vm-100-disk-2.raw")
    await local.rollback(volume, "one", ANYTHING)
    assert state.read_bytes() == b"then"


async def steps(tmp_path: Path, with_memory: bool) -> int:
    """Returns the number of commands that one snapshot sends to QEMU."""
    world = World(tmp_path / "count")
    await world.setup()
    await world.take(with_memory)
    return len(world.qemu.commands)


@pytest.mark.parametrize("error", [QmpError("refused"), None, QmpLost("gone")], ids=str)
@pytest.mark.parametrize("with_memory", [True, False], ids=["memory", "disks"])
async def test_whatever_qemu_refuses_the_guest_keeps_running_and_nothing_is_left(
    tmp_path: Path, with_memory: bool, error: Exception | None
) -> None:
    """Each command to QEMU fails in turn. If ``error`` is ``None``, the task is cancelled there instead."""
    for step in range(await steps(tmp_path, with_memory)):
        world, count = World(tmp_path / f"{step}"), 0
        await world.setup()
        task = asyncio.create_task(world.take(with_memory))

        def fails(
            command: str, at: int = step, task: asyncio.Task[None] = task, world: World = world
        ) -> None:
            nonlocal count
            count += 1
            if count != at + 1:
                return
            if error is None:
                task.cancel()
                return
            if isinstance(error, QmpLost):
                world.qemu.closed.set()
                world.qemu.ended.set()
            raise error

        world.qemu.fails = fails
        with pytest.MonkeyPatch.context() as patch:
            if isinstance(error, QmpLost):  # without QEMU, the storage deletes the snapshots
                _storage_deletes(patch, world.qemu)
            with contextlib.suppress(GuestError, asyncio.CancelledError):
                await task
            await world.node.snapshots.finisher.finish(None)
            await world.node.unfinished.recover_interrupted()
        world.assert_sound()


def _storage_deletes(patch: pytest.MonkeyPatch, qemu: Qemu) -> None:
    async def delete_snapshot(kind: DirectoryStorage, volume: VolumeId, name: str) -> bool:
        qemu.snapshots["drive-scsi" + volume.name[-7]].discard(name)
        return True

    patch.setattr(directory.DirectoryStorage, "_delete_snapshot", delete_snapshot)


async def test_a_full_storage_under_the_memory_leaves_the_guest_running(tmp_path: Path) -> None:
    world = World(tmp_path, ends="failed")
    await world.setup()
    with pytest.raises(GuestError, match="the memory could not be saved: QEMU says: No space left"):
        await world.take()
    world.assert_sound()
    assert not tree.snapshots(world.config)


async def test_a_write_that_the_store_refuses_undoes_everything(tmp_path: Path) -> None:
    for refused in range(2):
        world = World(tmp_path / str(refused))
        await world.setup()
        world.node.store.failures = [*[None] * refused, Conflict("changed meanwhile")]
        with pytest.raises(Conflict):
            await world.take()
        world.assert_sound()
        assert not tree.snapshots(world.config)


async def test_a_paused_guest_stays_paused(world: World) -> None:
    world.qemu.status = "paused"
    await world.take(with_memory=False)
    assert world.qemu.status == "paused" and "cont" not in world.qemu.commands


async def test_the_next_daemon_resumes_a_guest_that_a_killed_one_paused(world: World) -> None:
    reached = asyncio.Event()
    real = world.qemu.execute

    async def stuck(command: str, *arguments: Any, **options: Any) -> Any:
        if command == "transaction":
            reached.set()
            await asyncio.Event().wait()
        return await real(command, *arguments, **options)

    world.qemu.execute = stuck  # type: ignore[method-assign]
    task = asyncio.create_task(world.take())
    await reached.wait()
    assert world.qemu.status == "paused" and world.config.lock == "snapshot"
    files = world.manager.starter.files
    record = files.path(100, "json").read_bytes()
    assert b'"standing":true' in record
    world.qemu.execute = real  # type: ignore[method-assign]

    restarted = Node("n1", world.root / "node", world.store, FACTS)
    restarted.manager._running[100] = world.qemu  # type: ignore[assignment]
    await resume_if_left_paused(restarted.manager, world.qemu)  # type: ignore[arg-type]
    assert world.qemu.status == "running" and world.qemu.migration == "cancelled"
    await restarted.snapshots.finisher.finish(None)
    await restarted.unfinished.recover_interrupted()
    world.assert_sound()
    assert not tree.snapshots(world.config)
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


@pytest.mark.parametrize("absent", [False, True])
async def test_file_systems_are_frozen_if_there_is_an_agent_and_no_memory_is_saved(
    tmp_path: Path, absent: bool
) -> None:
    for with_memory in (False, True):
        world = World(tmp_path / str(with_memory), settings="agent: 1\n")
        await world.setup()
        agent = Agent(absent)
        world.manager._agents[100] = agent  # type: ignore[assignment]
        await world.take(with_memory)
        world.assert_sound()
        frozen = [] if absent or with_memory else ["guest-fsfreeze-freeze", "guest-fsfreeze-thaw"]
        assert agent.agent_commands == frozen
        if absent and not with_memory:
            assert "file systems are not frozen: QEMU guest agent is not running" in world.log.text


async def test_an_agent_that_may_not_freeze_is_not_asked(tmp_path: Path) -> None:
    world = World(tmp_path, settings="agent: 1,guest-fsfreeze=0\n")
    await world.setup()
    world.manager._agents[100] = agent = Agent()  # type: ignore[assignment]
    await world.take(with_memory=False)
    assert agent.agent_commands == []


async def test_a_frozen_guest_thaws_when_its_snapshot_fails(tmp_path: Path) -> None:
    world = World(tmp_path, settings="agent: 1\n")
    await world.setup()
    world.manager._agents[100] = agent = Agent()  # type: ignore[assignment]

    def full(command: str) -> None:
        if command == "transaction":
            raise QmpError("No space left on device")

    world.qemu.fails = full
    with pytest.raises(QmpError, match="No space left"):
        await world.take(with_memory=False)
    assert agent.agent_commands == ["guest-fsfreeze-freeze", "guest-fsfreeze-thaw"]
    world.assert_sound()


async def test_a_running_guests_snapshot_is_deleted_by_its_qemu_together_with_its_memory(
    world: World,
) -> None:
    await world.take()
    await world.node.snapshots.delete(100, "one", ANYTHING, who="root@pam", log=world.log)
    world.assert_sound()
    assert not tree.snapshots(world.config) and world.volumes() == set()


async def test_a_guest_that_writes_too_fast_is_stopped_after_some_passes(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(memory, "TICK_S", 0.001)
    real, passes = world.qemu.execute, 0

    async def busy(command: str, *arguments: Any, **options: Any) -> Any:
        nonlocal passes
        if command == "migrate":
            world.qemu._set_migration("active")
            return {}
        if command == "query-migrate" and world.qemu.migration == "active":
            passes += 1
            ram = {"total": 1 << 20, "remaining": 1 << 19, "transferred": passes, "dirty-sync-count": passes}
            return {"status": "active", "ram": ram}
        answer = await real(command, *arguments, **options)
        if command == "stop":
            world.qemu._set_migration("pre-switchover")
        return answer

    world.qemu.execute = busy  # type: ignore[method-assign]
    await world.take()
    world.assert_sound()
    assert passes == memory.MAX_PASSES + 1
    assert "is paused until its memory is saved" in world.log.text


async def test_a_failure_to_create_the_state_volume_is_reported_and_never_pauses_the_guest(
    tmp_path: Path,
) -> None:
    world = World(tmp_path, settings="vmstatestorage: elsewhere\n")
    await world.setup()
    with pytest.raises(StorageError, match="elsewhere"):
        await world.take()
    assert world.qemu.commands_while_paused == []
    world.assert_sound()


async def test_retrying_a_thaw_does_not_resume_a_guest_that_the_user_pauses(tmp_path: Path) -> None:
    hurry()
    world = World(tmp_path, settings="agent: 1\n")
    await world.setup()
    world.manager._agents[100] = agent = Agent()  # type: ignore[assignment]

    def agent_dies(command: str) -> None:
        agent.absent = agent.absent or command == "transaction"

    world.qemu.fails = agent_dies
    before = set(quiesce._retry_tasks)
    await world.take(with_memory=False)
    (retry_task,) = quiesce._retry_tasks - before
    await world.manager.suspend(100)
    retries: asyncio.Queue[str] = asyncio.Queue()

    async def held(operation: Operation) -> None:
        retries.put_nowait(operation.purpose)

    world.node.points.prepare = held
    async with asyncio.timeout(10):
        for _ in range(2):  # the second retry begins after the first has ended
            await retries.get()
        assert world.qemu.status == "paused"
        agent.absent = False
        await world.manager.resume(100)
        await retry_task
    assert agent.agent_commands == ["guest-fsfreeze-freeze", "guest-fsfreeze-thaw"]
    world.assert_sound()


async def fail_to_thaw(root: Path) -> tuple[World, Agent]:
    """Takes a snapshot during which the agent dies, and ends the retries as the daemon's death would."""
    world = World(root, settings="agent: 1\n")
    await world.setup()
    world.manager._agents[100] = agent = Agent()  # type: ignore[assignment]

    def agent_dies(command: str) -> None:
        agent.absent = agent.absent or command == "transaction"

    world.qemu.fails = agent_dies
    before = set(quiesce._retry_tasks)
    await world.take(with_memory=False)
    (retry_task,) = quiesce._retry_tasks - before
    retry_task.cancel()
    await asyncio.gather(retry_task, return_exceptions=True)
    world.qemu.fails = lambda command: None
    return world, agent


def restart(world: World, agent: Agent) -> Node:
    """Returns a new daemon that knows the guest only from its stored run record."""
    node = Node("n1", world.root / "node", world.store, FACTS)
    world.qemu.record = msgspec.json.decode(
        node.manager.starter.files.path(100, "json").read_bytes(), type=RunRecord
    )
    node.manager._running[100] = world.qemu  # type: ignore[assignment]
    node.manager._agents[100] = agent  # type: ignore[assignment]
    return node


@pytest.mark.parametrize("clean_up", ["at the start", "with quorum"])
async def test_after_a_failed_thaw_the_next_daemon_leaves_a_paused_guest_paused_and_thaws_it_later(
    tmp_path: Path, clean_up: str
) -> None:
    world, agent = await fail_to_thaw(tmp_path)
    await world.manager.suspend(100)
    hurry()
    node, before = restart(world, agent), set(quiesce._retry_tasks)
    if clean_up == "with quorum":
        await node.hibernator.finisher.finish(None)
        assert world.qemu.status == "paused"
    await node.hibernator.resume_left_paused(node.manager.all_running())
    assert world.qemu.status == "paused"

    agent.absent = False
    async with asyncio.timeout(10):
        await node.manager.resume(100)
        await asyncio.gather(*quiesce._retry_tasks - before)
    assert agent.agent_commands == ["guest-fsfreeze-freeze", "guest-fsfreeze-thaw"]
    world.assert_sound()


@pytest.mark.parametrize("with_memory", [False, True])
async def test_a_later_snapshot_does_not_forget_a_failed_thaw(tmp_path: Path, with_memory: bool) -> None:
    world, agent = await fail_to_thaw(tmp_path)
    await world.node.snapshots.take(100, "two", with_memory=with_memory, who="root@pam", log=world.log)
    agent.absent = False
    node = restart(world, agent)
    await node.hibernator.resume_left_paused(node.manager.all_running())
    assert agent.agent_commands == ["guest-fsfreeze-freeze", "guest-fsfreeze-thaw"]
    world.assert_sound()


@pytest.mark.parametrize("has_agent", [False, True])
async def test_a_stored_record_makes_the_guest_resume_and_thaw(tmp_path: Path, has_agent: bool) -> None:
    world, agent = World(tmp_path, settings=f"agent: {has_agent:d}\n"), Agent()
    await world.setup()
    world.qemu.status = "paused"
    world.manager.starter.files.path(100, "json").write_text(
        '{"vmid":100,"pid":1,"started":1,"begun":1.5,"machine":"pc","accelerator":"tcg","version":"10.0.2",'
        '"standing":true,"needs_thaw":true,"leaving":["net0"]}'
    )
    node = restart(world, agent)
    stored = msgspec.json.encode(world.qemu.record)
    assert b'"begun":1.5' in stored and b'"standing":true' in stored  # older daemons read these keys
    await node.hibernator.resume_left_paused(node.manager.all_running())
    assert agent.agent_commands == (["guest-fsfreeze-thaw"] if has_agent else [])
    world.assert_sound()
