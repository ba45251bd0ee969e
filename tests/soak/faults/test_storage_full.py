"""Tests a really full storage: its guests pause, lose no data, and resume once there is space.

A clone or a snapshot that runs out of space must fail with a clear error and leave nothing behind.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from typing import TYPE_CHECKING

import pytest
from lab_guest import GUEST_OS, boot, qmp_status, wait_count

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(300)
TINY = "/mnt/tiny"


@pytest.fixture(scope="module")
def tiny(session_cluster: Cluster) -> Iterator[Cluster]:
    """A cluster with a storage of 12 MiB on n1."""
    session_cluster.run_ok("n1", "sh", "-c", f"mkdir -p {TINY} && mount -t tmpfs -o size=12m none {TINY}")
    session_cluster.run_ok(
        "n1", "pvesm", "add", "dir", "tiny", "--path", TINY, "--nodes", "n1", "--content", "images"
    )
    yield session_cluster
    session_cluster.run_ok("n1", "pvesm", "remove", "tiny")
    session_cluster.run_ok("n1", "umount", TINY)


def images(cluster: Cluster) -> list[str]:
    """Returns all images on the small storage."""
    return cluster.run_ok("n1", "find", TINY, "-type", "f", "-printf", "%f\n").split()


def in_guest(cluster: Cluster, vmid: int, script: str, *options: str) -> dict[str, object]:
    """Runs a shell script in the guest and returns the agent's result."""
    argv = ("qm", "guest", "exec", str(vmid), *options, "--", "/bin/busybox", "sh", "-c", script)
    result: dict[str, object] = json.loads(cluster.run_ok("n1", *argv))
    return result


def test_a_guest_whose_storage_is_full_pauses_and_loses_nothing(tiny: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", *GUEST_OS, "--agent", "1", "--virtio1", "tiny:0.046875,format=qcow2")
    number = str(vmid)
    boot(tiny, vmid)
    tiny.until("n1", f"qm guest cmd {vmid} ping", timeout_s=60)
    data = "yes 'every line is kept' | dd bs=1M count=20 iflag=fullblock 2>/dev/null"
    checksum = in_guest(tiny, vmid, f"{data} | md5sum")["out-data"]
    # Skip the start of the disk, where the guest keeps a ring buffer for its counter.
    write = f"{data} | dd of=/dev/vdb bs=64k seek=256 conv=fsync 2>&1"
    writing = in_guest(tiny, vmid, write, "--synchronous", "0")["pid"]
    status = f"pvesh get /nodes/n1/qemu/{vmid}/status/current --output-format json"
    tiny.until("n1", f"{status} | grep -q '\"io-error\"'", 60)
    current = json.loads(tiny.run_ok("n1", "sh", "-c", status))
    assert current["status"] == "running" and current["kvorum-trouble"] == (
        f"no space left at virtio1 ('tiny:{vmid}/vm-{vmid}-disk-0.qcow2'); free some space on its storage, "
        f"then run 'qm resume {vmid}'"
    )
    assert f"VM {vmid} is paused: no space left at virtio1" in tiny.run_ok(
        "n1", "journalctl", "-u", "pvedaemon"
    )

    old_images = images(tiny)
    clone = ("qm", "clone", number, "8499", "--full", "1", "--storage", "tiny", "--format", "raw")
    assert_out_of_space(tiny, vmid, clone, old_images)
    assert qmp_status(tiny, "n1", vmid) == "io-error"
    tiny.run_ok("n1", "systemctl", "restart", "pvedaemon")
    assert json.loads(tiny.run_ok("n1", "sh", "-c", status))["kvorum-trouble"].startswith(
        "no space left at virtio1"
    )
    tiny.run_ok("n1", "mount", "-o", "remount,size=64m", TINY)
    tiny.run_ok("n1", "qm", "resume", number)
    assert qmp_status(tiny, "n1", vmid) == "running"
    assert "kvorum-trouble" not in tiny.run_ok("n1", "sh", "-c", status)
    tiny.until("n1", f"qm guest exec-status {vmid} {writing} | grep -q exitcode", 90)
    read = "dd if=/dev/vdb bs=1M skip=16 count=20 2>/dev/null | md5sum"
    assert in_guest(tiny, vmid, read)["out-data"] == checksum

    tiny.run_ok("n1", "mount", "-o", "remount,size=28m", TINY)
    tiny.run_ok("n1", "qm", "set", number, "--vmstatestorage", "tiny")
    pid, before = tiny.pid("n1", vmid), wait_count(tiny, "n1", vmid)
    for command in (
        ("qm", "snapshot", number, "full", "--vmstate", "1"),
        clone,
        ("qm", "disk", "move", number, "virtio0", "tiny", "--format", "raw"),
    ):
        assert_out_of_space(tiny, vmid, command, old_images)
        assert tiny.pid("n1", vmid) == pid and qmp_status(tiny, "n1", vmid) == "running"
    assert wait_count(tiny, "n1", vmid) > before
    tiny.run_ok("n1", "qm", "stop", number)
    tiny.run_ok("n1", "qemu-img", "check", f"{TINY}/images/{vmid}/vm-{vmid}-disk-0.qcow2")


def assert_out_of_space(cluster: Cluster, vmid: int, command: tuple[str, ...], old_images: list[str]) -> None:
    """Asserts that a command fails for lack of space and leaves nothing behind."""
    output = cluster.fails("n1", *command)
    assert "No space left on device" in output or "not enough space" in output, output
    assert images(cluster) == old_images and cluster.owner(8499) == []
    config = cluster.run_ok("n1", "qm", "config", str(vmid))
    assert "lock:" not in config and "[full]" not in config and "snapstate" not in config
