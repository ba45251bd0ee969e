"""Tests two whole servers and a QDevice: a VM migrates under KVM and survives a power cut.

Its disk is either replicated, in sync between two thin pools, or in a volume group on an iSCSI LUN.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest
from lab_servers import Server, add_thin_pools
from lab_servers_sync import assert_nothing_is_missing, cut_the_source, start_in_sync, writes_in_sync

pytestmark = pytest.mark.timeout(10800)

TARGET = "iqn.2005-10.org.example:vms"


def fail_over(first: Server, second: Server) -> None:
    for node in (first, second):
        node.add_guest_files()
    guest = first.create_guest(100)
    first.run("qm", "start", "100")
    booted = guest.report()
    first.run("pvesr", "create-local-job", "100-0", second.name)
    first.run("pvesr", "run", "100-0")

    first.run("qm", "migrate", "100", second.name, "--online", "1", "--with-local-disks", "1")
    assert second.uses_kvm(100)
    migrated = guest.report(lambda report: report["disks"]["vda"]["flushed"] > booted["count"])
    assert migrated["boot"] == booted["boot"]

    for node in (first, second):
        node.run("systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    second.run("ha-manager", "add", "100")
    second.until(f"ha-manager status | grep -q 'vm:100 ({second.name}, started)'")
    second.until("grep -qx active /sys/class/watchdog/*/state")
    second.run("pvesr", "run", "100-0")
    second.run("ha-manager", "status")
    assert "stopped" not in second.run("qm", "status", "100")

    second.lab.cut(second.name)
    first.until("qm status 100 --node localhost | grep -q running", timeout_s=300)
    assert first.uses_kvm(100)
    restarted = guest.report()
    assert restarted["disks"]["vda"]["found"] >= migrated["disks"]["vda"]["flushed"] > 0
    assert [machine["resets"] for machine in first.lab.status()["machines"]] == [0, 0, 0]


def test_a_replicated_guest_migrates_under_kvm_and_survives_its_nodes_power_cut(servers):
    first, second, _ = servers
    fail_over(first, second)


def share_a_volume_group(first: Server, second: Server, san: Server) -> None:
    """Exports the empty disk of ``san``, and adds it as the storage ``vms``, as the manual says."""
    with ThreadPoolExecutor() as pool:
        list(pool.map(Server.install, (first, second, san), ("open-iscsi", "open-iscsi", "tgt")))
    for step in (
        f"target --op new --targetname {TARGET}",
        "logicalunit --op new --lun 1 --backing-store /dev/vdb",
        "target --op bind --initiator-address ALL",
    ):
        san.shell(f"tgtadm --lld iscsi --tid 1 --mode {step}")
    first.run(
        "pvesm", "add", "iscsi", "san", "--portal", san.address, "--target", TARGET, "--content", "none"
    )
    (lun,) = first.get(f"/nodes/{first.name}/storage/san/content")
    first.run("pvesm", "add", "lvm", "vms", "--vgname", "vms", "--base", lun["volid"], "--shared", "1")
    second.until("pvesm status --storage vms | grep -qw active")


def fail_over_on_lvm(first: Server, second: Server) -> None:
    for node in (first, second):
        node.add_guest_files()
    device = "/dev/vms/vm-100-disk-0"
    guest = first.create_guest(100, disk="vms:0.0157")
    first.run("qm", "start", "100")
    booted = guest.report()
    second.shell(f"test ! -e {device}")

    first.run("qm", "migrate", "100", second.name, "--online", "1")
    migrated = guest.report(lambda report: report["disks"]["vda"]["flushed"] > booted["count"])
    assert migrated["boot"] == booted["boot"]
    first.until(f"test ! -e {device}")

    for node in (first, second):
        node.run("systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
    second.run("ha-manager", "add", "100")
    second.until(f"ha-manager status | grep -q 'vm:100 ({second.name}, started)'")
    second.until("grep -qx active /sys/class/watchdog/*/state")
    last = guest.report()

    second.lab.cut(second.name)
    first.until("qm status 100 --node localhost | grep -q running", timeout_s=300)
    restarted = guest.report()
    assert restarted["boot"] != booted["boot"]
    assert restarted["disks"]["vda"]["found"] >= last["disks"]["vda"]["flushed"] > 0
    assert [machine["resets"] for machine in first.lab.status()["machines"]] == [0, 0, 0]


def test_a_guest_on_shared_lvm_migrates_and_survives_its_nodes_power_cut(servers):
    first, second, qdevice = servers
    share_a_volume_group(first, second, qdevice)
    fail_over_on_lvm(first, second)


def cut_both(source: Server, target: Server) -> None:
    """The target loses its caches too, and returns alone. So no run can mend the replica."""
    lab, last = source.lab, writes_in_sync(source)
    with ThreadPoolExecutor() as pool:
        list(pool.map(lab.cut, (target.name, source.name)))
    lab.power(target.name)
    target.until("pvecm adopt --yes", timeout_s=300)
    (replica,) = (row for row in target.get("/kvorum/copies/101") if row["kind"] == "replica")
    assert replica["remark"] == "ahead", "it is no longer in sync, because the source may have gone on alone"
    target.until("pvesr recover 101 101-0 --source-is-off 1 --start 0", timeout_s=300)
    target.run("qm", "start", "101")
    assert_nothing_is_missing(target, last)


def test_a_guest_in_sync_on_thin_pools_loses_no_acknowledged_write_in_a_power_cut(servers):
    first, second, _ = servers
    lab = first.lab
    add_thin_pools(first, second)
    start_in_sync(first, second, "thin")
    cut_the_source(first, second)
    lab.power(first.name)
    cut_both(second, first)
