"""Waits a limited time for quorum."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from kvorum.core.errors import DeadlineExceeded
from kvorum.store import Store


async def wait_quorate(store: Store, timeout_s: float = 10.0, *, cluster: bool | None = None) -> None:
    """Wait until the store accepts changes. Raises ``DeadlineExceeded`` after ``timeout_s``.

    If ``cluster`` is given, the store must also be in cluster mode (true) or in local mode (false).
    """
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s):
            async for membership in store.watch_membership():
                if membership.quorate and cluster in (None, membership.cluster is not None):
                    return
    reason = store.membership.reason or "the store is not in sync yet"
    raise DeadlineExceeded(f"no quorum within {timeout_s:g} s: {reason}")
