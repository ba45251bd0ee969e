"""Tests which reports about Corosync's links the self-test believes."""

import asyncio

import pytest
from memory_store import MemoryStore
from patient_loop import fast_forward

from kvorum.cluster.watch import report
from kvorum.store import Member, Membership
from kvorum.workflows.selftest.task import corosync_links


@pytest.mark.parametrize("comes_up", [True, False])
async def test_a_link_counts_as_down_only_if_the_next_report_says_so_too(comes_up: bool) -> None:
    members = tuple(Member(name, id, "", True) for id, name in enumerate(("n1", "n2"), 1))
    store = MemoryStore("n1", Membership("home", members, True, 1))

    def publish(is_up: bool) -> None:
        row = report.LinkRow("n2", 0, is_up, 100, None, 0)
        store.keep_published(report.KEY, report.encode(report.Report((row,))))

    publish(False)
    asking = asyncio.create_task(corosync_links(store))
    await asyncio.sleep(0)
    publish(comes_up)
    fast_forward()
    assert await asking == {"n1": {("n2", 0): comes_up}}
