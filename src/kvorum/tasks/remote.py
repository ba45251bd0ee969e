"""Waits for a task that runs on another node."""

from __future__ import annotations

import asyncio

from kvorum.core.errors import KvorumError
from kvorum.interface import Peers

ASK_TIMEOUT_S = 20.0
WAIT_S = 30.0
"""How long one request waits for a task to end. After that, the request is repeated."""
MAX_FAILURES = 10
"""How many status requests in a row may fail. A few are tolerated, because the node may be restarting."""
RETRY_DELAY_S = 2.0


async def wait_for_task(peers: Peers, node: str, upid: str) -> str:
    """Wait for a task to end, and return its exit status.

    Raises ``KvorumError`` if the request to the task's node fails ``MAX_FAILURES`` times in a row.
    """
    failures = 0
    while True:
        try:
            path = f"/kvorum/nodes/{node}/ended/{upid}"
            status = await peers.call(node, "GET", path, timeout=WAIT_S + ASK_TIMEOUT_S)
        except KvorumError:
            failures += 1
            if failures == MAX_FAILURES:
                raise
            await asyncio.sleep(RETRY_DELAY_S)
            continue
        failures = 0
        if status is not None:
            return str(status)
