"""Runs the HA agent, which starts, stops and moves this node's guests on behalf of HA."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.ha.daemons.agent import GuestAgent


@asynccontextmanager
async def running(agent: GuestAgent) -> AsyncIterator[None]:
    """Run HA's agent while the context is open. The agent is idle unless pve-ha-lrm is running."""
    async with cancelled_on_exit(keep_running("HA", agent.run)):
        yield
