"""Follows a node's death and return, and counts the causes in the list of problems and the messages."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest
from chat_services import chat_services
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, Unreachable
from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.settings.changes import read_status
from kvorum.monitoring.alerts import cluster_state
from kvorum.monitoring.problems import returns
from kvorum.notifications.conditions import NODE_BACK, Conditions
from kvorum.replication.jobs.notice import NOTIFY_AT_FAILURES
from kvorum.replication.jobs.runner import Runner
from kvorum.replication.transfer.source import Sender

NOTIFICATIONS = "/cluster/notifications"
OF_OUTAGES = ("node-", "ha-", "replica")
"""Other problems depend on the machine that runs the test, such as its missing KVM."""


async def add_phone(cluster: ThreeNodes, url: str) -> None:
    hook = {"name": "phone", "method": "post", "url": f"{url}/hook"}
    await cluster.call("POST", f"{NOTIFICATIONS}/endpoints/webhook", hook)
    await cluster.call("POST", f"/kvorum{NOTIFICATIONS}/targets/phone/problems")


def told(hooked: list[Any]) -> list[Any]:
    """Leaves out the machine's own faults, and the crashes that a killed node of this fixture still sees."""
    others = ("problem", "storage-full", "guest-crashed")
    return [each for each in hooked if each["fields"]["type"] not in others]


async def causes(cluster: ThreeNodes) -> dict[str, set[str]]:
    """Checks all nodes, and returns the codes of each cause."""
    found: dict[str, set[str]] = {}
    for node in cluster.store.membership.online:
        rows = await cluster.call("POST", "/cluster/problems", on=node)
    for row in rows:
        if row["code"].startswith(OF_OUTAGES):
            found.setdefault(row["group"], set()).add(row["code"])
    return found


async def only(cluster: ThreeNodes, cause: str, *, until_code: str) -> None:
    """Checks that there is no other cause, until ``cause`` has the code. Without a code, until it ends."""
    async with asyncio.timeout(120):
        while True:
            found = await causes(cluster)
            assert found.keys() <= {cause}, found
            if until_code in found.get(cause, {""}):
                return
            await asyncio.sleep(0.3)


async def test_a_nodes_failure_is_one_entry_and_three_messages(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    """n1 is the node that reports, so another node has to take that over, and to hand it back."""
    cluster, vmids, may_send, send = three_nodes, (100, 101), asyncio.Event(), Sender.run

    async def held(*arguments: Any, **options: Any) -> Any:
        if not cluster.store.membership.is_online("n1"):
            raise Unreachable("n1 is off")
        await may_send.wait()
        return await send(*arguments, **options)

    for vmid in vmids:
        await cluster.create(vmid, scsi0="local:0.01,format=qcow2")
        await cluster.replicate(vmid, "n2")
        await cluster.manage(vmid)
    async with chat_services() as services:
        await add_phone(cluster, services.url)
        await cluster["n1"].kill()
        await until(lambda: len(told(services.hooked)) >= 2)

        for vmid in vmids * NOTIFY_AT_FAILURES:
            with pytest.raises(KvorumError, match="n1"):
                await cluster["n2"].service(Runner).run(f"{vmid}-0", lambda line: None)
        monkeypatch.setattr(cluster_state, "LOST_AFTER_S", 0)
        await cluster["n2"].service(Conditions).check("node-lost")
        await only(cluster, "node-offline:n1", until_code="replication-failed")

        monkeypatch.setattr(Sender, "run", held)
        await cluster["n1"].boot()
        await only(cluster, "node-returning:n1", until_code="replica-catching-up")
        monkeypatch.setattr(returns, "CALM_S", 0)
        conditions = cluster["n1"].service(Conditions)
        await conditions.check(NODE_BACK)
        assert conditions.reported(NODE_BACK) == ("n1",)

        may_send.set()
        await only(cluster, "node-returning:n1", until_code="")
        await conditions.check(NODE_BACK)
        await until(lambda: len(told(services.hooked)) > 2)
        types = [each["fields"]["type"] for each in told(services.hooked)]
        assert sorted(types) == ["fencing", "ha-recovered", "node-back"]


async def test_a_failed_rescue_says_so_and_a_start_tries_again(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    cluster = three_nodes

    async def refuse(*arguments: object, **options: object) -> None:
        raise KvorumError("no luck")

    await cluster.create(100, "n3", name="web", scsi0="shared:0.01")
    await cluster.manage(100)
    async with chat_services() as services:
        await add_phone(cluster, services.url)
        with monkeypatch.context() as broken:
            broken.setattr(GuestManager, "start", refuse)
            await cluster["n3"].kill()
            await until(lambda: len(told(services.hooked)) >= 2)
    messages = {each["title"]: each["message"] for each in told(services.hooked)}
    assert "The rescue from node 'n3' has failed" in messages["VM 100 could not start"]
    assert [each["source"] for each in await cluster.call("GET", "/kvorum/cluster/rescues")] == ["n3"]
    assert read_status(cluster.store).resources["vm:100"].could_not_start
    await cluster.run("POST", f"{cluster.vm(100)}/status/start")
    assert cluster.runs_on(100)
