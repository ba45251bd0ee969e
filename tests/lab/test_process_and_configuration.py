"""Tests that a guest stays listed and can be stopped if its configuration is broken or its QEMU hangs."""

from __future__ import annotations

import json
import time
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED

if TYPE_CHECKING:
    from lab_cluster import Cluster, Maker

pytestmark = pytest.mark.timeout(300)


def restart(cluster: Cluster, node: str) -> None:
    cluster.say(node, "systemctl", "restart", "pvedaemon")


def told(cluster: Cluster, node: str, vmid: int) -> tuple[str, str]:
    """Returns the stdout and stderr of ``qm status``."""
    done = cluster.run(node, "qm", "status", str(vmid))
    assert done.returncode == 0, done
    return done.stdout, done.stderr


def listed(cluster: Cluster, vmid: int) -> bool:
    """Returns whether ``/cluster/resources`` lists the guest."""
    rows = cluster.get("n1", "/cluster/resources")
    assert isinstance(rows, list)
    return any(row.get("vmid") == vmid for row in rows)


@pytest.mark.parametrize("what", ["wrong", "gone", "on another node"])
def test_a_running_guest_is_listed_and_stoppable_whatever_happens_to_its_configuration(
    cluster: Cluster, guest: Maker, what: str
) -> None:
    vmid = guest("n1", "--scsi0", f"{SHARED}:0.01")
    cluster.say("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    name, there = f"/etc/pve/nodes/n1/qemu-server/{vmid}.conf", f"/etc/pve/nodes/n2/qemu-server/{vmid}.conf"
    script, said = {
        "wrong": (f"sed -i 's/^memory/onbot: 1\\nmemory/' {name}", "onbot"),
        "gone": (f"mv {name} /root/", "is missing"),
        "on another node": (f"mv {name} {there}", "its configuration is on node 'n2'"),
    }[what]
    cluster.say("n1", "sh", "-c", script)
    for _ in range(2):
        out, remark = told(cluster, "n1", vmid)
        assert out == "status: running\n" and said in remark
        assert f"{vmid} " in cluster.say("n1", "qm", "list")
        end = time.monotonic() + 20
        # A node reports a guest with a broken configuration only every few seconds.
        while not listed(cluster, vmid):
            assert time.monotonic() < end
            time.sleep(0.2)
        restart(cluster, "n1")
        assert cluster.lives("n1", pid)
    if what == "on another node":
        cluster.until("n2", f"qm start {vmid} 2>&1 | grep -q \"runs on node 'n1'\"")
        assert "runs on node 'n1'" in cluster.fails("n2", "qm", "destroy", str(vmid))
    cluster.say("n1", "qm", "stop", str(vmid))
    assert not cluster.lives("n1", pid)
    if what == "on another node":
        cluster.say("n2", "qm", "start", str(vmid))
    elif what == "gone":
        cluster.say("n1", "mv", f"/root/{vmid}.conf", name)
    else:
        cluster.say("n1", "sed", "-i", "/^onbot/d", name)


def test_a_hung_qemu_is_never_started_twice_and_can_be_stopped(cluster: Cluster, guest: Maker) -> None:
    vmid = guest("n1", "--scsi0", f"{SHARED}:0.01")
    cluster.say("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    cluster.say("n1", "kill", "-STOP", str(pid))
    cluster.until("n1", f"qm status {vmid} 2>&1 | grep -q 'does not answer'")
    restart(cluster, "n1")
    out, remark = told(cluster, "n1", vmid)
    assert out == "status: running\n" and "does not answer" in remark
    assert "does not answer" in cluster.fails("n1", "qm", "start", str(vmid))
    # A second start must be refused even after the guest's runtime files are gone.
    cluster.say("n1", "rm", "-r", "/run/qemu-server")
    cluster.say("n1", "mkdir", "/run/qemu-server")
    restart(cluster, "n1")
    assert "already running" in cluster.fails("n1", "qm", "start", str(vmid))
    cluster.say("n1", "qm", "stop", str(vmid))
    assert not cluster.lives("n1", pid)
    cluster.say("n1", "qm", "start", str(vmid))


def test_root_can_stop_a_guest_on_an_isolated_node(cluster: Cluster, guest: Maker) -> None:
    vmid = guest("n3")
    cluster.say("n3", "qm", "start", str(vmid))
    pid = cluster.pid("n3", vmid)
    cluster.lab.partition("n1,n2|n3")
    cluster.without_quorum("n3")
    assert f"qm stop {vmid} --without-quorum 1" in cluster.fails("n3", "qm", "stop", str(vmid))
    cluster.say("n3", "qm", "stop", str(vmid), "--without-quorum", "1")
    assert not cluster.lives("n3", pid)


def test_a_half_migrated_guest_restarts_at_the_target_after_its_source_loses_power(
    cluster: Cluster, guest: Maker
) -> None:
    vmid = guest("n2", "--memory", "256", "--scsi0", f"{SHARED}:0.01")
    cluster.say("n2", "qm", "start", str(vmid))
    path = f"qemu-server/{vmid}.conf"
    with cluster.following(
        "n2", "qm", "migrate", str(vmid), "n3", "--online", "1", "--bwlimit", "64"
    ) as moving:
        moving.until("migration active")
        half = cluster.pid("n3", vmid)
        cluster.lab.cut("n2")
        moving.process.kill()
    cluster.settled(("n1", "n3"))
    cluster.say("n1", "mv", f"/etc/pve/nodes/n2/{path}", f"/etc/pve/nodes/n3/{path}")
    cluster.until("n3", f'test "$(cat /run/qemu-server/{vmid}.pid)" != {half}', 60)
    cluster.until("n3", f"pvesh get /nodes/n3/qemu/{vmid}/status/current | grep -q 'qmpstatus.*running'", 60)
    assert "lock" not in cluster.say("n3", "qm", "config", str(vmid))
    cluster.lab.power("n2")
    cluster.settled()


def test_a_failed_migration_leaves_the_disk_of_a_guest_whose_configuration_was_moved(
    cluster: Cluster, guest: Maker
) -> None:
    vmid = guest("n1", "--scsi0", "local:0.0625,format=qcow2")
    disk, path = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2", f"qemu-server/{vmid}.conf"
    cluster.say("n1", "qemu-io", "-f", "qcow2", "-c", "write -P 7 0 64M", disk)
    cluster.say("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    moving = ("--online", "1", "--with-local-disks", "1", "--bwlimit", "8192")
    with cluster.following("n1", "qm", "migrate", str(vmid), "n2", *moving) as migration:
        migration.until("disks: transferred")
        cluster.say("n1", "mv", f"/etc/pve/nodes/n1/{path}", f"/etc/pve/nodes/n3/{path}")
        assert migration.end() != 0
    assert cluster.lives("n1", pid)
    cluster.say("n1", "test", "-e", disk)
    cluster.say("n1", "mv", f"/etc/pve/nodes/n3/{path}", f"/etc/pve/nodes/n1/{path}")
    cluster.say("n1", "qm", "unlock", str(vmid))
    shown = json.loads(cluster.say("n1", "pvesh", "get", f"/nodes/n1/qemu/{vmid}/status/current",
                                   "--output-format", "json"))  # fmt: skip
    assert shown["qmpstatus"] == "running" and "kvorum-trouble" not in shown
