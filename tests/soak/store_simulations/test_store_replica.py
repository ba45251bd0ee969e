"""Runs these tests at the soak's depth."""

from sim.test_store_replica import *  # noqa: F403
