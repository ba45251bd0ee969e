"""Tests on real nodes that the package refuses to skip a release, and that the old version then runs on."""

from __future__ import annotations

import json
import re
from collections.abc import Callable

import pytest
from lab_cluster import Cluster, address, form
from upgrade_world import (
    LAST_RELEASE,
    RELEASES,
    checkout,
    install,
    install_command,
    released,
    released_roots,
    running_version,
)

from kvorum import __version__
from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(1800)
OLD = RELEASES[-2]
GUEST = 100
WAIT_S = 300


def refusal(cluster: Cluster, node: str) -> str:
    return cluster.fails(node, *install_command(cluster, checkout()), timeout_s=WAIT_S)


def state(cluster: Cluster, node: str) -> tuple[str, ...]:
    """Returns what a refusal must leave alone: the package, the daemons and the guests."""
    return (
        cluster.run_ok(node, "dpkg-query", "-Wf", "${Version} ${db:Status-Abbrev}", "kvorum"),
        running_version(cluster, node),
        cluster.run_ok(node, "systemctl", "show", "-P", "MainPID", "pve-cluster", "pvedaemon", "pveproxy"),
        cluster.run_ok(node, "sh", "-c", "grep -s . /run/qemu-server/*.pid; true"),
    )


def assert_refused(cluster: Cluster, node: str, words: str) -> None:
    before = state(cluster, node)
    output = refusal(cluster, node)
    print(output, flush=True)
    assert words in output
    assert state(cluster, node) == before


def refuse_a_single_node_also_after_its_removal(cluster: Cluster) -> None:
    assert_refused(cluster, "n4", f"This node has Kvorum {OLD} or its data")
    cluster.run_ok("n4", "dpkg", "--remove", "kvorum")
    assert f"This node has Kvorum {OLD} or its data" in refusal(cluster, "n4")
    for package in (released(LAST_RELEASE), checkout()):
        install(cluster, "n4", package)
    assert running_version(cluster, "n4") == __version__


def refuse_an_old_member_and_beside_one(cluster: Cluster) -> None:
    assert_refused(cluster, "n1", f"This node has Kvorum {OLD} or its data")
    for node in ("n1", "n2"):
        install(cluster, node, released(LAST_RELEASE))
        cluster.settled()
    assert_refused(cluster, "n1", f"Too old: n3 ({OLD}).")


def refuse_to_join_a_cluster_that_is_not_upgraded(cluster: Cluster) -> None:
    (token,) = set(re.findall(r"--token (kvorum-join-\S+)", cluster.run_ok("n1", "pvecm", "token")))
    output = cluster.fails("n4", "pvecm", "add", address(cluster.lab, "n1", 0), "--token", token)
    assert "upgrade Kvorum on the cluster's nodes first" in output, output


def stop_the_clusters_update_at_its_first_node(cluster: Cluster) -> None:
    before = state(cluster, "n3")
    package = install_command(cluster, checkout())[-1]
    output = cluster.fails("n1", "pvecm", "upgrade", "start", "--package", package, "--yes", timeout_s=WAIT_S)
    print(output, flush=True)
    assert "n3 could not install its updates: " in output
    assert state(cluster, "n3") == before
    (task,) = json.loads(
        cluster.run_ok("n3", "pvenode", "task", "list", "--errors", "1", "--output-format", "json")
    )
    assert f"This node has Kvorum {OLD}" in cluster.run_ok("n3", "pvenode", "task", "log", task["upid"])
    cluster.run_ok("n1", "pvecm", "upgrade", "cancel")
    cluster.run_ok("n1", "pvecm", "upgrade", "forget")


def refuse_beside_an_old_member_that_is_off(cluster: Cluster) -> None:
    cluster.lab.cut("n3")
    cluster.settled(("n1", "n2"))
    assert_refused(cluster, "n1", f"Too old: n3 ({OLD}).")
    cluster.run_ok("n2", "dpkg", "--remove", "kvorum")
    output = refusal(cluster, "n2")
    assert f"Too old: n3 ({OLD})." in output and "is not mounted" in output, output
    install(cluster, "n2", released(LAST_RELEASE))
    cluster.settled(("n1", "n2"))


def accept_once_the_old_member_is_removed(cluster: Cluster) -> None:
    cluster.run_ok("n1", "pvecm", "delnode", "n3")
    cluster.until("n2", "! grep -q 'name: n3' /etc/pve/corosync.conf")
    cluster.run_ok("n2", "dpkg", "--remove", "kvorum")
    for node in ("n2", "n1"):
        install(cluster, node, checkout())
        cluster.settled(("n1", "n2"))
        assert running_version(cluster, node) == __version__


STEPS = (
    refuse_a_single_node_also_after_its_removal,
    refuse_an_old_member_and_beside_one,
    refuse_to_join_a_cluster_that_is_not_upgraded,
    stop_the_clusters_update_at_its_first_node,
    refuse_beside_an_old_member_that_is_off,
    accept_once_the_old_member_is_removed,
)


def test_a_cluster_must_go_through_the_last_release(make_lab: Callable[..., Lab]) -> None:
    cluster = form(make_lab(Plan(4), roots=released_roots(f"kvorum_{OLD}_amd64.deb")))
    cluster.create("n1", GUEST, "--freeze", "1", "--start", "1")
    pid = cluster.pid("n1", GUEST)
    for step in STEPS:
        step(cluster)
        print(step.__name__.replace("_", " "), flush=True)
    assert cluster.pid("n1", GUEST) == pid and cluster.is_alive("n1", pid)
