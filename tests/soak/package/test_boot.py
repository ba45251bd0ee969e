"""Tests what the package changes in a node's boot."""

from lab_cluster import Cluster

from kvorum.devtools.lab.plan import Plan

NOTE_CALLS = """
for name in sleep lxc-autostart; do
  printf '#!/bin/sh\\necho %s "$@" >>/run/calls\\n' $name >/usr/local/bin/$name
  chmod +x /usr/local/bin/$name
done
"""


def test_lxc_starts_its_own_containers_and_waits_for_its_bridge_only_on_request(make_lab) -> None:
    node = Cluster(make_lab(Plan(1)))
    node.run_ok("n1", "sh", "-c", NOTE_CALLS)
    calls = "rm -f /run/calls; systemctl restart lxc && cat /run/calls"
    assert node.run_ok("n1", "sh", "-c", calls) == "lxc-autostart -g onboot,\n"
    assert "sleep 1" in node.run_ok("n1", "sh", "-c", f"touch /etc/lxc/use-lxc-net; {calls}")
