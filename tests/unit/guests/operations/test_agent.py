"""Tests the guest agent's client with agents that answer, refuse, are late, send nonsense or are absent."""

from __future__ import annotations

import asyncio
import base64
import gc
import json
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest
from driven_clock import hurry
from fake_agent import fake_agent, socket_server
from fake_qemu import Qemu
from patient_loop import fast_forward

from kvorum.api.declaration import JsonBoolean
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.vm_config import VmConfig
from kvorum.guests.operations.vm.methods.agent import (
    CommandParameters,
    ReadParameters,
    RunParameters,
    WriteParameters,
    ask,
    file_read,
    file_write,
    run,
)
from kvorum.guests.vm.machine import agent
from kvorum.guests.vm.machine.agent import AgentChannel
from kvorum.guests.vm.machine.power import switch_off


async def test_an_agent_answers(tmp_path: Path) -> None:
    async with fake_agent(tmp_path / "qga", lambda name, _: {"asked": name}) as channel:
        assert await channel.execute("guest-ping") == {"asked": "guest-ping"}


def test_a_command_that_is_cancelled_at_any_moment_leaves_no_socket_open(tmp_path: Path) -> None:
    """The garbage collector warns of an open socket, and the warning fails the test."""

    async def cancel_after(turns: int) -> None:
        async with fake_agent(tmp_path / f"qga{turns}", lambda name, _: name) as channel:
            command = asyncio.create_task(channel.execute("guest-ping"))
            for _ in range(turns):
                await asyncio.sleep(0)
            command.cancel()
            with suppress(asyncio.CancelledError):
                await command

    for turns in range(16):
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            runner.run(cancel_after(turns))
    gc.collect()


async def test_stale_output_of_an_earlier_command_is_skipped(tmp_path: Path) -> None:
    stale = b'{"return": {"late": 1}}\n\xff{"return": 17}\n'
    async with fake_agent(tmp_path / "qga", lambda name, _: name, stale) as channel:
        assert await channel.execute("guest-info") == "guest-info"


async def test_a_refusal_has_the_agents_message(tmp_path: Path) -> None:
    def refuse(name: str, arguments: dict[str, Any]) -> Any:
        raise ValueError("no such file")

    async with fake_agent(tmp_path / "qga", refuse) as channel:
        with pytest.raises(GuestError, match="refused 'guest-file-open': no such file"):
            await channel.execute("guest-file-open")


async def test_a_late_agent_times_out_and_the_next_command_works(tmp_path: Path) -> None:
    may_answer = asyncio.Event()

    async def wait() -> None:
        if not may_answer.is_set():
            may_answer.set()
            await asyncio.sleep(60)

    async with fake_agent(tmp_path / "qga", lambda name, _: name, during=wait) as channel:
        with pytest.raises(GuestError, match=r"did not answer 'guest-fstrim' within 0\.1 s"):
            await channel.execute("guest-fstrim", deadline_s=0.1)
        assert await channel.execute("guest-ping") == "guest-ping"


@pytest.mark.parametrize("command", ["shutdown", "suspend-ram", "suspend-disk", "suspend-hybrid"])
async def test_a_refusal_to_shut_down_or_sleep_is_reported(tmp_path: Path, command: str) -> None:
    """The agent answers a shutdown or suspend command only when it refuses the command."""

    def refuse(name: str, arguments: dict[str, Any]) -> Any:
        raise ValueError("child process has failed")

    qemu = Qemu(VmConfig.parse(100, "agent: 1\n"))
    async with fake_agent(tmp_path / "qga", refuse) as channel:
        params = CommandParameters(node="n1", vmid=100, command=command)
        with pytest.raises(GuestError, match=f"refused 'guest-{command}': child process has failed"):
            await ask(context(channel, qemu), params)


async def test_a_guest_that_sleeps_is_not_waited_for_any_longer(tmp_path: Path) -> None:
    qemu = Qemu(VmConfig.parse(100, "agent: 1\n"))

    async def sleeps() -> None:
        qemu.emit("SUSPEND")
        await asyncio.Event().wait()

    async with fake_agent(tmp_path / "qga", lambda *_: None, during=sleeps) as channel:
        params = CommandParameters(node="n1", vmid=100, command="suspend-ram")
        async with asyncio.timeout(agent.ERROR_WAIT_S / 2):
            assert await ask(context(channel, qemu), params) == {"result": {}}


@pytest.mark.parametrize("answer", ["refused", "late refusal", "none", "taken", "no agent"])
async def test_the_power_button_is_pressed_if_the_agent_does_not_shut_down(
    tmp_path: Path, answer: str
) -> None:
    fast_forward()
    qemu = Qemu(VmConfig.parse(100, "agent: 1\n"))

    async def delay_answer() -> None:
        if answer == "none":
            await asyncio.Event().wait()
        await asyncio.sleep(2 * agent.SYNC_S if answer == "late refusal" else 0)

    def refuse(name: str, arguments: dict[str, Any]) -> Any:
        if answer != "taken":
            raise ValueError("child process has failed to shutdown")

    async with fake_agent(tmp_path / "qga", refuse, during=delay_answer) as channel:
        agent_channel = AgentChannel(tmp_path / "nobody") if answer == "no agent" else channel
        assert await switch_off(qemu, agent_channel, 60.0)  # type: ignore[arg-type]
    assert qemu.commands == ["system_powerdown"]


async def test_the_power_button_is_not_pressed_if_the_agent_shuts_down(tmp_path: Path) -> None:
    qemu = Qemu(VmConfig.parse(100, "agent: 1\n"))

    async def ends(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = json.loads((await reader.readline()).lstrip(b"\xff"))
        writer.write(b"\xff" + json.dumps({"return": request["arguments"]["id"]}).encode() + b"\n")
        assert b"guest-shutdown" in await reader.readline()
        qemu.ended.set()

    async with socket_server(tmp_path / "qga", ends) as channel:
        assert await switch_off(qemu, channel, 60.0)  # type: ignore[arg-type]
    assert qemu.commands == []


@pytest.mark.parametrize("boot_s", [0.5, 7.0, 42.0, 70.0])
async def test_a_guest_that_still_boots_gets_the_power_button_when_it_is_ready(boot_s: float) -> None:
    fast_forward()
    qemu = Qemu(VmConfig.parse(100, ""))
    qemu.obeys_power_button = False
    booted = asyncio.get_running_loop().call_later(boot_s, setattr, qemu, "obeys_power_button", True)
    assert await switch_off(qemu, None, 60.0) == (boot_s < 60)  # type: ignore[arg-type]
    booted.cancel()


async def test_a_freeze_that_fails_is_followed_by_a_thaw(tmp_path: Path) -> None:
    commands = []

    def refuse(name: str, arguments: dict[str, Any]) -> Any:
        commands.append(name)
        if name == "guest-fsfreeze-freeze":
            raise ValueError("failed to freeze /srv")

    async with fake_agent(tmp_path / "qga", refuse) as channel:
        with pytest.raises(GuestError, match="failed to freeze /srv"):
            await ask(context(channel), CommandParameters(node="n1", vmid=100, command="fsfreeze-freeze"))
    assert commands == ["guest-fsfreeze-freeze", "guest-fsfreeze-thaw"]


async def test_a_missing_agent_is_reported(tmp_path: Path) -> None:
    with pytest.raises(GuestError, match="QEMU guest agent is not running"):
        await AgentChannel(tmp_path / "nobody").execute("guest-ping")
    fast_forward()

    async def silent(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()

    async with socket_server(tmp_path / "qga", silent) as channel:
        with pytest.raises(GuestError, match="QEMU guest agent is not running"):
            await channel.execute("guest-ping")


@pytest.mark.parametrize("answer", [b"nonsense\n", b'{"error": "x"}\n', b"[]\n", b""])
async def test_nonsense_from_the_guest_gives_an_error_message(tmp_path: Path, answer: bytes) -> None:
    async def send_nonsense(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = json.loads((await reader.readline()).lstrip(b"\xff"))
        writer.write(b"\xff" + json.dumps({"return": request["arguments"]["id"]}).encode() + b"\n")
        await reader.readline()
        writer.write(answer)

    async with socket_server(tmp_path / "qga", send_nonsense) as channel:
        with pytest.raises(GuestError, match="guest agent"):
            await channel.execute("guest-ping")


class Files:
    """Answers the guest agent's commands for files and programs."""

    def __init__(self) -> None:
        self.files = {"/etc/hostname": b"guest\n" * 400_000}
        self.offset = 0
        self.polls = 0

    def __call__(self, name: str, arguments: dict[str, Any]) -> Any:
        match name:
            case "guest-file-open":
                self.name, self.offset = arguments["path"], 0
                return 1000
            case "guest-file-seek":
                self.offset = arguments["offset"]
                return {}
            case "guest-file-read":
                part = self.files[self.name][self.offset : self.offset + arguments["count"]]
                self.offset += len(part)
                end = self.offset >= len(self.files[self.name])
                return {"count": len(part), "buf-b64": base64.b64encode(part).decode(), "eof": end}
            case "guest-file-write":
                self.files[self.name] = base64.b64decode(arguments["buf-b64"])
                return {}
            case "guest-exec":
                self.ran = [arguments["path"], *arguments["arg"]]
                return {"pid": 7}
            case "guest-exec-status":
                self.polls += 1
                if self.polls < 3:
                    return {"exited": False}
                return {"exited": True, "exitcode": 2, "out-data": base64.b64encode(b"hello").decode()}
            case _:
                return {}


def context(channel: AgentChannel, qemu: Qemu | None = None) -> Any:
    manager = SimpleNamespace(agent=lambda vmid: channel, require_qemu=lambda vmid: qemu, gate=Mock())
    return SimpleNamespace(service=lambda kind: manager if kind is GuestManager else None)


async def test_files_are_read_in_pieces_and_written(tmp_path: Path) -> None:
    guest = Files()
    async with fake_agent(tmp_path / "qga", guest) as channel:
        ctx = context(channel)
        result = await file_read(ctx, ReadParameters(node="n1", vmid=100, file="/etc/hostname"))
        assert result == {"content": "guest\n" * 400_000, "bytes-read": 2_400_000}
        part = await file_read(
            ctx, ReadParameters(node="n1", vmid=100, file="/etc/hostname", count=3, offset=2)
        )
        assert part == {"content": "est", "bytes-read": 3, "truncated": JsonBoolean.TRUE}
        await file_write(ctx, WriteParameters(node="n1", vmid=100, file="/tmp/a", content="text"))
        assert guest.files["/tmp/a"] == b"text"


async def test_a_program_is_waited_for(tmp_path: Path) -> None:
    hurry()
    guest = Files()
    async with fake_agent(tmp_path / "qga", guest) as channel:
        ctx = context(channel)
        ended = await run(ctx, RunParameters(node="n1", vmid=100, command=["ls", "-l"]))
        assert ended == {"exited": True, "exitcode": 2, "out-data": "hello"}
        assert guest.ran == ["ls", "-l"]
        guest.polls = -1_000_000
        timed_out = await run(ctx, RunParameters(node="n1", vmid=100, command=["sleep"], timeout=1))
        assert timed_out == {"pid": 7, "exited": False}


async def test_an_answer_with_too_many_values_is_not_decoded(tmp_path: Path) -> None:
    async with fake_agent(tmp_path / "qga", lambda *_: [{}] * 200_000) as channel:
        with pytest.raises(GuestError, match="more than 250000 values"):
            await channel.execute("guest-info")


async def test_an_agent_that_stops_reading_does_not_keep_its_channel(tmp_path: Path) -> None:
    async def on_connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        number = json.loads((await reader.readline())[1:])["arguments"]["id"]
        writer.write(b'\xff{"return": %d}\n' % number)
        await asyncio.Event().wait()

    async with socket_server(tmp_path / "qga", on_connect) as channel, asyncio.timeout(30):
        with pytest.raises(GuestError, match="did not answer"):
            await channel.execute("guest-exec", {"input-data": "x" * (4 << 20)}, deadline_s=0.1)


async def test_a_file_ends_when_the_agent_sends_no_more_bytes(tmp_path: Path) -> None:
    def claim_a_byte(name: str, arguments: dict[str, Any]) -> Any:
        return {"count": 1, "buf-b64": "", "eof": False} if name == "guest-file-read" else 1

    async with fake_agent(tmp_path / "qga", claim_a_byte) as channel, asyncio.timeout(30):
        ctx = context(channel, Qemu(VmConfig.parse(100, "agent: 1\n")))
        assert (await file_read(ctx, ReadParameters(node="n1", vmid=100, file="/a")))["bytes-read"] == 0
