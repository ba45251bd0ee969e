"""Tests that the typical guest does what other tests rely on, and that it notices wrong data."""

from __future__ import annotations

import os

import pytest
from three_nodes import ThreeNodes
from typical_guest import BLOCK, Load, TypicalGuest


async def test_the_guest_writes_trims_and_freezes_and_notices_a_lost_write(three_nodes: ThreeNodes) -> None:
    guest = TypicalGuest(three_nodes)
    await guest.create(options="format=raw")
    await guest.start()
    await guest.works()
    await guest.ask("guest-fsfreeze-freeze")
    frozen = await guest.report()
    assert (frozen.freezes, frozen.frozen, frozen.done) == (1, 1, guest.layout.check(guest.image))
    with guest.image.open("rb") as file:
        old_block = os.pread(file.fileno(), BLOCK, 1 << 20)
    await guest.ask("guest-fsfreeze-thaw")
    last = await guest.work(Load(pause_ticks=0, count=3 * guest.layout.places))
    await guest.ask("guest-fstrim")
    monitor = guest.manager.require_qemu(100).monitor
    (drive,) = await monitor.execute("query-blockstats")
    assert drive["stats"]["unmap_bytes"] > 0.99 * guest.layout.size
    assert drive["stats"]["wr_highest_offset"] > 0.99 * guest.layout.size
    assert await monitor.execute("query-iothreads")
    await three_nodes.run("POST", f"{three_nodes.vm(100)}/status/shutdown")
    assert (await guest.start()).found == last.done
    await guest.work(Load(count=0))
    with guest.image.open("r+b") as file:
        os.pwrite(file.fileno(), old_block if any(old_block) else b"x", 1 << 20)
    with pytest.raises(AssertionError, match="sector 2048 has"):
        guest.layout.check(guest.image)
    with pytest.raises(AssertionError, match="damaged=2048"):
        await guest.works()
