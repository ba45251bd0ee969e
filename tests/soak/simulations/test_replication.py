"""Runs these tests at the soak's depth."""

from sim.test_replication import *  # noqa: F403
