"""Tests that one of two nodes can shut down without getting the other reset, with and without a QDevice."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest
from lab_cluster import SHARED, Cluster
from lab_power import (
    DAEMONS,
    SLOW_S,
    VMID,
    powered,
    resets,
    run_until_off,
    wait_until_off,
    wait_until_protected,
)
from lab_tools.quorum_device import add_quorum_device

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(900)


def test_the_remaining_node_keeps_its_guest(make_module_lab: Callable[[Plan], Lab]) -> None:
    lab = make_module_lab(Plan(2, plain=1))
    stage, pair = DemoCluster(lab), Cluster(lab)
    stage.form_cluster()
    stage.add_shared_storage()
    add_quorum_device(lab, stage.nodes)
    for node in stage.nodes:
        pair.run_ok(node, "systemctl", "enable", "-q", "--now", *DAEMONS)
    pair.create("n1", VMID, "--scsi0", f"{SHARED}:0.01", "--startup", "down=1")
    pair.run_ok("n1", "ha-manager", "add", str(VMID))
    wait_until_protected(pair)
    pid = pair.pid("n1", VMID)
    for has_device in (True, False):
        run_until_off(pair, ["n2"], "shutdown", "-h", "now")
        wait_until_off(pair, "n2")
        if has_device:
            wait_until_protected(pair)
        time.sleep(SLOW_S)
        lab.power("n2")
        pair.settled(stage.nodes, timeout_s=120)
        wait_until_protected(pair)
        if has_device:
            (device,) = powered(pair) - set(stage.nodes)
            lab.cut(device)
    assert (resets(pair), pair.pid("n1", VMID)) == (0, pid)
