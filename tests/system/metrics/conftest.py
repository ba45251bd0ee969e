"""Provides the fixtures of the quick tests of metrics."""

from unit.monitoring.metrics.conftest import *  # noqa: F403
