"""Tests what the API says about a guest while it moves, and after its node has died."""

from __future__ import annotations

from typing import Any

import pytest
from chat_services import chat_services
from three_nodes import ThreeNodes, until

from kvorum.guests.lifecycle.manager import GuestManager
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status import failures


async def test_a_stopped_guest_stays_stopped_while_it_migrates(
    three_nodes: ThreeNodes, monkeypatch: pytest.MonkeyPatch
) -> None:
    await three_nodes.create(100, scsi0="local:0.01")
    manager, states = three_nodes["n2"].service(GuestManager), []
    end = manager.end

    async def look_and_end(*arguments: Any) -> None:
        states.append(manager.record(100).status)
        await end(*arguments)

    monkeypatch.setattr(manager, "end", look_and_end)
    await three_nodes.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2"})
    assert states == ["stopped"]


async def test_a_dead_nodes_guest_keeps_its_name_and_its_switch_by_hand_enters_the_history(
    three_nodes: ThreeNodes,
) -> None:
    await three_nodes.create(100, name="web", scsi0="local:0.01,format=qcow2")
    await three_nodes.replicate(100, "n2")
    await three_nodes["n1"].kill()
    for path in ("/cluster/backup-info/not-backed-up", "/kvorum/cluster/backups"):
        assert [row["name"] for row in await three_nodes.call("GET", path)] == ["web"]
    await three_nodes.take_over("n2")

    def entries() -> list[failures.Entry]:
        file = three_nodes.store.read(failures.FILE)
        return [entry for entry in failures.parse(file.text if file else "") if entry.text]

    await until(entries)
    (entry,) = entries()
    assert entry.guests == (100,) and entry.text.startswith(
        "vm:100 was switched by hand to its replica on n2"
    )
    assert entry.cause is not None and entry.cause["code"] == "switched-to-replica"


async def test_a_guest_on_shared_storage_counts_as_rescued_until_its_node_is_back(
    three_nodes: ThreeNodes,
) -> None:
    path = "/kvorum/cluster/rescues"
    await three_nodes.create(100, "n3", scsi0="shared:0.01")
    await three_nodes.manage(100)
    await three_nodes.call("POST", "/access/users", {"userid": "anna@pve"})
    await three_nodes["n3"].kill()
    await until(lambda: three_nodes.runs_on(100))
    rescue = {"vmid": 100, "source": "n3", "node": three_nodes.node_of(100)}
    assert await three_nodes.call("GET", path) == [rescue]
    assert await three_nodes.call("GET", path, user="anna@pve") == []
    await three_nodes["n3"].boot()
    await until(lambda: not read_status(three_nodes.store).resources["vm:100"].recovered_from)
    await three_nodes["n3"].kill()
    assert await three_nodes.call("GET", path) == [], "a later failure has not touched the guest"


async def test_a_target_for_problems_gets_the_result_of_a_failover(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, "n3", name="web", scsi0="local:0.01,format=qcow2")
    await three_nodes.replicate(100, "n2")
    await three_nodes.manage(100)
    async with chat_services() as services:
        hook = {"name": "hook", "method": "post", "url": f"{services.url}/hook"}
        await three_nodes.call("POST", "/cluster/notifications/endpoints/webhook", hook)
        await three_nodes.call("POST", "/kvorum/cluster/notifications/targets/hook/problems")
        await three_nodes["n3"].kill()

        def results() -> list[str]:
            return [each["message"] for each in services.hooked if each["fields"]["type"] == "ha-recovered"]

        await until(results)
        assert three_nodes.runs_on(100) == "n2"
        assert results()[0].startswith(
            "VM 100 (web) runs on node 'n2', from its replica. It has lost at most"
        )


async def test_a_nodes_row_shows_its_maintenance(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="shared:0.01")
    await three_nodes.manage(100)

    async def switch(*nodes: str) -> None:
        order = {"node": "n3", "enable": len(nodes)}
        await three_nodes.call("POST", "/kvorum/cluster/ha/maintenance", order)
        await until(lambda: read_status(three_nodes.store).maintenance == set(nodes))
        rows = await three_nodes.call("GET", "/cluster/resources")
        assert [row["node"] for row in rows if row.get("kvorum-maintenance")] == list(nodes)

    await switch("n3")
    await switch()
