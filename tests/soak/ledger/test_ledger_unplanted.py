"""Shows that the scripts of ``test_ledger_planted.py`` find nothing without their faults."""

import pytest
from ledger_walk import aimed_walk
from plain_containers import plain_runner  # noqa: F401
from system.together.test_ledger_planted import Fault, faults
from three_nodes import ThreeNodes

pytestmark = pytest.mark.timeout(1200)


@faults
@pytest.mark.usefixtures("plain_runner")
async def test_it_passes(three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture, fault: Fault) -> None:
    await aimed_walk(three_nodes, caplog.records, fault.script, containers=fault.has_containers)
