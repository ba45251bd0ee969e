"""Tests the API of replication jobs, and the runner that executes them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import declared_files
import msgspec
import pytest
from built import services_in
from driven_clock import elapse
from memory_store import MemoryStore

from kvorum.api.access import AccessAuthority
from kvorum.api.declaration import Context, Identity, NoParameters
from kvorum.core import clock
from kvorum.core.errors import Conflict, KvorumError, ParameterError, PermissionDenied
from kvorum.core.features import NODE_RECORD_KEY
from kvorum.guests.model.gate import Kind, Operation, Origin
from kvorum.guests.model.registry import Registry
from kvorum.notifications import Event
from kvorum.replication.copies.keeper import CopyKeeper
from kvorum.replication.jobs.notice import NOTIFY_AT_FAILURES
from kvorum.replication.jobs.requirements import Requirements
from kvorum.replication.jobs.runner import JobLog, Runner
from kvorum.replication.methods import job_list, jobs
from kvorum.replication.methods.job_list import CreateParameters, ReplicationId
from kvorum.replication.methods.jobs import DeleteParameters, UpdateParameters
from kvorum.replication.records import replica
from kvorum.replication.records.config import FILE
from kvorum.replication.transfer.progress import Progress
from kvorum.replication.transfer.source import Sent
from kvorum.storage import Storages
from kvorum.store import Member, Membership

STORAGES = """\
dir: local
	path /nowhere
	content images

dir: here
	path /here
	content images
	nodes n1
"""


@pytest.fixture
async def ctx(tmp_path: Path) -> Context:
    members = tuple(Member(name=f"n{i}", nodeid=i, address="127.0.0.1", online=True) for i in (1, 2))
    store = MemoryStore("n1", Membership(cluster="c", members=members, quorate=True, version=1))
    await store.write("storage.cfg", STORAGES)
    await store.write("nodes/n1/qemu-server/100.conf", "scsi0: local:100/vm-100-disk-0.qcow2,size=1G\n")
    await store.write("nodes/n1/qemu-server/101.conf", "scsi0: here:101/vm-101-disk-0.qcow2,size=1G\n")
    services = services_in(tmp_path, store)
    return Context(store, services, Identity("root@pam"), AccessAuthority(store))


def text(ctx: Context) -> str:
    file = ctx.store.read(FILE)
    return file.text if file else ""


async def test_a_job_is_added_changed_and_removed(ctx: Context) -> None:
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2", schedule="*:*:0/5", rate=10))
    assert text(ctx) == "local: 100-0\n\ttarget n2\n\tsource n1\n\tschedule *:*:0/5\n\trate 10\n\tfreeze 0\n"
    (row,) = await job_list.replication_jobs(ctx, NoParameters())
    assert (row["guest"], row["jobnum"], row["rate"]) == (100, 0, 10)
    digest = str((await job_list.replication_job(ctx, ReplicationId(id="100-0")))["digest"])
    await jobs.update(ctx, UpdateParameters(id="100-0", disable=True, delete="rate", digest=digest))
    assert (
        text(ctx) == "local: 100-0\n\ttarget n2\n\tsource n1\n\tschedule *:*:0/5\n\tfreeze 0\n\tdisable 1\n"
    )
    with pytest.raises(Conflict):
        await jobs.update(ctx, UpdateParameters(id="100-0", comment="late", digest=digest))
    await jobs.update(ctx, UpdateParameters(id="100-0", disable=False))
    assert "disable" not in text(ctx)
    await jobs.delete(ctx, DeleteParameters(id="100-0"))
    assert "remove_job full" in text(ctx)
    await jobs.delete(ctx, DeleteParameters(id="100-0", force=True))
    assert text(ctx) == ""


@pytest.mark.parametrize(
    ("id", "target", "message"),
    [
        ("100-1", "n2", "job '100-0' already replicates VM 100 to 'n2'"),
        ("100-0", "n2", "already exists"),
        ("100-1", "n1", "is on node 'n1'; choose another target"),
        ("100-1", "n7", "the cluster has no node 'n7'"),
        ("999-0", "n2", "VM 999 does not exist"),
        ("101-0", "n2", "'here', which node 'n2' does not have"),
    ],
)
async def test_a_job_that_could_not_run_is_refused(ctx: Context, id: str, target: str, message: str) -> None:
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2"))
    with pytest.raises(KvorumError) as refused:
        await jobs.create(ctx, CreateParameters(id=id, target=target))
    assert message in f"{refused.value} {getattr(refused.value, 'errors', '')}"


async def test_replication_needs_the_right_for_the_guest(ctx: Context) -> None:
    other = Context(ctx.store, ctx.services, Identity("a@pve"), ctx.authority)
    with pytest.raises(PermissionDenied, match=r"/vms/100, VM\.Replicate"):
        await jobs.create(other, CreateParameters(id="100-0", target="n2"))


class Sender:
    """Stands in for the ``Follower`` and its sender. It makes empty restore points."""

    def __init__(self) -> None:
        self.fails = ""
        self.runs = 0
        self.is_waiting, self.sources = False, list
        self.may_end = asyncio.Event()
        self.may_end.set()

    def progress(self, job: str) -> Progress:
        return Progress()

    async def due(self, jobs: object, reachable: object) -> list[str]:
        return []

    async def run(self, job: object, log: JobLog, *, forced: bool, extra: bool) -> Sent:
        self.runs += 1
        log.line(f"sending {self.runs}")
        await self.may_end.wait()
        if self.fails:
            raise KvorumError(self.fails)
        return Sent(time.time(), 1)


class Receiver:
    """Records the removed replicas."""

    def __init__(self) -> None:
        self.removed: list[str] = []
        self.replicas = SimpleNamespace(all=list)

    async def remove(self, job: str, primary_node: str) -> None:
        self.removed.append(job)


async def test_the_runner_follows_jobs_and_guests(ctx: Context) -> None:
    async def forget(vmid: int, tracker: str) -> None:
        forgotten.append(tracker)

    forgotten: list[str] = []
    sender, receiver = Sender(), Receiver()
    events: list[Event] = []

    async def notify(event: Event) -> None:
        events.append(event)

    manager = Mock(store=ctx.store, registry=Registry(ctx.store))
    keeper = CopyKeeper(manager, receiver, Mock(), Mock(), Mock())
    runner = Runner(ctx.store, sender, SimpleNamespace(forget=forget), keeper, notify, lambda: None)
    work = contextlib.AsyncExitStack()
    await work.enter_async_context(runner.running())
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2", schedule="2037-1-1"))
    output: list[str] = []
    await runner.run("100-0", output.append)
    assert any("sending" in line for line in output) and runner.status("100-0")["fail_count"] == 0
    sender.fails = "no route"
    with pytest.raises(KvorumError, match="no route"):
        await runner.run("100-0", output.append)
    assert runner.status("100-0")["error"] == "no route"
    assert not events, "it is tried again first"
    for _ in range(NOTIFY_AT_FAILURES):
        with pytest.raises(KvorumError, match="no route"):
            await runner.run("100-0", output.append)
    [event] = events
    assert (event.type, event.fields["job-id"], event.data["error"]) == ("replication", "100-0", "no route")
    # The guest has come from n2, so the replica goes there now.
    await ctx.store.write("copies/100", '{"primary": "n1"}')
    await ctx.store.write(FILE, "local: 100-0\n\ttarget n1\n\tsource n2\n")
    await runner._reconcile()
    assert text(ctx) == "local: 100-0\n\ttarget n2\n\tsource n1\n"
    await ctx.store.write(FILE, "local: 7777-0\n\ttarget n1\n\tremove_job full\n")
    await runner._reconcile()
    assert text(ctx) == "" and receiver.removed[-1] == "7777-0" and "replication-100-0" in forgotten
    for target in ("n1", "n2"):
        await ctx.store.write(FILE, f"local: 8888-0\n\ttarget {target}\n\tremove_job local\n")
        await runner._reconcile()
        assert text(ctx) == "" and "8888-0" not in receiver.removed
    with pytest.raises(KvorumError, match="does not run on node 'n1'"):
        runner.run_now("100-0")
    await work.aclose()


async def test_the_runner_has_a_timer_only_while_it_has_a_job(ctx: Context) -> None:
    sender = Sender()
    async with Runner(ctx.store, sender, AsyncMock(), AsyncMock(), AsyncMock(), lambda: None).running():
        await elapse(60)
        assert not clock.current()._alarms
        await jobs.create(ctx, CreateParameters(id="100-0", target="n2", schedule="2037-1-1"))
        await elapse(1)
        assert sender.runs == 1
        await ctx.store.write(FILE, "")
        await elapse(60)
        assert not clock.current()._alarms


@pytest.mark.parametrize("disabled", [False, True])
async def test_a_run_that_began_before_a_request_does_not_answer_it(ctx: Context, disabled: bool) -> None:
    """A request for a run must wait for a new run if one is already in progress.

    The earlier run's restore point lacks the guest's later writes, and a migration needs these writes.
    """
    sender = Sender()
    runner = Runner(ctx.store, sender, SimpleNamespace(), AsyncMock(), AsyncMock(), lambda: None)  # type: ignore[arg-type]
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2", schedule="2037-1-1"))
    sender.may_end.clear()
    runner.run_now("100-0")
    output: asyncio.Queue[str] = asyncio.Queue()
    request_task = asyncio.create_task(runner.run("100-0", output.put_nowait))
    assert "waiting for the current run to end" in await output.get()
    assert runner.status("100-0")["next_sync"] <= time.time()
    if disabled:
        await jobs.update(ctx, UpdateParameters(id="100-0", disable=True))
        runner._configure()
    sender.may_end.set()
    if disabled:
        with pytest.raises(KvorumError, match="it is disabled"):
            await request_task
    else:
        await request_task
        lines = [output.get_nowait() for _ in range(output.qsize())]
        assert [line[-1] for line in lines if "sending" in line] == ["1", "2"]
    assert sender.runs == (1 if disabled else 2)


async def test_a_run_ends_as_soon_as_its_target_leaves_the_cluster(ctx: Context) -> None:
    store, sender = ctx.store, Sender()
    runner = Runner(store, sender, SimpleNamespace(), AsyncMock(), AsyncMock(), lambda: None)  # type: ignore[arg-type]
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2", schedule="2037-1-1"))
    sender.may_end.clear()
    members_left = tuple(
        msgspec.structs.replace(member, online=member.name != "n2") for member in store.membership.members
    )

    def on_line(line: str) -> None:
        if "sending" in line:
            store.set_membership(msgspec.structs.replace(store.membership, members=members_left))

    with pytest.raises(KvorumError, match="node 'n2' went offline"):
        await runner.run("100-0", on_line)


async def test_a_failed_job_runs_again_once_its_target_is_back(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    store = ctx.store
    assert isinstance(store, MemoryStore)
    sender = Sender()
    runner = Runner(store, sender, SimpleNamespace(), AsyncMock(), AsyncMock(), lambda: None)  # type: ignore[arg-type]
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2", schedule="2037-1-1"))
    published: dict[str, bytes] = {"n1": b""}
    monkeypatch.setattr(store, "published", lambda key: published if key == NODE_RECORD_KEY else {})

    async def runs() -> int:
        """Lets the runner check its targets, and returns the number of runs so far."""
        runner._retry_returned_targets()
        await asyncio.gather(*runner._runs.values())
        return sender.runs

    sender.fails = "node 'n2' can't be reached"
    with pytest.raises(KvorumError, match="can't be reached"):
        await runner.run("100-0", lambda line: None)
    assert await runs() == 1
    sender.fails, published["n2"] = "", b""
    assert await runs() == 2 and runner.status("100-0")["fail_count"] == 0
    assert await runs() == 2
    sender.fails = "no route"
    with pytest.raises(KvorumError, match="no route"):
        await runner.run("100-0", lambda line: None)
    members = store.membership.members
    for online in (False, True):
        changed = tuple(
            msgspec.structs.replace(member, online=online or member.name != "n2") for member in members
        )
        store.set_membership(msgspec.structs.replace(store.membership, members=changed))
        assert await runs() == (4 if online else 3)


async def test_disks_that_could_not_be_replicated_are_refused_beforehand(ctx: Context) -> None:
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2"))
    requirements = Requirements(ctx.store, ctx.services.get(Storages))
    requirements.check_drives(100, {"scsi1": "local:8", "scsi2": "here:8,replicate=0", "ide2": "none"})
    requirements.check_drives(101, {"scsi1": "here:8"})
    with pytest.raises(ParameterError) as refused:
        requirements.check_drives(100, {"scsi1": "here:8,ssd=1"})
    assert "storage 'here', which node 'n2' does not have" in refused.value.errors["scsi1"]


async def test_a_replicated_guest_is_destroyed_only_together_with_its_jobs(ctx: Context) -> None:
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2"))
    requirements = Requirements(ctx.store, ctx.services.get(Storages))
    with pytest.raises(KvorumError, match="replication job '100-0'; remove the job first"):
        requirements.check(Operation(Kind.DESTROY, 100, Origin.USER, purge=False))
    requirements.check(Operation(Kind.DESTROY, 100, Origin.USER, purge=True))
    await declared_files.purge(ctx.store, 100)
    assert "remove_job full" in text(ctx)
    requirements.check(Operation(Kind.DESTROY, 100, Origin.USER, purge=False))


async def test_the_first_job_replaces_no_file_that_was_written_meanwhile(
    ctx: Context, monkeypatch: pytest.MonkeyPatch
) -> None:
    transact, other = ctx.store.transact, "local: 101-0\n\ttarget n2\n"

    async def racing_write(*arguments: object, **values: object) -> object:
        monkeypatch.setattr(ctx.store, "transact", transact)
        await ctx.store.write(FILE, other)
        return await transact(*arguments, **values)  # type: ignore[arg-type]

    monkeypatch.setattr(ctx.store, "transact", racing_write)
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2"))
    assert text(ctx) == f"{other}\nlocal: 100-0\n\ttarget n2\n\tsource n1\n\tfreeze 0\n"


async def test_the_dirty_bitmaps_of_a_deleted_job_are_removed(ctx: Context) -> None:
    async def forget(vmid: int, tracker: str) -> None:
        forgotten.append((vmid, tracker))

    forgotten: list[tuple[int, str]] = []
    runner = Runner(
        ctx.store, Sender(), SimpleNamespace(forget=forget), AsyncMock(), AsyncMock(), lambda: None
    )  # type: ignore[arg-type]
    await jobs.create(ctx, CreateParameters(id="100-0", target="n2", schedule="2037-1-1"))
    await runner.run("100-0", lambda line: None)
    await jobs.delete(ctx, DeleteParameters(id="100-0"))
    await runner._reconcile()
    runner._configure()
    await ctx.store.write(FILE, "")  # the target has removed the replica
    await runner._reconcile()
    await runner._reconcile()
    assert forgotten == [(100, "replication-100-0")]


def test_a_replica_without_restore_points_frees_no_space() -> None:
    assert replica.space(replica.Replica(job="100-0", vmid=100, guest="g")) == {}
