"""Tests snapshots, backups, replication, migration and HA of containers that LXC runs, on three nodes."""

from __future__ import annotations

import re
import time

import pytest
from lab_cluster import NODES, Cluster, form
from lab_containers import offered

from kvorum.devtools.lab import templates
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1200)
COUNTER = """#!/bin/sh
n=$(tail -n 1 /count)
while :; do echo $((n += 1)) >>/count; sleep 1; done
"""
"""It never syncs, so only a freeze gets its last lines into a copy."""


@pytest.fixture(scope="module")
def own(make_module_lab) -> Cluster:
    return form(make_module_lab(Plan(3)))


def create(cluster: Cluster, vmid: str, storage: str) -> None:
    template = offered(cluster, templates.busybox())
    cluster.run_ok("n1", "pct", "create", vmid, template, "--rootfs", f"{storage}:0.05", "--start", "1")
    script = "cat >/bin/count; chmod +x /bin/count; echo ::respawn:/bin/count >>/etc/inittab; kill -HUP 1"
    cluster.run_ok("n1", "pct", "exec", vmid, "sh", "-c", script, input=COUNTER)
    cluster.until("n1", f"pct exec {vmid} test -s /count", 60)


def count(cluster: Cluster, node: str, vmid: str) -> int:
    """Returns the last number. No line may be missing."""
    lines = cluster.run_ok(node, "pct", "exec", vmid, "cat", "/count").split()
    assert lines == [str(number + 1) for number in range(len(lines))]
    return len(lines)


def saved_count(cluster: Cluster, node: str, vmid: str) -> int:
    """Like ``count``, for a stopped container, whose file system must need no repair."""
    assert "FILE SYSTEM WAS MODIFIED" not in cluster.run_ok(node, "pct", "fsck", vmid, "--force", "1")
    cluster.run_ok(node, "pct", "mount", vmid)
    last = cluster.run_ok(node, "tail", "-n", "1", f"/var/lib/lxc/{vmid}/rootfs/count")
    cluster.run_ok(node, "pct", "unmount", vmid)
    return int(last)


@pytest.mark.parametrize(("vmid", "kind"), [(300, "btrfs"), (310, "dir")], ids=["raw", "qcow2"])
def test_every_copy_of_a_running_container_has_what_it_wrote(own: Cluster, vmid: int, kind: str) -> None:
    ct, clone, restored = map(str, range(vmid, vmid + 3))
    place = ("--path", "/mnt/btrfs/ct") if kind == "btrfs" else ("--path", "/var/lib/ct", "--format", "qcow2")
    own.run_ok("n1", "pvesm", "add", kind, f"ct-{kind}", *place, "--content", "rootdir", "--nodes", "n1")
    create(own, ct, f"ct-{kind}")
    before = count(own, "n1", ct)
    own.run_ok("n1", "pct", "snapshot", ct, "one")
    own.run_ok("n1", "pct", "clone", ct, clone)
    own.run_ok("n1", "systemctl", "restart", "pvedaemon")
    log = own.run_ok("n1", "vzdump", ct, "--storage", "local", "--compress", "zstd")
    archive = re.search(r"/\S+\.tar\.zst", log)[0]
    own.run_ok("n1", "pct", "restore", restored, archive)
    latest = count(own, "n1", ct)
    own.run_ok("n1", "pct", "rollback", ct, "one")
    counts = [saved_count(own, "n1", each) for each in (ct, clone, restored)]
    assert [before, *counts, latest] == sorted([before, *counts, latest])
    assert "point-" not in own.run_ok("n1", "ls", "-R", place[1])
    for each in (ct, clone, restored):
        own.run_ok("n1", "pct", "destroy", each)


def test_a_node_loses_power_while_a_container_is_frozen(own: Cluster) -> None:
    create(own, "330", "local")
    before = count(own, "n1", "330")
    own.run_ok("n1", "fsfreeze", "--freeze", "/run/kvorum-volumes/330/rootfs")
    own.until("n1", "grep -qs '(count) D' /proc/[0-9]*/stat", 60)
    own.lab.cut("n1")
    own.lab.power("n1")
    own.until("n1", "pct start 330", 120)
    assert count(own, "n1", "330") >= before
    own.run_ok("n1", "pct", "destroy", "330", "--force", "1")


def test_a_container_migrates_to_its_replica_and_fails_over(own: Cluster) -> None:
    create(own, "320", "local")
    own.run_ok("n1", "pvesr", "create-local-job", "320-0", "n2")
    for source, target in (("n1", "n2"), ("n2", "n1")):
        before = count(own, source, "320")
        print(log := own.run_ok(source, "pct", "migrate", "320", target, "--restart", "1"))
        assert "(changes)" in log.partition("shutting CT 320 down")[2]
        assert count(own, target, "320") >= before

    for node in NODES:
        own.run_ok(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    own.run_ok("n1", "ha-manager", "add", "320")
    own.until("n1", "ha-manager status | grep -q 'ct:320 (n1, started)'", 120)
    own.run_ok("n1", "ha-manager", "migrate", "ct:320", "n2")
    own.until("n2", "ha-manager status | grep -q 'ct:320 (n2, started)' && pct exec 320 true", 180)

    before = count(own, "n2", "320")
    own.until("n2", "pvesr run 320-0", 120)
    own.until("n1", "ha-manager outlook | grep -q '320.* n1'", 60)
    own.lab.cut("n2")
    began = time.monotonic()
    own.until("n1", "pct status 320 --node localhost && pct exec 320 true", 240)
    print(f"failover: {time.monotonic() - began:.1f} s")
    assert count(own, "n1", "320") >= before
    own.run_ok("n1", "ha-manager", "remove", "ct:320")
    own.run_ok("n1", "pct", "shutdown", "320")
    assert saved_count(own, "n1", "320") >= before
