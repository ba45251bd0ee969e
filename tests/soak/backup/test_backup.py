"""Tests that a real guest can be backed up while it writes, then destroyed, and restored with its data."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED
from lab_guest import GUEST_OS, boot, qmp_status, wait_count
from restic_repository import PASSWORD, create_repository

from kvorum.devtools.lab.demo import SHARED_MOUNT
from kvorum.devtools.lab.guest import ring

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(300)
DUMP = "/var/lib/vz/dump"


def read_counts(cluster: Cluster, vmid: int, disk: int, offset: int, folder: Path) -> ring.Sequence:
    """Returns the counter values that the guest wrote to one of its disks on the shared storage."""
    image = cluster.lab.places.shared / f"images/{vmid}/vm-{vmid}-disk-{disk}.qcow2"
    raw = folder / f"{vmid}-{disk}.raw"
    subprocess.run(["qemu-img", "convert", "-O", "raw", str(image), str(raw)], check=True)
    with raw.open("rb") as content:
        content.seek(offset)
        sequence = ring.read_sequence(content.read(ring.RING_BYTES))
    assert sequence is not None
    return sequence


@pytest.mark.parametrize("mode", ["snapshot", "stop"])
def test_a_restored_guest_has_its_data_from_the_time_of_the_backup(
    cluster: Cluster, guest: GuestFactory, tmp_path: Path, mode: str
) -> None:
    vmid = guest("n1", *GUEST_OS, "--virtio1", f"{SHARED}:0.0625,format=qcow2", "--name", "saved")
    number = str(vmid)
    boot(cluster, vmid)
    before = wait_count(cluster, "n1", vmid)
    output = cluster.run_ok(
        "n1", "vzdump", number, "--storage", "local", "--compress", "zstd", "--mode", mode
    )
    after = wait_count(cluster, "n1", vmid)
    print(output)
    assert "INFO: Backup job finished successfully" in output and qmp_status(cluster, "n1", vmid) == "running"
    assert "lock:" not in cluster.run_ok("n1", "qm", "config", number)
    match = re.search(rf"creating vzdump archive '({DUMP}/(vzdump-qemu-{vmid}-.*\.vma\.zst))'", output)
    assert match
    cluster.run_ok("n1", "qm", "stop", number)
    cluster.run_ok("n1", "qm", "destroy", number)
    output = cluster.run_ok("n1", "qmrestore", f"local:backup/{match[2]}", number)
    print(output)
    own = read_counts(cluster, vmid, 0, ring.OWN_RING_OFFSET_BYTES, tmp_path)
    other = read_counts(cluster, vmid, 1, ring.OTHER_RING_OFFSET_BYTES, tmp_path)
    for written in (own, other):
        assert written.missing == () and written.misplaced == ()
        assert before - 10 <= written.last <= after + 10
    assert abs(own.last - other.last) <= 1, "both disks were saved at the same instant"
    cluster.run_ok("n1", "qm", "start", number)
    assert wait_count(cluster, "n1", vmid) > own.last
    cluster.run_ok("n1", "rm", "-f", match[1])


def test_a_backup_passes_its_restore_test(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", *GUEST_OS, "--agent", "1")
    boot(cluster, vmid)
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    output = cluster.run_ok("n1", "vzdump", str(vmid), "--storage", "local", "--compress", "zstd")
    match = re.search(rf"creating vzdump archive '({DUMP}/(vzdump-qemu-{vmid}-.*\.vma\.zst))'", output)
    assert match
    output = cluster.run_ok("n1", "pvesm", "test-backup", f"local:backup/{match[2]}")
    print(output)
    assert "restore test passed: booted; service not checked: the guest agent answered" in output
    listed = cluster.run_ok("n1", "pvesm", "list", "local", "--vmid", str(vmid))
    assert "ok, 0 hours ago" in listed
    assert "restore-test" not in cluster.run_ok("n1", "qm", "list")
    cluster.run_ok("n1", "rm", "-f", match[1], f"{match[1]}.verified")


def test_a_guest_runs_during_its_live_restore(cluster: Cluster, guest: GuestFactory, tmp_path: Path) -> None:
    vmid = guest("n1", *GUEST_OS, "--virtio1", f"{SHARED}:0.0625,format=qcow2")
    boot(cluster, vmid)
    saved = wait_count(cluster, "n1", vmid)
    output = cluster.run_ok("n1", "vzdump", str(vmid), "--storage", "local", "--compress", "zstd")
    match = re.search(rf"creating vzdump archive '({DUMP}/(vzdump-qemu-{vmid}-.*\.vma\.zst))'", output)
    assert match
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    cluster.run_ok("n1", "qm", "destroy", str(vmid))
    output = cluster.run_ok("n1", "qmrestore", f"local:backup/{match[2]}", str(vmid), "--live-restore", "1")
    print(output)
    assert f"VM {vmid} started from the backup" in output and "lock:" not in cluster.run_ok(
        "n1", "qm", "config", str(vmid)
    )
    assert wait_count(cluster, "n1", vmid) > saved
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    own = read_counts(cluster, vmid, 0, ring.OWN_RING_OFFSET_BYTES, tmp_path)
    other = read_counts(cluster, vmid, 1, ring.OTHER_RING_OFFSET_BYTES, tmp_path)
    assert own.missing == other.missing == () and abs(own.last - other.last) <= 1
    cluster.run_ok("n1", "rm", "-f", match[1])


def test_an_incremental_backup_is_restored_live_on_another_node(
    cluster: Cluster, guest: GuestFactory, tmp_path: Path
) -> None:
    vmid = guest("n1", *GUEST_OS, "--virtio1", f"{SHARED}:0.0625,format=qcow2")
    number, repository = str(vmid), cluster.lab.places.shared / f"restic-{vmid}"
    create_repository(repository)
    settings = ("--repository", f"{SHARED_MOUNT}/{repository.name}", "--password", PASSWORD, "--shared", "1")
    cluster.run_ok("n1", "pvesm", "add", "restic", "vault", *settings, "--prune-backups", "keep-last=1")
    try:
        boot(cluster, vmid)
        cluster.run_ok("n1", "vzdump", number, "--storage", "vault")
        saved = wait_count(cluster, "n1", vmid)
        output = cluster.run_ok("n1", "vzdump", number, "--storage", "vault")
        print(output)
        assert "INFO: backup is incremental" in output and "INFO: pruned 1 backup(s)" in output
        assert "restic" not in cluster.run_ok("n1", "cat", "/proc/1/mounts")
        cluster.run_ok("n1", "qm", "stop", number)
        cluster.run_ok("n1", "qm", "destroy", number)
        [volume] = re.findall(r"vault:\S+", cluster.run_ok("n2", "pvesm", "list", "vault"))
        cluster.run_ok("n2", "qmrestore", volume, number, "--live-restore", "1")
        assert wait_count(cluster, "n2", vmid) > saved - 10
        cluster.run_ok("n2", "qm", "stop", number)
    finally:
        cluster.run_ok("n1", "pvesm", "remove", "vault")
    own = read_counts(cluster, vmid, 0, ring.OWN_RING_OFFSET_BYTES, tmp_path)
    other = read_counts(cluster, vmid, 1, ring.OTHER_RING_OFFSET_BYTES, tmp_path)
    assert own.missing == other.missing == () and abs(own.last - other.last) <= 1
