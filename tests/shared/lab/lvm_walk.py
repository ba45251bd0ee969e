"""Tests ``lvmthin`` and ``lvm`` storages with real LVM. Runs inside a virtual machine with its own kernel.

The argument names a check. Each check gets a volume group of its own, on a disk that is full of old data.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import subprocess
import sys
from collections.abc import Awaitable, Iterator, Sequence
from pathlib import Path
from threading import Event

from memory_store import MemoryStore
from permits import ANYTHING

from kvorum.core.ids import VolumeId
from kvorum.core.paths import Paths
from kvorum.core.recovery import DaemonLog
from kvorum.node.disks.changes import Changes
from kvorum.node.disks.tools import Tools
from kvorum.storage import StorageError, Storages
from kvorum.storage.kinds.lvm import archive, commands, remedies
from kvorum.storage.kinds.lvm.base import LogicalStorage
from kvorum.storage.kinds.lvm.thin import LvmThinStorage
from kvorum.storage.kinds.registry import entry_of
from kvorum.storage.problems import find_problems

MIB = 1 << 20
GROUP = sys.argv[1].replace("_", "-")
STORE = MemoryStore("n1")
STORAGES = Storages(STORE, Paths.system(), ())


def sh(script: str) -> str:
    return subprocess.run(["sh", "-euc", script], check=True, stdout=subprocess.PIPE, text=True).stdout


def storage(type: str, node: Storages = STORAGES, **settings: str) -> LogicalStorage:
    return LogicalStorage.of(node.open(entry_of(type, "s1", {"vgname": GROUP, **settings})))


def thin() -> LvmThinStorage:
    sh(f"lvcreate -y --type thin-pool -L 16M --poolmetadatasize 2M --poolmetadataspare n -n data {GROUP}")
    return LvmThinStorage.of(storage("lvmthin", thinpool="data"))


def write(path: Path, word: str) -> None:
    with path.open("r+b") as file:
        file.write(word.encode().ljust(512, b"\0"))
        file.flush()
        os.fsync(file.fileno())


def read(path: Path) -> str:
    """Returns all that a device holds besides zeroes."""
    return path.read_bytes().replace(b"\0", b"").decode()


def volumes() -> set[str]:
    return set(sh(f"lvs --noheadings -o lv_name {GROUP}").split())


def new_disk(name: str, mib: int = 96) -> str:
    return sh(f"truncate -s {mib}M /tmp/{GROUP}.{name}; losetup --find --show /tmp/{GROUP}.{name}").strip()


async def follow_remedy(code: str, disk: str = "") -> None:
    """Run the commands of the only problem, as they stand there."""
    (problem,) = await find_problems("thin-pools", STORAGES, "n1")
    command = problem.remedy.partition("run on n1: ")[2]
    assert problem.code == code and (remedies.NEW_DISK in command) == bool(disk), problem
    sh(command.replace(remedies.NEW_DISK, disk))
    assert await find_problems("thin-pools", STORAGES, "n1") == []


async def refused(words: str, operation: Awaitable[object]) -> None:
    try:
        await operation
    except StorageError as error:
        assert words in str(error) and "\n" not in str(error), error
    else:
        raise AssertionError(f"not refused: {words}")


@contextlib.contextmanager
def crashing_after(changes: int) -> Iterator[None]:
    """Let LVM fail for good after this many commands that change something."""
    execute, left = commands.execute, [changes]

    def counted(arguments: Sequence[str], abort: Event | None) -> tuple[int, str, str]:
        left[0] -= arguments[0] not in ("pvs", "vgs", "lvs")
        return execute(arguments, abort) if left[0] >= 0 else (5, "", "the power is off")

    commands.execute = counted
    try:
        yield
    finally:
        commands.execute = execute


async def thin_disks() -> None:
    kind = thin()
    disk = await kind.allocate(100, 540_672)
    path = kind.path(disk)
    write(path, "first")
    assert read(path) == "first"
    await kind.snapshot(disk, "one")
    await kind.grow(disk, 7 * MIB + 1)
    write(path, "second")
    await kind.snapshot(disk, "two_b")
    async with STORAGES.volumes.opened.using(kind, disk, "a test"), kind.reading(disk, "one") as source:
        assert read(source.path) == "first"
    assert not source.path.exists()
    with path.open("rb"):
        await refused("in use", kind.rollback(disk, "one", ANYTHING))
    await kind.rollback(disk, "one", ANYTHING)
    assert (read(path), await kind.size(disk)) == ("first", 4 * MIB)
    moved = await kind.hand_over(disk, 101)
    assert await kind.snapshots(moved) == {"one", "two_b"}
    clone = await kind.clone(moved, "two_b", 102)
    base = await kind.make_base(clone)
    linked = await kind.clone(base, None, 103)
    assert (
        await kind.free(base, ANYTHING)
        and await kind.free(moved, ANYTHING)
        and not await kind.free(moved, ANYTHING)
    )
    assert read(kind.path(linked)) == "second" and volumes() == {"data", "vm-103-disk-0"}
    assert [(row.volid, row.size) for row in kind.list_blocking()] == [(str(linked), 8 * MIB)]


async def thick_disks() -> None:
    kind = storage("lvm", shared="1")
    disk, other = await asyncio.gather(kind.allocate(100, 5 * MIB), kind.allocate(100, MIB))
    assert not kind.path(disk).exists() and not await kind.active_volumes()
    async with STORAGES.volumes.opened.using(kind, disk, "a test") as opened:
        write(opened.path, "mine")
        with opened.path.open("rb") as guest:
            await kind.before_growing(disk, 17 * MIB)
            assert guest.seek(0, os.SEEK_END) == 20 * MIB
        assert read(opened.path) == "mine"
    await refused("insufficient free space", kind.grow(disk, 1 << 30))
    assert await kind.free(other, ANYTHING) and volumes() == {disk.name}
    await refused("no volume group 'none'", storage("lvm", vgname="none").activate())
    await refused("has no thin pool 'data'", storage("lvmthin", thinpool="data").activate())


async def adoption() -> None:
    """The volumes have the names and attributes of those in listings from Proxmox VE."""
    kind = thin()
    sh(f"""for name in vm-100-disk-0 base-900-disk-0 vm-100-state-clean vm-100-disk-1.qcow2 mine; do
        lvcreate -V 4M -n $name --thinpool {GROUP}/data; done
        lvcreate -y -L 4M -n vm-100-disk-2 {GROUP}
        printf template >/dev/{GROUP}/base-900-disk-0; printf clean >/dev/{GROUP}/vm-100-disk-0; sync
        lvchange -an -pr -ky {GROUP}/base-900-disk-0
        lvcreate -s -n vm-101-disk-0 {GROUP}/base-900-disk-0 -prw -kn
        lvcreate -s -pr -n snap_vm-100-disk-0_clean {GROUP}/vm-100-disk-0
        lvcreate -s -n nightly {GROUP}/vm-100-disk-0
        printf later >/dev/{GROUP}/vm-100-disk-0; sync; vgchange -an {GROUP}""")
    await kind.activate()
    names = ["base-900-disk-0", "vm-100-disk-0", "vm-100-state-clean", "vm-101-disk-0"]
    assert [row.volid for row in kind.list_blocking()] == [f"s1:{name}" for name in names]
    base, disk, _, clone = (VolumeId("s1", name) for name in names)
    for volume, word in ((base, "template"), (clone, "template"), (disk, "later")):
        async with STORAGES.volumes.opened.using(kind, volume, "a test") as opened:
            assert read(opened.path) == word
    await kind.rollback(disk, "clean", ANYTHING)
    assert read(kind.path(disk)) == "clean"
    assert await kind.free(disk, ANYTHING) and not await kind.free(VolumeId("s1", "vm-100-disk-2"), ANYTHING)
    await refused("is not a disk", kind.free(VolumeId("s1", "mine"), ANYTHING))
    await refused("qcow2", kind.free(VolumeId("s1", "vm-100-disk-1.qcow2"), ANYTHING))
    assert {"mine", "nightly", "vm-100-disk-2", "vm-100-disk-1.qcow2"} < volumes()


async def thin_crashes() -> None:
    kind = thin()
    disk = await kind.allocate(100, MIB)
    write(kind.path(disk), "first")
    for name in ("one", "two"):
        await kind.snapshot(disk, name)
    for changes in range(1, 4):
        write(kind.path(disk), "later")
        with crashing_after(changes):
            await refused("power is off", kind.rollback(disk, "one", ANYTHING))
        assert [row.volid for row in kind.list_blocking()] == [str(disk)]
        await kind.rollback(disk, "one", ANYTHING)
        assert read(kind.path(disk)) == "first" and len(volumes()) == 4
    new = kind.reassigned_name(disk, 101)
    for changes in range(1, 4):
        with crashing_after(changes):
            await refused("power is off", kind.hand_over(disk, 101))
        await kind.hand_over(new, 100)
        assert await kind.snapshots(disk) == {"one", "two"}


async def thick_crashes() -> None:
    kind, disk = storage("lvm", shared="1"), VolumeId("s1", "vm-100-disk-0")
    with crashing_after(1):
        await refused("power is off", kind.allocate(100, MIB))
    await refused("has not finished erasing", kind.activate_volume(disk))
    assert await kind.free(disk, ANYTHING) and await kind.allocate(100, MIB) == disk
    for changes in (1, 2):
        with crashing_after(changes):
            await refused("power is off", kind.grow(disk, 12 * MIB))
        assert await kind.size(disk) == 4 * MIB
    await kind.grow(disk, 12 * MIB)
    await kind.activate_volume(disk)
    assert read(kind.path(disk)) == "" and volumes() == {disk.name}
    # Another node removes the disk and creates a smaller one, while this node still has the old device.
    sh(f"""lvremove -f --driverloaded n {GROUP}/{disk.name}
        lvcreate -L 4M -n {disk.name} -an -Zn --driverloaded n {GROUP}""")
    await kind.activate_volume(disk)
    assert len(kind.path(disk).read_bytes()) == 4 * MIB


async def full_pool() -> None:
    """QEMU runs as a guest's user, pauses on the full pool, and goes on when the pool has grown."""
    sh("echo 1 >/sys/module/dm_thin_pool/parameters/no_space_timeout")
    kind = thin()
    await STORE.write("storage.cfg", f"lvmthin: s1\n\tvgname {GROUP}\n\tthinpool data\n")
    disk = await kind.allocate(100, 24 * MIB)
    path = kind.path(disk)
    os.chown(path, 12345, 12345)
    await kind.snapshot(disk, "one")  # udev must not take the device back
    assert await find_problems("thin-pools", STORAGES, "n1") == []
    fill = ["qemu-io", "-f", "raw", "-t", "none", "-c", "write -P 7 0 20M", str(path)]
    written = subprocess.run(fill, user=12345, capture_output=True, text=True, check=False)
    assert "No space left" in written.stdout + written.stderr, written
    assert [problem.code for problem in await find_problems("thin-pools", STORAGES, "n1")] == [
        "thin-pool-filling"
    ]
    await refused("is full", kind.allocate(101, MIB))
    sh(f"lvextend -L 32M {GROUP}/data")
    subprocess.run(fill, user=12345, check=True)
    assert kind.status_blocking().used == 20 * MIB
    sh(f"blkdiscard -f {path}; lvchange --zero n {GROUP}/data")
    assert kind.status_blocking().used == 0
    assert [problem.code for problem in await find_problems("thin-pools", STORAGES, "n1")] == [
        "thin-pool-unzeroed"
    ]
    await refused("lvchange --zero y", kind.allocate(101, MIB))


async def guests_signatures() -> None:
    kind = thin()
    path = kind.path(await kind.allocate(100, 8 * MIB))
    sh(f"mkswap -L of-the-guest {path}; udevadm trigger --settle {path}")
    assert not Path("/dev/disk/by-label/of-the-guest").exists()
    sh(f"lvcreate -V 8M -n own --thinpool {GROUP}/data; mkswap -L of-the-host /dev/{GROUP}/own")
    sh(f"udevadm trigger --settle /dev/{GROUP}/own; test -e /dev/disk/by-label/of-the-host")
    sh(f"""wipefs -a {path}; pvcreate --config devices/scan_lvs=1 {path}
        vgcreate --config devices/scan_lvs=1 inner {path}; udevadm trigger --settle {path}""")
    assert "inner" not in sh("vgs")


async def other_node() -> None:
    """Another node, with /run/lvm and /etc/lvm of its own, makes a group on a LUN that this one saw empty."""
    lun, kind = new_disk("lun"), storage("lvm", vgname="san", shared="1")
    sh("udevadm settle; vgs; grep -q ^scan: /run/lvm/hints")
    await refused("no volume group 'san'", kind.activate())
    sh("udevadm control --stop-exec-queue")  # udev would not notice another node's writes
    try:
        own_files = "mount -t tmpfs run /run/lvm; mount -t tmpfs etc /etc/lvm"
        sh(f"unshare -m sh -euc '{own_files}; vgcreate san {lun}'")
        assert "san" not in sh("vgs")
        await kind.activate()
    finally:
        sh("udevadm control --start-exec-queue")
    assert await kind.free(await kind.allocate(100, MIB), ANYTHING)


async def guests_group() -> None:
    """A guest has a group with the storage's name in its logical volume, and on a disk of its own."""
    passed, images = new_disk("passed", 8), list[bytes]()
    for _ in range(2):  # LVM makes such a group only while /dev has no folder of its name
        sh(f"vgcreate --devices {passed} --config backup/backup=0 {GROUP} {passed}")
        images.append(Path(passed).read_bytes()[:MIB])
        sh(f"wipefs -a {passed}")
    kind, config = thin(), Path("/etc/lvm/lvmlocal.conf")
    disk, old = await kind.allocate(100, 8 * MIB), config.read_text()
    await STORE.write(
        "nodes/n1/qemu-server/100.conf", f"#{sh('pvs --noheadings -o pv_name')}scsi1: {passed}\n"
    )
    try:
        config.write_text("devices { scan_lvs = 1 }\n")
        for device, image in zip((kind.path(disk), Path(passed)), images, strict=True):
            with device.open("r+b") as file:
                file.write(image)
                os.fsync(file.fileno())
        assert sh("pvs --noheadings -o vg_name").split() == [GROUP] * 3
        other = await kind.allocate(101, MIB)
        write(kind.path(other), "first")
        await kind.snapshot(other, "one")
        write(kind.path(other), "later")
        await kind.rollback(other, "one", ANYTHING)
        assert read(kind.path(other)) == "first" and await kind.free(other, ANYTHING)
        assert disk.name in Path(f"/etc/lvm/backup/{GROUP}").read_text()
        changes = Changes(Tools(), Path("/tmp/changes"))
        assert len(await changes.report("vg", "vg_name", *await changes.without_guests(STORE))) == 1
        # The administrator's filter and devices file hide the storage's own disk.
        config.write_text(f'devices {{ global_filter = ["a|^{passed}$|", "r|.*|"] }}\n')
        await refused("is in a guest's disk", kind.allocate(101, MIB))
        assert await changes.report("vg", "vg_name", *await changes.without_guests(STORE)) == []
        config.write_text("devices { use_devicesfile = 1 }\n")
        sh(f"lvm lvmdevices --adddev {passed}")
        await refused("is in a guest's disk", kind.allocate(101, MIB))
    finally:
        config.write_text(old)
        sh(f"rm -rf /etc/lvm/devices; wipefs -a {passed}")
    assert await kind.exists(disk)


async def small_archive() -> None:
    """Snapshots leave nothing, leftovers of snapshots are cleared, and a removed disk comes back."""
    pool, kind, folder = thin(), storage("lvm"), archive.folder()
    disk, thick = await pool.allocate(100, MIB), await kind.allocate(101, MIB)
    write(kind.path(thick), "mine")
    before = set(folder.iterdir())
    for _ in range(3):
        await pool.snapshot(disk, "one")
        await pool.delete_snapshot(disk, "one", ANYTHING)
    assert set(folder.iterdir()) == before
    sh(f"""lvm lvcreate --snapshot --permission r --name snap_{disk.name}_old {GROUP}/{disk.name}
        lvm lvremove --force {GROUP}/snap_{disk.name}_old""")
    await kind.free(thick, ANYTHING)
    assert archive.trim(folder, Event()) >= 2
    (copy,) = set(folder.iterdir()) - before
    sh(f"vgcfgrestore --yes --force --file {copy} {GROUP}")
    await kind.activate_volume(thick)
    assert read(kind.path(thick)) == "mine"


async def full_area() -> None:
    """Long tags stand for a thousand snapshots."""
    kind = thin()
    await STORE.write("storage.cfg", f"lvmthin: s1\n\tvgname {GROUP}\n\tthinpool data\n")
    disk = await kind.allocate(100, MIB)
    write(kind.path(disk), "mine")

    def fill(numbers: range) -> None:
        tags = [word for number in numbers for word in ("--addtag", f"{number:01000}")]
        commands.run(("vgchange", *tags, GROUP))

    fill(range(480))
    await refused("metadata area is full", asyncio.to_thread(fill, range(480, 600)))
    await follow_remedy("lvm-metadata-filling", new_disk("more"))
    fill(range(480, 1100))
    await kind.snapshot(disk, "one")
    assert read(kind.path(disk)) == "mine" and await find_problems("thin-pools", STORAGES, "n1") == []


async def own_pool() -> None:
    """The remedies work on a pool from the tab Disks, which leaves little of its group free."""
    await Changes(Tools(), Path("/tmp/changes")).make_group(
        "own", new_disk("own", 300), DaemonLog(), thin=True
    )
    await STORE.write("storage.cfg", "lvmthin: s1\n\tvgname own\n\tthinpool own\n")
    kind = STORAGES.get("s1")
    assert isinstance(kind, LvmThinStorage)
    report = await kind.read()
    assert report.area_size >= commands.METADATA_AREA and report.area_percent <= 1
    path = kind.path(await kind.allocate(100, 400 * MIB))
    mib = kind.status_blocking().total * 9 // 10 // MIB
    sh(f"qemu-io -f raw -t none -c 'write -P 7 0 {mib}M' {path}")
    await follow_remedy("thin-pool-filling", new_disk("second"))
    for disk in ("", new_disk("third", 400)):
        report = await kind.read()
        command = remedies.larger_pool_metadata("own", report, pool := kind.pool_in(report))
        assert (remedies.NEW_DISK in command) == bool(disk), command
        sh(command.replace(remedies.NEW_DISK, disk))
        assert kind.pool_in(await kind.read()).metadata_size > pool.metadata_size
    sh(f"vgextend own {new_disk('fourth', 800)}")
    report = await kind.read()
    sh(remedies.larger_pool("own", report, pool := kind.pool_in(report)))
    assert kind.status_blocking().total == 2 * pool.size
    sh(f"qemu-io -f raw -c 'read -P 7 0 {mib}M' {path}; vgchange -an own")


async def thin_stamps() -> None:
    kind = thin()
    disk = await kind.allocate(100, 8 * MIB)
    write(kind.path(disk), "first")
    stamp = await kind.write_stamp(disk)
    await kind.snapshot(disk, "one")
    disk = await kind.hand_over(disk, 101)
    path, reboot = kind.path(disk), f"vgchange -an {GROUP}"
    assert read(path) == "first" and await kind.is_unwritten(disk, stamp)
    sh(reboot)
    assert await kind.is_unwritten(disk, stamp)
    overwrite = f"echo other | dd of={path} conv=fsync status=none"
    merge = f"lvconvert --merge {GROUP}/snap_{disk.name}_one"
    for change in (overwrite, overwrite, merge, f"blkdiscard {path}", f"{overwrite} seek=4096; {reboot}"):
        sh(change)
        assert not await kind.is_unwritten(disk, stamp), change
        stamp = await kind.write_stamp(disk)
        assert await kind.is_unwritten(disk, stamp), change
    await kind.free(disk, ANYTHING)
    await refused("does not exist", kind.is_unwritten(disk, stamp))


async def thin_holes() -> None:
    kind, block = thin(), 64 << 10
    disk = await kind.allocate(100, 500 << 30)
    assert await kind.data_ranges(disk) == []
    wanted = [(0, 3 * block), (400 << 30, block)]
    with kind.path(disk).open("r+b", buffering=0) as in_use:
        for offset in (2 * block, 400 << 30, 0, block):
            os.pwrite(in_use.fileno(), b"data", offset)
            os.fsync(in_use.fileno())
        await kind.snapshot(disk, "one")
        assert [*await asyncio.gather(kind.data_ranges(disk), kind.data_ranges(disk))] == [wanted, wanted]
    pool = f"{GROUP.replace('-', '--')}-data-tpool"
    sh(f"dmsetup message {pool} 0 reserve_metadata_snap")  # as another program would
    kind.status_blocking()
    assert await kind.data_ranges(disk) is None and " - rw " not in sh(f"dmsetup status {pool}")
    kind._metadata_record.write_text(pool)  # as a crash would leave it
    sh(f"vgchange -an {GROUP}; vgchange -ay {GROUP}")
    kind.status_blocking()
    assert " - rw " in sh(f"dmsetup status {pool}") and not kind._metadata_record.exists()


async def fakes_facts() -> None:
    import lvm_facts

    lvm_facts.thick(GROUP)
    sh(f"lvremove -f {GROUP}/a")
    thin()
    lvm_facts.thin(GROUP)


async def twenty_disks() -> None:
    """Two nodes' daemons create and remove disks in one shared group at the same time."""
    nodes = [storage("lvm", Storages(STORE, Paths.system(), ()), shared="1") for _ in range(2)]
    disks = await asyncio.gather(*(nodes[number % 2].allocate(100, MIB) for number in range(20)))
    assert volumes() == {disk.name for disk in disks} and len(set(disks)) == 20
    assert all(await asyncio.gather(*(nodes[0].free(disk, ANYTHING) for disk in disks))) and not volumes()


Path(f"/tmp/{GROUP}").write_bytes(b"old " * (24 * MIB))
sh(f"vgcreate {GROUP} $(losetup --find --show /tmp/{GROUP})")
try:
    asyncio.run(globals()[sys.argv[1]]())
finally:  # the next check needs the memory, and must not find these groups
    sh(f"vgchange -an; losetup -D; rm /tmp/{GROUP}*")
print("done")
