"""Runs these tests at the soak's depth."""

from sim.test_store_ring_votes import *  # noqa: F403
