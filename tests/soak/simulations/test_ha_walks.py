"""Runs these tests at the soak's depth."""

from sim.test_ha_walks import *  # noqa: F403
