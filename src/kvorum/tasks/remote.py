"""Waits for a task that runs on another node."""

from __future__ import annotations

import contextlib
from functools import partial

from kvorum.core import clock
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
    path = f"/kvorum/nodes/{node}/ended/{upid}"
    ask = partial(peers.call, node, "GET", path, timeout=WAIT_S + ASK_TIMEOUT_S)

    async def ask_patiently() -> object:
        for _ in range(MAX_FAILURES - 1):
            with contextlib.suppress(KvorumError):
                return await ask()
            await clock.sleep(RETRY_DELAY_S)
        return await ask()

    while (status := await ask_patiently()) is None:
        pass
    return str(status)
