"""Runs a few short walks of the ledger (``tests/shared/ledger_walk.py``). The soak has the long ones."""

import pytest
from ledger_walk import walk
from plain_containers import needs_mounts, plain_runner  # noqa: F401
from three_nodes import ThreeNodes

pytestmark = pytest.mark.timeout(1200)


@pytest.mark.parametrize("seed", [43, 115])
async def test_vms_lose_no_mark(three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture, seed: int) -> None:
    await walk(three_nodes, caplog.records, seed, steps=25)


@needs_mounts
@pytest.mark.usefixtures("plain_runner")
async def test_containers_lose_no_mark(three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture) -> None:
    await walk(three_nodes, caplog.records, 21, containers=True, steps=12)
