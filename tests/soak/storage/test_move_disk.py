"""Tests moving disks to other storages and guests, and finding unreferenced volumes, on real nodes."""

from __future__ import annotations

import json
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest
from lab_volumes import path_of

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory


@pytest.fixture(scope="module")
def moves(session_cluster: Cluster) -> Iterator[Cluster]:
    """A cluster with btrfs, ZFS, and a storage of 8 MiB on n1."""
    session_cluster.run_ok("n1", "pvesm", "add", "btrfs", "bt", "--path", "/mnt/btrfs", "--content", "images")
    session_cluster.run_ok("n1", "pvesm", "add", "zfspool", "zp", "--pool", "tank", "--sparse", "1")
    session_cluster.run_ok(
        "n1", "sh", "-c", "mkdir -p /mnt/small && mount -t tmpfs -o size=8m none /mnt/small"
    )
    session_cluster.run_ok("n1", "pvesm", "add", "dir", "small", "--path", "/mnt/small", "--nodes", "n1",
               "--content", "images")  # fmt: skip
    yield session_cluster
    for name in ("bt", "zp", "small"):
        session_cluster.run_ok("n1", "pvesm", "remove", name)
    session_cluster.run_ok("n1", "umount", "/mnt/small")


def volumes(cluster: Cluster, vmid: int) -> set[str]:
    """Returns all volumes of a guest on n1, as the storages list them."""
    volids = set()
    for name in ("local", "bt", "zp", "small"):
        lines = cluster.run_ok("n1", "pvesm", "list", name, "--vmid", str(vmid)).splitlines()[1:]
        volids |= {line.split()[0] for line in lines}
    return volids


def configured(cluster: Cluster, vmid: int) -> set[str]:
    """Returns all volumes that a guest's configuration refers to."""
    lines = cluster.run_ok("n1", "qm", "config", str(vmid)).splitlines()
    drives = [line.partition(": ")[2].partition(",")[0] for line in lines if f"-{vmid}-disk-" in line]
    return set(drives)


def fill(cluster: Cluster, vmid: int, mib: int) -> str:
    """Writes random data to the start of the guest's disk on ``local``. Returns the disk's checksum."""
    path = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.raw"
    script = f"dd if=/dev/urandom of={path} bs=1M count={mib} conv=notrunc status=none; sha256sum <{path}"
    return cluster.run_ok("n1", "sh", "-c", script)


def checksum(cluster: Cluster, volume: str) -> str:
    return cluster.run_ok("n1", "sh", "-c", f"sha256sum < {path_of(volume)}")


def test_a_running_guests_disk_moves_through_all_storage_kinds(moves: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", "--scsihw", "virtio-scsi-single", "--scsi0", "local:0.02,iothread=1")
    before = fill(moves, vmid, 8)
    moves.run_ok("n1", "qm", "start", str(vmid))
    pid = moves.pid("n1", vmid)
    for storage in ("bt", "zp", "local"):
        output = moves.run_ok("n1", "qm", "disk", "move", str(vmid), "scsi0", storage, "--delete", "1")
        assert "the copy is in sync" in output
        assert volumes(moves, vmid) == configured(moves, vmid) and len(configured(moves, vmid)) == 1
        assert f"scsi0: {storage}:" in moves.run_ok("n1", "qm", "config", str(vmid))
    assert moves.is_alive("n1", pid) and moves.status("n1", vmid) == "running"
    moves.run_ok("n1", "qm", "move-disk", str(vmid), "scsi0", "local", "--format", "qcow2")
    assert f"unused0: local:{vmid}/vm-{vmid}-disk-0.raw" in moves.run_ok("n1", "qm", "config", str(vmid))
    moves.run_ok("n1", "qm", "resize", str(vmid), "scsi0", "32M")
    moves.run_ok("n1", "qm", "stop", str(vmid))
    assert checksum(moves, f"local:{vmid}/vm-{vmid}-disk-0.raw") == before
    for storage in ("zp", "bt"):
        moves.run_ok("n1", "qm", "disk", "move", str(vmid), "scsi0", storage, "--delete", "1")
    assert configured(moves, vmid) == volumes(moves, vmid) == {
        f"bt:{vmid}/vm-{vmid}-disk-0.raw", f"local:{vmid}/vm-{vmid}-disk-0.raw",
    }  # fmt: skip
    one, other = (
        moves.run_ok("n1", "sh", "-c", f"head -c 8M {path_of(volume)} | sha256sum")
        for volume in (f"bt:{vmid}/vm-{vmid}-disk-0.raw", f"local:{vmid}/vm-{vmid}-disk-0.raw")
    )
    assert one == other
    moves.run_ok("n1", "qm", "start", str(vmid))


def test_a_target_that_is_too_small_leaves_the_guest_running(moves: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", "--scsihw", "virtio-scsi-pci", "--scsi0", "local:0.03")
    before = fill(moves, vmid, 24)
    for running in (False, True):
        if running:
            moves.run_ok("n1", "qm", "start", str(vmid))
        text = moves.fails("n1", "qm", "disk", "move", str(vmid), "scsi0", "small")
        assert "not enough space" in text and "has 8.0 MiB free" in text, text
        assert volumes(moves, vmid) == configured(moves, vmid) == {f"local:{vmid}/vm-{vmid}-disk-0.raw"}
        assert moves.run_ok("n1", "sh", "-c", "find /mnt/small -type f") == ""
    assert moves.status("n1", vmid) == "running"
    moves.run_ok("n1", "qm", "disk", "move", str(vmid), "scsi0", "bt", "--delete", "1")
    moves.run_ok("n1", "qm", "stop", str(vmid))
    assert checksum(moves, f"bt:{vmid}/vm-{vmid}-disk-0.raw") == before


def test_a_killed_or_cancelled_move_leaves_the_guest_intact_and_no_leftovers(
    moves: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", "--scsihw", "virtio-scsi-pci", "--scsi0", "local:0.03")
    fill(moves, vmid, 30)
    moves.run_ok("n1", "qm", "start", str(vmid))
    for storage, end in (("zp", "kill"), ("bt", "stop")):
        argv = ("qm", "disk", "move", str(vmid), "scsi0", storage, "--bwlimit", "2048")
        with moves.following("n1", *argv) as moving:
            moving.until("transferred")
            if end == "kill":
                moves.run_ok("n1", "systemctl", "reset-failed", "pvedaemon")
                moves.run_ok(
                    "n1", "systemctl", "kill", "--signal", "KILL", "--kill-whom", "main", "pvedaemon"
                )
                moves.until("n1", f"pvesh get /nodes/n1/qemu/{vmid}/status/current >/dev/null 2>&1")
            else:
                list_tasks = ("pvesh", "get", "/nodes/n1/tasks", "--source", "active", "--vmid", str(vmid))
                (task,) = json.loads(moves.run_ok("n1", *list_tasks, "--output-format", "json"))
                moves.run_ok("n1", "pvesh", "delete", f"/nodes/n1/tasks/{task['upid']}")
        moves.until("n1", f'test -z "$(pvesm list {storage} --vmid {vmid} | tail -n +2)"')
        assert volumes(moves, vmid) == configured(moves, vmid) == {f"local:{vmid}/vm-{vmid}-disk-0.raw"}
        assert moves.status("n1", vmid) == "running"
    start = time.monotonic()
    moves.run_ok("n1", "qm", "disk", "move", str(vmid), "scsi0", "zp", "--delete", "1")
    assert time.monotonic() - start < 60
    assert volumes(moves, vmid) == configured(moves, vmid) == {f"zp:vm-{vmid}-disk-0"}


def test_a_disk_is_reassigned_and_unreferenced_volumes_are_found(moves: Cluster, guest: GuestFactory) -> None:
    one = guest("n1", "--scsi0", "zp:0.01", "--scsi1", "bt:0.01")
    other = guest("n1", "--scsi0", "zp:0.01")
    for key in ("scsi0", "scsi1"):
        moves.run_ok("n1", "qm", "disk", "move", str(one), key, "--target-vmid", str(other),
                     "--target-disk", f"sata{key[-1]}")  # fmt: skip
    assert configured(moves, one) == volumes(moves, one) == set()
    expected = {f"zp:vm-{other}-disk-0", f"zp:vm-{other}-disk-1", f"bt:{other}/vm-{other}-disk-0.raw"}
    assert configured(moves, other) == volumes(moves, other) == expected
    moves.run_ok("n1", "qm", "start", str(other))
    assert "is running and uses sata1; detach the disk first" in moves.fails(
        "n1", "qm", "disk", "move", str(other), "sata1", "--target-vmid", str(one)
    )
    moves.run_ok("n1", "pvesm", "alloc", "bt", str(one), "", "1M")
    moves.run_ok("n1", "pvesm", "alloc", "zp", str(one), "", "1M")
    moves.run_ok("n1", "pvesm", "alloc", "zp", "8998", "", "1M")
    leftovers = moves.run_ok("n1", "qm", "disk", "leftovers")
    assert leftovers.count(f"to VM {one}, which does not name it") == 2, leftovers
    assert "'zp:vm-8998-disk-0' belongs to VM 8998, which does not exist" in leftovers
    output = moves.run_ok("n1", "qm", "disk", "cleanup", "--orphans", "1")
    assert "removed 'zp:vm-8998-disk-0'" in output and len(volumes(moves, one)) == 2
    assert volumes(moves, 8998) == set()
    dry = moves.run_ok("n1", "qm", "disk", "rescan", "--vmid", str(one), "--dryrun", "1")
    assert dry.count("found") == 2 and configured(moves, one) == set()
    moves.run_ok("n1", "qm", "rescan")
    assert configured(moves, one) == volumes(moves, one) and len(configured(moves, one)) == 2
