"""Sends figures to Debian's InfluxDB and VictoriaMetrics, and asks them what dashboards ask."""

from __future__ import annotations

import socket
from pathlib import Path
from typing import Any

import pytest
from metrics_world import ODD_NAMES, WEB, World, ask, eventually, free_port, started

from kvorum.core.errors import KvorumError
from kvorum.monitoring.metrics import host
from kvorum.monitoring.metrics.tables import Host

AS_TAGS = {"web", *ODD_NAMES, "end/", "a/,b", "two lines x=1"} - {"end\\", "a\\,b", "two\nlines x=1"}
"""The guests' names after the line protocol, which can't express three of them."""


@pytest.fixture(autouse=True)
def kernel(monkeypatch: pytest.MonkeyPatch) -> None:
    nics = (("vmbr0.10", 11, 12), ("tap100i0", 13, 14), ("tap999i0", 1, 1))
    monkeypatch.setattr(host, "measure", lambda real=host.measure: real()._replace(nics=nics))
    assert host.measure().load != Host().load


async def test_influxdb_answers_the_queries_of_dashboards(world: World, tmp_path: Path) -> None:
    port, udp = free_port(), free_port(socket.SOCK_DGRAM)
    (tmp_path / "influx.conf").write_text(
        f'reporting-enabled = false\nreporting-disabled = true\nbind-address = "127.0.0.1:{free_port()}"\n'
        f'[meta]\ndir = "{tmp_path}/meta"\n[data]\ndir = "{tmp_path}/data"\nwal-dir = "{tmp_path}/wal"\n'
        f'[monitor]\nstore-enabled = false\n[http]\nbind-address = "127.0.0.1:{port}"\nauth-enabled = true\n'
        f'[[udp]]\nenabled = true\nbind-address = "127.0.0.1:{udp}"\ndatabase = "udp"\n'
        'batch-timeout = "50ms"\n'
    )

    async def select(query: str, db: str = "") -> list[list[Any]]:
        (result,) = (await ask(port, "/query", "POST", q=query, db=db, u="pve", p="a:b"))["results"]
        assert "error" not in result, result
        return [
            [*each.get("tags", {}).values(), *row[1:]]
            for each in result.get("series", ())
            for row in each["values"]
        ]

    with started(tmp_path / "server.log", "influxd", "-config", tmp_path / "influx.conf"):
        await eventually(lambda: ask(port, "/ping"))
        await select("CREATE USER pve WITH PASSWORD 'a:b' WITH ALL PRIVILEGES")
        with pytest.raises(KvorumError, match=r"404 Not Found: .*database not found"):
            await world.add("http", "influxdb", port, influxdbproto="http", token="pve:a:b")
        await select("CREATE DATABASE proxmox")
        await select("CREATE DATABASE udp")
        with pytest.raises(KvorumError, match="401 Unauthorized"):
            await world.add("http", "influxdb", port, influxdbproto="http", token="pve:wrong")
        await world.add("http", "influxdb", port, influxdbproto="http", token="pve:a:b", max_body_size=2000)
        await world.add("udp", "influxdb", udp)
        await world.send()
        assert [(state.sent, state.error) for state in world.exporter.states.values()] == [(1, "")] * 2
        await eventually(lambda: select("SELECT * FROM problems", "udp"))
        node, guest = "host =~ /^n1$/ AND time > now() - 1h", "object = 'qemu' AND nodename = 'n1'"
        for db in ("proxmox", "udp"):
            for query, rows in (
                ("SHOW TAG VALUES FROM system WITH KEY = host WHERE object = 'nodes'", [["n1"]]),
                (f"SELECT last(uptime) FROM system WHERE object = 'nodes' AND {node}", [[5]]),
                (f"SELECT mean(cpu) * 100, last(cpus), last(wait), count(avg1) FROM cpustat WHERE {node}",
                 [[25, 4, 0.1, 1]]),
                (f"SELECT last(memused) / last(memtotal), count(swaptotal) FROM memory WHERE {node}",
                 [[0.25, 1]]),
                (f"SELECT last(receive), last(transmit) FROM nics WHERE {node} GROUP BY instance",
                 [["vmbr0.10", 11, 12]]),
                (f"SELECT last(netin), last(netout) FROM nics WHERE {guest} GROUP BY instance",
                 [["tap100i0", 14, 13]]),
                (f"SELECT last(cpu), last(mem), last(diskread), last(pid), last(vmid::field) FROM system "
                 f"WHERE {guest} AND status = 'running' GROUP BY host, vmid",
                 [["web", "100", WEB.cpu, WEB.mem, WEB.diskread, WEB.pid, 100]]),
                ("SELECT last(used), last(avail), last(total) FROM system WHERE object = 'storages' "
                 "GROUP BY host, type", [["nas.1", "nfs", 30, 10, 40]]),
                (f"SELECT last(tolerated_failures) FROM quorum WHERE {node}", [[1]]),
                ("SELECT last(ha_restartable) FROM protection GROUP BY host", [["web", 0]]),
                (f"SELECT last(open) FROM problem WHERE {node} AND id = 'n2' GROUP BY code",
                 [["node-silent", 1]]),
            ):  # fmt: skip
                assert await select(query, db) == rows, (db, query)
            names = await select(f"SHOW TAG VALUES FROM system WITH KEY = host WHERE {guest}", db)
            assert {name for (name,) in names} == AS_TAGS
            assert {type for (type,) in await select("SHOW FIELD KEYS", db)} == {"float", "string"}


async def test_victoria_metrics_takes_the_api_of_influxdb_2_and_graphite(
    world: World, tmp_path: Path
) -> None:
    port, graphite = free_port(), free_port()

    async def values(selector: str, label: str) -> dict[str, float]:
        await ask(port, "/internal/force_flush")
        query = f"last_over_time({selector}[1h]) keep_metric_names"
        answer = await ask(port, "/api/v1/query", query=query, nocache="1")
        return {each["metric"][label]: float(each["value"][1]) for each in answer["data"]["result"]}

    with started(
        tmp_path / "server.log", "victoria-metrics", f"-storageDataPath={tmp_path}/data",
        f"-httpListenAddr=127.0.0.1:{port}", f"-graphiteListenAddr=127.0.0.1:{graphite}",
        "-search.latencyOffset=0s",
    ):  # fmt: skip
        await eventually(lambda: ask(port, "/health"))
        await world.add("influx", "influxdb", port, influxdbproto="http", token="any")
        await world.add("tcp", "graphite", graphite, proto="tcp", path="by.tcp")
        await world.add("udp", "graphite", graphite)
        with pytest.raises(KvorumError, match="is not a port for Graphite's plain text"):
            await world.add("wrong", "graphite", port, proto="tcp")
        await world.send()
        assert [(state.sent, state.error) for state in world.exporter.states.values()] == [(1, "")] * 3
        loads = await eventually(lambda: values('system_cpu{object="qemu",nodename="n1"}', "host"))
        assert loads == dict.fromkeys(AS_TAGS, 0) | {"web": 0.5}
        for prefix in ("by.tcp", "proxmox"):
            selector = f'{{__name__=~"{prefix}.(qemu.100.mem|storages.*.used)"}}'
            found = await eventually(lambda selector=selector: both(values(selector, "__name__")))
            assert found == {f"{prefix}.qemu.100.mem": 512, f"{prefix}.storages.n1.nas%2E1.used": 30}


async def both(query: Any) -> dict[str, float]:
    found = await query
    return found if len(found) >= 2 else {}
