"""Tests that an entry which can't take effect says so in its list, in the list of problems and in the log."""

from __future__ import annotations

import shlex
from typing import Any

import pytest
from three_nodes import ThreeNodes, until

from kvorum.core.errors import KvorumError, ParameterError

TROUBLE = "kvorum-trouble"
JOBS = """vzdump: cron
\tschedule 0 2 * * *
\tvmid 100

vzdump: legacy
\tstarttime 02:00
\tdow sat
\tvmid 100

vzdump: gone
\tschedule sat 02:00
\tall 1
\tnode n9

vzdump: later
\tschedule sat 02:00
\tpool web

vzdump: nas
\tschedule sat 02:00
\tvmid 100
\tstorage nas

vzdump: paused
\tschedule sat 02:00
\tvmid 100
\tenabled False # until Monday

backup: typo
\tschedule sat 02:00
\tall 1
"""


async def file_problems(cluster: ThreeNodes, path: str) -> list[dict[str, Any]]:
    rows = await cluster.call("POST", "/cluster/problems", on="n1")
    return [row for row in rows if row["values"].get("file") == f"/etc/pve/{path}"]


async def troubles(cluster: ThreeNodes, path: str, name: str) -> dict[str, str]:
    return {row[name]: row[TROUBLE] for row in await cluster.call("GET", path) if TROUBLE in row}


async def test_jobs_and_matchers_that_never_work_say_so(
    three_nodes: ThreeNodes, caplog: pytest.LogCaptureFixture
) -> None:
    store = three_nodes["n1"].store
    await three_nodes.create(100, scsi0="local:0.01,format=qcow2")
    await store.write("jobs.cfg", JOBS)
    await until(lambda: "'backup' is not a type of entry" in caplog.text)
    marked = await troubles(three_nodes, "/cluster/backup", "id")
    assert list(marked) == ["cron", "legacy", "gone", "later", "nas"]
    assert marked["legacy"].endswith("write 'schedule sat 02:00'")
    assert marked["gone"] == "jobs.cfg line 13: node: there is no node 'n9'"
    assert (await three_nodes.call("GET", "/cluster/backup/gone"))[TROUBLE] == marked["gone"]
    rows = await three_nodes.call("GET", "/cluster/backup")
    assert [row["id"] for row in rows if "next-run" in row] == ["paused"]
    uncovered = "/cluster/backup-info/not-backed-up"
    assert [row["vmid"] for row in await three_nodes.call("GET", uncovered)] == [100]
    listed = await file_problems(three_nodes, "jobs.cfg")
    assert [(row["code"], row["severity"]) for row in listed] == [("entry-without-effect", "error")] * 5
    assert "job-lacks-storage" in [row["code"] for row in await three_nodes.call("GET", "/cluster/problems")]

    # The verdict follows the other file.
    await three_nodes.call("POST", "/pools", {"poolid": "web"})
    await three_nodes.call("PUT", "/pools/web", {"vms": "100"})
    assert "later" not in await troubles(three_nodes, "/cluster/backup", "id")
    assert await three_nodes.call("GET", uncovered) == []
    await store.write("user.cfg", "")
    await until(lambda: caplog.text.count("there is no pool 'web'") > 3)

    await store.write("replication.cfg", "local: 100-0\n\ttarget n2\n\tschedule */5 * * * *\n\nzfs: 100-1\n")
    states = await three_nodes.call("GET", "/nodes/n1/replication")
    assert [row["error"][:23] for row in states] == ["replication.cfg line 3:", "replication.cfg line 5:"]
    assert [row["fail_count"] for row in states] == [1, 1], "monitors read only the count"

    await store.write("notifications.cfg", "matcher: default-matcher\n\ttarget opps\n")
    assert await troubles(three_nodes, "/cluster/notifications/matchers", "name") == {
        "default-matcher": "notifications.cfg line 2: target: there is no target 'opps'"
    }

    await store.write("jobs.cfg", "")
    await store.write("vzdump.cron", "30 2 * * 1-5 root vzdump 100 --quiet 1 --storage local >/dev/null\n")
    (cron,) = await file_problems(three_nodes, "vzdump.cron")
    _, _, path, *options = shlex.split(cron["message"].partition("with: ")[2].partition(";")[0])
    await three_nodes.call("POST", path, {k[2:]: v for k, v in zip(options[::2], options[1::2], strict=True)})
    (job,) = await three_nodes.call("GET", "/cluster/backup")
    assert (job["schedule"], job["vmid"], TROUBLE in job) == ("mon..fri 02:30", "100", False)

    with pytest.raises(ParameterError, match="'bridge' is empty"):
        await three_nodes.call("PUT", "/nodes/n1/qemu/100/config", {"net0": "virtio,bridge="})
    await store.write("firewall/100.fw", "[OPTIONS]\nenable: 1\n[RULES]\nIN ACCEPT -source +nobody\n")
    (warning,) = await file_problems(three_nodes, "firewall/100.fw")
    assert warning["object"] == {"type": "guest", "id": "100"}


async def test_a_negative_node_rule_keeps_a_guest_off_its_nodes(three_nodes: ThreeNodes) -> None:
    await three_nodes.create(100)
    await three_nodes.manage(100)
    rule = {"type": "node-affinity", "resources": "vm:100", "affinity": "negative", "strict": True}
    for nodes, reason in (("n1,n2,n3", "off all nodes"), ("n1:2", "no priorities")):
        with pytest.raises(KvorumError, match=reason):
            await three_nodes.call("POST", "/cluster/ha/rules", {**rule, "rule": "away", "nodes": nodes})
    await three_nodes.call("POST", "/cluster/ha/rules", {**rule, "rule": "away", "nodes": "n1,n2"})
    await until(lambda: three_nodes.runs_on(100) == "n3")
    (row,) = await three_nodes.call("GET", "/cluster/ha/rules")
    assert (row["affinity"], row["nodes"], TROUBLE in row) == ("negative", "n1,n2", False)
