"""Tests the imports of the store's daemon, and its end after an internal error."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from kvorum.core.paths import Paths
from kvorum.store.daemon import run_store
from kvorum.store.group.group import LocalGroup


async def test_the_store_ends_when_its_replica_fails(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The store's daemon must exit when its replica fails, so that systemd restarts it.

    If it kept running, it would keep telling its clients that it has quorum.
    """

    async def fail(*_: object) -> None:
        raise RuntimeError("an internal error")

    monkeypatch.setattr(LocalGroup, "run", fail)
    store = asyncio.create_task(run_store(Paths.under(tmp_path), node="n1", fuse=False, corosync=False))
    await asyncio.wait({store}, timeout=10)
    assert store.done()
    with pytest.raises(RuntimeError, match="an internal error"):
        store.result()
