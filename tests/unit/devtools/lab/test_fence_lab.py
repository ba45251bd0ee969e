"""Tests the lab's fence agent against the lab's power switch, without starting any machine."""

import asyncio
import io

import pytest

from kvorum.core.cgroup import Cgroup
from kvorum.devtools.lab import fence_lab, plan, power_switch
from kvorum.devtools.lab.supervisor import Supervisor


@pytest.mark.parametrize(
    ("action", "plug", "socket", "exit_status"),
    [
        ("monitor", "", "power", 0),
        ("monitor", "", "missing", 1),
        ("monitor", "n1", "power", 0),
        ("monitor", "n9", "power", 1),
        ("status", "", "power", 1),
        ("status", "n1", "power", 2),
    ],
)
async def test_only_monitor_works_without_a_plug(tmp_path, monkeypatch, action, plug, socket, exit_status):
    supervisor = Supervisor(plan.Plan(), plan.Places.under(tmp_path), Cgroup(tmp_path), {})
    monkeypatch.setattr("sys.stdin", io.StringIO(f"action={action}\nplug={plug}\nip={tmp_path / socket}\n"))
    async with await power_switch.serve(tmp_path, supervisor._switch):
        assert await asyncio.to_thread(fence_lab.main) == exit_status
