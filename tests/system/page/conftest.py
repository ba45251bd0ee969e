"""Provides the fixtures of the page."""

from page_fixtures import *  # noqa: F403
