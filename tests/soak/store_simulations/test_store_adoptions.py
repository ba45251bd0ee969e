"""Runs these tests at the soak's depth."""

from sim.test_store_adoptions import *  # noqa: F403
