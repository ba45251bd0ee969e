"""Runs HA's parts of pvedaemon: the agent that acts on this node's guests, and what watches the cluster."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

from kvorum.core import reconciler
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.status.failures import FailureHistory

if TYPE_CHECKING:
    from kvorum.ha.daemons.agent import GuestAgent
    from kvorum.ha.outlook.gap_watch import GapWatch


@asynccontextmanager
async def running(agent: GuestAgent, gaps: GapWatch) -> AsyncIterator[None]:
    """Run HA's agent while the context is open. The agent is idle unless pve-ha-lrm is running."""
    async with reconciler.running(agent.reconciler, gaps.reconciler):
        yield


@asynccontextmanager
async def watching(shutdown: NodeShutdown, history: FailureHistory) -> AsyncIterator[None]:
    """Follow this node's shutdown and the loss of other nodes, also without HA."""
    async with reconciler.running(shutdown.reconciler, history.watcher, history.writer):
        yield
