"""Tests on real daemons that HA says what it can't protect or move, and that this blocks nothing."""

from __future__ import annotations

import time
from types import SimpleNamespace
from typing import Any

import pytest
from driven_clock import hurry
from three_nodes import TaskFailed, ThreeNodes, until

from kvorum.api.declaration import Identity
from kvorum.core.errors import KvorumError
from kvorum.guests.model.registry import config_path
from kvorum.ha.daemons.facts import GuestFacts
from kvorum.ha.outlook.prospects import Prospects
from kvorum.ha.settings.changes import read_status
from kvorum.ha.status import reports
from kvorum.replication.records import freshness
from kvorum.server.peers import form_fields
from kvorum.store import ClusterLog

SHARED = "shared:0.01"


async def warnings_of(cluster: ThreeNodes, verb: str, path: str, **parameters: object) -> str:
    """Calls a method on n1, and returns the warnings of its answer."""
    daemon = cluster["n1"].daemon
    answer = await daemon.caller.answer(
        daemon.router.match(verb, path), Identity("root@pam"), form_fields(parameters)
    )
    return "\n".join(answer.warnings)


async def status(cluster: ThreeNodes, id: str) -> dict[str, Any]:
    return next(row for row in await cluster.call("GET", "/cluster/ha/status/current") if row["id"] == id)


async def outlook(cluster: ThreeNodes, node: str) -> dict[str, Any]:
    return next(row for row in await cluster.call("GET", "/kvorum/cluster/ha/outlook") if row["node"] == node)


async def protect_by_replica(cluster: ThreeNodes) -> None:
    """Replicates VM 100 to n2, puts it under HA, and waits until n2 has announced the replica."""
    await cluster.replicate(100, "n2")
    await cluster.manage(100)
    await until(lambda: cluster["n1"].service(Prospects).replica_on(100, "n2"))


async def problems(cluster: ThreeNodes, node: str = "n1") -> dict[str, str]:
    check = next(check for check in cluster[node].daemon.services.checks.all() if check.name == "ha-guests")
    return {problem.code: f"{problem.message} {problem.remedy}" for problem in await check.find()}


async def test_each_change_that_ends_the_protection_warns_and_the_outlook_follows(
    monkeypatch: pytest.MonkeyPatch, three_nodes: ThreeNodes
) -> None:
    cluster, logged = three_nodes, list[str]()
    monkeypatch.setattr(ClusterLog, "note", lambda self, user, text, severity: logged.append(text))
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await cluster.create(101)
    await protect_by_replica(cluster)
    row = await outlook(cluster, "n1")
    (fate,), (stopped,) = row["guests"], row["stopped"]
    assert (fate["target"], fate["replica"]["job"], stopped["vmid"], row["resets"]) == (
        "n2",
        "100-0",
        101,
        [],
    )
    assert not await problems(cluster)
    assert not await warnings_of(cluster, "PUT", "/nodes/n1/qemu/100/config", description="harmless")

    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    (fate,) = (await outlook(cluster, "n1"))["guests"]
    assert fate["replica"]["neglect"] == "disabled" and "waits for its node" in fate["remarks"][-1]
    assert not await problems(cluster), "the replica is still young enough"
    assert not await warnings_of(cluster, "PUT", "/cluster/replication/100-0", disable=0)

    pending = await warnings_of(cluster, "PUT", "/nodes/n1/qemu/100/config", ide1="local:0.01,replicate=0")
    assert "removed from the pending changes" in pending
    assert "'local' is not available on node 'n2'" in await warnings_of(
        cluster, "PUT", "/storage/local", nodes="n1"
    )
    assert not await warnings_of(cluster, "PUT", "/storage/local", delete="nodes")
    rule = {"rule": "home", "type": "node-affinity", "resources": "vm:100", "nodes": "n1", "strict": 1}
    assert "If n1 fails, vm:100 can't start" in await warnings_of(
        cluster, "POST", "/cluster/ha/rules", **rule
    )
    await cluster.call("DELETE", "/cluster/ha/rules/home")

    file = cluster.store.read(config_path("n1", 100))
    assert file is not None
    await cluster.store.write(file.path, f"virtio1: local:100/vm-100-disk-9.raw,replicate=0\n{file.text}")
    hurry(10)
    await until(lambda: any("remove replicate=0" in text for text in logged))
    hurry(1)
    assert "remove replicate=0" in (await problems(cluster))["ha-unprotected"]
    assert "target" not in (await outlook(cluster, "n1"))["guests"][0]

    await cluster["n3"].kill()
    assert (await outlook(cluster, "n2"))["pauses"][0]["node"] == "n1"
    assert not (await outlook(cluster, "n2"))["shutdown_resets"]
    assert not (await outlook(cluster, "n3"))["online"]
    assert "n1 pauses its HA guests" in (await status(cluster, "lrm:n2"))["kvorum-trouble"]
    assert "ha-no-majority" in await problems(cluster)


async def test_a_guest_with_a_foreign_disk_is_named_and_stays_while_its_node_is_emptied(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await cluster.create(101, scsi0=SHARED)
    await protect_by_replica(cluster)
    await cluster.manage(101)
    own = cluster.config(100).document.render()
    await cluster.store.write(config_path("n1", 100), f"unused0: local:102/vm-102-disk-0.raw\n{own}")
    assert "another VM" in (await outlook(cluster, "n1"))["guests"][0]["immovable"]
    assert "another VM" in (await problems(cluster))["ha-immovable"]
    with pytest.raises(KvorumError, match=r"can't move to n2\..*another VM"):
        await cluster.call("POST", "/cluster/ha/resources/100/relocate", {"node": "n2"})
    with pytest.raises(TaskFailed, match="another VM"):
        await cluster.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1})

    said = await warnings_of(cluster, "POST", "/kvorum/cluster/ha/maintenance", node="n1", enable=1)
    assert "vm:100 stays on n1. " in said and "another VM" in said and "vm:101" not in said
    await until(lambda: read_status(cluster.store).resources["vm:101"].node != "n1")
    assert (await status(cluster, "lrm:n1"))["kvorum-maintenance"] == {
        "leaving": [],
        "staying": ["vm:100"],
        "done": 1,
    }
    assert len(await cluster.tasks("n1", "qmigrate")) == 1, "HA has not tried to move VM 100"
    with pytest.raises(KvorumError, match="in maintenance"):
        await cluster.call("POST", "/cluster/ha/resources/101/migrate", {"node": "n1"})
    await cluster.store.write(config_path("n1", 100), own)
    await until(lambda: cluster.runs_on(100) == "n2")


async def test_a_task_that_opens_a_gap_has_the_warning_in_its_log(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2")
    await protect_by_replica(three_nodes)
    await three_nodes.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    task = await three_nodes.run("POST", "/nodes/n1/qemu/100/snapshot", {"snapname": "before"})
    assert task.status == "OK" and "WARN: If n1 fails, vm:100 starts without a part" in task.log


async def test_a_guest_in_error_keeps_its_reason_and_takes_no_orders(three_nodes: ThreeNodes) -> None:
    cluster, path = three_nodes, "/cluster/ha/resources/100"
    await cluster.create(100, scsi0=SHARED)
    await cluster.manage(100, "stopped")
    await cluster.call("PUT", "/storage/shared", {"disable": 1})
    await cluster.call("PUT", path, {"state": "started", "max_restart": 5, "max_relocate": 0})
    await until(lambda: cluster.ha_state(100) == "error")
    assert len(await cluster.tasks("n1", "qmstart")) == 1, "a restart can't help"
    await cluster["n1"].restart_daemon()
    await until(lambda: not reports.lrm_reports(cluster["n2"].store)["n1"].failed)
    assert "disabled" in (await status(cluster, "service:vm:100"))["kvorum-error"]
    assert "'shared' is disabled" in (await problems(cluster))["ha-error"]
    for verb, where, parameters in (
        ("PUT", path, {"state": "started"}),
        ("POST", f"{path}/migrate", {"node": "n2"}),
    ):
        with pytest.raises(KvorumError, match="HA stopped trying to run vm:100"):
            await cluster.call(verb, where, parameters)
    assert "HA stopped trying" in await warnings_of(
        cluster, "PUT", path, state="started", comment="by a tool"
    )

    await cluster.call("PUT", "/storage/shared", {"disable": 0})
    await cluster.call("PUT", path, {"state": "disabled"})
    await cluster.call("PUT", path, {"state": "started"})
    await until(lambda: cluster.runs_on(100) == "n1")
    rule = {"rule": "home", "type": "node-affinity", "resources": "vm:100", "nodes": "n1"}
    await cluster.call("POST", "/cluster/ha/rules", rule)
    assert "from n2 back to n1" in await warnings_of(cluster, "POST", f"{path}/migrate", node="n2")


async def test_no_order_moves_a_guest_to_a_node_that_a_strict_rule_excludes(three_nodes: ThreeNodes) -> None:
    cluster, rules = three_nodes, "/cluster/ha/rules"
    await cluster.create(100, scsi0=SHARED)
    await cluster.manage(100)
    for nodes in ({"nodes": "n1,n3"}, {"nodes": "n2", "affinity": "negative"}):
        rule = {"rule": "away", "type": "node-affinity", "resources": "vm:100", "strict": 1}
        await cluster.call("POST", rules, rule | nodes)
        for order in ("migrate", "relocate"):
            with pytest.raises(KvorumError, match="the strict rule 'away' keeps it off that node"):
                await cluster.call("POST", f"/cluster/ha/resources/vm:100/{order}", {"node": "n2"})
        with pytest.raises(TaskFailed, match="the strict rule 'away'"):
            await cluster.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2", "online": 1})
        assert cluster.runs_on(100) == "n1"
        await cluster.call("DELETE", f"{rules}/away")


async def test_a_call_without_guests_is_not_blamed_for_a_node_that_fails_meanwhile(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await protect_by_replica(cluster)
    (watch,), root = cluster["n1"].daemon.services.observers, SimpleNamespace(allowed=lambda *_: True)
    of_any_guest, of_this_guest = watch.begin(root, []), watch.begin(root, [100])
    await cluster["n2"].kill()
    await until(of_this_guest)
    assert of_any_guest() == []


async def test_without_a_limit_ha_starts_no_replica_that_a_nightly_backup_would_beat(
    monkeypatch: pytest.MonkeyPatch, three_nodes: ThreeNodes
) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="local:0.01,format=qcow2")
    await protect_by_replica(cluster)
    await cluster.call("PUT", "/cluster/replication/100-0", {"disable": 1})
    monkeypatch.setattr(freshness, "_two_intervals_s", lambda event, point: 1800.0)  # not the job's year 2099
    monkeypatch.setattr(GuestFacts, "lost_at", lambda self, node, silent_s: time.time() + 40 * 86400)
    await cluster.call("PUT", "/nodes/n1/qemu/100/config", {"description": "40 days later"})
    assert "target" not in (await outlook(cluster, "n1"))["guests"][0]
    assert "40 days behind" in (await problems(cluster))["ha-unprotected"]
    await cluster.call("PUT", "/cluster/options", {"ha": f"max_replica_age={50 * 86400}"})
    assert (await outlook(cluster, "n1"))["guests"][0]["target"] == "n2"
