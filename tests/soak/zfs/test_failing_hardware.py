"""Plants faults in a real kernel's md, ZFS, file systems and bonds, and reads the list of problems."""

import pytest

pytestmark = pytest.mark.timeout(3600)
FIND = """
import asyncio
from pathlib import Path
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.interfaces import Interfaces
from kvorum.node.disks.health import Health, Tools
from kvorum.node.network_problems import _problems_of_bonds

async def find():
    health = Health(Tools(), Path("/tmp/sectors"))
    bonds = _problems_of_bonds("n1", Interfaces.parse(""), await NetworkHost().running())
    for each in (*await health.kernel_problems("n1"), *await health.pool_problems("n1"), *bonds):
        print(each.code, [*each.values.values()][1])

asyncio.run(find())
"""
HEALTHY = """
modprobe -a loop raid1 xfs btrfs zfs bonding dummy
cd /tmp
for n in 0 1 2 3 4 5 6 7; do truncate -s 320M d$n; losetup /dev/loop$n d$n; done
for n in 0 2; do mdadm -C /dev/md$n -R --assume-clean -b none -l 1 -n 2 /dev/loop$n /dev/loop$((n + 1)); done
mkdir ext4 xfs btrfs meant
mkfs.ext4 -q /dev/loop4; mount -o errors=remount-ro /dev/loop4 ext4
mkfs.xfs -q /dev/loop5; mount /dev/loop5 xfs
mkfs.btrfs -q /dev/loop6; mount /dev/loop6 btrfs
mkfs.ext4 -q /dev/loop7; mount /dev/loop7 meant; mount -o remount,ro meant
truncate -s 64M z0 z1 z2
zpool create -O compression=off one /tmp/z0; zpool create -O compression=off two mirror /tmp/z1 /tmp/z2
for folder in /one /two btrfs; do yes precious | head -c 100000 >$folder/file; done
sync; zpool sync
ip link add bond7 up type bond mode active-backup miimon 100
for card in c0 c1; do ip link add $card type dummy; ip link set $card master bond7; done
"""
DAMAGE = """
import mmap
for name in ("z0", "z1", "d6"):
    with open(f"/tmp/{name}", "r+b") as file, mmap.mmap(file.fileno(), 0) as data:
        data[data.find(b"precious\\n" * 9)] = 0
"""
FAULTS = """
mdadm /dev/md0 --fail /dev/loop0
mdadm /dev/md2 --fail /dev/loop2; until mdadm /dev/md2 --remove /dev/loop2; do sleep 1; done
echo 2048 >/sys/block/md2/md/sync_max; echo 1 >/sys/block/md2/md/sync_speed_max
mdadm /dev/md2 --add /dev/loop2
echo test >/sys/fs/ext4/loop4/trigger_fs_error
xfs_io -x -c shutdown /tmp/xfs
btrfs scrub start -B /tmp/btrfs || true
zpool scrub -w one two
ip link set c1 carrier off
"""
CACHE = """
import subprocess
from pathlib import Path
from kvorum.core import node_memory
from kvorum.node.setup.packages import _limit_zfs_cache

before = node_memory.read()
subprocess.run(["dd", "if=/big/file", "of=/dev/null", "bs=1M"], check=True)
after = node_memory.read()
assert after.zfs_cache > 250 << 20 and before.available - after.available < 120 << 20, (before, after)
limit = _limit_zfs_cache(Path("/"))
assert f"c_max 4 {limit} " in " ".join(Path("/proc/spl/kstat/zfs/arcstats").read_text().split())
"""


def test_the_cache_of_zfs_counts_as_free_and_takes_its_limit(zfs_kernel):
    zfs_kernel.shell(
        "modprobe zfs; truncate -s 500M /tmp/big\n"
        "zpool create -O compression=off -O checksum=off big /tmp/big\n"
        "dd if=/dev/zero of=/big/file bs=1M count=300; zpool export big; zpool import -d /tmp/big big",
        timeout_s=900,
    )
    try:
        zfs_kernel.python(CACHE, timeout_s=900)
    finally:
        zfs_kernel.shell("zpool destroy big; rm /tmp/big", timeout_s=900)


def test_each_fault_gets_its_entry_and_healthy_hardware_gets_none(zfs_kernel):
    zfs_kernel.shell(HEALTHY, timeout_s=900)
    assert zfs_kernel.python(FIND, timeout_s=900) == ""
    zfs_kernel.python(DAMAGE, timeout_s=900)
    zfs_kernel.shell(FAULTS, timeout_s=900)
    assert zfs_kernel.python(FIND, timeout_s=900).splitlines() == [
        "disk-array-degraded /dev/md0",
        "disk-array-rebuilding /dev/md2",
        "disk-btrfs-errors /dev/loop6",
        "file-system-read-only /tmp/ext4",
        "file-system-read-only /tmp/xfs",
        "disk-pool-data-lost one",
        "disk-pool-errors two",
        "bond-card-down bond7",
    ]
