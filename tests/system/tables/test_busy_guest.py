"""Runs every operation on disks with the typical guest. It must never hang, and its copies must be right.

A new ``Kind`` that touches a VM's disks needs a ``@story``. The soak runs each story in all its modes, and
with a guest that never pauses.
"""

from __future__ import annotations

import asyncio
import shutil
import threading
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from typing import Any

import node_qemu
import pytest
from backup_server import SECRET, backup_server
from built import add_participant
from depth import SOAK
from guests_world import Lines
from restic_repository import PASSWORD, create_repository
from three_nodes import ThreeNodes, running_cluster, until
from typical_guest import FLAT_OUT, GIB, PACED, Layout, TypicalGuest, qemu_img
from typical_hardware import DISK_OPTIONS

from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.gate.kinds import Disks
from kvorum.guests.operations.point_in_time.points import PointDisk, PointsInTime
from kvorum.guests.operations.point_in_time.running import BACKUP
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import jobs
from kvorum.replication.records.freshness_reader import FreshnessReader

NO_JOB, ASYNC, SYNC = "no-job", "async", "sync"
JOB, OWN = "100-0", "/kvorum/nodes/NODE"
LARGE = Layout(places=256 if SOAK else 128)
FOR_BACKUPS = Layout(GIB) if SOAK else Layout(32 << 20, places=64)
"""A backup has a low priority, so beside other tests it gets little done."""


class Guest(TypicalGuest, Participant):
    """VM 100. As a participant of every gate, it records the kinds that have passed."""

    def __init__(self, cluster: ThreeNodes, mode: str, layout: Layout) -> None:
        super().__init__(cluster, 100, layout, FLAT_OUT if SOAK else PACED)
        self.mode, self.passed = mode, set[Kind]()
        for node in cluster.nodes.values():
            add_participant(node.daemon.services, self)

    async def prepare(self, operation: Operation) -> None:
        self.passed.add(operation.kind)

    async def call(self, verb: str, path: str, **parameters: object) -> Any:
        """Call a method. Returns its answer, or its task's log. A warning counts as a failure.

        ``path`` is relative to the guest unless it begins with a slash. ``NODE`` stands for the guest's node.
        """
        path = path if path[0] == "/" else f"/nodes/NODE/qemu/100/{path}"
        parameters = {name.replace("__", "-"): value for name, value in parameters.items()}
        answer = await self.cluster.call(verb, path.replace("NODE", self.cluster.node_of(100)), parameters)
        if not (isinstance(answer, str) and answer.startswith("UPID:")):
            return answer
        task = await self.cluster.wait(answer)
        assert task.status == "OK", task.log
        return task.log

    async def goes_through(self, verb: str, path: str, **parameters: object) -> range:
        """Run an operation that the guest must survive. Returns the values that ``done`` had meanwhile."""
        await self.protected()
        before = await self.report()
        await self.call(verb, path, **parameters)
        after = await self.works()
        assert after.boot == before.boot, "the guest has rebooted"
        return range(before.done, after.done + 1)

    async def protected(self) -> None:
        """Wait until the guest's job points away from its node, and a synchronous guest is in sync."""
        cluster = self.cluster
        if self.mode != NO_JOB:
            await until(lambda: jobs(cluster.store)[JOB].target != cluster.node_of(100))
            await until(lambda: not failover.pending(cluster.store, 100))
        if self.mode == SYNC:
            replicas = cluster["n3"].service(FreshnessReader)
            await until(lambda: replicas.of(100)[0].session and primary.stored(cluster.store, 100).in_sync)

    async def assert_copy(self, moments: range) -> None:
        """Check that VM 101 works, and has booted from one of these moments. Then remove it."""
        copy = TypicalGuest(self.cluster, 101)
        if not self.cluster.runs_on(101):
            await copy.start()
        assert (await copy.works()).found in moments
        await self.call("POST", "/nodes/NODE/qemu/101/status/stop")
        await self.call("DELETE", "/nodes/NODE/qemu/101")

    async def back_up(self, storage: str, **options: object) -> range:
        return await self.goes_through("POST", "/nodes/NODE/vzdump", vmid=100, storage=storage, **options)

    async def restore(self, storage: str, **options: object) -> None:
        """Restore the newest backup as VM 101."""
        rows = await self.call("GET", f"/nodes/NODE/storage/{storage}/content", content="backup")
        archive = max(rows, key=lambda row: row["ctime"])["volid"]
        await self.call("POST", "/nodes/NODE/qemu", vmid=101, archive=archive, **options)


Steps = Callable[[Guest], Awaitable[None]]


@dataclass(frozen=True)
class Story:
    """Steps that begin and end with a running guest."""

    steps: Steps
    kinds: frozenset[Kind]
    """The kinds that must pass the gate."""
    modes: tuple[str, ...]


STORIES: list[Story] = []


def story(*kinds: Kind, modes: tuple[str, ...], soak: tuple[str, ...] = ()) -> Callable[[Steps], None]:
    return lambda steps: STORIES.append(Story(steps, frozenset(kinds), modes + soak if SOAK else modes))


@story(Kind.READ_DISKS, modes=(SYNC,), soak=(ASYNC,))
async def nodes_come_and_go_beside_a_reader(guest: Guest) -> None:
    """A replication run adds and deletes such a block node during a backup."""
    node, is_done = guest.cluster["n1"], threading.Event()
    monitor = node.service(GuestManager).require_running(100).monitor
    link = {"driver": "raw", "node-name": "link", "file": f"{BACKUP.filter}scsi0"}

    def send_requests(disk: PointDisk) -> None:
        with disk.open() as client:
            while not is_done.is_set():
                client.forget(0, 16 << 20)

    async with node.service(PointsInTime).take(100, "backup", Lines(), origin=Origin.BACKUP) as point:
        reader = asyncio.create_task(asyncio.to_thread(send_requests, point.disks["scsi0"]))
        try:
            for _ in range(200):
                await monitor.execute("blockdev-add", link)
                await monitor.execute("blockdev-del", {"node-name": "link"})
        finally:
            is_done.set()
            await reader


@story(Kind.READ_DISKS, modes=(ASYNC, SYNC))
async def replication(guest: Guest) -> None:
    await guest.work(FLAT_OUT)
    for _ in range(20 if SOAK else 3):
        moments = await guest.goes_through("POST", f"{OWN}/replication/{JOB}/run")
        async with guest.restore_point() as point:
            assert guest.layout.check(point) in moments
    await guest.goes_through("POST", f"{OWN}/replication/{JOB}/verify")
    await guest.cluster["n1"].restart_daemon()


@story(Kind.TRIM, modes=(SYNC,))
async def trim_in_sync(guest: Guest) -> None:
    await guest.goes_through("POST", "agent/fstrim")
    assert (await guest.report()).fstrims


@story(Kind.SNAPSHOT, Kind.ROLLBACK, Kind.DELETE_SNAPSHOT, modes=(ASYNC,), soak=(NO_JOB, SYNC))
async def snapshots(guest: Guest) -> None:
    first = await guest.report()
    moments = await guest.goes_through("POST", "snapshot", snapname="disk")
    assert (await guest.report()).freezes > first.freezes
    await guest.goes_through("POST", "agent/fstrim")
    await guest.goes_through("POST", "snapshot", snapname="memory", vmstate=1)
    await guest.goes_through("POST", "snapshot/memory/rollback")
    await guest.goes_through("DELETE", "snapshot/memory")
    await guest.call("POST", "snapshot/disk/rollback", start=1)
    assert (await guest.works()).found in moments


@story(Kind.ROLLBACK_TO_POINT, modes=(ASYNC,), soak=(SYNC,))
async def rollback_to_a_restore_point(guest: Guest) -> None:
    moments = await guest.goes_through("POST", f"{OWN}/replication/{JOB}/run")
    copies = await guest.call("GET", "/kvorum/copies/100")
    point = next(each for each in copies if each.get("remark") != "in-sync")  # that one is the present
    await guest.call("POST", "status/stop")
    await guest.call("POST", f"{OWN}/replication/{JOB}/rollback", point=point["copy"])
    assert (await guest.start()).found in moments


@story(Kind.BACKUP, Kind.RESTORE, modes=(SYNC,), soak=(NO_JOB, ASYNC))
async def backup_and_live_restore(guest: Guest) -> None:
    moments = await guest.back_up("shared", compress="zstd")
    await guest.restore("shared", live__restore=1)
    await guest.assert_copy(moments)


@story(Kind.BACKUP, modes=(NO_JOB,), soak=(ASYNC, SYNC))
async def backups_that_suspend_and_stop(guest: Guest) -> None:
    moments = await guest.back_up("shared", mode="suspend")
    await guest.restore("shared")
    await guest.assert_copy(moments)
    await guest.call("POST", "/nodes/NODE/vzdump", vmid=100, storage="local", mode="stop")
    at_shutdown = (await guest.works()).found
    assert at_shutdown >= moments[-1]
    await guest.restore("local")
    await guest.assert_copy(range(at_shutdown, at_shutdown + 1))


async def incremental_backups(guest: Guest, storage: str, section: str, password: str) -> None:
    store = guest.cluster.store
    await store.write(f"priv/storage/{storage}.pw", f"{password}\n")
    await store.write("storage.cfg", store.read("storage.cfg").text + section)
    await guest.back_up(storage)
    moments = await guest.back_up(storage)
    await guest.restore(storage)
    await guest.assert_copy(moments)


@story(Kind.BACKUP, modes=(ASYNC,), soak=(NO_JOB, SYNC))
async def backups_on_a_backup_server(guest: Guest) -> None:
    with backup_server(guest.cluster.root) as server:
        await incremental_backups(guest, "pbs", server.section(), SECRET)


@story(Kind.BACKUP, modes=(NO_JOB,), soak=(ASYNC, SYNC))
async def backups_in_restic(guest: Guest) -> None:
    create_repository(path := guest.cluster.root / "vault")
    await incremental_backups(guest, "vault", f"\nrestic: vault\n\trepository {path}\n", PASSWORD)


@story(Kind.MOVE_DISK, Kind.RESIZE, modes=(ASYNC,), soak=(NO_JOB, SYNC))
async def move_and_resize(guest: Guest) -> None:
    await guest.goes_through("POST", "move_disk", disk="scsi0", storage="local", format="raw", delete=1)
    await guest.goes_through("PUT", "resize", disk="scsi0", size="+1G")


@story(Kind.CLONE, Kind.CREATE, Kind.TEMPLATE, Kind.DESTROY, modes=(NO_JOB,), soak=(ASYNC, SYNC))
async def clones(guest: Guest) -> None:
    moments = await guest.goes_through("POST", "clone", newid=102, full=1)
    await guest.call("POST", "/nodes/NODE/qemu/102/template")
    await guest.call("POST", "/nodes/NODE/qemu/102/clone", newid=101)
    await guest.assert_copy(moments)


@story(Kind.CONFIGURE, modes=(SYNC,), soak=(NO_JOB, ASYNC))
async def hot_plug(guest: Guest) -> None:
    await guest.goes_through("PUT", "config", scsi1=f"local:1,{DISK_OPTIONS}")
    assert "scsi1" in guest.cluster.config(100).disks
    await guest.goes_through("PUT", "config", delete="scsi1")
    assert "scsi1" not in guest.cluster.config(100).disks


@story(Kind.IMPORT_DISK, Kind.REASSIGN_DISK, Kind.RESCAN, Kind.CLOUDINIT, modes=(NO_JOB,), soak=(ASYNC, SYNC))
async def other_disks_come_and_go(guest: Guest) -> None:
    await qemu_img("create", image := guest.cluster.root / "import.raw", "1M")
    await guest.goes_through("POST", f"{OWN}/qemu/100/import-disk", source=str(image), storage="local")
    await guest.cluster.create(101)
    await guest.goes_through("POST", "move_disk", disk="unused0", target__vmid=101)
    await guest.goes_through("POST", f"{OWN}/rescan", vmid=100)
    await guest.goes_through("PUT", "config", ide2="local:cloudinit")
    await guest.goes_through("PUT", "cloudinit")


@story(Kind.HIBERNATE, Kind.START, Kind.BREAK_DISK_LOCKS, modes=(ASYNC,), soak=(NO_JOB, SYNC))
async def hibernation_and_stop(guest: Guest) -> None:
    before = await guest.works()
    await guest.call("POST", "status/suspend", todisk=1, statestorage="shared")
    assert (await guest.start()).boot == before.boot
    before = await guest.works()
    await guest.call("POST", "status/stop")
    await guest.call("POST", "status/start", break__locks=1)
    assert (await guest.works()).found >= before.done


@story(Kind.MIGRATE, Kind.CLEAN_UP, modes=(NO_JOB, ASYNC, SYNC))
async def migration_there_and_back(guest: Guest) -> None:
    for target in ("n2", "n1"):
        source = guest.manager
        await guest.goes_through("POST", "migrate", target=target, online=1, with__local__disks=1)
        await until(lambda source=source: not source.running(100) and not source.gate.busy(100))


@story(Kind.MIGRATE, Kind.DEPART, modes=(NO_JOB,))
async def migration_on_shared_storage(guest: Guest) -> None:
    await guest.goes_through("POST", "move_disk", disk="scsi0", storage="shared", delete=1)
    await guest.goes_through("POST", "migrate", target="n2", online=1)


@story(modes=(ASYNC,), soak=(SYNC,))
async def power_cut(guest: Guest) -> None:
    before = await guest.works()
    await guest.cluster["n1"].kill()
    await guest.cluster["n1"].boot()
    assert (await guest.start()).found >= before.done


@story(Kind.TAKE_OVER, modes=(ASYNC, SYNC))
async def failover_and_return(guest: Guest) -> None:
    cluster = guest.cluster
    moments = await guest.goes_through("POST", f"{OWN}/replication/{JOB}/run")
    await until(lambda: cluster["n1"].service(FreshnessReader).of(100)[0].usable)
    await cluster.manage(100)
    await guest.protected()
    before = await guest.works()
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) == "n2")
    assert (await guest.works()).found >= (before.done if guest.mode == SYNC else moments[0])
    await cluster["n1"].boot()


@pytest.fixture
async def guest(
    told: Story, mode: str, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Guest]:
    root = tmp_path_factory.mktemp("c")
    node_qemu.use(monkeypatch, root)
    if SOAK and Kind.BACKUP in told.kinds:
        # A backup pauses for a guest that never does. Beside other tests, a GiB then takes over a minute.
        monkeypatch.setattr("three_nodes.DEADLINE_S", 300.0)
    async with running_cluster(root) as cluster:
        guest = Guest(cluster, mode, FOR_BACKUPS if Kind.BACKUP in told.kinds else LARGE)
        await guest.create(ide2="none,media=cdrom")
        if mode != NO_JOB:
            job = {"id": JOB, "target": "n2", "schedule": "2099-1-1", "mode": mode}
            await cluster.call("POST", "/cluster/replication", job)
        await guest.start()
        if mode == ASYNC:
            await cluster.run_replication(100)
        await guest.protected()
        guest.passed.clear()
        yield guest
    await asyncio.to_thread(shutil.rmtree, root)


def test_every_kind_that_touches_a_vms_disks_has_a_story() -> None:
    of_vms = (kind for kind in Kind if GuestType.VM in kind.rules.types)
    on_disks = {kind for kind in of_vms if kind.rules.disks is not Disks.NOTHING}
    assert on_disks == {kind for each in STORIES if each.modes for kind in each.kinds}


@pytest.mark.parametrize(
    ("told", "mode"),
    [(each, mode) for each in STORIES for mode in each.modes],
    ids=lambda value: value.steps.__name__ if isinstance(value, Story) else value,
)
async def test_a_busy_guest_goes_on_and_its_copies_are_right(told: Story, guest: Guest) -> None:
    await told.steps(guest)
    await until(lambda: told.kinds <= guest.passed)
    await guest.protected()
    await guest.works()
    if guest.mode != NO_JOB:
        await guest.assert_equal_replica()
