"""Tests when a restore point only gets a later time."""

from kvorum.replication.records.replica import UNDO_S, Point, Replica, renewed
from kvorum.replication.records.retention import Retention


def test_the_point_that_undoes_a_rollback_asks_for_a_real_run_only_when_it_expires():
    undo, newest = Point(id="u", at=1, disks={}, until=1 + UNDO_S), Point(id="n", at=2, disks={})
    replica = Replica(job="100-0", vmid=100, guest="g", points=(undo, newest))
    assert [point.at for point in renewed(replica, "n", 9, "", keep=Retention.last(1)).points] == [1, 9]
    assert renewed(replica, "n", 9 + UNDO_S, "", keep=Retention.last(1)) is None
