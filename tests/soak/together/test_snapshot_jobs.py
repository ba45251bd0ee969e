"""Snapshot jobs, with real guests, and beside the other features."""

from __future__ import annotations

import asyncio
import subprocess
import time
from datetime import datetime, timedelta
from types import SimpleNamespace
from typing import Any

import pytest
from plain_containers import cluster, create, needs_mounts, plain_runner, root_of  # noqa: F401
from three_nodes import ThreeNodes, until
from typical_guest import TypicalGuest

from kvorum.api.declaration import Identity
from kvorum.api.tasks import TaskRunner
from kvorum.backup.snapshot_jobs import runner
from kvorum.backup.snapshot_jobs.runner import SnapshotJobs
from kvorum.core.errors import KvorumError, ParameterError, PermissionDenied
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.configs import parse_config
from kvorum.guests.model.gate import Kind, Operation, Origin, gate
from kvorum.guests.operations.snapshots.disks import Disks
from kvorum.storage.model import StorageStatus

# ruff: noqa: F811
LOCAL = "local:0.01,format=qcow2"
JOBS, JOB = "/kvorum/snapshot-jobs", "/kvorum/snapshot-jobs/auto"
NEVER = "2099-1-1"


@pytest.fixture(autouse=True)
def short_waits(monkeypatch: pytest.MonkeyPatch) -> None:
    """The clock of three nodes can't be hurried, because HA's leases follow it."""
    monkeypatch.setattr(runner, "START_DELAY_S", 0.0)
    monkeypatch.setattr(runner, "TICK_S", 0.02)


async def add_job(nodes: ThreeNodes, rules: str = "keep-last=2", **settings: object) -> None:
    chosen = settings or {"all": 1}
    await nodes.call("POST", JOBS, {"id": "auto", "schedule": NEVER, "prune-snapshots": rules, **chosen})


async def run_job(nodes: ThreeNodes, node: str = "n1") -> str:
    return (await nodes.run("POST", f"/kvorum/nodes/{node}/snapshot-jobs/auto/run")).log


async def run_incomplete(nodes: ThreeNodes) -> str:
    """Run the job, which must fail because it leaves a guest out. Returns the log."""
    with pytest.raises(KvorumError, match="has taken no snapshot of") as failure:
        await run_job(nodes)
    return str(failure.value)


def snapshots(nodes: ThreeNodes, vmid: int = 100) -> list[str]:
    file = nodes.store.read(nodes.store.guests()[str(vmid)])
    config = parse_config(vmid, file.text, file.path)
    return [name for name, each in tree.snapshots(config).items() if each.step is None]


def in_image(nodes: ThreeNodes, vmid: int = 100) -> list[str]:
    image = nodes.image(nodes.node_of(vmid), nodes.config(vmid).disks["scsi0"].volume)
    listed = subprocess.run(
        ["qemu-img", "snapshot", "-lU", image], check=True, capture_output=True, text=True
    )
    return [line.split()[1] for line in listed.stdout.splitlines()[2:]]


async def until_done(nodes: ThreeNodes, node: str = "n1") -> None:
    jobs, tasks = nodes[node].service(SnapshotJobs), nodes[node].service(TaskRunner)
    await until(lambda: not jobs._records.due("auto") and not tasks.running())


async def problems(nodes: ThreeNodes) -> dict[int, str]:
    return {int(each.object.id): each.code for each in await nodes["n1"].service(SnapshotJobs).problems()}


async def content_of(nodes: ThreeNodes, name: str) -> int:
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot/{name}/rollback")
    return nodes.read(100)


class Calendar:
    """Drives the time of day that the schedules and the snapshots follow."""

    def __init__(self, nodes: ThreeNodes, start: datetime) -> None:
        self._nodes, self._now = nodes, start
        clock = SimpleNamespace(
            monotonic=time.monotonic, tzset=time.tzset, time=lambda: self._now.timestamp()
        )
        for module in (
            "api.tasks.scheduler",
            "backup.snapshot_jobs.runner",
            "guests.operations.snapshots.snapshots",
        ):
            nodes.patch.setattr(f"kvorum.{module}.time", clock)

    async def run_at(self, now: datetime) -> None:
        """Go to a time at which the job is due, and wait for the end of its work on VM 100."""
        nodes = self._nodes
        await until(lambda: (nodes["n1"].paths.state / "snapshot-jobs/schedule.json").exists())
        self._now = now
        for node in nodes.nodes.values():
            node.service(SnapshotJobs).scheduler.reconciler.wake()
        await until(lambda: f"auto-{now:%Y%m%d-%H%M%S}" in snapshots(nodes))
        await until_done(nodes, nodes.node_of(100))


async def test_a_job_follows_its_schedule_and_leaves_the_users_snapshots(three_nodes):
    nodes, start = three_nodes, datetime(2024, 1, 1, 22)
    calendar = Calendar(nodes, start - timedelta(minutes=1))
    await nodes.create(100, scsi0=LOCAL, start=1)
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": "mine"})
    await add_job(nodes, "keep-last=1,keep-daily=1", all=1, schedule="hourly")
    for hour in range(4):
        await nodes.write(100, hour)
        await calendar.run_at(start + timedelta(hours=hour))
    expected = {"mine", "auto-20240101-230000", "auto-20240102-010000"}
    assert set(snapshots(nodes)) == set(in_image(nodes)) == expected
    assert await content_of(nodes, "auto-20240101-230000") == 1


async def test_a_guest_that_stays_off_gets_one_snapshot_also_across_restarts(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await add_job(nodes, "keep-last=9")
    await run_job(nodes)
    await nodes["n1"].restart_daemon()
    assert "has stayed off" in await run_job(nodes)
    assert len(snapshots(nodes)) == 1
    for action in ("start", "stop"):
        await nodes.run("POST", f"{nodes.vm(100)}/status/{action}")
    await nodes["n1"].restart_daemon()
    await run_job(nodes)
    assert len(snapshots(nodes)) == 2


@pytest.mark.parametrize("kind", [Kind.BACKUP, Kind.READ_DISKS])
async def test_a_busy_guest_is_left_alone_and_gets_its_snapshot_afterwards(three_nodes, kind):
    nodes, interrupted = three_nodes, []
    for vmid in (100, 101):
        await nodes.create(vmid, scsi0=LOCAL)
    await add_job(nodes)

    async def give_way(reason: str) -> None:
        interrupted.append(reason)

    door, operation = nodes["n1"].service(GuestManager).gate, Operation(kind, 100, Origin.BACKUP)
    async with door.hold(operation):
        (job := door.job(operation, give_way if kind is Kind.READ_DISKS else None)).__enter__()
    for _ in range(2):
        assert "VM 100 is busy" in await run_incomplete(nodes)
    assert (len(snapshots(nodes)), len(snapshots(nodes, 101)), await problems(nodes)) == (0, 1, {})
    nodes["n1"].service(SnapshotJobs)._records.of("auto", 100).due_since -= 25 * 3600
    assert await problems(nodes) == {100: "snapshot-job-waiting"}
    job.__exit__(None, None, None)
    await until_done(nodes)
    assert (len(snapshots(nodes)), interrupted, await problems(nodes)) == (1, [], {})


class Pause:
    """Holds up the next call of a method of ``Disks``, after it has done its work."""

    def __init__(self, nodes: ThreeNodes, method: str) -> None:
        self.reached, self.ended, original = asyncio.Event(), asyncio.Event(), getattr(Disks, method)

        async def slow(*arguments: Any, **options: Any) -> None:
            await original(*arguments, **options)
            if not self.reached.is_set():
                self.reached.set()
                await self.ended.wait()

        nodes.patch.setattr(Disks, method, slow)


async def start_and_pause(nodes: ThreeNodes, method: str) -> Pause:
    pause = Pause(nodes, method)
    await nodes.call("POST", "/kvorum/nodes/n1/snapshot-jobs/auto/run")
    await until(pause.reached.is_set)
    return pause


async def test_a_backup_waits_for_a_slow_snapshot(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await add_job(nodes)
    nodes.patch.setattr(gate, "BUSY_WAIT_S", 0.0)
    pause = await start_and_pause(nodes, "take")
    backup = await nodes.call("POST", "/nodes/n1/vzdump", {"vmid": 100, "storage": "shared"})
    tasks = nodes["n1"].service(TaskRunner)
    with pytest.raises(KvorumError, match="did not end"):
        await tasks.wait(backup, 1.0)
    pause.ended.set()
    assert (await nodes.wait(backup)).status == "OK"
    assert len(snapshots(nodes)) == 1


async def test_a_snapshot_whose_notes_change_in_the_middle_of_a_run_stays(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await add_job(nodes, "keep-last=9")
    for _ in range(3):
        await run_job(nodes)
    second = snapshots(nodes)[1]
    await nodes.call("PUT", JOB, {"prune-snapshots": "keep-last=1"})
    pause = await start_and_pause(nodes, "delete")
    path = f"{nodes.vm(100)}/snapshot/{second}/config"
    keeping = asyncio.create_task(nodes.call("PUT", path, {"description": "mine"}))
    await until(lambda: nodes["n1"].service(GuestManager).gate._mutexes[100]._waiters)
    pause.ended.set()
    await keeping
    await until_done(nodes)
    assert len(snapshots(nodes)) == 2 and second in snapshots(nodes)


@pytest.mark.parametrize("step", ["take", "delete"])
async def test_a_run_that_a_power_cut_interrupts_is_completed(three_nodes, step):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await nodes.create(101, scsi0=LOCAL)
    await add_job(nodes, "keep-last=1", vmid=100)
    await run_job(nodes)
    (old,) = snapshots(nodes)
    await nodes.call("PUT", JOB, {"vmid": "100,101"})
    await nodes.write(100, 7)
    await start_and_pause(nodes, step)
    await nodes["n1"].kill()
    await nodes["n1"].boot()
    await until(lambda: snapshots(nodes, 101))
    await until_done(nodes)
    (new,) = snapshots(nodes)
    assert in_image(nodes) == tree.names_of(nodes.config(100)) == [new] and not nodes.config(100).lock
    assert await content_of(nodes, new) == 7, old


async def test_a_job_goes_on_with_its_snapshots_after_a_failover(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL)
    await nodes.replicate(100, "n2")
    await nodes.manage(100)
    await add_job(nodes)
    for byte in (1, 2, 3):
        await nodes.write(100, byte)
        await run_job(nodes)
        await nodes.run_replication(100)
    before = snapshots(nodes)
    await nodes["n1"].kill()
    await until(lambda: nodes.runs_on(100) == "n2" and nodes.ha_state(100) == "started")
    await run_job(nodes, "n2")
    await until_done(nodes, "n2")
    own = [name for name in snapshots(nodes) if name.startswith("auto")]
    assert len(own) == 2 and own[0] == before[1]
    assert [name for name in in_image(nodes) if name.startswith("auto")] == own


async def test_a_guest_under_load_keeps_its_data_and_boots_from_a_jobs_snapshot(three_nodes):
    guest = TypicalGuest(three_nodes, 100)
    await guest.create()
    first = await guest.start()
    await add_job(three_nodes)
    for _ in range(3):
        before = await guest.report()
        await run_job(three_nodes)
        after = await guest.works()
    assert after.boot == first.boot
    await three_nodes.run("POST", f"/nodes/n1/qemu/100/snapshot/{snapshots(three_nodes)[-1]}/rollback")
    assert before.done <= (await guest.start()).found <= after.done


@needs_mounts
async def test_a_container_goes_back_to_a_jobs_snapshot(cluster):
    await create(cluster, rootfs="local:0.03125,format=qcow2")
    await create(cluster, 201)
    await cluster.run("POST", "/nodes/n1/lxc/200/status/start")
    await add_job(cluster)
    for text in ("one", "two", "three"):
        (root_of(cluster, "n1") / "file").write_text(text)
        await run_incomplete(cluster)
    older, _ = snapshots(cluster, 200)
    await cluster.run("POST", f"/nodes/n1/lxc/200/snapshot/{older}/rollback", {"start": 1})
    assert (root_of(cluster, "n1") / "file").read_text() == "two"
    assert await problems(cluster) == {201: "snapshot-job-unsupported"}


async def test_guests_that_snapshots_would_harm_are_refused_or_left_out(three_nodes):
    nodes = three_nodes
    await nodes.add_lvm()
    await nodes.create(100, scsi0="local:32,format=qcow2", scsi1="local:32,format=qcow2")
    await nodes.create(101, scsi0="local:33,format=qcow2", scsi1="local:32,format=qcow2")
    await nodes.create(102, scsi0="local:0.01")
    await nodes.create(103, scsi0=LOCAL)
    await nodes.create(104, scsi0="thin:0.01")
    await nodes.create(105, scsi0="local:0.01")
    await nodes.run("POST", f"{nodes.vm(105)}/template")
    await nodes.store.write("replication.cfg", "local: 103-0\n\ttarget n2\n\tmode sync\n\tdisable 1\n")
    for vmid, advice in {101: "restic", 102: "qcow2", 103: "prune-points", 999: "no guest 999"}.items():
        with pytest.raises(ParameterError) as refused:
            await add_job(nodes, vmid=f"100,{vmid}")
        assert advice in str(refused.value.errors)
    warnings: list[str] = []
    await nodes.answer(Identity("root@pam"), "POST", JOBS, {"id": "auto", "all": 1}, warnings=warnings)
    assert len(warnings) == 3
    await run_incomplete(nodes)
    assert [vmid for vmid in range(100, 106) if snapshots(nodes, vmid)] == [100, 104]
    assert await problems(nodes) == {
        101: "snapshot-job-large-disks", 102: "snapshot-job-unsupported", 103: "snapshot-job-synchronous",
    }  # fmt: skip
    await nodes.call("PUT", JOB, {"exclude": "101,102,103"})
    assert await problems(nodes) == {}


async def test_a_nearly_full_storage_gets_no_snapshot_but_stricter_rules_free_it(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await add_job(nodes)
    for _ in range(2):
        await run_job(nodes)
    newest = snapshots(nodes)[-1:]
    with pytest.MonkeyPatch.context() as patch:
        full = StorageStatus(total=100 << 30, used=90 << 30, avail=10 << 30)
        patch.setattr(StorageStatus, "of", lambda directory: full)
        await nodes.call("PUT", JOB, {"prune-snapshots": "keep-last=1"})
        assert "90 % full" in await run_incomplete(nodes)
        assert (snapshots(nodes), await problems(nodes)) == (newest, {100: "snapshot-job-no-space"})
    assert await problems(nodes) == {}


async def test_a_failure_is_listed_until_a_run_succeeds_and_spares_other_guests(three_nodes):
    nodes = three_nodes
    for vmid in (100, 101):
        await nodes.create(vmid, scsi0=LOCAL)
    await add_job(nodes)
    image = nodes.image("n1", nodes.config(100).disks["scsi0"].volume)
    image.rename(away := nodes.root / "away")
    with pytest.raises(KvorumError, match="has failed for VM 100"):
        await run_job(nodes)
    await nodes["n1"].restart_daemon()
    assert (len(snapshots(nodes, 101)), await problems(nodes)) == (1, {100: "snapshot-job-failed"})
    away.rename(image)
    await run_job(nodes)
    await until_done(nodes)
    assert (len(snapshots(nodes)), await problems(nodes)) == (1, {})


async def test_snapshots_outlast_their_job_until_they_are_cleared(three_nodes):
    nodes, clear = three_nodes, "/kvorum/nodes/n1/snapshot-jobs/auto/snapshots"
    for vmid in (100, 101):
        await nodes.create(vmid, scsi0=LOCAL, start=1)
    await add_job(nodes)
    await nodes.run("POST", f"{nodes.vm(100)}/snapshot", {"snapname": "mine"})
    for _ in range(2):
        await run_job(nodes)
    assert [row["snapshots"] for row in await nodes.call("GET", JOBS)] == [4]
    await nodes.call("DELETE", JOB)
    await nodes.run("DELETE", clear, {"vmid": 100})
    assert snapshots(nodes) == in_image(nodes) == ["mine"] and len(snapshots(nodes, 101)) == 2
    await nodes.run("DELETE", clear)
    assert snapshots(nodes, 101) == []
    with pytest.raises(KvorumError, match="'auto' does not exist"):
        await nodes.run("DELETE", clear)


async def test_a_job_with_a_mistyped_line_deletes_nothing(three_nodes):
    nodes = three_nodes
    await nodes.create(100, scsi0=LOCAL, start=1)
    await add_job(nodes)
    text = nodes.store.read("jobs.cfg").text
    for wrong in ("prune-snapshots keep-lst=2", "prune-snapshot keep-last=2", "prune-snapshots keep-last=0"):
        await nodes.store.write("jobs.cfg", text.replace("prune-snapshots keep-last=2", wrong))
        (row,) = await nodes.call("GET", JOBS)
        assert "prune-snapshots" in row["kvorum-trouble"] and "next-run" not in row
        with pytest.raises(KvorumError, match=r"has an error in jobs\.cfg"):
            await run_job(nodes)


async def test_a_purged_guest_leaves_its_job(three_nodes):
    for vmid in (100, 101):
        await three_nodes.create(vmid)
    await add_job(three_nodes, vmid="100,101")
    await three_nodes.run("DELETE", three_nodes.vm(100), {"purge": 1})
    assert (await three_nodes.call("GET", JOB))["vmid"] == "101"
    with pytest.raises(ParameterError):
        await three_nodes.call("POST", "/cluster/backup", {"id": "auto", "all": 1, "schedule": NEVER})


async def test_a_job_needs_the_rights_for_jobs_and_for_snapshots(three_nodes):
    nodes, on_node = three_nodes, "/kvorum/nodes/n1/snapshot-jobs/auto"
    await add_job(nodes)
    calls = [
        ("POST", JOBS, {"id": "other", "all": 1}), ("PUT", JOB, {"comment": "x"}),
        ("POST", f"{on_node}/run", {}), ("DELETE", f"{on_node}/snapshots", {}),
    ]  # fmt: skip
    for name, privileges in {"a": "VM.Snapshot", "b": "Sys.Modify", "both": "Sys.Modify,VM.Snapshot"}.items():
        user = f"{name}@pve"
        await nodes.call("POST", "/access/users", {"userid": user})
        await nodes.call("POST", "/access/roles", {"roleid": name, "privs": privileges})
        await nodes.call("PUT", "/access/acl", {"path": "/", "users": user, "roles": name})
        for call in [("GET", JOBS, {}), *(() if name == "both" else calls)]:
            with pytest.raises(PermissionDenied):
                await nodes.call(*call, user=user)
    for call in calls:
        await nodes.call(*call, user="both@pve")
