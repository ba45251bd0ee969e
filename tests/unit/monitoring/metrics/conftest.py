"""Provides the node whose figures the tests export."""

from pathlib import Path

import pytest
from driven_clock import hurry
from metrics_world import World


@pytest.fixture
async def world(tmp_path: Path) -> World:
    hurry(25)  # each datagram waits for a refusal, which loopback gives at once
    return await World(tmp_path).fill()
