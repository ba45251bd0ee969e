"""Tests that successful writes to /etc/pve survive a restart of pve-cluster.

While pve-cluster is stopped, writes must fail.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field

import pytest
from lab_cluster import Cluster

pytestmark = pytest.mark.timeout(600)
KILLS = 12
WRITES = 10
"""How many files each writer must write before the store is interrupted again."""
_SHELL = """
i=0
while ! read -t 0; do
    i=$((i+1))
    echo $i > /etc/pve/FOLDER/$i && echo $i
done 2>/dev/null
"""
_PROGRAM = """
import itertools, select, sys
from pathlib import Path
for i in itertools.count(1):
    if select.select([sys.stdin], [], [], 0)[0]:
        break
    try:
        Path(f"/etc/pve/FOLDER/{i}").write_text(f"{i}\\n")
    except OSError:
        continue
    print(i, flush=True)
"""
WRITERS = {"shell": ("bash", "-c", _SHELL), "program": ("python3", "-c", _PROGRAM)}
"""Two kinds of writer: a shell, which ignores the result of close(), and a program that checks it."""


@dataclass
class Writers:
    """The running writers of n1. Each logs the names of the files that it wrote successfully."""

    cluster: Cluster
    folders: list[str] = field(default_factory=list)
    succeeded: list[tuple[str, str]] = field(default_factory=list)
    """The folder and name of each file that was written successfully. Filled when the writers have ended."""

    def await_writes(self) -> None:
        """Wait until each writer has written ``WRITES`` more files."""
        for folder in self.folders:
            count = f"$(wc -l < /tmp/{folder}.log)"
            goal = int(self.cluster.run_ok("n1", "sh", "-c", f"echo {count}")) + WRITES
            self.cluster.until("n1", f"[ {count} -ge {goal} ]", timeout_s=120)


@contextmanager
def writing(cluster: Cluster, prefix: str) -> Iterator[Writers]:
    """Run both writers at full speed during the block. They have written some files before it begins."""
    writers, processes = Writers(cluster), []
    try:
        for name, argv in WRITERS.items():
            folder = f"{prefix}-{name}"
            cluster.run_ok("n1", "sh", "-c", f"mkdir /etc/pve/{folder} && : > /tmp/{folder}.log")
            command = ["sh", "-c", f'exec "$@" >> /tmp/{folder}.log', "-"]
            command += [part.replace("FOLDER", folder) for part in argv]
            processes.append(cluster.lab.popen("n1", command, stdin=subprocess.PIPE))
            writers.folders.append(folder)
        writers.await_writes()
        yield writers
    finally:
        for process in processes:
            process.communicate(b"end\n", timeout=60)
    for folder in writers.folders:
        names = cluster.run_ok("n1", "cat", f"/tmp/{folder}.log").split()
        writers.succeeded += [(folder, name) for name in names]


def lost(cluster: Cluster, succeeded: list[tuple[str, str]]) -> list[tuple[str, str]]:
    cluster.settled()
    stored = {}
    for subfolder in {subfolder for subfolder, _ in succeeded}:
        output = cluster.run_ok("n2", "sh", "-c", f"cd /etc/pve/{subfolder} && grep -H . -r . || true")
        stored |= {(subfolder, line.split(":")[0].removeprefix("./")): line for line in output.splitlines()}
    return [file for file in succeeded if file not in stored]


def main_pid(cluster: Cluster) -> int:
    return int(cluster.run_ok("n1", "systemctl", "show", "-P", "MainPID", "pve-cluster"))


@pytest.fixture
def stopped(cluster: Cluster) -> Iterator[Cluster]:
    """The cluster while n1's store is stopped."""
    cluster.run_ok("n1", "systemctl", "stop", "pve-cluster")
    yield cluster
    cluster.run_ok("n1", "systemctl", "start", "pve-cluster")


def test_writes_fail_while_the_store_is_stopped_and_files_under_the_mount_are_saved(stopped: Cluster) -> None:
    cluster = stopped
    for command in ("echo x > /etc/pve/test.cfg", "mkdir /etc/pve/nodes", "cp /etc/hostname /etc/pve/"):
        output = cluster.run_ok("n1", "sh", "-c", f"({command}) 2>&1 && echo accepted || true")
        assert "accepted" not in output, output
        # "Read-only file system" is the error if the underlying file system has no immutable folders.
        assert "not permitted" in output or "Read-only file system" in output, output
    # Make the mount point writable.
    cluster.run_ok("n1", "/usr/lib/kvorum/bin/python", "-I", "-m", "kvorum.store.fuse.mount_point")
    cluster.run_ok("n1", "sh", "-c", "mkdir /etc/pve/priv && echo x > /etc/pve/priv/lost")
    cluster.run_ok("n1", "systemctl", "start", "pve-cluster")
    cluster.settled()
    saved = cluster.run_ok("n1", "sh", "-c", "cat /var/lib/pve-cluster/written-without-store-*/priv/lost")
    assert saved == "x\n"
    journal = cluster.run_ok("n1", "journalctl", "-u", "pve-cluster", "-n", "50", "-o", "cat")
    assert "were written to '/etc/pve' while the store was not running" in journal and "priv/lost" in journal
    cluster.run_ok("n1", "sh", "-c", "rm -r /var/lib/pve-cluster/written-without-store-*")


@pytest.mark.parametrize("unmount", ["umount -f /etc/pve", "umount -l /etc/pve"])
def test_a_store_that_is_unmounted_is_back_by_itself(cluster: Cluster, unmount: str) -> None:
    before = main_pid(cluster)
    cluster.run_ok("n1", "sh", "-c", unmount)
    cluster.until("n1", "mountpoint -q /etc/pve && (echo x > /etc/pve/back) 2>/dev/null")
    assert main_pid(cluster) != before
    cluster.settled()


def test_a_killed_store_leaves_no_mount_below_the_next_one(cluster: Cluster) -> None:
    for _ in range(3):
        cluster.run_ok("n1", "sh", "-c", f"ls -ld /etc/pve && kill -9 {main_pid(cluster)}")
        cluster.until("n1", "(echo x > /etc/pve/up) 2>/dev/null")
    assert cluster.run_ok("n1", "sh", "-c", "grep -c ' /etc/pve .* - fuse' /proc/self/mountinfo") == "1\n"


def test_restarts_of_the_store_lose_no_write_that_succeeded(cluster: Cluster) -> None:
    with writing(cluster, "restarted") as writers:
        for _ in range(4):
            cluster.run_ok("n1", "systemctl", "restart", "pve-cluster")
            cluster.settled()
            writers.await_writes()
    print(f"{len(writers.succeeded)} writes succeeded")
    assert lost(cluster, writers.succeeded) == []


def test_kills_of_the_store_lose_no_file_whose_close_succeeded(cluster: Cluster) -> None:
    with writing(cluster, "killed") as writers:
        for _ in range(KILLS):
            cluster.run_ok("n1", "sh", "-c", f"kill -9 {main_pid(cluster)}")
            cluster.run_ok("n1", "systemctl", "start", "pve-cluster")  # systemd waits longer after each kill
            writers.await_writes()
    print(f"{len(writers.succeeded)} writes succeeded")
    missing = lost(cluster, writers.succeeded)
    assert [file for file in missing if file[0] == "killed-program"] == []
    assert len(missing) <= KILLS, "a kill may lose only the file that the shell was closing"
