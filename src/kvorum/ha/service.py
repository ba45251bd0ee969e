"""Runs HA's parts of pvedaemon: the agent that acts on this node's guests, and what watches the cluster."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.ha.daemons.agent import GuestAgent
from kvorum.ha.daemons.node_shutdown import NodeShutdown
from kvorum.ha.outlook.gap_watch import GapWatch
from kvorum.ha.status.failures import FailureHistory


@asynccontextmanager
async def running(
    agent: GuestAgent, gaps: GapWatch, shutdown: NodeShutdown, history: FailureHistory
) -> AsyncIterator[None]:
    """Run HA's agent while the context is open. The agent is idle unless pve-ha-lrm is running."""
    async with cancelled_on_exit(
        keep_running("HA", agent.run),
        keep_running("HA's protection", gaps.run),
        keep_running("the node's shutdown", shutdown.run),
        keep_running("watch for lost nodes", history.watch),
        keep_running("write the history of failures", history.write),
    ):
        yield
