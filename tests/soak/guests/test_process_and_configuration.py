"""Tests that a guest stays listed and can be stopped if its configuration is broken or its QEMU hangs."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(300)


def restart(cluster: Cluster, node: str) -> None:
    cluster.run_ok(node, "systemctl", "restart", "pvedaemon")


def qm_status(cluster: Cluster, node: str, vmid: int) -> tuple[str, str]:
    """Returns the stdout and stderr of ``qm status``."""
    result = cluster.run(node, "qm", "status", str(vmid))
    assert result.returncode == 0, result
    return result.stdout, result.stderr


def is_listed(cluster: Cluster, vmid: int) -> bool:
    """Returns whether ``/cluster/resources`` lists the guest."""
    rows = cluster.get("n1", "/cluster/resources")
    assert isinstance(rows, list)
    return any(row.get("vmid") == vmid for row in rows)


@pytest.mark.parametrize("damage", ["wrong", "gone", "on another node"])
def test_a_running_guest_is_listed_and_stoppable_whatever_happens_to_its_configuration(
    cluster: Cluster, guest: GuestFactory, damage: str
) -> None:
    vmid = guest("n1", "--scsi0", f"{SHARED}:0.01")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    name, on_n2 = f"/etc/pve/nodes/n1/qemu-server/{vmid}.conf", f"/etc/pve/nodes/n2/qemu-server/{vmid}.conf"
    script, expected = {
        "wrong": (f"sed -i 's/^memory/onbot: 1\\nmemory/' {name}", "onbot"),
        "gone": (f"mv {name} /root/", "is missing"),
        "on another node": (f"mv {name} {on_n2}", "its configuration is on node 'n2'"),
    }[damage]
    cluster.run_ok("n1", "sh", "-c", script)
    for _ in range(2):
        out, warning = qm_status(cluster, "n1", vmid)
        assert out == "status: running\n" and expected in warning
        assert f"{vmid} " in cluster.run_ok("n1", "qm", "list")
        deadline = time.monotonic() + 20
        # A node reports a guest with a broken configuration only every few seconds.
        while not is_listed(cluster, vmid):
            assert time.monotonic() < deadline
            time.sleep(0.2)
        restart(cluster, "n1")
        assert cluster.is_alive("n1", pid)
    if damage == "on another node":
        cluster.until("n2", f"qm start {vmid} 2>&1 | grep -q \"runs on node 'n1'\"")
        assert "runs on node 'n1'" in cluster.fails("n2", "qm", "destroy", str(vmid))
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    assert not cluster.is_alive("n1", pid)
    if damage == "on another node":
        cluster.run_ok("n2", "qm", "start", str(vmid))
    elif damage == "gone":
        cluster.run_ok("n1", "mv", f"/root/{vmid}.conf", name)
    else:
        cluster.run_ok("n1", "sed", "-i", "/^onbot/d", name)


def test_a_hung_qemu_is_never_started_twice_and_can_be_stopped(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", "--scsi0", f"{SHARED}:0.01")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    cluster.run_ok("n1", "kill", "-STOP", str(pid))
    cluster.until("n1", f"qm status {vmid} 2>&1 | grep -q 'does not answer'")
    restart(cluster, "n1")
    out, warning = qm_status(cluster, "n1", vmid)
    assert out == "status: running\n" and "does not answer" in warning
    assert "does not answer" in cluster.fails("n1", "qm", "start", str(vmid))
    # A second start must be refused even after the guest's runtime files are gone.
    cluster.run_ok("n1", "rm", "-r", "/run/qemu-server")
    cluster.run_ok("n1", "mkdir", "/run/qemu-server")
    restart(cluster, "n1")
    assert "already running" in cluster.fails("n1", "qm", "start", str(vmid))
    cluster.run_ok("n1", "qm", "stop", str(vmid))
    assert not cluster.is_alive("n1", pid)
    cluster.run_ok("n1", "qm", "start", str(vmid))


def test_root_can_stop_a_guest_on_an_isolated_node(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n3")
    cluster.run_ok("n3", "qm", "start", str(vmid))
    pid = cluster.pid("n3", vmid)
    cluster.lab.partition("n1,n2|n3")
    cluster.wait_for_no_quorum("n3")
    assert f"qm stop {vmid} --without-quorum 1" in cluster.fails("n3", "qm", "stop", str(vmid))
    cluster.run_ok("n3", "qm", "stop", str(vmid), "--without-quorum", "1")
    assert not cluster.is_alive("n3", pid)


def test_a_half_migrated_guest_restarts_at_the_target_after_its_source_loses_power(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n2", "--memory", "256", "--scsi0", f"{SHARED}:0.01")
    cluster.run_ok("n2", "qm", "start", str(vmid))
    path = f"qemu-server/{vmid}.conf"
    with cluster.following(
        "n2", "qm", "migrate", str(vmid), "n3", "--online", "1", "--bwlimit", "64"
    ) as moving:
        moving.until("migration active")
        incoming_pid = cluster.pid("n3", vmid)
        cluster.lab.cut("n2")
        moving.process.kill()
    cluster.settled(("n1", "n3"))
    cluster.run_ok("n1", "mv", f"/etc/pve/nodes/n2/{path}", f"/etc/pve/nodes/n3/{path}")
    cluster.until("n3", f'test "$(cat /run/qemu-server/{vmid}.pid)" != {incoming_pid}', 60)
    cluster.until("n3", f"pvesh get /nodes/n3/qemu/{vmid}/status/current | grep -q 'qmpstatus.*running'", 60)
    assert "lock" not in cluster.run_ok("n3", "qm", "config", str(vmid))
    cluster.lab.power("n2")
    cluster.settled()


def test_a_failed_migration_leaves_the_disk_of_a_guest_whose_configuration_was_moved(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", "--scsi0", "local:0.0625,format=qcow2")
    disk, path = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2", f"qemu-server/{vmid}.conf"
    cluster.run_ok("n1", "qemu-io", "-f", "qcow2", "-c", "write -P 7 0 64M", disk)
    cluster.run_ok("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    moving = ("--online", "1", "--with-local-disks", "1", "--bwlimit", "8192")
    with cluster.following("n1", "qm", "migrate", str(vmid), "n2", *moving) as migration:
        migration.until("disks: transferred")
        cluster.run_ok("n1", "mv", f"/etc/pve/nodes/n1/{path}", f"/etc/pve/nodes/n3/{path}")
        assert migration.end() != 0
    assert cluster.is_alive("n1", pid)
    cluster.run_ok("n1", "test", "-e", disk)
    cluster.run_ok("n1", "mv", f"/etc/pve/nodes/n3/{path}", f"/etc/pve/nodes/n1/{path}")
    cluster.run_ok("n1", "qm", "unlock", str(vmid))
    current = json.loads(cluster.run_ok("n1", "pvesh", "get", f"/nodes/n1/qemu/{vmid}/status/current",
                                   "--output-format", "json"))  # fmt: skip
    assert current["qmpstatus"] == "running" and "kvorum-trouble" not in current
