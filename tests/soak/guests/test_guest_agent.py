"""Tests commands to a real guest agent, including shutdown."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING

import pytest
from lab_guest import GUEST_OS, boot

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

pytestmark = pytest.mark.timeout(240)


def test_the_agent_answers_runs_programs_and_switches_the_guest_off(
    cluster: Cluster, guest: GuestFactory
) -> None:
    vmid = guest("n1", *GUEST_OS, "--agent", "1")
    boot(cluster, vmid)
    base = f"/nodes/n1/qemu/{vmid}/agent"
    cluster.until("n1", f"qm guest cmd {vmid} ping", timeout_s=60)
    vcpus = json.loads(cluster.run_ok("n1", "qm", "guest", "cmd", str(vmid), "get-vcpus"))
    assert vcpus[0]["online"] == 1
    result = json.loads(
        cluster.run_ok("n1", "qm", "guest", "exec", str(vmid), "--", "/bin/busybox", "echo", "hello there")
    )
    assert (result["exitcode"], result["out-data"]) == (0, "hello there\n")
    cluster.run("n1", "pvesh", "create", f"{base}/file-write", "--file", "/tmp/note", "--content", "kept")
    read_file = ("pvesh", "get", f"{base}/file-read", "--file", "/tmp/note", "--output-format", "json")
    assert json.loads(cluster.run_ok("n2", *read_file)) == {"content": "kept", "bytes-read": 4}
    assert "refused" in cluster.fails("n1", "pvesh", "get", f"{base}/file-read", "--file", "/nowhere")

    cluster.run_ok("n1", "qm", "suspend", str(vmid))
    cluster.run_ok("n1", "qm", "resume", str(vmid))
    assert "VM status: running" in cluster.run_ok("n1", "qm", "monitor", str(vmid), "info", "status")
    cluster.run_ok("n1", "qm", "shutdown", str(vmid), "--timeout", "60")
    assert cluster.status("n1", vmid) == "stopped"
