"""Tests that the lab powers a machine on for its magic packet, without starting any machine."""

import asyncio

from kvorum.core.cgroup import Cgroup
from kvorum.devtools.lab import plan, wake_on_lan
from kvorum.devtools.lab.machine import MachineRuntime
from kvorum.devtools.lab.supervisor import Supervisor
from kvorum.node.wake import magic_packet


async def test_a_magic_packet_boots_only_a_machine_that_has_switched_itself_off(tmp_path, monkeypatch):
    lab, booted = plan.Plan(), asyncio.Queue()

    async def boot(runtime):
        runtime.state = "running"
        booted.put_nowait(runtime.machine.name)

    monkeypatch.setattr(MachineRuntime, "boot", boot)
    supervisor = Supervisor(lab, plan.Places.under(tmp_path), Cgroup(tmp_path), {})
    supervisor._is_up = True
    supervisor._machines["n1"].state, supervisor._machines["n2"].state = "running", "cut"
    transport = await wake_on_lan.serve(lab.machines, supervisor._wake, ("127.0.0.1", 0))
    try:
        for packet in (b"noise", *(magic_packet(machine.mac(0)) for machine in lab.machines)):
            transport.sendto(packet, transport.get_extra_info("sockname"))
        assert await booted.get() == "n3" and booted.empty()
    finally:
        transport.close()
