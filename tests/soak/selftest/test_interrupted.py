"""Ends a self-test right after each kind of step has begun. Nothing may stay behind."""

from __future__ import annotations

import asyncio

import pytest
from system.together.test_selftest import PATH, nodes, traces  # noqa: F401
from three_nodes import ThreeNodes

from kvorum.api.tasks import TaskRunner
from kvorum.workflows.selftest.agent import Agent
from kvorum.workflows.selftest.steps import Step

STEPS = "create start snapshot roll-back delete-snapshot back-up restore add-job replicate migrate"


@pytest.mark.parametrize(("action", "end"), [*((step, "cut") for step in STEPS.split()), ("migrate", "stop")])
async def test_nothing_stays(
    nodes: ThreeNodes,  # noqa: F811
    monkeypatch: pytest.MonkeyPatch,
    action: str,
    end: str,
) -> None:
    await nodes.call("PUT", "/storage/local", {"nodes": "n1,n2"})  # a third node would only add time
    begun, take = asyncio.Event(), Agent.take

    async def watched(self: Agent, step: Step) -> object:
        answer = await take(self, step)
        if step.action == action and self._store.node == "n1":
            await asyncio.sleep(0.1)  # the step's task gets under way
            begun.set()
            await asyncio.Event().wait()
        return answer

    monkeypatch.setattr(Agent, "take", watched)
    upid = await nodes.call("POST", PATH, on="n1")
    await begun.wait()
    if end == "stop":
        await nodes["n1"].service(TaskRunner).stop(upid, "root@pam")
    else:
        await nodes["n1"].kill()
        await nodes["n1"].boot()
    assert await traces(nodes) == []
    assert "interrupted" in [row["code"] for row in (await nodes.call("GET", PATH))["rows"]]
