"""Tests guests on a real Ceph cluster and real nodes. tests/soak/ceph/test_on_ceph.py has the rest."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator

import pytest
from ceph_cluster import Ceph
from ceph_lab import STORAGE, connected_ceph, roots_with_ceph, start_ha
from lab_cluster import NODES, Cluster, form
from lab_guest import GUEST_OS, wait_count
from soak.guests.test_guest_hardware import UEFI, scope_programs

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.image import build
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1200)


@pytest.fixture(scope="module")
def nodes(make_module_lab: Callable[..., Lab]) -> Cluster:
    cluster = form(make_module_lab(Plan(3), roots=roots_with_ceph()))
    shutil.copyfile(build(), cluster.lab.places.shared / "pulse.qcow2")
    return cluster


@pytest.fixture(scope="module")
def ceph(nodes: Cluster) -> Iterator[Ceph]:
    with connected_ceph(nodes) as running:
        yield running


def create(cluster: Cluster, node: str, vmid: int, *settings: str) -> None:
    disk = ("--virtio0", f"{STORAGE}:0,import-from=/mnt/shared/pulse.qcow2")
    tpm = ("--tpmstate0", f"{STORAGE}:1,version=v2.0")
    cluster.create(node, vmid, *GUEST_OS, *disk, *tpm, *settings)


def assert_nothing_is_left(cluster: Cluster, ceph: Ceph) -> None:
    assert cluster.get("n1", f"/nodes/n1/storage/{STORAGE}/content") == [] and ceph.guests_keys() == []
    for node in NODES:
        cluster.until_gone(node, "/run/qemu-server/ceph/*/*~*")
        cluster.run_ok(node, "sh", "-c", "! pgrep qemu")


def test_a_guest_with_uefi_and_tpm_moves_sleeps_and_is_restored(nodes: Cluster, ceph: Ceph) -> None:
    create(nodes, "n1", 100, *UEFI, "--efidisk0", f"{STORAGE}:1,efitype=4m")
    nodes.run_ok("n1", "qm", "start", "100")
    count = wait_count(nodes, "n1", 100)
    assert scope_programs(nodes, "n1", 100) == ["qemu-system-x86", "swtpm"]
    as_guest = ("setpriv", f"--reuid={0x7000_0000 + 100}", f"--regid={0x7000_0000 + 100}", "--clear-groups")
    [admin] = nodes.run_ok("n1", "sh", "-c", "ls /run/qemu-server/ceph/*/admin.conf").split()
    assert "Permission denied" in nodes.fails("n1", *as_guest, "cat", admin)

    nodes.run_ok("n1", "systemctl", "restart", "pvedaemon")
    nodes.settled()
    nodes.run_ok("n1", "qm", "migrate", "100", "n2", "--online", "1", timeout_s=300)
    assert (saved := wait_count(nodes, "n2", 100)) > count
    for command in (
        ("snapshot", "100", "one", "--vmstate", "1"),
        ("rollback", "100", "one"),
        ("delsnapshot", "100", "one"),
        ("suspend", "100", "--todisk", "1"),
        ("resume", "100"),
    ):
        print(nodes.run_ok("n2", "qm", *command, timeout_s=300))
    assert wait_count(nodes, "n2", 100) > saved, "the guest has not booted again"

    nodes.run_ok("n2", "vzdump", "100", "--storage", "local", timeout_s=300)
    nodes.run_ok("n2", "qm", "stop", "100")
    nodes.run_ok("n2", "sh", "-c", "qmrestore /var/lib/vz/dump/*.vma* 101", timeout_s=300)
    nodes.run_ok("n2", "qm", "start", "101")
    wait_count(nodes, "n2", 101)
    for vmid in (100, 101):
        nodes.remove(vmid)
    assert_nothing_is_left(nodes, ceph)


def test_ha_blocklists_the_qemu_of_a_dead_node(nodes: Cluster, ceph: Ceph) -> None:
    start_ha(nodes)
    create(nodes, "n3", 102)
    nodes.run_ok("n3", "ha-manager", "add", "vm:102")
    nodes.until("n3", "qm status 102 --node localhost | grep -q running", 120)
    wait_count(nodes, "n3", 102)
    nodes.lab.cut("n3")
    nodes.until("n1", "ha-manager status | grep -q 'vm:102 (n[12], started'", 180)
    [node] = nodes.owner(102)
    nodes.until(node, "qm status 102 --node localhost | grep -q running", 120)
    wait_count(nodes, node, 102)
    blocked = ceph.command("osd blocklist ls")
    assert blocked.count("198.18.10.3:") >= 2, "the disk's client and the TPM's"
    assert f"198.18.10.{node[1]}:" not in blocked
    nodes.lab.recover()
    nodes.settled()
    nodes.run_ok("n1", "ha-manager", "remove", "vm:102")
    nodes.remove(102)
    assert_nothing_is_left(nodes, ceph)
