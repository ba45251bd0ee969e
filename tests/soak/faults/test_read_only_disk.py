"""Tests that the daemons start, and VMs can be listed and stopped, after the disk became read-only."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from lab_cluster import Cluster

pytestmark = pytest.mark.timeout(600)
WRITTEN = ("/var/lib/pve-cluster", "/var/lib/kvorum", "/var/log/pve", "/etc/corosync")
DAEMONS = ("pve-cluster", "pvedaemon", "pveproxy")


@pytest.fixture
def read_only(cluster: Cluster) -> Iterator[Cluster]:
    """Node n1 with the running VM 870. All folders that its daemons write to are read-only."""
    cluster.run_ok("n1", "qm", "create", "870", "--memory", "32")
    cluster.run_ok("n1", "qm", "start", "870")
    for folder in WRITTEN:
        cluster.run_ok(
            "n1", "sh", "-c", f"mount --bind {folder} {folder} && mount -o remount,bind,ro {folder}"
        )
    try:
        yield cluster
    finally:
        for folder in reversed(WRITTEN):
            cluster.run("n1", "umount", "-l", folder)
        cluster.run_ok("n1", "systemctl", "restart", *DAEMONS)
        cluster.settled()
        cluster.remove(870)


def test_daemons_start_on_a_read_only_disk_and_a_vm_can_be_stopped(read_only: Cluster) -> None:
    since = read_only.run_ok("n1", "date", "+@%s").strip()
    read_only.run_ok("n1", "systemctl", "restart", *DAEMONS)
    read_only.until("n1", "qm list | grep -q '870 .* running'")
    assert read_only.run_ok("n1", "cat", "/etc/pve/qemu-server/870.conf")
    result = read_only.run("n1", "qm", "stop", "870", "--without-quorum", "1")
    assert read_only.run_ok("n1", "qm", "status", "870") == "status: stopped\n", result
    journal = read_only.run_ok(
        "n1", "journalctl", "--since", since, "-o", "cat", *(f"-u{name}" for name in DAEMONS)
    )
    assert "Traceback" not in journal, journal
    assert "ead-only" in journal
    for name in DAEMONS:
        assert read_only.run_ok("n1", "systemctl", "show", "-P", "NRestarts", name) == "0\n", journal
