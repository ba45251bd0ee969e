"""Tests that guests shut down and start with their host: in order, cleanly, and only with quorum."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import TYPE_CHECKING

import pytest
from lab_guest import GUEST_OS, boot, wait_count

from kvorum.devtools.lab import LabError

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(300)


def tasks(cluster: Cluster, node: str, kind: str) -> list[dict[str, object]]:
    """Returns a node's finished tasks of one kind, the newest first."""
    rows = cluster.get(node, f"/nodes/{node}/tasks")
    assert isinstance(rows, list)
    return [task for task in rows if task["type"] == kind]


def task_log(cluster: Cluster, node: str, kind: str) -> list[str]:
    """Returns the log of the newest task of a kind, without each guest's own lines, which name KVM."""
    upid = str(tasks(cluster, node, kind)[0]["upid"])
    rows = cluster.get(node, f"/nodes/{node}/tasks/{upid}/log")
    assert isinstance(rows, list)
    return [str(row["t"]) for row in rows if not str(row["t"]).startswith("VM ")]


def reboot(cluster: Cluster, node: str) -> None:
    """Reboots a node through the API, and waits until it is back."""
    cluster.run_ok(node, "touch", "/run/before")
    cluster.run_ok(node, "pvesh", "create", f"/nodes/{node}/status", "--command", "reboot")
    deadline = time.monotonic() + 90
    while time.monotonic() < deadline:
        with suppress(LabError):
            if cluster.run(node, "test", "-e", "/run/before").returncode == 1:
                return cluster.settled()
        time.sleep(0.2)  # poll: there is no event for a machine that is off
    pytest.fail(f"{node} did not come back from its reboot within 90 s")


def test_guests_go_down_and_come_up_with_their_host(cluster: Cluster, guest: GuestFactory) -> None:
    first = guest("n1", *GUEST_OS, "--onboot", "1", "--startup", "order=1")
    no_os = guest("n1", "--onboot", "1", "--startup", "order=2,down=1")
    other = guest("n1", "--startup", "order=3,down=1")
    boot(cluster, first)
    for vmid in (no_os, other):
        cluster.run_ok("n1", "qm", "start", str(vmid))
    output = cluster.run_ok("n1", "systemctl", "show", f"{first}.scope", "--property", "Before")
    assert "pve-guests.service" in output

    reboot(cluster, "n1")
    assert task_log(cluster, "n1", "stopall") == [
        f"Stopping VM {other} (timeout = 1 seconds)",
        f"Stopping VM {no_os} (timeout = 1 seconds)",
        f"Stopping VM {first} (timeout = 180 seconds)",
        "TASK OK",
    ]
    journal = cluster.run_ok("n1", "journalctl", "--no-pager", "-u", "pvedaemon", "-o", "cat")
    assert f"VM {first}: ended: guest-shutdown" in journal, "the guest had switched itself off"
    cluster.until("n1", f"qm status {no_os} | grep -q running", timeout_s=60)
    assert task_log(cluster, "n1", "startall") == [f"Starting VM {first}", f"Starting VM {no_os}", "TASK OK"]
    assert cluster.status("n1", other) == "stopped"
    wait_count(cluster, "n1", first)
    cluster.run_ok("n1", "qm", "set", str(first), "--onboot", "0")

    # After a power cut the node boots in isolation. No guest may start until it has quorum.
    cluster.lab.partition("n1|n2,n3")
    cluster.lab.cut("n1")
    cluster.lab.power("n1")
    cluster.wait_for_no_quorum("n1")
    cluster.until("n1", "systemctl is-active --quiet pve-guests.service")
    script = "pvesh get /nodes/n1/tasks --source active --output-format json | grep -q startall"
    cluster.until("n1", script)
    assert cluster.status("n1", no_os) == "stopped"
    cluster.lab.heal()
    cluster.settled()
    cluster.until("n1", f"qm status {no_os} | grep -q running", timeout_s=60)
    cluster.until("n1", f"! {script}")
    lines = task_log(cluster, "n1", "startall")
    assert lines[0].startswith("waiting up to 60 minutes for quorum; ") and "the cluster has quorum" in lines
    assert lines[-2:] == [f"Starting VM {no_os}", "TASK OK"]
    assert cluster.status("n1", first) == "stopped"
