"""Distinguishes a slow node from a dead one while a request to it is in progress.

HTTP/1.1 has no ping, and the kernel acknowledges TCP data even for a process that hangs. So while a request
waits, this module repeatedly opens a TLS test connection to the node. Only a working pveproxy completes the
handshake. One series of test connections serves all requests to the same node.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

from kvorum.core import clock
from kvorum.core.errors import KvorumError, Unreachable
from kvorum.core.reconciler import until

PROBE_INTERVAL_S = 1.0
"""Seconds before each test connection."""
PROBE_TIMEOUT_S = 1.4
"""The timeout of a test connection, in seconds.

``PROBE_INTERVAL_S + PROBE_TIMEOUT_S`` must stay below 3 s, so that a dead node is detected within 3 s.
"""

Probe = Callable[[str], Awaitable[None]]
"""A function that opens a test connection to a node.

It returns if the node is alive. For a dead node, it raises ``OSError`` or hangs until it is cancelled.
"""


@dataclass(slots=True)
class _Watched:
    """The requests that are waiting for a node's answer, and the task that probes that node."""

    waiting: set[asyncio.Timeout] = field(default_factory=set)
    probing: asyncio.Task[None] | None = None


class LivenessProbe:
    """Checks that a node is alive while requests wait for its answer. ``probe`` opens a test connection."""

    def __init__(self, probe: Probe) -> None:
        self._probe = probe
        self._nodes: dict[str, _Watched] = {}

    @asynccontextmanager
    async def awaiting(self, node: str, address: str) -> AsyncIterator[None]:
        """Watch the node while the context is open.

        The ``with`` block is interrupted with ``Unreachable`` as soon as the node is found dead.
        """
        watched = self._nodes.setdefault(node, _Watched())
        try:
            async with asyncio.timeout(None) as wait:
                watched.waiting.add(wait)
                if watched.probing is None:
                    watched.probing = asyncio.create_task(self._watch(node, watched), name=f"probe of {node}")
                try:
                    yield
                finally:
                    watched.waiting.discard(wait)
                    if not watched.waiting and watched.probing is not None:
                        watched.probing.cancel()
                        watched.probing = None
                    if not watched.waiting and self._nodes.get(node) is watched:
                        del self._nodes[node]
        except TimeoutError:
            if wait.expired():
                raise Unreachable(f"node '{node}' ({address}) no longer answers") from None
            raise

    async def _watch(self, node: str, watched: _Watched) -> None:
        await clock.sleep(PROBE_INTERVAL_S)
        await until(lambda: self._is_dead(node), every_s=PROBE_INTERVAL_S)
        watched.probing = None
        now = asyncio.get_running_loop().time()
        for wait in watched.waiting:
            wait.reschedule(now)
        watched.waiting.clear()

    async def _is_dead(self, node: str) -> bool:
        """Returns whether the node is dead.

        A refused connection counts as alive, because it means that the node is up and its pveproxy is
        restarting.
        """
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                await self._probe(node)
        except ConnectionError:
            return False
        except (OSError, KvorumError):
            # TimeoutError is an OSError. KvorumError means that the node was removed from the cluster.
            return True
        return False
