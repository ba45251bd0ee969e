"""Runs these tests at the soak's depth."""

from system.tables.test_volume_claims import *  # noqa: F403
