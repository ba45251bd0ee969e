"""Runs these tests at the soak's depth."""

from system.tables.test_operations import *  # noqa: F403
