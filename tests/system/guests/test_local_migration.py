"""Tests migrating a real QEMU between two nodes in one process.

``test_interrupted_migration`` covers failures of these nodes.
"""

from __future__ import annotations

import asyncio
import re
import subprocess
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any

import guests_world
import pytest
from driven_clock import hurry
from guests_world import World
from migrating_guest import assert_at_target, assert_still_at_source, begin, create
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.guest_errors import AgentAbsent, GuestError, MigrationFailed
from kvorum.core.ids import VolumeId
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.migration import network
from kvorum.guests.operations.snapshots import quiesce
from kvorum.guests.qemu import block_nodes
from kvorum.guests.qemu.qmp import Monitor

pytestmark = needs_qemu


@pytest.fixture
async def world(tmp_path: Path) -> AsyncIterator[World]:
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


async def test_a_running_guest_on_a_shared_storage_moves(world: World) -> None:
    await begin(world)
    await world.migration().run()
    await assert_at_target(world)
    assert any("downtime" in line for line in world.log.lines)
    assert not world.log.warnings


class Agent:
    """A guest's agent, as one node reaches it."""

    def __init__(self) -> None:
        self.absent = False
        self.thawed = asyncio.Event()

    async def execute(self, command: str, *, deadline_s: float) -> None:
        if self.absent:
            raise AgentAbsent("QEMU guest agent is not running")
        if command == "guest-fsfreeze-thaw":
            self.thawed.set()


async def begin_frozen(world: World, monkeypatch: pytest.MonkeyPatch) -> tuple[Agent, Agent]:
    """Starts a guest whose thaw fails. Returns its agent on the source (absent) and on the target."""
    at_source, at_target = Agent(), Agent()
    monkeypatch.setattr(world.nodes["n1"].manager, "agent", lambda vmid: at_source)
    monkeypatch.setattr(world.nodes["n2"].manager, "agent", lambda vmid: at_target)
    await begin(world, extra="agent: 1\n")
    manager = world.nodes["n1"].manager
    before = set(quiesce._retry_tasks)
    async with quiesce.Quiesce(manager, manager.require_running(100), guests_world.Lines()) as frozen:
        await frozen.freeze()
        at_source.absent = True
    (retry_task,) = quiesce._retry_tasks - before
    retry_task.cancel()  # the migration begins before the next retry
    return at_source, at_target


async def test_a_pending_thaw_is_done_before_the_guest_leaves(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    at_source, _ = await begin_frozen(world, monkeypatch)
    at_source.absent = False
    await world.migration().run()
    await assert_at_target(world)
    assert at_source.thawed.is_set() and not world.log.warnings
    assert not world.nodes["n2"].manager.require_running(100).record.needs_thaw


@pytest.mark.parametrize("paused", [False, True])
async def test_the_target_takes_over_a_pending_thaw_that_the_source_cannot_do(
    world: World, monkeypatch: pytest.MonkeyPatch, paused: bool
) -> None:
    _, at_target = await begin_frozen(world, monkeypatch)
    hurry()
    at_target.absent = True
    if paused:
        await world.nodes["n1"].manager.suspend(100)
    await world.migration().run()
    manager = world.nodes["n2"].manager
    record = manager.starter.files.read(100)
    assert record is not None and record.needs_thaw, "a restarted daemon must know it too"
    assert any("may still be frozen" in warning for warning in world.log.warnings)
    assert await manager.require_running(100).refresh() == ("paused" if paused else "running")
    at_target.absent = False
    await manager.resume(100)
    await asyncio.wait_for(at_target.thawed.wait(), 10)
    assert not manager.require_running(100).record.needs_thaw


async def test_a_guest_that_comes_back_at_once_waits_for_the_end_of_its_old_process(world: World) -> None:
    await begin(world)
    old = world.nodes["n1"].manager.require_running(100)
    await world.migration().run()
    await world.migration(source="n2", target="n1").run()
    assert old.process.ended.is_set()
    assert await world.nodes["n1"].manager.require_running(100).refresh() == "running"


@pytest.mark.parametrize("runs", [True, False])
async def test_a_file_written_by_hand_arrives_with_all_its_bytes(world: World, runs: bool) -> None:
    await create(world, "local")
    path = "nodes/n1/qemu-server/100.conf"
    file = world.shared.read(path)
    assert file is not None
    odd_data = b"\xef\xbb\xbf#B\xfcro\r\nonbot: 1\r\nort: K\xf6ln\r\n" + file.data.replace(b"\n", b" \r\n")
    await world.shared.write(path, odd_data)
    if runs:
        await world.nodes["n1"].manager.start(100)
    await world.migration(with_local_disks=True).run()
    moved = world.shared.read("nodes/n2/qemu-server/100.conf")
    assert moved is not None
    assert [line for line in moved.data.split(b"\n") if b"scsi0" not in line] == [
        line for line in odd_data.split(b"\n") if b"scsi0" not in line
    ]
    assert VmConfig.parse(100, moved.text).disks.keys() == {"scsi0"}


@pytest.mark.parametrize("secure", [True, False])
async def test_memory_is_sent_over_tls_unless_that_is_disabled(world: World, secure: bool) -> None:
    await begin(world)
    await world.migration(secure=secure).run()
    await assert_at_target(world)
    guest = world.nodes["n2"].manager.running(100)
    assert guest is not None
    parameters = await guest.monitor.execute("query-migrate-parameters")
    assert bool(parameters.get("tls-creds")) == secure


async def test_memory_and_disks_go_to_the_targets_address_in_the_requested_network(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The target reports 127.9.0.7 as its address. This works because loopback has all of 127.0.0.0/8."""
    monkeypatch.setattr(network, "own_addresses", lambda: ["127.0.0.1", "127.9.0.7"])
    execute, commands = Monitor.execute, list[str]()

    async def recording_execute(self: Monitor, command: str, arguments: Any = None, **more: Any) -> Any:
        if command in ("migrate", "blockdev-add"):
            commands.append(str(arguments))
        return await execute(self, command, arguments, **more)

    monkeypatch.setattr(Monitor, "execute", recording_execute)
    await begin(world, "local")
    await world.migration(with_local_disks=True, network="127.9.0.0/16").run()
    await assert_at_target(world)
    assert any("'tcp:127.9.0.7:" in entry for entry in commands)
    assert any("'driver': 'nbd'" in entry and "127.9.0.7" in entry for entry in commands)
    assert "memory and disks are sent to 127.9.0.7, in the network 127.9.0.0/16" in world.log.lines


async def test_a_target_without_an_address_in_the_network_is_refused(world: World) -> None:
    await begin(world)
    with pytest.raises(MigrationFailed, match=r"'n2' has no address in the migration network 203\.0"):
        await world.migration(network="203.0.113.0/24").run()
    assert_still_at_source(world)


async def test_a_running_guest_takes_its_local_disk_along(world: World) -> None:
    await begin(world, "local")
    old = world.root / "local/images/100/vm-100-disk-0.qcow2"
    assert old.exists()
    await world.migration(with_local_disks=True).run()
    await assert_at_target(world)
    assert not old.exists()
    assert (world.root / "local/images/100/vm-100-disk-1.qcow2").exists()
    assert "vm-100-disk-1.qcow2" in world.shared.read("nodes/n2/qemu-server/100.conf").text


async def test_a_disk_that_is_added_before_the_migration_holds_the_guest_goes_along(world: World) -> None:
    await create(world)
    migration, node = world.migration(), world.nodes["n1"]
    added = await node.storages.get("local").allocate(100, 8 << 20, "qcow2")
    await node.manager.registry.edit(100, {"scsi1": f"{added},size=8M"}, who="root@pam")
    await migration.run()
    assert world.nodes["n2"].manager.registry.config(100).disks["scsi1"].volume != added


async def test_the_target_storage_for_local_disks_leaves_shared_disks_where_they_are(world: World) -> None:
    await create(world)
    before = world.nodes["n1"].manager.registry.config(100).disks
    await world.migration(storages={"*": "local"}).run()
    assert world.nodes["n2"].manager.registry.config(100).disks == before


async def test_local_disks_are_not_copied_unasked(world: World) -> None:
    await begin(world, "local")
    with pytest.raises(MigrationFailed, match="with-local-disks"):
        await world.migration().run()
    assert_still_at_source(world)


async def test_a_stopped_guest_moves_with_its_disk(world: World) -> None:
    await create(world, "local")
    await world.migration(with_local_disks=True).run()
    assert world.shared.read("nodes/n2/qemu-server/100.conf") is not None
    assert world.nodes["n2"].manager.running(100) is None
    assert [p.name for p in (world.root / "local/images/100").iterdir()] == ["vm-100-disk-1.qcow2"]


@pytest.mark.parametrize("format", ["qcow2", "raw"])
@pytest.mark.parametrize("start", [create, begin])
@pytest.mark.parametrize("storage", ["local", "shared"])
async def test_an_unused_local_volume_is_migrated_too(
    world: World, start: Callable[..., Awaitable[None]], storage: str, format: str
) -> None:
    local = world.nodes["n1"].storages.get("local")
    spare = await local.allocate(100, 8 << 20, format)
    _io(local.path(spare), format, "write -P 7 1M 1M")
    await start(world, storage, f"unused0: {spare}\n")
    await world.migration(with_local_disks=True).run()
    file = world.shared.read("nodes/n2/qemu-server/100.conf")
    assert file is not None
    (moved_volume,) = (disk.volume for disk in VmConfig.parse(100, file.text).unused.values())
    assert moved_volume is not None and moved_volume != spare
    guest = world.nodes["n2"].manager.running(100)
    if start is begin:
        assert guest is not None
        await assert_at_target(world)
        assert "drive-unused0" not in await block_nodes.query_nodes(guest.monitor)
    _io(local.path(moved_volume), format, "read -P 7 1M 1M")
    assert not local.path(spare).exists()


async def test_unused_volumes_count_as_local_disks_and_migrate_only_on_request(world: World) -> None:
    spare = await world.nodes["n1"].storages.get("local").allocate(100, 8 << 20, "qcow2")
    await begin(world, extra=f"unused0: {spare}\n")
    with pytest.raises(MigrationFailed, match=f"local disks .{spare}.*--with-local-disks"):
        await world.migration().run()
    assert_still_at_source(world)


async def test_a_template_with_linked_clones_does_not_migrate_but_one_without_does(world: World) -> None:
    await create(world, "local")
    node = world.nodes["n1"]
    await node.templates.make(100, who="root@pam", log=world.log)
    await node.clones.make(CloneOptions(100, 101), who="root@pam", log=world.log)
    message = (
        "can't migrate template VM 100: its disk 'local:100/base-100-disk-0.qcow2' is only on this node, "
        "and these linked clones need it: 'local:100/base-100-disk-0.qcow2/101/vm-101-disk-0.qcow2'"
    )
    with pytest.raises(MigrationFailed, match=re.escape(message)):
        await world.migration().run()
    assert world.peers.calls == []
    await node.manager.registry.remove(101, "root@pam")
    await node.storages.volumes.remove(
        VolumeId("local", "100/base-100-disk-0.qcow2/101/vm-101-disk-0.qcow2"), ANYTHING
    )
    await world.migration().run()
    file = world.shared.read("nodes/n2/qemu-server/100.conf")
    assert file is not None and "template: 1" in file.text and "lock" not in file.text
    (base,) = (disk.volume for disk in VmConfig.parse(100, file.text).disks.values())
    assert base is not None and "base-100-disk" in base.name
    path = node.storages.get("local").path(base)
    assert path.stat().st_mode & 0o777 == 0o444
    assert [p.name for p in path.parent.iterdir()] == [path.name]
    await world.nodes["n2"].clones.make(CloneOptions(100, 102), who="root@pam", log=world.log)


async def test_a_template_on_a_shared_storage_migrates_and_its_clones_stay_linked(world: World) -> None:
    await create(world, "shared")
    node = world.nodes["n1"]
    await node.templates.make(100, who="root@pam", log=world.log)
    await node.clones.make(CloneOptions(100, 101), who="root@pam", log=world.log)
    await world.migration().run()
    assert world.shared.read("nodes/n2/qemu-server/100.conf") is not None
    await node.manager.start(101)


async def test_a_missing_storage_is_reported_before_the_target_is_asked(world: World) -> None:
    await begin(world)
    text = world.shared.read("storage.cfg").text
    await world.shared.write("storage.cfg", text.replace("shared 1", "shared 1\n\tnodes n1"))
    with pytest.raises(MigrationFailed, match="not available on node 'n2'"):
        await world.migration().run()
    assert_still_at_source(world)
    assert world.peers.calls == []


async def test_a_missing_bridge_is_reported_and_nothing_is_left_at_the_target(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await begin(world, extra="net0: virtio=BC:24:11:00:00:01,bridge=vmbr9\n")
    monkeypatch.setattr(world.nodes["n2"].manager.starter.resources, "bridges", frozenset)
    with pytest.raises(MigrationFailed, match="bridge 'vmbr9' does not exist on node 'n2'"):
        await world.migration().run()
    assert_still_at_source(world)
    assert world.peers.calls == ["prepare", "abort"]


def _io(path: Path, format: str, command: str) -> None:
    flags = ["-r", "-U"] if command.startswith("read") else []
    done = subprocess.run(
        ["qemu-io", *flags, "-f", format, "-c", command, path], check=True, capture_output=True, text=True
    )
    assert "verification failed" not in done.stdout, done.stdout


async def test_a_guest_that_qemu_cannot_migrate_is_refused_before_the_target_is_prepared(
    world: World,
) -> None:
    """QEMU can't migrate an NVMe controller. Unlike ``clipboard=vnc``, this is so in QEMU 7.2 to 10."""
    await begin(world, "local")
    monitor = world.nodes["n1"].manager.require_running(100).monitor
    await monitor.execute("device_add", {"driver": "nvme", "id": "blocker", "serial": "1"})
    with pytest.raises(GuestError) as refusal:
        await world.migration(with_local_disks=True).run()
    assert not world.log.lines
    assert re.search(r"while it runs: QEMU does not allow it \(.*nvme.*\); ", str(refusal.value))
    assert_still_at_source(world)


async def test_the_refusal_for_a_shared_clipboard_names_the_setting(world: World) -> None:
    await create(world)
    manager = world.nodes["n1"].manager
    await manager.registry.edit(100, {"vga": "std,clipboard=vnc"}, who="root@pam")
    await manager.start(100)
    if not (await manager.require_running(100).monitor.execute("query-migrate")).get("blocked-reasons"):
        pytest.skip("this QEMU can migrate the clipboard")
    with pytest.raises(MigrationFailed, match="remove 'clipboard=vnc' from 'vga' and restart the VM"):
        await world.migration().run()
    assert_still_at_source(world)
