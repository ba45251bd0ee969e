"""Tests that one command takes three nodes from the last release to this one, from a package file."""

from __future__ import annotations

import shutil
from collections.abc import Callable

import pytest
from dummy_packages import Package
from lab_cluster import NODES
from soak.package.test_cluster_update import NEEDS_REBOOT, WAIT_S, Site
from upgrade_world import LAST_RELEASE, checkout, released_roots, running_version

from kvorum import __version__
from kvorum.devtools.lab import Lab
from kvorum.devtools.lab.plan import Plan

pytestmark = pytest.mark.timeout(2400)


def test_one_command_upgrades_the_cluster_while_ha_and_replication_go_on(
    make_lab: Callable[..., Lab],
) -> None:
    site = Site.on(make_lab(Plan(3), roots=released_roots(LAST_RELEASE)))
    cluster = site.cluster
    site.add_guest(901, "n1", replica="n2", ha=True)
    site.add_guest(902, "n2", replica="n3", ha=True)
    site.repository.publish(Package("tool", "2", postinst=NEEDS_REBOOT))
    shutil.copy(checkout(), cluster.lab.root_of("n1") / "root")
    start = ("pvecm", "upgrade", "start", "--package", f"/root/{checkout().name}", "--yes")
    with cluster.following("n1", *start) as command:
        command.until("Installing the updates of n1")
        command.end()  # with its node's reboot
        print(command.text, flush=True)
    assert "Traceback" not in command.text
    assert site.ended("done").startswith("The update has ended on ")
    assert site.node_boots() == [2, 2, 2]
    assert [running_version(cluster, node) for node in NODES] == [__version__] * 3
    site.assert_guests_count(at_home=True)
    for vmid, node in site.homes.items():
        cluster.until(node, f"ha-manager status | grep -q 'vm:{vmid} ({node}, started)'", WAIT_S)
        cluster.until(node, f"pvesr run {vmid}-0 >/run/last-run", WAIT_S)
        log = cluster.run_ok(node, "cat", "/run/last-run")
        assert "sending" in log and "(whole)" not in log, log
