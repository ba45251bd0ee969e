"""Tests thin disks: blocks that a guest discards (TRIM) or zeroes are freed on the storage."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED
from lab_guest import GUEST_OS, boot

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(240)
MIB = 1 << 20
BUSYBOX = "/bin/busybox"


def test_blocks_that_a_guest_discards_are_freed_on_the_storage(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest(
        "n1", *GUEST_OS, "--agent", "1",
        "--virtio1", f"{SHARED}:0.1,format=qcow2,discard=on",
        "--virtio2", "local:0.1,format=raw,discard=on",
        "--virtio3", f"{SHARED}:0.1,format=qcow2",
    )  # fmt: skip
    boot(cluster, vmid)
    cluster.until("n1", f"qm guest cmd {vmid} ping", timeout_s=60)
    disks = {
        "vdb": f"/mnt/shared/images/{vmid}/vm-{vmid}-disk-0.qcow2",
        "vdc": f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.raw",
        "vdd": f"/mnt/shared/images/{vmid}/vm-{vmid}-disk-1.qcow2",
    }

    def used_bytes() -> dict[str, int]:
        counts = cluster.run_ok("n1", "stat", "--format", "%b", *disks.values()).split()
        return {name: int(blocks) * 512 for name, blocks in zip(disks, counts, strict=True)}

    before = used_bytes()
    for name in disks:
        options = (f"of=/dev/{name}", "bs=1M", "seek=32", "count=24", "conv=fsync")
        _run_in_guest(cluster, vmid, BUSYBOX, "dd", "if=/dev/urandom", *options)
    full = used_bytes()
    assert all(full[name] >= before[name] + 24 * MIB for name in disks), (before, full)

    _run_in_guest(cluster, vmid, BUSYBOX, "blkdiscard", "-o", str(32 * MIB), "-l", str(24 * MIB), "/dev/vdb")
    _run_in_guest(cluster, vmid, BUSYBOX, "dd", "if=/dev/zero", "of=/dev/vdc", "bs=1M", "seek=32", "count=24",
            "conv=fsync")  # fmt: skip
    _run_in_guest(cluster, vmid, BUSYBOX, "blkdiscard", "-o", str(32 * MIB), "-l", str(24 * MIB), "/dev/vdd")
    after = used_bytes()
    for name in ("vdb", "vdc"):
        assert after[name] <= full[name] - 20 * MIB, (name, full, after)
    assert after["vdd"] >= full["vdd"], "without discard=on no space is freed"


def _run_in_guest(cluster: Cluster, vmid: int, *argv: str) -> None:
    """Runs a program in the guest that must succeed."""
    result = json.loads(cluster.run_ok("n1", "qm", "guest", "exec", str(vmid), "--", *argv))
    assert result.get("exitcode") == 0, (argv, result)
