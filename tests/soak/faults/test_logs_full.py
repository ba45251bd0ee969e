"""Tests that a node keeps working and reports correct results when its log folder is full."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from lab_cluster import Cluster, GuestFactory

LOGS = "/var/log/pve"


@pytest.fixture
def full_logs(cluster: Cluster) -> Iterator[Cluster]:
    """Puts n1's log folder on a separate, full file system, with pvedaemon restarted to use it."""
    cluster.run_ok("n1", "mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", LOGS)
    cluster.run_ok("n1", "systemctl", "restart", "pvedaemon")
    cluster.settled()
    cluster.run("n1", "dd", "if=/dev/zero", f"of={LOGS}/big", "bs=4k")
    yield cluster
    cluster.run_ok("n1", "umount", "-l", LOGS)
    cluster.run_ok("n1", "systemctl", "restart", "pvedaemon")
    cluster.settled()


def test_guests_are_started_moved_stopped_and_destroyed(full_logs: Cluster, guest: GuestFactory) -> None:
    moved, stopped = guest("n1"), guest("n1")
    for vmid in (moved, stopped):
        full_logs.run_ok("n1", "qm", "start", str(vmid))
        assert full_logs.status("n1", vmid) == "running"
    output = full_logs.run_ok("n1", "qm", "migrate", str(moved), "n2", "--online")
    assert "migration finished" in output, output
    assert full_logs.status("n2", moved) == "running"
    full_logs.run_ok("n1", "qm", "stop", str(stopped))
    assert full_logs.status("n1", stopped) == "stopped"
    full_logs.run_ok("n1", "qm", "destroy", str(stopped))
    assert full_logs.owner(stopped) == []
    journal = full_logs.run_ok("n1", "journalctl", "-u", "pvedaemon", "-b", "--no-pager", "-o", "cat")
    assert journal.count(f"Can't write task logs to {LOGS}/tasks on node 'n1': No space left") == 1
    assert "migration finished" in journal
