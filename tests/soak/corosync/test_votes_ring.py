"""Tests vote changes on real Corosync and /etc/pve: refused, applied and reverted edits, and the quorum."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from corosync_ring import corosync_ring, unavailable
from followed_ring import FollowedRing, followed_ring

from kvorum.cluster.status.reading import explain_view, read_cluster_view
from kvorum.store.corosync import Cfg, Configuration

pytestmark = [
    pytest.mark.skipif(bool(unavailable()), reason=unavailable() or "-"),
    pytest.mark.timeout(180),
]


@pytest.fixture
def two(tmp_path: Path) -> Iterator[FollowedRing]:
    with followed_ring(tmp_path, 2) as followed:
        yield followed


def local(followed: FollowedRing, number: int) -> Configuration:
    return Configuration.read((followed.ring.nodes[number].directory / "etc" / "corosync.conf").read_text())


def test_an_edit_is_refused_or_applied_everywhere_and_an_outdated_node_is_rejected(two: FollowedRing) -> None:
    refused = two.edit(1, "n1", 2, increment=0)
    assert refused.returncode != 0 and "Invalid argument" in refused.stderr
    assert "config_version is 1" in two.wait_for_output(1, "note")
    start = time.monotonic()
    accepted = two.edit(1, "n1", 2)
    assert accepted.returncode == 0, accepted.stderr
    two.wait_for_version([1, 2], 2, timeout_s=5)
    print(f"in force after {time.monotonic() - start:.2f} s")
    with two.ring.inside(2):
        view = read_cluster_view()
    assert (view.local.total, view.local.quorum) == (3, 2)

    two.kill(2)
    two.ring.wait_members(1, [1])
    accepted = two.edit(1, "n1", 3)
    assert accepted.returncode == 0, accepted.stderr
    two.wait_for_version([1], 3)
    two.ring.start(2)
    process = two.ring.nodes[2].process
    assert process is not None
    process.wait(30)  # thrown out: "Received config version (3) is different than my config version (2)!"
    assert local(two, 2).config_version == 2


def test_a_version_that_costs_quorum_is_reverted(two: FollowedRing) -> None:
    assert two.edit(1, "n1", 2).returncode == 0
    two.wait_for_version([1, 2], 2)
    assert two.edit(2, "n1", 1).returncode == 0
    two.wait_for_version([1, 2], 3)
    two.kill(2)  # before the new version is confirmed
    two.ring.wait_members(1, [1])
    two.wait_for_version([1], 4, timeout_s=40)
    assert [node.votes for node in local(two, 1).nodes] == [2, 1]
    with two.ring.inside(1):
        assert read_cluster_view().local.quorate
    two.wait_for_output(1, "note version 3 of corosync.conf was reverted")


def test_addresses_changed_by_hand_on_all_nodes_are_copied_into_the_store(two: FollowedRing) -> None:
    """Change the addresses as common guides describe: edit each node's file, then restart Corosync."""
    moved = Configuration.read(local(two, 1).text.replace("10.77.0.", "10.78.0.")).bumped().text
    for number, node in two.ring.nodes.items():
        two.ring.run(number, "ip", "addr", "add", f"10.78.0.{number}/24", "dev", "eth0")
        (node.directory / "etc" / "corosync.conf").write_text(moved)
    for number in two.ring.nodes:
        two.ring.stop(number)
    for number in two.ring.nodes:
        two.ring.start(number)
    for number in two.ring.nodes:
        two.ring.wait_members(number, [1, 2])
    deadline = time.monotonic() + 40
    while {two.stored(number) for number in two.ring.nodes} != {moved}:
        assert time.monotonic() < deadline, two.stored(1)
        time.sleep(0.05)  # poll: the file gives no event outside its namespace
    two.wait_for_version([1, 2], 2)


def test_our_quorum_table_matches_votequorum() -> None:
    """Grow one cluster to six nodes. Each node starts after the running nodes have reloaded its entry."""
    with corosync_ring(6, start=False) as ring:
        all_nodes = dict(ring.nodes)
        for count, quorum in ((1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4)):
            ring.nodes = {n: all_nodes[n] for n in range(1, count + 1)}
            ring.config_version = count
            ring.write_config()
            if count > 1:
                with ring.inside(1), Cfg() as cfg:
                    cfg.reload()
            ring.start(count)
            ring.wait_members(count, list(ring.nodes))
            for number in (1, count):
                with ring.inside(number):
                    view = read_cluster_view()
                assert (view.local.total, view.local.quorum) == (count, quorum)
                explanation = explain_view(view)
                assert (explanation.total, explanation.needed, explanation.may_fail) == (
                    count,
                    quorum,
                    count - quorum,
                )
        ring.nodes = all_nodes
