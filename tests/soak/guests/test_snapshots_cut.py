"""Tests that taking, rolling back and deleting a snapshot are atomic, wherever they are interrupted.

To simulate a crash, the node's files are copied at every write to the intent log, the store or an image. A
new daemon then starts on the copy. Each of these writes also fails once. The images are real.
"""

from __future__ import annotations

import asyncio
import contextlib
import subprocess
import uuid
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import pytest
from guests_world import MemoryStore
from images_world import ImagesWorld, copy_of, fails_at, image_io, moments_of, opened
from permits import ANYTHING
from skips import needs_qemu

from kvorum.core.errors import Conflict, OutcomeUnknown
from kvorum.core.guest_errors import GuestError, GuestLocked
from kvorum.core.ids import VolumeId
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config.references import own_volumes
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.snapshots.snapshots import Snapshots
from kvorum.guests.operations.volumes.unfinished import VolumeOperation
from kvorum.storage import StorageError
from kvorum.storage.images import disk_files, operations

pytestmark = needs_qemu
CONF = "nodes/n1/qemu-server/100.conf"
DISKS = ("vm-100-disk-0.qcow2", "vm-100-disk-1.qcow2")


class World(ImagesWorld):
    """VM 100 with two disks and their snapshots."""

    @property
    def snapshots(self) -> Snapshots:
        return self.node.snapshots

    async def setup(self) -> None:
        """Create VM 100 with the snapshots ``one`` and ``two``. Snapshot ``two`` includes memory.

        The disks hold the byte 1 in snapshot ``one``, 2 in snapshot ``two``, and 3 in the current state.
        """
        await self.configure({})
        local = self.node.storages.get("local")
        for _ in DISKS:
            await local.allocate(100, 1 << 20, "qcow2")
        disks = "".join(f"scsi{n}: local:100/{name},size=1M\n" for n, name in enumerate(DISKS))
        await self.store.write(CONF, f"memory: 64\n{disks}vmgenid: {uuid.uuid4()}\n")
        for content, name in ((1, "one"), (2, "two")):
            self.fill(content)
            await self.snapshots.take(100, name, who="root@pam", log=self.log)
        await local.allocate(100, 1 << 20, "raw", "vm-100-state-two.raw")
        text = self.text.replace("[two]\n", "[two]\nvmstate: local:100/vm-100-state-two.raw\n")
        await self.store.write(CONF, text)
        self.fill(3)

    def fill(self, content: int) -> None:
        for name in DISKS:
            image_io(self.images / name, "qcow2", f"write -P {content} 0 64k")

    def content(self) -> set[int]:
        """Returns the disks' first bytes as a set, which has several elements if the disks differ."""
        outputs = (image_io(self.images / name, "qcow2", "read -v 0 16") for name in DISKS)
        return {int(text.split()[1], 16) for text in outputs}

    @property
    def images(self) -> Path:
        return self.root / "vz/images/100"

    @property
    def text(self) -> str:
        return self.texts[100]

    async def image_snapshots(self) -> set[frozenset[str]]:
        """Returns each image's set of snapshot names. The result has one element if all images agree."""
        local = self.node.storages.get("local")
        return {await local.snapshots(VolumeId("local", f"100/{name}")) for name in DISKS}

    async def assert_sound(self) -> None:
        """Check that the guest and its snapshots are intact.

        Also check that no orphaned volume and no record in the intent log is left.
        """
        config = self.config()
        assert config.lock is None
        assert all(snapshot.step is None for snapshot in tree.snapshots(config).values())
        assert await self.image_snapshots() == {frozenset(tree.snapshots(config))}
        state = {v.name.rpartition("/")[2] for v in own_volumes(config) if "-state-" in v.name}
        assert {path.name for path in self.images.iterdir()} == {*DISKS, *state}
        self.assert_nothing_noted()
        for name in DISKS:
            subprocess.run(["qemu-img", "check", "-q", self.images / name], check=True)


@pytest.fixture(scope="module")
def prepared(tmp_path_factory: pytest.TempPathFactory) -> World:
    """A world that is set up once. Each test works on copies."""
    world = World(tmp_path_factory.mktemp("prepared") / "world")
    asyncio.run(world.setup())
    return world


async def take(world: World) -> None:
    await world.snapshots.take(100, "three", description="x", who="root@pam", log=world.log)


async def roll_back(world: World) -> None:
    await world.snapshots.roll_back(100, "one", ANYTHING, who="root@pam", log=world.log)


async def delete(world: World) -> None:
    await world.snapshots.delete(100, "two", ANYTHING, who="root@pam", log=world.log)


STEPS: dict[str, Callable[[World], Awaitable[None]]] = {
    "take": take,
    "roll back": roll_back,
    "delete": delete,
}
WRITES: tuple[tuple[Any, str], ...] = (
    (VolumeOperation, "write"),
    (MemoryStore, "transact"),
    (operations, "make_snapshot"),
    (operations, "apply_snapshot"),
    (operations, "delete_snapshot"),
    (disk_files, "remove"),
)


def stable_text(config: VmConfig) -> str:
    """Returns a configuration without the lines that differ between runs."""
    lines = config.document.render().splitlines()
    return "\n".join(line for line in lines if not line.startswith(("snaptime", "vmgenid")))


@pytest.mark.parametrize("step", STEPS)
async def test_the_guest_is_consistent_after_a_crash_at_any_step(
    prepared: World, tmp_path: Path, step: str
) -> None:
    world = await copy_of(prepared, tmp_path / "world")
    await world.assert_sound()
    before = stable_text(world.config())
    moments = await moments_of(world, WRITES, STEPS[step], tmp_path)
    await world.assert_sound()
    after, final_content = stable_text(world.config()), world.content()
    assert after != before and len(moments) >= 8
    ends = set()
    for moment in moments:
        restarted = await opened(World, moment.at, moment.texts)
        await restarted.next_daemon()
        try:
            await restarted.assert_sound()
            valid_states = {(before, frozenset({3})), (after, frozenset(final_content))}
            assert (stable_text(restarted.config()), frozenset(restarted.content())) in valid_states
        except AssertionError as error:
            raise AssertionError(f"{moment.when} ({moment.at.name}): {error}") from error
        ends.add(stable_text(restarted.config()))
        if stable_text(restarted.config()) == before:
            await STEPS[step](restarted)
            await restarted.assert_sound()
    assert ends == {before, after}


@pytest.mark.parametrize("error", [StorageError("no room"), Conflict("changed"), asyncio.CancelledError()])
@pytest.mark.parametrize("step", STEPS)
async def test_the_guest_is_consistent_after_any_failure_and_a_recovery(
    prepared: World, tmp_path: Path, step: str, error: BaseException
) -> None:
    """Each write fails once, either before or after it takes effect.

    A restarted daemon then finishes or undoes the interrupted operation.
    """
    failing_write, ended = 0, False
    while not ended:
        world = await copy_of(prepared, tmp_path / f"{failing_write}")
        before = stable_text(world.config())
        with contextlib.suppress(StorageError, Conflict, GuestError, asyncio.CancelledError):
            ended = await fails_at(world, WRITES, STEPS[step], failing_write, error)
        await world.next_daemon()
        await world.assert_sound()
        if step == "take" and not ended:
            assert stable_text(world.config()) == before or "three" in tree.snapshots(world.config())
        assert world.content() in ({3}, {1})
        failing_write += 1
    assert failing_write >= 8


async def test_a_disk_whose_rollback_fails_keeps_the_guest_locked_until_it_succeeds(
    prepared: World, tmp_path: Path
) -> None:
    world = await copy_of(prepared, tmp_path / "world")
    real = operations.apply_snapshot

    async def stuck(path: Path, name: str) -> None:
        if path.name == DISKS[1]:
            raise StorageError("the storage is away")
        await real(path, name)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operations, "apply_snapshot", stuck)
        with pytest.raises(GuestError, match=r"stays locked \(rollback\).*every minute"):
            await roll_back(world)
        assert world.config().lock == "rollback"
        with pytest.raises(GuestLocked, match="rollback"):
            await take(world)
        await world.next_daemon()
        assert world.config().lock == "rollback"
    assert "the storage is away" in world.log.text
    await world.next_daemon()
    await world.assert_sound()
    assert world.content() == {1}


async def test_a_snapshot_that_cant_be_deleted_leaves_the_guest_usable_and_is_deleted_later(
    prepared: World, tmp_path: Path
) -> None:
    world = await copy_of(prepared, tmp_path / "world")

    async def stuck(path: Path, name: str) -> None:
        raise StorageError("the storage is away")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operations, "delete_snapshot", stuck)
        with pytest.raises(StorageError, match="is away"):
            await delete(world)
        assert world.config().lock is None
        assert tree.snapshot(world.config(), "two").step is tree.Step.DELETE
        with pytest.raises(GuestError, match="is incomplete"):
            await world.snapshots.roll_back(100, "two", ANYTHING, who="root@pam", log=world.log)
    await take(world)
    await world.next_daemon()
    await world.assert_sound()
    assert set(tree.snapshots(world.config())) == {"one", "three"}
    assert tree.snapshot(world.config(), "three").parent == "one"


async def test_with_force_a_snapshot_is_removed_even_if_a_disk_keeps_it(
    prepared: World, tmp_path: Path
) -> None:
    world = await copy_of(prepared, tmp_path / "world")

    async def stuck(path: Path, name: str) -> None:
        raise StorageError("the storage is away")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operations, "delete_snapshot", stuck)
        await world.snapshots.delete(100, "two", ANYTHING, force=True, who="root@pam", log=world.log)
    assert set(tree.snapshots(world.config())) == {"one"}
    assert not (world.images / "vm-100-state-two.raw").exists()
    assert [text for text in world.log.warnings if "can't be removed: the storage is away" in text]


async def test_a_write_with_unknown_outcome_that_took_effect_makes_a_snapshot(
    prepared: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = await copy_of(prepared, tmp_path / "world")
    real, calls = world.node.store.transact, 0

    async def lost(*arguments: Any, **options: Any) -> int:
        nonlocal calls
        calls += 1
        result = await real(*arguments, **options)
        if calls == 2:  # the first write records the intent
            raise OutcomeUnknown("the answer was lost")
        return result

    monkeypatch.setattr(world.node.store, "transact", lost)
    with pytest.raises(OutcomeUnknown):
        await take(world)
    await world.assert_sound()
    assert "three" in tree.snapshots(world.config())


async def test_a_disk_without_snapshot_support_is_refused_by_name_and_nothing_changes(
    prepared: World, tmp_path: Path
) -> None:
    world = await copy_of(prepared, tmp_path / "world")
    before = world.text
    for line, message in (
        ("scsi2: local:100/vm-100-disk-7.raw", "scsi2 is 'local:100/vm-100-disk-7.raw'.*'local'.*qcow2"),
        ("scsi2: /dev/sdx", "scsi2 is the path '/dev/sdx'"),
    ):
        await world.store.write(CONF, before.replace("scsi1:", f"{line}\nscsi1:", 1))
        with pytest.raises(GuestError, match=message):
            await take(world)
    await world.store.write(CONF, before.replace("scsi1:", "scsi2: none,media=cdrom\nscsi1:", 1))
    await take(world)
    await world.store.write(CONF, "template: 1\n" + before)
    with pytest.raises(GuestError, match="is a template"):
        await take(world)


async def test_a_rollback_needs_an_existing_snapshot(prepared: World, tmp_path: Path) -> None:
    world = await copy_of(prepared, tmp_path / "world")
    with pytest.raises(GuestError, match="snapshot 'four' does not exist; VM 100 has: one, two"):
        await world.snapshots.roll_back(100, "four", ANYTHING, who="root@pam", log=world.log)
    await world.node.storages.get("local").delete_snapshot(
        VolumeId("local", f"100/{DISKS[1]}"), "one", ANYTHING
    )
    before = world.text
    with pytest.raises(StorageError, match=r"disk-1.qcow2' has no snapshot 'one'"):
        await roll_back(world)
    assert world.text == before and world.content() == {3}


@pytest.mark.parametrize("earlier", [tree.Step.DELETE, tree.Step.TAKE], ids=lambda step: step.state)
async def test_the_lock_of_a_failed_rollback_outlasts_the_clean_up_of_another_snapshot(
    prepared: World, tmp_path: Path, earlier: tree.Step
) -> None:
    world = await copy_of(prepared, tmp_path / "world")
    await take(world)
    unfinished = tree.unlocked(tree.marked(world.config(), "one", earlier))
    await world.store.write(CONF, unfinished.document.render())

    async def stuck(path: Path, name: str) -> None:
        raise StorageError("the storage is away")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(operations, "apply_snapshot", stuck)
        with pytest.raises(GuestError, match=r"stays locked \(rollback\)"):
            await world.snapshots.roll_back(100, "three", ANYTHING, who="root@pam", log=world.log)
    assert "one" not in tree.snapshots(world.config()) and world.config().lock == "rollback"
    await world.next_daemon()
    await world.assert_sound()
