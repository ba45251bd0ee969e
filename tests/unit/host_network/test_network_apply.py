"""Tests that a new network configuration is kept if the node stays reachable, and rolled back if not."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from pathlib import Path

import pytest
from driven_clock import hurry
from stand_ins import Lines

from kvorum.core.errors import Conflict, KvorumError
from kvorum.core.host_files import HostFiles
from kvorum.host_network import apply as network_apply
from kvorum.host_network import host as network_host
from kvorum.host_network import rollback as network_rollback
from kvorum.host_network.apply import NetworkChange
from kvorum.host_network.host import NetworkHost
from kvorum.host_network.rollback import Reachability
from kvorum.host_network.steps import Running, Start
from kvorum.host_network.tools import Tools

OLD, NEW = "# old\n", "# new\n"
RELOAD = [Start(("ifreload", "-a"), ("vmbr0",))]


class Dead(BaseException):
    """Simulates the daemon's death at the point where it is raised, so that no later step runs."""


class World(NetworkHost):
    """A node with a simulated ifupdown2.

    ``reachability`` gets the text of the loaded configuration, and returns which hosts answer.
    """

    def __init__(self, etc: Path) -> None:
        self.files = HostFiles(etc)
        self.files.write("network/interfaces", OLD)
        self.files.write("network/interfaces.new", NEW)
        self.loaded: list[str] = []
        self.fails_on: set[str] = set()
        self.reachability: Callable[[str], Reachability] = lambda loaded: Reachability()
        self.installed = Tools("ifupdown2")
        self.attempt = etc / "attempt.json"
        self.change = NetworkChange(self.files, self, self.probe, self.attempt)

    def tools(self) -> Tools:
        return self.installed

    async def running(self) -> Running:
        return Running()

    async def probe(self) -> Reachability:
        return self.reachability(self.loaded[-1] if self.loaded else OLD)

    async def run(self, steps: object, log: object, *, keep_going: bool = False) -> None:
        text = self.files.read("network/interfaces")
        self.loaded.append(text)
        if text in self.fails_on:
            raise KvorumError("ifreload ended with status 1")

    def network_files(self) -> dict[str, str]:
        folder = self.files.etc / "network"
        return {path.name: path.read_text() for path in folder.iterdir() if not path.name.startswith(".")}


ROLLED_BACK = {"interfaces": OLD, "interfaces.new": NEW}
KEPT = {"interfaces": NEW}


@pytest.fixture
async def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    world = World(tmp_path)
    hurry(100)
    monkeypatch.setattr(network_rollback, "SETTLE_S", 0.05)
    return world


async def test_a_node_that_stays_reachable_keeps_the_new_file(world: World) -> None:
    log = Lines()
    world.reachability = lambda loaded: Reachability(frozenset({"n2"}), quorate=True)
    await world.change.apply(NEW, log, remote=False, confirm_s=0.2)
    assert (world.network_files(), world.loaded) == (KEPT, [NEW])
    assert log.lines == ["the node is reachable: n2 answer"]


async def test_a_node_that_is_cut_off_has_the_old_configuration_again_by_itself(world: World) -> None:
    log = Lines()
    world.reachability = lambda loaded: Reachability(frozenset({"n2"} if loaded == OLD else ()))
    with pytest.raises(
        KvorumError, match="no answer from n2; the old configuration was restored, and the change"
    ):
        await world.change.apply(NEW, log, remote=False, confirm_s=0.2)
    assert (world.network_files(), world.loaded) == (ROLLED_BACK, [NEW, OLD])


async def test_a_remote_caller_that_does_not_confirm_gets_the_old_configuration(world: World) -> None:
    with pytest.raises(KvorumError, match="no request from the client"):
        await world.change.apply(NEW, Lines(), remote=True, confirm_s=0.2)
    assert (world.network_files(), world.loaded) == (ROLLED_BACK, [NEW, OLD])
    assert not world.change.record_confirmation(), "nobody waits any more"


async def test_a_call_before_the_new_configuration_does_not_confirm_it(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def early(steps: object, log: object, *, keep_going: bool = False) -> None:
        assert not world.change.record_confirmation()
        await World.run(world, steps, log)

    monkeypatch.setattr(world, "run", early)
    with pytest.raises(KvorumError, match="no request from the client"):
        await world.change.apply(NEW, Lines(), remote=True, confirm_s=0.2)


async def test_a_call_from_the_requester_keeps_the_new_file(world: World) -> None:
    task = asyncio.create_task(world.change.apply(NEW, Lines(), remote=True, confirm_s=0.2))
    async with asyncio.timeout(5):
        while not world.change.record_confirmation():
            await asyncio.sleep(0)
    with pytest.raises(Conflict, match="is being applied"):
        await world.change.apply(NEW, Lines(), remote=False, confirm_s=0.2)
    await task
    assert world.network_files() == KEPT


async def test_a_reload_that_fails_loads_the_old_file_again_and_keeps_the_change(world: World) -> None:
    world.fails_on = {NEW}
    with pytest.raises(KvorumError, match="ifreload ended with status 1; the old configuration was restored"):
        await world.change.apply(NEW, Lines(), remote=False, confirm_s=0.2)
    assert (world.network_files(), world.loaded) == (ROLLED_BACK, [NEW, OLD])


@pytest.mark.parametrize("at_start", [False, True])
async def test_a_repair_by_hand_after_a_failed_rollback_survives_the_next_start(
    world: World, at_start: bool
) -> None:
    world.fails_on = {NEW, OLD}
    if at_start:
        world.files.write("network/interfaces.before", OLD)
        world.files.write("network/interfaces", NEW)
    work = world.change.recover() if at_start else world.change.apply(NEW, Lines(), remote=False)
    with pytest.raises(KvorumError, match=r"could not be loaded: .*or reboot the node"):
        await work
    assert world.network_files() == ROLLED_BACK
    world.files.write("network/interfaces", "# repaired\n")
    await world.change.recover()
    assert world.files.read("network/interfaces") == "# repaired\n"


async def test_a_new_file_that_can_not_be_written_leaves_no_backup(world: World) -> None:
    file = world.files.etc / "network/interfaces"
    file.symlink_to(file.rename(world.files.etc / "elsewhere"))
    with pytest.raises(KvorumError, match="is a link"):
        await world.change.apply(NEW, Lines(), remote=False)
    assert world.network_files() == ROLLED_BACK


async def test_an_old_file_that_can_not_be_written_stays_in_the_backup(world: World) -> None:
    def cut_off(loaded: str) -> Reachability:
        if loaded == NEW:
            file = world.files.etc / "network/interfaces"
            file.symlink_to(file.rename(world.files.etc / "elsewhere"))
        return Reachability(gateway=loaded == OLD)

    world.reachability = cut_off
    with pytest.raises(KvorumError, match=r"could not be restored: .*/etc/network/interfaces\.before"):
        await world.change.apply(NEW, Lines(), remote=False, confirm_s=0)
    assert world.network_files()["interfaces.before"] == OLD


async def test_a_stopped_task_brings_the_old_configuration_back(world: World) -> None:
    task = asyncio.create_task(world.change.apply(NEW, Lines(), remote=True, confirm_s=0.2))
    async with asyncio.timeout(5):
        while not world.loaded:
            await asyncio.sleep(0)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task
    assert (world.network_files(), world.loaded) == (ROLLED_BACK, [NEW, OLD])


async def test_edits_during_an_apply_stay_pending(world: World) -> None:
    async def edit() -> Reachability:
        world.files.write("network/interfaces.new", "# newer\n")
        return Reachability()

    world.change = NetworkChange(world.files, world, edit, world.attempt)
    await world.change.apply(NEW, Lines(), remote=False, confirm_s=0.2)
    assert world.network_files() == {"interfaces": NEW, "interfaces.new": "# newer\n"}


@pytest.mark.parametrize("reachable", [True, False])
async def test_a_daemon_that_dies_at_any_step_leaves_the_old_or_the_new_wholly(
    world: World, reachable: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The daemon dies at each file change and each command in turn.

    After its restart, the node must have either the old or the new network configuration.
    """
    outcomes = []
    for step in range(40):
        world.files.remove("network/interfaces.before")
        world.files.write("network/interfaces", OLD)
        world.files.write("network/interfaces.new", NEW)
        world.loaded.clear()
        world.reachability = lambda loaded: Reachability(gateway=loaded == OLD or reachable)
        steps_left = step

        def effect() -> None:
            nonlocal steps_left
            steps_left -= 1
            if steps_left < 0:
                raise Dead

        dying_files = HostFiles(world.files.etc)
        write, remove = dying_files.write, dying_files.remove
        monkeypatch.setattr(dying_files, "write", lambda *a, w=write: (effect(), w(*a)))
        monkeypatch.setattr(dying_files, "remove", lambda *a, r=remove: (effect(), r(*a)))

        async def run(steps: object, log: object, *, keep_going: bool = False) -> None:
            effect()
            await World.run(world, steps, log)

        monkeypatch.setattr(world, "run", run)
        try:
            await NetworkChange(dying_files, world, world.probe, world.attempt).apply(
                NEW, Lines(), remote=False, confirm_s=0.2
            )
        except (Dead, KvorumError):
            pass
        died = steps_left < 0
        monkeypatch.setattr(world, "run", World.run.__get__(world))
        await NetworkChange(world.files, world, world.probe, world.attempt).recover()
        assert world.network_files() in (ROLLED_BACK, KEPT), f"died at step {step}"
        inside = world.loaded[-1] if world.loaded else OLD
        assert world.files.read("network/interfaces") == inside, "what is loaded is what the file says"
        outcomes.append(world.network_files())
        if not died:
            assert outcomes[-1] == (KEPT if reachable else ROLLED_BACK)
            assert len(outcomes) > 4, "it died at each of several steps"
            return
    raise AssertionError("it never came to its end")


async def test_a_rollback_that_does_not_bring_the_connection_back_says_so(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(network_apply, "RESTORED_S", 0)
    world.reachability = lambda _: Reachability(gateway=not world.loaded)
    with pytest.raises(KvorumError, match="restored and loaded, but the node was not reachable again"):
        await world.change.apply(NEW, Lines(), remote=False, confirm_s=0)


async def test_a_bridge_that_gets_another_address_is_rolled_back(world: World) -> None:
    world.reachability = lambda loaded: Reachability(
        addresses=frozenset({f"10.0.2.{15 + (loaded == NEW)}/24"})
    )
    with pytest.raises(KvorumError, match=r"lacks its address 10\.0\.2\.15/24; the old configuration was"):
        await world.change.apply(NEW, Lines(), remote=False, confirm_s=0, same_addresses=True)


@pytest.mark.parametrize(
    ("program", "stanza", "remedy"),
    [
        ("ifupdown", "inet manual\n bridge-ports eno1", "apt install bridge-utils"),
        ("ifupdown", "inet manual\n bond-slaves eno1", "apt install ifenslave"),
        ("ifupdown2", "inet dhcp", "apt install isc-dhcp-client"),
        ("ifupdown", "inet manual\n bridge-vids 2-9", "apt install ifupdown2"),
    ],
)
async def test_a_file_that_the_installed_programs_can_not_bring_up_is_refused(
    world: World, program: str, stanza: str, remedy: str
) -> None:
    world.installed = Tools(program, frozenset({"dhcpcd"}))
    with pytest.raises(KvorumError, match=remedy):
        await world.change.apply(f"auto x0\niface x0 {stanza}\n", Lines(), remote=False)
    assert (world.network_files(), world.loaded) == (ROLLED_BACK, [])


async def test_a_network_that_something_else_manages_is_left_alone(
    world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.installed = Tools("")
    with pytest.raises(KvorumError, match="another program manages its network"):
        await world.change.apply(NEW, Lines(), remote=False, confirm_s=0.2)
    assert world.network_files() == ROLLED_BACK


@pytest.fixture
async def ifreload(tmp_path: Path) -> Callable[[str], NetworkHost]:
    """Returns a function that creates a fake ifreload from shell lines."""
    hurry(100)

    def make(lines: str) -> NetworkHost:
        command = tmp_path / "sbin/ifreload"
        command.parent.mkdir()
        command.write_text(f"#!/bin/sh\nPATH=/bin\n{lines}\n")
        command.chmod(0o755)
        return NetworkHost(tmp_path)

    return make


async def test_an_interface_that_ifreload_could_not_set_up_is_named(
    ifreload: Callable[[str], NetworkHost],
) -> None:
    log = Lines()
    host = ifreload("echo error: vmbr0: no such port; exit 1")
    with pytest.raises(KvorumError, match="ifreload could not set up 'vmbr0': no such port"):
        await host.run(RELOAD, log)
    assert log.lines[1:] == ["error: vmbr0: no such port"]


async def test_an_interface_that_the_rollback_could_not_set_up_is_named(
    ifreload: Callable[[str], NetworkHost], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = ifreload("echo error: vmbr0: no such port; exit 1")
    world = World(tmp_path / "etc")
    world.files.write("network/interfaces.before", "iface vmbr0 inet manual\n")
    with pytest.raises(KvorumError, match="could not be loaded: ifreload could not set up 'vmbr0'"):
        await NetworkChange(world.files, host, world.probe, world.attempt).recover()


async def test_ifreloads_messages_about_the_whole_node_are_warnings(
    ifreload: Callable[[str], NetworkHost],
) -> None:
    log = Lines()
    host = ifreload("echo \"error: [Errno 2] No such file: '/etc/iproute2/rt_tables.d/x'\"; exit 1")
    await host.run(RELOAD, log)
    assert log.warnings == ["ifreload ended with status 1, but reported no error for a configured interface"]


async def test_another_run_of_ifupdown2_is_waited_for(
    ifreload: Callable[[str], NetworkHost], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    marker = tmp_path / "held"
    host = ifreload(f"rmdir {marker} 2>/dev/null && echo error: Another instance && exit 89\nexit 0")
    marker.mkdir()
    log = Lines()
    await host.run(RELOAD, log)
    assert log.lines[1:] == ["error: Another instance"]
    monkeypatch.setattr(network_host, "LOCKED_TRIES", 1)
    marker.mkdir()
    with pytest.raises(KvorumError, match="another run of ifupdown2 has not ended"):
        await host.run(RELOAD, log)


async def test_an_interrupted_change_in_its_first_stored_form_is_taken_back(world: World) -> None:
    (world.files.etc / "network/interfaces.before").write_text(OLD)
    (world.files.etc / "network/interfaces").write_text(NEW)
    await world.change.recover()
    assert (world.network_files(), world.loaded) == (ROLLED_BACK, [OLD])
