"""Tests how operations on a volume group take turns. tests/lab/test_lvm.py runs real LVM."""

from __future__ import annotations

import asyncio
import threading
import time
from pathlib import Path

import pytest

from kvorum.core.errors import NoQuorum
from kvorum.storage import StorageError
from kvorum.storage.kinds.lvm import group, health, report
from kvorum.storage.kinds.lvm.group import Group
from kvorum.storage.kinds.lvm.report import Logical, Report
from kvorum.store.memory import MemoryStore


async def test_two_nodes_never_change_a_shared_group_at_once() -> None:
    store, inside, seen = MemoryStore(), list[int](), set[int]()

    def change() -> None:
        inside.append(1)
        time.sleep(0.005)
        seen.add(len(inside))
        inside.pop()

    nodes = [Group("san"), Group("san")]
    await asyncio.gather(*(nodes[number % 2].call(change, store) for number in range(20)))
    assert seen == {1}


async def test_a_change_that_hangs_keeps_the_lease_and_costs_one_thread(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(group, "DEADLINE_S", 0.2)
    store, here, there, calls, back = (
        MemoryStore(),
        Group("san"),
        Group("san"),
        list[int](),
        threading.Event(),
    )

    def hang() -> None:
        calls.append(1)
        back.wait()

    try:
        for node in (here, here, there):
            with pytest.raises(StorageError, match="volume group 'san' did not answer within"):
                await node.call(hang, store)
        assert calls == [1]
        assert await there.call(lambda: "read") == "read"
    finally:
        back.set()
    monkeypatch.setattr(group, "DEADLINE_S", 60.0)
    assert await there.call(lambda: "changed", store) == "changed" and calls == [1]


async def test_a_node_that_loses_the_lease_kills_its_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "lvm").write_text("#!/bin/sh\nexec sleep 600\n")
    (tmp_path / "lvm").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    monkeypatch.setattr(group, "LEASE_S", 0.4)
    store, san = MemoryStore(), Group("san")
    hold, answers = store.hold, [True]

    async def only_once(name: str, owner: str, seconds: float) -> float:
        if not answers:
            raise NoQuorum("the other nodes are away")
        answers.pop()
        return await hold(name, owner, seconds)

    monkeypatch.setattr(store, "hold", only_once)
    with pytest.raises(StorageError, match="has lost the cluster's lock"):
        await san.call(lambda: san.run("lvcreate"), store)
    with pytest.raises(StorageError, match="can't be changed: the other nodes are away"):
        await san.call(lambda: san.run("lvcreate"), store)


def test_a_snapshot_belongs_to_the_disk_with_the_longest_fitting_name() -> None:
    names = ("vm-100-a", "vm-100-a_b", "snap_vm-100-a_b_cc", "snap_vm-100-a_c_d", "snap_vm-100-ab_ee")
    found = Report(0, 0, 0, {name: Logical(name, "Vwi-a-tz--", 1) for name in names})
    assert (list(found.snapshots("vm-100-a")), list(found.snapshots("vm-100-a_b"))) == (["c_d"], ["cc"])


@pytest.mark.parametrize("output", ["", "[]", '{"report": []}', '{"report": [{"vg": [{}]}]}'])
def test_an_unreadable_report_is_one_sentence(output: str) -> None:
    with pytest.raises(StorageError, match="report can't be read"):
        report.parse(output)


@pytest.mark.parametrize(
    ("attributes", "data", "metadata", "codes"),
    [
        ("twi-aotz--", 79.9, 79.9, []),
        ("twi-aotz--", 80.0, 1.0, ["thin-pool-filling"]),
        ("twi-aotzM-", 1.0, 100.0, ["thin-pool-broken", "thin-pool-metadata"]),
        ("twi-cotz--", 1.0, 1.0, ["thin-pool-broken"]),
        ("twi-aot---", 1.0, 1.0, ["thin-pool-unzeroed"]),
    ],
)
def test_a_pool_in_danger_is_a_problem(
    attributes: str, data: float, metadata: float, codes: list[str]
) -> None:
    pool = Logical("data", attributes, 1, "", data, metadata)
    assert [problem.code for problem in health.pool_problems("n1", "s1", "pve/data", pool)] == codes
