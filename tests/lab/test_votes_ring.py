"""Tests vote changes on real Corosync and /etc/pve: refused, applied and reverted edits, and the quorum."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from corosync_ring import corosync_ring, unavailable
from followed_ring import Followed, followed_ring

from kvorum.cluster.status import explain_view, read_cluster_view
from kvorum.corosync import Cfg, Configuration

pytestmark = [
    pytest.mark.skipif(bool(unavailable()), reason=unavailable() or "-"),
    pytest.mark.timeout(180),
]


@pytest.fixture
def two(tmp_path: Path) -> Iterator[Followed]:
    with followed_ring(tmp_path, 2) as it:
        yield it


def local(it: Followed, number: int) -> Configuration:
    return Configuration.read((it.ring.nodes[number].directory / "etc" / "corosync.conf").read_text())


def test_an_edit_is_refused_or_applied_everywhere_and_an_outdated_node_is_rejected(two: Followed) -> None:
    refused = two.edit(1, "n1", 2, grow=0)
    assert refused.returncode != 0 and "Invalid argument" in refused.stderr
    assert "config_version is 1" in two.says(1, "note")
    begun = time.monotonic()
    taken = two.edit(1, "n1", 2)
    assert taken.returncode == 0, taken.stderr
    two.follows([1, 2], 2, timeout_s=5)
    print(f"in force after {time.monotonic() - begun:.2f} s")
    with two.ring.inside(2):
        view = read_cluster_view()
    assert (view.local.total, view.local.quorum) == (3, 2)

    two.kill(2)
    two.ring.wait_members(1, [1])
    taken = two.edit(1, "n1", 3)
    assert taken.returncode == 0, taken.stderr
    two.follows([1], 3)
    two.ring.start(2)
    process = two.ring.nodes[2].process
    assert process is not None
    process.wait(30)  # thrown out: "Received config version (3) is different than my config version (2)!"
    assert local(two, 2).config_version == 2


def test_a_version_that_costs_quorum_is_reverted(two: Followed) -> None:
    assert two.edit(1, "n1", 2).returncode == 0
    two.follows([1, 2], 2)
    assert two.edit(2, "n1", 1).returncode == 0
    two.follows([1, 2], 3)
    two.kill(2)  # before the new version is confirmed
    two.ring.wait_members(1, [1])
    two.follows([1], 4, timeout_s=40)
    assert [node.votes for node in local(two, 1).nodes] == [2, 1]
    with two.ring.inside(1):
        assert read_cluster_view().local.quorate
    two.says(1, "note version 3 of corosync.conf was reverted")


def test_addresses_changed_by_hand_on_all_nodes_are_copied_into_the_store(two: Followed) -> None:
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
    until = time.monotonic() + 40
    while {two.stored(number) for number in two.ring.nodes} != {moved}:
        assert time.monotonic() < until, two.stored(1)
        time.sleep(0.05)  # poll: the file gives no event outside its namespace
    two.follows([1, 2], 2)


def test_our_quorum_table_matches_votequorum() -> None:
    """Grow one cluster to six nodes. Each node starts after the running nodes have reloaded its entry."""
    with corosync_ring(6, start=False) as ring:
        every = dict(ring.nodes)
        for count, quorum in ((1, 1), (2, 2), (3, 2), (4, 3), (5, 3), (6, 4)):
            ring.nodes = {n: every[n] for n in range(1, count + 1)}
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
                told = explain_view(view)
                assert (told.total, told.needed, told.may_fail) == (count, quorum, count - quorum)
        ring.nodes = every
