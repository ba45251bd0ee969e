"""Follows an entry of the list of problems from real daemons to a phone."""

from __future__ import annotations

from functools import partial

import pytest
from chat_services import chat_services
from three_nodes import NAMES, ThreeNodes, until

from kvorum.core.problems import Object, Problem, Severity
from kvorum.monitoring.problems import notices
from kvorum.notifications.conditions import Conditions


async def test_a_problem_of_all_nodes_is_one_message_also_after_a_restart(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster, codes = three_nodes, ["odd"]

    async def find(node: str) -> list[Problem]:
        return [
            Problem(
                code, Severity.ERROR, Object.node(node), f"Node {node} is {code}.", "Look.", {"node": node}
            )
            for code in codes
        ]

    async def publish() -> None:
        for name in NAMES:
            await cluster.call("POST", "/cluster/problems", on=name)

    async def look(node: str) -> None:
        monkeypatch.setattr(notices, "SETTLE_S", 0)
        await cluster[node].service(Conditions).check(notices.EVENT)
        monkeypatch.setattr(notices, "SETTLE_S", 600)
        queue = cluster[node].paths.state / "notifications"
        await until(lambda: not list(queue.glob("*.json")))

    async with chat_services() as services:
        target = {"name": "phone", "preset": "telegram", **services.values("telegram")}
        await cluster.call("POST", "/kvorum/cluster/notifications/targets", target)
        for name in NAMES:
            cluster[name].daemon.services.checks.add("test", partial(find, name))
        await publish()
        await look("n2")
        await cluster["n2"].restart_daemon()
        cluster["n2"].daemon.services.checks.add("test", partial(find, "n2"))
        codes.append("known")
        await publish()
        await cluster.call("PUT", "/kvorum/cluster/problems/acknowledgement", {"problem": "known"})
        for name in ("n2", "n3"):
            await look(name)
        [text] = [text for _, text in services.shown if " is odd" in text or " is known" in text]
        assert all(f"Node {name} is odd." in text for name in NAMES)
