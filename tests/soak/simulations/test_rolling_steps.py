"""Runs these tests at the soak's depth."""

from unit.rolling.test_rolling_steps import *  # noqa: F403
