"""Tests that a minority refuses all changes with a clear error, and that its guests keep running."""

from __future__ import annotations

import errno
import os
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from lab_cluster import Cluster, GuestFactory

_OPEN = (
    "import os,sys\ntry: os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT)\nexcept OSError as e: print(e.errno)"
)


@pytest.mark.timeout(180)
def test_a_minority_is_read_only_and_its_guest_keeps_running(cluster: Cluster, guest: GuestFactory) -> None:
    vmid, idle = guest("n3", "--scsi0", "local:0.01"), guest("n3")
    cluster.run_ok("n3", "qm", "start", str(vmid))
    pid = cluster.pid("n3", vmid)
    cluster.lab.partition("n1,n2|n3")
    cluster.wait_for_no_quorum("n3")

    for name in ("/etc/pve/new", f"/etc/pve/qemu-server/{vmid}.conf", "/etc/pve/storage.cfg"):
        assert cluster.run_ok("n3", "python3", "-c", _OPEN, name).strip() == str(errno.EROFS), os.strerror(
            errno.EROFS
        )
    assert "memory: 64" in cluster.run_ok("n3", "cat", f"/etc/pve/qemu-server/{vmid}.conf")
    for command in (("start", str(idle)), ("stop", str(vmid)), ("set", str(idle), "--memory", "128"),
                    ("migrate", str(vmid), "n1", "--online", "1"), ("destroy", str(idle))):  # fmt: skip
        assert "no quorum" in cluster.fails("n3", "qm", *command), command
    assert cluster.status("n3", vmid) == "running"
    assert cluster.is_alive("n3", pid)

    cluster.settled(("n1", "n2"))
    cluster.run_ok("n1", "sh", "-c", "echo majority > /etc/pve/majority")
    cluster.lab.heal()
    cluster.settled()
    assert cluster.run_ok("n3", "cat", "/etc/pve/majority") == "majority\n"
    cluster.run_ok("n3", "rm", "/etc/pve/majority")
    cluster.run_ok("n3", "qm", "stop", str(vmid))
    assert not cluster.is_alive("n3", pid)
