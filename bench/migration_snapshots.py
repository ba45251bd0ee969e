"""Measures what a VM's snapshots cost in a migration: ``python bench/migration_snapshots.py [ROUNDS]``.

On each kind of storage, a disk of 256 MiB gets 64 MiB of random data. Four times, a snapshot is taken and
8 MiB are overwritten in scattered pieces. A twin VM gets the same writes, but no snapshots. Neither has an
operating system.

- ``network_mib``: what the source node's cluster interfaces have sent and received during the command. This
  includes TLS, Corosync and a running VM's memory.
- ``occupied_mib``: what the disk and its snapshots occupy at the source just before, according to the file
  system
- ``standstill_ms``: the time from QEMU's STOP event at the source to its RESUME event at the target

The two running VMs take turns, ``ROUNDS`` times each. The other cases run once. ``to_replica`` is a live
migration to the replica's node, after another 8 MiB have been overwritten.
"""

from __future__ import annotations

import random
import shutil
import sys
import time
from contextlib import ExitStack

from figures import median, ratio, show
from migration import EVENTS, Standstill

from kvorum.devtools.lab import Lab, plan
from kvorum.devtools.lab.demo import DemoCluster

MIB = 1 << 20
DATA_MIB, CHANGE_MIB, SNAPSHOTS, ROUNDS = 64, 8, 4, 3
PIECE_BYTES = 128 << 10
"""The size of a scattered write. It fills a record of ZFS, so no storage occupies more than was written."""
KINDS = {
    "dir": ("qcow2", "--path", "/var/lib/vz/bench"),
    "btrfs": ("raw", "--path", "/mnt/btrfs"),
    "zfspool": ("raw", "--pool", "tank", "--sparse", "1"),
}
"""The disk's format and the storage's options."""
STORAGE = "bench-snapshots"


class Guest:
    """A VM with one local disk, which moves between the first two nodes."""

    def __init__(self, cluster: DemoCluster, kind: str) -> None:
        self._cluster, self._kind, self._format = cluster, kind, KINDS[kind][0]
        self._random = random.Random(1)
        self.node, self.other = cluster.nodes[:2]
        self.vmid = str(cluster.api_get(self.node, "/cluster/nextid"))
        self.qm(
            "create", "--memory", "64", "--vga", "none", "--scsi0", f"{STORAGE}:0.25,format={self._format}"
        )

    def qm(self, command: str, *arguments: str) -> str:
        """Run a command of ``qm`` for this VM."""
        return self._run("qm", command, self.vmid, *arguments)

    def fill(self, *, snapshots: bool) -> None:
        """Write the history of the stopped VM."""
        self._write([(offset, MIB) for offset in range(0, DATA_MIB * MIB, MIB)])
        for number in range(SNAPSHOTS):
            if snapshots:
                self.qm("snapshot", f"state{number}")
            self.overwrite()

    def overwrite(self) -> None:
        """Overwrite ``CHANGE_MIB`` of the stopped VM's data."""
        offsets = self._random.sample(range(0, DATA_MIB * MIB, PIECE_BYTES), CHANGE_MIB * MIB // PIECE_BYTES)
        self._write([(offset, PIECE_BYTES) for offset in offsets])

    def migrate(self) -> dict[str, float]:
        """Move the VM to the other node, and return the figures."""
        options = ("--online", "1", "--with-local-disks", "1")
        figures = self._measure(("qm", "migrate", self.vmid, self.other, *options))
        self.node, self.other = self.other, self.node
        return figures

    def replicate(self) -> dict[str, float]:
        """Create a replication job and run it. Both are measured, because a new job starts by itself."""
        job = f"{self.vmid}-0"
        create = ("pvesr", "create-local-job", job, self.other, "--schedule", "2099-1-1")
        return self._measure(create, ("pvesr", "run", job))

    def remove(self) -> None:
        """Destroy the VM, and wait until its replica is gone too."""
        self.qm("stop")
        self.qm("destroy", "--purge", "1")
        self._run("sh", "-c", f"while grep -qs ' {self.vmid}-0$' /etc/pve/replication.cfg; do sleep 1; done")

    def _measure(self, *commands: tuple[str, ...]) -> dict[str, float]:
        occupied, before, began = self._occupied_bytes(), self._network_bytes(), time.monotonic()
        for command in commands:
            self._run(*command)
        total_s, network = time.monotonic() - began, self._network_bytes() - before
        return {"network_mib": network / MIB, "occupied_mib": occupied / MIB, "total_s": total_s}

    def _run(self, *command: str) -> str:
        return self._cluster.run(self.node, *command)

    def _path(self) -> str:
        volume = self.qm("config").partition("scsi0: ")[2].partition(",")[0]
        return self._run("pvesm", "path", volume).strip()

    def _write(self, pieces: list[tuple[int, int]]) -> None:
        commands = [word for at, size in pieces for word in ("-c", f"write -q -s /dev/urandom {at} {size}")]
        self._run("qemu-io", "-t", "writeback", "-f", self._format, *commands, self._path())

    def _network_bytes(self) -> int:
        files = [f"/sys/class/net/eth{n}/statistics/{way}_bytes" for n in plan.LINKS for way in ("tx", "rx")]
        return sum(map(int, self._run("cat", *files).split()))

    def _occupied_bytes(self) -> int:
        path = self._path()
        if self._kind == "dir":
            return int(self._run("du", "--block-size=1", path).split()[0])
        if self._kind == "zfspool":
            self._run("sync", path)
            return int(self._run("zfs", "get", "-Hp", "-o", "value", "used", path[1:].rpartition("/")[0]))
        folder = f"/mnt/btrfs/images/{self.vmid}"
        self._run("sync", "--file-system", folder)
        _, exclusive, shared, _ = self._run("btrfs", "filesystem", "du", "-s", "--raw", folder).split()[-4:]
        return int(exclusive) + int(shared)


def summary(*rounds: dict[str, float]) -> dict[str, float | None]:
    """Returns the medians, and the traffic as a multiple of the occupied space."""
    medians = {name: median([figures[name] for figures in rounds]) for name in rounds[0]}
    return {**medians, "ratio": ratio(medians["network_mib"], medians["occupied_mib"])}


def measure_running(cluster: DemoCluster, guests: dict[str, Guest], rounds: int) -> dict[str, object]:
    """Start the VMs, let them migrate in turns, and stop them."""
    measured: dict[str, list[dict[str, float]]] = {name: [] for name in guests}
    for guest in guests.values():
        guest.qm("start")
    for _ in range(rounds):
        for name, guest in guests.items():
            monitors = dict.fromkeys(cluster.nodes[:2], f"/run/qemu-server/{guest.vmid}.mon")
            with Standstill(cluster, monitors) as standstill:
                measured[name].append(guest.migrate() | {"standstill_ms": standstill.end_ms()})
    for guest in guests.values():
        guest.qm("stop")
    return {
        name: summary(*figures) | {"standstills_ms": [round(each["standstill_ms"]) for each in figures]}
        for name, figures in measured.items()
    }


def measure_kind(cluster: DemoCluster, kind: str, rounds: int) -> dict[str, object]:
    """Returns the figures of all cases for one kind of storage."""
    first = cluster.nodes[0]
    with ExitStack() as stack:
        cluster.run(first, "pvesm", "add", kind, STORAGE, "--content", "images", *KINDS[kind][1:])
        stack.callback(cluster.run, first, "pvesm", "remove", STORAGE)
        guest = Guest(cluster, kind)
        stack.callback(guest.remove)
        twin = Guest(cluster, kind)
        stack.callback(twin.remove)
        guest.fill(snapshots=True)
        twin.fill(snapshots=False)
        figures: dict[str, object] = {"stopped": summary(guest.migrate())}
        figures |= measure_running(cluster, {"running": guest, "running_without_snapshots": twin}, rounds)
        figures["first_replication"] = summary(guest.replicate())
        guest.overwrite()
        guest.qm("start")
        figures["to_replica"] = summary(guest.migrate())
    return figures


def main(rounds: str = str(ROUNDS)) -> None:
    """Measure each kind of storage, and print its figures."""
    cluster = DemoCluster(Lab())
    cluster.form_cluster()
    script = cluster.lab.places.shared / EVENTS.name
    shutil.copyfile(EVENTS, script)
    try:
        for kind in KINDS:
            figures = measure_kind(cluster, kind, int(rounds))
            show("migration_snapshots", kind=kind, rounds=int(rounds), **figures)
    finally:
        script.unlink()


if __name__ == "__main__":
    main(*sys.argv[1:])
