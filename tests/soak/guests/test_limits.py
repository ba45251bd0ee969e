"""Tests features that only some hosts support (see docs/design/lab.md).

On other hosts, the tests are skipped.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import pytest

from kvorum.core.cgroup import hierarchy

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

    from kvorum.devtools.lab import Lab

_PROBE = """
import asyncio
from pathlib import Path
from kvorum.guests.vm.machine.accelerator import KvmTest
print(asyncio.run(KvmTest("qemu-system-x86_64", Path("/tmp/accelerator.json")).find()).reason)
"""


def test_a_guest_runs_on_kvm_if_the_probe_succeeds(cluster: Cluster, guest: GuestFactory) -> None:
    if reason := cluster.run_ok("n1", "/usr/lib/kvorum/bin/python", "-c", _PROBE).strip():
        pytest.skip(reason)
    vmid = guest("n1", "--scsi0", "local:0.01,format=qcow2")
    cluster.run_ok("n1", "qm", "start", str(vmid))
    pid = cluster.pid("n1", vmid)
    assert "kvm" in cluster.run_ok("n1", "cat", f"/proc/{pid}/cmdline").split("-accel\0")[1].split("\0")[0]


def test_a_nodes_scopes_are_limited_where_the_hosts_groups_have_the_controllers(lab: Lab) -> None:
    mounted = hierarchy(Path("/proc/self/mountinfo").read_text())
    assert mounted is not None
    if "memory" not in (mounted / "cgroup.controllers").read_text().split():
        pytest.skip("the memory controller belongs to version 1 control groups on this host")
    read = "cat /sys/fs/cgroup$(cut -d: -f3 /proc/self/cgroup)/memory.max"
    argv = ["systemd-run", "--quiet", "--scope", "-p", "MemoryMax=64M", "sh", "-c", read]
    assert lab.exec("n1", argv, check=True).stdout == f"{64 << 20}\n"
