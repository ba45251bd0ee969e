"""Tests every kind of operation, from every origin, on a guest in every situation.

The tables come from ``Kind``. A new kind joins the first table by itself, and needs an entry in ``WAYS``.
A container takes the same ways, or those in ``FOR_CONTAINERS``.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from dataclasses import dataclass, replace
from enum import Flag, auto
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import msgspec
import node_qemu
import plain_containers
import pytest
from built import add_participant
from depth import SOAK
from driven_clock import elapse
from plain_containers import cluster, needs_mounts, plain_runner  # noqa: F401
from three_nodes import DEADLINE_S, TaskFailed, ThreeNodes, until

from kvorum.api.declaration import Work
from kvorum.api.tasks import TaskRunner
from kvorum.backup.restore_test import boot, isolation
from kvorum.backup.worker import client
from kvorum.core.errors import Failure, KvorumError
from kvorum.core.guest_types import GuestType
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.lifecycle.vm import runner as vm_runner
from kvorum.guests.lifecycle.vm.usb_watch import UsbWatch
from kvorum.guests.model import snapshot_tree as tree
from kvorum.guests.model.config import GuestConfig
from kvorum.guests.model.gate import Kind, Operation, Origin, Participant
from kvorum.guests.model.registry import config_path
from kvorum.guests.operations.snapshots import quiesce
from kvorum.replication.records import failover, primary
from kvorum.replication.records.config import jobs
from kvorum.store import Rename

# ruff: noqa: F811
USER, BULK, HA, HOST = Origin.USER, Origin.BULK, Origin.HA, Origin.HOST
RECOVERY, REPLICATION, BACKUP = Origin.RECOVERY, Origin.REPLICATION, Origin.BACKUP
Pair = tuple[Kind, Origin]
ALL_PAIRS = [(kind, origin) for kind in Kind for origin in kind.rules.origins]
PAIRS = [(kind, origin) for kind, origin in ALL_PAIRS if GuestType.VM in kind.rules.types]
SIZE = 1 / 1024


class Is(Flag):
    """The situation of a guest."""

    PLAIN = auto()
    UNDER_HA = auto()
    REPLICATED = auto()
    BACKED_UP = auto()


ANYHOW = ~Is(0)
SITUATIONS = list(Is)
CONTAINER_SITUATIONS = [Is.PLAIN]
if SOAK:
    SITUATIONS += [Is.UNDER_HA | Is.REPLICATED, Is.UNDER_HA | Is.BACKED_UP]
    CONTAINER_SITUATIONS = SITUATIONS

TAKEN_BY_HA = {Kind.START, Kind.STOP, Kind.SHUTDOWN, Kind.MIGRATE}
BESIDE_A_BACKUP = {Kind.DESCRIBE_SNAPSHOT, Kind.CLEAN_UP, Kind.UNFREEZE, Kind.REPLUG}
WITH_SKIPLOCK = {Kind.STOP, Kind.SHUTDOWN, Kind.RESET, Kind.SUSPEND, Kind.RESUME, Kind.CONFIGURE}


def expected(kind: Kind, origin: Origin, situation: Is, *, skiplock: bool = False) -> str:
    """Returns "runs", "HA" or "refused". Unless it is named here, a kind runs, except during a backup."""
    if kind is Kind.DESTROY and origin is USER and situation & (Is.UNDER_HA | Is.REPLICATED):
        return "refused"
    if kind is Kind.TEMPLATE and Is.UNDER_HA in situation:
        return "refused"
    by_ha = Is.UNDER_HA in situation and kind in TAKEN_BY_HA and origin in (USER, BULK)
    if Is.BACKED_UP in situation and not (by_ha and kind is Kind.START):
        skips = skiplock and (kind in WITH_SKIPLOCK or (kind, origin) == (Kind.START, BACKUP))
        if not (skips or kind in BESIDE_A_BACKUP or (kind, origin) == (Kind.READ_DISKS, REPLICATION)):
            return "refused"
    return "HA" if by_ha else "runs"


class Guest(Participant):
    """VM 100 in a situation. As a participant of every gate, it records the operations that have passed."""

    def __init__(self, cluster: ThreeNodes, situation: Is) -> None:
        self.cluster, self.situation = cluster, situation
        self.passed: set[Pair] = set()
        self.backup = ""
        """The UPID of the backup that is being held up."""
        self.packing, self.may_pack = asyncio.Event(), asyncio.Event()
        self.may_pack.set()
        self.storage = "shared" if situation & Is.UNDER_HA and not situation & Is.REPLICATED else "local"

    async def prepare(self, operation: Operation) -> None:
        self.passed.add((operation.kind, operation.origin))

    @property
    def node(self) -> str:
        return self.cluster.node_of(100)

    @property
    def other(self) -> str:
        return "n2" if self.node == "n1" else "n1"

    @property
    def manager(self) -> GuestManager:
        return self.cluster[self.node].service(GuestManager)

    @property
    def path(self) -> str:
        return self.cluster.vm(100)

    @property
    def config(self) -> GuestConfig:
        return self.manager.registry.config(100)

    async def create_both(self) -> None:
        drives = {"scsi0": f"{self.storage}:{SIZE},format=qcow2", "ide2": "shared:cloudinit"}
        await self.cluster.create(100, onboot=1, **drives)
        await self.cluster.create(101)

    async def create(self) -> None:
        cluster = self.cluster
        for node in cluster.nodes.values():
            add_participant(node.daemon.services, self)
        await self.create_both()
        if Is.REPLICATED in self.situation:
            await cluster.replicate(100, "n2")
        if Is.UNDER_HA in self.situation:
            await cluster.manage(100, "stopped")

    async def call(self, verb: str, path: str, **parameters: object) -> Any:
        """Call a method, and wait for its task. A warning counts as a failure.

        ``path`` is relative to the guest unless it begins with a slash. ``NODE`` stands for the guest's node.
        """
        path = path.replace("NODE", self.node) if path[:1] == "/" else f"{self.path}/{path}"
        parameters = {name.replace("__", "-"): value for name, value in parameters.items()}
        answer = await self.cluster.call(verb, path.rstrip("/"), parameters)
        if isinstance(answer, str) and answer.startswith("UPID:"):
            await self.wait(answer)
        return answer

    async def wait(self, upid: str) -> None:
        task = await self.cluster.wait(upid)
        if task.status != "OK":
            raise TaskFailed(task.log)

    async def arrange(self, status: str) -> None:
        """Bring the guest into a status. In the situation ``BACKED_UP``, then hold up a backup of it."""
        guest = self.manager.running(100)
        if status != (now := guest.status if guest else "stopped"):
            await self.finish_backup()
            if now == "stopped":
                await self.call("POST", "status/start")
            if status != "running" or now == "paused":
                action = {"stopped": "stop", "paused": "suspend", "running": "resume"}[status]
                await self.call("POST", f"status/{action}")
        if Is.BACKED_UP in self.situation and not self.backup:
            self.packing.clear()
            self.may_pack.clear()
            options = {"vmid": 100, "storage": "shared", "compress": 0}
            self.backup = await self.cluster.call("POST", f"/nodes/{self.node}/vzdump", options)
            await until(self.packing.is_set)

    async def finish_backup(self) -> None:
        """Let the backup go on. It must succeed, whatever was tried meanwhile."""
        self.may_pack.set()
        if self.backup:
            await self.wait(self.backup)
        self.backup = ""

    async def replicate(self) -> None:
        """Wait until the guest's job points away from the guest's node, and run it."""
        await until(lambda: jobs(self.cluster.store)["100-0"].target == self.other)
        await until(lambda: not failover.pending(self.cluster.store, 100))
        await self.cluster.run_replication(100)

    async def newest_backup(self) -> str:
        return max(
            row["volid"]
            for row in await self.call("GET", "/nodes/NODE/storage/shared/content", content="backup")
        )

    def is_idle(self) -> bool:
        nodes = [node for node in self.cluster.nodes.values() if node.is_up]
        return not any(node.service(GuestManager).gate.busy(100) for node in nodes)


class Container(Guest):
    """CT 100 in a situation. Its volumes are really mounted, but it has no processes."""

    @property
    def path(self) -> str:
        return f"/nodes/{self.node}/lxc/100"

    async def create_both(self) -> None:
        await plain_containers.create(self.cluster, 100, "shared", onboot=1, memory=16, entrypoint="/app")
        await self.call("POST", "move_volume", volume="rootfs", storage=self.storage, format="qcow2")
        await self.cluster.store.write("nodes/n1/lxc/101.conf", "unprivileged: 1\n")


@pytest.fixture(params=CONTAINER_SITUATIONS, ids=lambda situation: situation.name)
async def container(
    request: pytest.FixtureRequest, cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Guest]:
    monkeypatch.setattr(isolation, "RESERVE_BYTES", 0)
    async with created(Container(cluster, request.param), monkeypatch) as guest:
        yield guest


@pytest.fixture(params=SITUATIONS, ids=lambda situation: situation.name)
async def guest(
    request: pytest.FixtureRequest, three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Guest]:
    async with created(Guest(three_nodes, request.param), monkeypatch) as guest:
        yield guest


@contextlib.asynccontextmanager
async def created(guest: Guest, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Guest]:
    pack = client.pack

    async def held_up(*arguments: Any) -> Any:
        guest.packing.set()
        await guest.may_pack.wait()
        return await pack(*arguments)

    async def switch_off(running: Any, *_: object) -> bool:
        await running.stop("the guest has shut down")
        return True

    monkeypatch.setattr(client, "pack", held_up)
    # The guest has no operating system that could boot or shut down.
    monkeypatch.setattr(vm_runner, "switch_off", switch_off)
    monkeypatch.setattr(boot, "wait_for_boot", AsyncMock(return_value="it runs"))
    await guest.create()
    yield guest
    guest.may_pack.set()


# What the gate decides


async def decision(manager: GuestManager, operation: Operation) -> str:
    own = Work("own", "", AsyncMock())
    try:
        if manager.gate.submit(operation, own) is not own:
            with pytest.raises(KvorumError):  # nobody can go round HA
                async with manager.gate.hold(operation):
                    pass
            return "HA"
    except KvorumError as error:
        with pytest.raises(KvorumError, match=re.escape(str(error))) as again:
            async with manager.gate.hold(operation):
                pass
        assert again.value.failure is error.failure is not Failure.NOT_HERE, operation
        return "refused"
    async with manager.gate.hold(operation):
        assert manager.gate.busy(operation.vmid) is operation
    return "runs"


async def test_the_gate_decides_alike_for_every_kind_and_origin(guest: Guest) -> None:
    await guest.arrange("stopped")
    for kind, origin in PAIRS:
        for skiplock in (False, True):
            decided = await decision(guest.manager, Operation(kind, 100, origin, skiplock=skiplock))
            assert decided == expected(kind, origin, guest.situation, skiplock=skiplock), (
                kind,
                origin,
                skiplock,
            )
    await guest.finish_backup()
    assert guest.is_idle()


OF_CONTAINERS = {*Kind} - {
    Kind.RESET, Kind.HIBERNATE, Kind.CLOUDINIT, Kind.IMPORT_DISK, Kind.TRIM, Kind.REPLUG, Kind.DEPART,
}  # fmt: skip
PASS_ANY_LOCK = {
    Kind.CREATE, Kind.UNLOCK, Kind.BREAK_DISK_LOCKS, Kind.CLEAN_UP, Kind.UNFREEZE, Kind.DESCRIBE_SNAPSHOT,
    Kind.READ_DISKS, Kind.TAKE_OVER,
}  # fmt: skip


@pytest.mark.parametrize("guest", [Is.PLAIN], indirect=True, ids=["PLAIN"])
async def test_the_gate_admits_only_the_kinds_that_containers_have(guest: Guest) -> None:
    for lock, admitted in (("", OF_CONTAINERS), ("lock: backup\n", PASS_ANY_LOCK)):
        await guest.cluster.store.write(
            "nodes/n1/lxc/200.conf", f"{lock}rootfs: local:200/vm-200-disk-0.raw\n"
        )
        for kind, origin in ALL_PAIRS:
            decided = await decision(guest.manager, Operation(kind, 200, origin))
            assert decided == ("runs" if kind in admitted else "refused"), (lock, kind, origin)


WITHOUT_THE_PRIMARY = {
    *(
        Kind.STOP,
        Kind.SHUTDOWN,
        Kind.REBOOT,
        Kind.RESET,
        Kind.SUSPEND,
        Kind.RESUME,
        Kind.UNFREEZE,
        Kind.REPLUG,
        Kind.DEPART,
    ),
    *(Kind.CONFIGURE, Kind.DESCRIBE_SNAPSHOT, Kind.UNLOCK, Kind.BREAK_DISK_LOCKS, Kind.CLEAN_UP),
    *(Kind.CREATE, Kind.RESTORE, Kind.DESTROY, Kind.TAKE_OVER),
}


@pytest.mark.parametrize("guest", [Is.REPLICATED], indirect=True, ids=["REPLICATED"])
async def test_only_the_declared_kinds_run_on_a_node_without_the_primary(guest: Guest) -> None:
    await guest.cluster.store.transact([Rename(config_path("n1", 100), config_path("n3", 100))])
    for kind, origin in PAIRS:
        refusal = pytest.raises(KvorumError, match="without its present disks")
        with contextlib.nullcontext() if kind in WITHOUT_THE_PRIMARY else refusal:
            async with guest.manager.gate.hold(Operation(kind, 100, origin, skiplock=True, purge=True)):
                pass
    assert primary.node_of(guest.cluster.store, 100) == "n1"


@needs_mounts
@pytest.mark.parametrize("container", [Is.REPLICATED], indirect=True, ids=["REPLICATED"])
async def test_a_container_gets_no_volume_without_its_primary_or_that_its_job_cannot_copy(
    container: Guest,
) -> None:
    place = {"path": str(container.cluster.root / "own"), "nodes": "n1", "content": "rootdir"}
    await container.cluster.call("POST", "/storage", {"type": "dir", "storage": "own", **place})
    with pytest.raises(KvorumError, match="job '100-0' could not copy this disk"):
        await container.call("PUT", "config", mp0="own:0.02,mp=/a")
    await container.call("PUT", "config", mp0="own:0.02,mp=/a,replicate=0")
    with pytest.raises(KvorumError, match="job '100-0' could not copy this disk"):
        await container.call("PUT", "config", mp0="own:100/vm-100-disk-0.raw,mp=/a")
    await container.cluster.store.write("nodes/n3/lxc/103.conf", "")  # makes the folder
    await container.cluster.store.transact([Rename("nodes/n1/lxc/100.conf", "nodes/n3/lxc/100.conf")])
    with pytest.raises(KvorumError, match="without its present disks"):
        await container.call("PUT", "config", mp1="local:0.02,mp=/b")
    await container.call("PUT", "config", mp1="/srv,mp=/b", memory=32)


@pytest.mark.parametrize("guest", [Is.BACKED_UP], indirect=True, ids=["BACKED_UP"])
async def test_a_running_backup_counts_as_an_operation(guest: Guest) -> None:
    await guest.arrange("stopped")
    assert await guest.call("GET", f"{OWN}/leftovers") == []
    with pytest.raises(KvorumError, match=r"VM 100 is busy \(backup\)"):
        await guest.call("POST", f"{OWN}/qemu/100/unlock")
    await guest.finish_backup()


# The real operations


@dataclass(frozen=True)
class Way:
    """A way to run an operation."""

    passes: tuple[Pair, ...]
    """The operation, followed by the operations that are its steps."""
    status: str
    """The status that the guest needs."""
    run: Callable[[Guest], Awaitable[object]]
    only: Is = ANYHOW

    def __str__(self) -> str:
        return f"{self.passes[0][0].name} by {self.passes[0][1].name}"


def api(verb: str, path: str, **parameters: object) -> Callable[[Guest], Awaitable[object]]:
    return lambda guest: guest.call(verb, path, **parameters)


def migration(path: str, **parameters: object) -> Callable[[Guest], Awaitable[object]]:
    async def run(guest: Guest) -> None:
        source, target = guest.cluster[guest.node].service(GuestManager), guest.other
        restarts = isinstance(guest, Container) and path == "migrate"
        how = {"restart": 1} if restarts else {"with__local__disks": 1, **parameters}
        await guest.call("POST", path, target=target, **how)
        assert guest.node == target
        await until(lambda: source.running(100) is None)
        if Is.REPLICATED in guest.situation:
            await guest.replicate()

    return run


async def host_boot(guest: Guest) -> None:
    await guest.wait(guest.cluster[guest.node].service(HostGuests).start_onboot_guests())


async def host_shutdown(guest: Guest) -> None:
    node = guest.cluster[guest.node]
    await guest.wait(node.service(TaskRunner).start(node.service(HostGuests).shutdown_work(), "root@pam"))


async def unfreeze(guest: Guest) -> None:
    running = guest.manager.require_running(100)
    guest.manager.starter.update_record(running, msgspec.structs.replace(running.record, needs_resume=True))
    await asyncio.gather(quiesce._retry_resume(guest.manager, running), elapse(quiesce.RETRY_INTERVAL_S))
    assert running.status == "running"


async def replug(guest: Guest) -> None:
    async with UsbWatch(guest.manager).plugging(guest.manager.require_running(100)) as plugging:
        assert await plugging.devices()


async def import_disk(guest: Guest) -> None:
    image = guest.cluster.root / "import.raw"
    image.write_bytes(bytes(1 << 20))
    path = "/kvorum/nodes/NODE/qemu/100/import-disk"
    await guest.call("POST", path, source=str(image), storage="shared", format="raw")


async def remove_orphan(guest: Guest) -> None:
    await guest.call(
        "POST", "/nodes/NODE/storage/local/content", vmid=999, filename="vm-999-disk-0.raw", size="1M"
    )
    await guest.call("POST", "/kvorum/nodes/NODE/leftovers", orphans=1)


async def restore(guest: Guest) -> None:
    await guest.call("POST", "/nodes/NODE/qemu", vmid=100, force=1, archive=await guest.newest_backup())


async def update_image(guest: Guest) -> None:
    await guest.call(
        "POST", f"{OWN}/lxc/100/update-image", ostemplate=plain_containers.image(guest.cluster, 1)
    )


async def restore_container(guest: Guest) -> None:
    backup = await guest.newest_backup()
    await guest.call("POST", "/nodes/NODE/lxc", vmid=100, force=1, restore=1, ostemplate=backup)


async def try_backup(guest: Guest) -> None:
    await guest.call("POST", "/kvorum/nodes/NODE/restore-test", volume=await guest.newest_backup())


async def try_replica(guest: Guest) -> None:
    await guest.call("POST", f"/kvorum/nodes/{guest.other}/replicas/100-0/boot-test")


async def roll_back_to_point(guest: Guest) -> None:
    await guest.replicate()
    point, *_ = await guest.call("GET", "/kvorum/copies/100")
    await guest.call("POST", "/kvorum/nodes/NODE/replication/100-0/rollback", point=point["copy"])


async def make_template(guest: Guest) -> None:
    for snapshot in tree.snapshots(guest.config).values():
        if snapshot.until:  # from a restore, or from a restore point that the migration has brought
            await guest.call("DELETE", f"snapshot/{snapshot.name}")
    await guest.call("POST", "template")


async def take_over(guest: Guest) -> None:
    await guest.replicate()
    target = guest.other
    await guest.cluster[guest.node].kill()
    if Is.UNDER_HA not in guest.situation:
        await guest.cluster.take_over(target)
    await until(lambda: guest.node == target and not guest.config.lock)


async def fail_over(guest: Guest) -> None:
    await guest.cluster[guest.other].boot()
    add_participant(guest.cluster[guest.other].daemon.services, guest)
    await guest.replicate()
    async with asyncio.timeout(DEADLINE_S):
        while not guest.cluster.ha_state(100):
            with contextlib.suppress(KvorumError):  # HA refuses until the target has announced its replica
                await guest.cluster.manage(100)
            await asyncio.sleep(0.05)
    guest.situation |= Is.UNDER_HA
    await take_over(guest)
    await until(lambda: guest.cluster.runs_on(100))
    await guest.call("DELETE", "/cluster/ha/resources/100")
    guest.situation = Is.REPLICATED


async def trim(guest: Guest) -> None:
    running = guest.manager.require_running(100)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(running, "record", msgspec.structs.replace(running.record, synchronous=True))
        patch.setattr(guest.manager, "agent", lambda vmid: AsyncMock(**{"execute.return_value": {}}))
        await guest.call("POST", "agent/fstrim")
        async with guest.manager.passing_trims(100, REPLICATION):
            pass


def by(origin: Origin, *kinds: Kind) -> tuple[Pair, ...]:
    return tuple((kind, origin) for kind in kinds)


K, CLUSTER, OWN = Kind, "/cluster/bulk-action/guest", "/kvorum/nodes/NODE"
IDLE = ANYHOW & ~Is.BACKED_UP
TEST_VM = (K.START, K.STOP, K.DESTROY)
WAYS = [
    Way(by(USER, K.START), "stopped", api("POST", "status/start")),
    Way(by(USER, K.RESET), "running", api("POST", "status/reset")),
    Way(by(USER, K.REBOOT, K.START), "running", api("POST", "status/reboot")),
    Way(by(USER, K.SUSPEND), "running", api("POST", "status/suspend")),
    Way(by(BULK, K.SUSPEND), "running", api("POST", "/nodes/NODE/suspendall", vms=100)),
    Way(by(USER, K.RESUME), "paused", api("POST", "status/resume")),
    Way(by(BULK, K.RESUME), "paused", api("POST", f"{CLUSTER}/start", vms=100)),
    Way(by(HA, K.RESUME), "paused", lambda guest: guest.manager.resume(100, origin=HA)),
    Way(by(RECOVERY, K.UNFREEZE), "paused", unfreeze),
    Way(by(RECOVERY, K.REPLUG), "running", replug),
    Way(by(USER, K.CONFIGURE), "running", api("PUT", "config", description="notes")),
    Way((*by(USER, K.TRIM), (K.TRIM, REPLICATION)), "running", trim),
    Way(by(USER, K.UNLOCK), "running", api("POST", f"{OWN}/qemu/100/unlock")),
    Way((*by(USER, K.MIGRATE), (K.CLEAN_UP, RECOVERY)), "running", migration("migrate", online=1)),
    Way(by(BULK, K.MIGRATE), "running", migration("/nodes/NODE/migrateall", vms=100)),
    Way(
        (*by(BULK, K.MIGRATE), (K.DEPART, RECOVERY)),
        "running",
        migration(f"{CLUSTER}/migrate", vms=100, online=1),
        Is.UNDER_HA,
    ),
    Way(by(USER, K.MIGRATE), "running", migration("migrate", online=1), Is.UNDER_HA),
    Way(
        by(BACKUP, K.BACKUP, K.SHUTDOWN, K.START, K.READ_DISKS, K.RESUME),
        "running",
        api("POST", "/nodes/NODE/vzdump", vmid=100, storage="shared", mode="stop", compress=0),
        IDLE,
    ),
    Way(by(HOST, K.SHUTDOWN), "running", host_shutdown, IDLE),
    Way(by(USER, K.SHUTDOWN), "running", api("POST", "status/shutdown")),
    Way(by(BULK, K.SHUTDOWN), "running", api("POST", "/nodes/NODE/stopall", vms=100)),
    Way(by(USER, K.HIBERNATE), "running", api("POST", "status/suspend", todisk=1, statestorage="shared")),
    Way(by(BULK, K.HIBERNATE), "running", api("POST", f"{CLUSTER}/suspend", vms=100, to__disk=1)),
    Way(by(USER, K.STOP), "running", api("POST", "status/stop")),
    Way(by(BULK, K.START), "stopped", api("POST", "/nodes/NODE/startall", vms=100)),
    Way(by(HOST, K.START), "stopped", host_boot, ~Is.UNDER_HA),
    Way(
        by(RECOVERY, K.START),
        "stopped",
        lambda guest: guest.manager.start(100, origin=RECOVERY),
        ~Is.UNDER_HA,
    ),
    Way(by(USER, K.BREAK_DISK_LOCKS, K.START), "stopped", api("POST", "status/start", break__locks=1)),
    Way(by(USER, K.CLOUDINIT), "stopped", api("PUT", "cloudinit")),
    Way(by(USER, K.SNAPSHOT), "stopped", api("POST", "snapshot", snapname="one")),
    Way(
        by(USER, K.DESCRIBE_SNAPSHOT), "stopped", api("PUT", "snapshot/one/config", description="notes"), IDLE
    ),
    Way(by(USER, K.ROLLBACK), "stopped", api("POST", "snapshot/one/rollback")),
    Way(by(USER, K.DELETE_SNAPSHOT), "stopped", api("DELETE", "snapshot/one")),
    Way(by(USER, K.CLONE, K.CREATE), "stopped", api("POST", "clone", newid=102, full=1)),
    Way(by(USER, K.IMPORT_DISK), "stopped", import_disk),
    Way(
        by(USER, K.MOVE_DISK),
        "stopped",
        api("POST", "move_disk", disk="unused0", storage="shared", format="qcow2", delete=1),
    ),
    Way(by(USER, K.REASSIGN_DISK), "stopped", api("POST", "move_disk", disk="unused0", target__vmid=101)),
    Way(by(USER, K.FILE_SYSTEMS), "stopped", api("POST", f"{OWN}/lxc/100/fsck")),
    Way(by(USER, K.RESCAN), "stopped", api("POST", f"{OWN}/rescan", vmid=100)),
    Way(by(USER, K.CLEAN_UP), "stopped", remove_orphan),
    Way(
        (*by(USER, K.ROLLBACK_TO_POINT), (K.READ_DISKS, REPLICATION)),
        "stopped",
        roll_back_to_point,
        Is.REPLICATED,
    ),
    Way(by(REPLICATION, K.CREATE, *TEST_VM), "stopped", try_replica, Is.REPLICATED),
    Way(by(BACKUP, K.RESTORE, *TEST_VM), "stopped", try_backup, Is.PLAIN),
    Way(by(USER, K.RESTORE), "stopped", restore),
    Way(by(USER, K.RESIZE), "stopped", api("PUT", "resize", disk="scsi0", size="+1M")),
    Way(by(REPLICATION, K.CLEAN_UP), "stopped", migration("migrate"), Is.REPLICATED),
    Way(by(USER, K.TAKE_OVER), "stopped", take_over, Is.REPLICATED),
    Way(by(RECOVERY, K.TAKE_OVER), "stopped", fail_over, Is.REPLICATED),
    Way(by(USER, K.CHANGE_IMAGE), "stopped", update_image),
    Way(by(USER, K.TEMPLATE), "stopped", make_template),
    Way(by(USER, K.DESTROY), "stopped", api("DELETE", "")),
]
"""The ways run in this order, on one guest."""
FOR_CONTAINERS = {
    (K.UNLOCK, USER): api("POST", f"{OWN}/lxc/100/unlock"),
    (K.MOVE_DISK, USER): api(
        "POST", "move_volume", volume="unused0", storage="shared", format="qcow2", delete=1
    ),
    (K.REASSIGN_DISK, USER): api("POST", "move_volume", volume="unused0", target__vmid=101),
    (K.RESTORE, USER): restore_container,
    (K.RESIZE, USER): api("PUT", "resize", disk="rootfs", size="+1M"),
}
NEVER_ASKED_OF_CONTAINERS = {
    (K.UNFREEZE, RECOVERY), (K.BREAK_DISK_LOCKS, USER), (K.RESUME, BACKUP), (K.RESTORE, BACKUP),
    (K.RESUME, HA), *by(REPLICATION, K.CREATE, *TEST_VM),
}  # fmt: skip
CONTAINER_PAIRS = {pair for pair in ALL_PAIRS if pair[0] in OF_CONTAINERS} - NEVER_ASKED_OF_CONTAINERS
VM_WAYS = [way for way in WAYS if way.passes[0] in PAIRS]
CONTAINER_WAYS = [
    replace(
        way,
        passes=tuple(pair for pair in way.passes if pair in CONTAINER_PAIRS),
        run=FOR_CONTAINERS.get(way.passes[0], way.run),
    )
    for way in WAYS
    if way.passes[0] in CONTAINER_PAIRS or way.run is try_backup
]


def under_ha(pair: Pair) -> Pair:
    return (pair[0], HA) if expected(*pair, Is.UNDER_HA) == "HA" else pair


def test_every_kind_has_a_way_to_run_for_each_of_its_origins() -> None:
    for ways, pairs in ((VM_WAYS, PAIRS), (CONTAINER_WAYS, CONTAINER_PAIRS)):
        covered = {pair for way in ways for pair in way.passes}
        assert covered | {under_ha(pair) for pair in covered} == set(pairs)


async def test_every_operation_runs_or_is_refused_and_leaves_nothing_behind(
    guest: Guest, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    node_qemu.use(monkeypatch, tmp_path)  # an older QEMU can't save memory
    await walk_all(guest, VM_WAYS)


@needs_mounts
async def test_every_operation_on_a_container_does_so_too(container: Guest) -> None:
    await walk_all(container, CONTAINER_WAYS)


async def walk_all(guest: Guest, ways: list[Way]) -> None:
    for way in ways:
        if guest.situation in way.only:
            with noted(str(way)):
                await walk(guest, way)
    await guest.finish_backup()


@contextlib.contextmanager
def noted(text: str) -> Iterator[None]:
    try:
        yield
    except BaseException as error:
        error.add_note(f"during {text}")
        raise


async def walk(guest: Guest, way: Way) -> None:
    cluster, is_managed = guest.cluster, Is.UNDER_HA in guest.situation
    outcome = expected(*way.passes[0], guest.situation)
    if Is.BACKED_UP in guest.situation and outcome == "HA":
        return  # HA waits for the end of the backup
    await guest.arrange(way.status)
    guest.passed.clear()
    if outcome == "refused":
        before = guest.config.settings
        with pytest.raises(KvorumError, match=r"(locked|busy) \(backup\)|managed by HA|has replication job"):
            await way.run(guest)
        assert way.passes[0] not in guest.passed and guest.config.settings == before
        return
    await way.run(guest)
    passes = {under_ha(pair) if is_managed else pair for pair in way.passes}
    is_shared_container = isinstance(guest, Container) and guest.storage == "shared"
    needless = {(K.CLEAN_UP, RECOVERY)} if is_shared_container else set()  # its migration leaves nothing
    await until(lambda: passes - needless <= guest.passed)
    assert not (set(way.passes) - passes) & guest.passed, "HA was bypassed"
    if way.passes[0][0] is Kind.DESTROY:
        assert "100" not in cluster.store.guests()
        return
    if is_managed and (way.passes[0] == (K.SHUTDOWN, HOST) or way.passes[0][0] is K.HIBERNATE):
        await until(lambda: cluster.runs_on(100))  # HA starts the guest again
    if not guest.backup:
        await until(guest.is_idle)
        assert guest.config.lock in (None, "suspended")
    cluster.runs_on(100)  # fails if the guest runs twice
    if isinstance(guest, Container) and not guest.backup:
        up = [name for name, node in cluster.nodes.items() if node.is_up]
        mounted = [name for name in up if plain_containers.mounted(cluster, name, 100)]
        assert mounted == [guest.node] * (guest.manager.running(100) is not None)
    leftovers = await guest.call("GET", f"{OWN}/leftovers")
    assert not [row for row in leftovers if row["kind"] != "last-state"]
