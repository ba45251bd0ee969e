"""Tests that replication, backups, migrations and failovers do no harm to Linux guests that run fio.

One guest has an asynchronous job, and one a synchronous job. KVORUM_FIO_SECONDS sets how long they work.
The default is half an hour with KVORUM_SOAK. However short the time is, each step comes once.
"""

from __future__ import annotations

import itertools
import json
import os
import shutil
import subprocess
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import fio_guest
import msgspec
import pytest
from depth import SOAK
from fio_guest import DISKS, Report
from lab_cluster import NODES, SHARED, Cluster, form
from lab_power import DAEMONS, resets

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import SHARED_MOUNT
from kvorum.devtools.lab.plan import Plan
from kvorum.replication.records.index import Index

SECONDS = float(os.environ.get("KVORUM_FIO_SECONDS") or (1800 if SOAK else 0))
DEADLINE_S = 420.0
"""Whatever takes longer counts as hanging. A failed job waits up to five minutes."""
COMMAND_S = 2 * DEADLINE_S
"""A backup or a migration may first wait for the other guest's."""
RESTIC = "vault"


class Guest:
    """A guest under HA that runs fio, and is replicated every ten seconds."""

    def __init__(self, cluster: Cluster, vmid: int, mode: str) -> None:
        self._cluster, self._vmid, self._mode, self._job = cluster, vmid, mode, f"{vmid}-0"
        self.node, self._target = "n1", "n2"
        self._report = Report("", 0, 0)
        self._replicated = 0
        """A pass that the replica is known to have."""
        self._backed_up: dict[str, int] = {}
        """For each storage, a pass that its newest backup must have."""

    def create(self) -> None:
        settings = ["--memory", "256", "--agent", "1", "--serial0", "socket", "--boot", "order=scsi0"]
        for key, name in DISKS.items():
            source = f"import-from={SHARED_MOUNT}/{name}"
            settings += [f"--{key}", f"local:0,{source},format=qcow2,iothread=1,discard=on"]
        self._cluster.create(self.node, self._vmid, "--scsihw", "virtio-scsi-single", *settings)
        self._run(
            f"pvesr create-local-job {self._job} {self._target} --mode {self._mode} --schedule *:*:0/10"
        )
        self._run(f"ha-manager add vm:{self._vmid}")
        self._await_boot(at_least=0)
        self._run(f"qm agent {self._vmid} ping")

    def work(self) -> None:
        """Wait until the guest has completed another pass, and the job has made a restore point by itself."""
        before, since = self._look(), time.time()
        self._until("complete a pass", lambda: self._look() > before)
        self._until("get a new restore point", lambda: self._is_replicated(since))
        self._replicated = before
        note(f"  VM {self._vmid} on {self.node} has completed pass {self._look()}")

    def back_up(self, storage: str) -> None:
        self._backed_up[storage] = self._look()
        self._run(f"vzdump {self._vmid} --storage {storage} --mode snapshot")

    def migrate_to_target(self) -> None:
        source = self.node
        self._migrate(self._target)
        self._target = source

    def migrate_to_third_node(self) -> None:
        (third,) = {*NODES} - {self.node, self._target}
        self._migrate(third)

    def await_failover(self) -> None:
        self.node, self._target = self._target, self.node
        self._await_boot(at_least=self._report.passes if self._mode == "sync" else self._replicated)

    def stop_and_compare(self) -> None:
        """Stop the guest in the middle of its work, and let qemu-img compare the files on both nodes."""
        self._look()
        self._run(f"qm stop {self._vmid}")
        self._await_ha("stopped")
        self._run(f"pvesr run {self._job}")
        self._run(f"pvesr disable {self._job}")  # no run may change an image while qemu-img reads it
        self._until("end its last run", lambda: "pid" not in self._status())
        config = self._get(f"/nodes/{self.node}/qemu/{self._vmid}/config")
        record = self._cluster.run_ok(self._target, "cat", f"/var/lib/kvorum/states/{self._vmid}.json")
        for key in DISKS:
            replica, _ = msgspec.json.decode(record, type=Index).named().replica(self._job).volumes[key]
            images = self._image(self.node, config[key]), self._image(self._target, replica)
            done = subprocess.run(["qemu-img", "compare", "-U", *images], capture_output=True, text=True)
            assert done.returncode == 0, done

    def compare_and_restart(self) -> None:
        self.stop_and_compare()
        self._run(f"pvesr enable {self._job}")
        self._run(f"qm start {self._vmid}")
        self._await_boot(at_least=self._report.passes)

    def check_backups(self) -> None:
        """Boot the newest backup of each storage as another guest, which verifies its files."""
        for storage, passes in self._backed_up.items():
            rows = self._get(f"/nodes/{self.node}/storage/{storage}/content --vmid {self._vmid}")
            newest = max(rows, key=lambda row: row["ctime"])["volid"]
            spare = Guest(self._cluster, self._vmid + 100, self._mode)
            spare._run(f"qmrestore {newest} {spare._vmid} --storage local --start 1")
            spare._await_boot(at_least=passes)
            spare._run(f"qm stop {spare._vmid}")
            spare._run(f"qm destroy {spare._vmid}")

    def _migrate(self, node: str) -> None:
        self._run(f"qm migrate {self._vmid} {node} --online --with-local-disks")
        self.node = node
        self._await_ha("started")

    def _image(self, node: str, setting: str) -> Path:
        name = setting.partition(",")[0].removeprefix("local:")
        return self._cluster.lab.root_of(node) / "var/lib/vz/images" / name

    def _status(self) -> dict[str, Any]:
        return self._get(f"/nodes/{self.node}/replication/{self._job}/status")

    def _is_replicated(self, since: float) -> bool:
        status = self._status()
        is_catching_up = self._mode == "sync" and status.get("sync_state") != "in-sync"
        return status.get("last_sync", 0) > since and not status.get("error") and not is_catching_up

    def _await_ha(self, state: str) -> None:
        line = f"vm:{self._vmid} ({self.node}, {state})"
        self._until(f"become {state}", lambda: line in self._run("ha-manager status"))

    def _await_boot(self, at_least: int) -> None:
        report = self._next_report()
        note(f"  VM {self._vmid} has booted on {self.node} with pass {report.found}")
        assert report.found >= at_least, f"VM {self._vmid} has lost flushed writes"
        self._report = report

    def _look(self) -> int:
        """Returns the guest's last complete pass."""
        report = self._next_report()
        assert report.boot == self._report.boot, f"VM {self._vmid} was restarted"
        self._report = report
        return report.passes

    def _next_report(self) -> Report:
        port = self._cluster.lab.root_of(self.node) / f"run/qemu-server/{self._vmid}.serial0"
        return self._until("report", lambda: fio_guest.read_report(port))

    def _until[T](self, what: str, condition: Callable[[], T | None]) -> T:
        deadline = time.monotonic() + DEADLINE_S
        while not (result := condition()):
            assert resets(self._cluster) == 0, "a watchdog has reset a node"
            assert time.monotonic() < deadline, f"VM {self._vmid} does not {what}: {self._status()}"
            time.sleep(2)
        return result

    def _get(self, request: str) -> Any:
        return json.loads(self._run(f"pvesh get {request} --output-format json"))

    def _run(self, command: str) -> str:
        # Unlike the lab's own deadline, ``timeout`` keeps the output of a command that hangs.
        argv = ("timeout", str(COMMAND_S), *command.split())
        done = self._cluster.run(self.node, *argv, timeout_s=COMMAND_S + 60)
        output = done.stdout + done.stderr
        assert done.returncode == 0, f"{self.node}# {command}\n{output}"
        for line in output.splitlines():
            if line.startswith("WARN"):
                note(f"  {command}: {line}")
        return done.stdout


def note(text: str) -> None:
    print(time.strftime("%T"), text, flush=True)


@pytest.fixture
def cluster(make_lab: Callable[[Plan], Lab]) -> Cluster:
    """A cluster with HA, two storages for backups, and the guest's images."""
    images = fio_guest.build()
    cluster = form(make_lab(Plan(3)))
    for name in DISKS.values():
        shutil.copyfile(images / name, cluster.lab.places.shared / name)
    for node in NODES:
        cluster.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    cluster.run_ok("n1", "pvesm", "set", SHARED, "--content", "backup", "--prune-backups", "keep-last=1")
    repository = ("--repository", f"{SHARED_MOUNT}/restic", "--password", "only for this test")
    cluster.run_ok("n1", "pvesm", "add", "restic", RESTIC, "--shared", "1", *repository)
    return cluster


@pytest.mark.timeout(SECONDS + 3600)
def test_busy_guests_never_hang_and_their_replicas_end_equal(cluster: Cluster) -> None:
    guests = Guest(cluster, 100, "async"), Guest(cluster, 101, "sync")

    def both(action: Callable[..., None], *arguments: str) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda guest: action(guest, *arguments), guests))

    def fail_over() -> None:
        (node,) = {guest.node for guest in guests}
        cluster.lab.cut(node)
        both(Guest.await_failover)
        cluster.lab.power(node)
        cluster.settled(timeout_s=DEADLINE_S)

    # After a failover or on a third node, a job compares the disks, which would hide a missed write.
    # So the guests move onto their replicas, or the test compares these, before each such step.
    steps = (
        ("failover", fail_over),
        ("backup to restic", lambda: both(Guest.back_up, RESTIC)),
        ("backup to restic", lambda: both(Guest.back_up, RESTIC)),  # this one is incremental
        ("migration to the target", lambda: both(Guest.migrate_to_target)),
        ("backup to a directory", lambda: both(Guest.back_up, SHARED)),
        ("comparison", lambda: both(Guest.compare_and_restart)),
        ("migration to the third node", lambda: both(Guest.migrate_to_third_node)),
    )
    both(Guest.create)
    end, counts = time.monotonic() + SECONDS, Counter[str]()
    for name, step in itertools.cycle(steps):
        both(Guest.work)
        if counts.total() >= len(steps) and time.monotonic() > end:
            break
        note(name)
        step()
        counts[name] += 1
    both(Guest.stop_and_compare)
    note(f"the replicas are equal after {dict(counts)}")
    both(Guest.check_backups)
