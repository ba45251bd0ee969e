"""Tests that comparisons make way for busy guests."""

from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from kvorum.guests.model.status.statistics import GuestRecord
from kvorum.replication.records.config import Job
from kvorum.replication.transfer import priority

MUCH = 100 << 20


@pytest.mark.parametrize(
    ("node", "vmid", "counter", "size", "rests"),
    [
        ("n1", 100, "rd_bytes", MUCH, True),
        ("n1", 101, "diskwrite", MUCH, True),
        ("n2", 300, "diskread", MUCH, True),
        ("n2", 300, "diskwrite", 4096, False),
        ("n3", 300, "diskwrite", MUCH, False),
        ("n1", 101, "diskread", MUCH, False),  # that is the other comparison
    ],
)
async def test_all_comparisons_together_take_a_third_of_the_time(
    monkeypatch, node, vmid, counter, size, rests
):
    stats, published = {"rd_bytes": 0, "wr_bytes": 0}, {"uptime": 10}
    guest = SimpleNamespace(monitor=Mock(execute=AsyncMock(return_value=[{"stats": stats}])))
    comparisons = priority.Priority(SimpleNamespace(store=SimpleNamespace(node="n1"), vm=lambda vmid: guest))
    monkeypatch.setattr(priority.clock, "sleep", sleep := AsyncMock())
    monkeypatch.setattr(
        priority, "read_records", lambda *_: {node: [GuestRecord(vmid=vmid, name="", status="", **published)]}
    )
    first, second = (Job(f"{id}-0", id, "n2", "n1", None) for id in (100, 101))
    with comparisons.comparing(first) as rest, comparisons.comparing(second):
        await rest(1.0)
        published["uptime"] = 20
        (stats if counter in stats else published)[counter] = size
        await rest(1.0)
    assert [call.args for call in sleep.await_args_list] == ([(5.0,)] if rests else [])
