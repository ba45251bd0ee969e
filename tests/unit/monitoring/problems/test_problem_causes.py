"""Tests how the list of problems is sorted by causes, and how long an acknowledgement holds."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest
from problem_world import ANNA, ROOT, Cluster, rows, with_guests

from kvorum.api.access import AccessAuthority
from kvorum.api.declaration import Context, Identity, Services
from kvorum.cli.arguments import Presentation
from kvorum.cli.output.problems import listing as printed
from kvorum.core.errors import ParameterError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.monitoring.problems import acknowledgements
from kvorum.monitoring.problems.methods import AcknowledgeParameters, acknowledge
from kvorum.monitoring.problems.service import expire_acknowledgements


@pytest.fixture
async def cluster() -> Cluster:
    return await with_guests()


def entry(code: str, object: Object, severity: Severity = Severity.WARNING, **values: str | int) -> Problem:
    return Problem(code, severity, object, f"It fails on {object.id}.", "Mend it.", values)


def no_bridge(node: str) -> Problem:
    return entry("no-bridge", Object.node(node), node=node)


def failed(vmid: int, target: str) -> Problem:
    values: dict[str, str | int] = {"vmid": vmid, "job": f"{vmid}-0", "target": target, "reason": "refused"}
    return replace(entry("replication-failed", Object.guest(vmid), Severity.ERROR), values=values)


def filling(percent: int, severity: Severity = Severity.WARNING) -> Problem:
    return entry("thin-pool-filling", Object.node("n1"), severity, node="n1", pool="data", percent=percent)


async def groups(store: Cluster) -> list[list[str]]:
    found: dict[str, list[str]] = {}
    for row in await rows(store):
        name = f"{row['code']} {row['object']['id']}".strip()
        found.setdefault(row["group"], []).append(f"({name})" if row.get("consequence") else name)
    return list(found.values())


async def know(store: Cluster, problem: str, *, undo: bool = False) -> None:
    context = Context(store, Services(), ROOT, AccessAuthority(store))
    await acknowledge(context, AcknowledgeParameters(problem=problem, undo=undo))


async def known(store: Cluster, who: Identity = ROOT) -> list[Any]:
    """Returns the acknowledgement of each row, after the nodes have removed those that have ended."""
    await expire_acknowledgements(store)
    return [row["acknowledged"] for row in await rows(store, who) if "acknowledged" in row]


async def test_the_files_and_disks_of_a_losing_side_are_one_cause(cluster: Cluster) -> None:
    kept = [
        entry("replica-kept", Object.guest(vmid), vmid=vmid, target="n1", cause=cause)
        for vmid, cause in ((100, "undone"), (200, "differs"))
    ]
    cluster.reports("n1", entry("files-set-aside", Object.cluster(), node="n1"), *kept)
    assert sorted(await groups(cluster)) == [["files-set-aside", "(replica-kept 100)"], ["replica-kept 200"]]


async def test_the_same_fault_of_several_nodes_is_one_cause_but_two_disks_are_two(cluster: Cluster) -> None:
    for node, vmid in (("n1", 100), ("n2", 200)):
        lacks = entry("guest-bridge-missing", Object.guest(vmid), vmid=vmid, node=node, bridge="vmbr0")
        disk = entry("disk-failing", Object.node(node), Severity.ERROR, node=node, disk="sda")
        cluster.reports(node, no_bridge(node), lacks, disk)
    assert await groups(cluster) == [
        ["disk-failing n1"],
        ["disk-failing n2"],
        ["no-bridge n1", "no-bridge n2", "(guest-bridge-missing 100)", "(guest-bridge-missing 200)"],
    ]
    assert {row["code"] for row in await rows(cluster) if row.get("risks_data")} == {"disk-failing"}


async def test_what_follows_from_an_offline_node_belongs_to_that_node(cluster: Cluster) -> None:
    await cluster.write("replication.cfg", "local: 100-0\n\ttarget n3\n\nlocal: 200-0\n\ttarget n1\n")

    def unprotected(vmid: int) -> Problem:
        return entry("ha-unprotected", Object.guest(vmid), vmid=vmid, cause="replica")

    majority = entry("ha-no-majority", Object.cluster(), node="n1")
    cluster.reports("n1", failed(100, "n3"), unprotected(100), majority)
    cluster.reports("n2", failed(200, "n1"), unprotected(200))
    cluster.lose("n3")
    assert await groups(cluster) == [
        ["node-offline n3", "(replication-failed 100)", "(ha-no-majority)", "(ha-unprotected 100)"],
        ["replication-failed 200"],
        ["ha-unprotected 200"],
    ]
    assert [row["object"]["id"] for row in await rows(cluster, ANNA) if row.get("awaits") == "n3"] == [
        "100"
    ] * 2


async def test_an_acknowledgement_covers_later_consequences_and_can_be_undone(cluster: Cluster) -> None:
    cluster.lose("n3")
    await know(cluster, "node-offline")
    cluster.reports("n1", failed(100, "n3"))
    assert [each["user"] for each in await known(cluster)] == ["root@pam"] * 2
    assert "\n         Acknowledged by root@pam at 2" in printed(await rows(cluster), Presentation())
    await know(cluster, "node-offline:n3", undo=True)
    assert await known(cluster) == []


async def test_an_acknowledgement_ends_with_its_problem(cluster: Cluster) -> None:
    cluster.lose("n3")
    await know(cluster, "node-offline")
    cluster.lose()
    assert await known(cluster) == []
    cluster.lose("n3")
    assert await known(cluster) == []


@pytest.mark.parametrize("worse", [filling(93), filling(90, Severity.ERROR)])
async def test_an_acknowledgement_ends_for_good_when_it_gets_worse(cluster: Cluster, worse: Problem) -> None:
    cluster.reports("n1", filling(90))
    await know(cluster, "thin-pool-filling")
    cluster.reports("n1", filling(92))
    assert len(await known(cluster)) == 1
    for now in (worse, filling(90)):
        cluster.reports("n1", now)
        assert await known(cluster) == []


async def test_a_problem_that_returns_to_a_node_is_new_but_a_reboot_ends_nothing(cluster: Cluster) -> None:
    for node in ("n1", "n2"):
        cluster.reports(node, no_bridge(node))
    await know(cluster, "no-bridge")
    cluster.lose("n2")
    assert len(await known(cluster)) == 1
    cluster.lose()
    assert len(await known(cluster)) == 2
    cluster.reports("n2")
    assert len(await known(cluster)) == 1
    cluster.reports("n2", no_bridge("n2"))
    assert await known(cluster) == []


async def test_a_guests_problem_stays_known_on_another_node_and_its_tenant_sees_no_name(
    cluster: Cluster,
) -> None:
    cluster.reports("n1", failed(100, "n3"))
    await know(cluster, "replication-failed")
    cluster.reports("n1")
    cluster.reports("n2", failed(100, "n3"))
    assert [list(each) for each in await known(cluster, ANNA)] == [["time"]]


async def test_a_wrong_name_is_refused_with_the_right_ones(cluster: Cluster) -> None:
    cluster.reports("n1", failed(100, "n3"))
    cluster.lose("n2", "n3")
    for name, reason in {
        "node-offline": r"use one of: node-offline:n2 \(Node n2 is offline.\); node-offline:n3",
        "replication-failed": "only follows from node-offline:n3",
        "no-bridge": "there is no problem 'no-bridge' now",
    }.items():
        with pytest.raises(ParameterError, match=reason):
            await know(cluster, name)
    with pytest.raises(ParameterError, match="nobody has acknowledged"):
        await know(cluster, "node-offline:n2", undo=True)
    assert cluster.read(acknowledgements.FILE) is None


async def test_a_damaged_file_hides_no_problem(cluster: Cluster) -> None:
    cluster.lose("n3")
    await cluster.write(acknowledgements.FILE, '{"node-offline:n3": 1}')
    assert await known(cluster) == []
    await know(cluster, "node-offline")
    assert len(await known(cluster)) == 1
