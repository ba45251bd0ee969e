"""Tests that cloning a guest and converting it to a template are atomic, wherever they are interrupted.

The original's data must stay intact. As in test_snapshots_cut, the node's files are copied at every write to
simulate a crash, and every write also fails once. The images are real.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from fake_qemu import Qemu
from guests_world import MemoryStore
from images_world import ImagesWorld, config_path, copy_of, fails_at, image_io, moments_of, opened
from skips import needs_qemu
from stand_ins import Everything

from kvorum.api.declaration import Context, Identity
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.recovery import Recovery
from kvorum.guests.operations.clone import clone as clone_room
from kvorum.guests.operations.clone.plan import CloneOptions
from kvorum.guests.operations.vm.methods import configuration
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.guests.vm.cloudinit.drive import allocate_drive
from kvorum.storage import StorageError
from kvorum.storage.images import disk_files, operations
from kvorum.store import Member, Membership

pytestmark = needs_qemu
DISKS = ("qcow2", "raw")


class World(ImagesWorld):
    """VM 100 with two disks, and its clones."""

    async def setup(self, *, template: bool) -> None:
        await self.configure({})
        local = self.node.storages.get("local")
        disks = ""
        for number, format in enumerate(DISKS):
            volume = await local.allocate(100, 1 << 20, format)
            disks += f"scsi{number}: {volume},size=1M\n"
            image_io(local.path(volume), format, f"write -P {number + 1} 0 64k")
        await self.store.write(config_path(100), f"memory: 64\nnet0: virtio=BC:24:11:00:00:01\n{disks}")
        if template:
            await self.node.templates.make(100, who="root@pam", log=self.log)

    async def destroy(self, vmid: int) -> None:
        ctx = Context(self.node.store, self.node.services, Identity("root@pam"), Everything())
        work = await configuration.destroy(ctx, configuration.DestroyParameters(node="n1", vmid=vmid))
        await work.run(self.log)

    @property
    def images(self) -> set[Path]:
        return {path for path in self.root.glob("*/images/*/*") if path.is_file()}

    def assert_sound(self) -> None:
        """Check that each guest has all its disks and data.

        Also check that no orphaned image and no record in the intent log is left.
        """
        referenced = set()
        for vmid in self.texts:
            config = self.config(vmid)
            assert config.lock is None
            for number, disk in enumerate(config.disks.values()):
                assert disk.volume is not None
                kind = self.node.storages.of(disk.volume)
                path = kind.path(disk.volume)
                referenced.add(path)
                image_io(path, kind.format(disk.volume), f"read -P {number + 1} 0 64k")
                if config.template:
                    assert kind.name_as_base(disk.volume) == disk.volume and path.stat().st_mode & 0o222 == 0
        assert self.images == referenced
        self.assert_nothing_noted()


async def full(world: World) -> None:
    options = CloneOptions(100, 101, full=True, storage="other")
    await world.node.clones.make(options, who="root@pam", log=world.log)


async def linked(world: World) -> None:
    await world.node.clones.make(CloneOptions(100, 101), who="root@pam", log=world.log)


async def template(world: World) -> None:
    await world.node.templates.make(100, who="root@pam", log=world.log)


STEPS: dict[str, tuple[Callable[[World], Awaitable[None]], bool]] = {
    "full": (full, False),
    "full of a template": (full, True),
    "linked": (linked, True),
    "template": (template, False),
}
WRITES: tuple[tuple[Any, str], ...] = (
    (VolumeOperation, "write"), (MemoryStore, "transact"), (operations, "create"), (operations, "overlay"),
    (clone_room, "convert"), (disk_files, "rename"), (disk_files, "remove"),
)  # fmt: skip


@pytest.fixture(scope="module")
def prepared(tmp_path_factory: pytest.TempPathFactory) -> dict[bool, World]:
    """Returns a world with a guest and one with a template. Tests work on copies."""
    worlds = {}
    for is_template in (False, True):
        worlds[is_template] = World(tmp_path_factory.mktemp("prepared") / "world")
        asyncio.run(worlds[is_template].setup(template=is_template))
    return worlds


@pytest.mark.parametrize("step", STEPS)
async def test_a_crash_at_any_step_leaves_a_complete_clone_or_none(
    prepared: dict[bool, World], tmp_path: Path, step: str
) -> None:
    make, of_template = STEPS[step]
    world = await copy_of(prepared[of_template], tmp_path / "world")
    world.assert_sound()
    before = world.texts
    moments = await moments_of(world, WRITES, make, tmp_path)
    world.assert_sound()
    after = world.texts
    assert after != before and len(moments) >= 8
    ends = set()
    for moment in moments:
        restarted = await opened(World, moment.at, moment.texts)
        await restarted.next_daemon()
        try:
            restarted.assert_sound()
            assert restarted.texts in (before, after)
        except AssertionError as error:
            raise AssertionError(f"{moment.when} ({moment.at.name}): {error}") from error
        ends.add(restarted.texts == after)
        if restarted.texts == before:
            await make(restarted)
            restarted.assert_sound()
    assert ends == {False, True}


@pytest.mark.parametrize("error", [StorageError("no room"), Conflict("changed"), asyncio.CancelledError()])
@pytest.mark.parametrize("step", ["full", "linked"])
async def test_a_clone_that_fails_or_is_stopped_leaves_nothing(
    prepared: dict[bool, World], tmp_path: Path, step: str, error: BaseException
) -> None:
    make, of_template = STEPS[step]
    failing_write, ended = 0, False
    while not ended:
        world = await copy_of(prepared[of_template], tmp_path / f"{failing_write}")
        with contextlib.suppress(StorageError, Conflict, GuestError, asyncio.CancelledError):
            ended = await fails_at(world, WRITES, make, failing_write, error)
        await world.next_daemon()
        world.assert_sound()
        failing_write += 1
    assert failing_write >= 8


async def test_a_conversion_to_a_template_waits_for_quorum_and_then_completes(
    prepared: dict[bool, World], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = await copy_of(prepared[False], tmp_path / "world")
    membership = world.store.membership
    real = disk_files.rename

    def rename_and_the_quorum_goes(source: Path, target: Path) -> None:
        real(source, target)
        world.store.set_membership(
            Membership(membership.cluster, membership.members, False, 2, "one of three")
        )

    with monkeypatch.context() as patch:
        patch.setattr(disk_files, "rename", rename_and_the_quorum_goes)
        with pytest.raises(KvorumError, match="one of three"):
            await template(world)
    assert world.config().lock == "clone"
    recovery = Recovery(world.store, [world.node.templates.finisher])
    recovery_task = asyncio.create_task(recovery.run())
    try:
        await asyncio.sleep(0)
        world.store.set_membership(membership)
        async with asyncio.timeout(10):
            while world.config().lock:
                await asyncio.sleep(0.01)
    finally:
        recovery_task.cancel()
    world.assert_sound()


async def test_an_interrupted_conversion_of_one_disk_converts_only_that_disk(
    prepared: dict[bool, World], tmp_path: Path
) -> None:
    async def one_disk(world: World) -> None:
        await world.node.templates.make(100, "scsi0", who="root@pam", log=world.log)

    world = await copy_of(prepared[False], tmp_path / "world")
    before = world.texts
    moments = await moments_of(world, WRITES, one_disk, tmp_path)
    assert world.texts[100].count("base-") == 1 and not list(world.node.paths.state.glob("templates/*"))
    for moment in moments:
        restarted = await opened(World, moment.at, moment.texts)
        await restarted.next_daemon()
        assert restarted.texts in (before, world.texts), moment.when
        await template(restarted)
        restarted.assert_sound()
        assert not list(restarted.node.paths.state.glob("templates/*"))


async def test_a_template_is_destroyed_only_after_its_clones(
    prepared: dict[bool, World], tmp_path: Path
) -> None:
    world = await copy_of(prepared[True], tmp_path / "world")
    await linked(world)
    with pytest.raises(
        GuestError,
        match=(r"can't remove VM 100: the linked clone 'local:100/base-100-disk-0.qcow2/101/.* needs its"),
    ):
        await world.destroy(100)
    world.assert_sound()
    await world.destroy(101)
    await world.destroy(100)
    assert world.texts == {} and world.images == set()


async def test_a_clone_for_another_node_needs_a_shared_storage(
    prepared: dict[bool, World], tmp_path: Path
) -> None:
    world = await copy_of(prepared[False], tmp_path / "world")
    for node, message in (("n9", "the cluster has no node 'n9'"), ("n2", "storage 'local' is not shared")):
        members = world.store.membership.members
        if node == "n2":
            two_members = (*members, Member(name="n2", nodeid=2, address="127.0.0.1", online=True))
            world.store.set_membership(Membership("c", two_members, True, 3))
        with pytest.raises(GuestError, match=message):
            await world.node.clones.make(CloneOptions(100, 101, node=node), who="root@pam", log=world.log)
    text = (world.store.read("storage.cfg") or pytest.fail("gone")).text
    await world.store.write("storage.cfg", text.rstrip("\n") + "\n\tshared 1\n")
    options = CloneOptions(100, 101, node="n2", storage="other")
    await world.node.clones.make(options, who="root@pam", log=world.log)
    assert 101 not in world.texts
    file = world.store.read("nodes/n2/qemu-server/101.conf")
    assert file is not None and "lock" not in file.text and "scsi0: other:101/" in file.text
    assert len(world.images) == 4 and list(world.node.paths.state.glob("unfinished/*")) == []


async def test_obstacles_are_reported_and_nothing_changes(
    prepared: dict[bool, World], tmp_path: Path
) -> None:
    world = await copy_of(prepared[False], tmp_path / "world")
    for options, message in (
        (CloneOptions(100, 100), "VM 100 already exists on node 'n1'"),
        (CloneOptions(100, 101, storage="none"), "none"),
        (
            CloneOptions(100, 101, storage="other", format="vmdk"),
            "does not support format 'vmdk'; allowed: raw, qcow2",
        ),
        (CloneOptions(100, 101, full=False), "is not a template"),
    ):
        with pytest.raises((GuestError, StorageError, Conflict), match=message):
            world.node.clones.check(options)
    await world.store.write(config_path(100), "lock: backup\n" + world.texts[100])
    with pytest.raises(GuestError, match=r"locked \(backup\)"):
        world.node.clones.check(CloneOptions(100, 101))
    with pytest.raises(GuestError, match=r"locked \(backup\)"):
        world.node.templates.check(100)


async def test_a_guest_with_snapshots_cannot_become_a_template(
    prepared: dict[bool, World], tmp_path: Path
) -> None:
    world = await copy_of(prepared[False], tmp_path / "world")
    await world.store.write(config_path(100), world.texts[100] + "\n[one]\nmemory: 64\n")
    with pytest.raises(GuestError, match=r"contains snapshots \(one\)"):
        world.node.templates.check(100)


async def test_a_base_image_is_never_writable(prepared: dict[bool, World], tmp_path: Path) -> None:
    world = await copy_of(prepared[True], tmp_path / "world")
    starter = world.node.manager.starter
    with pytest.raises(GuestError, match="VM 100 is a template; clone it"):
        await starter.start(world.config(100))
    disk = world.config(100).disks["scsi0"]
    with pytest.raises(GuestError, match="is the disk of a template and can't be changed"):
        await starter.drive(105, "scsi0", disk)
    world.assert_sound()  # also checks the file modes of base images


async def test_a_clone_has_a_cloud_init_drive_of_its_own(prepared: dict[bool, World], tmp_path: Path) -> None:
    world = await copy_of(prepared[False], tmp_path / "world")
    drive = await allocate_drive(world.node.storages, 100, "local")
    await world.store.write(config_path(100), f"ide2: {drive},media=cdrom\n" + world.texts[100])
    await world.node.clones.make(CloneOptions(100, 101), who="root@pam", log=world.log)
    disk = world.config(101).disks["ide2"]
    assert disk.file != str(drive) and disk.is_cdrom and "cloudinit" in disk.file
    assert {path.name for path in world.images if "cloudinit" in path.name} == {
        "vm-100-cloudinit.raw", "vm-101-cloudinit.raw",
    }  # fmt: skip


async def test_a_tpm_is_copied_only_while_its_guest_is_off(
    prepared: dict[bool, World], tmp_path: Path
) -> None:
    world = await copy_of(prepared[False], tmp_path / "world")
    state = await world.node.storages.get("local").allocate(100, 4 << 20, "raw")
    await world.store.write(config_path(100), world.texts[100] + f"tpmstate0: {state},size=4M,version=v2.0\n")
    world.node.manager._running[100] = Qemu(world.config(100))  # type: ignore[assignment]
    with pytest.raises(GuestError, match=r"its TPM can't be copied; stop the VM first"):
        world.node.clones.check(CloneOptions(100, 101))
    del world.node.manager._running[100]
    await world.node.clones.make(CloneOptions(100, 101), who="root@pam", log=world.log)
    assert world.config(101).disks["tpmstate0"].file != str(state)
