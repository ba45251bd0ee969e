"""Lets the second of two lab nodes sleep. The lab powers it on when it sees its magic packet.

A lab node is a container, so it arms neither a clock nor a card, and its poweroff only ends the container.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any

import pytest
from lab_cluster import Cluster

from kvorum.devtools.lab import plan
from kvorum.devtools.lab.client import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan
from kvorum.store.absences import LATE_S

pytestmark = pytest.mark.timeout(3600)


def wait_for_state(lab: Lab, state: str, timeout_s: float = 420) -> None:
    deadline = time.monotonic() + timeout_s
    while lab.states()["n2"] != state:
        assert time.monotonic() < deadline, f"n2 is not {state} after {timeout_s:g} s"
        time.sleep(0.2)  # poll: there is no event for a machine that is off


def rows(cluster: Cluster, path: str) -> list[dict[str, Any]]:
    found = cluster.get("n1", path)
    assert isinstance(found, list)
    return found


def notifications(cluster: Cluster) -> set[tuple[int, str]]:
    """Without a target, the cluster's log has a line for each notification that is news."""
    return {
        (row["time"], row["msg"]) for row in rows(cluster, "/cluster/log") if "notification '" in row["msg"]
    }


def test_seven_wakings_send_no_notification_and_a_missed_one_sends_one(
    make_lab: Callable[[Plan], Lab],
) -> None:
    cluster = Cluster(lab := make_lab(Plan(2)))
    DemoCluster(lab).form_cluster()
    cluster.settled(("n1", "n2"))
    cluster.create("n1", 100, "--scsi0", "local:0.05,format=qcow2")
    cluster.run_ok("n1", "qm", "start", "100")
    cluster.run_ok("n1", "pvesr", "create-local-job", "100-0", "n2")
    cluster.run_ok("n1", "pvesr", "run", "100-0")
    card = f"{plan.mac(0, 2)},broadcast-address={plan.address(0, 255)}"
    cluster.run_ok("n2", "pvenode", "config", "set", "--wakeonlan", card)
    time.sleep(120)  # the lab's own problems, such as a missing KVM, are reported meanwhile
    earlier = notifications(cluster)

    command = "pvenode", "sleep", "n2", "--wake", "*:*", "--second-vote", "1"
    assert "n2 has woken" in cluster.run_ok("n1", *command, timeout_s=900)
    points = []
    for _ in range(7):
        wait_for_state(lab, "off")
        record = json.loads(cluster.run_ok("n1", "cat", "/etc/pve/absences/n2"))
        points.append(record["replicas"]["100-0"])
        about_n2 = [row for row in rows(cluster, "/cluster/problems") if "n2" in row["message"]]
        assert {row["severity"] for row in about_n2} == {"notice"}
        assert rows(cluster, "/kvorum/cluster/protection")[0]["replica"][0]["code"] == "replica-away"
        assert notifications(cluster) <= earlier
        wait_for_state(lab, "running")
    assert points == sorted(set(points)), "each waking has brought a newer restore point"

    wait_for_state(lab, "off")
    lab.cut("n2")  # without power, its card no longer listens
    time.sleep(180 + LATE_S + 300)  # only waiting shows that no second notification follows
    ((_, message),) = notifications(cluster) - earlier
    assert "n2" in message and rows(cluster, "/cluster/problems")[0]["code"] == "node-offline"
