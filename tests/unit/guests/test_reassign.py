"""Tests reassigning a disk to another guest, and the rescan for unreferenced volumes."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest
from guests_world import Lines, MemoryStore, Node

from kvorum.core.errors import KvorumError
from kvorum.core.ids import VolumeId
from kvorum.guests.change import Changes, ConfigChange
from kvorum.guests.config import GuestConfig
from kvorum.guests.disk_move.reassign import Reassigner, Reassignment, check
from kvorum.guests.disk_move.rescan import Rescan, rescanned
from kvorum.guests.errors import GuestError
from kvorum.guests.volumes.unfinished import Unfinished
from kvorum.storage import IncompleteVolumes, StorageError, Volume
from kvorum.storage.directory import DirectoryStorage

pytestmark = pytest.mark.skipif(not shutil.which("qemu-img"), reason="no qemu-img here")

MIB = 1 << 20
FACTS: Any = None
"""A placeholder for the host's facts, which are not needed because these tests start no guest."""


class Two:
    """Guests 100 and 101 of one node, each with a disk 0."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.store = MemoryStore("n1")
        self.node = Node("n1", root / "node", self.store, FACTS)
        self.log = Lines()

    async def setup(self) -> None:
        await self.store.write("storage.cfg", f"dir: local\n\tpath {self.root}/vz\n\tcontent images\n")
        kind = self.node.storages.get("local")
        for vmid in (100, 101):
            volume = await kind.allocate(vmid, vmid * MIB, "raw")
            await self.store.write(f"nodes/n1/qemu-server/{vmid}.conf", f"scsi0: {volume},size={vmid}M\n")

    @property
    def reassigner(self) -> Reassigner:
        return Reassigner(self.node.manager, self.node.storages, self.node.unfinished)

    def config(self, vmid: int) -> GuestConfig:
        return self.node.manager.registry.config(vmid)

    @property
    def images(self) -> set[str]:
        return {str(p.relative_to(self.root / "vz/images")) for p in self.root.glob("vz/images/*/*")}

    @property
    def notes(self) -> list[Path]:
        return list(self.node.paths.state.glob("unfinished/*"))


@pytest.fixture
async def two(tmp_path: Path) -> Two:
    world = Two(tmp_path)
    await world.setup()
    return world


async def test_a_disk_gets_the_next_name_that_is_free_there(two: Two) -> None:
    await two.reassigner.reassign(Reassignment(100, "scsi0", 101, "virtio3"), two.log)
    assert two.images == {"101/vm-101-disk-0.raw", "101/vm-101-disk-1.raw"}
    assert two.config(100).disks == {}
    assert two.config(101).settings["virtio3"] == "local:101/vm-101-disk-1.raw,size=100M"
    assert (two.root / "vz/images/101/vm-101-disk-1.raw").stat().st_size == 100 * MIB
    assert two.notes == []
    await two.reassigner.reassign(Reassignment(101, "scsi0", 100, "unused0"), two.log)
    assert two.config(100).settings == {"unused0": "local:100/vm-100-disk-0.raw"}


@pytest.mark.parametrize(
    ("move", "said"),
    [
        (Reassignment(100, "scsi0", 101, "scsi0"), "VM 101 already has 'scsi0'"),
        (Reassignment(100, "scsi1", 101, "scsi1"), "disk 'scsi1' does not exist; VM 100 has scsi0"),
        (Reassignment(100, "scsi0", 100, "scsi1"), "VM 100 already has scsi0"),
        (Reassignment(100, "scsi0", 102, "scsi1"), "102.conf' does not exist"),
        (Reassignment(100, "scsi0", 101, "scsi1", digest="0" * 40), "detected modified configuration"),
        (Reassignment(100, "scsi0", 101, "scsi1", target_digest="0" * 40), "detected modified configuration"),
    ],
)
async def test_what_stands_against_it_is_said_and_nothing_changes(
    two: Two, move: Reassignment, said: str
) -> None:
    before = two.images
    with pytest.raises(KvorumError, match=said):
        await two.reassigner.reassign(move, two.log)
    assert two.images == before and two.notes == []


async def test_whenever_it_is_broken_off_names_and_files_agree_in_the_end(
    two: Two, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Died(BaseException):
        pass

    async def dies(*_: object, **__: object) -> None:
        raise Died

    async def no_settling(*_: object, **__: object) -> None:
        return

    for place, name, reassigned in ((Reassigner, "_write", False), (DirectoryStorage, "hand_over", True)):
        with monkeypatch.context() as patch:
            patch.setattr(place, name, dies)
            if not reassigned:
                patch.setattr(Unfinished, "_clean_up", no_settling)
            with pytest.raises(Died):
                await two.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), two.log)
        assert len(two.notes) == 1
        assert ("scsi1" in two.config(101).disks) == reassigned
        await two.node.unfinished.recover_interrupted()
        assert two.notes == []
        assert (
            two.images == {"101/vm-101-disk-0.raw", "101/vm-101-disk-1.raw"}
            if reassigned
            else len(two.images) == 2
        )


async def test_a_name_that_can_not_be_given_now_is_given_later(
    two: Two, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(*_: object, **__: object) -> None:
        raise StorageError("the storage is away")

    with monkeypatch.context() as patch:
        patch.setattr(DirectoryStorage, "hand_over", fails)
        await two.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), two.log)
    assert "the storage is away; the node tries again every minute" in two.log.text
    await two.node.unfinished.recover_interrupted()
    assert two.images == {"101/vm-101-disk-0.raw", "101/vm-101-disk-1.raw"} and two.notes == []


async def test_a_name_that_awaits_its_rename_is_not_used_by_another_reassignment(
    two: Two, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(*_: object, **__: object) -> None:
        raise StorageError("the storage is away")

    second = await two.node.storages.get("local").allocate(100, 7 * MIB, "raw")
    await two.node.manager.registry.edit(100, {"scsi1": str(second)}, who="root@pam")
    with monkeypatch.context() as patch:
        patch.setattr(DirectoryStorage, "hand_over", fails)
        await two.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), two.log)
    await two.reassigner.reassign(Reassignment(100, "scsi1", 101, "scsi2"), two.log)
    assert len({disk.file for disk in two.config(101).disks.values()}) == 3
    with pytest.raises(GuestError, match="has not been renamed yet"):
        await two.reassigner.reassign(Reassignment(101, "scsi1", 100, "scsi0"), two.log)
    await two.node.unfinished.recover_interrupted()
    sizes = [(two.root / f"vz/images/101/vm-101-disk-{n}.raw").stat().st_size for n in range(3)]
    assert sizes == [101 * MIB, 100 * MIB, 7 * MIB] and two.notes == []


@pytest.mark.parametrize("way", ["new disk", "import", "pvesm alloc"])
async def test_a_new_volume_does_not_take_a_name_that_awaits_its_rename(
    two: Two, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    async def fails(*_: object, **__: object) -> None:
        raise StorageError("the storage is away")

    node, image = two.node, two.root / "image.raw"
    image.write_bytes(bytes(MIB))

    async def create() -> None:
        if way == "pvesm alloc":
            incomplete = IncompleteVolumes(node.storages, two.root / "incomplete")
            incomplete.check_name = node.unfinished.check_name
            async with incomplete.tracking() as reserving:
                await node.storages.get("local").allocate(101, MIB, "raw", "vm-101-disk-2.raw", reserving)
                await node.storages.get("local").allocate(101, MIB, "raw", None, reserving)
            return
        drive = "local:0.001,format=raw" if way == "new disk" else f"local:0,format=raw,import-from={image}"
        changes = Changes(node.manager, node.storages, node.unfinished)
        await changes.make(101, ConfigChange({"scsi2": drive}), who="root@pam")

    with monkeypatch.context() as patch:
        patch.setattr(DirectoryStorage, "hand_over", fails)
        await two.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), two.log)
    before = two.images
    with pytest.raises(StorageError, match=r"is reserved for 'local:100/vm-100-disk-0\.raw'"):
        await create()
    assert two.images == before
    await node.unfinished.recover_interrupted()
    await create()
    assert (two.root / "vz/images/101/vm-101-disk-1.raw").stat().st_size == 100 * MIB
    assert "101/vm-101-disk-2.raw" in two.images and two.notes == []


def config(vmid: int, text: str) -> GuestConfig:
    return GuestConfig.parse(vmid, text)


DISK = "scsi0: aa:100/vm-100-disk-0.raw\nunused0: aa:100/vm-100-disk-1.raw\n"
SNAPSHOT = "\n[one]\nscsi3: aa:100/vm-100-disk-1.raw\n"


@pytest.mark.parametrize(
    ("source", "target", "key", "to", "runs", "said"),
    [
        (DISK, "", "scsi0", "scsi1", {100}, "VM 100 is running and uses scsi0; detach the disk first"),
        (DISK, "", "unused0", "scsi1", {101}, "VM 101 is running; stop it"),
        (DISK + "template: 1\n", "", "unused0", "scsi1", set(), "VM 100 is a template"),
        (DISK, "template: 1\n", "unused0", "scsi1", set(), "VM 101 is a template"),
        (DISK + SNAPSHOT, "", "unused0", "scsi1", set(), "snapshot 'one'"),
        ("scsi0: aa:99/vm-99-disk-0.raw\n", "", "scsi0", "scsi1", set(), "does not belong to VM 100"),
        ("unused0: aa:100/vm-100-disk-0.raw\n\n[PENDING]\nscsi1: aa:100/vm-100-disk-0.raw\n", "", "unused0",
         "scsi1", set(), "has a pending change, which takes effect at the next start of VM 100"),
        (DISK, "\n[PENDING]\nscsi1: aa:1/vm-1-x.raw\n", "scsi0", "scsi1", set(), "already has 'scsi1'"),
    ],
)  # fmt: skip
def test_a_disk_in_use_is_not_reassigned(
    source: str, target: str, key: str, to: str, runs: set[int], said: str
) -> None:
    with pytest.raises(GuestError, match=said):
        check(config(100, source), config(101, target), Reassignment(100, key, 101, to), frozenset(runs))


def test_an_unused_disk_of_a_running_guest_may_go_to_a_running_one() -> None:
    move = Reassignment(100, "unused0", 101, "unused0")
    assert check(config(100, DISK), config(101, ""), move, frozenset({100, 101})).name.endswith("1.raw")


# Rescan


def volume(volid: str, size: int = MIB, vmid: int = 100) -> Volume:
    return Volume(volid=volid, content="images", format="raw", size=size, vmid=vmid)


def test_unreferenced_volumes_become_unused_and_sizes_are_corrected() -> None:
    reassigned = config(
        100,
        "ide2: aa:iso/x.iso,media=cdrom,size=3M\nscsi0: aa:100/vm-100-disk-0.raw,ssd=1,size=1M\n"
        "unused0: aa:100/vm-100-disk-1.raw\n\n[PENDING]\nscsi1: aa:100/vm-100-disk-2.raw\n\n"
        "[one]\nscsi0: aa:100/vm-100-disk-3.raw\nvmstate: aa:100/vm-100-state-one.raw\n",
    )
    there = [volume(f"aa:100/vm-100-disk-{n}.raw") for n in range(5)]
    there += [volume("aa:100/vm-100-state-one.raw"), volume("aa:101/vm-101-disk-0.raw", vmid=101)]
    there[0] = volume("aa:100/vm-100-disk-0.raw", 2 * MIB)
    after, lines = rescanned(reassigned, there)
    assert after.settings["scsi0"] == "aa:100/vm-100-disk-0.raw,ssd=1,size=2M"
    assert after.settings["unused1"] == "aa:100/vm-100-disk-4.raw"
    assert len(after.unused) == 2 and len(lines) == 2
    assert lines[0] == "scsi0: the size of 'aa:100/vm-100-disk-0.raw' is 2M, but the configuration has 1M"
    assert rescanned(after, there) == (after, [])


async def test_a_rescan_looks_at_all_storages_and_a_dry_one_changes_nothing(two: Two) -> None:
    kind = two.node.storages.get("local")
    lost = await kind.allocate(101, 5 * MIB, "qcow2")
    await kind.grow(VolumeId.parse("local:100/vm-100-disk-0.raw"), 200 * MIB)
    rescan = Rescan(two.node.manager, two.node.storages)
    texts = [two.config(vmid).document.render() for vmid in (100, 101)]
    await rescan.run([100, 101], two.log, "root@pam", dry_run=True)
    assert [two.config(vmid).document.render() for vmid in (100, 101)] == texts
    said = list(two.log.lines)
    assert len(said) == 2
    await two.store.write("nodes/n1/qemu-server/102.conf", "lock: backup\n")
    await rescan.run([100, 101, 102], two.log, "root@pam")
    assert two.log.lines == said * 2
    (warning,) = two.log.warnings
    assert warning.startswith("VM 102 is unchanged: VM is locked (backup)")
    assert two.config(100).disks["scsi0"].size_bytes == 200 * MIB
    assert two.config(101).settings["unused0"] == str(lost)
