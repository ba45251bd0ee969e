"""Tests which points of a replica displace the job's points that lie elsewhere."""

from unittest.mock import AsyncMock, Mock

import pytest

from kvorum.replication.copies.stray_points import history_of
from kvorum.replication.methods.receiving import point_rows
from kvorum.replication.records.replica import Point, Replica, history


@pytest.mark.parametrize("passing", [{"extra": True}, {"until": 9000.0}, {"job": "100-1"}])
async def test_only_the_points_that_the_replica_itself_counts(passing):
    points = Point(id="a", at=10, disks={}), Point(id="b", at=20, disks={}, **passing)
    replica = Replica(job="100-0", vmid=100, guest="", points=points)
    found = await history_of(Mock(call=AsyncMock(return_value=point_rows(replica))), Mock())
    assert [each.name for each in found] == [each.snapshot for each in history(replica)] == ["replica-a"]
