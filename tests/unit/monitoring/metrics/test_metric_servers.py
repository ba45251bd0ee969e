"""Tests how metric servers are saved, and what happens when they fail."""

from __future__ import annotations

import asyncio
import datetime
import json
import socket
import ssl
import threading
from pathlib import Path
from typing import Any

import pytest
from aiohttp import web
from metrics_world import SERVERS, World, encoded, eventually, free_port, http_server
from patient_loop import fast_forward
from three_nodes import ThreeNodes

from kvorum.cluster.keys import certificates
from kvorum.core.errors import Conflict, KvorumError, ParameterError
from kvorum.monitoring.metrics import catalog, configuration, lines, lookup, transport
from kvorum.monitoring.metrics.catalog import Reading, Table
from kvorum.monitoring.metrics.exporter import Exporter
from kvorum.server.cluster_files import CLUSTER_FILES
from kvorum.store import Edit

STATUS = "/kvorum/cluster/metrics/status"
TOKEN = "priv/metricserver/db.pw"


async def accept(request: web.BaseRequest) -> web.Response:
    await request.read()
    return web.Response(status=204)


def text(world: World, path: str) -> str:
    return Edit(world.store).text(path)


async def test_a_token_is_kept_in_priv_and_sent_but_never_returned(world: World) -> None:
    seen = []

    async def receive(request: web.BaseRequest) -> web.Response:
        seen.append((request.path, dict(request.query), request.headers.get("Authorization")))
        return await accept(request)

    async with http_server(receive) as port:
        await world.add("db", "influxdb", port, influxdbproto="http", token="Zq7", api_path_prefix="in/")
        shown = await world.call("GET", f"{SERVERS}/db")
        await world.call("PUT", f"{SERVERS}/db", {"bucket": "a b&c", "digest": shown["digest"]})
        assert seen[-1] == ("/in/api/v2/write", {"org": "proxmox", "bucket": "a b&c"}, "Token Zq7")
        assert text(world, TOKEN) == "Zq7\n" and shown["kvorum-has-secret"] and shown["port"] == port
        assert "Zq7" not in json.dumps([shown, await world.call("GET", SERVERS), text(world, "status.cfg")])
        with pytest.raises(Conflict):
            await world.call("PUT", f"{SERVERS}/db", {"bucket": "other", "digest": shown["digest"]})
        await world.call("DELETE", f"{SERVERS}/db")
        assert (world.store.read(TOKEN), await world.call("GET", SERVERS)) == (None, [])
        await world.store.write(TOKEN, "left by a hand edit")
        await world.add("db", "influxdb", port, influxdbproto="http")
        assert seen[-1][2] is None and world.store.read(TOKEN) is None


async def test_influxdb_3_gets_no_field_with_the_name_of_a_tag(world: World) -> None:
    bodies: list[bytes] = []

    async def receive(request: web.BaseRequest) -> web.Response:
        bodies.append(body := await request.read())
        if body.count(b"vmid=") > 1:
            return web.json_response({"error": "invalid column type for column 'vmid'"}, status=400)
        return web.Response(status=204)

    values = tuple(1 if figure.field in ("vmid", "cpu") else None for figure in catalog.GUESTS.figures)
    reading = Reading("n1", "", 1, [Table(catalog.GUESTS, [(("n1", "100", "web", "qemu"), values)])])
    async with http_server(receive) as port:
        await world.add("db", "influxdb", port, influxdbproto="http", disable=1)
        (section,) = configuration.parse(text(world, "status.cfg")).sections
        sender = transport.Transport(configuration.server_of(section, ""))
        for _ in range(2):
            await sender.send(reading)
    line = b"system,object=qemu,nodename=n1,vmid=100,host=web cpu=1%s 1000000000\n"
    assert bodies == [line % b",vmid=1", line % b"", line % b""]


async def test_a_secret_in_status_cfg_reaches_no_auditor_and_moves_at_the_next_change(world: World) -> None:
    headers = encoded({"Authorization": "Bearer Zq7"})
    entry = f"opentelemetry: otel\n\tserver 127.0.0.1\n\tport 1\n\totel-headers {headers}\n\tdisable\n"
    await world.store.write("status.cfg", f"# ours\n{entry}\totel_header={headers}\n")
    (row,) = await world.call("GET", SERVERS)
    assert "a secret does not belong in this file" in row["kvorum-trouble"]
    shown = [row, await world.call("GET", f"{SERVERS}/otel"), dict(CLUSTER_FILES.report(world.store))]
    assert headers.rstrip("=") not in json.dumps(shown) and "port 1" in shown[2]["status.cfg"]
    await world.store.write("status.cfg", f"# ours\n{entry}")
    await world.call("PUT", f"{SERVERS}/otel")
    assert text(world, "priv/metricserver/otel.headers") == f"{headers}\n"
    assert (
        text(world, "status.cfg") == "# ours\nopentelemetry: otel\n\tserver 127.0.0.1\n\tport 1\n\tdisable\n"
    )


@pytest.mark.parametrize(
    ("type", "key", "value", "advice"),
    [
        ("influxdb", "server", "http://a:Zq7@127.0.0.1", "only a host name"),
        ("influxdb", "token", "Zq7\nport 1", "single line"),
        ("influxdb", "proto", "tcp", "no such setting"),
        ("graphite", "path", "a b", "words with dots"),
        ("opentelemetry", "otel-headers", "Authorization: Zq7", "base64"),
        ("opentelemetry", "otel-headers", encoded({"A": "Zq7\r\nB: c"}), "one line"),
        ("opentelemetry", "otel-resource-attributes", encoded(["a"]), "JSON object"),
    ],
)
async def test_a_wrong_setting_is_refused(world: World, type: str, key: str, value: str, advice: str) -> None:
    with pytest.raises(ParameterError) as refusal:
        await world.add("db", type, 1, disable=1, **{key: value})
    assert advice in refusal.value.errors[key] and "Zq7" not in str(refusal.value.errors)


@pytest.mark.parametrize(
    ("type", "settings"),
    [
        ("influxdb", {}),
        ("influxdb", {"influxdbproto": "http"}),
        ("graphite", {"proto": "tcp"}),
        ("opentelemetry", {}),
    ],
)
async def test_a_server_that_refuses_is_saved_only_as_disabled(
    world: World, type: str, settings: Any
) -> None:
    port = free_port(socket.SOCK_DGRAM if (type, settings) == ("influxdb", {}) else socket.SOCK_STREAM)
    with pytest.raises(KvorumError, match=f"'db' was not saved: .* port {port}: Connection refused"):
        await world.add("db", type, port, **settings)
    assert world.store.read("status.cfg") is None
    await world.add("db", type, port, disable=1, **settings)
    assert await world.exporter.send() == await world.call("GET", STATUS) == []
    with pytest.raises(KvorumError, match="Connection refused"):
        await world.call("PUT", f"{SERVERS}/db", {"delete": "disable"})


@pytest.mark.parametrize(
    ("answer", "error"),
    [
        ({"text": "<html>Log in", "content_type": "text/html"}, "200 OK with a web page"),
        ({"status": 302, "headers": {"Location": "/login"}}, "enter the address that it redirects to"),
        ({"status": 404, "text": '{"message":"no bucket"}', "content_type": "application/json"}, "no bucket"),
    ],
)
async def test_an_answer_that_takes_no_figures_fails_the_test(world: World, answer: Any, error: str) -> None:
    async def receive(request: web.BaseRequest) -> web.Response:
        return web.Response(**answer) if request.path == "/api/v2/write" else await accept(request)

    async with http_server(receive) as port:
        with pytest.raises(KvorumError, match=error):
            await world.add("db", "influxdb", port, influxdbproto="http")


async def test_an_empty_answer_is_no_web_page(world: World) -> None:
    async def receive(request: web.BaseRequest) -> web.Response:
        return web.Response(status=204, content_type="text/html")

    async with http_server(receive) as port:
        await world.add("db", "influxdb", port, influxdbproto="http")
    assert [row["id"] for row in await world.call("GET", SERVERS)] == ["db"]


async def test_an_unknown_certificate_is_accepted_only_on_request(world: World, tmp_path: Path) -> None:
    pair, context = (
        certificates.make_authority(datetime.datetime.now(datetime.UTC)),
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER),
    )
    (tmp_path / "server.pem").write_bytes(pair.certificate + pair.key)
    context.load_cert_chain(tmp_path / "server.pem")
    async with http_server(accept, ssl_context=context) as port:
        with pytest.raises(KvorumError, match="certificate is not accepted"):
            await world.add("db", "influxdb", port, influxdbproto="https")
        await world.add("db", "influxdb", port, influxdbproto="https", verify_certificate=0)
        await world.add("otel", "opentelemetry", port, otel_verify_ssl=0)
    assert [row["id"] for row in await world.call("GET", SERVERS)] == ["db", "otel"]


async def test_udp_is_never_called_ok(world: World) -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as receiver:
        receiver.bind(("127.0.0.1", 0))
        async with world.exporter.running():
            await world.add("db", "influxdb", receiver.getsockname()[1], mtu=512, server="localhost")
            assert "did not refuse" in world.warnings[0]

            async def states() -> list[str]:
                rows = await world.call("GET", STATUS)
                return [row["state"] for row in rows] if rows[0].get("sent") else []

            assert await eventually(states) == ["unconfirmed", "unknown", "unknown"]
        for packet in (receiver.recv(65536) for _ in range(5)):
            assert len(packet) <= 512 - 48 and packet.endswith(b"\n")


async def test_a_hanging_server_loses_readings_and_holds_up_no_other(world: World) -> None:
    answers = asyncio.Event()

    async def hang(request: web.BaseRequest) -> web.Response:
        await answers.wait()
        return await accept(request)

    async with http_server(hang) as slow, http_server(accept) as fast:
        answers.set()
        await world.add("slow", "influxdb", slow, influxdbproto="http", timeout=0)
        await world.add("fast", "influxdb", fast, influxdbproto="http")
        answers.clear()
        hanging, other = await world.exporter.send()
        await other
        await world.send()
        assert await world.exporter.problems() == [], "one lost reading is no problem"
        await world.send()
        counts = {id: (state.sent, state.dropped) for id, state in world.exporter.states.items()}
        assert counts == {"slow": (0, 2), "fast": (3, 0)} and not hanging.done()
        (problem,) = await world.exporter.problems()
        assert problem.message == "The metric server 'slow' gets no figures: the server takes too long."
        answers.set()
        await hanging
        assert await world.exporter.problems() == []
        answers.clear()
        fast_forward()
        await world.send()
        assert world.exporter.states["slow"].error.endswith("no answer in time")
        fast_forward(1)
        answers.set()
        await world.send()
        answers.clear()
        hanging, other = await world.exporter.send()
        await other
        await world.send()
        assert world.exporter.states["slow"].error == "the server takes too long", "not the earlier error"
        answers.set()
        await hanging


async def test_the_list_of_problems_names_the_nodes_whose_readings_are_lost(three_nodes: ThreeNodes) -> None:
    async def failing() -> list[list[str]]:
        entries = await three_nodes.call("GET", "/cluster/problems")
        return [each["nodes"] for each in entries if each["code"] == "metric-server-failing"]

    async def is_on_all_nodes() -> bool:
        for node in three_nodes.nodes.values():
            await asyncio.gather(*await node.service(Exporter).send())
        return await failing() == [["n1", "n2", "n3"]]

    async def is_gone() -> bool:
        return not await failing()

    entry = f"graphite: carbon\n\tserver 127.0.0.1\n\tport {free_port()}\n\tproto tcp\n"
    await three_nodes.store.write("status.cfg", entry)
    await eventually(is_on_all_nodes)
    await three_nodes.call("PUT", f"{SERVERS}/carbon", {"disable": 1})
    await eventually(is_gone)


async def test_a_dead_name_server_takes_one_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    released, asked = threading.Event(), []

    def hang(host: str, *arguments: object, flags: int, **more: object) -> Any:
        if not flags:
            asked.append(host)
            released.wait()
        raise socket.gaierror(socket.EAI_NONAME, "unknown")

    monkeypatch.setattr(socket, "getaddrinfo", hang)
    fast_forward()
    for _ in range(3):
        with pytest.raises(OSError, match="no answer in time"):
            await lookup.addresses("db.invalid")
    threads = [each for each in threading.enumerate() if each.name == "metric-server-lookup"]
    released.set()
    await asyncio.to_thread(threads[0].join)
    assert (len(threads), asked) == (1, ["db.invalid"])


async def test_an_invalid_entry_is_reported_and_the_others_work(world: World) -> None:
    async with http_server(accept) as port:
        good = f"influxdb: good\r\n  server 127.0.0.1 # here\r\n  port {port}\r\n"
        good += "  influxdbproto HTTP\r\n  timeout 10"
        await world.store.write(
            "status.cfg", f"\ufeffgraphite: bad\r\n\tserver 127.0.0.1\r\n\tport x\r\n{good}"
        )
        await world.send()
    states = world.exporter.states
    assert states["good"].sent == 1 and states["bad"].error.startswith("its setting 'port' is invalid")
    assert ["line 3" in row.get("kvorum-trouble", "") for row in await world.call("GET", SERVERS)] == [
        True,
        False,
    ]
    await world.call("PUT", f"{SERVERS}/bad", {"disable": 1})
    await world.call("DELETE", f"{SERVERS}/bad")


def test_a_container_is_not_sent_as_a_vm() -> None:
    values = (1, *[None] * (len(catalog.GUESTS.figures) - 1))
    rows = [(("n1", "100", "a", "qemu"), values), (("n1", "200", "b", "lxc"), values)]
    reading = Reading("n1", "", 9, [Table(catalog.GUESTS, rows)])
    assert [line.split(b",")[1] for line in lines.influx(reading)] == [b"object=qemu", b"object=lxc"]
    assert [*lines.graphite(reading, "p")] == [b"p.qemu.100.running 1 9\n", b"p.lxc.200.running 1 9\n"]


def test_a_name_is_one_part_of_a_graphite_path() -> None:
    names = ("a.b", "a_b", "a b\nc 1 1", "Größe", "\udcff", "")
    reading = Reading("n1", "", 9, [Table(catalog.NODE_NICS, [(("n1", name), (1, None)) for name in names])])
    written = [line.decode() for line in lines.graphite(reading, "p")]
    parts = ("a%2Eb", "a_b", "a%20b%0Ac%201%201", "Gr%C3%B6%C3%9Fe", "%C3%BF", "-")
    assert written == [f"p.nodes.n1.nics.{part}.receive 1 9\n" for part in parts]
