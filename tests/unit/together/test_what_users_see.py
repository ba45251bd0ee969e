"""Tests what the API says about a guest while it moves, and after its node has died."""

from __future__ import annotations

from typing import Any

import pytest
from three_nodes import ThreeNodes, until

from kvorum.guests import GuestManager
from kvorum.ha import failures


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
    await three_nodes.run("POST", "/kvorum/nodes/n2/replicas/100-0/take-over", {"source-is-off": 1})

    def entries() -> list[failures.Entry]:
        file = three_nodes.store.read(failures.FILE)
        return [entry for entry in failures.parse(file.text if file else "") if entry.text]

    await until(entries)
    (entry,) = entries()
    assert entry.guests == (100,) and entry.text.startswith(
        "vm:100 was switched by hand to its replica on n2"
    )
