"""Tests hot-plugging of disks and network cards, migration afterwards, and changes that stay pending."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED
from lab_guest import GUEST_OS, boot, wait_count

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(240)


def settings(cluster: Cluster, node: str, vmid: int) -> dict[str, str]:
    lines = cluster.run_ok(node, "qm", "config", str(vmid), "--current", "1").splitlines()
    return dict(line.split(": ", 1) for line in lines)


def test_hot_plugged_devices_migrate_and_can_be_unplugged(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", "--scsihw", "virtio-scsi-pci", *GUEST_OS)
    boot(cluster, vmid)
    pid = cluster.pid("n1", vmid)

    def set_(node: str, *options: str) -> None:
        cluster.run_ok(node, "qm", "set", str(vmid), *options)

    set_(
        "n1",
        "--scsi1",
        f"{SHARED}:0.01",
        "--virtio1",
        f"{SHARED}:0.01,iothread=1",
        "--net1",
        "virtio,bridge=vmbr0",
    )
    threads = ("qm", "monitor", str(vmid), "info iothreads")
    assert "iothread-virtio1" in cluster.run_ok("n1", *threads)
    tap = f"/sys/class/net/tap{vmid}i1/master"
    assert cluster.run_ok("n1", "readlink", tap).strip().endswith("vmbr0")
    before = wait_count(cluster, "n1", vmid)
    cluster.run_ok("n1", "qm", "migrate", str(vmid), "n2", "--online", "1", timeout_s=180)
    assert wait_count(cluster, "n2", vmid) > before
    pid = cluster.pid("n2", vmid)
    assert "iothread-virtio1" in cluster.run_ok("n2", *threads)

    set_("n2", "--delete", "net1,scsi1,virtio1")
    now = settings(cluster, "n2", vmid)
    assert not {"net1", "scsi1", "virtio1"} & now.keys()
    assert {"unused0", "unused1"} <= now.keys(), "volumes are kept until they are destroyed by name"
    cluster.run_ok("n2", "test", "!", "-e", tap)
    assert "iothread" not in cluster.run_ok("n2", *threads)

    set_("n2", "--memory", "320", "--name", "later")
    assert settings(cluster, "n2", vmid)["memory"] == "256"
    output = cluster.run_ok("n2", "qm", "pending", str(vmid))
    assert "cur memory: 256\nnew memory: 320\n" in output
    assert "cur name: later\n" in output
    assert cluster.pid("n2", vmid) == pid
    cluster.run_ok("n2", "qm", "reboot", str(vmid), "--timeout", "60")
    assert settings(cluster, "n2", vmid)["memory"] == "320"
    assert "new" not in cluster.run_ok("n2", "qm", "pending", str(vmid))
    assert cluster.pid("n2", vmid) != pid
    assert wait_count(cluster, "n2", vmid) > before, "the counter continues from the disk"
