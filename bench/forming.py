"""Measures how long it takes to create a cluster, grow it to eight nodes, and remove a node.

``bench/cluster.py`` calls this module. Each command is timed inside a lab node, from its start until /etc/pve
is in sync and the web page answers. In sync means that the node has quorum, all members are online, and the
local corosync.conf equals the cluster's.

The baseline for a join is Corosync alone. It is the time from starting a second, already configured node
until both nodes are members.
"""

from __future__ import annotations

import json
import sys
import tempfile
import time
from pathlib import Path

from figures import median, ratio

sys.path.insert(0, str(Path(__file__).parents[1] / "tests/shared/lab"))

from corosync_ring import corosync_ring
from lab_cluster import Cluster, address

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.commands import cached_roots, find_deb
from kvorum.devtools.lab.plan import Plan

NODES = 8
GOALS_S = {"create": 5.0, "join": 8.0, "eight_nodes": 90.0, "delnode": 5.0}

_MEASURE = """
import http.client, json, ssl, subprocess, sys, time
wanted, argv = sys.argv[1].split(","), sys.argv[2:]
begun = time.monotonic()
done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True)
said = time.monotonic() - begun
if done.returncode:
    sys.exit(done.stdout + done.stderr)

def here():
    shown = json.load(open("/etc/pve/.members"))
    online = sorted(name for name, node in shown["nodelist"].items() if node["online"])
    same = open("/etc/pve/corosync.conf").read() == open("/etc/corosync/corosync.conf").read()
    return shown["cluster"]["quorate"] == 1 and online == wanted and same

def page():
    trust = ssl._create_unverified_context()
    asked = http.client.HTTPSConnection("127.0.0.1", 8006, timeout=2, context=trust)
    asked.request("GET", "/")
    return asked.getresponse().status == 200

end = time.monotonic() + 60
for look in (here, page):
    while True:
        try:
            if look():
                break
        except (OSError, ValueError, KeyError, http.client.HTTPException) as error:
            pass
        if time.monotonic() > end:
            sys.exit(f"{argv}: not in sync within 60 s: {look.__name__}")
        time.sleep(0.01)
print(json.dumps([said, time.monotonic() - begun]))
"""


def forming() -> dict[str, object]:
    """Returns the figures in seconds. Uses a temporary lab of eight nodes."""
    plan = Plan(NODES)
    with tempfile.TemporaryDirectory(prefix="kvorum-bench-", dir="/var/tmp") as directory:
        lab = Lab(Path(directory))
        try:
            lab.up(plan, cached_roots(plan, find_deb("auto")), page_port=None)
            rows = _formed(Cluster(lab))
        finally:
            lab.down()
    bare = median([_bare() for _ in range(3)])
    joins = rows.pop("joins")
    assert isinstance(joins, list)
    return {
        **rows,
        "join_s": {"first": joins[0], "median": median(joins), "max": max(joins)},
        "corosync_alone_s": bare,
        "join_ratio": ratio(median(joins), bare),
        "forming_goals_s": GOALS_S,
    }


def _formed(cluster: Cluster) -> dict[str, object]:
    names = [f"n{number}" for number in range(1, NODES + 1)]
    started = time.monotonic()
    create = _measured(cluster, "n1", names[:1], "pvecm", "create", "bench", *_links(cluster, "n1"))
    joins = []
    for count, node in enumerate(names[1:], 2):
        token = json.loads(cluster.run_ok("n1", "pvecm", "token", "--output-format", "json"))["token"]
        argv = ["pvecm", "add", address(cluster.lab, "n1", 0), "--token", token, *_links(cluster, node)]
        joins.append(_measured(cluster, node, names[:count], *argv))
        print(f"{node} joined after {joins[-1]:.2f} s", file=sys.stderr)
    formed = round(time.monotonic() - started, 3)
    cluster.lab.cut(names[-1])
    cluster.settled(names[:-1])
    removal = _measured(cluster, "n1", names[:-1], "pvecm", "delnode", names[-1])
    return {"create_s": create, "joins": joins, "eight_nodes_s": formed, "delnode_s": removal}


def _measured(cluster: Cluster, node: str, members: list[str], *argv: str) -> float:
    script = ["python3", "-c", _MEASURE, ",".join(sorted(members)), *argv]
    command_s, total_s = json.loads(cluster.run_ok(node, *script, timeout_s=180).splitlines()[-1])
    print(f"{' '.join(argv[:2])}: the command {command_s:.2f} s, in sync {total_s:.2f} s", file=sys.stderr)
    return round(float(total_s), 3)


def _links(cluster: Cluster, node: str) -> list[str]:
    return [word for n in (0, 1) for word in (f"--link{n}", address(cluster.lab, node, n))]


def _bare() -> float:
    with corosync_ring(2, start=False) as ring:
        ring.start(1)
        started = time.monotonic()
        ring.start(2)
        for number in (1, 2):
            ring.wait_members(number, (1, 2))
        return time.monotonic() - started
