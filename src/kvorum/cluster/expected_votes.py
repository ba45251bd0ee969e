"""Changes the number of votes that Corosync expects, and then waits for quorum."""

from __future__ import annotations

import asyncio

from kvorum.core.errors import DeadlineExceeded
from kvorum.corosync import Votequorum
from kvorum.store import Store


async def wait_quorate(store: Store) -> None:
    """Wait until the store accepts changes. Raises ``DeadlineExceeded`` after 10 s."""
    try:
        async with asyncio.timeout(10):
            async for membership in store.watch_membership():
                if membership.quorate:
                    return
    except TimeoutError:
        pass
    raise DeadlineExceeded(f"no quorum within 10 s: {store.membership.reason}")


def expect_votes(count: int) -> None:
    """Set Corosync's expected votes. Call this in a thread, because it blocks while Corosync is frozen."""
    with Votequorum() as votes:
        votes.set_expected(count)
