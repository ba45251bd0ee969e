"""Tests ``GET /cluster/problems``: what it derives from the cluster's state, and who sees which entry."""

from __future__ import annotations

from pathlib import Path
from unittest.mock import ANY

import pytest
from memory_store import MemoryStore
from problem_world import ANNA, ROOT, Cluster, rows, with_guests

from kvorum.api.declaration import Identity
from kvorum.cli.arguments import Presentation
from kvorum.cli.output.problems import listing as printed
from kvorum.cluster.watch import report as watch
from kvorum.core.errors import ParameterError
from kvorum.core.features import Advertised
from kvorum.core.paths import Paths
from kvorum.core.problems import Object, Problem, Severity
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.checks import storages
from kvorum.monitoring.problems.listing import MAX_ENTRIES
from kvorum.storage import Storages, statistics
from kvorum.storage.statistics import StorageRecord


def fault(object: Object, code: str = "fault", severity: Severity = Severity.WARNING) -> Problem:
    return Problem(code, severity, object, "It fails.", "Mend it.", {"id": object.id})


async def seen(store: MemoryStore, who: Identity = ROOT, node: str | None = None) -> list[str]:
    return [f"{row['code']} {row['object']['id']}".strip() for row in await rows(store, who, node)]


@pytest.fixture
async def cluster() -> Cluster:
    return await with_guests()


async def test_a_healthy_cluster_has_no_entries(cluster: Cluster) -> None:
    assert await rows(cluster) == []
    assert printed([], Presentation()) == "No problems found.\n"


async def test_a_standalone_node_is_silent_until_it_has_reported() -> None:
    store = MemoryStore("n1")
    assert await seen(store) == ["node-silent n1"]
    await store.publish(report.KEY, report.encode("n1", []))
    assert await seen(store) == []


async def test_equal_entries_of_several_nodes_become_one(cluster: Cluster) -> None:
    for node in ("n1", "n3"):
        cluster.reports(node, fault(Object.storage("nas")))
    assert await rows(cluster) == [
        {
            "code": "fault",
            "severity": "warning",
            "object": {"type": "storage", "id": "nas"},
            "nodes": ["n1", "n3"],
            "message": "It fails.",
            "remedy": "Mend it.",
            "values": {"id": "nas"},
            "group": ANY,
        }
    ]


async def test_the_command_prints_each_entry_with_its_nodes_and_remedy(cluster: Cluster) -> None:
    cluster.reports("n1", fault(Object.storage("nas")), fault(Object.node("n2"), "port", Severity.ERROR))
    cluster.reports("n2", fault(Object.node("n2")))
    assert printed(await rows(cluster), Presentation()) == (
        "ERROR    It fails. [port]\n         Seen from: n1\n         Remedy: Mend it.\n\n"
        "WARNING  It fails. [fault]\n         Remedy: Mend it.\n\n"
        "WARNING  It fails. [fault]\n         Affected nodes: n1\n         Remedy: Mend it.\n\n"
        "1 error, 2 warnings.\n"
    )


async def test_an_offline_node_is_an_entry_and_its_last_report_is_dropped(cluster: Cluster) -> None:
    cluster.reports("n3", fault(Object.node("n3")))
    cluster.lose("n3")
    assert await seen(cluster) == ["node-offline n3"]


async def test_a_node_without_quorum_answers(cluster: Cluster) -> None:
    cluster.reports("n1", fault(Object.node("n1")))
    cluster.lose("n1", "n2", "n3", reason="no quorum")  # without Corosync, n1 is no member itself
    assert await seen(cluster) == ["read-only n1", "node-offline n2", "node-offline n3", "fault n1"]


async def test_silent_nodes_and_different_versions_are_entries(cluster: Cluster) -> None:
    cluster.put(report.KEY, "n2", b"junk")
    del cluster.values[report.KEY]["n3"]
    cluster.runs("n3", Advertised("0.6.0", ()))
    assert await seen(cluster) == ["node-silent n2", "node-silent n3", "versions-differ"]


@pytest.mark.parametrize(
    ("who", "expected"),
    [
        (ROOT, ["", "n1", "n2", "nas", "other", "100", "200", "300"]),
        (ANNA, ["nas", "100", "300"]),
        (Identity("anna@pve", "full"), ["nas", "100", "300"]),
        (Identity("anna@pve", "narrow"), ["100"]),
        (Identity("nina@pve"), ["n2"]),
        (Identity("nobody@pve"), []),
    ],
)
async def test_users_and_tokens_see_only_their_own_objects(
    cluster: Cluster, who: Identity, expected: list[str]
) -> None:
    objects = [Object.cluster(), *map(Object.node, ("n1", "n2")), *map(Object.storage, ("nas", "other"))]
    cluster.reports("n1", *map(fault, [*objects, *map(Object.guest, (100, 200, 300))]))
    assert [row["object"]["id"] for row in await rows(cluster, who)] == expected


async def test_a_tenant_learns_that_the_node_of_her_guest_is_offline(cluster: Cluster) -> None:
    cluster.lose("n2", "n3")
    assert await seen(cluster, ANNA) == ["guest-unreachable 300", "storage-unchecked nas"]
    assert await seen(cluster, Identity("nobody@pve")) == []


@pytest.mark.parametrize("code", ["check-failed", "check-hangs", "report-too-long"])
async def test_a_tenant_learns_that_a_report_is_incomplete(cluster: Cluster, code: str) -> None:
    cluster.reports("n1", fault(Object.node("n1"), code))
    assert await seen(cluster, ANNA) == ["storage-unchecked nas", "guest-unchecked 100"]


async def test_a_tenant_learns_that_no_storage_works_but_not_what_the_file_says(
    cluster: Cluster, tmp_path: Path
) -> None:
    await cluster.write("storage.cfg", "hush\n")
    for node in cluster.all:
        cluster.reports(node, *await storages.check(Storages(cluster, Paths.under(tmp_path), ()), node))
    assert await seen(cluster) == ["storage-config-invalid"]
    assert await seen(cluster, ANNA) == ["guest-storage-unusable 100", "guest-storage-unusable 300"]
    assert "hush" not in repr(await rows(cluster, ANNA))
    assert await seen(cluster, Identity("nobody@pve")) == []


async def test_the_list_can_be_limited_to_one_node(cluster: Cluster) -> None:
    cluster.reports("n1", fault(Object.node("n1")), fault(Object.node("n2"), "port"))
    cluster.reports("n2", fault(Object.guest(200)))
    assert await seen(cluster, node="n2") == ["port n2", "fault 200"]
    with pytest.raises(ParameterError, match="there is no node 'n9'; use one of: n1, n2, n3"):
        await rows(cluster, node="n9")


async def test_the_list_of_a_large_cluster_is_limited_and_counts_the_rest() -> None:
    cluster = Cluster(32)
    for index, node in enumerate(cluster.all):
        cluster.reports(node, *(fault(Object.guest(vmid)) for vmid in range(100 + index, 2100, 32)))
    cluster.lose("n32")
    first, *_, last = answer = await rows(cluster)
    assert (len(answer), first["code"]) == (MAX_ENTRIES + 1, "node-offline")
    assert (last["code"], last["values"]) == ("list-too-long", {"count": 2000 - 62 + 1 - MAX_ENTRIES})


async def test_one_loose_cable_is_one_entry() -> None:
    cluster = Cluster(5)
    for node in ("n1", "n2", "n4", "n5"):
        warning = watch.Warning("link-down", tuple(sorted((node, "n3"))), 1, "")
        cluster.put(watch.KEY, node, watch.encode(watch.Report(warnings=(warning,))))
    (row,) = await rows(cluster)
    assert row["message"] == "Corosync's link 1 between node n3 and n1, n2, n4, n5 is down."
    cluster.lose("n3")
    assert await seen(cluster) == ["node-offline n3"]


@pytest.mark.parametrize(
    ("ahead_ms", "wrong", "message"),
    [
        (
            {"n2": 4, "n3": -42_000},
            ("n3",),
            "The clock of node n3 differs from the other nodes' clocks by 42 s.",
        ),
        (
            {"n2": 7000, "n3": 7000},
            ("n1",),
            "The clock of node n1 differs from the other nodes' clocks by 7 s.",
        ),
        ({"n2": 3000}, ("n1", "n2"), "The clocks of the nodes n1 and n2 differ by 3 s."),
    ],
)
async def test_a_wrong_clock_is_an_entry(
    cluster: Cluster, ahead_ms: dict[str, int], wrong: tuple[str, ...], message: str
) -> None:
    clocks = tuple(watch.ClockRow(node, ms, 1, 0) for node, ms in ahead_ms.items())
    measured = watch.Report((), clocks, (watch.Warning("clock-apart", wrong, None, ""),))
    cluster.put(watch.KEY, "n1", watch.encode(measured))
    assert [row["message"] for row in await rows(cluster)] == [message]


async def test_a_full_shared_storage_is_one_entry(cluster: Cluster) -> None:
    for node, used in (("n1", 949), ("n3", 951)):
        records = [
            StorageRecord(
                storage="nas", plugintype="nfs", shared=True, available=True, disk=used, maxdisk=1000
            ),
            StorageRecord(storage="other", plugintype="dir", available=True, disk=used - 50, maxdisk=1000),
        ]
        cluster.put(statistics.KEY, node, statistics.encode(records))
    assert [(row["values"], row["nodes"]) for row in await rows(cluster)] == [
        ({"storage": "nas", "percent": 95}, ["n1", "n3"]),
        ({"storage": "other", "percent": 90}, ["n3"]),
    ]


async def test_no_entry_predicts_the_failure_of_a_node_that_is_offline(cluster: Cluster) -> None:
    forecast = Problem("ha-no-majority", Severity.WARNING, Object.cluster(), "If.", "Mend.", {"node": "n2"})
    cluster.reports("n1", forecast)
    assert await seen(cluster) == ["ha-no-majority"]
    cluster.lose("n2", "n3", reason="no quorum: 1 of 3 votes are here (n1), 2 are needed")
    by_code = {row["code"]: row for row in await rows(cluster)}
    assert by_code.keys() == {"read-only", "node-offline"}
    assert by_code["read-only"]["values"]["cause"] == "no-quorum"
