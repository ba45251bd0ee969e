"""Tests the store's guarantees in random walks with crashes, freezes, partitions, bad disks and a QDevice.

A failing seed is printed; ``store_world.run(seed, **shape)`` replays it. KVORUM_SEEDS sets the number of
walks: 480 by default, 15,000 in ``make soak``. The first 400 seeds detect every deliberate bug
in ``test_store_mutations.py``.
"""

from __future__ import annotations

import os
from collections import Counter

import pytest
import store_world as world
from depth import SOAK

BLOCKS = 8
_DEFAULT_SEEDS = "15000" if SOAK else "480"
SEEDS = int(os.environ.get("KVORUM_SEEDS", _DEFAULT_SEEDS))


def walk(seeds: range, **shape: int | bool) -> Counter[str]:
    counts: Counter[str] = Counter()
    for seed in seeds:
        try:
            counts += world.run(seed, **shape).counts
        except Exception:
            print(f"seed {seed}, {shape}")
            raise
    return counts


@pytest.mark.parametrize("block", range(BLOCKS))
def test_no_acknowledged_write_is_lost_whatever_fails(block: int) -> None:
    counts = walk(range(block * SEEDS // BLOCKS, (block + 1) * SEEDS // BLOCKS))
    assert counts["done"] > SEEDS, "hardly any write succeeded: the simulation shows nothing"
    assert counts["lease done"] and counts["lease conflict"], counts
    assert counts["withdrawn"] and counts["stable sides"] and counts["conflict"], counts


@pytest.mark.parametrize("block", range(2))
def test_two_nodes_and_a_qdevice_never_fork(block: int) -> None:
    seeds = max(200, SEEDS // 4)
    counts = walk(range(block * seeds // 2, (block + 1) * seeds // 2), size=2, qdevice=True, steps=600)
    assert counts["views by the QDevice"], counts


def test_nodes_without_datagrams_write_with_the_others() -> None:
    """Run walks in which no, some or all nodes can't use datagrams and send everything through Corosync."""
    counts: Counter[str] = Counter()
    for seed in range(max(60, SEEDS // 8)):
        cluster = world.World(seed)
        cluster.without_datagrams = frozenset(
            cluster.random.sample(sorted(cluster.nodes), seed % (len(cluster.nodes) + 1))
        )
        try:
            counts += world.walk(cluster).counts
        except Exception:
            print(f"seed {seed}, without datagrams: {cluster.without_datagrams}")
            raise
    assert counts["done"] and counts["datagrams"] and counts["stable sides"], counts
