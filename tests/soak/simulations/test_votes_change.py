"""Runs these tests at the soak's depth."""

from sim.test_votes_change import *  # noqa: F403
