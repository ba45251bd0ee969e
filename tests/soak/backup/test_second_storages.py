"""Tests second copies between all kinds of backup storage, for VMs and containers."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

import pytest
from backup_server import backup_server
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of  # noqa: F401
from restic_repository import PASSWORD, create_repository, needs_restic
from three_nodes import ThreeNodes, until

from kvorum.core.errors import ParameterError
from kvorum.storage.prune import parse_backup_name

pytestmark = [needs_mounts, needs_restic]


@pytest.mark.parametrize(
    ("vmid", "first", "second"),
    [(100, "local", "restic"), (100, "local", "pbs"), (100, "restic", "local"), (200, "local", "shared"),
     (200, "pbs", "local"), (200, "pbs", "restic")],
)  # fmt: skip
async def test_a_copy_restores_and_the_retention_spares_other_backups_there(
    cluster: ThreeNodes,  # noqa: F811
    tmp_path: Path,
    vmid: int,
    first: str,
    second: str,
) -> None:
    async def listed(storage: str) -> list[str]:
        rows = await cluster.call("GET", f"/nodes/n1/storage/{storage}/content", {"content": "backup"})
        return [row["volid"] for row in rows]

    with backup_server(tmp_path / "server") as server:
        await cluster.call("POST", "/storage", server.settings())
        if "restic" in (first, second):
            create_repository(tmp_path / "restic")
            restic = {"type": "restic", "repository": str(tmp_path / "restic"), "password": PASSWORD}
            await cluster.call("POST", "/storage", {"storage": "restic", **restic})
        if vmid == 200:
            await create(cluster)
        else:
            await cluster.create(100, scsi0="local:0.01")
            await cluster.run("POST", f"{cluster.vm(100)}/status/start")
            await cluster.write(100, 7)
        await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": vmid, "storage": second})
        (older,) = await listed(second)
        await until(lambda: datetime.now().replace(microsecond=0) > parse_backup_name(older)[2])
        job = {"vmid": vmid, "storage": first, "second-storage": second, "prune-backups": "keep-last=1"}
        for _ in range(2):
            task = await cluster.run("POST", "/nodes/n1/vzdump", {**job, "compress": "zstd"})
            assert task.status == "OK", task.log
        (original,), (kept, copy) = await listed(first), await listed(second)
        assert kept == older and parse_backup_name(copy) == parse_backup_name(original)
        if vmid == 200:
            await cluster.run(
                "POST", "/nodes/n1/lxc", {"vmid": 201, "ostemplate": copy, "restore": 1, "start": 1}
            )
            assert (root_of(cluster, "n1", 201) / "etc/first").exists()
            tar_to_blocks = {**job, "storage": "local", "second-storage": "pbs", "schedule": "02:00"}
            with pytest.raises(ParameterError) as refusal:
                await cluster.call("POST", "/cluster/backup", tar_to_blocks)
            assert "make it the job's storage" in refusal.value.errors["second-storage"]
        else:
            await cluster.run("POST", "/nodes/n1/qemu", {"vmid": 101, "archive": copy})
            assert cluster.read(101) == 7
