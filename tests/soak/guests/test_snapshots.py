"""Tests snapshots and hibernation of a real guest: its counter and disks must return to the saved state."""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED
from lab_guest import GUEST_OS, boot, qmp_status, wait_count

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(240)


def image_snapshots(cluster: Cluster, vmid: int, disk: str) -> set[str]:
    """Returns the snapshots in one of the guest's images on n1."""
    output = cluster.run_ok(
        "n1", "qemu-img", "info", "-U", "--output=json", f"/mnt/shared/images/{vmid}/{disk}"
    )
    return {snapshot["name"] for snapshot in json.loads(output).get("snapshots", [])}


def in_guest(cluster: Cluster, vmid: int, script: str) -> str:
    """Runs a shell script in the guest and returns its output."""
    output = cluster.run_ok("n1", "qm", "guest", "exec", str(vmid), "--", "/bin/busybox", "sh", "-c", script)
    result = json.loads(output)
    assert result["exitcode"] == 0, result
    return str(result.get("out-data", ""))


def test_a_hibernated_guest_resumes_where_it_was(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", *GUEST_OS)
    boot(cluster, vmid)
    number, images = str(vmid), f"/var/lib/vz/images/{vmid}"
    before = wait_count(cluster, "n1", vmid)
    output = cluster.run_ok("n1", "qm", "suspend", number, "--todisk", "1", "--statestorage", "local")
    assert re.search(r"memory saved in [\d.]+ s", output), output
    print(output)
    assert cluster.status("n1", vmid) == "stopped"
    config = dict(line.split(": ", 1) for line in cluster.run_ok("n1", "qm", "config", number).splitlines())
    assert config["lock"] == "suspended" and config["runningmachine"].startswith("pc-i440fx-")
    volume = config["vmstate"].rpartition("/")[2]
    assert re.fullmatch(rf"vm-{vmid}-state-suspend-\d{{4}}-\d\d-\d\d\.raw", volume)
    assert cluster.run_ok("n1", "ls", images).split() == [volume]
    row = f"pvesh get /cluster/resources --output-format json | grep -o '[^{{]*qemu/{vmid}[^}}]*'"
    cluster.until("n2", f"{row} | grep -q suspended")
    for command in (("set", number, "--memory", "64"), ("snapshot", number, "x"), ("migrate", number, "n2")):
        assert "VM is locked (suspended)" in cluster.fails("n1", "qm", *command)

    output = cluster.run_ok("n1", "qm", "resume", number)
    again = wait_count(cluster, "n1", vmid)
    assert before < again <= before + 60, "the counter continues where it stopped"
    assert wait_count(cluster, "n1", vmid) > again
    after_resume = cluster.run_ok("n1", "qm", "config", number)
    assert not re.search("^(lock|vmstate|running)", after_resume, re.MULTILINE), after_resume
    assert cluster.run_ok("n1", "sh", "-c", f"ls {images} 2>/dev/null || true").split() == []

    cluster.run_ok("n1", "qm", "suspend", number, "--todisk", "1", "--statestorage", "local")
    cluster.run_ok("n1", "qm", "unlock", number)
    assert cluster.run_ok("n1", "sh", "-c", f"ls {images} 2>/dev/null || true").split() == []
    cluster.run_ok("n1", "qm", "start", number)
    cluster.run_ok("n1", "qm", "suspend", number, "--todisk", "1", "--statestorage", "local")
    cluster.run_ok("n1", "qm", "destroy", number)
    cluster.until_gone("n1", images)


def test_a_running_guest_is_rolled_back_with_and_without_memory(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", *GUEST_OS, "--agent", "1", "--virtio1", f"{SHARED}:0.01,format=qcow2,iothread=1")
    boot(cluster, vmid)
    cluster.until("n1", f"qm guest cmd {vmid} ping", timeout_s=60)
    base, number = f"/nodes/n1/qemu/{vmid}/snapshot", str(vmid)
    write = "echo %s | dd of=/dev/vdb conv=notrunc,fsync 2>/dev/null"
    read = "dd if=/dev/vdb bs=1 count=5 2>/dev/null"
    in_guest(cluster, vmid, write % "first")
    pid = cluster.pid("n1", vmid)

    before = wait_count(cluster, "n1", vmid)
    output = cluster.run_ok(
        "n1", "qm", "snapshot", number, "one", "--vmstate", "1", "--description", "all of it"
    )
    after = wait_count(cluster, "n1", vmid)
    assert re.search(r"memory saved in [\d.]+ s; the VM was paused for \d+ ms", output), output
    print(output)
    assert cluster.pid("n1", vmid) == pid and qmp_status(cluster, "n1", vmid) == "running"
    in_guest(cluster, vmid, write % "second")
    output = cluster.run_ok("n1", "qm", "snapshot", number, "two")
    assert "not frozen" not in output
    in_guest(cluster, vmid, write % "third")
    assert image_snapshots(cluster, vmid, f"vm-{vmid}-disk-0.qcow2") == {"one", "two"}

    rows = cluster.get("n2", base)
    assert isinstance(rows, list)
    assert [(r["name"], r.get("parent"), r.get("vmstate")) for r in rows] == [
        ("one", None, 1), ("two", "one", 0), ("current", "two", None),
    ]  # fmt: skip
    arrow, name, _, _, *description = (
        cluster.run_ok("n1", "qm", "listsnapshot", number).splitlines()[0].split()
    )
    assert [arrow, name, *description] == ["`->", "one", "all", "of", "it"]

    later = wait_count(cluster, "n1", vmid)
    output = cluster.run_ok("n1", "qm", "rollback", number, "one")
    print(output)
    again = wait_count(cluster, "n1", vmid)
    assert before < again < later and again <= after + 25, (before, after, later, again)
    assert cluster.pid("n1", vmid) != pid and qmp_status(cluster, "n1", vmid) == "running"
    assert in_guest(cluster, vmid, read) == "first", "the guest's cache was rolled back too"
    assert wait_count(cluster, "n1", vmid) > again

    cluster.run_ok("n1", "qm", "rollback", number, "two", "--start", "1")
    cluster.until("n1", f"qm guest cmd {vmid} ping", timeout_s=60)
    assert in_guest(cluster, vmid, read) == "secon"
    cluster.run_ok("n1", "qm", "migrate", number, "n2", "--online", "1")
    cluster.run_ok("n2", "qm", "migrate", number, "n1", "--online", "1")

    cluster.run_ok("n1", "qm", "delsnapshot", number, "one")
    assert image_snapshots(cluster, vmid, f"vm-{vmid}-disk-0.qcow2") == {"two"}
    assert "state" not in cluster.run_ok("n1", "ls", f"/mnt/shared/images/{vmid}")
    assert "parent" not in cluster.run_ok("n1", "pvesh", "get", f"{base}/two/config")
    cluster.run_ok("n1", "qm", "stop", number)
    cluster.run_ok("n1", "qm", "destroy", number)
    cluster.until_gone("n1", f"/mnt/shared/images/{vmid}")


def test_a_vm_with_a_newer_machine_and_a_custom_cpu_keeps_its_memory(
    cluster: Cluster, guest: GuestFactory
) -> None:
    models = "/etc/pve/virtual-guest/cpu-models.conf"
    cluster.run_ok("n1", "mkdir", "-p", "/etc/pve/virtual-guest")
    cluster.run_ok("n1", "tee", models, input="cpu-model: aes\n\tflags +aes\n")
    try:
        vmid = guest("n1", "--memory", "64", "--machine", "pc-q35-99.1+pve1", "--cpu", "custom-aes")
        number = str(vmid)
        assert "has no 'pc-q35-99.1'" in cluster.run_ok("n1", "sh", "-c", f"qm start {vmid} 2>&1")
    finally:
        cluster.run_ok("n1", "rm", models)  # memory keeps its CPU without the model
    cluster.run_ok("n1", "qm", "snapshot", number, "one", "--vmstate", "1")
    assert "is running again (pc-q35-" in cluster.run_ok("n1", "qm", "rollback", number, "one")
    cluster.run_ok("n1", "qm", "suspend", number, "--todisk", "1")
    assert "resumes from" in cluster.run_ok("n1", "qm", "start", number)
    assert qmp_status(cluster, "n1", vmid) == "running"
