"""Tests the supervisor's handling of requests, without starting any machine."""

import asyncio

import pytest

from kvorum.lab import plan, supervisor
from kvorum.lab.cgroup import Cgroup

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
