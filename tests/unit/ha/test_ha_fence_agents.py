"""Tests that fence devices are tried level by level, and that the manager switches lost nodes off."""

from __future__ import annotations

import asyncio
import stat
import subprocess
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from driven_clock import hurry
from memory_store import MemoryStore

from kvorum.core.errors import KvorumError
from kvorum.devtools.lab import fence_lab
from kvorum.devtools.lab import power_switch as lab_switch
from kvorum.ha.daemons import fence_agents
from kvorum.ha.daemons.power_switch import PowerSwitch
from kvorum.ha.fencing.fence_devices import (
    FenceDevice,
    agent_input,
    is_secret,
    levels,
    parse_options,
    power_switch_obstacle,
)
from kvorum.ha.manager.crm import Record
from kvorum.ha.model import Event
from kvorum.ha.settings.config import FENCING, HaFile, fence_devices, nodes_requiring_agent

Patch = pytest.MonkeyPatch


class Strip:
    """A fake power strip. The machines in ``stuck`` can't be switched."""

    def __init__(self) -> None:
        self.on, self.stuck, self.requests = {"n2", "n3"}, set[str](), list[str]()

    async def switch(self, action: str, name: str) -> str:
        self.requests.append(f"{action} {name}")
        if name in self.stuck:
            raise KvorumError("the relay is stuck, password=hush")
        if action != "status":
            (self.on.add if action == "on" else self.on.discard)(name)
        return "on" if name in self.on else "off"


@pytest.fixture
async def strip(tmp_path: Path, monkeypatch: Patch) -> AsyncIterator[Strip]:
    """Yields the power strip, with its fence agent installed in the search path."""
    strip = Strip()
    server = await lab_switch.serve(tmp_path, strip.switch)
    agent = tmp_path / "fence_lab"
    agent.write_text(Path(fence_lab.__file__).read_text())
    agent.chmod(agent.stat().st_mode | stat.S_IXUSR)
    monkeypatch.setattr(fence_agents, "FOLDER", tmp_path)
    hurry(500)
    yield strip
    server.close()


async def configured(tmp_path: Path, *devices: tuple[str, str, int]) -> MemoryStore:
    """Returns a store with fence devices for node n3. Each device is given as ``(id, plug, level)``."""
    store = MemoryStore("n1")
    strip = f"\tnode n3\n\tagent fence_lab\n\toptions ip={tmp_path}/power"
    text = "".join(f"device: {id}\n{strip},plug={plug}\n\tlevel {level}\n" for id, plug, level in devices)
    await store.write(FENCING, text)
    return store


async def test_a_level_works_only_if_all_its_devices_do(tmp_path: Path, strip: Strip) -> None:
    store = await configured(tmp_path, ("left", "n2", 1), ("right", "n3", 1), ("strip", "n3", 2))
    assert await fence_agents.switch(store, "n3", "off") == "left, right"
    strip.stuck.add("n2")
    assert await fence_agents.switch(store, "n3", "off") == "strip"
    strip.stuck.add("n3")
    with pytest.raises(KvorumError, match=r"left: Failed: the relay is stuck.* strip: Failed"):
        await fence_agents.switch(store, "n3", "off")


async def test_a_node_is_switched_on_at_every_level(tmp_path: Path, strip: Strip) -> None:
    store = await configured(tmp_path, ("bmc", "n2", 1), ("strip", "n3", 2))
    strip.stuck.add("n2")
    assert await fence_agents.switch(store, "n3", "off") == "strip"
    assert await fence_agents.switch(store, "n3", "on") == "strip"
    await fence_agents.switch(store, "n3", "off")
    strip.stuck.clear()
    await fence_agents.switch(store, "n3", "on")
    assert strip.on == {"n2", "n3"}


async def test_the_state_is_asked_for_and_no_password_is_repeated(tmp_path: Path, strip: Strip) -> None:
    store = await configured(tmp_path, ("bmc", "n3", 1))
    await store.write(fence_agents.secret_path("bmc"), "password=hush\n")
    (device,) = fence_agents.devices_of(store, "n3")[0]
    assert await fence_agents.power_state(store, device) == "on"
    strip.on.clear()
    assert await fence_agents.power_state(store, device) == "off"
    strip.stuck.add("n3")
    with pytest.raises(KvorumError, match=r"the relay is stuck, password=\*\*\*"):
        await fence_agents.power_state(store, device)
    missing = FenceDevice("bmc", "n3", "fence_none")
    with pytest.raises(KvorumError, match="Install the package fence-agents"):
        await fence_agents.power_state(store, missing)


async def until(true: object) -> None:
    async with asyncio.timeout(20):
        while not true():  # type: ignore[operator]
            await asyncio.sleep(0.01)


async def test_a_lost_node_is_switched_off_and_on_again_after_the_takeover(
    tmp_path: Path, strip: Strip
) -> None:
    store = await configured(tmp_path, ("bmc", "n3", 1))
    await store.write("ha/fence/n3", '{"boot": 1}')
    file = store.read("ha/fence/n3")
    assert file is not None
    records, events = {"n3": Record(file.version, 1)}, list[Event]()
    switch = PowerSwitch(store, events.append, lambda: None)
    strip.stuck.add("n3")
    switch.reconcile(records, {"n3"})
    await until(lambda: [event.kind for event in events] == ["fence_agent_failed"])
    assert not switch.off
    strip.stuck.clear()
    await asyncio.sleep(0.05)
    switch.reconcile(records, {"n3"})
    await until(lambda: switch.off == {"n3": file.version})
    assert strip.on == {"n2"}
    switch.reconcile(records, set())
    await until(lambda: events[-1].kind == "fence_agent_on")
    assert strip.on == {"n2", "n3"}


async def test_a_node_whose_heartbeats_have_resumed_is_not_switched_off(tmp_path: Path, strip: Strip) -> None:
    store, ended = await configured(tmp_path, ("bmc", "n3", 1)), asyncio.Event()
    switch = PowerSwitch(store, lambda event: None, ended.set)
    switch.reconcile({"n3": Record(99, 1)}, {"n3"})
    async with asyncio.timeout(20):
        await ended.wait()
    assert (strip.requests, switch.off) == ([], {})


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("ip", "'ip' is not an option"),
        ("ip=1,password=x", "use --password"),
        ("action=off", "HA sets 'action' itself"),
        ("ip=1\x1b", "is not an option"),
    ],
)
def test_wrong_options_are_refused(text: str, message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_options(text)


def test_a_device_is_read_and_a_wrong_one_is_named() -> None:
    text = "device: a\n\tnode n3\n\tagent fence_ipmilan\n\toptions ip=192.0.2.1\n"
    text += "device: b\n\tnode n3\n\tagent /bin/sh\n"
    parsed = fence_devices(HaFile.parse(FENCING, text))
    device = FenceDevice("a", "n3", "fence_ipmilan", {"ip": "192.0.2.1"})
    assert parsed.entries == {"a": device}
    assert "'/bin/sh' is not a fence agent" in str(parsed.problems[0])
    assert levels(parsed.entries.values(), "n3") == [[device]]
    assert agent_input(device, "off", "password=x\n") == "ip=192.0.2.1\npassword=x\naction=off\n"


async def test_a_node_is_switched_on_after_a_failed_attempt_to_switch_it_off(
    tmp_path: Path, strip: Strip
) -> None:
    store, ended = await configured(tmp_path, ("bmc", "n3", 1)), asyncio.Event()
    await store.write("ha/fence/n3", '{"boot": 1}')
    file = store.read("ha/fence/n3")
    assert file is not None
    switch = PowerSwitch(store, lambda event: None, ended.set)
    strip.stuck.add("n3")
    switch.reconcile({"n3": Record(file.version, 1)}, {"n3"})
    await until(ended.is_set)
    strip.stuck.clear()
    strip.on.clear()  # the agent had cut the power all the same
    events = list[Event]()
    switch._on_event = events.append
    for _ in range(2):
        switch.reconcile({}, set())
    await until(lambda: events)
    assert strip.on == {"n3"}


async def test_a_level_with_an_unusable_entry_switches_nothing_off(tmp_path: Path, strip: Strip) -> None:
    store = await configured(tmp_path, ("left", "n3", 1), ("right", "n3,action=on", 1))
    with pytest.raises(KvorumError, match="right: its entry"):
        await fence_agents.switch(store, "n3", "off")
    assert strip.requests == []


@pytest.mark.parametrize(
    ("actions", "reason"),
    [
        ('<action name="on" automatic="0"/><action name="status"/>', ""),
        ('<action name="on" automatic="1"/><action name="status"/>', "only cuts a node off"),
        ('<action name="on" on_target="1"/><action name="status"/>', "only cuts a node off"),
        ('<action name="on"/>', "can't switch a machine"),
        ("<", "does not describe itself"),
    ],
)
def test_only_a_power_switch_is_accepted(actions: str, reason: str) -> None:
    obstacle = power_switch_obstacle("fence_x", f'<agent><action name="off"/>{actions}</agent>')
    assert reason in obstacle and bool(obstacle) == bool(reason)


def test_a_value_may_have_commas_and_a_mistake_does_not_lift_required() -> None:
    assert parse_options("plug=1,2,ip=a, ssl=1,") == {"plug": "1,2", "ip": "a", "ssl": "1"}
    text = "device: a\n\tnode n2\n\trequired maybe\ndevice: b\n\tnode n3\n\trequired 0\n"
    assert nodes_requiring_agent(HaFile.parse(FENCING, text)) == {"n2"}


@pytest.mark.parametrize("agent", ["fence_dummy", "fence_crosslink", "fence_evacuate"])
def test_an_agent_that_only_pretends_to_switch_power_is_refused(agent: str) -> None:
    metadata = '<agent><action name="off"/><action name="on" automatic="0"/><action name="status"/></agent>'
    assert "can't switch a machine" in power_switch_obstacle(agent, metadata)


@pytest.mark.parametrize("option", ["network-fencing=1", "network_fencing=0"])
async def test_an_option_that_cuts_the_network_instead_of_the_power_is_refused(
    tmp_path: Path, strip: Strip, option: str
) -> None:
    store = await configured(tmp_path, ("cloud", f"n3,{option}", 1))
    with pytest.raises(KvorumError, match=r"cloud: With the option network.fencing"):
        await fence_agents.switch(store, "n3", "off")
    assert strip.requests == []


@pytest.mark.parametrize("option", ["version=1", "help=yes"])
async def test_an_option_at_which_the_agent_only_prints_a_text_is_refused(
    tmp_path: Path, strip: Strip, option: str
) -> None:
    store = await configured(tmp_path, ("strip", f"n3,{option}", 1))
    with pytest.raises(KvorumError, match="reports success while the node still runs"):
        await fence_agents.switch(store, "n3", "off")


@pytest.mark.parametrize(
    ("options", "timeout", "seconds"),
    [
        ({}, 0, 180),
        ({"power_timeout": "60"}, 0, 180),
        ({"power_timeout": "300", "delay": "20", "power_wait": "5"}, 0, 355),
        ({"power-timeout": "300", "power-wait": "5"}, 0, 335),  # agents accept both spellings
        ({"power_timeout": "soon"}, 0, 180),
        ({"power_timeout": "300"}, 7, 7),
    ],
)
def test_the_time_limit_outlasts_the_agents_own_waiting(
    options: dict[str, str], timeout: int, seconds: int
) -> None:
    assert FenceDevice("bmc", "n3", "fence_lab", options, timeout=timeout).time_limit == seconds


async def scripted(tmp_path: Path, script: str, settings: str = "") -> MemoryStore:
    """Returns a store in which n3 has a device whose agent runs a shell script for all that switches."""
    actions = '<agent><action name="off"/><action name="on"/><action name="status"/></agent>'
    agent = tmp_path / "fence_script"
    agent.write_text(f"#!/bin/sh\ngrep -q action=metadata && echo '{actions}' && exit\n{script}\n")
    agent.chmod(0o700)
    store = MemoryStore("n1")
    await store.write(FENCING, f"device: bmc\n\tnode n3\n\tagent fence_script\n{settings}")
    return store


@pytest.mark.parametrize("ending", ["wait", "exit 0"], ids=["agent waits", "agent has ended"])
async def test_an_agent_is_killed_with_its_children_at_the_time_limit(
    tmp_path: Path, strip: Strip, ending: str
) -> None:
    store = await scripted(tmp_path, f"flock {tmp_path} sleep 100 &\n{ending}")
    (device,) = fence_agents.devices_of(store, "n3")[0]
    with pytest.raises(KvorumError, match=r"bmc: fence_script did not end within 0.5 s.* --timeout"):
        await fence_agents.run(store, device, "off", 0.5)
    await until(
        lambda: subprocess.run(["flock", "--nonblock", tmp_path, "true"], check=False).returncode == 0
    )


async def test_a_device_has_its_own_time_limit(tmp_path: Path, strip: Strip) -> None:
    store = await scripted(tmp_path, "exec sleep 100", "\ttimeout 1\n")
    with pytest.raises(KvorumError, match="did not end within 1 s"):
        await fence_agents.switch(store, "n3", "off")


async def test_an_agents_error_keeps_its_reason_without_the_usage_hint(tmp_path: Path, strip: Strip) -> None:
    lines = ("Failed: You have to enter fence address", "Please use '-h' for usage")
    script = "".join(f'echo "2026-01-02 03:04:05,678 ERROR: {line}\n" >&2\n' for line in lines)
    with pytest.raises(KvorumError, match=r"^bmc: Failed: You have to enter fence address$"):
        await fence_agents.switch(await scripted(tmp_path, f"{script}exit 1"), "n3", "off")


def test_the_secret_options_of_debians_agents_are_known() -> None:
    secrets = (
        "secret_key",
        "api_token",
        "community",
        "hexadecimal_kg",
        "snmp_priv_passwd",
        "snmp-priv-passwd",
    )
    assert all(map(is_secret, secrets))
    assert not any(map(is_secret, ("ip", "username", "plug", "password_script", "identity_file")))
