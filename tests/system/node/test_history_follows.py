"""Tests that a guest's usage history follows it to another node."""

from __future__ import annotations

import time
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import rrdtool
from memory_store import MemoryStore
from three_nodes import DEADLINE_S, ThreeNodes, until

from kvorum.api.declaration import Peers
from kvorum.core import clock, reconciler
from kvorum.core.errors import KvorumError
from kvorum.node.facts import Sampler
from kvorum.node.history import GUEST, Databases, Recorder
from kvorum.node.history.handover import RETRY_S, Handover
from kvorum.storage import identities
from kvorum.store import Member, Membership

START = 1800 * 900_000


def databases(folder: Path, minutes: range = range(0), cpu: float = 0.5, start: int = START) -> Databases:
    made = Databases(folder / "run", folder / "kept")
    for minute in minutes:
        made.update(GUEST, "100", start + 60 * minute, {"cpu": cpu})
    return made


def loads(of: Databases, step_s: int, count: int) -> list[float | None]:
    span = ("-s", str(START), "-e", str(START + step_s * count), "-r", str(step_s))
    (_, _, step), names, rows = rrdtool.fetch(str(of.file(GUEST, "100")), "AVERAGE", *span)
    assert step == step_s
    return [row[names.index("cpu")] for row in rows[:count]]


@pytest.mark.parametrize("way", [1, -1])
def test_a_merge_has_the_values_of_both_nodes_and_keeps_the_gap(tmp_path: Path, way: int) -> None:
    old, new = databases(tmp_path / "a", range(1, 51)), databases(tmp_path / "b", range(56, 59), 1.0)
    sender, receiver = (old, new)[::way]
    for _ in range(2):
        receiver.merge(GUEST, "100", sender.export(GUEST, "100"))
    for minute in (59, 60):
        receiver.update(GUEST, "100", START + 60 * minute, {"cpu": 1.0})
    assert loads(receiver, 60, 60) == [0.5] * 50 + [None] * 5 + [1.0] * 5
    assert loads(receiver, 1800, 2) == pytest.approx([0.5, 0.6], abs=0.06), "the half hour of the move counts"


def test_an_unusable_history_changes_nothing(tmp_path: Path) -> None:
    own = databases(tmp_path / "a", range(5))
    before = own.export(GUEST, "100")
    future = databases(tmp_path / "b", range(5), start=int(time.time()) + 86400).export(GUEST, "100")
    for data in (b"", b"nonsense", before[:-8], before + bytes(8), future):
        with pytest.raises(KvorumError, match="can't use another node's history"):
            own.merge(GUEST, "100", data)
        assert own.export(GUEST, "100") == before


async def test_a_reused_id_neither_takes_nor_sends_the_earlier_history(tmp_path: Path) -> None:
    store, data = MemoryStore("n1"), databases(tmp_path / "a", range(5)).export(GUEST, "100")
    recorder = Recorder(store, Sampler(lambda: ""), databases(tmp_path / "b"))
    await store.write("nodes/n1/qemu-server/100.conf", "memory: 16\n")
    await store.write("identities/100", "1\n")
    await recorder.merge("100", "1", data)
    assert await recorder.export("100")
    await store.write("identities/100", "2\n")
    await recorder.merge("100", "1", data)
    assert await recorder.export("100") == b""
    await recorder.close()


async def plant(cluster: ThreeNodes, recorder: Recorder, folder: Path, ago: int, cpu: float) -> None:
    past = databases(folder / str(ago), range(5), cpu, int(time.time()) - 60 * ago)
    await recorder.merge("100", identities.token_of(cluster.store, 100), past.export(GUEST, "100"))


async def arrives(cluster: ThreeNodes, sender: str, loads: set[float]) -> None:
    async def is_shown() -> bool:
        cluster[sender].service(Recorder).reconciler.wake()
        rows = await cluster.call("GET", f"{cluster.vm(100)}/rrddata", {"timeframe": "hour"})
        return loads <= {row.get("cpu") for row in rows}

    await reconciler.until(is_shown, every_s=0.1, within_s=RETRY_S + DEADLINE_S)


async def test_the_history_follows_a_migration_and_a_failed_nodes_return(
    three_nodes: ThreeNodes, tmp_path: Path
) -> None:
    cluster = three_nodes
    await cluster.create(100, "n1")
    await cluster.store.write("identities/100", "1\n")
    await plant(cluster, cluster["n1"].service(Recorder), tmp_path, 40, 0.25)
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n2"})
    await arrives(cluster, "n1", {0.25})
    await plant(cluster, cluster["n2"].service(Recorder), tmp_path, 30, 0.5)
    await cluster.run("POST", f"{cluster.vm(100)}/migrate", {"target": "n1"})
    await arrives(cluster, "n2", {0.25, 0.5})

    await plant(cluster, cluster["n1"].service(Recorder), tmp_path, 20, 0.75)
    await cluster.manage(100)
    await cluster["n1"].kill()
    await until(lambda: cluster.runs_on(100) in ("n2", "n3"))
    await cluster["n1"].boot()
    await arrives(cluster, "n1", {0.25, 0.5, 0.75})


async def test_a_node_that_lacks_the_method_gets_the_history_later(
    three_nodes: ThreeNodes, tmp_path: Path
) -> None:
    await three_nodes.create(100, "n2")
    store, peers = three_nodes["n1"].store, AsyncMock(Peers)
    recorder = Recorder(store, Sampler(lambda: ""), databases(tmp_path / "own"))
    await plant(three_nodes, recorder, tmp_path, 30, 0.5)
    peers.call.side_effect = KvorumError("not implemented")
    await Handover(store, recorder, peers).send()
    assert peers.call.await_count == 1 and recorder.departed() == ["100"]
    await recorder.close()


async def test_an_offline_node_is_not_called_until_it_is_back(tmp_path: Path) -> None:
    def membership(*online: int) -> Membership:
        return Membership("home", tuple(Member(f"n{id}", id, "", id in online) for id in (1, 2)), True, 2)

    store, peers = MemoryStore("n1", membership(1)), AsyncMock(Peers)
    await store.write("nodes/n2/qemu-server/100.conf", "memory: 16\n")
    await store.write("identities/100", "1\n")
    recorder = Recorder(store, Sampler(lambda: ""), databases(tmp_path / "b"))
    await recorder.merge("100", "1", databases(tmp_path / "a", range(5)).export(GUEST, "100"))
    handover = Handover(store, recorder, peers)
    assert await handover.send() and not peers.call.called
    async with reconciler.running(handover.reconciler):
        for _ in range(20):
            await clock.pass_turn()
        store.set_membership(membership(1, 2))
        await until(lambda: not recorder.departed())
    assert peers.call.await_count == 1
    await recorder.close()
