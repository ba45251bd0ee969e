"""Provides the fixtures of the servers."""

from server_fixtures import *  # noqa: F403
