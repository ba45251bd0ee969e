"""Tests backups on a Proxmox Backup Server together with jobs, migration, snapshots and resizing."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest
from backup_server import PASSWORD, USER, BackupServer, backup_server
from three_nodes import ThreeNodes

CONTENT = "/nodes/n3/storage/pbs/content"


@pytest.fixture
def server(tmp_path: Path) -> Iterator[BackupServer]:
    with backup_server(tmp_path / "server") as server:
        yield server


def saved_disk(server: BackupServer, vmid: int) -> bytes:
    return server.disk(max(key for key in server.snapshots if key[2] == str(vmid)), "drive-scsi0")


async def test_backups_stay_right_after_a_migration_a_rollback_and_a_resize(
    three_nodes: ThreeNodes, server: BackupServer
) -> None:
    cluster = three_nodes
    await cluster.call("POST", "/storage", server.settings(username=USER, password=PASSWORD))
    await cluster.create(100, scsi0="shared:0.0078125,format=qcow2")
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")

    async def back_up(byte: int, *, incremental: bool) -> None:
        task = await cluster.run(
            "POST", f"/nodes/{cluster.node_of(100)}/vzdump", {"vmid": 100, "storage": "pbs"}
        )
        assert ("backup is incremental" in task.log) == incremental, task.log
        assert saved_disk(server, 100)[64 << 10] == byte

    await cluster.write(100, 1)
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot", {"snapname": "one"})
    await cluster.write(100, 2)
    await back_up(2, incremental=False)
    await cluster.run("POST", f"{cluster.vm(100)}/snapshot/one/rollback", {"start": 1})
    await back_up(1, incremental=False)
    await cluster.write(100, 3)
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2", "online": 1})
    await back_up(3, incremental=False)
    await cluster.run("PUT", f"{cluster.vm(100)}/resize", {"disk": "scsi0", "size": "+5M"})
    await back_up(3, incremental=False)
    assert len(saved_disk(server, 100)) == 13 << 20
    await cluster.write(100, 4)
    await back_up(4, incremental=True)

    newest = (await cluster.call("GET", CONTENT))[-1]["volid"]
    assert "scsi0: shared:" in await cluster.call("GET", "/nodes/n3/vzdump/extractconfig", {"volume": newest})
    await cluster.run("POST", "/nodes/n3/qemu", {"vmid": 101, "archive": newest, "storage": "local"})
    assert cluster.read(101) == 4


@pytest.mark.timeout(1200)
async def test_a_job_backs_up_and_prunes_twenty_vms(
    three_nodes: ThreeNodes, server: BackupServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("three_nodes.DEADLINE_S", 600.0)
    cluster, vmids = three_nodes, range(100, 120)
    await cluster.call("POST", "/storage", server.settings())
    for vmid in vmids:
        await cluster.create(vmid, scsi0="local:0.01")
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/start")
    job = {"all": 1, "storage": "pbs", "prune-backups": "keep-last=1", "notes-template": "{{vmid}}"}
    await cluster.call("POST", "/cluster/backup", {"id": "night", "schedule": "2099-01-01", **job})
    for offset in (0, 50):
        for vmid in vmids:
            await cluster.write(vmid, vmid + offset)
        log = (await cluster.run("POST", "/nodes/n1/vzdump", {"job-id": "night", **job})).log
        assert [saved_disk(server, vmid)[64 << 10] for vmid in vmids] == [vmid + offset for vmid in vmids]
    assert log.count("1 of 3 chunks have changed") == len(vmids)
    assert [row["notes"] for row in await cluster.call("GET", CONTENT)] == list(map(str, vmids))
    assert not await cluster.call("GET", "/cluster/backup-info/not-backed-up")
