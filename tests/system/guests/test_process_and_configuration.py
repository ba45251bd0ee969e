"""Tests that a guest's status follows its QEMU process, whatever happens to its configuration.

Every state of the process (none, running, hanging, half migrated) is combined with every state of the
configuration (here, unreadable, missing, on another node). The tests check the status, each command, and a
restart of the daemon.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import signal
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import guests_world
import msgspec
import pytest
from driven_clock import hurry
from guests_world import Node, World
from skips import needs_qemu
from stand_ins import Everything, Lines

from kvorum.api.declaration import Context, Identity
from kvorum.core.errors import KvorumError
from kvorum.guests.lifecycle import stray_qemus
from kvorum.guests.lifecycle.vm.attach import attach_all
from kvorum.guests.model.status import statistics
from kvorum.guests.operations.migration.recovery import recover_source
from kvorum.guests.operations.vm.methods import configuration, migrate, status
from kvorum.guests.qemu import guest as machine
from kvorum.guests.qemu import heartbeat
from kvorum.guests.qemu import process as process_room
from kvorum.guests.qemu.process import Process
from kvorum.guests.vm.machine import starter
from kvorum.store import Delete, MakeDirectory, Membership, Rename

pytestmark = needs_qemu
TEXT = "name: t\nmemory: 32\nvga: none\nserial0: socket\n"
N1_PATH, N2_PATH = "nodes/n1/qemu-server/100.conf", "nodes/n2/qemu-server/100.conf"
METHODS: dict[str, tuple[Any, dict[str, object]]] = {
    "start": (status.start, {}),
    "stop": (status.stop, {}),
    "shutdown": (status.shutdown, {"timeout": 1}),
    "forced shutdown": (status.shutdown, {"timeout": 1, "forceStop": True}),
    "migrate": (migrate.migrate, {"target": "n2", "online": True}),
    "destroy": (configuration.destroy, {}),
}
SILENT = r"QEMU \(pid \d+\) is running but does not answer; run 'qm stop 100' to stop it"
NO_FILE = "'nodes/n1/qemu-server/100.conf' does not exist"
TROUBLE_PATTERNS = {
    "here": "",
    "unreadable": "onbot",
    "missing": "its configuration 'nodes/n1/qemu-server/100.conf' is missing.*'qm stop 100'",
    "elsewhere": "its configuration is on node 'n2'.*'qm stop 100'",
}
"""The warning that is shown beside a running guest's status."""


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[World]:
    monkeypatch.setattr(starter, "ATTACH_DEADLINE_S", 0.3)
    monkeypatch.setattr(machine, "QUIT_DEADLINE_S", 0.3)
    monkeypatch.setattr(process_room, "TERM_DEADLINE_S", 0.3)
    monkeypatch.setattr(heartbeat, "UNRESPONSIVE_AFTER_S", 0.3)
    hurry(300)
    monkeypatch.setattr(stray_qemus, "PROPAGATION_S", 0.2)
    world = World(tmp_path, await guests_world.qemu_facts())
    await world.setup()
    yield world
    await world.close()


async def set_states(world: World, process: str, config: str) -> int:
    """Put the guest's process and configuration on n1 into these states. Returns QEMU's pid, or 0 if none."""
    node = world.nodes["n1"]
    await world.shared.write(N1_PATH, TEXT)
    if process == "half":
        guest = await node.manager.starter.start(node.manager.registry.config(100), incoming=True)
        node.manager.adopt(guest)
    elif process != "none":
        await node.manager.start(100)
    running = node.manager.running(100)
    if process == "hanging":
        assert running is not None
        os.kill(running.process.pid, signal.SIGSTOP)
        async with asyncio.timeout(10):
            while running.responsive.is_set():
                await asyncio.sleep(0.01)
    await set_config_state(world, config)
    return running.process.pid if running else 0


async def set_config_state(world: World, config: str) -> None:
    if config == "unreadable":
        await world.shared.write(N1_PATH, "onbot: 1\n" + TEXT)
    elif config == "missing":
        await world.shared.transact([Delete(N1_PATH)])
    elif config == "elsewhere":
        await world.shared.transact([MakeDirectory("nodes/n2/qemu-server"), Rename(N1_PATH, N2_PATH)])


def context(world: World, node: Node, identity: Identity | None = None) -> Context:
    return Context(node.store, node.services, identity or Identity("root@pam"), Everything())


async def run_command(world: World, name: str, node: str = "n1", **more: object) -> str:
    """Runs a command. Returns its error as text, or an empty text on success."""
    method, values = METHODS[name]
    kind = method.__globals__[method.__annotations__["p"]]
    ctx = context(world, world.nodes[node], more.pop("identity", None))  # type: ignore[arg-type]
    try:
        work = await method(ctx, kind(node=node, vmid=100, **values, **more))
        await work.run(Lines())
    except KvorumError as error:
        return str(error)
    return ""


async def restart(node: Node) -> None:
    """Restarts the daemon, which attaches to the running guests."""
    await node.manager.detach()
    node.rebuild()
    await attach_all(node.manager)
    for guest in node.manager.all_running():
        if guest.responsive.is_set() and not guest.record.incoming:
            await recover_source(node.manager, guest)


async def listed_row(world: World) -> dict[str, Any] | None:
    """Returns the guest's row in n1's list, and checks that it agrees with the guest's status."""
    ctx = context(world, world.nodes["n1"])
    rows = json.loads((await status.index(ctx, status.ListParameters(node="n1"))).json)
    listed = next((row for row in rows if row["vmid"] == 100), None)
    if listed is not None:
        current = await status.current(ctx, status.VmPath(node="n1", vmid=100))
        assert (current["status"], current["qmpstatus"]) == (listed["status"], listed["qmpstatus"])
    return listed


@pytest.mark.parametrize("config", ["here", "unreadable", "missing", "elsewhere"])
async def test_without_a_process_a_guest_is_stopped_where_its_configuration_is(
    world: World, config: str
) -> None:
    await set_states(world, "none", config)
    row = await listed_row(world)
    await restart(world.nodes["n1"])
    assert await listed_row(world) == row
    if config in ("missing", "elsewhere"):
        assert row is None
        for command in METHODS:
            assert NO_FILE in await run_command(world, command), command
        return
    assert row is not None and row["status"] == "stopped"
    assert re.search(TROUBLE_PATTERNS[config], row.get("kvorum-trouble", ""))
    assert await run_command(world, "stop") == ""
    assert "VM 100 not running" in await run_command(world, "shutdown")
    assert await run_command(world, "start") == ""


START_ERRORS = {"running": "^VM 100 already running$", "hanging": SILENT, "half": "^VM 100 already running$"}
SHUTDOWN_ERRORS = {"running": "got timeout", "hanging": SILENT, "half": "VM 100 not running"}


@pytest.mark.parametrize("ending", ["stop", "forced shutdown"])
@pytest.mark.parametrize("config", ["here", "unreadable", "missing", "elsewhere"])
@pytest.mark.parametrize("process", ["running", "hanging"])
async def test_a_guest_runs_while_its_process_lives_and_can_be_ended(
    world: World, process: str, config: str, ending: str
) -> None:
    pid = await set_states(world, process, config)
    for _ in range(2):  # before and after a restart of the daemon
        row = await listed_row(world)
        assert row is not None and (row["status"], row["pid"]) == ("running", pid)
        assert row["qmpstatus"] == ("running" if process == "running" else "does not answer")
        trouble = row.get("kvorum-trouble", "")
        assert re.search(TROUBLE_PATTERNS[config], trouble), trouble
        assert re.search(SILENT, trouble) or process == "running"
        assert re.search(START_ERRORS[process], await run_command(world, "start"))
        if process == "hanging" or config in ("missing", "elsewhere"):  # test_local_migration.py has others
            assert re.search(f"{SILENT}|{NO_FILE}", await run_command(world, "migrate"))
        refused = await run_command(world, "destroy")
        assert ("is running - destroy failed" in refused) or (NO_FILE in refused)
        assert re.search(SHUTDOWN_ERRORS[process], await run_command(world, "shutdown"))
        assert Path(f"/proc/{pid}").exists()
        await restart(world.nodes["n1"])
    assert await run_command(world, ending) == ""
    assert not Path(f"/proc/{pid}").exists()
    assert world.nodes["n1"].manager.running(100) is None


@pytest.mark.parametrize("config", ["here", "unreadable", "missing", "elsewhere"])
async def test_a_half_migrated_guest_never_runs_and_can_be_ended(world: World, config: str) -> None:
    pid = await set_states(world, "half", config)
    row = await listed_row(world)
    if config in ("here", "unreadable"):
        assert row is not None and (row["status"], row["qmpstatus"]) == ("running", "inmigrate")
    else:
        assert row is None, "it is a guest of the node that it comes from"
    assert re.search(START_ERRORS["half"], await run_command(world, "start"))
    assert re.search(SHUTDOWN_ERRORS["half"], await run_command(world, "shutdown"))
    assert Path(f"/proc/{pid}").exists()
    assert await run_command(world, "stop") == ""
    assert not Path(f"/proc/{pid}").exists()


async def test_a_qemu_that_answers_again_is_a_running_guest_again(world: World) -> None:
    pid = await set_states(world, "hanging", "here")
    node = world.nodes["n1"]
    await restart(node)
    assert (await listed_row(world) or {})["qmpstatus"] == "does not answer"
    os.kill(pid, signal.SIGCONT)
    guest = node.manager.require_running(100)
    assert await asyncio.wait_for(guest.wait_until_responsive(), 10)
    assert (await listed_row(world) or {})["qmpstatus"] == "running"
    await guest.pause()
    assert await guest.refresh() == "paused"


async def test_no_second_qemu_starts_while_one_that_the_daemon_does_not_know_lives(world: World) -> None:
    """The check is in the code that starts QEMU, so it applies to every caller."""
    pid = await set_states(world, "hanging", "here")
    node = world.nodes["n1"]
    await node.manager.detach()
    node.rebuild()
    unaware = node.manager
    refused = rf"VM 100 already running: its QEMU \(pid {pid}\) runs on this node"
    for attempt in (unaware.start(100), node.manager.starter.start(unaware.registry.config(100))):
        with pytest.raises(KvorumError, match=refused):
            await attempt
    node.manager = unaware
    await attach_all(unaware)


async def test_a_guest_that_another_node_runs_neither_starts_nor_is_destroyed_here(world: World) -> None:
    await set_states(world, "running", "elsewhere")
    manager = world.nodes["n1"].manager
    publisher = asyncio.create_task(manager.publisher.run())
    message = r"VM 100 runs on node 'n1'.*'qm stop 100'"
    async with asyncio.timeout(5):
        while not stray_qemus.read_strays(world.nodes["n2"].store).get("n1"):
            await asyncio.sleep(0.01)
    for command in ("start", "stop", "destroy"):
        assert re.search(message, await run_command(world, command, "n2")), command
    assert await run_command(world, "stop") == ""
    async with asyncio.timeout(5):
        while stray_qemus.read_strays(world.nodes["n2"].store).get("n1"):
            await asyncio.sleep(0.01)
    assert await run_command(world, "start", "n2") == ""
    publisher.cancel()
    with contextlib.suppress(asyncio.CancelledError):
        await publisher


async def test_a_start_waits_for_the_report_that_the_guest_ended_on_another_node(world: World) -> None:
    await world.shared.write(N2_PATH, TEXT)
    record = statistics.GuestRecord(vmid=100, name="t", status="running")
    store = world.nodes["n1"].store
    await store.publish(statistics.KEY, msgspec.msgpack.encode([record]))
    start_task = asyncio.create_task(run_command(world, "start", "n2"))
    await asyncio.sleep(0.05)
    await store.publish(statistics.KEY, msgspec.msgpack.encode([]))
    assert await start_task == ""


async def test_a_configuration_that_is_moved_while_the_guest_starts_keeps_it_from_running(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    node = world.nodes["n1"]
    await world.shared.write(N1_PATH, TEXT)
    begin = node.manager.starter.start

    async def moved_meanwhile(*arguments: Any, **options: Any) -> Any:
        guest = await begin(*arguments, **options)
        await set_config_state(world, "elsewhere")
        return guest

    monkeypatch.setattr(node.manager.starter, "start", moved_meanwhile)
    assert "was moved or removed while it was being started" in await run_command(world, "start")
    assert node.manager.running(100) is None


async def test_a_process_that_no_signal_ends_is_reported(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    await set_states(world, "hanging", "here")
    with monkeypatch.context() as patch:
        patch.setattr(Process, "signal", lambda self, number: None)  # as in an uninterruptible sleep
        patch.setattr(machine, "KILL_DEADLINE_S", 0.1)
        assert re.search(
            r"VM 100: QEMU \(pid \d+\) did not end after SIGKILL", await run_command(world, "stop")
        )
    assert (await listed_row(world) or {})["status"] == "running"
    assert await run_command(world, "stop") == ""


@pytest.mark.parametrize("command", ["stop", "forced shutdown"])
async def test_without_quorum_local_root_can_stop_a_guest_with_an_explicit_option(
    world: World, command: str
) -> None:
    pid = await set_states(world, "running", "here")
    membership = Membership(cluster="c", members=(), quorate=False, version=2, reason="1 of 3")
    world.shared.set_membership(membership)
    version = world.shared.version
    verb = command.rpartition(" ")[2]
    assert f"'qm {verb} 100 --without-quorum 1'" in await run_command(world, command)
    for identity in (
        Identity("root@pam", address="192.0.2.1"), Identity("root@pam", token="t", address="local"),
        Identity("joe@pve", address="local"), Identity("n2@node", node="n2", address="local"),
    ):  # fmt: skip
        refused = await run_command(world, command, without_quorum=True, identity=identity)
        assert "only root on node 'n1' can" in refused, identity
    assert Path(f"/proc/{pid}").exists()
    local = Identity("root@pam", address="local")
    assert await run_command(world, command, without_quorum=True, identity=local) == ""
    assert not Path(f"/proc/{pid}").exists()
    assert world.shared.version == version, "nothing is written"
