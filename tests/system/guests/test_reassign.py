"""Tests reassigning a disk to another guest, and the rescan for unreferenced volumes."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from guests_world import Lines, MemoryStore, Node
from skips import needs_qemu

from kvorum.core.errors import KvorumError
from kvorum.core.guest_errors import GuestError
from kvorum.core.ids import VolumeId
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.disk_move.reassign import Reassigner, Reassignment, check
from kvorum.guests.operations.disk_move.rescan import Rescan, rescanned
from kvorum.guests.operations.vm.change import Changes, ConfigChange
from kvorum.guests.operations.volumes.unfinished import Unfinished
from kvorum.storage import StorageError, Volume
from kvorum.storage.half_made import IncompleteVolumes
from kvorum.storage.kinds.directory.storage import DirectoryStorage

pytestmark = needs_qemu

MIB = 1 << 20
FACTS: Any = None
"""A placeholder for the host's facts, which are not needed because these tests start no guest."""


class TwoGuests:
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

    def config(self, vmid: int) -> VmConfig:
        return self.node.manager.registry.config(vmid)

    @property
    def images(self) -> set[str]:
        return {str(p.relative_to(self.root / "vz/images")) for p in self.root.glob("vz/images/*/*")}

    @property
    def notes(self) -> list[Path]:
        return list(self.node.paths.state.glob("unfinished/*"))


@pytest.fixture
async def guests(tmp_path: Path) -> TwoGuests:
    world = TwoGuests(tmp_path)
    await world.setup()
    return world


async def test_a_disk_gets_the_targets_next_free_name(guests: TwoGuests) -> None:
    await guests.reassigner.reassign(Reassignment(100, "scsi0", 101, "virtio3"), guests.log)
    assert guests.images == {"101/vm-101-disk-0.raw", "101/vm-101-disk-1.raw"}
    assert guests.config(100).disks == {}
    assert guests.config(101).settings["virtio3"] == "local:101/vm-101-disk-1.raw,size=100M"
    assert (guests.root / "vz/images/101/vm-101-disk-1.raw").stat().st_size == 100 * MIB
    assert guests.notes == []
    await guests.reassigner.reassign(Reassignment(101, "scsi0", 100, "unused0"), guests.log)
    assert guests.config(100).settings == {"unused0": "local:100/vm-100-disk-0.raw"}


@pytest.mark.parametrize(
    ("move", "message"),
    [
        (Reassignment(100, "scsi0", 101, "scsi0"), "VM 101 already has 'scsi0'"),
        (Reassignment(100, "scsi1", 101, "scsi1"), "disk 'scsi1' does not exist; VM 100 has scsi0"),
        (Reassignment(100, "scsi0", 100, "scsi1"), "VM 100 already has scsi0"),
        (Reassignment(100, "scsi0", 102, "scsi1"), "102.conf' does not exist"),
        (Reassignment(100, "scsi0", 101, "scsi1", digest="0" * 40), "detected modified configuration"),
        (Reassignment(100, "scsi0", 101, "scsi1", target_digest="0" * 40), "detected modified configuration"),
    ],
)
async def test_obstacles_are_reported_and_nothing_changes(
    guests: TwoGuests, move: Reassignment, message: str
) -> None:
    before = guests.images
    with pytest.raises(KvorumError, match=message):
        await guests.reassigner.reassign(move, guests.log)
    assert guests.images == before and guests.notes == []


async def test_names_and_files_agree_after_an_interruption_at_any_step(
    guests: TwoGuests, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Died(BaseException):
        pass

    async def dies(*_: object, **__: object) -> None:
        raise Died

    async def no_settling(*_: object, **__: object) -> None:
        return

    for owner, name, reassigned in ((Reassigner, "_write", False), (DirectoryStorage, "hand_over", True)):
        with monkeypatch.context() as patch:
            patch.setattr(owner, name, dies)
            if not reassigned:
                patch.setattr(Unfinished, "_clean_up", no_settling)
            with pytest.raises(Died):
                await guests.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), guests.log)
        assert len(guests.notes) == 1
        assert ("scsi1" in guests.config(101).disks) == reassigned
        await guests.node.unfinished.recover_interrupted()
        assert guests.notes == []
        assert (
            guests.images == {"101/vm-101-disk-0.raw", "101/vm-101-disk-1.raw"}
            if reassigned
            else len(guests.images) == 2
        )


async def test_a_rename_that_fails_is_retried_later(
    guests: TwoGuests, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(*_: object, **__: object) -> None:
        raise StorageError("the storage is away")

    with monkeypatch.context() as patch:
        patch.setattr(DirectoryStorage, "hand_over", fails)
        await guests.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), guests.log)
    assert "the storage is away; the node tries again every minute" in guests.log.text
    await guests.node.unfinished.recover_interrupted()
    assert guests.images == {"101/vm-101-disk-0.raw", "101/vm-101-disk-1.raw"} and guests.notes == []


async def test_a_name_that_awaits_its_rename_is_not_used_by_another_reassignment(
    guests: TwoGuests, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fails(*_: object, **__: object) -> None:
        raise StorageError("the storage is away")

    second = await guests.node.storages.get("local").allocate(100, 7 * MIB, "raw")
    await guests.node.manager.registry.edit(100, {"scsi1": str(second)}, who="root@pam")
    with monkeypatch.context() as patch:
        patch.setattr(DirectoryStorage, "hand_over", fails)
        await guests.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), guests.log)
    await guests.reassigner.reassign(Reassignment(100, "scsi1", 101, "scsi2"), guests.log)
    assert len({disk.file for disk in guests.config(101).disks.values()}) == 3
    with pytest.raises(GuestError, match="has not been renamed yet"):
        await guests.reassigner.reassign(Reassignment(101, "scsi1", 100, "scsi0"), guests.log)
    await guests.node.unfinished.recover_interrupted()
    sizes = [(guests.root / f"vz/images/101/vm-101-disk-{n}.raw").stat().st_size for n in range(3)]
    assert sizes == [101 * MIB, 100 * MIB, 7 * MIB] and guests.notes == []


@pytest.mark.parametrize("operation", ["new disk", "import", "pvesm alloc"])
async def test_a_new_volume_does_not_take_a_name_that_awaits_its_rename(
    guests: TwoGuests, monkeypatch: pytest.MonkeyPatch, operation: str
) -> None:
    async def fails(*_: object, **__: object) -> None:
        raise StorageError("the storage is away")

    node, image = guests.node, guests.root / "image.raw"
    image.write_bytes(bytes(MIB))

    async def create() -> None:
        if operation == "pvesm alloc":
            incomplete = node.services.get(IncompleteVolumes)
            async with incomplete.tracking() as on_reserve:
                await node.storages.get("local").allocate(101, MIB, "raw", "vm-101-disk-2.raw", on_reserve)
                await node.storages.get("local").allocate(101, MIB, "raw", None, on_reserve)
            return
        drive = (
            "local:0.001,format=raw" if operation == "new disk" else f"local:0,format=raw,import-from={image}"
        )
        changes = Changes(node.manager, node.storages, node.unfinished)
        await changes.make(101, ConfigChange({"scsi2": drive}), who="root@pam")

    with monkeypatch.context() as patch:
        patch.setattr(DirectoryStorage, "hand_over", fails)
        await guests.reassigner.reassign(Reassignment(100, "scsi0", 101, "scsi1"), guests.log)
    before = guests.images
    with pytest.raises(StorageError, match=r"is reserved for 'local:100/vm-100-disk-0\.raw'"):
        await create()
    assert guests.images == before
    await node.unfinished.recover_interrupted()
    await create()
    assert (guests.root / "vz/images/101/vm-101-disk-1.raw").stat().st_size == 100 * MIB
    assert "101/vm-101-disk-2.raw" in guests.images and guests.notes == []


def config(vmid: int, text: str) -> VmConfig:
    return VmConfig.parse(vmid, text)


DISK = "scsi0: aa:100/vm-100-disk-0.raw\nunused0: aa:100/vm-100-disk-1.raw\n"
SNAPSHOT = "\n[one]\nscsi3: aa:100/vm-100-disk-1.raw\n"


@pytest.mark.parametrize(
    ("source", "target", "key", "to", "runs", "message"),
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
    source: str, target: str, key: str, to: str, runs: set[int], message: str
) -> None:
    with pytest.raises(GuestError, match=message):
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
    volumes = [volume(f"aa:100/vm-100-disk-{n}.raw") for n in range(5)]
    volumes += [volume("aa:100/vm-100-state-one.raw"), volume("aa:101/vm-101-disk-0.raw", vmid=101)]
    volumes[0] = volume("aa:100/vm-100-disk-0.raw", 2 * MIB)
    after, lines = rescanned(reassigned, volumes)
    assert after.settings["scsi0"] == "aa:100/vm-100-disk-0.raw,ssd=1,size=2M"
    assert after.settings["unused1"] == "aa:100/vm-100-disk-4.raw"
    assert len(after.unused) == 2 and len(lines) == 2
    assert lines[0] == "scsi0: the size of 'aa:100/vm-100-disk-0.raw' is 2M, but the configuration has 1M"
    assert rescanned(after, volumes) == (after, [])


async def test_a_rescan_looks_at_all_storages_and_a_dry_run_changes_nothing(guests: TwoGuests) -> None:
    kind = guests.node.storages.get("local")
    lost = await kind.allocate(101, 5 * MIB, "qcow2")
    await kind.grow(VolumeId.parse("local:100/vm-100-disk-0.raw"), 200 * MIB)
    rescan = Rescan(guests.node.manager, guests.node.storages)
    texts = [guests.config(vmid).document.render() for vmid in (100, 101)]
    await rescan.run([100, 101], guests.log, "root@pam", dry_run=True)
    assert [guests.config(vmid).document.render() for vmid in (100, 101)] == texts
    lines = list(guests.log.lines)
    assert len(lines) == 2
    await guests.store.write("nodes/n1/qemu-server/102.conf", "lock: backup\n")
    with pytest.raises(KvorumError, match="could not rescan VM 102"):
        await rescan.run([100, 102, 101], guests.log, "root@pam")
    assert guests.log.lines == lines * 2
    (warning,) = guests.log.warnings
    assert warning.startswith("VM 102 is unchanged: VM is locked (backup)")
    assert guests.config(100).disks["scsi0"].size_bytes == 200 * MIB
    assert guests.config(101).settings["unused0"] == str(lost)
