"""Tests on a driven clock when a failure is a problem, and which check an application gets by itself."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
from driven_clock import elapse
from memory_store import MemoryStore

from kvorum.core import durable
from kvorum.core.reconciler import Signal
from kvorum.guests.checks import automatic, course
from kvorum.guests.checks.course import Result
from kvorum.guests.checks.probes import Probe
from kvorum.guests.checks.watch import GuestChecks
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.container.templates import oci
from kvorum.guests.container.templates.image_record import Record
from kvorum.guests.model import checks
from kvorum.guests.model.checks import Check, Stored
from kvorum.guests.model.container_config import ContainerConfig
from kvorum.guests.model.registry import Registry
from kvorum.guests.model.status import checks as statuses

HEALTH, PORT = Check(command=("healthy",), automatic=True), Check(port=80, automatic=True)
OWN = Check(port=5432)
NOTICED_S = course.PASSING_EVERY_S + course.FAILED_S + 5


class Application:
    """Container 100. The checks in ``passing`` pass."""

    def __init__(self, file: Path) -> None:
        self.store, self.changes = MemoryStore("n1"), Signal()
        self.passing, self.image = set[Check](), Record(values={})
        config = ContainerConfig.parse(100, "entrypoint: /start\n")
        self.guest = Mock(spec=RunningContainer, vmid=100, pid=1, config=config, status="running")
        self.guest.is_incoming = False
        self.gate = Mock(busy=Mock(return_value=None), pause_of=Mock(return_value=""))
        manager = Mock(store=self.store, registry=Registry(self.store), gate=self.gate)
        manager.running = manager.require_running = lambda vmid: self.guest
        manager.changes = manager.publisher.states.watch = self.changes.watch
        self.checks = GuestChecks(manager, lambda vmid: False, file)

    async def reboot(self, *ports: str, health: tuple[str, ...] = ()) -> None:
        self.image = Record(values={}, ports=ports, health_command=health)
        self.guest.pid += 1
        self.changes.notify()
        await elapse(5)

    @property
    def check(self) -> Check | None:
        return stored.check if (stored := checks.read(self.store, 100)) else None

    async def has_problem_after(self, seconds: float) -> bool:
        await elapse(seconds)
        status = statuses.read(self.store, "n1", 100)
        assert bool(await self.checks.problems()) == (status is not None and status.state == "failed")
        return bool(await self.checks.problems())


@pytest.fixture
async def app(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> AsyncIterator[Application]:
    app = Application(tmp_path / "failed")
    await app.store.write("nodes/n1/lxc/100.conf", app.guest.config.document.render())
    run = AsyncMock(side_effect=lambda check: Result("" if check in app.passing else "it fails"))
    monkeypatch.setattr(Probe, "run", run)
    monkeypatch.setattr(automatic, "image_of", AsyncMock(side_effect=lambda manager, guest: app.image))
    # ``elapse`` does not wait for threads, so a write in one would miss the test's minutes.
    monkeypatch.setattr(durable, "in_thread", AsyncMock(side_effect=lambda write, *values: write(*values)))
    async with app.checks.running():
        yield app


@pytest.fixture
async def broken(app: Application) -> Application:
    """Its own check has passed until just now."""
    app.passing = {OWN}
    await app.checks.try_and_set(100, OWN, "root@pam")
    await elapse(1)
    app.passing = set()
    return app


async def test_only_a_failure_of_some_minutes_is_a_problem(broken: Application) -> None:
    assert not await broken.has_problem_after(course.FAILED_S)
    assert await broken.has_problem_after(NOTICED_S - course.FAILED_S)
    broken.passing = {OWN}
    assert not await broken.has_problem_after(course.FAILING_EVERY_S + 1)


async def test_a_guest_that_boots_gets_longer(broken: Application) -> None:
    await broken.reboot()
    assert not await broken.has_problem_after(course.BOOT_S - 10)
    assert await broken.has_problem_after(course.FAILING_EVERY_S + 10)


async def test_a_guest_that_reboots_again_and_again_is_a_problem(broken: Application) -> None:
    found = []
    for _ in range(course.FREE_BOOTS + 3):
        await broken.reboot()
        found.append(await broken.has_problem_after(0.6 * course.BOOT_S))
    assert found == [False] * course.FREE_BOOTS + [True] * 3
    broken.passing = {OWN}
    assert not await broken.has_problem_after(course.FAILING_EVERY_S + 1)
    broken.passing = set()
    await broken.reboot()
    assert not await broken.has_problem_after(course.BOOT_S - 10)


async def test_a_backup_begins_no_problem_and_ends_none(broken: Application) -> None:
    for is_busy, has_problem in ((True, False), (False, True), (True, True)):
        broken.gate.busy.return_value = is_busy
        assert await broken.has_problem_after(2 * NOTICED_S) == has_problem


async def test_frequent_short_operations_hide_no_failure(broken: Application) -> None:
    for _ in range(8):
        for is_busy, seconds in ((True, 30), (False, 90)):
            broken.gate.busy.return_value = is_busy
            await elapse(seconds)
    assert await broken.has_problem_after(0)


async def test_a_guest_that_ha_has_paused_has_no_problem(broken: Application) -> None:
    broken.gate.pause_of.return_value = "paused by HA"
    assert not await broken.has_problem_after(2 * course.BOOT_S)
    broken.gate.pause_of.return_value = ""
    assert await broken.has_problem_after(2 * course.BOOT_S)


async def test_an_application_gets_the_best_check_that_has_passed(app: Application) -> None:
    await app.reboot("443/tcp", "80/tcp", "53/udp", health=HEALTH.command)
    assert not await app.has_problem_after(2 * course.BOOT_S) and app.check is None
    for passing, check in (({PORT}, PORT), ({PORT, HEALTH}, HEALTH), ({PORT}, HEALTH)):
        app.passing = passing
        assert await app.has_problem_after(NOTICED_S) == (check not in passing)
        assert app.check == check


async def test_a_published_port_comes_before_a_declared_one(app: Application) -> None:
    await app.store.write("sdn/forwards.cfg", "forward: tcp-8443\n\tguest 100\n\tto-port 443\n")
    app.passing = {PORT, published := Check(port=443, automatic=True)}
    await app.reboot("80/tcp", "443/tcp")
    assert app.check == published


async def test_an_application_s_check_follows_its_image(app: Application) -> None:
    app.passing = {HEALTH}
    await app.reboot(health=HEALTH.command)
    app.passing = set()
    await app.reboot("80/tcp")
    assert await app.has_problem_after(2 * course.BOOT_S), "an update that breaks the service is noticed"
    app.passing = {PORT}
    assert not await app.has_problem_after(course.FAILING_EVERY_S + 1) and app.check == PORT
    await app.reboot()
    assert app.check is None


@pytest.mark.parametrize("chosen", [OWN, Check()], ids=["own", "none"])
async def test_a_user_s_choice_stays(app: Application, chosen: Check) -> None:
    await checks.change(app.store, 100, lambda now: Stored(chosen), "root@pam")
    app.passing = {PORT, OWN}
    await app.reboot("80/tcp")
    assert app.check == chosen


@pytest.mark.parametrize(
    ("test", "command"),
    [
        (["CMD", "ready", "-q"], ("ready", "-q")),
        (["CMD-SHELL", "a || b"], ("/bin/sh", "-c", "a || b")),
        *((bad, ()) for bad in (["NONE"], ["CMD"], [], "x", [[]], ["CMD", "\0"], ["CMD", "a" * 5000], None)),
    ],
)
def test_an_image_s_health_check_is_read(test: object, command: tuple[str, ...]) -> None:
    assert oci.Process(healthcheck={"Test": test}).health_command == command
