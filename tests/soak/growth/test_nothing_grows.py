"""Tests that a cluster holds no more after much work than after a little.

The limits of logs and queues are lowered, so that minutes of work reach them as often as years would.
"""

from __future__ import annotations

import asyncio
import os
import re
import tempfile
import time
from collections import Counter
from pathlib import Path

import pytest
from footprint import growth, measure
from replica_bytes import content, pattern, write
from three_nodes import DEADLINE_S, TaskFailed, ThreeNodes, until

LOGS, LOG_BYTES = 20, 2048
LIMITS = {
    "api.access.audit.ROTATE_AT_BYTES": LOG_BYTES,
    "backup.vzdump.targets.KEPT_FAILURE_LOGS": 1,
    "guests.operations.vm.late_removals.RETRY_S": 0.1,
    "node.stale_files.GUEST_LOG_S": 0.0,
    "node.stale_files.INTERVAL_S": 1.0,
    "notifications.waiting.MAX_QUEUED": 1,
    "guests.qemu.tracking.record.MAX_BASES": 2,
    "replication.jobs.schedule.AFTER_REQUEST_S": 0.0,
    "store.cluster_log.MAX_LOG_ENTRIES": 1,
    "api.tasks.archive.INDEX_BYTES": LOG_BYTES,
    "api.tasks.old_logs.MAX_LOGS": LOGS,
    "api.tasks.old_logs.ROUND_BYTES": 1,
    "api.tasks.runner.RECENT": 1,
}
BY_VMID = (
    "Gate._uses",
    "Marks.writes",
    "Incoming._completed_tokens",
    "Recorder._identities",
    "Tracker._records",
)
"""These keep one number, token or empty record for each VMID that a daemon has seen.

Forgetting one could hide a change.
"""
ELSEWHERE = re.compile(
    r"^total | n\d/log\b"  # ``check_logs`` compares them with their limits
    r"| n\d/(run|state)/rrd"  # the graphs of a destroyed guest stay for 30 days
    r"|bytes n\d/run/qemu$"  # QEMU's output is cut at 1 MiB
    r"|MemoryStore\._revisions|instances Revision$"  # the real store prunes its history
    r"|threads asyncio"  # the pool has a fixed size
)


class Work:
    """Operates some guests that stay, and others that come and go."""

    def __init__(self, cluster: ThreeNodes, guests: int) -> None:
        self.cluster = cluster
        self.bytes = dict.fromkeys(range(100, 100 + guests), 0)
        """The byte that each lasting guest has written last."""
        self.done = Counter[str]()
        self.failing_hook = cluster.root / "hook"
        self.failing_hook.write_text('#!/bin/sh\ntest "$1" != pre-stop\n')
        self.failing_hook.chmod(0o755)

    async def add(self, vmid: int) -> None:
        await self.cluster.create(vmid, scsi0=f"local:{8 / 1024},format=qcow2")
        await self.cluster.run("POST", f"{self.cluster.vm(vmid)}/status/start")
        await self.cluster.replicate(vmid, "n2")

    async def replicate(self, vmid: int) -> None:
        self.done["replication runs"] += 1
        if vmid in self.bytes:
            self.bytes[vmid] = self.bytes[vmid] % 255 + 1
            await write(self.cluster, self.bytes[vmid], 0, vmid=vmid)
        await self.cluster.run_replication(vmid)

    async def snapshot(self, vmid: int) -> str:
        """Take a snapshot with a new name, and return its path in the API."""
        self.done["snapshots"] += 1
        path, name = f"{self.cluster.vm(vmid)}/snapshot", f"s{self.done['snapshots']}"
        await self.cluster.run("POST", path, {"snapname": name})
        return f"{path}/{name}"

    async def back_up(self, vmid: int, storage: str = "local", **options: object) -> None:
        backup = {"vmid": vmid, "storage": storage, "prune-backups": "keep-last=1", **options}
        await self.cluster.run("POST", "/nodes/n1/vzdump", backup)
        self.done["backups"] += 1

    async def routines(self, vmid: int, count: int) -> None:
        """Do what schedules do to a VM."""
        for _ in range(count):
            replicated = await self.snapshot(vmid)
            await self.replicate(vmid)
            await self.cluster.run("DELETE", await self.snapshot(vmid))
            await self.cluster.run("DELETE", replicated)
            await self.replicate(vmid)
            await self.back_up(vmid)
            await self.replicate(vmid)

    async def life(self) -> None:
        """Give a guest and a storage ids that are never used again, use them, and remove them."""
        self.done["short-lived guests"] += 1
        cluster, vmid = self.cluster, 1000 + self.done["short-lived guests"]
        storage = {"type": "dir", "storage": f"nas{vmid}", "path": f"{cluster.root}/nas", "content": "backup"}
        await cluster.call("POST", "/storage", storage)
        await self.add(vmid)
        await cluster.run("DELETE", await self.snapshot(vmid))
        await self.back_up(vmid, f"nas{vmid}")
        live = {"target": "n2", "online": 1, "with-local-disks": 1}
        await cluster.run("POST", f"{cluster.vm(vmid)}/migrate", live)
        await self.replicate(vmid)
        await cluster.manage(vmid)
        await cluster.call("DELETE", f"/cluster/ha/resources/vm:{vmid}")
        await until(lambda: not cluster.ha_state(vmid))
        await cluster.run("POST", f"{cluster.vm(vmid)}/status/stop")
        await cluster.run("DELETE", cluster.vm(vmid), {"purge": 1})
        for backup in await cluster.call("GET", f"/nodes/n1/storage/nas{vmid}/content"):
            await cluster.run("DELETE", f"/nodes/n1/storage/nas{vmid}/content/{backup['volid']}")
        await cluster.call("DELETE", f"/storage/nas{vmid}")

    async def cycles(self, count: int, routines: int) -> None:
        for _ in range(count):
            await self.life()
            with pytest.raises(TaskFailed):
                await self.back_up(100, script=str(self.failing_hook))
            self.done["failed backups"] += 1
            await asyncio.gather(*(self.routines(vmid, routines) for vmid in self.bytes))


def leaks(points: list[Counter[str]], cycles: int, kinds: tuple[str, ...]) -> dict[str, list[int]]:
    """Returns the numbers that have risen with the work, in both of its halves."""
    # The tracker's empty records (``BY_VMID``) are also counted as instances.
    points = [each - Counter({"instances Record": each["entries Tracker._records"]}) for each in points]
    halves = growth(points[0], points[1]), growth(points[1], points[2])
    return {
        name: [point[name] for point in points]
        for name in points[2]
        if name.startswith(kinds) and not name.endswith(BY_VMID) and not ELSEWHERE.search(name)
        if all(half.get(name, 0) >= cycles for half in halves)
    }


async def check_logs(cluster: ThreeNodes) -> None:
    for node in cluster.nodes.values():
        await until(lambda log=node.paths.log: len(list(log.glob("tasks/?/*"))) <= LOGS)
        lists = [path for path in node.paths.log.rglob("*") if path.is_file() and "UPID" not in path.name]
        assert len(lists) <= 10  # five audit logs, 'active', and two each of 'index' and 'causes'
        assert all(path.stat().st_size < 2 * LOG_BYTES for path in lists)


@pytest.mark.parametrize(
    ("cycles", "guests", "routines", "kinds"),
    [
        pytest.param(2, 1, 1, ("files", "store-files", "entries", "qemu", "threads"), id="few"),
        pytest.param(
            int(os.environ.get("KVORUM_GROWTH_CYCLES", "20")), 4, 8, ("",), id="thousands",
            marks=pytest.mark.timeout(4 * 3600),
        ),
    ],
)  # fmt: skip
async def test_nothing_grows_with_the_work(
    three_nodes: ThreeNodes, tmp_path: Path, cycles: int, guests: int, routines: int, kinds: tuple[str, ...]
) -> None:
    cluster, work = three_nodes, Work(three_nodes, guests)
    for name, value in LIMITS.items():
        cluster.patch.setattr(f"kvorum.{name}", value)
    cluster.patch.setattr(tempfile, "tempdir", str(tmp_path))
    for node in cluster.nodes.values():
        await node.restart_daemon()  # its loops are sleeping for the usual intervals
    for vmid in work.bytes:
        await work.add(vmid)
    points = []
    for count in (1, cycles, cycles):
        await work.cycles(count, routines)
        points.append(await measure(cluster))
        print(dict(work.done), flush=True)
    deadline = time.monotonic() + DEADLINE_S
    while leaks(points, cycles, kinds) and time.monotonic() < deadline:  # some clean-ups come later
        await asyncio.sleep(1)
        points[2] = await measure(cluster)
    for name in sorted(growth(points[1], points[2]).keys() | {n for n in points[2] if n.startswith("total")}):
        print(name, *(point[name] for point in points))
    assert not leaks(points, cycles, kinds)
    await check_logs(cluster)
    for vmid, byte in work.bytes.items():
        assert await content(cluster, job=f"{vmid}-0") == pattern(byte)
