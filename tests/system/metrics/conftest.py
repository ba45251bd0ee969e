"""Provides the fixtures of the quick tests of metrics."""

from unit.metrics.conftest import *  # noqa: F403
