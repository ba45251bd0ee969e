"""Tests the supervisor's handling of requests, without starting any machine."""

import asyncio
import tempfile
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from kvorum.core.cgroup import Cgroup
from kvorum.core.errors import DeadlineExceeded
from kvorum.devtools.lab import boot_progress, machine, plan, supervisor

PARTITION = {"op": "partition", "sides": "n1>n2"}
OTHER_PARTITION = {"op": "partition", "sides": "n2>n3"}
LOSS = {"op": "loss", "percent": 5}
HEAL = {"op": "heal"}


@pytest.mark.parametrize(
    "requests",
    [(PARTITION, OTHER_PARTITION), (PARTITION, LOSS), (LOSS, PARTITION), (LOSS, HEAL, PARTITION)],
)
async def test_concurrent_network_faults_have_the_same_effect_as_consecutive_ones(
    tmp_path, monkeypatch, requests
):
    rulesets = []

    async def fake_nft(*argv, text):
        await asyncio.sleep(0)
        rulesets.append(text)

    monkeypatch.setattr(supervisor, "run", fake_nft)
    consecutive, concurrent = (
        supervisor.Supervisor(plan.Plan(), plan.Places.under(tmp_path), Cgroup(tmp_path), {})
        for _ in range(2)
    )
    answers = [await consecutive.answer(request) for request in requests]
    assert await asyncio.gather(*(concurrent.answer(request) for request in requests)) == answers
    assert rulesets[len(requests) :] == rulesets[: len(requests)]


async def test_a_machine_whose_boot_has_timed_out_is_off_and_can_be_switched_on_again(monkeypatch):
    namespaces = set()

    async def fake_ip(*argv, text=None):
        if argv[1:3] == ("netns", "add"):
            assert argv[3] not in namespaces, "Cannot create namespace file"
            namespaces.add(argv[3])
        elif argv[1:3] == ("netns", "delete"):
            namespaces.discard(argv[3])

    monkeypatch.setattr(machine, "run", fake_ip)
    monkeypatch.setattr(machine, "_SAMPLE_S", 0.01)
    monkeypatch.setattr(boot_progress, "QUIET_S", 0.01)
    monkeypatch.setattr(machine.kvm, "runs_guests", lambda: False)
    monkeypatch.setattr(machine.machine_setup, "nspawn_argv", lambda *_, **__: ["sleep", "60"])
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:  # a socket's path has at most 107 bytes
        lab, places = plan.Plan(1), plan.Places.under(Path(folder))
        for path in (places.state, places.machine("n1").console.parent):
            path.mkdir(parents=True, exist_ok=True)
        cgroup = Mock(Cgroup, path=Path(folder), join=None, kill=lambda: runtime._nspawn.kill())
        runtime = machine.MachineRuntime(lab.machines[0], lab, places, cgroup, AsyncMock())
        for _ in range(2):
            with pytest.raises(DeadlineExceeded, match="n1 did not boot: it made no progress for"):
                await runtime.boot()
            assert (runtime.state, runtime._nspawn, namespaces) == ("off", None, set())
