"""Makes the record of a failover by hand, for tests that have no cluster in which one could happen."""

import msgspec

from kvorum.replication.records import primary
from kvorum.replication.records.record import Failover, Record
from kvorum.store import Write


def with_failover(failover: Failover) -> Write:
    """Returns the operation that gives a guest a record with this failover, and with no other."""
    record = Record(failover.target if failover.settled else failover.source, failovers=(failover,))
    return Write(primary.path(failover.vmid), msgspec.json.encode(record))
