"""Tests the warning about a cluster's size."""

from unittest.mock import Mock

from kvorum.cluster.size import size_problems


async def test_the_seventeenth_node_brings_a_warning():
    assert not await size_problems(Mock(**{"membership.members": range(16)}))
    [problem] = await size_problems(Mock(**{"membership.members": range(17)}))
    assert "has 17 nodes, and Kvorum supports 16" in problem.message
