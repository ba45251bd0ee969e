"""Tests the plan of a lab with test servers, and the clock that the servers share."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime, timedelta

import pytest

from kvorum.devtools.lab import faults, plan
from kvorum.devtools.lab.server import clocks, setup

START = datetime(2030, 1, 1, tzinfo=UTC)


class Ticking:
    """A machine whose clock advances by ``speed`` seconds at each reading, unless it is held."""

    def __init__(self, speed, on=True):
        self.speed, self.on, self.seconds, self.held = speed, on, 0.0, True

    async def read_clock(self):
        self.seconds += 0 if self.held else self.speed
        return START + timedelta(seconds=self.seconds) if self.on else None

    async def hold(self, held):
        self.held = held


async def test_an_idle_server_waits_for_a_busy_one_but_not_for_one_that_is_off():
    idle, busy, off = Ticking(0.0625), Ticking(0.015625), Ticking(0, on=False)
    clock = clocks.SharedClock()
    task = asyncio.create_task(clock.keep_in_step([idle, busy, off]))
    while busy.seconds < 10.5:
        asyncio.get_running_loop().skip(clocks.POLL_S)
        await asyncio.sleep(0)
        assert abs(idle.seconds - busy.seconds) <= 0.1
    task.cancel()
    assert (clock.now() - START).total_seconds() == pytest.approx(10.5, abs=0.02)


@pytest.mark.parametrize("seconds", [0.0, 0.99, 4.68, 4.69, 9.37, 9.38, 86400.25])
def test_the_acpi_timer_adds_the_fraction_of_a_second(seconds):
    timer = int(seconds * 3_579_545) % 2**24
    for shown in (int(seconds), int(seconds) - 1):  # the clock may be read just before it ticks
        assert clocks.uptime(timedelta(seconds=shown), timer).total_seconds() == pytest.approx(
            seconds, abs=1e-5
        )
    assert clocks.uptime(timedelta(seconds=int(seconds)), 0xFFFFFFFF).total_seconds() == int(seconds)


def test_the_largest_lab_gives_each_machine_its_own_name_and_address():
    lab = plan.Plan(plan.NODES_MAX, plan.PLAIN_MAX, servers=plan.SERVERS_MAX, fresh=plan.SERVERS_MAX)
    machines = lab.machines
    assert len({m.name for m in machines}) == len({m.address(0) for m in machines}) == len(machines)
    assert {m.kind for m in machines} == {"node", "plain", "server", "fresh"}


@pytest.mark.parametrize("counts", [{"servers": -1}, {"fresh": plan.SERVERS_MAX + 1}])
def test_an_impossible_number_of_servers_is_refused(counts):
    with pytest.raises(ValueError, match="use 0 to 8 of each"):
        plan.Plan(0, **counts)


def test_a_partition_cuts_the_only_card_of_a_server():
    machines = plan.Plan(0, servers=2).machines
    partition = faults.Faults().with_partitions(faults.parse_partition("s1>s2", ["s1", "s2"]))
    drops = [line.strip() for line in faults.ruleset(partition, machines).splitlines() if "drop" in line]
    assert drops == ['iifname { "s1-0" } oifname { "s2-0" } drop']


@pytest.mark.parametrize(
    ("static", "method", "own_address"), [(False, "dhcp", "127.0.1.1"), (True, "static", "198.18.10.101")]
)
def test_a_server_has_the_installers_network(static, method, own_address):
    files = setup.installer_files(plan.Plan(0, servers=1).machines[0], "0" * 32, static=static)
    assert f"allow-hotplug enp0s2\niface enp0s2 inet {method}\n" in files["etc/network/interfaces"].text
    assert f"{own_address}\ts1.lab\ts1\n" in files["etc/hosts"].text
