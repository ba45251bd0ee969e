"""Tests a lost connection to D-Bus, with a private dbus-daemon and a fake systemd."""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, suppress
from pathlib import Path

import pytest
from dbus_fast import Message
from dbus_fast.aio import MessageBus

from kvorum.core.systemd import Systemd, SystemdError
from kvorum.node.services import ServiceControl, Verb

pytestmark = pytest.mark.skipif(not shutil.which("dbus-daemon"), reason="no dbus-daemon here")

MANAGER = "org.freedesktop.systemd1.Manager"
JOB = "/org/freedesktop/systemd1/job/1"
CONFIG = """<busconfig>
  <listen>{address}</listen>
  <policy context="default">
    <allow own="*"/><allow send_destination="*"/><allow receive_sender="*"/>
  </policy>
</busconfig>"""


class Bus:
    """A private bus with a fake systemd. ``calls`` lists the methods that the fake systemd received."""

    def __init__(self, folder: Path) -> None:
        self.address = f"unix:path={folder}/bus"
        self.calls: list[str] = []
        self.answers = self.finishes_jobs = True
        self.job_requested = asyncio.Event()
        self._config = folder / "bus.conf"
        self._config.write_text(CONFIG.format(address=self.address))

    async def start(self, *, with_systemd: bool = True) -> None:
        self._daemon = await asyncio.create_subprocess_exec(
            "dbus-daemon", f"--config-file={self._config}", "--print-address", stdout=asyncio.subprocess.PIPE
        )
        assert self._daemon.stdout is not None
        await self._daemon.stdout.readline()
        self._connection = await MessageBus(self.address).connect()
        self._connection.add_message_handler(self._on_message)
        if with_systemd:
            await self.add_systemd()

    async def add_systemd(self) -> None:
        await self._connection.request_name("org.freedesktop.systemd1")

    async def stop(self) -> None:
        self._daemon.kill()
        await self._daemon.communicate()
        with suppress(OSError, EOFError):
            await self._connection.wait_for_disconnect()

    def _on_message(self, message: Message) -> Message | bool:
        if message.interface != MANAGER:
            return False
        self.calls.append(str(message.member))
        if message.member == "Subscribe":
            return Message.new_method_return(message)
        self.job_requested.set()
        if not self.answers:
            return True
        if self.finishes_jobs:
            body = [1, JOB, message.body[0], "done"]
            self._connection.send(Message.new_signal(str(message.path), MANAGER, "JobRemoved", "uoss", body))
        return Message.new_method_return(message, "o", [JOB])


@pytest.fixture
async def bus(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Bus]:
    bus = Bus(tmp_path)
    monkeypatch.setenv("DBUS_SYSTEM_BUS_ADDRESS", bus.address)
    await bus.start()
    yield bus
    await bus.stop()


async def test_calls_after_a_restart_of_the_bus_share_one_new_connection(bus: Bus) -> None:
    async with Systemd() as systemd:
        for _ in range(2):
            await bus.stop()
            await bus.start()
            bus.calls.clear()
            await asyncio.gather(*(systemd.enqueue_restart("a.service") for _ in range(2)))
            assert bus.calls == ["Subscribe", "RestartUnit", "RestartUnit"]


async def test_a_failed_reconnect_does_not_prevent_the_next_one(bus: Bus) -> None:
    async with Systemd() as systemd:
        await bus.stop()
        with pytest.raises(SystemdError):
            await systemd.start("a.service")
        await bus.start(with_systemd=False)
        with pytest.raises(SystemdError):
            await systemd.start("a.service")
        await bus.add_systemd()
        await systemd.start("a.service", timeout=10)
    assert bus.calls == ["Subscribe", "Subscribe", "StartUnit"]


async def test_a_closed_connection_stays_closed(bus: Bus) -> None:
    async with Systemd() as systemd:
        pass
    with pytest.raises(SystemdError, match="not connected"):
        await systemd.start("a.service")


@pytest.mark.parametrize("answers", [False, True], ids=["before the answer", "during the job"])
@pytest.mark.parametrize(("verb", "member"), [("restart", "RestartUnit"), ("reload", "ReloadUnit")])
async def test_an_interrupted_request_fails_at_once_and_is_not_repeated(
    bus: Bus, answers: bool, verb: Verb, member: str
) -> None:
    bus.answers, bus.finishes_jobs = answers, False
    control = ServiceControl()
    async with AsyncExitStack() as stack, asyncio.timeout(10):
        stack.push_async_callback(control.close)
        request = asyncio.create_task(control.act(verb, "cron", print))
        await bus.job_requested.wait()
        while answers and not (await control._connected())._jobs:
            await asyncio.sleep(0)
        await bus.stop()
        with pytest.raises(SystemdError, match=f"{member}: the connection to D-Bus is lost"):
            await request
        await bus.start()
        bus.answers = bus.finishes_jobs = True
        await control.act("start", "cron", print)
    assert bus.calls == ["Subscribe", member, "Subscribe", "StartUnit"]
