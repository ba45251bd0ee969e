"""Tests that QDevice setup and removal are completed or undone, whichever step fails."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path

import pytest
from driven_clock import hurry
from memory_store import MemoryStore
from qnetd_authority import Authority

from kvorum.api.declaration import Peers
from kvorum.cluster.qdevice.certificate import AUTHORITY_FILE, BUNDLE_FILE, Request, Signed
from kvorum.cluster.qdevice.changer import Changer
from kvorum.cluster.qdevice.device import Device
from kvorum.cluster.qdevice.recovery import recover
from kvorum.cluster.qdevice.removal import REMOVE, remove
from kvorum.cluster.qdevice.setup import HOST_KEY_FILE, SETUP, setup
from kvorum.cluster.saga import Journal, SequenceFailed, Unfinished
from kvorum.cluster.service import device_finisher
from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.recovery import Recovery
from kvorum.store import Member, Membership
from kvorum.store.corosync import Configuration, ConfiguredNode
from kvorum.store.corosync.configuration import new_cluster

AUTHORITY = Authority()
REQUEST = Request.make("home")  # shared, because generating a key takes a third of a second
DEVICE = Device("10.0.0.9", "ffsplit", 1)
KNOWN_HOST = "10.0.0.9 SHA256:" + "a" * 43
HERE = (
    Member(name="n1", nodeid=1, address="10.0.0.1", online=True),
    Member(name="n2", nodeid=2, address="10.0.0.2", online=True),
)


class DaemonDied(BaseException):
    """Simulates the death of pvedaemon at the point where it is raised."""


class World(Peers):
    """Simulates two nodes, a QDevice host and Corosync.

    The step named in ``fail_at`` fails. If ``dies`` is set, the daemon dies at that step instead.
    """

    def __init__(self, path: Path) -> None:
        self.store = MemoryStore("n1")
        self.fail_at, self.dies, self.connect_error, self.calls = "", False, "", list[str]()
        self.changer = Changer(self.store, self, Journal(path / "change.json"), self)

    def reached(self, step: str) -> None:
        if self.fail_at == step:
            if self.dies:
                raise DaemonDied
            raise KvorumError(f"{step} failed")

    async def call(
        self,
        node: str,
        verb: str,
        path: str,
        parameters: Mapping[str, object] | None = None,
        *,
        timeout: float = 10.0,
    ) -> object:
        endpoint = path.rpartition("/")[2]
        self.calls.append(f"{node} {endpoint}")
        if node == "n2":
            self.reached(f"{endpoint} {'with' if self.has_device else 'before'} the device")
        return {"installed": True, "way": self.connect_error if node == "n2" else ""}

    async def wait_for_version(self, version: int) -> list[str]:
        self.reached("corosync")
        return []

    async def has_device_vote(self) -> bool:
        self.reached("vote")
        return True

    async def state(self) -> str:
        return "Connecting"

    async def prepare(self) -> None:
        self.reached("prepare")

    async def sign(self, request: Request) -> Signed:
        self.reached("sign")
        return AUTHORITY.sign(request.der)

    @property
    def configuration(self) -> Configuration:
        file = self.store.read("corosync.conf")
        assert file is not None
        return Configuration.read(file.text)

    @property
    def has_device(self) -> bool:
        return self.configuration.device is not None

    @property
    def has_certificates(self) -> bool:
        both = [self.store.read(path) is not None for path in (AUTHORITY_FILE, BUNDLE_FILE)]
        assert len(set(both)) == 1
        return both[0]

    async def set_up(self) -> None:
        await setup(self.changer, self, DEVICE, KNOWN_HOST, True, lambda line: None, REQUEST)


@pytest.fixture
async def world(tmp_path: Path) -> World:
    world = World(tmp_path)
    text = new_cluster("home", ConfiguredNode("n1", 1, 1, {0: "10.0.0.1"}))
    text = text.with_node(ConfiguredNode("n2", 2, 1, {0: "10.0.0.2"}))
    await world.store.write("corosync.conf", text.text)
    world.store.set_membership(Membership("home", HERE, quorate=True, version=1, config_version=1))
    return world


MOMENTS = (
    "prepare",
    "install before the device",
    "sign",
    "check before the device",
    "follow before the device",
    "corosync",
    "follow with the device",
    "vote",
)


async def test_a_setup_adds_the_device(world: World) -> None:
    log: list[str] = []
    await setup(world.changer, world, DEVICE, KNOWN_HOST, True, log.append, REQUEST)
    assert log == list(SETUP.steps)
    assert world.has_device and world.has_certificates
    assert world.configuration.total_votes == 3 and world.configuration.quorum == 2
    host_key = world.store.read(HOST_KEY_FILE)
    assert host_key is not None and host_key.text == f"{KNOWN_HOST}\n"
    assert world.changer.journal.load() is None
    assert "n1 follow" in world.calls and "n2 follow" in world.calls


@pytest.mark.parametrize("step", MOMENTS)
async def test_a_failed_setup_is_fully_undone_and_a_second_try_works(world: World, step: str) -> None:
    world.fail_at = step
    with pytest.raises(SequenceFailed, match=f"{step} failed; (all|not all) changes were reverted"):
        await world.set_up()
    assert not world.has_device and not world.has_certificates
    assert world.changer.journal.load() is None
    world.fail_at = ""
    await world.set_up()
    assert world.has_device and world.has_certificates


@pytest.mark.parametrize("step", MOMENTS)
async def test_a_daemon_that_dies_in_a_setup_undoes_it_when_it_is_back(world: World, step: str) -> None:
    world.fail_at, world.dies = step, True
    with pytest.raises(DaemonDied):
        await world.set_up()
    world.fail_at = ""
    with pytest.raises(
        SequenceFailed, match="interrupted, because pvedaemon ended; all changes were reverted"
    ):
        await recover(world.changer, lambda line: None)
    assert not world.has_device and not world.has_certificates
    await world.set_up()
    assert world.has_device and world.has_certificates


def loses_quorum_at(world: World, step: str, log: list[str]) -> Callable[[str], None]:
    """Returns a log callback that makes the cluster lose quorum when ``step`` is logged.

    Quorum returns when the task logs that it is waiting for quorum.
    """
    membership = world.store.membership

    def on_line(line: str) -> None:
        log.append(line)
        if line == step:
            lost = Membership("home", HERE, False, 1, "no quorum: 1 of 2 votes are here")
            world.store.set_membership(lost)
        if line.startswith("waiting for quorum"):
            asyncio.get_running_loop().call_soon(world.store.set_membership, membership)

    return on_line


async def test_a_setup_that_loses_quorum_waits_for_it_to_be_set_back(world: World) -> None:
    log: list[str] = []
    on_line = loses_quorum_at(world, "start corosync-qdevice on every node", log)
    world.fail_at = "follow with the device"
    with pytest.raises(SequenceFailed, match="follow with the device failed; all changes were reverted"):
        await setup(world.changer, world, DEVICE, KNOWN_HOST, True, on_line, REQUEST)
    assert "waiting for quorum: no quorum: 1 of 2 votes are here" in log
    assert not world.has_device and not world.has_certificates


async def test_setting_up_a_needed_device_again_waits_for_quorum(
    world: World,
) -> None:
    await world.set_up()
    log: list[str] = []
    on_line = loses_quorum_at(world, "import the certificates on every node", log)
    await setup(world.changer, world, Device("10.0.0.10", "ffsplit", 1), "", True, on_line)
    assert "waiting for quorum: no quorum: 1 of 2 votes are here" in log
    device = world.configuration.device
    assert device is not None and device.host == "10.0.0.10"


async def test_a_removal_continues_without_a_node_that_died_during_it(world: World) -> None:
    await world.set_up()
    world.fail_at, log = "follow before the device", list[str]()
    await remove(world.changer, log.append)
    assert "n2: follow before the device failed; the node completes this when it is back" in log
    assert not world.has_device and not world.has_certificates
    assert world.changer.journal.load() is None, "a second try is not held up"


async def test_a_failed_repeated_setup_keeps_the_old_one(world: World) -> None:
    await world.set_up()
    before = [world.store.read(path) for path in (AUTHORITY_FILE, BUNDLE_FILE)]
    old = world.configuration.device
    world.fail_at = "vote"
    with pytest.raises(SequenceFailed):
        await setup(world.changer, world, Device("10.0.0.10", "ffsplit", 1), "", True, lambda line: None)
    assert world.configuration.device == old
    now = [world.store.read(path) for path in (AUTHORITY_FILE, BUNDLE_FILE)]
    assert [file and file.data for file in now] == [file and file.data for file in before]


async def test_a_node_that_does_not_reach_qnetd_is_named_with_the_port(world: World) -> None:
    world.connect_error = "Connection refused"
    with pytest.raises(
        SequenceFailed,
        match=(r"n2 \(Connection refused\) can't reach QNetd at 10.0.0.9, port 5403; open TCP port 5403"),
    ):
        await world.set_up()
    assert not world.has_device


async def test_a_removal_removes_the_device(world: World) -> None:
    await world.set_up()
    log: list[str] = []
    await remove(world.changer, log.append)
    assert log == list(REMOVE.steps)
    assert not world.has_device and not world.has_certificates
    assert world.configuration.total_votes == 2


@pytest.mark.parametrize("step", ["corosync", "follow before the device"])
async def test_a_removal_that_breaks_off_is_finished_when_the_daemon_is_back(world: World, step: str) -> None:
    await world.set_up()
    world.fail_at, world.dies = step, True
    with pytest.raises(DaemonDied):
        await remove(world.changer, lambda line: None)
    world.fail_at = ""
    with pytest.raises(Conflict, match="being set up or removed"):
        await remove(world.changer, lambda line: None)
    await recover(world.changer, lambda line: None)
    assert not world.has_device and not world.has_certificates


async def test_a_removal_that_fails_after_its_commit_is_finished_without_a_new_daemon(world: World) -> None:
    hurry(1000)
    await world.set_up()
    world.fail_at = "corosync"
    loop = Recovery(world.store, [device_finisher(world.changer)])
    task = asyncio.create_task(loop.run())
    with pytest.raises(Unfinished, match="so the node repeats it until it succeeds"):
        await remove(world.changer, lambda line: None)
    world.fail_at = ""
    async with asyncio.timeout(5):
        while world.changer.journal.has_unfinished():
            await asyncio.sleep(0.01)
    assert not world.has_device and not world.has_certificates
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


async def test_a_setup_under_way_is_not_taken_for_a_broken_one(world: World) -> None:
    reached, resume = asyncio.Event(), asyncio.Event()

    async def prepare() -> None:
        reached.set()
        await resume.wait()

    world.prepare = prepare  # type: ignore[method-assign]
    setting_up = asyncio.create_task(world.set_up())
    await asyncio.wait_for(reached.wait(), 5)
    recovering = asyncio.create_task(recover(world.changer, lambda line: None))
    for _ in range(10):
        await asyncio.sleep(0)
    resume.set()
    await asyncio.wait_for(asyncio.gather(setting_up, recovering), 5)
    assert world.has_device and world.has_certificates


async def test_a_removal_that_would_cost_quorum_is_refused_unless_forced(world: World) -> None:
    await world.set_up()
    members = (HERE[0], Member(name="n2", nodeid=2, address="10.0.0.2", online=False))
    world.store.set_membership(Membership("home", members, quorate=True, version=1, config_version=1))
    with pytest.raises(SequenceFailed, match="would have 1 of the 2 votes needed"):
        await remove(world.changer, lambda line: None)
    assert world.has_device and world.has_certificates
    await remove(world.changer, lambda line: None, force=True)
    assert not world.has_device
