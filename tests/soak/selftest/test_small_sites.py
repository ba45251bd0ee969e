"""Runs the self-test on a lone node, and on two nodes without and with a QDevice."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from lab_cluster import Cluster
from lab_selftest import Site
from lab_tools.quorum_device import add_quorum_device

from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.demo import DemoCluster
from kvorum.devtools.lab.plan import Plan


@pytest.mark.timeout(1200)
def test_a_lone_node_grows_into_a_pair_that_passes_each_test_of_the_first_hour(
    make_lab: Callable[[Plan], Lab],
) -> None:
    cluster = Cluster(make_lab(Plan(2, plain=1)))
    rows = Site(cluster, ["n1"]).test()
    assert not rows.faults() and {"ports", "bridge", "replication", "migration"} < rows.untested()
    assert {"ran", "rolled-back", "restored"} < {row["code"] for row in rows}
    assert "needs a cluster" in cluster.fails("n1", "pvecm", "selftest", "--pull-plug", "n1")
    DemoCluster(cluster.lab).form_cluster()
    assert "no quorum without n2" in cluster.fails("n1", "pvecm", "selftest", "--drill", "n2")
    add_quorum_device(cluster.lab, ["n1", "n2"])
    cluster.run_ok("n1", "touch", "/run/not-reset")
    rows = Site(cluster, ["n1", "n2"]).with_ha().drill()
    assert not rows.faults() and {"votes", "reset", "failed-over"} < {row["code"] for row in rows}
    rows = Site(cluster, ["n1", "n2"]).test("--outage", "n2", "--confirm", "n2")
    assert not rows.faults() and {"went-on", "was-paused", "failed-over"} < {row["code"] for row in rows}
    rows = Site(cluster, ["n1", "n2"]).pull_plug()
    assert not rows.faults() and {"kept", "was-off", "failed-over"} < {row["code"] for row in rows}
    cluster.run_ok("n1", "ls", "/run/not-reset")
    public = cluster.run_ok("n1", "pvecm", "selftest-report", "--anonymous", "1")
    assert public.count("Hardware of node") == public.count("  processors ") == 2
    assert not [word for word in ("n1", "n2", "198.18") if word in public]
