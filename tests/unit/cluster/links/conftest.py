"""Provides a simulated cluster for each test of link changes."""

import pytest
from relink_world import World


@pytest.fixture
async def world() -> World:
    """Three nodes on two links."""
    world = World()
    await world.set_up()
    return world
