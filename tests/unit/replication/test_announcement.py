"""Tests that the cluster learns of all replicas on a node, and that a node reports those that don't fit."""

from __future__ import annotations

import random
from typing import Any
from unittest.mock import Mock

import msgspec
from memory_store import MemoryStore

from kvorum.replication.copies.failover_runner import Failovers
from kvorum.replication.jobs.problems import unannounced
from kvorum.replication.records import announcement, contents
from kvorum.replication.records.announcement import Announcement
from kvorum.replication.records.contents import Announced
from kvorum.replication.records.freshness_reader import FreshnessReader
from kvorum.replication.records.replica import Point, Replica
from kvorum.store import VALUE_BYTES


def replicas(count: int) -> list[Replica]:
    """Returns replicas with two disks each, and with random ids like real ones."""
    chance, found = random.Random(1), []
    for vmid in range(100, 100 + count):
        disks = {f"scsi{number}": f"local:{vmid}/vm-{vmid}-disk-{number}.qcow2" for number in (0, 1)}
        point = Point(
            id="a", at=1.7e9 + chance.random() * 900, disks=disks,
            config="".join(f"{key}: {volume}\n" for key, volume in disks.items()),
            ids={key: chance.randbytes(12).hex() for key in disks},
        )  # fmt: skip
        found.append(Replica(job=f"{vmid}-0", vmid=vmid, guest=chance.randbytes(8).hex(), points=(point,)))
    return found


def copies(count: int) -> list[Announced]:
    return [copy for replica in replicas(count) if (copy := contents.copy_of(replica))]


async def test_the_cluster_sees_more_replicas_than_one_value_holds() -> None:
    store, existing = MemoryStore("n1"), replicas(1000)
    receiver: Any = Mock(replicas=Mock(existing=lambda: existing))
    failovers = Failovers(Mock(store=store), Mock(), Mock(), receiver, Mock())
    for count in (1000, 100, 0):
        del existing[count:]
        await failovers._publish()
        assert len(FreshnessReader(store).copies()) == count


def test_no_replica_is_missing_or_doubled_while_the_keys_are_published() -> None:
    every, spread, values = copies(1500), Announcement(), dict[str, bytes]()
    for known, count in ((0, 500), (500, 900), (900, 1500)):
        newer = [msgspec.structs.replace(copy, at=copy.at + count) for copy in every[:count]]
        for key, data in spread.values(newer[::-1]).items():
            values[key] = data
            seen = announcement.decode(tuple(("n1", each) for each in values.values()))["n1"]
            jobs = {copy.job for copy in seen}
            assert len(jobs) == len(seen) and jobs >= {copy.job for copy in every[:known]}
        assert sorted(seen, key=lambda copy: copy.vmid) == newer


def test_the_replicas_that_fit_no_key_are_problems() -> None:
    every, spread = copies(1), Announcement()
    every += [
        msgspec.structs.replace(every[0], job=f"{vmid}-0", vmid=vmid, guest=random.randbytes(2000).hex())
        for vmid in range(101, 300)
    ]
    values = spread.values(every)
    assert all(len(data) <= VALUE_BYTES for data in values.values())
    seen = announcement.decode(tuple(("n1", data) for data in values.values()))["n1"]
    problems = unannounced("n1", spread.left_out, ())
    assert problems and sorted([*(c.vmid for c in seen), *(int(p.object.id) for p in problems)]) == [
        copy.vmid for copy in every
    ]
    assert "more replicas than it can announce" in problems[0].message
