"""Tests cloning running guests, cloning templates, and cloning to other nodes. Each clone must boot."""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED
from lab_guest import GUEST_OS, boot, qmp_status, wait_count
from soak.guests.test_boot_from_iso import boot_code

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(300)
_CLONE_IDS = itertools.count(8400)


@pytest.fixture
def clone(cluster: Cluster) -> Iterator[Callable[..., int]]:
    """Returns a function that clones a guest of n1. The clones are removed after the test."""
    vmids: list[int] = []

    def clone(vmid: int, *options: str) -> int:
        vmids.append(next(_CLONE_IDS))
        cluster.run_ok("n1", "qm", "clone", str(vmid), str(vmids[-1]), *options)
        return vmids[-1]

    yield clone
    for vmid in vmids:
        cluster.remove(vmid)


def settings(cluster: Cluster, node: str, vmid: int) -> dict[str, str]:
    lines = cluster.run_ok(node, "qm", "config", str(vmid)).splitlines()
    return dict(line.split(": ", 1) for line in lines)


def start_and_read_count(cluster: Cluster, node: str, vmid: int) -> int:
    """Starts a guest and returns the first counter value that it prints."""
    cluster.run_ok(node, "qm", "start", str(vmid))
    return wait_count(cluster, node, vmid)


def test_a_running_guest_is_cloned_and_a_cancelled_clone_leaves_nothing(
    cluster: Cluster, guest: GuestFactory, clone: Callable[..., int]
) -> None:
    vmid = guest("n1", *GUEST_OS, "--smbios1", "uuid=11111111-1111-1111-1111-111111111111")
    boot(cluster, vmid)
    pid, before = cluster.pid("n1", vmid), wait_count(cluster, "n1", vmid)
    copy = clone(vmid, "--name", "copy", "--storage", "local", "--format", "raw")
    assert cluster.pid("n1", vmid) == pid and qmp_status(cluster, "n1", vmid) == "running"
    assert wait_count(cluster, "n1", vmid) > before
    old, new = settings(cluster, "n1", vmid), settings(cluster, "n1", copy)
    assert new["name"] == "copy" and "lock" not in new
    assert new["virtio0"].startswith(f"local:{copy}/vm-{copy}-disk-0.raw")
    for key in ("net0", "smbios1", "vmgenid"):
        assert old[key] != new[key]
    assert start_and_read_count(cluster, "n1", copy) > 0
    assert wait_count(cluster, "n1", vmid) > before, "both run"

    number = str(next(_CLONE_IDS))
    command = ("qm", "clone", str(vmid), number, "--storage", "local", "--bwlimit", "512")
    with cluster.following("n1", *command) as copying:
        copying.until("disks: transferred")
        listed = cluster.run_ok(
            "n1", "pvesh", "get", "/nodes/n1/tasks", "--source", "active", "--output-format", "json"
        )
        upid = re.search(r"UPID:[^\"]*:qmclone:[^\"]*", listed)
        assert upid
        cluster.run_ok("n1", "pvesh", "delete", f"/nodes/n1/tasks/{upid[0]}")
        assert copying.end() != 0
    assert cluster.owner(int(number)) == [] and cluster.traces("n1", int(number)) == []
    assert qmp_status(cluster, "n1", vmid) == "running"
    assert wait_count(cluster, "n1", vmid) > before


def test_linked_clones_run_on_any_node_and_block_their_templates_removal(
    cluster: Cluster, guest: GuestFactory, clone: Callable[..., int]
) -> None:
    """Boot three clones of a template whose disk holds only a boot sector.

    The boot sector prints a line, which proves that the clone has the template's disk.
    """
    vmid = guest("n1", "--serial0", "socket")
    number = str(vmid)
    (cluster.lab.places.shared / "sector.raw").write_bytes(
        boot_code(1).ljust(510, b"\0") + b"\x55\xaa" + bytes(1 << 20)
    )
    target = ("--format", "qcow2", "--target-disk", "virtio0")
    cluster.run_ok("n1", "qm", "importdisk", number, "/mnt/shared/sector.raw", SHARED, *target)
    cluster.run_ok("n1", "qm", "set", number, "--boot", "order=virtio0")
    cluster.run_ok("n1", "qm", "start", number)
    assert "stop VM" in cluster.fails("n1", "qm", "template", number)
    cluster.run_ok("n1", "qm", "stop", number)
    cluster.run_ok("n1", "qm", "template", number)
    assert "is a template" in cluster.fails("n1", "qm", "start", number)
    base = f"{SHARED}:{vmid}/base-{vmid}-disk-0.qcow2"
    assert settings(cluster, "n1", vmid)["virtio0"].startswith(base)

    on_n1, on_n2 = clone(vmid), clone(vmid, "--target", "n2")
    assert cluster.owner(on_n2) == ["n2"]
    assert settings(cluster, "n1", on_n1)["virtio0"].startswith(f"{base}/{on_n1}/vm-{on_n1}-disk-0.qcow2")
    options = ("--vmid", str(on_n1), "--output-format", "json")
    listed = json.loads(cluster.run_ok("n1", "pvesh", "get", f"/nodes/n1/storage/{SHARED}/content", *options))
    assert [row.get("parent") for row in listed] == [base]
    assert start_and_read_count(cluster, "n1", on_n1) > 0 and start_and_read_count(cluster, "n2", on_n2) > 0
    cluster.run_ok("n1", "qm", "migrate", str(on_n1), "n2", "--online", "1")
    assert wait_count(cluster, "n2", on_n1) > 0
    assert "needs its disk" in cluster.fails("n1", "qm", "destroy", number)

    full_clone = clone(vmid, "--full", "1", "--storage", "local")
    assert settings(cluster, "n1", full_clone)["virtio0"].startswith(
        f"local:{full_clone}/vm-{full_clone}-disk-0.qcow2"
    )
    for copy in (on_n1, on_n2):
        cluster.remove(copy)
    cluster.run_ok("n1", "qm", "destroy", number)
    cluster.until_gone("n1", f"/mnt/shared/images/{vmid}")
    assert start_and_read_count(cluster, "n1", full_clone) > 0
