"""Tests the figures that the page shows about tasks: a backup's progress, and a migration's downtime."""

from __future__ import annotations

import asyncio
import time
from typing import Any

from three_nodes import ThreeNodes

from kvorum.backup.vzdump.guest import GuestBackups
from kvorum.backup.worker.jobs import Progress
from kvorum.guests.lifecycle.manager import GuestManager


async def test_a_migrations_downtime_is_a_field_also_under_ha_and_after_a_restart(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes

    async def migrate(source: str, target: str) -> tuple[str, str]:
        task = await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": target, "online": 1})
        return f"/nodes/{source}/tasks/{task.upid}/status", task.log

    await cluster.create(100, scsi0="shared:0.01")
    offline, _ = await migrate("n1", "n2")
    assert "downtime_ms" not in await cluster.call("GET", offline)
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    started_at = cluster["n2"].service(GuestManager).vm(100).record.running_since
    online, log = await migrate("n2", "n3")
    await cluster["n2"].restart_daemon()
    assert f"downtime {(await cluster.call('GET', online))['downtime_ms']} ms" in log
    await cluster.manage(100)
    by_ha, log = await migrate("n3", "n1")
    age_s = time.time() - started_at
    assert cluster["n1"].service(GuestManager).vm(100).record.booted_at == started_at
    assert (await cluster.call("GET", f"{cluster.vm(100)}/status/current"))["uptime"] >= int(age_s)
    status = await cluster.call("GET", by_ha)
    assert status["type"] == "hamigrate" and f"downtime {status['downtime_ms']} ms" in log


async def test_only_the_guest_that_is_being_backed_up_has_a_progress(three_nodes: ThreeNodes) -> None:
    cluster, seen, pack = three_nodes, [], GuestBackups._pack

    async def progress() -> list[float | None]:
        answers = [cluster.call("GET", f"{cluster.vm(vmid)}/status/current") for vmid in (100, 101)]
        return [status.get("kvorum-backup-progress") for status in await asyncio.gather(*answers)]

    async def pack_and_look(backups: GuestBackups, point: Any, target: Any, lines: Any) -> Any:
        packed = await pack(backups, point, target, lines)
        lines.on_report(Progress(done=2, total=5))
        seen.append(await progress())
        return packed

    for vmid in (100, 101):
        await cluster.create(vmid, scsi0="shared:0.01")
    cluster.patch.setattr(GuestBackups, "_pack", pack_and_look)
    await cluster.run("POST", "/nodes/n1/vzdump", {"vmid": "100,101", "storage": "shared"})
    assert [*seen, await progress()] == [[0.4, None], [None, 0.4], [None, None]]
