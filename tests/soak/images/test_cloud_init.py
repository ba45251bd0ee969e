"""Tests cloud-init with a real Debian guest: settings, login by key and password, and the guest agent."""

from __future__ import annotations

import asyncio
import json
import shlex
import shutil
from typing import TYPE_CHECKING

import asyncssh
import pytest
from lab_cluster import SHARED
from lab_tools.cloud_image import KERNEL_ARGUMENTS, build

from kvorum.devtools.lab import plan

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(900)
ADDRESS = "198.19.77.7"
_FREED = 0.8
"""The share of a deleted file's space that fstrim must free. It is below 1, as the block tables remain."""


def test_cloud_init_applies_the_configuration_to_a_debian_guest(
    cluster: Cluster, guest: GuestFactory
) -> None:
    image, shared = build(), cluster.lab.places.shared
    for file in (image.disk, image.kernel, image.initrd):
        shutil.copyfile(file, shared / file.name)
        (shared / file.name).chmod(0o644)
    cluster.run_ok("n1", "sh", "-c", "test -f /root/key || ssh-keygen -q -t ed25519 -N '' -f /root/key")
    boot = ["-kernel", f"/mnt/shared/{image.kernel.name}", "-initrd", f"/mnt/shared/{image.initrd.name}"]
    vmid = guest(
        "n1", "--name", "cloudy", "--memory", "768", "--cpu", "qemu64", "--serial0", "socket", "--agent", "1",
        "--net0", "virtio,bridge=vmbr0", "--ide2", f"{SHARED}:cloudinit", "--ciuser", "admin",
        "--cipassword", "first secret", "--ciupgrade", "0", "--sshkeys", "/root/key.pub",
        "--ipconfig0", f"ip={ADDRESS}/16", "--args", shlex.join([*boot, "-append", KERNEL_ARGUMENTS]),
        "--virtio0", f"{SHARED}:0,import-from=/mnt/shared/{image.disk.name},format=qcow2,discard=on",
    )  # fmt: skip
    cluster.run_ok("n1", "qm", "disk", "resize", str(vmid), "virtio0", "+512M")
    assert "cipassword: **********" in cluster.run_ok("n1", "qm", "config", str(vmid))
    assert "**********" in cluster.run_ok("n1", "qm", "cloudinit", "dump", str(vmid), "user")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    open_network(cluster)
    options = ("-o", "StrictHostKeyChecking=no", "-o", "ConnectTimeout=5")
    ssh = ("ssh", "-i", "/root/key", *options, f"admin@{ADDRESS}")
    cluster.until("n1", shlex.join([*ssh, "true"]), timeout_s=600)
    output = cluster.run_ok("n1", *ssh, "cloud-init status --wait; hostname; sudo -n id -u", timeout_s=600)
    assert output.split() == ["status:", "done", "cloudy", "0"], output
    grown = int(cluster.run_ok("n1", *ssh, "df --output=size --block-size=1M / | tail -n 1"))
    assert grown > image.size_mib + 400

    assert _can_log_in(cluster, "first secret")
    cluster.until("n1", f"qm guest cmd {vmid} ping", timeout_s=120)
    cluster.run_ok(
        "n1", "qm", "guest", "passwd", str(vmid), "admin", input="another secret\nanother secret\n"
    )
    assert _can_log_in(cluster, "another secret")
    assert not _can_log_in(cluster, "first secret")
    result = json.loads(cluster.run_ok("n1", "qm", "guest", "exec", str(vmid), "--", "/usr/bin/id", "-un"))
    assert (result["exitcode"], result["out-data"]) == (0, "root\n")
    for command, expected in (
        ("fsfreeze-freeze", "1"),
        ("fsfreeze-status", "frozen"),
        ("fsfreeze-thaw", "1"),
    ):
        assert expected in cluster.run_ok("n1", "qm", "guest", "cmd", str(vmid), command)
    _check_trim(cluster, vmid, ssh)

    cluster.run_ok("n1", "qm", "set", str(vmid), "--name", "cloudier")
    assert "new name: cloudier" in cluster.run_ok("n1", "qm", "cloudinit", "pending", str(vmid))
    cluster.run_ok("n1", "qm", "cloudinit", "update", str(vmid))
    assert "new name" not in cluster.run_ok("n1", "qm", "cloudinit", "pending", str(vmid))
    assert "cloudier" in cluster.run_ok("n1", "qm", "cloudinit", "dump", str(vmid), "user")


def open_network(cluster: Cluster) -> None:
    """Add addresses in the guest's network to n1 and to the lab's switch.

    The guest has no route to any other network.
    """
    for machine, device, address in (
        ("n1", "vmbr0", "198.19.255.1"),
        ("switch", f"sw{plan.GUEST_NETWORK}", "198.19.255.254"),
    ):
        cluster.lab.exec(machine, ["ip", "address", "replace", f"{address}/32", "dev", device], check=True)
        route = ["ip", "route", "replace", "198.19.0.0/16", "dev", device, "src", address]
        cluster.lab.exec(machine, route, check=True)


def _check_trim(cluster: Cluster, vmid: int, ssh: tuple[str, ...]) -> None:
    """Checks that fstrim in the guest frees a deleted file's space on the storage."""
    before = _used_bytes(cluster, vmid)
    cluster.run_ok("n1", *ssh, "dd if=/dev/urandom of=big bs=1M count=64 status=none && sync")
    full = _used_bytes(cluster, vmid)
    assert full > before + (60 << 20)
    cluster.run_ok("n1", *ssh, "rm big && sync")
    assert "paths" in cluster.run_ok("n1", "qm", "guest", "cmd", str(vmid), "fstrim")
    assert _used_bytes(cluster, vmid) < full - _FREED * (64 << 20)


def _used_bytes(cluster: Cluster, vmid: int) -> int:
    """Returns the bytes that the guest's disk occupies on the storage."""
    disk = f"/mnt/shared/images/{vmid}/vm-{vmid}-disk-0.qcow2"
    return int(cluster.run_ok("n1", "stat", "--format", "%b", disk)) * 512


def _can_log_in(cluster: Cluster, password: str) -> bool:
    """Returns whether admin can log in with this password, by SSH from the lab's network."""
    sock = cluster.lab.socket()
    sock.settimeout(20)
    sock.connect((ADDRESS, 22))
    sock.setblocking(False)

    async def try_login() -> bool:
        try:
            async with asyncssh.connect(
                ADDRESS, sock=sock, username="admin", password=password, known_hosts=None, client_keys=None,
                agent_path=None, login_timeout=60,
            ) as session:  # fmt: skip
                return (await session.run("id -un", check=True)).stdout == "admin\n"
        except asyncssh.PermissionDenied:
            return False

    return asyncio.run(try_login())
