"""Tests that a VM's memory reaches a volume that is no file, and comes back, through qemu-img's sandbox."""

from __future__ import annotations

import node_qemu
from guests_world import qemu_facts
from three_nodes import running_cluster

from kvorum.guests.operations.snapshots import memory_file


async def test_the_memory_passes_through_a_temporary_file(tmp_path_factory, monkeypatch) -> None:
    node_qemu.use(monkeypatch, root := tmp_path_factory.mktemp("m"))
    monkeypatch.setattr(memory_file, "has_file", lambda path: False)
    async with running_cluster(root, await qemu_facts()) as cluster:
        await cluster.create(100, scsi0="local:0.004,format=qcow2", start=1)
        vm, node = cluster.vm(100), cluster["n1"]
        await cluster.run("POST", f"{vm}/snapshot", {"snapname": "one", "vmstate": 1})
        await cluster.run("POST", f"{vm}/snapshot/one/rollback")
        await cluster.run("POST", f"{vm}/status/suspend", {"todisk": 1})
        await cluster.run("POST", f"{vm}/status/start")
        assert cluster.runs_on(100) == "n1" and not list(node.paths.state.glob("vm-memory-*"))

        (left_by_a_crash := node.paths.state / "vm-memory-abc").touch()
        await node.restart_daemon()
        assert not left_by_a_crash.exists()
