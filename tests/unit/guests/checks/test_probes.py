"""Tests that a command which hangs or floods is one sentence, and leaves nothing that piles up."""

from __future__ import annotations

import base64
import os
import socket
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import psutil
import pytest
from driven_clock import hurry
from fake_agent import fake_agent

from kvorum.core.reconciler import until
from kvorum.guests.checks import probes
from kvorum.guests.checks.course import Result
from kvorum.guests.checks.probes import Probe
from kvorum.guests.container.running import RunningContainer
from kvorum.guests.model.checks import Check
from kvorum.guests.model.container_config import ContainerConfig


def container_probe() -> Probe:
    """This process stands for the container's first one."""
    guest = Mock(spec=RunningContainer, pid=os.getpid())
    return Probe(Mock(require_running=lambda vmid: guest), 100)


async def in_container(patch: pytest.MonkeyPatch, script: str) -> Result:
    patch.setattr(probes, "_attaching", lambda config, check: check.command)
    return await container_probe().run(Check(command=("sh", "-c", script)))


@pytest.mark.parametrize(
    ("script", "failure", "output"),
    [
        ("echo fine", "", "fine"),
        ("head -c 1000000 /dev/zero | tr '\\0' a", "", "a" * probes.KEPT_BYTES),
        (r"printf 'a\n\033[2J\377' >&2; exit 2", "the command ended with status 2", "a <U+001B>[2J\ufffd"),
        ("kill -9 $$", "the command was killed", ""),
        ("yes", "the command wrote more than 4 MiB", " ".join("y" * (probes.KEPT_BYTES // 2))),
    ],
    ids=["passes", "prints a page", "fails", "is killed", "floods"],
)
async def test_a_command_s_end_decides(
    monkeypatch: pytest.MonkeyPatch, script: str, failure: str, output: str
) -> None:
    assert await in_container(monkeypatch, script) == Result(failure, output)


@pytest.mark.parametrize(("rest", "failure"), [("wait", "the command did not end within 2 s"), ("", "")])
async def test_a_command_s_children_end_with_it(
    monkeypatch: pytest.MonkeyPatch, rest: str, failure: str
) -> None:
    monkeypatch.setattr(probes, "DEADLINE_S", 2.0)
    result = await in_container(monkeypatch, f"sleep 600 & echo $!; {rest}")
    assert result.failure == failure

    def has_ended() -> bool:
        try:
            return psutil.Process(int(result.output)).status() == psutil.STATUS_ZOMBIE
        except psutil.NoSuchProcess:
            return True

    await until(has_ended, every_s=0.05, within_s=60)


async def test_a_container_s_port_counts_while_it_listens() -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        check = Check(port=server.getsockname()[1])
        assert await container_probe().run(check) == Result()
    assert await container_probe().run(check) == Result(f"nothing listens on port {check.port}")


def test_an_image_s_command_runs_as_the_image_s_program_does() -> None:
    config = ContainerConfig.parse(100, "lxc.init.uid: 999\nlxc.init.gid: 998\nlxc.init.cwd: /my app\n")
    words = probes._attaching(config, Check(command=("ready",), automatic=True))
    assert " ".join(words).endswith('--uid 999 --gid 998 -- /bin/sh -c cd "$0" && exec "$@" /my app ready')
    assert "--uid" not in probes._attaching(config, Check(command=("ready",)))


async def test_commands_that_hang_in_a_vm_do_not_pile_up(tmp_path: Path) -> None:
    started, state = list[str](), {"exited": False}

    def answer(name: str, arguments: dict[str, Any]) -> object:
        if name != "guest-exec":
            return state
        if arguments["path"] == "/bin/sh":
            raise ValueError("Windows has no such program")
        started.append(arguments["path"])
        return {"pid": len(started)}

    hurry()
    async with fake_agent(tmp_path / "qga", answer) as channel:
        probe, check = Probe(Mock(agent=lambda vmid: channel), 100), Check(command=("ready",))
        failures = [(await probe.run(check)).failure for _ in range(probes.MAX_UNFINISHED + 2)]
        assert failures[0] == "the command did not end within 20 s" and "still hang" in failures[-1]
        assert len(started) == probes.MAX_UNFINISHED
        state |= {"exited": True, "exitcode": 0}
        assert await probe.run(check) == Result()


@pytest.mark.parametrize(
    "status",
    [
        [],
        {"exited": "yes"},
        {"exited": True, "exitcode": 0, "out-data": "é"},
        {"exited": True, "signal": 9},
        {"exited": True, "exitcode": 0, "out-data": base64.b64encode(bytes(5 << 20)).decode()},
    ],
    ids=["list", "type", "base64", "signal", "flood"],
)
async def test_an_agent_s_nonsense_is_a_failure(tmp_path: Path, status: object) -> None:
    def answer(name: str, arguments: object) -> object:
        return {"pid": 1} if name == "guest-exec" else status

    async with fake_agent(tmp_path / "qga", answer) as channel:
        result = await Probe(Mock(agent=lambda vmid: channel), 100).run(Check(command=("ready",)))
    assert result.failure and result.output.isprintable() and len(result.output) <= probes.KEPT_BYTES


@pytest.mark.parametrize("text", ["127.0.0.2", "::1", "::ffff:127.0.0.1", "fe80::1", "::", "224.0.0.1", "db"])
def test_a_guest_cannot_name_an_address_that_means_the_node(text: str) -> None:
    assert not probes.is_guest_address(text) and probes.is_guest_address("192.0.2.7")
