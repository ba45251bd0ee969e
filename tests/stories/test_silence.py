"""Tests that silence is good news: the heartbeat stops when something is wrong, and a lasting gap warns."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from typing import Any

import pytest
from metrics_world import eventually
from stream_server import tcp_server
from three_nodes import ThreeNodes

from kvorum.core.errors import ParameterError
from kvorum.core.problems import Object, Problem, Severity
from kvorum.monitoring.problems import report
from kvorum.monitoring.problems.findings import open_errors
from kvorum.monitoring.verdict import gap_record
from kvorum.monitoring.verdict.gaps import Gaps
from kvorum.notifications import heartbeat
from kvorum.notifications.senders import Senders
from kvorum.store import Edit

PATH, TOKEN = "/kvorum/cluster/notifications/heartbeat", "Xk3vB9qLm2"  # as short as Uptime Kuma's older ones


class Monitor:
    """A monitoring service. It repeats the request when it refuses one."""

    url, status, calls, text = "", 200, 0, b""

    async def answer(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        request = await reader.readuntil(b"\r\n\r\n")
        assert request.startswith(f"GET /api/push/{TOKEN}?status=up&ping= ".encode())
        self.calls += 1
        writer.write(b"HTTP/1.0 %d Said\r\n\r\n%s" % (self.status, self.text or request))


@pytest.fixture
async def monitor() -> AsyncIterator[Monitor]:
    monitor = Monitor()
    async with tcp_server(monitor.answer) as port:
        monitor.url = f"http://127.0.0.1:{port}/api/push/{TOKEN}?status=up&ping="
        yield monitor


async def listed(cluster: ThreeNodes, code: str) -> list[dict[str, Any]]:
    await cluster.call("POST", "/cluster/problems", on="n1")
    return [row for row in await cluster.call("POST", "/cluster/problems", on="n2") if row["code"] == code]


async def test_the_heartbeat_is_tried_first_and_then_called_by_one_node(
    three_nodes: ThreeNodes, monitor: Monitor
) -> None:
    cluster, monitor.status = three_nodes, 404
    with pytest.raises(ParameterError, match="the server answered 404") as refusal:
        await cluster.call("POST", PATH, {"url": monitor.url})
    assert TOKEN not in str(refusal.value) and await cluster.call("GET", PATH) == {"state": "off"}

    monitor.status = 200
    await cluster.call("POST", PATH, {"url": monitor.url}, on="n2")

    async def status() -> object:
        row = await cluster.call("GET", PATH, on="n3")
        return row["state"] != "silent" and row

    row = await eventually(status)
    assert (row["node"], row["server"]) == ("n1", "127.0.0.1") and TOKEN not in str(row)
    await cluster.call("DELETE", PATH)
    assert await cluster.call("GET", PATH) == {"state": "off"} and not heartbeat.read_url(cluster.store)


@pytest.mark.parametrize("text", [b"OK (not found)", b"OK (rate limited)"])
async def test_a_call_that_healthchecks_ignores_is_a_failure(
    three_nodes: ThreeNodes, monitor: Monitor, text: bytes
) -> None:
    monitor.text = text
    with pytest.raises(ParameterError, match="has ignored the call"):
        await three_nodes.call("POST", PATH, {"url": monitor.url})


@pytest.mark.parametrize(
    "text",
    [
        b"<!DOCTYPE html>\n<title>Log in</title>",
        b'\n\n<html lang="en"><head>',
        b"\xef\xbb\xbf<!doctype html>",
        pytest.param(b"<!-- " + b"licence " * 150 + b"--><html>", id="comment"),
    ],
)
async def test_a_web_page_is_no_heartbeat(three_nodes: ThreeNodes, monitor: Monitor, text: bytes) -> None:
    monitor.text = text
    with pytest.raises(ParameterError, match="has answered with a web page"):
        await three_nodes.call("POST", PATH, {"url": monitor.url})


async def test_the_heartbeat_stops_for_an_error_until_it_is_acknowledged_and_without_quorum(
    three_nodes: ThreeNodes, monitor: Monitor
) -> None:
    cluster, planted = three_nodes, [Problem("a", Severity.WARNING, Object.node("n2"), "A.", "Mend it.")]

    async def find() -> list[Problem]:
        return planted

    async def callers() -> list[str]:
        """Lets a new heartbeat on each node take one step. The daemons have no URL, so they don't call."""
        found = []
        for node in (each for each in cluster.nodes.values() if each.is_up):
            beat = heartbeat.Heartbeat(node.store, node.service(Senders), lambda n=node: errors(n.store))
            before = monitor.calls
            await beat._step()
            found += [node.name] * (monitor.calls - before)
        return found

    def errors(store: Any) -> list[str]:
        return [code for code in open_errors(store) if code in ("a", "b", "node-offline")]

    cluster["n2"].daemon.services.checks.add("planted", find)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(heartbeat, "read_url", lambda store: monitor.url)
        assert await listed(cluster, "a") and await callers() == ["n1"]
        planted.append(Problem("b", Severity.ERROR, Object.node("n2"), "B.", "Mend it."))
        assert await listed(cluster, "b") and await callers() == []
        await cluster.call("PUT", "/kvorum/cluster/problems/acknowledgement", {"problem": "b"})
        assert await callers() == ["n1"]
        await cluster["n1"].kill()
        assert await callers() == []
        await cluster.call("PUT", "/kvorum/cluster/problems/acknowledgement", {"problem": "node-offline"})
        assert await callers() == ["n2"]
        await cluster["n3"].kill()
        assert await callers() == []


async def test_the_heartbeat_stops_while_a_node_can_t_tell_its_errors(three_nodes: ThreeNodes) -> None:
    cluster = three_nodes
    for node in cluster.nodes:
        await cluster.call("POST", "/cluster/problems", on=node)
    assert "node-silent" not in open_errors(cluster["n1"].store)
    cluster["n2"].store.keep_published(report.KEY, None)
    assert "node-silent" in open_errors(cluster["n1"].store)


async def test_only_a_lasting_failure_of_the_heartbeat_is_a_problem(
    three_nodes: ThreeNodes, monitor: Monitor, monkeypatch: pytest.MonkeyPatch
) -> None:
    node, monitor.status = three_nodes["n1"], 502
    monkeypatch.setattr(heartbeat, "read_url", lambda store: monitor.url)
    beat = heartbeat.Heartbeat(node.store, node.service(Senders), list)
    for _ in range(heartbeat.MAX_FAILURES):
        assert await beat.problems() == []
        await beat._step()
    (problem,) = await beat.problems()
    assert "the server answered 502" in problem.message and TOKEN not in problem.message
    monitor.status = 200
    await beat._step()
    assert await beat.problems() == []


async def test_a_gap_is_a_warning_after_a_day_on_any_node_until_it_is_not_needed(
    three_nodes: ThreeNodes,
) -> None:
    cluster = three_nodes
    await cluster.create(100, scsi0="shared:0.001")

    async def is_recorded() -> bool:
        await cluster["n1"].service(Gaps).record()
        return "backup" in gap_record.parse(Edit(cluster.store).text(gap_record.FILE)).get(100, {})

    await eventually(is_recorded)
    assert await listed(cluster, "protection-gap") == []
    record = gap_record.parse(Edit(cluster.store).text(gap_record.FILE))
    older = {100: {part: since - gap_record.LASTING_S for part, since in record[100].items()}}
    await cluster.store.write(gap_record.FILE, gap_record.render(older))
    await cluster.run("POST", "/nodes/n1/qemu/100/migrate", {"target": "n2"})
    await cluster["n2"].service(Gaps).record()
    (row,) = await listed(cluster, "protection-gap")
    assert (row["severity"], row["nodes"]) == ("warning", ["n2"]) and "in its backups" in row["message"]

    await cluster.call("PUT", "/kvorum/cluster/protection", {"vmid": 100, "backup": 0})
    (row,) = await listed(cluster, "protection-gap")
    assert "against a node's failure" in row["message"]
    await cluster.call("PUT", "/kvorum/cluster/protection", {"vmid": 100, "ha": 0})
    assert await listed(cluster, "protection-gap") == []
    await cluster["n2"].service(Gaps).record()
    assert gap_record.parse(Edit(cluster.store).text(gap_record.FILE)) == {}
