"""Tests which backup jobs of a node wait for each other."""

from __future__ import annotations

import asyncio

import pytest
from patient_loop import fast_forward

from kvorum.backup.vzdump.turns import Turn, Turns
from kvorum.core.guest_types import GuestType


@pytest.mark.parametrize(
    ("running", "waiting", "passes"),
    [
        (Turn("ann", "nas", False, False), Turn("bob", "nas", False, False), True),
        (Turn("ann", "nas", False, False), Turn("ann", "usb", False, False), False),
        (Turn("ann", "pbs", False, True), Turn("ann", "nas", False, False), True),
        (Turn("ann", "pbs", False, True), Turn("ann", "pbs", False, True), False),
        (Turn("root", "usb", True, False), Turn("bob", "nas", False, False), True),
        (Turn("root", "usb", True, False), Turn("bob", "usb", False, False), False),
        (Turn("root", "usb", True, False), Turn("bob", "nas", True, False), False),
    ],
)
def test_a_job_passes_only_after_it_has_waited(running: Turn, waiting: Turn, passes: bool) -> None:
    assert not waiting.may_run_beside(running)
    waiting.has_waited = True
    assert waiting.may_run_beside(running) == passes


async def test_a_tenants_slow_backup_holds_up_only_its_own_guest() -> None:
    fast_forward(1000)
    queue, said, order = Turns(GuestType.VM.label), asyncio.Queue[str](), list[int]()
    slow, nightly = Turn("ann", "nas", False, False), Turn("root", "nas", False, False)

    async def back_up_all(left: list[int]) -> None:
        async with queue.take(nightly, 600, print):
            while left:
                async with queue.next_guest(nightly, left, 60, said.put_nowait) as vmid:
                    left.remove(vmid)
                    order.append(vmid)

    async with queue.take(slow, 60, print), queue.next_guest(slow, [100], 60, print):
        job = asyncio.create_task(back_up_all([100, 101, 102]))
        assert "backing up VM 100" in await said.get() and order == [101, 102]
    await job
    assert order == [101, 102, 100]


async def test_second_copies_do_not_hold_up_the_next_job() -> None:
    queue, said = Turns(GuestType.VM.label), asyncio.Queue[str]()
    first, second = Turn("root", "nas", False, False), Turn("root", "nas", False, False, has_waited=True)

    async def run() -> None:
        async with queue.take(second, 600, said.put_nowait):
            pass

    async with queue.take(first, 600, print):
        job = asyncio.create_task(run())
        assert "waiting" in await said.get()
        queue.only_copies(first)
        assert second.started.is_set()
        await job
