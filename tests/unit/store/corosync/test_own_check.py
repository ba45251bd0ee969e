"""Tests that Corosync itself checks a file before it is distributed."""

from __future__ import annotations

from pathlib import Path

from kvorum.store.corosync import ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster
from kvorum.store.corosync.own_check import check_with_corosync

GOOD = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"})).text


async def test_the_check_passes_if_corosync_cannot_be_run(tmp_path: Path) -> None:
    assert await check_with_corosync(GOOD, str(tmp_path / "corosync")) == ""
