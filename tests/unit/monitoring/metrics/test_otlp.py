"""Tests the requests for OpenTelemetry against the classes that are generated from its schema."""

from __future__ import annotations

from typing import Any

import pytest
from aiohttp import web
from google.protobuf import json_format
from metrics_world import ODD_NAMES, World, encoded, http_server
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest as Request,
)
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceResponse as Response,
)

from kvorum.core.errors import KvorumError
from kvorum.monitoring.metrics import otlp
from kvorum.monitoring.metrics.collector import Collector


def parsed(body: bytes, content_type: str) -> Any:
    if content_type == "application/json":
        return json_format.Parse(body, Request())  # refuses unknown fields
    return Request.FromString(body)


def texts(attributes: Any) -> dict[str, str]:
    return {each.key: each.value.string_value for each in attributes}


def points(requests: list[Any]) -> list[tuple[str, dict[str, str], float]]:
    return [
        (metric.name, texts(point.attributes), point.as_double)
        for request in requests
        for metric in request.resource_metrics[0].scope_metrics[0].metrics
        for point in getattr(metric, metric.WhichOneof("data")).data_points
    ]


async def test_both_encodings_say_the_same_and_follow_the_schema(world: World) -> None:
    reading = await world.daemon.services.get(Collector).read({})
    as_json, as_protobuf = (
        parsed(*otlp.requests(reading, encoding, {"site": "Köln"}, 10**7), encoding.content_type)
        for encoding in (otlp.JSON, otlp.PROTOBUF)
    )
    assert as_json == as_protobuf
    (resource,) = as_json.resource_metrics
    assert {"service.name": "proxmox-ve", "site": "Köln"}.items() <= texts(
        resource.resource.attributes
    ).items()
    metrics = {metric.name: metric for metric in resource.scope_metrics[0].metrics}
    read, memory = metrics["proxmox_vm_diskread_total"], metrics["proxmox_vm_mem"]
    assert read.sum.is_monotonic and read.sum.aggregation_temporality == 2 and memory.unit == "By"
    assert memory.gauge.data_points[0].time_unix_nano == reading.time * 10**9
    assert {"proxmox_node_cpustat_avg1", "proxmox_storage_used", "kvorum_quorum_tolerated_failures"} <= {
        *metrics
    }
    origin = {"node": "n1", "proxmox_node": "n1", "proxmox_cluster": "lab"}
    found = points([as_json])
    assert ("proxmox_vm_cpu", {**origin, "vmid": "100", "name": "web", "type": "qemu"}, 0.5) in found
    assert {labels["name"] for name, labels, _ in found if name == "proxmox_vm_cpu"} == {"web", *ODD_NAMES}


@pytest.mark.parametrize("encoding", [otlp.JSON, otlp.PROTOBUF], ids=["json", "protobuf"])
async def test_a_reading_is_split_to_fit_the_limit_and_loses_nothing(world: World, encoding: Any) -> None:
    reading = await world.daemon.services.get(Collector).read({})
    found = []
    for limit in (10**7, 1024, 1500, 5000):
        bodies = otlp.requests(reading, encoding, {}, limit)
        assert max(map(len, bodies)) <= limit
        found.append(points([parsed(body, encoding.content_type) for body in bodies]))
    assert found[0] and found == [found[0]] * 4


@pytest.mark.parametrize("refusal", [0, 400, 415])
async def test_a_receiver_gets_json_or_else_protobuf(world: World, refusal: int) -> None:
    types, requests, answer = [], [], Response()

    async def receive(request: web.BaseRequest) -> web.Response:
        assert (request.path, request.headers["X-Key"]) == ("/v1/metrics", "Zq7")
        assert request.headers["Content-Encoding"] == "gzip"
        types.append(request.content_type.rpartition("/")[2])
        if refusal and types[-1] == "json":
            return web.Response(status=refusal)
        requests.append(parsed(await request.read(), request.content_type))
        body = answer.SerializeToString() if refusal else json_format.MessageToJson(answer).encode()
        return web.Response(body=body, content_type=request.content_type)

    async with http_server(receive) as port:
        settings = {"otel_protocol": "http", "otel_headers": encoded({"X-Key": "Zq7"})}
        await world.add("otel", "opentelemetry", port, **settings)
        types.clear()
        await world.send()
        await world.send()
        assert types == (["json", "x-protobuf", "x-protobuf"] if refusal else ["json", "json"])
        assert any(name == "proxmox_vm_mem" and value == 512 for name, _, value in points(requests))
        answer.partial_success.rejected_data_points, answer.partial_success.error_message = 300, "Zq7 is full"
        with pytest.raises(KvorumError, match=r"rejects 300 of the values: \*\*\* is full"):
            await world.add("other", "opentelemetry", port, **settings)


@pytest.mark.parametrize(
    "answer", [b"", b"\x0a", b"\x0a\xff\xff", b"[]", b'{"partialSuccess": 1}', b"\xff" * 99]
)
def test_an_unreadable_answer_rejects_nothing(answer: bytes) -> None:
    assert otlp.JSON.rejected(answer) == otlp.PROTOBUF.rejected(answer) == (0, "")
