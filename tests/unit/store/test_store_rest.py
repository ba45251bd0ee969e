"""Tests that an idle store without a cluster has no timer."""

from __future__ import annotations

from pathlib import Path

from kvorum.core.paths import Paths
from kvorum.core.reconciler import until
from kvorum.store.daemon import running_store


async def test_a_rest_is_no_freeze_and_an_event_ends_it(tmp_path: Path) -> None:
    async with running_store(Paths.under(tmp_path), node="n1", fuse=False, corosync=False) as driver:
        await until(lambda: driver.status.writable and driver._next_tick is None, every_s=0.05, within_s=30)
        driver._replica._state.stalls.advance_clock(driver._clock_sent_at - 60)
        driver.publish("key", b"", 1)
        assert driver.status.writable and driver._next_tick is not None
