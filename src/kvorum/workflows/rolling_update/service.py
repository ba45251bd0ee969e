"""Runs this package's background work."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from kvorum.core import reconciler
from kvorum.workflows.rolling_update.driver import Driver
from kvorum.workflows.rolling_update.spreading import CLEAN_UP_EVERY_S, Spreader
from kvorum.workflows.rolling_update.worker import Worker


@asynccontextmanager
async def running(driver: Driver, worker: Worker, spreader: Spreader) -> AsyncIterator[None]:
    """Take part in the cluster's updates while the context is open."""
    cleaner = reconciler.Reconciler("old package files", spreader.clean_up, every_s=CLEAN_UP_EVERY_S)
    async with reconciler.running(driver.reconciler, worker.reconciler, cleaner):
        yield
