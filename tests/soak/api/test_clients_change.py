"""Runs these tests at the soak's depth."""

from system.tables.test_clients_change import *  # noqa: F403
