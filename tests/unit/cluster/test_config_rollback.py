"""Tests the trial of a new corosync.conf.

The new version is kept if the cluster has quorum with it. It is rolled back if the cluster would have quorum
only with the old version's votes.
"""

from __future__ import annotations

import pytest

from kvorum.cluster.config.rollback import (
    ROLLBACK_AFTER_S,
    SETTLE_S,
    CorosyncState,
    Trial,
    Verdict,
    decide,
    prepare_rollback,
)
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster


def cluster(*votes: int) -> Configuration:
    nodes = [ConfiguredNode(f"n{i}", i, v, {0: f"10.0.0.{i}"}) for i, v in enumerate(votes, 1)]
    config = new_cluster("home", nodes[0])
    for node in nodes[1:]:
        config = config.with_node(node)
    return config.with_version(5)


TRIAL = Trial(6, cluster(2, 1).text)
"""The trial of version 6, in which n1 and n2 have one vote each. Before it, n1 had two votes."""
ALONE, BOTH = frozenset({1}), frozenset({1, 2})


@pytest.mark.parametrize(
    ("seen", "waited_s", "verdict"),
    [
        (CorosyncState(6, True, BOTH), SETTLE_S, Verdict.KEEP),
        (CorosyncState(6, True, BOTH), SETTLE_S - 1, Verdict.WAIT),
        (CorosyncState(6, False, ALONE), ROLLBACK_AFTER_S - 1, Verdict.WAIT),
        (CorosyncState(6, False, ALONE), ROLLBACK_AFTER_S, Verdict.ROLL_BACK),
        (CorosyncState(6, False, frozenset({2})), ROLLBACK_AFTER_S * 9, Verdict.WAIT),
        (CorosyncState(5, True, BOTH), ROLLBACK_AFTER_S, Verdict.WAIT),
        (CorosyncState(None), ROLLBACK_AFTER_S * 9, Verdict.WAIT),
        (CorosyncState(7, False, ALONE), ROLLBACK_AFTER_S, Verdict.KEEP),
    ],
)
def test_the_version_on_trial_is_kept_or_rolled_back(
    seen: CorosyncState, waited_s: float, verdict: Verdict
) -> None:
    assert decide(TRIAL, seen, waited_s) is verdict


def test_a_rollback_has_a_newer_version_than_the_one_it_replaces() -> None:
    text, after = prepare_rollback(TRIAL)
    now = Configuration.read(text)
    assert now.config_version == 7 and [node.votes for node in now.nodes] == [2, 1]
    assert after.taken_back and after.version == 7
    assert decide(after, CorosyncState(7, False, ALONE), ROLLBACK_AFTER_S * 9) is Verdict.WAIT


def test_a_joining_node_gets_more_time() -> None:
    joining = Trial(6, cluster(1).text, patience_s=90)
    assert decide(joining, CorosyncState(6, False, ALONE), ROLLBACK_AFTER_S) is Verdict.WAIT
    assert decide(joining, CorosyncState(6, False, ALONE), 90) is Verdict.ROLL_BACK
