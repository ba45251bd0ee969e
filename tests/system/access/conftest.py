"""Provides the fixtures of the quick tests of access."""

from unit.access.conftest import *  # noqa: F403
