"""Provides the fixtures of the lab."""

from lab_fixtures import *  # noqa: F403
