"""Runs this package's background work."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core.background import cancelled_on_exit, keep_running
from kvorum.rolling.driver import Driver
from kvorum.rolling.spreading import Spreader
from kvorum.rolling.worker import Worker


@asynccontextmanager
async def running(driver: Driver, worker: Worker, spreader: Spreader) -> AsyncIterator[None]:
    """Take part in the cluster's updates while the context is open."""
    tasks = keep_running("drive the cluster's update", driver.run), keep_running("update orders", worker.run)
    async with cancelled_on_exit(*tasks, keep_running("remove old package files", spreader.keep_clean)):
        yield
