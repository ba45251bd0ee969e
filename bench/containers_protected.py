"""The cases of ``bench/containers.py`` that need a cluster of three nodes.

The container notes the end of each shutdown and the start of each boot in a folder that all nodes share.
"""

from __future__ import annotations

import contextlib
import shutil
import time
from collections.abc import Callable, Iterator
from functools import partial

from ha_replicas import wait

from kvorum.devtools.lab.demo import SHARED_MOUNT, DemoCluster
from kvorum.devtools.lab.templates import BUSYBOX

CT, VM, NOTES = "9590", "9591", "bench-container"
_NEVER = ("--schedule", "2099-1-1")
_INITTAB = "::sysinit:/bin/touch /mnt/up\n::shutdown:/bin/touch /mnt/down\n"
_LONGEST_WRITE = """
import os, subprocess, sys, time
file, longest, count = os.open(sys.argv[1], os.O_WRONLY | os.O_CREAT), 0.0, 0
command = subprocess.Popen(sys.argv[2:], stdout=sys.stderr)
while command.poll() is None:
    block, began = os.urandom(32 << 10), time.monotonic()
    os.pwrite(file, block, (count := count + 1) % 512 * len(block))
    longest = max(longest, time.monotonic() - began)
    time.sleep(0.005)
print(longest)
sys.exit(command.returncode)
"""
Pairs = list[tuple[float, float]]
"""Our seconds and the baseline's, for each round."""


class Protected:
    """A container and a VM that run on ``source``, and have replicas on ``target``."""

    def __init__(self, cluster: DemoCluster, source: str) -> None:
        self.cluster, self.source = cluster, source
        self.target = next(node for node in cluster.nodes if node != source)
        self.notes = cluster.lab.places.shared / NOTES

    def run(self, *argv: str, input: str | None = None) -> str:
        return self.cluster.run(self.source, *argv, input=input)

    @contextlib.contextmanager
    def created(self) -> Iterator[None]:
        self.notes.mkdir()
        self.notes.chmod(0o777)
        try:
            settings = ("--rootfs", "local:1", "--mp0", f"{SHARED_MOUNT}/{NOTES},mp=/mnt,shared=1")
            self.run("pct", "create", CT, f"local:vztmpl/{BUSYBOX}", *settings, "--start", "1")
            self.run("pct", "exec", CT, "sh", "-c", "cat >>/etc/inittab", input=_INITTAB)
            self.noted(partial(self.run, "pct", "reboot", CT))
            self.run("qm", "create", VM, "--memory", "32", "--scsi0", "local:1", "--freeze", "1")
            for vmid in (CT, VM):
                self.run("pvesr", "create-local-job", f"{vmid}-0", self.target, *_NEVER)
                self.run("pvesr", "run", f"{vmid}-0")
            yield
        finally:
            for node in (self.source, self.target):
                for tool, vmid in (("pct", CT), ("qm", VM)):
                    for argv in (["ha-manager", "remove", vmid], [tool, "stop", vmid]):
                        self.cluster.lab.exec(node, argv)
                    self.cluster.lab.exec(node, [tool, "destroy", vmid, "--purge", "1"])
            shutil.rmtree(self.notes)

    def noted(self, action: Callable[[], object]) -> float:
        """Returns when the container's first process has started after ``action``."""
        (up := self.notes / "up").unlink(missing_ok=True)
        action()
        wait(up.exists, "the container does not boot")
        return up.stat().st_mtime

    def freeze(self, *command: str) -> tuple[float, float]:
        root = f"/run/kvorum-volumes/{CT}/rootfs"
        probe = partial(self.run, "python3", "-c", _LONGEST_WRITE, f"{root}/probe")
        plain = ("sh", "-ec", 'sleep 1; fsfreeze --freeze "$0"; fsfreeze --unfreeze "$0"', root)
        return float(probe(*command)), float(probe(*plain))

    def migration(self) -> tuple[float, float]:
        def off_s(action: Callable[[], object]) -> float:
            return self.noted(action) - (self.notes / "down").stat().st_mtime

        # The reboot may kill its own command, so its status does not count.
        plain = off_s(partial(self.cluster.lab.exec, self.source, ["pct", "exec", CT, "reboot"]))
        ours = off_s(partial(self.run, "pct", "migrate", CT, self.target, "--restart", "1"))
        self.source, self.target = self.target, self.source
        self.run("pvesr", "run", f"{CT}-0")
        return ours, plain

    def failover(self) -> tuple[float, float]:
        lab = self.cluster.lab
        for node in self.cluster.nodes:
            self.cluster.run(node, "systemctl", "enable", "-q", "--now", "pve-ha-lrm", "pve-ha-crm")
        for vmid in (CT, VM):
            self.run("ha-manager", "add", vmid)
        states = [f"{vmid} ({self.source}, started)" for vmid in (CT, VM)]
        wait(lambda: all(state in self.run("ha-manager", "status") for state in states), "HA does not start")
        for vmid in (CT, VM):
            self.run("pvesr", "run", f"{vmid}-0")
        time.sleep(2)  # the target announces its replicas once a second
        began, pid_file = time.time(), lab.root_of(self.target) / f"run/qemu-server/{VM}.pid"
        try:
            up = self.noted(partial(lab.cut, self.source))
            wait(pid_file.exists, "the VM does not start")
            return up - began, pid_file.stat().st_mtime - began
        finally:
            lab.power(self.source)


def measure(cluster: DemoCluster, node: str, rounds: int) -> dict[str, Pairs]:
    """Returns the times of each case. ``node`` must have the template."""
    cluster.form_cluster()
    guests = Protected(cluster, node)
    backup = ("vzdump", CT, "--dumpdir", f"{SHARED_MOUNT}/{NOTES}")
    with guests.created():
        return {
            "backup_freeze": [guests.freeze(*backup) for _ in range(rounds)],
            "replication_freeze": [guests.freeze("pvesr", "run", f"{CT}-0") for _ in range(rounds)],
            "migration": [guests.migration() for _ in range(2 * rounds)],  # there and back, to the VM
            "failover": [guests.failover()],
        }
