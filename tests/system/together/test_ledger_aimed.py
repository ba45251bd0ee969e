"""Runs the aimed walks of the ledger (``tests/shared/ledger_scripts.py``)."""

import pytest
from ledger_scripts import CONTAINER_TOUR, FAULTS, RESTIC_FAULTS, RESTIC_TOUR, TOURS
from ledger_walk import aimed_walk
from plain_containers import needs_mounts, plain_runner  # noqa: F401
from restic_repository import needs_restic
from three_nodes import ThreeNodes

pytestmark = pytest.mark.timeout(1200)


def cases(scripts: dict[str, str], *marks: pytest.MarkDecorator) -> list[object]:
    return [pytest.param(script, id=name.replace(" ", "-"), marks=marks) for name, script in scripts.items()]


@pytest.mark.parametrize(
    "script", [*cases(TOURS | FAULTS), *cases({"restic": RESTIC_TOUR, **RESTIC_FAULTS}, needs_restic)]
)
async def test_vms(three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture, script: str) -> None:
    await aimed_walk(three_nodes, caplog.records, script)


@needs_mounts
@pytest.mark.usefixtures("plain_runner")
async def test_a_container(three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture) -> None:
    await aimed_walk(three_nodes, caplog.records, CONTAINER_TOUR, containers=True)
