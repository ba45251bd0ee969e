"""Tests that a change of a guest is atomic and leaves nothing behind, wherever it is interrupted.

To simulate a crash, the node's files are copied at every write to the intent log, the store or an image. A
new daemon then starts on the copy.
"""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path
from typing import Any

import pytest
from method_world import CONF, World
from moments import around
from skips import needs_qemu

from kvorum.core import durable
from kvorum.core.errors import Conflict, OutcomeUnknown
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.core.intents import Intent
from kvorum.core.recovery import Recovery
from kvorum.guests.model.claims import guests_naming
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.methods import configuration, disks
from kvorum.guests.operations.volumes.unfinished import Note, VolumeOperation
from kvorum.storage import StorageError
from kvorum.storage.images import disk_files, operations
from kvorum.store import Membership

pytestmark = needs_qemu


async def after_crash(world: World, at: Path, text: str, config: str | None) -> World:
    """Returns the world that a restarted daemon finds after a crash.

    ``at`` is a copy of the node's files at the moment of the crash. ``text`` is the content of storage.cfg,
    and ``config`` is the guest's configuration.
    """
    restarted = World(at)
    await restarted.store.write("storage.cfg", text.replace(str(world.root), str(at)))
    if config is not None:
        await restarted.store.write(CONF, config)
    return restarted


CHANGES: dict[str, tuple[Any, dict[str, object]]] = {
    "create": (configuration.create, {"scsi0": "local:0.001", "scsi1": "local:0.001,format=qcow2"}),
    "create by import": (configuration.create, {"scsi0": "local:0,import-from=SOURCE"}),
    "import": (disks.import_disk, {"source": "SOURCE", "storage": "local"}),
    "add a disk": (configuration.update, {"scsi7": "local:0.001"}),
    "add a disk by a task": (configuration.update_task, {"scsi7": "local:0.001"}),
    "replace a disk": (configuration.update, {"scsi0": "local:0.002,format=qcow2"}),
    "drop an unused disk": (configuration.update, {"delete": "unused0"}),
    "drop a drive and its disk": (configuration.update_task, {"delete": "ide0", "force": "1"}),
    "destroy": (configuration.destroy, {}),
}


async def prepare_change(tmp_path: Path, change: str) -> tuple[World, Any, dict[str, object]]:
    """Returns a world that is prepared for ``change``, with the method and the parameters to call."""
    world = World(tmp_path / "world")
    await world.setup()
    source = tmp_path / "source.raw"
    source.write_bytes(bytes(1 << 20))
    method, values = CHANGES[change]
    if method is not configuration.create:
        await world.do(configuration.create, {"scsi0": "local:0.001", "ide0": "local:0.001"})
        if "unused" in change:
            await world.do(disks.import_disk, {"source": str(source), "storage": "local"})
        world.assert_sound()
    values = {k: str(v).replace("SOURCE", str(source)) for k, v in values.items()}
    return world, method, values


@pytest.mark.parametrize("change", CHANGES)
async def test_whenever_the_daemon_dies_the_next_one_leaves_nothing_half_made(
    tmp_path: Path, change: str
) -> None:
    world, method, values = await prepare_change(tmp_path, change)
    moments: list[tuple[Path, str, str | None, str]] = []

    def copy(when: str) -> None:
        at = tmp_path / f"copy{len(moments)}"
        shutil.copytree(world.root, at)
        file, text = world.store.read(CONF), world.store.read("storage.cfg")
        assert text is not None
        moments.append((at, text.text, file.text if file else None, when))

    writes = (
        (VolumeOperation, "write"),
        (type(world.store), "transact"),
        (operations, "create"),
        (operations, "convert"),
        (disk_files, "remove"),
    )
    with pytest.MonkeyPatch.context() as patch:
        around(patch, writes, copy)
        await world.do(method, values)
    world.assert_sound()
    assert len(moments) >= 6
    for at, text, config, when in moments:
        restarted = await after_crash(world, at, text, config)
        await restarted.node.unfinished.recover_interrupted()
        try:
            restarted.assert_sound()
        except AssertionError as error:
            raise AssertionError(f"{when} ({at.name}): {error}") from error
        before, after = moments[0][2], world.config()
        recovered = restarted.config()
        assert str(recovered) in (str(before and VmConfig.parse(100, before)), str(after)), when
        if method is not configuration.destroy and (recovered is None) == (before is None):
            await restarted.do(
                method, {**values, "scsi9": "local:0.001"} if method is configuration.update else values
            )
            restarted.assert_sound()


@pytest.mark.parametrize("change", [name for name in CHANGES if name != "destroy"])
async def test_a_change_that_is_cancelled_or_fails_leaves_nothing(tmp_path: Path, change: str) -> None:
    for error in (Conflict("changed meanwhile"), asyncio.CancelledError()):
        world, method, values = await prepare_change(tmp_path / type(error).__name__, change)
        before, images_before = world.config(), world.images
        creates = method is configuration.create
        world.node.store.failures = [None, error] if creates else [error]  # the first write is the lock
        with pytest.raises(type(error)):
            await world.do(method, values)
        assert str(world.config()) == str(before)
        assert world.images == images_before
        world.assert_sound()


async def test_a_disk_that_a_snapshot_names_stays_when_its_entry_is_deleted(tmp_path: Path) -> None:
    world, _, _ = await prepare_change(tmp_path, "drop an unused disk")
    file = world.store.read(CONF)
    assert file is not None
    await world.store.write(CONF, f"{file.text}[before]\nscsi3: local:100/vm-100-disk-2.raw\n")
    await world.do(configuration.update, {"delete": "unused0"})
    config = world.config()
    assert config is not None and not config.unused
    assert "vm-100-disk-2.raw" in world.images and world.notes == []


async def test_a_write_with_unknown_outcome_that_took_effect_keeps_its_disk(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, _, _ = await prepare_change(tmp_path, "import")
    real = world.node.store.transact

    async def lost(*arguments: Any, **options: Any) -> int:
        monkeypatch.undo()
        await real(*arguments, **options)
        raise OutcomeUnknown("the answer was lost")

    monkeypatch.setattr(world.node.store, "transact", lost)
    with pytest.raises(OutcomeUnknown):
        await world.do(configuration.update, {"scsi7": "local:0.001"})
    config = world.config()
    assert config is not None and "scsi7" in config.disks
    world.assert_sound()


async def test_without_quorum_the_recovery_waits_and_then_completes(tmp_path: Path) -> None:
    world, _, _ = await prepare_change(tmp_path, "import")
    membership = world.store.membership
    lost = Membership(membership.cluster, membership.members, False, 2, "one of three")
    real = operations.create

    async def and_the_quorum_goes(*arguments: Any) -> None:
        await real(*arguments)
        world.store.set_membership(lost)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operations, "create", and_the_quorum_goes)
        with pytest.raises(Exception, match="one of three"):
            await world.do(configuration.update, {"scsi7": "local:0.001"})
    assert len(world.images) == 3 and len(world.notes) == 1
    recovery = Recovery(world.store, [world.node.unfinished.finisher])
    recovery_task = asyncio.create_task(recovery.run())
    try:
        await asyncio.sleep(0)
        world.store.set_membership(membership)
        async with asyncio.timeout(10):
            while world.notes:
                await asyncio.sleep(0.01)
    finally:
        recovery_task.cancel()
    world.assert_sound()


async def test_a_destroyed_guests_volume_that_cant_be_removed_is_a_warning_and_tried_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world, _, _ = await prepare_change(tmp_path, "destroy")

    def stuck(path: Path, is_disk: bool) -> bool:
        raise StorageError(f"could not remove '{path}': Read-only file system")

    with monkeypatch.context() as patch:
        patch.setattr(disk_files, "remove", stuck)
        await world.do(configuration.destroy, {})
    assert len(world.log.warnings) == 2 and "Read-only file system" in world.log.warnings[0]
    assert world.config() is None and len(world.images) == 2
    await world.node.unfinished.recover_interrupted()
    world.assert_sound()


async def test_another_owners_volume_of_the_same_name_is_not_touched(tmp_path: Path) -> None:
    world, _, _ = await prepare_change(tmp_path, "import")
    path = world.root / "vz/images/100/vm-100-disk-7.raw"
    path.write_bytes(b"somebody's")
    kind = world.node.storages.get("local")
    with pytest.raises(StorageError, match="exists"):
        async with world.node.unfinished.operation(100, "a test") as operation:
            await kind.allocate(100, 1024, "raw", "vm-100-disk-7.raw", operation.record_volume)
    assert path.read_bytes() == b"somebody's"


async def test_a_name_that_is_taken_meanwhile_is_removed_from_the_record(tmp_path: Path) -> None:
    world, _, _ = await prepare_change(tmp_path, "import")
    kind = world.node.storages.get("local")
    async with world.node.unfinished.operation(100, "a test") as operation:

        def on_reserve(volume: VolumeId | None) -> None:
            operation.record_volume(volume)
            if volume is not None and "disk-2" in volume.name:
                (world.root / "vz/images" / volume.name).write_bytes(b"somebody's")

        allocated = await kind.allocate(100, 1024, "raw", None, on_reserve)
        assert operation.note.volumes == (str(allocated),) == ("local:100/vm-100-disk-3.raw",)
    assert "vm-100-disk-2.raw" in world.images and "vm-100-disk-3.raw" not in world.images


async def test_a_volume_is_owned_by_its_whole_name(tmp_path: Path) -> None:
    world, _, _ = await prepare_change(tmp_path, "import")
    await world.store.write(CONF, "scsi0: local:100/vm-100-disk-10.raw,size=1M\n")
    storages = world.node.storages
    assert await guests_naming(storages, VolumeId.parse("local:100/vm-100-disk-10.raw")) == {100}
    for name in ("local:100/vm-100-disk-1", "local:100/vm-100-disk-10", "cal:100/vm-100-disk-10.raw"):
        assert not await guests_naming(storages, VolumeId.parse(name))


async def test_a_record_without_optional_fields_is_recovered(tmp_path: Path) -> None:
    world, _, _ = await prepare_change(tmp_path, "import")
    folder = world.node.paths.state / "unfinished"
    folder.mkdir(parents=True, exist_ok=True)
    (folder / "100-0123456789abcdef.json").write_text(
        '{"vmid":100,"purpose":"import","volumes":["local:100/vm-100-disk-7.raw"],"handed":[],"created":false}'
    )
    (folder / "101-0123456789abcdef.json").write_text(
        '{"vmid":101,"purpose":"create","volumes":["local:101/vm-101-disk-0.raw"],"handed":[],"created":true}'
    )
    for vmid, name in ((100, "vm-100-disk-7.raw"), (101, "vm-101-disk-0.raw")):
        await world.node.storages.get("local").allocate(vmid, 1024, "raw", name)
    await world.store.write("nodes/n1/qemu-server/101.conf", "lock: create\n")
    await world.node.unfinished.recover_interrupted()
    world.assert_sound()
    assert world.store.read("nodes/n1/qemu-server/101.conf") is None


async def test_a_record_that_cannot_be_recovered_is_reported_once_and_blocks_no_other(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    world, _, _ = await prepare_change(tmp_path, "import")
    folder = world.node.paths.state / "unfinished"
    await world.node.storages.get("local").allocate(100, 1024, "raw", "vm-100-disk-7.raw")
    for name, volume in (("100-a", "nonsense"), ("100-b", "local:100/vm-100-disk-7.raw")):
        Intent(folder / f"{name}.json", Note).write(Note(vmid=100, purpose="a test", volumes=(volume,)))
    for _ in range(2):
        await world.node.unfinished.recover_interrupted()
    assert [path.name for path in world.notes] == ["100-a.json"]
    assert "vm-100-disk-7.raw" not in world.images
    assert caplog.text.count("'nonsense' is not a volume id") == 1


async def test_an_operation_that_cannot_be_recorded_does_not_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = World(tmp_path)
    await world.setup()

    def full(path: Path, data: bytes, mode: int = 0) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(durable, "write", full)
    with pytest.raises(
        GuestError,
        match=(r"VM 100: create: can't write the record of this operation to .*: No space left on device"),
    ):
        await world.do(configuration.create, {"scsi0": "local:1"})
    assert world.config() is None and world.images == set()
