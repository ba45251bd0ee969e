"""Tests how much space a migration asks of the target."""

from __future__ import annotations

import shutil

import pytest
from three_nodes import TaskFailed, ThreeNodes


async def test_a_thin_disk_needs_room_only_for_its_data(three_nodes: ThreeNodes) -> None:
    nodes = three_nodes
    gib = shutil.disk_usage(nodes["n2"].paths.state).free // (1 << 30) + 16  # others may free space meanwhile
    await nodes.create(100, scsi0=f"local:{gib},format=qcow2")
    await nodes.run("POST", f"{nodes.vm(100)}/status/start")
    await nodes.write(100, 7)
    await nodes.run("POST", f"{nodes.vm(100)}/migrate", {"target": "n2", "online": 1, "with-local-disks": 1})
    (image,) = nodes["n2"].paths.state.rglob("vm-100-*.qcow2")
    assert (nodes.runs_on(100), nodes.read(100)) == ("n2", 7)
    assert image.stat().st_blocks * 512 < 1 << 30

    await nodes.create(101, scsi0=f"local:{gib},format=raw")
    with pytest.raises(TaskFailed, match=f"not enough space: {gib}.00 GiB needed"):
        await nodes.run("POST", f"{nodes.vm(101)}/migrate", {"target": "n2"})
