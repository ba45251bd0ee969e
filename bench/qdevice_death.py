"""Measures how fast two nodes with a QDevice recover when one loses power. Uses its own lab.

Two times are measured, both from just before the power cut. The first ends when the survivor's Corosync has
the new membership and, with the QDevice's vote, quorum. The second ends when the survivor's first write is
acknowledged. The QDevice runs on a plain Debian machine with corosync-qnetd.
"""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from lab_cluster import Cluster, _links, address, join

from kvorum.devtools.lab import Lab, needs
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.plan import Plan

NODES = ("n1", "n2")
QNETD = "198.18.10.201"
_PYTHON = "/usr/lib/kvorum/bin/python"
VOTES = "pvecm status | grep -q '^0x.*A,V,NMW.*(local)'"
_STORE_VOTES = "journalctl -u pve-cluster -o cat | grep 'vote is.* here' | tail -1 | grep -q 'is here'"
# Runs on the survivor and prints both times. The nodes share this machine's monotonic clock.
_WATCH = """
import asyncio, json, time
from kvorum.store.corosync import Quorum
told = asyncio.Event()
def change(quorate, ring, nodes):
    if quorate and len(nodes) == 1:
        print(json.dumps(time.monotonic()), flush=True)
        told.set()
async def main():
    quorum = Quorum(on_quorum_change=change)
    quorum.attach(lambda error: told.set())
    quorum.track()
    print("ready", flush=True)
    await asyncio.wait_for(told.wait(), 60)
    until = time.monotonic() + 60
    while time.monotonic() < until:
        try:
            with open("/etc/pve/bench", "w") as file:
                file.write("alone")
            break
        except OSError:
            await asyncio.sleep(0.02)
    print(json.dumps(time.monotonic()), flush=True)
asyncio.run(main())
"""


def deaths(rounds: int) -> tuple[list[float], list[float]]:
    """Cuts a node's power ``rounds`` times, and returns two lists of seconds.

    The first list has the times until the survivor noticed the cut. The second has the times until its first
    write was acknowledged.
    """
    if reason := needs.missing(needs.inspect_host()):
        raise SystemExit(reason)
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory:
        lab = Lab(Path(directory))
        plan = Plan(2, plain=1)
        lab.up(plan, cached_roots(plan, find_deb("auto")), None)
        try:
            cluster = with_qdevice(lab)
            took = [_death(cluster) for _ in range(rounds)]
        finally:
            lab.down()
    return [seen for seen, _ in took], [written for _, written in took]


def with_qdevice(lab: Lab) -> Cluster:
    cluster = Cluster(lab)
    cluster.run_ok("n1", "pvecm", "create", "bench", *_links(lab, "n1"))
    join(cluster, "n2", address(lab, "n1", 0))
    cluster.settled(NODES)
    cluster.run_ok(
        "p1", "sh", "-c", "echo PermitRootLogin yes >> /etc/ssh/sshd_config && systemctl restart ssh"
    )
    key = cluster.run_ok("p1", "ssh-keygen", "-lf", "/etc/ssh/ssh_host_ed25519_key.pub").split()[1]
    options = ("--install", "--hostkey", key)
    cluster.run_ok(
        "n1", "pvecm", "qdevice", "setup", QNETD, *options, input=f"{lab.password}\n", timeout_s=300
    )
    return cluster


def _death(cluster: Cluster) -> tuple[float, float]:
    for node in NODES:
        cluster.until(node, VOTES, 60)
        cluster.until(node, _STORE_VOTES, 60)
    watcher = cluster.lab.popen(
        "n2", [_PYTHON, "-c", _WATCH], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE
    )
    assert watcher.stdout is not None
    with watcher, watcher.stdout as output:
        assert output.readline() == b"ready\n"
        started = time.monotonic()
        cluster.lab.cut("n1")
        seen, written = (json.loads(output.readline()) - started for _ in range(2))
    cluster.lab.power("n1")
    cluster.settled(NODES)
    return seen, written
