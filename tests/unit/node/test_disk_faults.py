"""Tests the entries about RAID arrays, pools and file systems. The soak plants these faults in a kernel."""

from unittest.mock import AsyncMock

import pytest

from kvorum.node.disks import faults
from kvorum.node.disks.health import Health, judge_pool
from kvorum.node.disks.tools import Hangs

MD, BTRFS, MOUNTS = "sys/block/md0/", "sys/fs/btrfs/a/", "proc/self/mountinfo"
DEGRADED, DISK = {f"{MD}md/degraded": "1"}, {f"{BTRFS}devices/sdb": ""}


@pytest.mark.parametrize(
    ("files", "codes"),
    [
        ({f"{MD}md/degraded": "0", f"{MD}md/sync_action": "check"}, []),
        (DEGRADED, ["disk-array-degraded"]),
        (DEGRADED | {f"{MD}md/sync_action": "recover"}, ["disk-array-rebuilding"]),
        (DEGRADED | {f"{MD}slaves/zd0p1": ""}, []),
        ({f"{MD}md/array_state": "broken"}, ["disk-array-degraded"]),
        (DISK | {f"{BTRFS}devinfo/1/error_stats": "read_errs 0\nwrite_errs 0"}, []),
        (DISK | {f"{BTRFS}devinfo/1/error_stats": "read_errs 0\nwrite_errs 10"}, ["disk-btrfs-errors"]),
        (DISK | {f"{BTRFS}devinfo/2/missing": "1"}, ["disk-btrfs-errors"]),
        ({MOUNTS: "1 1 8:1 / / rw - ext4 /dev/a rw,errors=remount-ro\n"}, []),
        ({MOUNTS: "1 1 8:1 / / ro - ext4 /dev/a ro\n"}, []),
        ({MOUNTS: "1 1 8:1 / / rw - btrfs /dev/a ro\n" * 2}, ["file-system-read-only"]),
        ({MOUNTS: "1 1 8:1 / /var/lib/lxc/200/rootfs rw - ext4 /dev/a ro\n"}, []),
    ],
)
def test_only_a_fault_is_an_entry(tmp_path, files, codes):
    for name, text in ({MOUNTS: ""} | files).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    assert [problem.code for problem in faults.find("n1", tmp_path)] == codes


@pytest.mark.parametrize(
    ("state", "counts", "errors", "codes"),
    [
        ("ONLINE", "0 0 0  (trimming)", "No known", []),
        ("ONLINE", "0 0 1.2K", "No known", ["errors"]),
        ("ONLINE", "0 0 4", "2", ["data-lost"]),
        ("DEGRADED", "3 0 0", "No known", ["degraded"]),
    ],
)
def test_a_pool_has_one_entry_for_one_fault(state, counts, errors, codes):
    status = f" state: {state}\nconfig:\n\n\t  sdb  ONLINE  {counts}\n\nerrors: {errors} data errors\n"
    assert [each.code.removeprefix("disk-pool-") for each in judge_pool("n1", "a", state, status)] == codes


async def test_a_pool_whose_status_hangs_keeps_its_entry(tmp_path):
    tools = AsyncMock(run=AsyncMock(side_effect=["a\tSUSPENDED\n", Hangs("no end")]))
    (problem,) = await Health(tools, tmp_path / "sectors").pool_problems("n1")
    assert problem.values["state"] == "SUSPENDED"


def test_the_remedy_for_lost_data_says_what_ends_the_entry():
    (problem,) = judge_pool("n1", "tank", "ONLINE", "errors: 2 data errors")
    assert "'zpool scrub tank' ends this entry" in problem.remedy
