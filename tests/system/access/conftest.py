"""Provides the fixtures of the quick tests of access."""

from unit.api.access.conftest import *  # noqa: F403
