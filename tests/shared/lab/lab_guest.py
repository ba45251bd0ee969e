"""Boots the lab's guest, and reads its counter and its state."""

from __future__ import annotations

import shutil
from typing import TYPE_CHECKING

from lab_cluster import SHARED

from kvorum.devtools.lab.image import build

if TYPE_CHECKING:
    from lab_cluster import Cluster

GUEST_OS = ("--memory", "256", "--serial0", "socket", "--net0", "virtio,bridge=vmbr0")


def qmp_status(cluster: Cluster, node: str, vmid: int) -> object:
    """Returns the guest's run state according to QEMU."""
    current = cluster.get(node, f"/nodes/{node}/qemu/{vmid}/status/current")
    assert isinstance(current, dict)
    return current["qmpstatus"]


def boot(cluster: Cluster, vmid: int) -> None:
    """Start a guest from the test image, and wait until its counter runs. Its memory then has content."""
    shutil.copyfile(build(), cluster.lab.places.shared / "pulse.qcow2")
    target = ("--format", "qcow2", "--target-disk", "virtio0")
    cluster.run_ok("n1", "qm", "importdisk", str(vmid), "/mnt/shared/pulse.qcow2", SHARED, *target)
    cluster.run_ok("n1", "qm", "set", str(vmid), "--boot", "order=virtio0")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    wait_count(cluster, "n1", vmid)


def wait_count(cluster: Cluster, node: str, vmid: int) -> int:
    """Returns the next counter value on the guest's serial console. Waits up to two minutes."""
    script = f"""
import re, socket
text = b""
with socket.socket(socket.AF_UNIX) as serial:
    serial.settimeout(100)
    serial.connect("/run/qemu-server/{vmid}.serial0")
    while not (found := re.search(rb"count (\\d+)\\r?\\n", text)):
        part = serial.recv(4096)
        assert part, "the console closed"
        text += part
print(int(found[1]))
"""
    return int(cluster.run_ok(node, "python3", "-c", script, timeout_s=120))
