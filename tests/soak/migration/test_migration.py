"""Tests migration between real nodes.

A failed migration must leave the guest running on the source, and nothing behind on the target.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

import pytest
from lab_cluster import SHARED, address
from lab_guest import GUEST_OS, boot, qmp_status, wait_count

from kvorum.core.recovery import RETRY_S

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(540)


@pytest.fixture
def move(cluster: Cluster) -> Callable[..., str]:
    """Returns a function that live-migrates a guest and checks the result."""

    def migrate(source: str, vmid: int, target: str, *options: str) -> str:
        pid = cluster.pid(source, vmid)
        text = cluster.run_ok(source, "qm", "migrate", str(vmid), target, "--online", "1", *options)
        assert re.search(r"migration finished .*downtime \d+ ms", text)
        assert cluster.owner(vmid) == [target]
        assert cluster.status(target, vmid) == "running"
        # qm migrate does not wait for the source's QEMU to exit.
        cluster.until_gone(source, f"/run/qemu-server/{vmid}.pid")
        assert not cluster.is_alive(source, pid)
        assert qmp_status(cluster, target, vmid) == "running"
        return text

    return migrate


def assert_still_on_source(cluster: Cluster, vmid: int, pid: int, target: str, *, source: str = "n1") -> None:
    """Assert that the guest is unlocked and still runs as process ``pid`` on the source.

    Nothing of the guest may be left on the target.
    """
    assert cluster.is_alive(source, pid)
    assert cluster.owner(vmid) == [source]
    assert qmp_status(cluster, source, vmid) == "running"
    assert "lock" not in cluster.run_ok(source, "qm", "config", str(vmid))
    assert cluster.traces(target, vmid) == []


def fill(cluster: Cluster, vmid: int, mib: int = 64) -> None:
    """Fills the guest's local disk, so that copying it takes a while."""
    disk = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2"
    cluster.run_ok("n1", "qemu-io", "-f", "qcow2", "-c", f"write -P 7 0 {mib}M", disk)


def peers(cluster: Cluster, node: str, pid: int) -> set[str]:
    """Returns the addresses that a guest's QEMU is connected to."""
    lines = cluster.run_ok(node, "ss", "-Htnp", "state", "established").splitlines()
    return {line.split()[3].rpartition(":")[0] for line in lines if f"pid={pid}," in line}


@contextmanager
def second_network(cluster: Cluster) -> Iterator[None]:
    """Make migrations use the network of link 1 during the block."""
    cluster.run_ok("n1", "pvesh", "set", "/cluster/options", "--migration", "secure,network=198.18.11.0/24")
    yield
    cluster.run_ok("n1", "pvesh", "set", "/cluster/options", "--delete", "migration")


def test_a_guest_with_a_shared_disk_migrates_through_all_nodes(
    cluster: Cluster, guest: GuestFactory, move: Callable[..., str]
) -> None:
    vmid = guest("n1", "--scsi0", f"{SHARED}:0.01,format=qcow2", "--net0", "virtio,bridge=vmbr0")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    for source, target in (("n1", "n2"), ("n2", "n3"), ("n3", "n1")):
        move(source, vmid, target)
        assert cluster.traces(source, vmid) == []


def test_a_local_disk_is_migrated_only_when_asked(
    cluster: Cluster, guest: GuestFactory, move: Callable[..., str]
) -> None:
    vmid = guest("n1", "--scsi0", "local:0.0625,format=qcow2", "--scsi1", f"{SHARED}:0.01")
    fill(cluster, vmid)
    spare = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-5.raw"
    cluster.run_ok("n1", "pvesm", "alloc", "local", str(vmid), f"vm-{vmid}-disk-5.raw", "4M")
    cluster.run_ok("n1", "qemu-io", "-f", "raw", "-c", "write -P 5 0 4M", spare)
    cluster.run_ok("n1", "qm", "rescan", "--vmid", str(vmid))
    cluster.run_ok("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    refused = cluster.fails("n1", "qm", "migrate", str(vmid), "n2", "--online", "1")
    assert "--with-local-disks" in refused
    assert_still_on_source(cluster, vmid, pid, "n2")
    move("n1", vmid, "n2", "--with-local-disks", "1")
    assert cluster.traces("n1", vmid) == []
    assert f"unused0: local:{vmid}/vm-{vmid}-disk-5.raw" in cluster.run_ok("n2", "qm", "config", str(vmid))
    assert "verification failed" not in cluster.run_ok(
        "n2", "qemu-io", "-f", "raw", "-c", "read -P 5 0 4M", spare
    )
    cluster.run_ok("n2", "qm", "stop", str(vmid))
    disk = f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.qcow2"
    read = cluster.run_ok("n2", "qemu-io", "-f", "qcow2", "-c", "read -P 7 0 64M", disk)
    assert "verification failed" not in read


def no_bridge(cluster: Cluster, vmid: int) -> tuple[str, ...]:
    cluster.run_ok("n1", "ip", "link", "add", "vmbr78", "type", "bridge")
    cluster.run_ok("n1", "qm", "set", str(vmid), "--net0", "virtio,bridge=vmbr78")
    return ("vmbr78", "n2")


def no_room(cluster: Cluster, vmid: int) -> tuple[str, ...]:
    name = "thick-dir"  # it stays in the shared lab, so no other test may use this name
    if name not in cluster.run("n1", "pvesm", "status", "--storage", name).stdout:
        cluster.run_ok("n1", "pvesm", "add", "dir", name, "--path", "/srv/thick", "--content", "images")
    cluster.run_ok("n1", "pvesm", "set", name, "--preallocation", "off")
    cluster.run_ok("n1", "qm", "set", str(vmid), "--scsi1", f"{name}:9000,format=raw")
    cluster.run_ok("n1", "pvesm", "set", name, "--preallocation", "falloc")
    return ("not enough space", name, "9000.0 GiB are needed", "n2")


def no_storage(cluster: Cluster, vmid: int) -> tuple[str, ...]:
    options = ("--path", "/srv/own", "--nodes", "n1", "--content", "images")
    if cluster.run("n1", "pvesm", "status", "--storage", "own").stdout.count("own") == 0:
        cluster.run_ok("n1", "pvesm", "add", "dir", "own", *options)
    cluster.run_ok("n1", "qm", "set", str(vmid), "--scsi1", "own:0.01,format=qcow2")
    return ("own", "not available on node 'n2'")


def not_mounted(cluster: Cluster, vmid: int) -> tuple[str, ...]:
    cluster.run_ok("n1", "qm", "set", str(vmid), "--scsi1", f"{SHARED}:0.01,format=qcow2")
    cluster.run_ok("n2", "umount", "--lazy", "/mnt/shared")
    return (SHARED, "n2")


@pytest.mark.parametrize(
    "remove_resource", [no_bridge, no_room, no_storage, not_mounted], ids=lambda f: f.__name__
)
def test_a_target_that_lacks_a_resource_reports_it_and_keeps_nothing(
    cluster: Cluster, guest: GuestFactory, remove_resource: Callable[[Cluster, int], tuple[str, ...]]
) -> None:
    vmid = guest("n1", "--scsi0", "local:0.01,format=qcow2")
    expected = remove_resource(cluster, vmid)
    try:
        cluster.run_ok("n1", "qm", "start", str(vmid))
        pid = cluster.pid("n1", vmid)
        migrate = ("qm", "migrate", str(vmid), "n2", "--online", "1", "--with-local-disks", "1")
        text = cluster.fails("n1", *migrate)
        assert all(word in text for word in expected), text
        assert_still_on_source(cluster, vmid, pid, "n2")
    finally:
        cluster.run("n1", "qm", "stop", str(vmid))
        cluster.run("n1", "ip", "link", "del", "vmbr78")
        if remove_resource is not_mounted:
            cluster.lab.cut("n2")  # only a boot restores the lab's mount
            cluster.lab.power("n2")


def test_a_target_that_is_off_is_refused_at_once(cluster: Cluster, guest: GuestFactory) -> None:
    vmid = guest("n1", "--scsi0", f"{SHARED}:0.01")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    cluster.lab.cut("n3")
    cluster.settled(("n1", "n2"))
    start = time.monotonic()
    assert "n3" in cluster.fails("n1", "qm", "migrate", str(vmid), "n3", "--online", "1")
    assert time.monotonic() - start < 5
    cluster.lab.power("n3")
    cluster.settled()
    assert_still_on_source(cluster, vmid, pid, "n3")


@pytest.mark.parametrize(
    ("phase", "rate"), [("disks: transferred", "1024"), ("migration active", "2048")], ids=["disks", "memory"]
)
def test_the_guest_stays_at_the_source_when_the_target_dies_midway(
    cluster: Cluster, guest: GuestFactory, phase: str, rate: str
) -> None:
    local = phase.startswith("disks")
    if local:
        vmid = guest("n1", "--scsi0", "local:0.0625,format=qcow2")
        fill(cluster, vmid)
        cluster.run_ok("n1", "qm", "start", str(vmid))
    else:
        vmid = guest("n1", *GUEST_OS)
        boot(cluster, vmid)
    pid = cluster.pid("n1", vmid)
    command = (
        "qm",
        "migrate",
        str(vmid),
        "n2",
        "--online",
        "1",
        "--with-local-disks",
        "1",
        "--bwlimit",
        rate,
    )
    with second_network(cluster), cluster.following("n1", *command) as migration:
        migration.until(phase)
        assert peers(cluster, "n1", pid) == {address(cluster.lab, "n2", 1)}
        cluster.lab.cut("n2")
        assert migration.end() != 0
    assert "n2" in migration.text or "target" in migration.text, migration.text
    assert qmp_status(cluster, "n1", vmid) == "running"
    assert cluster.is_alive("n1", pid)
    cluster.lab.power("n2")
    cluster.settled()
    cluster.until_gone("n2", f"/var/lib/vz/images/{vmid}", f"/var/lib/kvorum/incoming/{vmid}.json")
    assert_still_on_source(cluster, vmid, pid, "n2")
    command = command[:-2]
    cluster.run_ok("n1", *command)
    assert qmp_status(cluster, "n2", vmid) == "running"
    if not local:
        wait_count(cluster, "n2", vmid)


def test_a_writing_guest_continues_when_the_target_loses_power(cluster: Cluster, guest: GuestFactory) -> None:
    """Cut the target's power once the disks are in sync, and check that the guest can write again.

    At that stage, each of the guest's writes waits for the target, which no longer answers.
    """
    vmid = guest("n1", *GUEST_OS, "--virtio1", "local:0.0157,format=raw")
    boot(cluster, vmid)
    command = ("qm", "migrate", str(vmid), "n2", "--online", "1", "--with-local-disks", "1")
    with cluster.following("n1", *command, "--bwlimit", "4096") as migration:
        migration.until("all disks are in sync")
        migration.until("migration active")
        cluster.lab.cut("n2")
        start = time.monotonic()
        assert migration.end() != 0
    assert "it stays on 'n1'" in migration.text
    assert qmp_status(cluster, "n1", vmid) == "running"
    written = last_write(cluster, vmid)
    while last_write(cluster, vmid) <= written:
        assert time.monotonic() - start < 30, migration.text
    cluster.lab.power("n2")
    cluster.settled()


def last_write(cluster: Cluster, vmid: int) -> float:
    """Returns the Unix time of the guest's last write to its local disk."""
    return float(
        cluster.run_ok("n1", "stat", "-c", "%.9Y", f"/var/lib/vz/images/{vmid}/vm-{vmid}-disk-0.raw")
    )


@pytest.mark.parametrize("unit", ["pvedaemon", "pve-cluster"])
@pytest.mark.parametrize("where", ["n1", "n2"], ids=["source", "target"])
def test_a_daemon_killed_in_the_middle_costs_at_most_the_migration(
    cluster: Cluster, guest: GuestFactory, unit: str, where: str
) -> None:
    """Kill a daemon during a migration.

    The guest must run intact on one node and leave nothing on the other. A second migration must work.
    """
    vmid = guest("n1", "--scsi0", "local:0.0625,format=qcow2")
    fill(cluster, vmid)
    cluster.run_ok("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    command = ("qm", "migrate", str(vmid), "n2", "--online", "1", "--with-local-disks", "1")
    options = ("--bwlimit", "8192", "--migration_network", "198.18.11.0/24")
    with cluster.following("n1", *command, *options) as migration:
        migration.until("disks: transferred")
        assert peers(cluster, "n1", pid) == {address(cluster.lab, "n2", 1)}
        cluster.run_ok(where, "systemctl", "kill", "--signal=KILL", "--kill-whom=main", unit)
        migration.end()
    cluster.settled()
    cluster.until("n1", f"! grep -q lock /etc/pve/nodes/*/qemu-server/{vmid}.conf", 60)
    (owner,) = cluster.owner(vmid)
    other = "n2" if owner == "n1" else "n1"
    # Old disks whose guest's new node did not answer stay until the clean-up's next try.
    leftovers = f"/var/lib/vz/images/{vmid}", f"/run/qemu-server/{vmid}.pid"
    cluster.until_gone(other, *leftovers, timeout_s=RETRY_S + 60)
    # A target that was killed after the commit resumes the guest only when it has restarted.
    cluster.until(owner, f"qm status {vmid} --node localhost --verbose | grep -qx 'qmpstatus: running'", 60)
    assert cluster.traces(other, vmid) == []
    if owner == "n1":
        assert cluster.is_alive("n1", pid)
        cluster.run_ok("n1", *command)
        assert qmp_status(cluster, "n2", vmid) == "running"
        assert cluster.traces("n1", vmid) == []
