"""Tests clusters of two and four nodes whose QDevice uses the algorithm ffsplit.

The simulated store counts the QDevice's vote as soon as Corosync reports it for the current ring.
"""

from __future__ import annotations

import pytest
import store_ring_votes as votes
import store_world as world
from depth import SOAK

SEEDS = 6000 if SOAK else 150


def walk(seed: int) -> None:
    try:
        world.walk(votes.RingVotes(seed, size=(2, 2, 2, 4)[seed % 4]), steps=world.STEPS)
    except AssertionError as error:
        raise AssertionError(f"seed {seed}: {error}") from error


@pytest.mark.parametrize("part", range(5))
def test_no_acknowledged_write_is_lost(part: int) -> None:
    for seed in range(part, SEEDS, 5):
        walk(seed)


def test_the_simulation_catches_a_qnetd_that_reassigns_the_vote_too_early(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Make QNetd behave as with the algorithm lms, and check that the simulation finds a lost write.

    This shows why the store must wait longer with lms before it counts the vote.
    """
    monkeypatch.setattr(votes.Ffsplit, "nacks_first", False)
    with pytest.raises(AssertionError, match="was acknowledged and is lost"):
        for seed in range(400):
            walk(seed)
