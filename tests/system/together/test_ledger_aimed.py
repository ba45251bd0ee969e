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


@pytest.mark.xfail(strict=True, reason="the target's QEMU refuses to export a read-only disk for writing")
async def test_a_vm_migrates_with_a_read_only_disk(
    three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture
) -> None:
    await aimed_walk(three_nodes, caplog.records, "create; read-only; snapshot; write; migrate to=n2")


@pytest.mark.xfail(strict=True, reason="the clone finds the image locked by the VM's QEMU")
async def test_a_running_vms_snapshot_of_a_formerly_read_only_disk_is_cloned(
    three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture
) -> None:
    script = """
        create; read-only; snapshot; write; snapshot; write; read-only; replicate; fail-over way=by-hand
    """
    await aimed_walk(three_nodes, caplog.records, script)
