"""Lets applications fail, and follows their restarts on a driven clock."""

from __future__ import annotations

import asyncio

import pytest
from plain_containers import cluster, create, image, needs_mounts, plain_runner  # noqa: F401
from three_nodes import ThreeNodes, until

from kvorum.core import clock
from kvorum.core.guest_errors import GuestError
from kvorum.guests.lifecycle.container_runner import ContainerRunner
from kvorum.guests.lifecycle.failed_applications import HEALTHY_S, LONGEST_PAUSE_S
from kvorum.guests.lifecycle.host_boot import HostGuests
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.guests.model.status.crashes import Crash
from kvorum.guests.model.status.statistics import read_records

# ruff: noqa: F811

pytestmark = needs_mounts


def manager(cluster: ThreeNodes) -> GuestManager:
    return cluster["n1"].service(GuestManager)


async def fail(cluster: ThreeNodes, vmid: int = 200) -> None:
    guest = manager(cluster).require_running(vmid)
    manager(cluster).mark_crashed(guest.config, Crash.of("crashed", 1))
    guest.ended.set()
    await until(lambda: manager(cluster).running(vmid) is None)


async def live(seconds: float) -> None:
    for _ in range(int(seconds / 5)):
        await asyncio.sleep(0.02)
        clock.current().advance(5)
    await asyncio.sleep(0.02)


async def pause_after_a_failure(cluster: ThreeNodes) -> float:
    began = clock.now()
    await fail(cluster)
    while not (manager(cluster).gate.busy(200) or manager(cluster).running(200)):
        assert clock.now() - began < 2 * LONGEST_PAUSE_S
        await live(5)
    pause_s = clock.now() - began
    await until(lambda: manager(cluster).running(200) and not manager(cluster).gate.busy(200))
    return pause_s


async def test_the_pauses_grow_and_begin_anew_after_a_long_run(cluster: ThreeNodes) -> None:
    await create(cluster, ostemplate=image(cluster, 1), onboot=1, start=1)
    for least_s in (5, 10, 20, 40, 80):
        assert await pause_after_a_failure(cluster) >= least_s
    await live(HEALTHY_S + 10)
    assert await pause_after_a_failure(cluster) < 160


STOPS = {
    "a stop": "/nodes/n1/lxc/200/status/stop",
    "a shutdown": "/nodes/n1/lxc/200/status/shutdown",
    "all of the node": "/nodes/n1/stopall",
    "all of the cluster": "/cluster/bulk-action/guest/shutdown",
}


@pytest.mark.parametrize("reason", ["no onboot", "a system", "the node's shutdown", *STOPS])
async def test_what_stays_off(cluster: ThreeNodes, reason: str) -> None:
    program = {} if reason == "a system" else {"ostemplate": image(cluster, 1)}
    await create(cluster, onboot=int(reason != "no onboot"), start=1, **program)
    await fail(cluster)
    if reason in STOPS:
        await until(lambda: any(each.crashed for each in read_records(cluster["n1"].store).get("n1", ())))
        await cluster.run("POST", STOPS[reason])
        assert not manager(cluster).crashes.current(200)
    elif reason == "the node's shutdown":
        cluster["n1"].service(HostGuests).has_stopped = True
    await live(60)
    assert not manager(cluster).running(200) and not manager(cluster).gate.busy(200)


async def test_a_restart_that_fails_gets_another_try(
    cluster: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await create(cluster, ostemplate=image(cluster, 1), onboot=1, start=1)
    boots = []

    async def boot(*arguments: object) -> None:
        boots.append(arguments)
        if len(boots) == 1:
            raise GuestError("the bridge is gone")

    monkeypatch.setattr(ContainerRunner, "boot", boot)
    await fail(cluster)
    began = clock.now()
    for count in (1, 2):
        while not (manager(cluster).gate.busy(200) or len(boots) >= count):
            assert clock.now() - began < 4 * LONGEST_PAUSE_S
            await live(5)
        await until(lambda count=count: len(boots) >= count and not manager(cluster).gate.busy(200))
        await until(lambda: manager(cluster).running(200) or manager(cluster).crashes.current(200))
    assert manager(cluster).running(200)


async def test_a_new_daemon_goes_on_after_the_longest_pause(cluster: ThreeNodes) -> None:
    await create(cluster, ostemplate=image(cluster, 1), onboot=1, start=1)
    await fail(cluster)
    await cluster["n1"].restart_daemon()
    await live(60)
    assert not manager(cluster).running(200)
    await live(LONGEST_PAUSE_S)
    await until(lambda: manager(cluster).running(200) and not manager(cluster).gate.busy(200))
